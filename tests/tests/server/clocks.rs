//! Nodes whose wall clocks differ (`spec/clocks.md`).

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::server::kit::Agent;
use crate::server::mesh::Mesh;
use pico_core::event::Event;
use pico_core::host::Host as _;
use pico_core::internal::history::{Options, WebhookOptions};
use pico_core::node::DriverRequest;
use std::time::Duration;

const DAY: i64 = 86_400;

/// Takes a node's events about clocks, as in `n1 skewed`.
fn events(mesh: &mut Mesh, node: usize) -> Vec<String> {
    let describe = |event| {
        if let Event::ClockSkew { node, .. } = event {
            return Some(node + " skewed");
        }
        if let Event::ClockSkewEnded { node, .. } = event { Some(node + " ended") } else { None }
    };
    std::iter::from_fn(|| mesh.nodes[node].node.poll_event()).filter_map(describe).collect()
}

#[track_caller]
fn assert_near(found: i64, expected: i64) {
    assert!((found - expected).abs() <= 3, "{found} instead of {expected}");
}

#[test]
fn all_nodes_report_a_clock_that_jumps_and_its_correction_once() {
    let mut mesh = Mesh::new(&[0, 0, 2]);
    for (ahead, event) in [(-600, "n1 skewed"), (0, "n1 ended"), (DAY, "n1 skewed")] {
        mesh.clocks[1] = ahead;
        mesh.pass(13);
        for node in 0..3 {
            assert_eq!(events(&mut mesh, node), [event]);
        }
        assert_near(mesh.metric(1, "pico_clock_skew_seconds"), ahead);
        assert_eq!(mesh.metric(0, "pico_clock_skew_seconds"), 0);
    }
}

#[test]
fn a_slow_reply_is_not_used_as_a_reading() {
    let mut mesh = Mesh::new(&[0, 0]);
    (mesh.delay, mesh.clocks[1]) = (Duration::from_millis(1_100), 600);
    for _ in 0..8 {
        mesh.pass(1);
        assert_eq!(mesh.metric(0, "pico_clock_skew_seconds"), 0);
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
        let mut mesh = Mesh::new(clocks);
        for target in ["subject=ann", "endpoint=shop"] {
            let (status, body) = mesh.request(0, &format!("POST /revocations?{target}"));
            assert_eq!(status, 200, "{clocks:?}: {body}");
            assert_near(body["at"].as_i64().unwrap(), mesh.unix() + ahead);
            assert!(body["warnings"].to_string().contains("clock"), "{clocks:?}: {body}");
        }
    }
}

#[test]
fn a_revocation_that_may_miss_tokens_is_enforced_but_not_confirmed() {
    let mut mesh = Mesh::new(&[-DAY, 0]);
    assert_eq!(mesh.request(0, "POST /revocations?subject=ann").1["code"], "internal");
    assert_eq!(mesh.metric(0, "pico_revocations"), 1);
}

#[test]
fn short_revocations_from_a_late_node_have_not_expired_on_the_others() {
    let mut mesh = Mesh::new(&[-DAY, 0]);
    for request in ["POST /disconnect?endpoint=shop", "POST /revocations?token=t&lasts=60"] {
        assert_near(mesh.request(0, request).1["until"].as_i64().unwrap(), mesh.unix() + 60);
    }
}

#[test]
fn webhooks_are_signed_with_the_time_of_the_majority() {
    for (clocks, correction) in [(&[-600, 0, 0][..], 600), (&[600, 0, 0], -600), (&[0, 600], 0)] {
        let mut mesh = Mesh::with(clocks, |node| {
            let mut options = Options::default();
            options.webhook = Some(WebhookOptions::default());
            node.history = Some(options);
        });
        let agent = Agent::online(&mut mesh.nodes[0], 0, "shop");
        mesh.pass(2);
        mesh.nodes[0].lose(agent.at);
        mesh.pass(40);
        let found = mesh.nodes[0].sent_to_driver.iter().find_map(|message| {
            if let DriverRequest::Webhook(it) = message { Some(it.clock_correction) } else { None }
        });
        assert_near(found.unwrap(), correction);
    }
}
