//! Automatic certificates from Pebble. Clients trust only Pebble's root.
#![allow(clippy::unwrap_used, reason = "what a test does not expect fails it")]
#![cfg(unix)]

use crate::kit::Authority;
use crate::revoke::operate;
use crate::tokens::{self, Folder};
use pico_support::e2e::{
    Agent, Client, Https, PATIENCE, Pebble, Runtime, Server, Service, listening, reserved_address,
    until, until_some,
};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::mpsc::channel;
use std::time::Duration;

pico_support::once!(
    single_node_serves_acme_certificates_alongside_certificate_files,
    a_command_publishes_dns_challenges_and_its_failure_is_reported,
    renew_command_tries_both_challenges_and_reports_the_result,
    cluster_obtains_each_certificate_once_despite_crashes_restarts_and_joins,
    cluster_renews_certificates_without_a_failed_request,
);

const DAY: Duration = Duration::from_hours(24);
/// A host under the wildcard, and a custom domain. Both lead to the endpoint `shop`.
const HOSTS: [&str; 2] = ["shop.pico.test", "www.customer.test"];
const RULES: &str = "- { endpoint: shop, hosts: [www.customer.test] }\n";
const KEY: &str = "c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0c2U=";

/// A CA, and the directory for the files of a test.
struct Site {
    on: &'static Runtime,
    folder: PathBuf,
    pebble: Pebble,
}

struct Node {
    server: Server,
    redirect: SocketAddr,
    dns: Option<SocketAddr>,
}

impl Site {
    fn start(on: &'static Runtime, test: &str, lifetime: Duration) -> Option<Self> {
        let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("acme-{test}"));
        _ = fs::remove_dir_all(&folder);
        fs::create_dir_all(&folder).unwrap();
        fs::write(folder.join("rules.yaml"), RULES).unwrap();
        Some(Self { on, pebble: Pebble::start(on, &folder, lifetime)?, folder })
    }

    /// Starts the node `n{number}`, with the state of any earlier node of that number.
    fn node(&self, number: usize, more: &[&str]) -> Node {
        let redirect = reserved_address();
        let mut args = Vec::from(self.pebble.flags());
        args.extend([
            format!("--cluster.node-id=n{number}"),
            format!("--cluster.keys={KEY}"),
            format!("--state-dir=state-{number}"),
            format!("--proxy.redirect-addr={redirect}"),
        ]);
        let fixed = ["--proxy.endpoints-file=rules.yaml", "--workers=2", "--drain-delay=0s"];
        let args: Vec<&str> = args.iter().map(String::as_str).chain(fixed).collect();
        let mut command = self.on.command();
        command.current_dir(&self.folder);
        let mut server = Server::start_as(command, &[&args, more].concat());
        let has_dns = more.iter().any(|arg| arg.starts_with("--acme.dns.bind-addr"));
        let dns = has_dns.then(|| server.process.wait_for("DNS", |line| listening(line, "dns")));
        Node { server, redirect, dns }
    }

    /// Starts a node for `*.pico.test` that joins `seed`, and waits until it is ready.
    fn member(&self, number: usize, seed: Option<&Node>) -> Node {
        let join = seed.map(|seed| format!("--cluster.join={}", seed.server.gossip));
        let args = ["--acme.domains=*.pico.test", "--acme.dns.bind-addr=127.0.0.1:0"];
        let node = self.node(number, &args.into_iter().chain(join.as_deref()).collect::<Vec<_>>());
        until("the node to be ready", || node.admin("/ready") == "ready\n");
        node
    }

    /// Starts three nodes. The CA is suspended until all of them can answer challenges.
    fn cluster(&self) -> Vec<Node> {
        self.pebble.process.pause();
        let first = self.member(1, None);
        let others = [2, 3].map(|number| self.member(number, Some(&first)));
        let nodes: Vec<Node> = [first].into_iter().chain(others).collect();
        for node in &nodes {
            until("three members", || {
                node.admin("/status/nodes").matches("\"alive\"").count() == 3
            });
        }
        let (http, dns) = targets(&nodes);
        self.pebble.network.route(http, dns);
        nodes
    }
}

impl Node {
    fn admin(&self, path: &str) -> String {
        Client::connect(self.server.admin).call("GET", path, "-", "").text()
    }

    fn certificates(&self) -> Vec<Value> {
        let status: Value = serde_json::from_str(&self.admin("/status/certificates")).unwrap();
        status["certificates"].as_array().unwrap().clone()
    }

    /// Waits until the node has a certificate for `host`, and returns the response's status.
    fn await_https(&self, client: &Https, host: &str) -> u16 {
        until_some(host, || {
            // Each attempt costs a handshake, so attempts are spaced.
            let fetched = client.get(self.server.proxy, host, "/");
            fetched.inspect_err(|_| std::thread::park_timeout(Duration::from_millis(100))).ok()
        })
        .status
    }

    /// Returns the certificates for [`HOSTS`], which the node must have already.
    fn served(&self, client: &Https) -> [Vec<u8>; 2] {
        HOSTS.map(|host| client.get(self.server.proxy, host, "/").unwrap().certificate.to_vec())
    }
}

fn targets(nodes: &[Node]) -> (Vec<SocketAddr>, Vec<SocketAddr>) {
    (nodes.iter().map(|node| node.redirect).collect(), nodes.iter().filter_map(|n| n.dns).collect())
}

fn single_node_serves_acme_certificates_alongside_certificate_files(on: &'static Runtime) {
    let Some(site) = Site::start(on, "one", DAY) else { return };
    let (pebble, client) = (&site.pebble, site.pebble.client());
    let ca = Authority::new("files");
    let pair = ca.issue(&["file.pico.test", "file.customer.test"]);
    fs::write(site.folder.join("file.pem"), pair.cert + &pair.key).unwrap();
    fs::write(site.folder.join("file-ca.pem"), &ca.pem).unwrap();
    let rules = "- { endpoint: web, hosts: [file.customer.test, web.pico.test, '*.any.test'] }\n\
        - { endpoint: own, hosts: [own.customer.test], passthrough: true }\n";
    fs::write(site.folder.join("rules.yaml"), rules).unwrap();
    pebble.process.pause();
    let domains = ["--acme.domains=pico.test,*.pico.test", "--acme.dns.bind-addr=127.0.0.1:0"];
    let node = site.node(1, &[&domains[..], &["--proxy.tls.cert=file.pem"]].concat());
    pebble.network.route(vec![node.redirect], Vec::from_iter(node.dns));
    pebble.process.resume();

    let service = Service::start("shop");
    let mut agent = Agent::start(on, &node.server, "shop", &service.target());
    let url = format!("https://shop.pico.test:{}", node.server.proxy.port());
    agent.process.wait_for("the public URL", |line| line.contains(&url).then_some(()));
    assert_eq!(node.await_https(&client, "shop.pico.test"), 200);
    assert_eq!(node.await_https(&client, "pico.test"), 400);
    let by_file = Https::trusting(&site.folder.join("file-ca.pem"));
    assert!(by_file.get(node.server.proxy, "file.pico.test", "/").is_ok());
    assert!(client.get(node.server.proxy, "unknown.test", "/").is_err());

    fs::write(site.folder.join("rules.yaml"), [rules, RULES].concat()).unwrap();
    node.server.process.hang_up();
    assert_eq!(node.await_https(&client, "www.customer.test"), 200);
    let requests = service.requests();
    for host in HOSTS {
        let fetched = client.get(node.server.proxy, host, "/.well-known/acme-challenge/a");
        assert_eq!(fetched.unwrap().status, 404);
    }
    assert_eq!(service.requests(), requests);

    until("the status", || node.certificates().iter().all(|row| row["state"] == "valid"));
    let names: Vec<_> = node.certificates().iter().map(|row| row["name"].clone()).collect();
    assert_eq!(names, ["*.pico.test", "file.pico.test", "pico.test", "www.customer.test"]);
    assert!(node.admin("/metrics").contains("pico_acme_orders_total{result=\"issued\"} 3\n"));
    assert_eq!((pebble.orders(), pebble.issued()), (3, 3));
    node.server.process.terminate();
    assert!(node.server.process.wait().status.success());
}

fn a_command_publishes_dns_challenges_and_its_failure_is_reported(on: &'static Runtime) {
    let Some(site) = Site::start(on, "command", DAY) else { return };
    let script = r#"
        [ "$2" = _acme-challenge.pico.test. ] || { printf 'no such \033[31mzone' >&2; exit 1; }
        mkdir -p "txt/$2"
        if [ "$1" = present ]; then touch "txt/$2/$3"; else rm "txt/$2/$3"; fi"#;
    fs::write(site.folder.join("dns.sh"), script).unwrap();
    fs::write(site.folder.join("rules.yaml"), "- endpoint: shop\n").unwrap();
    let domains = "--acme.domains=*.pico.test,*.other.test";
    let node = site.node(1, &[domains, "--acme.dns.command=sh dns.sh", "--upstream.tls.acme=true"]);
    let client = site.pebble.client();
    node.await_https(&client, "a.pico.test");
    assert!(client.get(node.server.upstream, "a.pico.test", "/").is_ok());
    let records = site.pebble.network.records.join("_acme-challenge.pico.test.");
    until("the cleanup", || fs::read_dir(&records).unwrap().next().is_none());

    until("the failure", || node.certificates()[0]["state"] == "failing");
    let url = format!("http://{}", node.server.admin);
    let table = on.run(&["status", "certificates", "--url", &url]).wait().stdout.join("\n");
    assert!(table.contains("*.other.test") && table.contains("no such"), "{table}");
    assert!(!table.contains('\x1b'), "{table}");
    let metrics = node.admin("/metrics");
    assert!(metrics.contains("pico_acme_certificates{state=\"failing\"} 1\n"), "{metrics}");
    let expiry = "pico_certificate_expiry_seconds{port=\"upstream\"}";
    until("the expiry metric", || node.admin("/metrics").contains(expiry));
}

fn renew_command_tries_both_challenges_and_reports_the_result(on: &'static Runtime) {
    let Some(site) = Site::start(on, "renew-command", DAY) else { return };
    fs::write(site.folder.join("rules.yaml"), "- endpoint: shop\n").unwrap();
    let folder = Folder::new();
    let auth = format!("--admin.auth.keys-file={}", folder.write("keys", tokens::KEY));
    let node =
        site.node(1, &["--acme.domains=pico.test", "--acme.dns.bind-addr=127.0.0.1:0", &auth]);
    until("the node to be ready", || node.admin("/ready") == "ready\n");
    let renew = || operate(on, &node.server, &folder, &["cert", "renew", "pico.test"]);
    let failed = renew();
    let error = format!("{failed:?}");
    assert!(
        !failed.status.success() && error.contains("http-01") && error.contains("dns-01"),
        "{error}"
    );

    site.pebble.network.route(Vec::new(), Vec::from_iter(node.dns));
    let client = site.pebble.client();
    let [first, second] = [(); 2].map(|()| {
        let renewed = renew();
        assert!(renewed.status.success(), "{renewed:?}");
        client.get(node.server.proxy, "pico.test", "/").unwrap().certificate.to_vec()
    });
    assert_ne!(first, second);
}

fn cluster_obtains_each_certificate_once_despite_crashes_restarts_and_joins(on: &'static Runtime) {
    let Some(site) = Site::start(on, "cluster", DAY) else { return };
    let (pebble, client) = (&site.pebble, site.pebble.client());
    let mut nodes = site.cluster();
    let is_ordering = |row: &Value| row["ordering_node"] == "n1";
    until("n1 to order", || nodes[0].certificates().iter().any(is_ordering));
    let (mut ordering, (killed, was_killed)) = (nodes.remove(0), channel());
    let survivors = targets(&nodes);
    pebble.network.before_validation(move || {
        ordering.server.process.kill();
        killed.send(()).unwrap();
        survivors
    });
    pebble.process.resume();
    was_killed.recv_timeout(PATIENCE).unwrap();
    for (node, host) in nodes.iter().flat_map(|node| HOSTS.map(|host| (node, host))) {
        node.await_https(&client, host);
    }
    let certificates = nodes[0].served(&client);
    assert_eq!(nodes[1].served(&client), certificates);
    assert_eq!(pebble.issued(), 2);
    let orders = pebble.orders();

    for node in nodes {
        node.server.process.terminate();
        assert!(node.server.process.wait().status.success());
    }
    // n1 has missed the certificates, and n4 is new. A ready node must have them.
    let second = site.member(2, None);
    let others = [1, 3, 4].map(|number| site.member(number, Some(&second)));
    for node in others.iter().chain([&second]) {
        assert_eq!(node.served(&client), certificates);
    }
    let is_settled = |row: &Value| row["nodes_total"] == 4 && row["ordering_node"].is_null();
    until("all nodes to agree", || second.certificates().iter().all(is_settled));
    assert_eq!((pebble.orders(), pebble.issued()), (orders, 2));
}

fn cluster_renews_certificates_without_a_failed_request(on: &'static Runtime) {
    let Some(site) = Site::start(on, "renewal", Duration::from_secs(40)) else { return };
    let (pebble, client) = (&site.pebble, site.pebble.client());
    let nodes = site.cluster();
    let service = Service::start("shop");
    let _agent = Agent::start(on, &nodes[1].server, "shop", &service.target());
    pebble.process.resume();
    let pairs = || nodes.iter().flat_map(|node| HOSTS.map(|host| (node, host)));
    for (node, host) in pairs() {
        until("the endpoint", || node.await_https(&client, host) == 200);
    }
    // Every request verifies a new handshake, until every node has replaced both certificates.
    let first = nodes[0].served(&client);
    let mut seen = BTreeSet::from(first.clone());
    until("the renewals", || {
        let mut is_renewed = true;
        for (node, host) in pairs() {
            let fetched = client.get(node.server.proxy, host, "/").unwrap();
            assert_eq!((fetched.status, &*fetched.body), (200, "shop"));
            is_renewed &= !first.contains(&fetched.certificate.to_vec());
            seen.insert(fetched.certificate.to_vec());
        }
        std::thread::park_timeout(Duration::from_millis(200));
        is_renewed
    });
    assert_eq!((seen.len(), pebble.issued()), (4, 4));
}
