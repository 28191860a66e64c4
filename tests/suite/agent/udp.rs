//! An agent's UDP sessions (`spec/udp.md`).

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::agent::dns::resolve;
use crate::agent::kit::{Node, Rig, SERVICE, data, settings};
use pico_core::Reason;
use pico_core::agent::{ListenerId, Message, Options, TcpOptions};
use pico_core::host::{Fault, Input};
use pico_core::id::{ConnId, StreamId};
use pico_core::rpc::{Reset, StreamEvent};

const PLAYER: &str = "192.0.2.7:5 192.0.2.1:27015";

fn options(endpoints: &[&str]) -> Options {
    let mut options = settings(endpoints);
    let mut udp = TcpOptions::default();
    udp.udp = true;
    options.listeners.iter_mut().for_each(|listener| listener.tcp = Some(udp));
    options
}

fn online(options: Options) -> (Rig, Node) {
    let mut rig = Rig::new(options);
    let node = rig.online();
    (rig, node)
}

fn call(rig: &mut Rig, node: &mut Node, addresses: &str, more: &[(&str, &str)]) -> StreamId {
    let client = addresses.split(':').next().unwrap();
    let own = [("upgrade", "pico-udp"), ("x-pico-client", client), ("x-pico-addresses", addresses)];
    node.call_bare(rig, "CONNECT", &[&own[..], more].concat(), false)
}

/// Starts a flow that must get a new socket.
fn open(rig: &mut Rig, node: &mut Node, addresses: &str) -> (StreamId, ConnId) {
    let stream = call(rig, node, addresses, &[]);
    (stream, accept(rig, node, stream))
}

/// Opens the socket of a new flow, and exchanges datagrams until the flow is assured.
fn accept(rig: &mut Rig, node: &mut Node, stream: StreamId) -> ConnId {
    let socket = rig.dialed(SERVICE);
    rig.connect(socket);
    node.say(rig, stream, data(b"\0\x01a", false));
    rig.receive(socket, b"\0\x01b");
    node.say(rig, stream, data(b"\0\x01c", false));
    assert_eq!(rig.text(socket), "\0\x01a\0\x01c");
    assert_eq!(node.heard(stream), ["101", "\0\x01b"]);
    socket
}

fn reset(rig: &mut Rig, node: &mut Node, stream: StreamId, reason: Reason) {
    node.say(rig, stream, StreamEvent::Reset(Reset { reason, started: true }));
}

#[test]
fn client_keeps_its_socket_when_its_tunnel_breaks_within_a_datagram() {
    let (mut rig, mut node) = online(options(&["a"]));
    let (stream, socket) = open(&mut rig, &mut node, PLAYER);
    node.say(&mut rig, stream, data(b"\0\x09half", false));
    rig.receive(socket, b"\0\x04ol");
    rig.lose(node.conn);
    rig.receive(socket, b"de");
    // A reload must not discard the sessions of a listener that is offline.
    let same = options(&["a"]).listeners.remove(0);
    rig.input(Input::Letter(Message::replace_listener(ListenerId(0), same).unwrap()));
    rig.redial();
    let mut node = rig.online();
    let stream = call(&mut rig, &mut node, PLAYER, &[]);
    rig.receive(socket, b"\0\x03new");
    node.say(&mut rig, stream, data(b"\0\x05whole", false));
    assert_eq!(rig.text(socket), "\0\x05whole");
    assert_eq!(node.heard(stream), ["101", "\0\x03new"]);
}

#[test]
fn new_call_takes_the_session_from_a_call_that_still_seems_open() {
    let (mut rig, mut node) = online(options(&["a"]));
    let (old, socket) = open(&mut rig, &mut node, PLAYER);
    let new = call(&mut rig, &mut node, PLAYER, &[]);
    rig.receive(socket, b"\0\x01x");
    node.pump(&mut rig);
    assert_eq!(node.heard(old), ["Draining true"]);
    assert_eq!(node.heard(new), ["101", "\0\x01x"]);
}

#[test]
fn no_other_client_gets_a_socket() {
    let mut rig = Rig::new(options(&["a", "b"]));
    let [mut node, mut other_listener] = [(); 2].map(|()| rig.online());
    let (stream, _) = open(&mut rig, &mut node, PLAYER);
    reset(&mut rig, &mut node, stream, Reason::Canceled);
    open(&mut rig, &mut other_listener, PLAYER);
    for addresses in [
        "192.0.2.7:6 192.0.2.1:27015",
        "192.0.2.8:5 192.0.2.1:27015",
        "192.0.2.7:5 192.0.2.2:27015",
        "192.0.2.7:5 192.0.2.1:27016",
        "192.0.2.7:0 192.0.2.1:27015",
        "192.0.2.7:0 192.0.2.1:27015",
        // Older nodes send no entry, so these can be the clients of two nodes.
        "172.17.0.1:5 172.17.0.2:27015",
        "172.17.0.1:5 172.17.0.2:27015",
    ] {
        open(&mut rig, &mut node, addresses);
    }
    for entry in ["10.0.0.1", "10.0.0.2"] {
        let addresses = "172.17.0.1:5 172.17.0.2:27015";
        let stream = call(&mut rig, &mut node, addresses, &[("x-pico-entry", entry)]);
        accept(&mut rig, &mut node, stream);
    }
}

#[test]
fn banned_client_cannot_continue_its_session() {
    let (mut rig, mut node) = online(options(&["a"]));
    let (stream, socket) = open(&mut rig, &mut node, PLAYER);
    reset(&mut rig, &mut node, stream, Reason::Canceled);
    let mut banning = options(&["a"]).listeners.remove(0);
    banning.rule = Some(crate::agent::gates::rule_with("deny-networks", "192.0.2.7"));
    rig.input(Input::Letter(Message::replace_listener(ListenerId(0), banning).unwrap()));
    let stream = call(&mut rig, &mut node, PLAYER, &[]);
    assert_eq!(node.heard(stream), ["Forbidden false"]);
    assert_eq!(rig.text(socket), "");
}

#[test]
fn session_ends_with_the_idle_timeout_or_two_minutes_after_its_call() {
    for (reason, seconds) in [(Reason::IdleTimeout, 0), (Reason::Canceled, 120)] {
        let (mut rig, mut node) = online(options(&["a"]));
        let (stream, socket) = open(&mut rig, &mut node, PLAYER);
        reset(&mut rig, &mut node, stream, reason);
        for _ in 0..seconds {
            assert!(!rig.closed.contains(&socket));
            rig.pass([&mut node], 1);
        }
        assert!(rig.closed.contains(&socket));
    }
}

#[test]
fn search_finds_a_session_but_starts_none() {
    let (mut rig, mut node) = online(options(&["a"]));
    let search = [("x-pico-session", "0")];
    let stream = call(&mut rig, &mut node, PLAYER, &search);
    assert!(node.heard(stream).concat().ends_with(" false") && rig.dials.is_empty());
    open(&mut rig, &mut node, PLAYER);
    let stream = call(&mut rig, &mut node, PLAYER, &search);
    assert_eq!(node.heard(stream), ["101"]);
}

#[test]
fn idle_sessions_make_room_at_the_descriptor_limit_and_active_ones_stay() {
    // Without a known limit, the agent learns of it from the system.
    for limit in [4, usize::MAX] {
        let mut options = options(&["a"]);
        options.socket_limit = limit;
        let (mut rig, mut node) = online(options);
        let (player, _) = open(&mut rig, &mut node, PLAYER);
        let (visit, first) = open(&mut rig, &mut node, "192.0.2.8:1 192.0.2.1:27015");
        rig.pass([&mut node], 1);
        node.say(&mut rig, player, data(b"\0\0", false));
        open(&mut rig, &mut node, "192.0.2.8:2 192.0.2.1:27015");
        rig.pass([&mut node], 1);
        assert_eq!(rig.closed, []);
        let stream = call(&mut rig, &mut node, "192.0.2.8:3 192.0.2.1:27015", &[]);
        if limit == usize::MAX {
            let conn = rig.dialed(SERVICE);
            rig.input(Input::Unreachable { conn, fault: Fault::Exhausted });
        }
        accept(&mut rig, &mut node, stream);
        assert_eq!(rig.closed, [first]);
        assert_eq!(node.heard(visit), ["IdleTimeout true"]);
    }
}

#[test]
fn flow_leaves_an_outdated_address_once_a_datagram_stays_unanswered() {
    let mut options = options(&["a"]);
    options.listeners[0].service.host = "service.test".into();
    let (mut rig, mut node) = online(options);
    let stream = call(&mut rig, &mut node, PLAYER, &[]);
    resolve(&mut rig, SERVICE, &[1]);
    let socket = accept(&mut rig, &mut node, stream);
    rig.receive(socket, b"\0\0");
    rig.pass([&mut node], 30);
    resolve(&mut rig, SERVICE, &[2]);
    rig.pass([&mut node], 10);
    assert_eq!(rig.closed, []);
    node.say(&mut rig, stream, data(b"\0\0", false));
    rig.pass([&mut node], 2);
    assert_eq!(rig.closed, [socket]);
    call(&mut rig, &mut node, PLAYER, &[]);
    assert_eq!(rig.dials[0].1, ([10, 0, 0, 2], SERVICE).into());
}

#[test]
fn sessions_do_not_delay_a_shutdown() {
    let (mut rig, mut node) = online(options(&["a"]));
    let (stream, _) = open(&mut rig, &mut node, PLAYER);
    open(&mut rig, &mut node, "192.0.2.8:1 192.0.2.1:27015");
    reset(&mut rig, &mut node, stream, Reason::Canceled);
    rig.drain();
    assert_eq!((rig.closed.len(), rig.agent.calls()), (2, 0));
}
