//! Nodes whose wall clocks differ.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::kit::{Agent, Cluster};
use pico_core::internal::history::{Options, WebhookOptions};
use pico_core::log_event::LogEvent;
use pico_core::node::DriverRequest;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

const DAY: i64 = 86_400;

/// Takes a node's events about clocks, as in `n1 skewed`.
fn events(cluster: &mut Cluster, node: usize) -> Vec<String> {
    let describe = |event| {
        if let LogEvent::ClockSkew { node, .. } = event {
            return Some(node + " skewed");
        }
        if let LogEvent::ClockSkewEnded { node, .. } = event { Some(node + " ended") } else { None }
    };
    cluster.nodes[node].log_events.drain(..).filter_map(describe).collect()
}

#[track_caller]
fn assert_near(found: i64, expected: i64) {
    assert!((found - expected).abs() <= 3, "{found} instead of {expected}");
}

#[test]
fn all_nodes_report_a_clock_that_jumps_and_its_correction_once() {
    let mut cluster = Cluster::with_clocks(&[0, 0, 2], |_| {});
    for (ahead, event) in [(-600, "n1 skewed"), (0, "n1 ended"), (DAY, "n1 skewed")] {
        cluster.clocks[1] = ahead;
        cluster.pass(SECOND * 13);
        for node in 0..3 {
            assert_eq!(events(&mut cluster, node), [event]);
        }
        assert_near(cluster.metric(1, "pico_clock_skew_seconds"), ahead);
        assert_eq!(cluster.metric(0, "pico_clock_skew_seconds"), 0);
    }
}

#[test]
fn a_slow_reply_is_not_used_as_a_reading() {
    let mut cluster = Cluster::with_clocks(&[0, 0], |_| {});
    // A probe over TCP would provide a prompt reading.
    cluster.shut.extend([0, 1]);
    cluster.delay = Duration::from_millis(1_100);
    cluster.clocks[1] = 600;
    for _ in 0..8 {
        cluster.pass(SECOND);
        assert_eq!(cluster.metric(0, "pico_clock_skew_seconds"), 0);
    }
}

#[test]
fn a_revocation_uses_the_latest_plausible_clock() {
    for (clocks, ahead) in [
        (&[-600, 0][..], 0),
        (&[-600, -600, 0], 0),
        (&[-DAY, 0, 0], 0),
        (&[0, -600, -600], 0),
        (&[0, 0, 600], 600),
        (&[0, 0, DAY], 0),
    ] {
        let mut cluster = Cluster::with_clocks(clocks, |_| {});
        for target in ["subject=ann", "endpoint=shop"] {
            let (status, body) = cluster.request(0, &format!("POST /revocations?{target}"));
            assert_eq!(status, 200, "{clocks:?}: {body}");
            assert_near(body["at"].as_i64().unwrap(), cluster.unix() + ahead);
            assert!(body["warnings"].to_string().contains("clock"), "{clocks:?}: {body}");
        }
    }
}

#[test]
fn a_revocation_that_may_miss_tokens_is_enforced_but_not_confirmed() {
    let mut cluster = Cluster::with_clocks(&[-DAY, 0], |_| {});
    assert_eq!(cluster.request(0, "POST /revocations?subject=ann").1["code"], "internal");
    assert_eq!(cluster.metric(0, "pico_revocations"), 1);
}

#[test]
fn short_revocations_from_a_late_node_have_not_expired_on_the_others() {
    let mut cluster = Cluster::with_clocks(&[-DAY, 0], |_| {});
    for request in ["POST /disconnect?endpoint=shop", "POST /revocations?token=t&lasts=60"] {
        assert_near(cluster.request(0, request).1["until"].as_i64().unwrap(), cluster.unix() + 60);
    }
}

#[test]
fn webhooks_are_signed_with_the_time_of_the_majority() {
    for (clocks, correction) in [(&[-600, 0, 0][..], 600), (&[600, 0, 0], -600), (&[0, 600], 0)] {
        let mut cluster = Cluster::with_clocks(clocks, |node| {
            let mut options = Options::default();
            options.webhook = Some(WebhookOptions::default());
            node.history = Some(options);
        });
        let agent = Agent::online(&mut cluster.nodes[0], 0, "shop");
        cluster.pass(SECOND * 2);
        cluster.nodes[0].lose(agent.at);
        cluster.pass(SECOND * 40);
        let found = cluster.nodes[0].sent_to_driver.iter().find_map(|message| {
            if let DriverRequest::Webhook(it) = message { Some(it.clock_correction) } else { None }
        });
        assert_near(found.unwrap(), correction);
    }
}
