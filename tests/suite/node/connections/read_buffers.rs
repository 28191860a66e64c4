//! A few bytes that arrive on a tunnel and have to be queued must not keep the whole read buffer
//! allocated.

use crate::node::kit::stream_events::{GET, fields};
use crate::node::kit::{Agent, Rig, data, instance_id};
use bytes::BytesMut;
use http::Method;
use pico_core::head::RequestHead;
use pico_core::host::Input;
use pico_core::id::StreamId;
use pico_core::{Machine as _, rpc, tunnel};

const BUFFER: usize = 64 * 1024;

/// Sends a few body bytes from `peer`. Returns whether the node releases the read buffer that
/// contained them.
fn lets_go(rig: &mut Rig, peer: &mut Agent, stream: StreamId) -> bool {
    let say = rpc::Input::Say { stream, word: data(b"abc", false) };
    peer.tunnel.handle(rig.now, tunnel::Input::Rpc(say));
    while peer.tunnel.poll().is_some() {}
    let mut buffer = BytesMut::with_capacity(BUFFER);
    buffer.extend(peer.tunnel.outbox().pieces().flatten());
    rig.input(peer.at.0, Input::Received { conn: peer.at.1, bytes: buffer.split() });
    buffer.try_reclaim(BUFFER)
}

#[test]
fn response_queued_for_a_slow_client_releases_the_read_buffer() {
    let mut rig = Rig::new(1);
    let mut agent = Agent::online(&mut rig, 0, "a");
    let client = rig.ask(0, GET);
    let (stream, _) = agent.called(&mut rig);
    agent.respond(&mut rig, stream, &[], false);
    rig.stall(client);
    assert!(lets_go(&mut rig, &mut agent, stream));
    rig.take(client, BUFFER);
    assert!(rig.text(client).ends_with("abc\r\n"));
}

#[test]
fn response_queued_for_another_worker_releases_the_read_buffer() {
    let mut rig = Rig::new(2);
    let mut agent = Agent::online(&mut rig, 0, "a");
    rig.ask(1, GET);
    let (stream, _) = agent.called(&mut rig);
    agent.respond(&mut rig, stream, &[], false);
    rig.deaf.insert(1);
    assert!(lets_go(&mut rig, &mut agent, stream));
    assert_eq!(rig.unheard.len(), 1);
}

#[test]
fn queued_body_of_a_relayed_request_releases_the_read_buffer() {
    for has_credit in [false, true] {
        let mut rig = Rig::new(2);
        Agent::online(&mut rig, 1, "a");
        let mut link = Agent::link(&mut rig, 0, instance_id(1));
        rig.deaf.extend((!has_credit).then_some(1));
        let head = RequestHead::new(Method::POST, b"/", fields(&[("x-pico-endpoint", "a")]));
        let stream = link.tunnel.next_stream();
        link.tell(&mut rig, rpc::Input::Open { stream, tag: 0, head, end: false });
        rig.deaf.insert(1);
        assert!(lets_go(&mut rig, &mut link, stream));
        assert_eq!(rig.unheard.len(), 1, "one message is withheld: the data or the head");
    }
}
