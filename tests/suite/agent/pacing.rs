//! One client's burst of requests neither overflows a small `listen` backlog nor loses the
//! concurrency of a service that has it.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::agent::kit::{Node, Rig, SERVICE, up};
use pico_core::Reason;
use pico_core::id::StreamId;
use pico_core::rpc::{Reset, StreamEvent};
use std::collections::VecDeque;
use std::time::Duration;

/// The number of connections that Linux queues for a backlog of 5.
const QUEUE: usize = 6;
const MANY: usize = usize::MAX;

fn get(rig: &mut Rig, node: &mut Node, client: &str) -> StreamId {
    node.call(rig, "GET", &[("X-Forwarded-For", client)], true)
}

/// Sends `count` requests at once to a service without keep-alive, which takes the `latencies` in
/// turn. Returns the time until the last response, and the most connections that awaited `accept`.
/// All times are in milliseconds.
fn burst(count: usize, workers: usize, latencies: &[u64]) -> (u64, usize) {
    let (mut rig, mut node) = up();
    for _ in 0..count {
        get(&mut rig, &mut node, "192.0.2.1");
    }
    let mut latencies = latencies.iter().cycle();
    let mut backlog = VecDeque::new();
    let mut running = Vec::new();
    let mut answered = 0;
    let mut longest = 0;
    for now in (0..60_000).step_by(5) {
        for (conn, _) in running.extract_if(.., |(_, due)| *due <= now) {
            rig.receive(conn, b"HTTP/1.1 204 \r\nConnection: close\r\n\r\n");
            answered += 1;
        }
        if answered == count {
            return (now, longest);
        }
        while let Some((conn, _)) = rig.dials.pop_front() {
            rig.connect(conn);
            backlog.push_back(conn);
        }
        longest = longest.max(backlog.len());
        while running.len() < workers
            && let Some(conn) = backlog.pop_front()
        {
            running.push((conn, now + latencies.next().unwrap()));
        }
        rig.wait(Duration::from_millis(5));
        node.pump(&mut rig);
    }
    panic!("only {answered} responses");
}

#[test]
fn page_fits_the_backlog_of_a_development_server_and_is_as_fast_as_directly() {
    for workers in [1, MANY] {
        for latencies in [&[5][..], &[50], &[300], &[300, 50, 120, 5, 200]] {
            let (time, longest) = burst(50, workers, latencies);
            let work: u64 = latencies.iter().cycle().take(50).sum();
            let direct = if workers == 1 { work } else { work / 6 };
            assert!(longest <= QUEUE, "{longest} queued with {workers} workers, {latencies:?}");
            assert!(time <= direct * 3 / 2, "{time} ms with {workers} workers, {latencies:?}");
        }
    }
}

#[test]
fn long_polls_and_slow_services_keep_their_concurrency() {
    for (count, latencies, delay_max) in [
        (1000, &[5000][..], 2000),
        (300, &[1000], 1500),
        (300, &[100], 1500),
        (300, &[900, 400, 1500, 600, 2000], 2500),
    ] {
        let (time, _) = burst(count, MANY, latencies);
        assert!(time <= latencies.iter().max().unwrap() + delay_max, "{time} ms, {latencies:?}");
    }
}

#[test]
fn few_fast_requests_do_not_limit_the_concurrency_of_slow_ones() {
    for fast in [0, 19] {
        let mut latencies = [300; 20];
        latencies[fast] = 5;
        let (time, _) = burst(300, MANY, &latencies);
        // Six connections would need 14 s.
        assert!(time <= 5000, "{time} ms, {latencies:?}");
    }
}

#[test]
fn waiting_calls_delay_no_other_client_and_fail_with_the_dials_before_them() {
    let (mut rig, mut node) = up();
    let calls = [(); 20].map(|()| get(&mut rig, &mut node, "192.0.2.1"));
    rig.wait(Duration::from_secs(2));
    assert_eq!(rig.dials.len(), QUEUE, "dials that do not complete stop the growth");
    get(&mut rig, &mut node, "192.0.2.2");
    assert_eq!(rig.dials.len(), QUEUE + 1);
    let cancel = StreamEvent::Reset(Reset { reason: Reason::Canceled, started: true });
    node.say(&mut rig, calls[0], cancel);
    rig.wait(Duration::from_millis(100));
    assert_eq!(rig.dials.len(), QUEUE + 1, "a waiting call replaces the canceled one");
    let refused = rig.dialed(SERVICE);
    rig.refuse(refused);
    node.pump(&mut rig);
    for call in &calls[QUEUE + 1..] {
        assert_eq!(node.heard(*call), ["ServiceUnreachable false"]);
    }
}
