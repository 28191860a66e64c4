//! A node keeps the data of stalled transfers within its memory budget.

use crate::node::api::reached_limits::{listed, logged};
use crate::node::connections::http2::{frame, request};
use crate::node::kit::{Agent, At, Rig, data};
use pico_core::host::Port;
use pico_core::http2::PREFACE;
use pico_core::id::StreamId;
use pico_core::internal::memory::MemoryBudget;
use pico_core::rpc::StreamEvent;
use std::time::Duration;

/// The size of a response that fits into its initial window.
const BODY: usize = 60_000;
const RST_STREAM: u8 = 3;

/// Returns a node that resets stalled calls above 16.5 such responses, refuses calls above 18.6
/// and resets any call above 20.6.
fn node() -> (Rig, MemoryBudget) {
    let budget = MemoryBudget::new(33 * BODY);
    (Rig::with(1, |config| config.memory = budget.clone()), budget)
}

fn get(rig: &mut Rig, endpoint: &str) -> At {
    rig.ask(0, &format!("GET / HTTP/1.1\r\nhost: x\r\nx-pico-endpoint: {endpoint}\r\n\r\n"))
}

/// Responds to the next call with `bytes`, which complete the response if `end` is set.
fn respond(rig: &mut Rig, agent: &mut Agent, bytes: usize, end: bool) -> StreamId {
    let (stream, _) = agent.called(rig);
    agent.respond(rig, stream, &[], false);
    agent.say(rig, stream, data(&vec![b'x'; bytes], end));
    rig.pass(Duration::from_millis(1));
    stream
}

fn paused_download(rig: &mut Rig, agent: &mut Agent, endpoint: &str, end: bool) -> At {
    let client = get(rig, endpoint);
    rig.stall(client);
    respond(rig, agent, BODY, end);
    client
}

fn closed(rig: &Rig, clients: &[At]) -> usize {
    clients.iter().filter(|client| rig.closed.contains(client)).count()
}

#[test]
fn stalled_downloads_are_reset_only_when_memory_is_short() {
    // A response that has arrived completely holds its memory without a stream.
    for end in [false, true] {
        let (mut rig, budget) = node();
        let mut videos = Agent::online(&mut rig, 0, "a");
        let mut other = Agent::online(&mut rig, 0, "b");
        let spared = paused_download(&mut rig, &mut other, "b", end);
        let mut clients: Vec<_> =
            (0..15).map(|_| paused_download(&mut rig, &mut videos, "a", end)).collect();
        rig.pass(Duration::from_secs(6));
        assert_eq!(closed(&rig, &clients), 0);
        assert!(budget.buffered_bytes() >= 16 * BODY);
        assert_eq!(logged(&mut rig), [""; 0]);

        clients.push(paused_download(&mut rig, &mut videos, "a", end));
        rig.pass(Duration::from_secs(1));
        assert_eq!(closed(&rig, &clients[..15]), 3);
        assert_eq!(closed(&rig, &[spared, clients[15]]), 0);
        assert_eq!(logged(&mut rig), ["memory-limit"]);
        assert!(listed(&mut rig)[0].starts_with("memory-limit"));
    }
}

#[test]
fn burst_of_downloads_is_refused_while_another_endpoint_is_served() {
    let (mut rig, budget) = node();
    let mut videos = Agent::online(&mut rig, 0, "a");
    let mut other = Agent::online(&mut rig, 0, "b");
    let clients: Vec<_> =
        (0..19).map(|_| paused_download(&mut rig, &mut videos, "a", false)).collect();
    let refused = get(&mut rig, "a");
    let text = rig.text(refused);
    assert!(text.starts_with("HTTP/1.1 503 ") && text.contains("memory-limit"), "{text}");
    let served = get(&mut rig, "b");
    respond(&mut rig, &mut other, 10, true);
    assert!(rig.text(served).starts_with("HTTP/1.1 200 "));
    assert_eq!(closed(&rig, &clients), 0);

    for client in clients {
        rig.lose(client);
    }
    rig.pass(Duration::from_secs(1));
    assert_eq!(budget.buffered_bytes(), 0);
}

#[test]
fn open_streams_that_fill_at_once_are_reset_without_waiting() {
    let (mut rig, budget) = node();
    let mut videos = Agent::online(&mut rig, 0, "a");
    let clients: Vec<_> = (0..40).map(|_| get(&mut rig, "a")).collect();
    for client in &clients {
        rig.stall(*client);
        respond(&mut rig, &mut videos, BODY, false);
        assert!(budget.buffered_bytes() <= budget.limit() / 8 * 5);
    }
    assert!(closed(&rig, &clients) >= 20);
}

#[test]
fn stalled_http2_streams_are_reset_individually() {
    let (mut rig, budget) = node();
    let mut videos = Agent::online(&mut rig, 0, "a");
    let client = rig.accept(0, Port::Proxy);
    let zero_window = frame(4, 0, 0, &[0, 4, 0, 0, 0, 0]);
    rig.receive(client, &[PREFACE, &zero_window, &frame(4, 1, 0, &[])].concat());
    let mut streams = Vec::new();
    for index in 0..17 {
        rig.receive(client, &request(2 * index + 1, "GET", &[], true));
        // The first response is the largest.
        streams.push(respond(&mut rig, &mut videos, BODY + usize::from(index == 0), false));
    }
    rig.bytes(client);
    rig.pass(Duration::from_secs(6));
    assert!(!rig.closed.contains(&client));
    assert!(rig.bytes(client).starts_with(&frame(RST_STREAM, 0, 1, &[0, 0, 0, 2])));
    assert!(matches!(videos.heard(&mut rig, streams[0]).last(), Some(StreamEvent::Reset(_))));
    assert!(rig.calls() >= 14);
    assert!(budget.buffered_bytes() <= budget.buffered_bytes_max());
}

#[test]
fn request_body_that_is_kept_for_a_retry_is_charged() {
    let (mut rig, budget) = node();
    let _agent = Agent::online(&mut rig, 0, "a");
    let head = "PUT / HTTP/1.1\r\nhost: x\r\nx-pico-endpoint: a\r\ncontent-length: 99999\r\n\r\n";
    let client = rig.ask(0, head);
    rig.receive(client, &vec![b'x'; BODY]);
    rig.pass(Duration::from_secs(1));
    assert!(budget.buffered_bytes() >= BODY);
}

#[test]
fn upload_that_is_reset_before_its_response_gets_an_error_response() {
    let (mut rig, budget) = node();
    let _agent = Agent::online(&mut rig, 0, "a");
    let head = "PUT / HTTP/1.1\r\nhost: x\r\nx-pico-endpoint: a\r\ncontent-length: 99999\r\n\r\n";
    let clients: Vec<_> = (0..30).map(|_| rig.ask(0, head)).collect();
    for client in &clients {
        rig.receive(*client, &vec![b'x'; BODY]);
        rig.pass(Duration::from_millis(1));
    }
    rig.pass(Duration::from_secs(1));
    let responses: Vec<_> = clients.iter().map(|client| rig.text(*client)).collect();
    let refused = responses.iter().filter(|text| text.starts_with("HTTP/1.1 502 ")).count();
    assert!(refused >= 10, "{responses:?}");
    assert_eq!(rig.calls(), u64::try_from(clients.len() - refused).unwrap());
    assert!(budget.buffered_bytes() <= budget.limit() / 8 * 5);
}

#[test]
fn http2_connections_that_are_not_read_are_closed() {
    let (mut rig, budget) = node();
    let mut videos = Agent::online(&mut rig, 0, "a");
    let mut clients = Vec::new();
    for _ in 0..18 {
        let client = rig.accept(0, Port::Proxy);
        rig.receive(
            client,
            &[PREFACE, &frame(4, 0, 0, &[]), &request(1, "GET", &[], true)].concat(),
        );
        rig.stall(client);
        respond(&mut rig, &mut videos, BODY, false);
        clients.push(client);
    }
    rig.pass(Duration::from_secs(6));
    assert!(closed(&rig, &clients) > 0);
    assert!(budget.buffered_bytes() <= budget.buffered_bytes_max());
}
