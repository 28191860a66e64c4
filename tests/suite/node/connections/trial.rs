//! The grant of a trial server to the clients on its own machine (`spec/access.md`).
#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::connections::tcp::accept;
use crate::node::deployment::file_rules;
use crate::node::kit::{Agent, At, Cluster, Rig, data, public_rule, seed};
use pico_core::UnixTime;
use pico_core::endpoints::Rules;
use pico_core::host::{Address, ConnectionInfo, Port};
use pico_core::internal::server::ToControlPlane;
use pico_core::node::{Message, NodeConfig, StoredState, Trial};
use pico_core::routing::{Hosts, PublicUrl};

const LOCAL: &str = "127.0.0.1:5";
const REMOTE: &str = "192.0.2.7:5";
const GET: &str = "GET / HTTP/1.1\r\nhost: a.test\r\n";
const CONNECT: &str = "CONNECT a:1 HTTP/1.1\r\nhost: a:1\r\n";
const REGISTER: &str = "GET /pico/v1/listener/a HTTP/1.1\r\nhost: pico\r\nconnection: upgrade\r\n\
    upgrade: websocket\r\nsec-websocket-version: 13\r\nsec-websocket-protocol: pico.rpc.v1\r\n\
    sec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n";
/// Stands for the status of a request that has reached its agent.
const ADMITTED: u16 = 0;

/// A node with an undeclared HTTP agent and a TCP agent, both for the endpoint `a`.
struct Site {
    rig: Rig,
    http: Agent,
    tcp: Agent,
}

impl Site {
    fn new(trial: Trial) -> Self {
        let mut rig = Rig::with(1, |config| config.trial = trial);
        let http = undeclared_agent(&mut rig);
        let tcp = Agent::online(&mut rig, 0, "a/tcp");
        Self { rig, http, tcp }
    }

    /// Sends a request without its final line break to the address 192.0.2.1.
    fn open(&mut self, peer: &str, request: &str) -> At {
        let mut info = ConnectionInfo::default();
        info.local = "192.0.2.1:8001".parse().ok();
        let client = self.rig.accept_from_with(0, Port::Proxy, peer, info);
        self.rig.receive(client, format!("{request}\r\n").as_bytes());
        client
    }

    /// Returns the status of an HTTP request and of a TCP connection with these headers.
    fn visit(&mut self, peer: &str, headers: &str) -> [u16; 2] {
        [GET, CONNECT].map(|request| {
            let client = self.open(peer, &format!("{request}{headers}"));
            let agent = if request == GET { &mut self.http } else { &mut self.tcp };
            agent.pump(&mut self.rig);
            match agent.called.pop_front() {
                Some(_) => ADMITTED,
                None => self.rig.text(client)[9..12].parse().unwrap(),
            }
        })
    }
}

fn set_file(rig: &mut Rig, text: &str) {
    rig.write_to(Address::Node, Message::ControlPlane(ToControlPlane::Rules(file_rules(text))));
}

fn undeclared_agent(rig: &mut Rig) -> Agent {
    Agent::open_undeclared(rig, 0, Port::Upstream, "/pico/v1/listener/a", None)
}

#[test]
fn only_clients_on_the_own_machine_have_the_grant() {
    let mut site = Site::new(Trial::IfUnconfigured);
    for peer in [LOCAL, "[::1]:5", "[::ffff:127.0.0.1]:5", "192.0.2.1:5", "[::ffff:192.0.2.1]:5"] {
        assert_eq!(site.visit(peer, ""), [ADMITTED; 2], "{peer}");
    }
    assert_eq!(site.visit(REMOTE, ""), [403, 407]);
    assert_eq!(
        site.visit(REMOTE, "x-forwarded-for: 127.0.0.1\r\nx-pico-checked: 1\r\n"),
        [403, 407]
    );
    assert_eq!(Site::new(Trial::Never).visit(LOCAL, ""), [403, 407]);
}

#[test]
fn port_for_local_agents_refuses_other_machines_and_local_proxies() {
    let register = |restricted: &[Port], port, peer, header: &str| {
        let mut rig = Rig::with(1, |config| {
            config.agents_on_proxy_port = true;
            config.local_agent_ports = restricted.into();
        });
        let mut info = ConnectionInfo::default();
        info.local = "192.0.2.1:8002".parse().ok();
        let agent = rig.accept_from_with(0, port, peer, info);
        rig.receive(agent, format!("{REGISTER}{header}\r\n").as_bytes());
        rig.text(agent)
    };
    for port in [Port::Upstream, Port::Proxy] {
        for peer in [LOCAL, "[::1]:5", "[::ffff:127.0.0.1]:5", "192.0.2.1:5"] {
            assert!(register(&[port], port, peer, "").starts_with("HTTP/1.1 101"), "{peer}");
        }
        for (peer, header) in [
            (REMOTE, ""),
            (REMOTE, "x-forwarded-for: 127.0.0.1\r\n"),
            (LOCAL, "x-forwarded-for: 192.0.2.7\r\n"),
            (LOCAL, "forwarded: for=192.0.2.7\r\n"),
            (LOCAL, "x-real-ip: 192.0.2.7\r\n"),
        ] {
            let refusal = register(&[port], port, peer, header);
            assert!(refusal.starts_with("HTTP/1.1 403"), "{peer} {header}: {refusal}");
            assert!(refusal.contains("upstream.bind-addr"), "{refusal}");
            assert!(register(&[], port, peer, header).starts_with("HTTP/1.1 101"));
        }
    }
}

#[test]
fn local_proxy_does_not_pass_the_grant_on() {
    let mut site = Site::new(Trial::IfUnconfigured);
    for header in ["X-Forwarded-For: 192.0.2.7", "Forwarded: for=192.0.2.7", "X-Real-IP: ::1"] {
        assert_eq!(site.visit(LOCAL, &format!("{header}\r\n")), [403, 407], "{header}");
    }
}

#[test]
fn any_setting_that_could_protect_or_publish_a_site_ends_the_trial() {
    let settings: [fn(&mut NodeConfig); 8] = [
        |config| config.token_ports.push(Port::Admin),
        |config| config.token_ports.push(Port::Upstream),
        |config| config.rules = Rules::new(vec![public_rule("b", |_| {})], Hosts::default()).into(),
        |config| config.storage = Some(StoredState::new(UnixTime::from_unix(0), vec![], vec![])),
        |config| config.public_url = PublicUrl::parse("https://*.example.com"),
        |config| config.trusted_proxies.push("10.0.0.1/32".parse().unwrap()),
        |config| config.layer4_proxies.push("10.0.0.1/32".parse().unwrap()),
        |config| config.seeds.push(seed(0)),
    ];
    for (index, change) in settings.into_iter().enumerate() {
        // An admitted connection fails, because the endpoint has no agent.
        for (trial, expected) in [(Trial::IfUnconfigured, "407"), (Trial::Always, "502")] {
            let mut rig = Rig::with(1, |config| {
                config.trial = trial;
                change(config);
            });
            let client = rig.accept_from(0, Port::Proxy, LOCAL);
            rig.receive(client, format!("{CONNECT}\r\n").as_bytes());
            rig.await_reconnect();
            assert_eq!(&rig.text(client)[9..12], expected, "{trial:?} with setting {index}");
        }
    }
}

#[test]
fn grant_lifts_no_protection_and_restricts_nothing() {
    for (rule, local, remote) in [
        ("users-file: users", [401, 407], [401, 407]),
        ("networks: 192.0.2.7", [403, 403], [ADMITTED, 407]),
        ("deny-networks: 127.0.0.1", [403, 403], [403, 407]),
        ("access: public", [ADMITTED; 2], [ADMITTED; 2]),
    ] {
        let mut site = Site::new(Trial::Always);
        set_file(&mut site.rig, &format!("[{{endpoint: a, {rule}}}]"));
        assert_eq!([site.visit(LOCAL, ""), site.visit(REMOTE, "")], [local, remote], "{rule}");
    }
}

#[test]
fn grant_does_not_replace_a_token() {
    for (request, status) in [(GET, "401"), (CONNECT, "407")] {
        let mut rig = Rig::with(1, |config| {
            config.trial = Trial::Always;
            config.token_ports.push(Port::Proxy);
        });
        let client = rig.accept_from(0, Port::Proxy, LOCAL);
        rig.receive(client, format!("{request}\r\n").as_bytes());
        assert_eq!(&rig.text(client)[9..12], status);
    }
}

#[test]
fn open_calls_end_only_when_a_rule_protects_their_endpoint() {
    let mut site = Site::new(Trial::Always);
    let clients = [GET, CONNECT].map(|request| site.open(LOCAL, request));
    let Site { rig, http, tcp } = &mut site;
    let (stream, _) = http.called(rig);
    http.respond(rig, stream, &[], false);
    http.say(rig, stream, data(b"x", false));
    accept(rig, tcp);
    set_file(rig, "[{endpoint: b, users-file: users}, {endpoint: a, deny-networks: 10.0.0.1}]");
    assert_eq!(rig.calls(), 2);
    set_file(rig, "[{endpoint: a, users-file: users}]");
    assert_eq!(rig.calls(), 0);
    assert!(rig.finished.contains(&clients[0]) && rig.closed.contains(&clients[1]));
    assert!(rig.text(clients[0]).ends_with("x\r\n"), "the response is incomplete");
}

#[test]
fn grant_reaches_the_agents_of_other_nodes() {
    let mut cluster = Cluster::with(&[1, 1], |config| config.trial = Trial::Always);
    let agent = undeclared_agent(&mut cluster.nodes[1]);
    cluster.agents.push((1, agent));
    cluster.route(0, "a", 1);
    for (peer, is_admitted) in [(REMOTE, false), (LOCAL, true)] {
        let client = cluster.nodes[0].accept_from(0, Port::Proxy, peer);
        cluster.receive((0, client), format!("{GET}\r\n").as_bytes());
        assert_eq!(cluster.idle(0), !is_admitted, "{peer}");
    }
}
