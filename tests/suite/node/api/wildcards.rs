//! Managed wildcard domains (`spec/management.md`). The tests play DNS.
#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::api::domains::{alias, call_as, failed_lookup, lookups, resolve, to};
use crate::node::kit::{Agent, Rig};
use crate::node::management_kit::{call, managed, ok};
use pico_core::endpoints::Rules;
use pico_core::host::{Address, Port};
use pico_core::internal::certificates::{AcmeReport, CertificateUpdate, Row};
use pico_core::internal::server::ToControlPlane;
use pico_core::node::{DomainRecords, Message};
use pico_core::routing::{Hosts, PublicUrl};
use serde_json::{Value, json};
use std::sync::Arc;

const PUT: &str = "PUT /domains/*.home.example.org";
const TARGET: &str = "home.example.org._acme-challenge.pico.example.org";

/// Returns a node for `*.pico.example.org` with the tenants `acme` and `bob`.
fn node(has_responder: bool) -> Rig {
    let public_url = PublicUrl::parse("https://*.pico.example.org");
    let mut rig = managed(Rig::with(1, |config| {
        config.token_ports = vec![Port::Admin];
        config.public_url = public_url;
        config.acme_domains = vec!["login.example.org".into(), "*.alt.example.org".into()];
        config.challenge_zone = has_responder.then(|| "_acme-challenge.pico.example.org".into());
    }));
    ok(&mut rig, "PUT /tenants/acme", "");
    ok(&mut rig, "PUT /tenants/bob", "");
    rig
}

fn dns(endpoint: &str, challenge: &str) -> DomainRecords {
    let mut records = alias(&format!("{endpoint}.pico.example.org"));
    records.challenge = Some(challenge.into());
    records
}

/// Returns whether a request for `host` goes to `endpoint`, by means of a rule that refuses it.
fn leads(rig: &mut Rig, host: &str, endpoint: &str) -> bool {
    ok(rig, &format!("PUT /rules/{endpoint}"), r#"{"networks": ["10.0.0.1"]}"#);
    let at = rig.ask(0, &format!("GET / HTTP/1.1\r\nhost: {host}\r\n\r\n"));
    let is_refused = rig.text(at).starts_with("HTTP/1.1 403");
    ok(rig, &format!("DELETE /rules/{endpoint}?confirm=true"), "");
    is_refused
}

fn missing(domain: &Value) -> Vec<&str> {
    domain["missing_records"]
        .as_array()
        .unwrap()
        .iter()
        .map(|it| it["name"].as_str().unwrap())
        .collect()
}

#[test]
fn wildcard_matches_one_label_and_yields_to_exact_names_and_to_the_server() {
    let rig = &mut node(true);
    ok(rig, "PUT /domains/*.example.org", &to("acme"));
    ok(rig, "PUT /domains/shop.example.org?confirm=true", &to("bob"));
    for (host, endpoint, expected) in [
        ("bob.example.org", "acme", true),
        ("A.Example.ORG.:443", "acme", true),
        ("shop.example.org", "bob", true),
        ("example.org", "acme", false),
        ("bob.x.example.org", "acme", false),
        ("bob.x.example.org", "bob", false),
        ("pico.example.org", "acme", false),
        ("login.example.org", "acme", false),
        ("bob.pico.example.org", "bob", true),
        ("bob.alt.example.org", "bob", true),
        ("bob.other.org", "bob", false),
    ] {
        assert_eq!(leads(rig, host, endpoint), expected, "{host} {endpoint}");
    }
    for (name, status) in [
        ("pico", 400),
        ("bob-app.pico", 409),
        ("x.bob.pico", 409),
        ("acme.pico", 201),
        ("home.pico", 201),
    ] {
        assert_eq!(
            call(rig, &format!("PUT /domains/*.{name}.example.org"), &to("acme")).0,
            status,
            "{name}"
        );
    }
    assert!(leads(rig, "a.home.pico.example.org", "acme"));
    let below = ok(rig, "GET /domains/*.acme.pico.example.org", "");
    assert_eq!(missing(&below)[1], "acme.pico.example.org", "{below}");
}

#[test]
fn endpoint_with_a_wildcard_receives_only_its_own_hosts() {
    const OWN: &str = "acme.pico.example.org";
    const GIT: &str = "Git.home.example.org:8443";
    const SELECT: &str = "x-pico-endpoint: acme";
    let rig = &mut managed(node(true).reconfigured(|config| {
        config.trusted_proxies = vec!["192.0.2.0/24".parse().unwrap()];
    }));
    ok(rig, PUT, &to("acme"));
    ok(rig, "PUT /domains/admin.home.example.org?confirm=true", &to("bob"));
    let mut agent = Agent::online(rig, 0, "acme");
    for (target, host, header, expected) in [
        ("/", GIT, SELECT, GIT),
        ("/", GIT, "x-forwarded-host: nas.lan", GIT),
        ("/", "nas.lan", SELECT, OWN),
        ("/", "10.0.0.1", SELECT, OWN),
        ("/", "admin.home.example.org", SELECT, OWN),
        ("/", "a.b.home.example.org", SELECT, OWN),
        ("/", "%61dmin.home.example.org", SELECT, OWN),
        ("/", "acme.lan", SELECT, OWN),
        ("/", "acme.alt.example.org", "accept: */*", "acme.alt.example.org"),
        ("/", "bob.alt.example.org", SELECT, OWN),
        ("http://nas.lan/", GIT, SELECT, OWN),
    ] {
        rig.ask(0, &format!("GET {target} HTTP/1.1\r\nhost: {host}\r\n{header}\r\n\r\n"));
        let (_, head) = agent.called(rig);
        for name in ["host", "x-forwarded-host"] {
            assert!(head.fields.all(name).eq([expected.as_bytes()]), "{host}: {head:?}");
        }
    }
}

#[test]
fn endpoint_with_a_wildcard_in_the_file_receives_only_its_own_hosts() {
    const PUBLIC: Option<&str> = Some("https://*.pico.test");
    for (public_url, host, expected) in [
        (PUBLIC, "a.b.home.test", "a.b.home.test"),
        (PUBLIC, "nas.lan", "web.pico.test"),
        (PUBLIC, "web.lan", "web.pico.test"),
        (None, "nas.lan", "web.home.test"),
        (None, "web.admin.home.test", "web.home.test"),
        (None, "web.pico.test", "web.pico.test"),
    ] {
        let mut hosts = Hosts::default();
        hosts.add("*.home.test", &"web".parse().unwrap()).unwrap();
        hosts.add("*.admin.home.test", &"admin".parse().unwrap()).unwrap();
        let endpoints = Arc::new(Rules::new(Vec::new(), hosts));
        let public_url = public_url.and_then(PublicUrl::parse);
        let rig = &mut Rig::with(1, |config| {
            config.public_url = public_url;
            config.rules = endpoints;
        });
        let mut agent = Agent::online(rig, 0, "web");
        rig.ask(0, &format!("GET / HTTP/1.1\r\nhost: {host}\r\nx-pico-endpoint: web\r\n\r\n"));
        let (_, head) = agent.called(rig);
        for name in ["host", "x-forwarded-host"] {
            assert!(head.fields.all(name).eq([expected.as_bytes()]), "{host}: {head:?}");
        }
    }
}

#[test]
fn only_the_wildcards_own_alias_proves_a_claim() {
    let rig = &mut node(true);
    let claim = call_as(rig, "bob", PUT, &to("bob")).1;
    assert_eq!(missing(&claim), ["*.home.example.org", "_acme-challenge.home.example.org"]);
    assert_eq!(claim["missing_records"][1]["value"], TARGET);
    let lookup = lookups(rig).remove(0);
    assert!(lookup.host.starts_with("pico-") && lookup.proof_name.is_none(), "{lookup:?}");
    for (tenant, is_proved) in [("bob", false), ("acme", true)] {
        call_as(rig, tenant, PUT, &to(tenant));
        resolve(rig, &dns("acme", TARGET));
        assert_eq!(leads(rig, "a.home.example.org", tenant), is_proved);
    }
}

#[test]
fn certificate_is_wanted_once_both_records_exist() {
    let rig = &mut node(true);
    let challenge = ["_acme-challenge.home.example.org"];
    for (answer, status, names, is_wanted) in [
        (dns("acme", "acme.pico.example.org"), "pending", &challenge[..], false),
        (dns("acme", TARGET), "active", &[], true),
        (failed_lookup(), "active", &[], true),
        (alias("acme.pico.example.org"), "failed", &challenge, true),
    ] {
        ok(rig, PUT, &to("acme"));
        resolve(rig, &answer);
        let domain = ok(rig, "GET /domains/*.home.example.org", "");
        assert_eq!((&domain["status"], &*missing(&domain)), (&json!(status), names), "{answer:?}");
        assert_eq!(rig.node.snapshot().registry.verified_domains.len(), usize::from(is_wanted));
    }
    ok(rig, "DELETE /domains/*.home.example.org", "");
    assert_eq!(missing(&ok(rig, PUT, &to("bob"))).len(), 2);
    resolve(rig, &alias("bob.pico.example.org"));
    assert!(rig.node.snapshot().registry.verified_domains.is_empty());
}

#[test]
fn failed_renewal_checks_the_records_at_once() {
    let rig = &mut node(true);
    ok(rig, PUT, &to("acme"));
    resolve(rig, &dns("acme", TARGET));
    for (failures, checks) in [(0, 0), (1, 1), (1, 0)] {
        let rows = vec![Row { name: "*.home.example.org".into(), failures, ..Row::default() }];
        let report = CertificateUpdate::Acme(AcmeReport { rows, ..AcmeReport::default() }.into());
        rig.write_to(Address::Node, Message::ControlPlane(ToControlPlane::Certificates(report)));
        assert_eq!(resolve(rig, &alias("acme.pico.example.org")), checks);
    }
    assert_eq!(ok(rig, "GET /domains/*.home.example.org", "")["status"], "failed");
}

#[test]
fn wildcard_without_the_responder_routes_and_reports_the_missing_certificate() {
    let rig = &mut node(false);
    assert_eq!(missing(&ok(rig, PUT, &to("acme"))), ["*.home.example.org"]);
    resolve(rig, &dns("acme", TARGET));
    assert!(ok(rig, PUT, &to("acme"))["message"].to_string().contains("certificate"));
    assert!(
        leads(rig, "a.home.example.org", "acme")
            && rig.node.snapshot().registry.verified_domains.is_empty()
    );
}
