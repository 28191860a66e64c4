//! An agent whose tunnels close right after they open must back off instead of flooding the server
//! with reconnections.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::agent::kit::{self, Rig, SERVER, settings};
use pico_core::{Instant, rpc};
use std::time::Duration;

/// The number of times that the tunnel opens and immediately closes.
const TIMES: usize = 9;

/// Returns the longest final backoff across many seeds. `end` terminates each tunnel as soon as it
/// is online.
fn longest_wait(end: impl Fn(&mut Rig, &mut kit::Node)) -> Duration {
    let last = |seed| {
        let mut rig = Rig::seeded(settings(&["a"]), seed);
        let mut since = Instant::ZERO;
        for _ in 0..TIMES {
            let mut node = rig.online();
            end(&mut rig, &mut node);
            since = rig.now;
            rig.redial();
        }
        rig.now - since
    };
    (0..64).map(last).max().unwrap()
}

#[test]
fn backoff_grows_while_tunnels_close_right_after_opening() {
    let longest = longest_wait(|rig, node| rig.lose(node.conn));
    assert!(longest > Duration::from_secs(12), "{longest:?}");
}

#[test]
fn backoff_is_capped_at_one_second_while_every_node_drains() {
    let longest = longest_wait(|rig, node| {
        node.rpc(rig, rpc::Input::Drain);
        assert!(node.drained, "no calls are in flight");
    });
    let second = Duration::from_secs(1);
    assert!(longest > second * 9 / 10 && longest <= second, "{longest:?}");
}

#[test]
fn node_drain_soon_after_an_outage_reconnects_without_the_long_backoff() {
    for seed in 0..64 {
        let mut rig = Rig::seeded(settings(&["a"]), seed);
        let begun = rig.now;
        while rig.now - begun < Duration::from_mins(1) {
            let conn = rig.dialed(SERVER);
            rig.refuse(conn);
            rig.redial();
        }
        let mut node = rig.online();
        node.rpc(&mut rig, rpc::Input::Drain);
        for _ in 0..5 {
            let since = rig.now;
            rig.redial();
            let waited = rig.now - since;
            assert!(waited <= Duration::from_secs(1), "{waited:?}");
            let conn = rig.dialed(SERVER);
            rig.refuse(conn);
        }
    }
}

#[test]
fn agent_that_was_online_keeps_retrying_after_a_400() {
    let mut rig = Rig::new(settings(&["a"]));
    let node = rig.online();
    rig.lose(node.conn);
    for code in ["bad_request", "invalid_endpoint"] {
        while rig.dials.is_empty() {
            rig.wait(Duration::from_millis(100));
        }
        let body = format!("{{\"code\":\"{code}\"}}");
        let length = body.len();
        rig.answer(&format!("HTTP/1.1 400 No\r\nContent-Length: {length}\r\n\r\n{body}"));
        assert!(!rig.done, "{code}");
    }
}
