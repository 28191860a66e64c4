//! The state machine of `pico forward`, without sockets (`spec/tcp.md`).

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod resumption;

use pico_core::agent::{BearerToken, Proxy};
use pico_core::host::{Action, Fault, Host as _, Input, Port, Transport};
use pico_core::id::{ConnId, ConnIds, Side};
use pico_core::internal::forward::{Failure, Forwarder, Message, Options, Report};
use pico_core::internal::host::ATTEMPT_DELAY;
use pico_core::log_event::ProxyError;
use pico_core::{Instant, Limits, Machine as _, Reason, Seed};
use pico_laws::laws::forward::{accept_handshake, options};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

const EOF: &[u8] = b"\x81\x03eof";
const CLOSE: &[u8] = b"\x88\x02\x03\xe8";

struct Rig {
    machine: Forwarder,
    now: Instant,
    ids: ConnIds,
    actions: Vec<Action<Message>>,
}

fn address(number: u8) -> SocketAddr {
    ([192, 0, 2, number], 80).into()
}

impl Rig {
    fn new(options: Options) -> Self {
        let machine = Forwarder::new(options, Seed::from_u64(1), Arc::default());
        Self { machine, now: Instant::ZERO, ids: ConnIds::new(Side::Accepted), actions: Vec::new() }
    }

    fn input(&mut self, input: Input<Message>) {
        self.machine.handle(self.now, input);
        self.actions.extend(std::iter::from_fn(|| self.machine.poll()));
    }

    fn wait(&mut self, span: Duration) {
        self.now = self.now + span;
        self.machine.tick(self.now);
        self.actions.extend(std::iter::from_fn(|| self.machine.poll()));
    }

    fn receive(&mut self, conn: ConnId, bytes: &[u8]) {
        self.input(Input::Received { conn, bytes: bytes.into() });
    }

    fn flush(&mut self, conn: ConnId) -> Vec<u8> {
        let bytes = self.machine.outbox(conn).unwrap().pieces().collect::<Vec<_>>().concat();
        self.input(Input::Sent { conn, count: bytes.len() });
        bytes
    }

    /// Accepts a client, and resolves the name that the forwarder looks up to two addresses.
    fn accept(&mut self, expected: &str) -> ConnId {
        let conn = self.ids.issue();
        self.input(Input::Accepted { conn, port: Port::Proxy, peer: address(9) });
        let Some(Action::Resolve { ask, host, .. }) = self.actions.pop() else { panic!() };
        assert_eq!(host, expected);
        self.input(Input::Resolved { ask, result: Ok(vec![address(1), address(2)]) });
        conn
    }

    /// Completes the latest dial, which must be for the address with this number.
    fn connect(&mut self, number: u8) -> ConnId {
        let Some(Action::Dial { conn, to, .. }) = self.actions.pop() else { panic!() };
        assert_eq!(to, address(number));
        self.input(Input::Connected { conn, peer: to });
        conn
    }

    fn upgrade(&mut self, node: ConnId) -> String {
        let request = self.flush(node);
        self.receive(node, &accept_handshake(&request).unwrap());
        String::from_utf8(request).unwrap()
    }

    fn refuse(&mut self, node: ConnId, status: u16, code: &str) {
        self.flush(node);
        let body = format!("{{\"code\":\"{code}\"}}");
        let head = format!("HTTP/1.1 {status} No\r\nContent-Length: {}\r\n\r\n", body.len());
        self.receive(node, (head + &body).as_bytes());
    }

    /// Returns the sockets to the client and to the node of an established connection.
    fn open(&mut self) -> (ConnId, ConnId) {
        let (client, node) = (self.accept("pico.example.com"), self.connect(1));
        self.upgrade(node);
        (client, node)
    }

    /// Returns whether the forwarder has sent a FIN on `conn`, and whether it has closed `conn`.
    fn ends(&self, conn: ConnId) -> (bool, bool) {
        let all = || self.actions.iter();
        let finished = all().any(|action| matches!(action, Action::Finish(it) if *it == conn));
        (finished, all().any(|action| matches!(action, Action::Close(it) if *it == conn)))
    }

    /// Returns the failure of the next connection that has closed.
    fn failure(&mut self) -> Option<Failure> {
        loop {
            if let Report::Closed(outcome) = self.machine.poll_report().unwrap() {
                return outcome.failure;
            }
        }
    }
}

/// Returns the first byte and the unmasked payload of a client's only, short frame.
fn frame(bytes: &[u8]) -> (u8, Vec<u8>) {
    assert_eq!(usize::from(bytes[1]), 0x80 + bytes.len() - 6);
    (bytes[0], bytes[6..].iter().zip(bytes[2..6].iter().cycle()).map(|(a, b)| a ^ b).collect())
}

#[test]
fn early_data_and_its_fin_wait_for_the_handshake_and_the_reply_still_arrives() {
    let mut rig = Rig::new(options());
    let (client, node) = (rig.accept("pico.example.com"), rig.connect(1));
    rig.receive(client, b"ping");
    let request = rig.upgrade(node);
    assert!(request.starts_with("GET /base/pico/v1/tcp/db HTTP/1.1\r\nHost: pico.example.com\r\n"));
    assert_eq!(frame(&rig.flush(node)), (0x82, b"ping".into()));
    rig.input(Input::Eof { conn: client });
    assert_eq!(frame(&rig.flush(node)), (0x81, b"eof".into()));
    rig.receive(node, &[b"\x82\x04pong", EOF].concat());
    assert_eq!(rig.flush(client), b"pong");
    assert_eq!((rig.ends(client), rig.ends(node)), ((true, true), (false, false)));
    rig.receive(node, CLOSE);
    assert_eq!(frame(&rig.flush(node)).0, 0x88);
    rig.input(Input::Eof { conn: node });
    assert_eq!(rig.failure(), None);
}

#[test]
fn a_broken_websocket_resets_the_client_after_its_data() {
    let breaks: [fn(ConnId) -> Input<Message>; 5] = [
        |conn| Input::Eof { conn },
        |conn| Input::Truncated { conn },
        |conn| Input::Lost { conn, fault: Fault::Reset },
        |conn| Input::Received { conn, bytes: CLOSE.into() },
        |conn| Input::Received { conn, bytes: b"\x81\x02no"[..].into() },
    ];
    for input in breaks {
        let mut rig = Rig::new(options());
        let (client, node) = rig.open();
        rig.receive(node, b"\x82\x04part");
        rig.input(input(node));
        assert_eq!(rig.flush(client), b"part");
        assert_eq!(rig.ends(client), (false, true));
        rig.wait(Duration::from_mins(1));
        assert!(matches!(rig.failure(), Some(Failure::Reset(_))));
    }
}

#[test]
fn a_reset_by_the_client_closes_the_websocket_without_eof() {
    let mut rig = Rig::new(options());
    let (client, node) = rig.open();
    rig.input(Input::Lost { conn: client, fault: Fault::Reset });
    assert_eq!(frame(&rig.flush(node)).0, 0x88);
    assert_eq!(rig.ends(client), (false, false));
    rig.input(Input::Eof { conn: node });
    assert_eq!(rig.failure(), Some(Failure::Canceled));
}

#[test]
fn stalled_peer_causes_backpressure_without_a_timeout() {
    let window = Limits::default().window_bytes;
    let message = [&b"\x82\x7e\x10\x00"[..], &[0; 4096]].concat();
    let mut rig = Rig::new(options());
    let (client, node) = rig.open();
    for (from, to) in [(client, node), (node, client)] {
        let mut total = 0;
        while rig.machine.read_capacity(from) > 0 {
            rig.receive(from, &message);
            total += 4096;
            assert!(total <= window + 4096);
        }
        rig.wait(Duration::from_hours(1));
        rig.actions.clear();
        rig.flush(to);
        assert!(rig.actions.iter().any(|it| matches!(it, Action::Read(conn) if *conn == from)));
    }
}

#[test]
fn an_idle_connection_is_pinged() {
    let mut rig = Rig::new(options());
    let (_, node) = rig.open();
    for _ in 0..3 {
        rig.wait(Duration::from_secs(20));
        assert_eq!(frame(&rig.flush(node)), (0x89, vec![]));
    }
}

#[test]
fn failed_server_address_falls_back_to_the_next_which_is_then_preferred() {
    let failures: [fn(&mut Rig, ConnId); 4] = [
        |rig, conn| rig.input(Input::Lost { conn, fault: Fault::Reset }),
        |rig, _| rig.wait(Limits::default().handshake_timeout),
        |rig, node| rig.refuse(node, 503, "draining"),
        |rig, node| rig.refuse(node, 400, "invalid_endpoint"),
    ];
    for fail in failures {
        let mut rig = Rig::new(options());
        let (client, first) = (rig.accept("pico.example.com"), rig.connect(1));
        fail(&mut rig, first);
        let second = rig.connect(2);
        rig.upgrade(second);
        rig.receive(client, b"x");
        assert_eq!(frame(&rig.flush(second)), (0x82, b"x".into()));
        rig.accept("pico.example.com");
        rig.connect(2);
    }
}

#[test]
fn an_unanswered_handshake_races_the_next_address() {
    for winner in 0..2 {
        let mut rig = Rig::new(options());
        let (_, first) = (rig.accept("pico.example.com"), rig.connect(1));
        rig.wait(Duration::from_secs(3));
        let nodes = [first, rig.connect(2)];
        rig.upgrade(nodes[winner]);
        assert!(rig.ends(nodes[1 - winner]).1);
        assert_eq!(rig.machine.poll_report(), Some(Report::Opened(address(9))));
    }
}

#[test]
fn silent_ipv6_addresses_delay_ipv4_only_briefly() {
    let mut rig = Rig::new(options());
    let conn = rig.ids.issue();
    rig.input(Input::Accepted { conn, port: Port::Proxy, peer: address(9) });
    let Some(Action::Resolve { ask, .. }) = rig.actions.pop() else { panic!() };
    let ipv6 = (1..=8).map(|last| SocketAddr::from(([0x2001, 0xdb8, 0, 0, 0, 0, 0, last], 80)));
    rig.input(Input::Resolved { ask, result: Ok(ipv6.chain([address(1)]).collect()) });
    let Some(Action::Dial { conn: silent, .. }) = rig.actions.pop() else { panic!() };
    rig.wait(ATTEMPT_DELAY);
    let node = rig.connect(1);
    assert_eq!(rig.ends(silent), (false, true));
    rig.upgrade(node);
    assert_eq!(rig.machine.poll_report(), Some(Report::Opened(address(9))));
}

#[test]
fn only_the_first_tls_connection_is_upgraded_and_the_other_address_remains_a_fallback() {
    let mut rig = Rig::new(Options { transport: Transport::Profile(0), ..options() });
    let (_, first) = (rig.accept("pico.example.com"), rig.connect(1));
    rig.wait(Limits::default().slow_dial);
    let second = rig.connect(2);
    for conn in [first, second] {
        rig.input(Input::Negotiated { conn, certificate: None });
    }
    assert!(rig.machine.outbox(second).is_none());
    rig.refuse(first, 503, "draining");
    rig.connect(2);
}

#[test]
fn rejected_upgrade_resets_the_client_and_is_reported() {
    let mut rig = Rig::new(options());
    let (client, node) = (rig.accept("pico.example.com"), rig.connect(1));
    rig.refuse(node, 502, "no_upstream");
    assert_eq!(rig.ends(client), (false, true));
    let body = br#"{"code":"no_upstream"}"#.into();
    assert_eq!(rig.failure(), Some(Failure::Refused { status: 502, body }));

    let (_, node) = (rig.accept("pico.example.com"), rig.connect(1));
    rig.refuse(node, 400, "invalid_endpoint");
    rig.wait(Limits::default().dial_timeout);
    assert_eq!(rig.failure(), Some(Failure::Unsupported));
}

#[test]
fn server_that_selects_another_subprotocol_gets_no_data() {
    let mut rig = Rig::new(options());
    let (client, node) = (rig.accept("pico.example.com"), rig.connect(1));
    rig.receive(client, b"secret");
    let response = String::from_utf8(accept_handshake(&rig.flush(node)).unwrap()).unwrap();
    rig.receive(node, response.replace("pico.tcp.v1", "chat").as_bytes());
    assert!(rig.machine.outbox(node).is_none());
    rig.wait(Limits::default().dial_timeout);
    assert_eq!(rig.failure(), Some(Failure::Handshake(Reason::VersionMismatch)));
}

#[test]
fn silent_name_server_is_not_reported_as_a_connection_timeout() {
    let mut rig = Rig::new(options());
    let conn = rig.ids.issue();
    rig.input(Input::Accepted { conn, port: Port::Proxy, peer: address(9) });
    rig.wait(Limits::default().dial_timeout);
    assert_eq!(rig.failure(), Some(Failure::LookupTimeout));
}

#[test]
fn a_proxy_is_dialed_instead_of_the_server_and_its_refusal_is_final() {
    let proxy = Proxy { host: "proxy".into(), port: 80, wire: Transport::Profile(0) };
    let mut rig = Rig::new(Options { proxy: Some(proxy), ..options() });
    let (_, conn) = (rig.accept("proxy"), rig.connect(1));
    assert!(rig.machine.outbox(conn).is_none());
    rig.wait(Limits::default().slow_dial);
    let fault = Fault::Proxy(ProxyError::Ended);
    rig.input(Input::Lost { conn, fault });
    assert_eq!(rig.failure(), Some(Failure::Unreachable(fault)));
}

#[test]
fn full_name_is_tried_only_until_one_of_the_names_has_worked() {
    let new_rig = || Rig::new(Options { full_name: "alice-db".parse().ok(), ..options() });
    let refuse = |rig: &mut Rig| {
        rig.accept("pico.example.com");
        let node = rig.connect(1);
        rig.refuse(node, 403, "forbidden");
    };
    let mut rig = new_rig();
    refuse(&mut rig);
    let Some(Action::Resolve { ask, .. }) = rig.actions.pop() else { panic!("no second attempt") };
    rig.input(Input::Resolved { ask, result: Ok(vec![address(1)]) });
    let node = rig.connect(1);
    assert!(rig.upgrade(node).contains("/tcp/alice-db "));
    rig.accept("pico.example.com");
    let node = rig.connect(1);
    assert!(rig.upgrade(node).contains("/tcp/alice-db "));

    let mut rig = new_rig();
    rig.open();
    refuse(&mut rig);
    assert!(matches!(rig.failure(), Some(Failure::Refused { status: 403, .. })));
}

#[test]
fn new_connections_present_the_latest_valid_token() {
    let mut rig = Rig::new(Options { token: Some(BearerToken("old".into())), ..options() });
    for token in ["new", "bad\r\nx: y"] {
        rig.input(Input::Letter(Message::Token(BearerToken(token.into()))));
        let (_, node) = (rig.accept("pico.example.com"), rig.connect(1));
        assert!(rig.upgrade(node).contains("\r\nAuthorization: Bearer new\r\n"));
    }
}

#[test]
fn a_shutdown_resets_connections_only_after_the_grace_period() {
    let mut rig = Rig::new(options());
    let (client, node) = rig.open();
    rig.input(Input::Letter(Message::Drain));
    assert!(matches!(rig.actions.last(), Some(Action::Unlisten(Port::Proxy))));
    rig.input(Input::Unlistened(Port::Proxy));
    rig.wait(options().grace_period / 2);
    rig.receive(node, b"\x82\x01x");
    assert_eq!(rig.flush(client), b"x");
    rig.wait(options().grace_period / 2);
    assert_eq!(rig.ends(client), (false, true));
    assert_eq!(frame(&rig.flush(node)).0, 0x88);
    rig.input(Input::Eof { conn: node });
    assert_eq!(rig.failure(), Some(Failure::Stopped));
    assert!(matches!(rig.actions.last(), Some(Action::Done)));
}
