//! Graceful stops, with real nodes and agents in memory and a client that knows only one node.

use core::time::Duration;
use pico_sim::testbed::{Process, Socket, Testbed};
use std::collections::VecDeque;

const STEP: Duration = Duration::from_millis(250);
const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nHost: shop.example.com\r\nConnection: close\r\n\r\n";
const EVENTS: &[u8] = b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\ndata: 1\n\n";
const UPGRADE: &[u8] =
    b"GET / HTTP/1.1\r\nHost: shop.example.com\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n";
const SWITCHING: &[u8] =
    b"HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n";
const EMPTY: &[u8] = b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n";

/// Returns two nodes, with an agent at the second one.
fn cluster() -> (Testbed, [Process; 3]) {
    let mut testbed = Testbed::default();
    let entry = testbed.add_node(|config| config.workers = 2);
    let owner = testbed.add_node(|_| {});
    let agent = testbed.add_agent(owner, "shop", |options| options.tunnels = 1);
    testbed.advance(Duration::from_secs(5));
    (testbed, [entry, owner, agent])
}

/// Sends a request on a new connection, and lets the service respond if the request arrives.
/// Returns the client's socket, and whether the request was served.
fn fetch(testbed: &mut Testbed, node: Process, response: &[u8]) -> (Socket, bool) {
    let client = testbed.connect(node.proxy_address());
    testbed.write(client, if response == SWITCHING { UPGRADE } else { REQUEST });
    testbed.advance(STEP / 2);
    if let Some(service) = testbed.accept() {
        testbed.write(service, response);
    }
    testbed.advance(STEP / 2);
    let is_served = testbed.read(client).starts_with(&response[..12]);
    if response == EMPTY {
        testbed.close(client);
    }
    (client, is_served)
}

/// Stops a process, and returns for how long the client was refused before the process exited.
fn refusal(testbed: &mut Testbed, node: Process, stopping: Process) -> Duration {
    testbed.drain(stopping);
    let mut served_at = testbed.now();
    while !testbed.has_exited(stopping) {
        if fetch(testbed, node, EMPTY).1 {
            served_at = testbed.now();
        }
    }
    testbed.now().since(served_at)
}

#[test]
fn open_stream_does_not_make_a_stopping_process_refuse_other_clients() {
    for index in [0, 2] {
        let (mut testbed, processes) = cluster();
        let (stream, _) = fetch(&mut testbed, processes[0], EVENTS);
        let signal = testbed.now();
        let refusal = refusal(&mut testbed, processes[0], processes[index]);
        assert!(refusal < Duration::from_secs(3), "process {index}: {refusal:?}");
        assert!(testbed.now().since(signal) >= Duration::from_mins(1), "the stream has its grace");
        testbed.advance(STEP);
        assert!(testbed.has_ended(stream));
    }
}

#[test]
fn later_websocket_does_not_make_a_stopping_process_refuse_other_clients() {
    for (index, closes_first) in [(0, false), (0, true), (2, false), (2, true)] {
        let (mut testbed, processes) = cluster();
        let (first, _) = fetch(&mut testbed, processes[0], EVENTS);
        testbed.drain(processes[index]);
        testbed.advance(Duration::from_secs(10));
        assert!(fetch(&mut testbed, processes[0], SWITCHING).1);
        if closes_first {
            testbed.close(first);
        }
        let refusal = refusal(&mut testbed, processes[0], processes[index]);
        assert!(refusal < Duration::from_secs(3), "{index} {closes_first}: {refusal:?}");
    }
}

#[test]
fn stopping_process_finishes_every_slow_request_that_it_accepts() {
    for (index, has_stream) in [(0, false), (0, true), (2, false), (2, true)] {
        let (mut testbed, processes) = cluster();
        if has_stream {
            fetch(&mut testbed, processes[0], EVENTS);
        }
        // The service takes 3 s for each request, and a request starts every 500 ms.
        let mut pending = VecDeque::new();
        let signal = testbed.now() + Duration::from_secs(4);
        while !testbed.has_exited(processes[index]) {
            if testbed.now() == signal {
                testbed.drain(processes[index]);
            }
            let client = testbed.connect(processes[0].proxy_address());
            testbed.write(client, REQUEST);
            testbed.advance(STEP);
            pending.push_back(testbed.accept().map(|service| (client, service)));
            let due = (pending.len() > 6).then(|| pending.pop_front()).flatten().flatten();
            if let Some((_, service)) = &due {
                testbed.write(*service, EMPTY);
            }
            testbed.advance(STEP);
            if let Some((client, _)) = due {
                assert!(testbed.read(client).starts_with(b"HTTP/1.1 204"), "{index} {has_stream}");
                testbed.close(client);
            }
        }
        assert!(pending.iter().all(Option::is_none), "{index} {has_stream}");
        assert!(has_stream || testbed.now().since(signal) < Duration::from_secs(45), "{index}");
    }
}

#[test]
fn overlapping_event_streams_finish_and_do_not_prolong_the_stop_of_an_agent() {
    let (mut testbed, [node, _, agent]) = cluster();
    let mut streams = VecDeque::from([0; 12].map(|_| fetch(&mut testbed, node, EVENTS)));
    testbed.drain(agent);
    let signal = testbed.now();
    while !testbed.has_exited(agent) {
        let (client, is_served) = streams.pop_front().unwrap();
        assert!(!is_served || !testbed.has_ended(client), "a stream was aborted");
        testbed.close(client);
        streams.push_back(fetch(&mut testbed, node, EVENTS));
    }
    assert!(testbed.now().since(signal) < Duration::from_secs(10));
}

#[test]
fn stopping_agent_leaves_new_requests_to_a_replica_that_appears() {
    let (mut testbed, [node, owner, agent]) = cluster();
    let (stream, _) = fetch(&mut testbed, node, EVENTS);
    testbed.drain(agent);
    testbed.advance(Duration::from_secs(2));
    let replica = testbed.add_agent(owner, "shop", |options| options.tunnels = 1);
    testbed.advance(Duration::from_secs(2));
    let streams: Vec<_> = (0..8).map(|_| fetch(&mut testbed, node, EVENTS).0).collect();
    testbed.crash(replica);
    testbed.advance(STEP);
    assert!(streams.iter().all(|stream| testbed.has_ended(*stream)));
    assert!(!testbed.has_ended(stream));
}
