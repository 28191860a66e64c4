//! A service receives only the hosts of its own endpoint (`spec/routing.md`).
#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::deployment::{BOB, Deployment, OFFICE, STRANGER, listener, status};
use pico_core::host::{Address, Port};
use pico_core::internal::certificates::{CertificateUpdate, Row};
use pico_core::internal::server::ToControlPlane;
use pico_core::node::{Message, NodeConfig};
use pico_core::routing::PublicUrl;
use std::sync::Arc;
use std::time::Duration;

const BLOG: &str = "acme-blog.example.com:8443";
const SELECT: &str = "x-pico-endpoint: acme-blog\r\n";
const UPGRADE: &str = "connection: upgrade\r\nupgrade: websocket\r\n";
const DOMAINS: &str = "- {endpoint: acme-wiki, hosts: wiki.example.org}";

/// Starts a public blog and a wiki with a password. Requests reach both through another node, and
/// [`OFFICE`] is a trusted proxy.
fn deploy(change: impl Fn(&mut NodeConfig)) -> Deployment {
    let mut site = Deployment::with(2, |config| {
        config.trusted_proxies = vec!["192.0.2.7/32".parse().unwrap()];
        change(config);
    });
    site.start(listener("acme-blog", "public"));
    site.start(listener("acme-wiki", "password"));
    site.pass(Duration::from_secs(2));
    site
}

/// Sends a request head that lacks its last line break. Returns the host that the blog receives in
/// both headers, and whether the response forbids caching.
#[track_caller]
fn visit_blog(site: &mut Deployment, peer: &str, head: &str) -> (String, bool) {
    let client = site.cluster.nodes[0].accept_from(0, Port::Proxy, peer);
    site.cluster.nodes[0].receive(client, format!("{head}\r\n").as_bytes());
    site.pass(Duration::from_millis(1));
    let response = site.cluster.nodes[0].text(client);
    assert_eq!(status(&response), 200, "{head}{response}");
    let request = site.agents[0].requests.pop().unwrap();
    let headers = request.lines().filter_map(|line| line.split_once(": "));
    let is_host = |name: &str| ["host", "x-forwarded-host", "forwarded"].contains(&name);
    let hosts: Vec<_> = headers.filter(|(name, _)| is_host(&name.to_lowercase())).collect();
    assert!(hosts.len() == 2 && hosts[0].1 == hosts[1].1, "{request}");
    (hosts[0].1.into(), response.contains("no-store"))
}

/// Checks every way in which a client can combine the blog with `host`.
#[track_caller]
fn assert_becomes(site: &mut Deployment, host: &str, expected: &str, forbids_caching: bool) {
    for head in [
        format!("GET / HTTP/1.1\r\nhost: {host}\r\n{SELECT}forwarded: host={host}\r\n"),
        format!("GET / HTTP/1.1\r\nhost: {host}\r\n{SELECT}{UPGRADE}"),
        format!("GET http://{host}/ HTTP/1.1\r\nhost: 10.0.0.1\r\n{SELECT}"),
    ] {
        for peer in [STRANGER, OFFICE] {
            assert_eq!(visit_blog(site, peer, &head), (expected.into(), forbids_caching), "{head}");
        }
    }
}

#[test]
fn with_a_public_url_every_foreign_host_becomes_the_public_host() {
    let site = &mut deploy(|config| {
        config.public_url = PublicUrl::parse("https://*.example.com:8443");
    });
    site.set_file(0, DOMAINS);
    for host in ["nas.lan", "localhost", "10.0.0.1:80", "[::1]", "example.com", "acme-blog.lan"] {
        assert_becomes(site, host, BLOG, false);
    }
    for host in ["ACME-wiki.example.com.:1", "wiki.example.org", "x.example.com", "x.localhost"] {
        assert_becomes(site, host, BLOG, true);
        let forwarded = format!("GET / HTTP/1.1\r\nhost: {BLOG}\r\nx-forwarded-host: {host}\r\n");
        assert_eq!(visit_blog(site, OFFICE, &forwarded).0, BLOG);
        let absolute = format!("GET http://{BLOG}/ HTTP/1.1\r\nhost: {host}\r\n");
        assert_eq!(visit_blog(site, STRANGER, &absolute), (BLOG.into(), true));
    }
    assert_becomes(site, "ACME-blog.example.com.", "ACME-blog.example.com.", false);
    assert_eq!(visit_blog(site, STRANGER, &format!("GET / HTTP/1.0\r\n{SELECT}")).0, BLOG);
    let refusal = site.fetch(STRANGER, "GET acme-blog", "x-pico-endpoint: acme-wiki\r\n");
    assert!(status(&refusal) == 401 && refusal.contains("no-store"), "{refusal}");
}

#[test]
fn with_a_public_url_only_a_local_client_passes_on_a_name_under_localhost() {
    const LOCAL: &str = "127.0.0.1:5";
    let site = &mut deploy(|config| {
        config.public_url = PublicUrl::parse("https://*.example.com:8443");
    });
    for host in ["acme-blog.localhost", "acme-blog.acme-wiki.LOCALHOST.:8443"] {
        assert_becomes(site, host, BLOG, false);
        let head = format!("GET / HTTP/1.1\r\nhost: {host}\r\n");
        assert_eq!(visit_blog(site, STRANGER, &head).0, BLOG);
        assert_eq!(visit_blog(site, LOCAL, &head).0, host);
        let proxied = format!("{head}x-forwarded-for: 203.0.113.5\r\n");
        assert_eq!(visit_blog(site, LOCAL, &proxied).0, BLOG);
        let second = format!("GET / HTTP/1.1\r\nhost: {BLOG}\r\nx-forwarded-host: {host}\r\n");
        assert_eq!(visit_blog(site, OFFICE, &second).0, BLOG);
    }
}

#[test]
fn with_a_public_url_only_the_servers_names_select_by_their_first_label() {
    let site = &mut deploy(|config| config.acme_domains = vec!["*.acme.test".into()]);
    let row = |name: &str, port: &str| Row {
        names: vec![name.into()],
        ports: vec![port.into()],
        ..Row::default()
    };
    let rows = vec![
        row("*.File.test", "proxy"),
        row("*.admin.test", "admin"),
        row("acme-blog.lan", "proxy"),
    ];
    let update = ToControlPlane::Certificates(CertificateUpdate::Files(Arc::new(rows)));
    site.cluster.nodes[0].write_to(Address::Node, Message::ControlPlane(update));
    for domain in ["acme.test", "file.test", "localhost"] {
        assert_eq!(site.visit(&format!("GET acme-blog.{domain}"), ""), 200, "{domain}");
    }
    for domain in ["lan", "admin.test", "deep.acme.test", "notlocalhost"] {
        assert_eq!(site.visit(&format!("GET acme-blog.{domain}"), ""), 400, "{domain}");
    }
}

#[test]
fn removed_domain_selects_nothing_even_on_an_open_connection() {
    let site = &mut deploy(|_| {});
    site.ok("PUT /domains/acme-blog.example.org?confirm=true", r#"{"endpoint": "acme-wiki"}"#);
    let client = site.open(STRANGER, "GET acme-blog.example.org", BOB);
    assert_eq!(status(&site.cluster.nodes[0].text(client)), 200);
    site.ok("DELETE /domains/acme-blog.example.org", "");
    let node = &mut site.cluster.nodes[0];
    node.receive(client, b"GET / HTTP/1.1\r\nhost: acme-blog.example.org\r\n\r\n");
    assert_eq!(status(&node.text(client)), 400);
    assert!(site.agents[0].requests.is_empty());
}

#[test]
fn node_that_may_lack_a_domain_lets_the_client_retry() {
    let site = &mut Deployment::new(3);
    site.crash_and_start(&[0, 1, 2], &[0]);
    assert_eq!(site.visit("GET blog.example.org", ""), 503);
    site.crash_and_start(&[], &[1]);
    assert_eq!(site.visit("GET blog.example.org", ""), 400);
}

#[test]
fn without_a_public_url_only_the_hosts_of_known_endpoints_are_replaced() {
    let site = &mut deploy(|config| config.public_url = None);
    let gone = site.start(listener("acme-gone", "public"));
    site.start(listener("acme-db", "tcp"));
    site.stop(gone);
    site.pass(Duration::from_secs(10));
    let rules = "- {endpoint: ruled, access: public, hosts: www.lan}\n\
        - {endpoint: team-*, access: public}\n- {endpoint: '*', access: public}";
    site.set_file(0, rules);
    for label in ["ACME-wiki", "acme-gone", "acme-db", "ruled", "team-a", "www", "%61cme-wiki"] {
        assert_becomes(site, &format!("{label}.lan.:1"), "acme-blog.lan.:1", true);
    }
    assert_becomes(site, "acme-wiki", "acme-blog", true);
    for host in ["pico.lan", "localhost:8001", "10.0.0.1", "[::1]", "acme-blog.lan"] {
        assert_becomes(site, host, host, false);
    }
    let forwarded = "GET / HTTP/1.1\r\nhost: acme-blog.lan\r\nx-forwarded-host: acme-wiki.lan\r\n";
    assert_eq!(visit_blog(site, OFFICE, forwarded).0, "acme-blog.lan");
}

#[test]
fn open_connection_learns_of_a_new_endpoint_without_a_history() {
    let site = &mut Deployment::with(1, |config| {
        config.public_url = None;
        config.history = None;
    });
    site.start(listener("acme-blog", "public"));
    let client = site.open(STRANGER, "GET acme-wiki.lan", SELECT);
    site.start(listener("acme-wiki", "password"));
    let request = format!("GET / HTTP/1.1\r\nhost: acme-wiki.lan\r\n{SELECT}\r\n");
    site.cluster.nodes[0].receive(client, request.as_bytes());
    site.pass(Duration::from_millis(1));
    let names_wiki = site.agents[0].requests.iter().map(|request| request.contains("acme-wiki"));
    assert!(names_wiki.eq([true, false]), "{:?}", site.agents[0].requests);
}
