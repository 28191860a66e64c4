//! A vendor's backend manages a customer on three nodes, with nothing but HTTP. The customer also
//! uses the dashboard.
#![allow(clippy::unwrap_used, reason = "what a test does not expect fails it")]
#![cfg(target_os = "linux")]

use crate::dashboard::submit;
use crate::dns::Hosts;
use crate::tokens::{KEY, own};
use pico_support::e2e::{
    Agent, Browser, Client, Https, Pebble, Runtime, Server, Service, reserved_address,
    skip_without, until,
};
use serde_json::{Value, json};
use std::cell::Cell;
use std::net::UdpSocket;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fs, thread};

pico_support::once!(vendor_manages_a_customer_from_onboarding_to_removal);

const HOST: &str = "api.customer.test";
const NAME_SERVER: &str = "127.0.0.94";
const CNAME: u8 = 5;
const TXT: u8 = 16;

fn vendor_manages_a_customer_from_onboarding_to_removal(on: &'static Runtime) {
    let Some(vendor) = Vendor::start(on) else { return };
    let service = Service::start("acme");
    vendor.call("PUT /tenants/acme", &json!({ "metadata": { "plan": "gold" } }));
    let (old, old_agent) = vendor.connect_agent(&service);

    let endpoint = json!({ "endpoint": "acme-api" });
    let domain = vendor.call(&format!("PUT /domains/{HOST}"), &endpoint);
    assert_eq!(domain["missing_records"][0]["value"], "acme-api.pico.test");
    assert_eq!((&domain["status"], vendor.pebble.orders()), (&json!("pending"), 0));
    vendor.hosts.say(&format!("127.0.0.1 acme-api.pico.test {HOST}\n"));
    vendor.call(&format!("PUT /domains/{HOST}"), &endpoint);
    vendor.await_domain(HOST, |domain| domain["status"] == "active");
    until("the routes", || vendor.visit() == [200; 3]);

    for (network, status) in [("192.0.2.0/24", 403), ("127.0.0.0/8", 200)] {
        vendor.call("PUT /rules/acme-api", &json!({ "networks": [network] }));
        until("the rule", || vendor.visit() == [status; 3]);
    }

    let (_, _new_agent) = vendor.connect_agent(&service);
    assert_eq!(vendor.visit(), [200; 3]);
    vendor.call(&format!("DELETE /tenants/acme/credentials/{old}"), &Value::Null);
    until("the old tunnel to close", || {
        assert_eq!(vendor.visit(), [200; 3]);
        let tunnels = request(&vendor.nodes[0], &vendor.token, "GET /status/tunnels", &Value::Null);
        tunnels["tunnels"].as_array().unwrap().len() == 1
    });
    drop(old_agent);
    assert_eq!(vendor.visit(), [200; 3]);

    let credential = vendor.call("POST /tenants/acme/credentials", &json!({ "scope": "manage" }));
    let token = credential["token"].as_str().unwrap();
    let node = &vendor.nodes[vendor.turn.get()];
    for (host, record) in [
        ("www.customer.test", (encode("www.customer.test."), CNAME, encode("acme-api.pico.test."))),
        ("customer.test", (encode("_pico-challenge.customer.test."), TXT, encode("acme-api"))),
    ] {
        let claim = || request(node, token, &format!("PUT /domains/{host}"), &endpoint);
        assert_eq!(claim()["verified"], false);
        vendor.records.lock().unwrap().push(record);
        claim();
        vendor.await_domain(host, |domain| domain["verified"] == true);
    }

    let has_added = add_a_domain_in_the_dashboard(&vendor, token);

    until("the usage", || {
        let usage = vendor.call("GET /usage?tenant=acme", &Value::Null);
        let days = usage["usage"].as_array().unwrap().iter();
        days.map(|day| day["requests"].as_u64().unwrap()).sum::<u64>() == vendor.served.get()
    });

    vendor.call("DELETE /tenants/acme?confirm=true", &Value::Null);
    until("the certificate to be withdrawn", || vendor.visit() == [0; 3]);
    for list in ["tenants", "rules", "domains"] {
        assert_eq!(vendor.call(&format!("GET /{list}"), &Value::Null)[list], json!([]));
    }
    let expected = 1 + usize::from(has_added);
    assert_eq!(vendor.pebble.issued(), expected, "the other claimed names have no addresses");
}

/// Creates the DNS record that the form asks for, and waits for the certificate. Returns `false` if
/// there is no browser.
fn add_a_domain_in_the_dashboard(vendor: &Vendor, token: &str) -> bool {
    let Some(mut browser) = Browser::start() else { return false };
    let (node, host) = (&vendor.nodes[vendor.turn.get()], "shop.customer.test");
    browser.open(&format!("http://{}/#/domains?prefix=shop", node.admin));
    submit(&mut browser, "#token", token);
    browser.click("#view .primary");
    browser.fill("[name=name]", host);
    submit(&mut browser, "[name=endpoint]", "acme-api");
    browser.wait_for_text("dialog .record", "shop.customer.test CNAME acme-api.pico.test");
    browser.click("dialog .buttons button");
    browser.wait_for_text("td", "unverified");

    let record = (encode("shop.customer.test."), CNAME, encode("acme-api.pico.test."));
    vendor.records.lock().unwrap().push(record);
    vendor.hosts.say(&format!("127.0.0.1 acme-api.pico.test {HOST} {host}\n"));
    browser.click("[aria-label^=Edit]");
    browser.click("dialog .primary");
    browser.wait_for_text("td .badge", "active");
    until("the certificate", || {
        vendor.https.get(node.proxy, host, "/").is_ok_and(|response| response.status == 200)
    });
    vendor.served.set(vendor.served.get() + 1);
    true
}

/// A cluster with its CA and DNS, and the backend's state.
struct Vendor {
    on: &'static Runtime,
    folder: PathBuf,
    nodes: Vec<Server>,
    pebble: Pebble,
    https: Https,
    hosts: Hosts,
    records: Records,
    token: String,
    /// The node that received the backend's last request.
    turn: Cell<usize>,
    /// The number of requests that the customer's service has answered.
    served: Cell<u64>,
}

/// The name, type and data of each DNS record.
type Records = Arc<Mutex<Vec<(Vec<u8>, u8, Vec<u8>)>>>;

impl Vendor {
    fn start(on: &'static Runtime) -> Option<Self> {
        let (hosts, records) = (Hosts::new("vendor")?, name_server()?);
        let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("vendor");
        _ = fs::remove_dir_all(&folder);
        fs::create_dir_all(&folder).unwrap();
        fs::write(folder.join("keys"), KEY).unwrap();
        fs::write(folder.join("rules.yaml"), "- endpoint: other\n").unwrap();
        let pebble = Pebble::start(on, &folder, Duration::from_hours(24))?;
        let (mut nodes, redirects) = (Vec::<Server>::new(), [(); 3].map(|()| reserved_address()));
        for redirect in redirects {
            let mut command = hosts.command(NAME_SERVER, on);
            command.current_dir(&folder);
            let mut args = Vec::from(pebble.flags());
            args.push(format!("--state-dir=state-{}", nodes.len()));
            args.push(format!("--proxy.redirect-addr={redirect}"));
            args.extend(nodes.first().map(|seed| format!("--cluster.join={}", seed.gossip)));
            let args = args.iter().map(String::as_str).chain([
                "--workers=1",
                "--cluster.keys=c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0c2U=",
                "--admin.auth.keys-file=keys",
                "--upstream.auth.keys-file=keys",
                "--proxy.endpoints-file=rules.yaml",
                "--proxy.public-url=https://*.pico.test",
            ]);
            nodes.push(Server::start_as(command, &args.collect::<Vec<_>>()));
        }
        pebble.network.route(redirects.into(), Vec::new());
        let (token, https) = (own("pico-admin", &[], 3_600), pebble.client());
        for node in &nodes {
            until("three ready members", || {
                let members = request(node, &token, "GET /status/nodes", &Value::Null);
                members.to_string().matches("\"alive\"").count() == 3
                    && Client::connect(node.admin).call("GET", "/ready", "-", "").status == 200
            });
        }
        let (turn, served) = Default::default();
        Some(Self { on, folder, nodes, pebble, https, hosts, records, token, turn, served })
    }

    /// Sends each request of the backend to another node. On a busy machine, that node may receive
    /// the previous change late.
    fn call(&self, line: &str, body: &Value) -> Value {
        self.turn.set((self.turn.get() + 1) % self.nodes.len());
        pico_support::e2e::until_some(line, || {
            let json = request(&self.nodes[self.turn.get()], &self.token, line, body);
            json.get("error").is_none().then_some(json)
        })
    }

    /// Creates a credential and starts an agent with it. Returns the credential's ID.
    fn connect_agent(&self, service: &Service) -> (String, Agent) {
        let credential = self.call("POST /tenants/acme/credentials", &json!({}));
        let id = credential["id"].as_str().unwrap();
        let file = self.folder.join(id);
        fs::write(&file, credential["token"].as_str().unwrap()).unwrap();
        let args = ["--connect.token-file", file.to_str().unwrap(), "--connect.tunnels=1"];
        let to = self.nodes[0].upstream;
        (id.into(), Agent::with(self.on, to, "acme-api", &service.target(), &args))
    }

    fn await_domain(&self, host: &str, holds: impl Fn(&Value) -> bool) {
        let line = format!("GET /domains/{host}");
        for node in &self.nodes {
            until(host, || {
                thread::park_timeout(Duration::from_millis(50));
                holds(&request(node, &self.token, &line, &Value::Null))
            });
        }
    }

    /// Requests the domain from each node, and returns the statuses, with 0 for a failure.
    fn visit(&self) -> [u16; 3] {
        std::array::from_fn(|at| {
            let status = self.https.get(self.nodes[at].proxy, HOST, "/").map_or(0, |it| it.status);
            self.served.set(self.served.get() + u64::from(status == 200));
            status
        })
    }
}

fn request(node: &Server, token: &str, line: &str, body: &Value) -> Value {
    let (method, path) = line.split_once(' ').unwrap();
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let mut client = Client::connect(node.admin);
    let headers = format!("authorization: Bearer {token}\r\ncontent-length: {}\r\n", body.len());
    client.head(method, path, "-", &headers);
    client.send(body).unwrap();
    serde_json::from_slice(&client.response(method).body).unwrap()
}

/// Encodes a name that has a trailing dot, or a text without dots.
fn encode(name: &str) -> Vec<u8> {
    let label = |label: &str| [&[u8::try_from(label.len()).unwrap()], label.as_bytes()].concat();
    name.split('.').flat_map(label).collect()
}

/// Starts the nodes' name server, unless port 53 cannot be bound.
fn name_server() -> Option<Records> {
    let socket =
        UdpSocket::bind((NAME_SERVER, 53)).inspect_err(|_| skip_without("port 53")).ok()?;
    let records = Records::default();
    let known = Arc::clone(&records);
    thread::spawn(move || {
        let mut query = [0; 1_500];
        while let Ok((_, from)) = socket.recv_from(&mut query) {
            let end = 13 + query[12..].iter().position(|byte| *byte == 0).unwrap();
            let known = known.lock().unwrap();
            let found = known.iter().find(|it| it.0 == query[12..end] && it.1 == query[end + 1]);
            let counts = [0x81, 0x80, 0, 1, 0, found.is_some().into(), 0, 0, 0, 0];
            let mut response = [&query[..2], &counts, &query[12..end + 4]].concat();
            if let Some((_, kind, data)) = found {
                let length = u8::try_from(data.len()).unwrap();
                response
                    .extend([0xc0, 12, 0, *kind, 0, 1, 0, 0, 0, 0, 0, length].iter().chain(data));
            }
            _ = socket.send_to(&response, from);
        }
    });
    Some(records)
}
