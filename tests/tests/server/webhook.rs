//! The rules of the webhook (`spec/webhook.md`).
#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::history_kit::{Net, START_MS, agent};
use pico_core::event::Event;
use pico_core::internal::history::{Cause, Input, Options};
use serde_json::{Value, json};
use std::time::Duration;

fn cluster(nodes: usize) -> Net {
    let mut options = Options::default();
    options.webhook_delay = Some(Duration::from_secs(30));
    Net::new(nodes, options)
}

fn bodies(net: &Net) -> Vec<Value> {
    net.attempts.iter().map(|(.., it)| serde_json::from_str(&it.body).unwrap()).collect()
}

/// Returns the sending node and the type of each attempt.
fn sent(net: &Net) -> Vec<(usize, &str)> {
    net.attempts.iter().map(|(_, node, it)| (*node, it.id.rsplit('_').next().unwrap())).collect()
}

#[test]
fn one_node_reports_an_outage_and_its_end_after_the_delay() {
    let mut net = cluster(3);
    let tunnel = net.open(2, "web", agent("a", 1));
    net.pass(99);
    net.close(&tunnel, Cause::TokenExpired);
    net.pass(100);
    net.open(1, "web", agent("b", 2));
    net.pass(1_000);
    assert_eq!(sent(&net), [(0, "offline"), (0, "online")]);
    assert_eq!([net.attempts[0].0, net.attempts[1].0], [131, 231]);
    let bodies = bodies(&net);
    let data = json!({
        "endpoint": "web", "offline_since_ms": START_MS + 100_000, "online_since_ms": null,
        "reason": "token_expired", "message": Cause::TokenExpired.message(), "node": "n2",
        "agent": "a", "address": "192.0.2.1", "version": "pico/9.9.9", "subject": "a",
    });
    let (id, timestamp) = (&net.attempts[0].2.id, "2027-01-15T08:01:40Z");
    let expected =
        json!({"id": id, "type": "endpoint.offline", "timestamp": timestamp, "data": data});
    assert_eq!(bodies[0], expected);
    let back = &bodies[1]["data"];
    assert_eq!(
        (&back["online_since_ms"], &back["agent"]),
        (&json!(START_MS + 200_000), &json!("b"))
    );
}

#[test]
fn short_outages_and_endpoints_that_were_never_online_are_not_reported() {
    let mut net = cluster(2);
    net.refuse(0, "never", agent("b", 2), true);
    for _ in 0..5 {
        let tunnel = net.open(1, "web", agent("a", 1));
        net.pass(1);
        net.close(&tunnel, Cause::NetworkLost);
        net.pass(29);
    }
    net.open(1, "web", agent("a", 1));
    net.pass(1_000);
    assert_eq!(sent(&net), []);
}

#[test]
fn constant_refusals_do_not_delay_the_event() {
    let mut net = cluster(1);
    let tunnel = net.open(0, "web", agent("a", 1));
    net.close(&tunnel, Cause::TokenExpired);
    for _ in 0..34 {
        net.refuse(0, "web", agent("a", 1), true);
        net.pass(1);
    }
    assert_eq!(sent(&net), [(0, "offline")]);
}

#[test]
fn an_event_is_retried_with_backoff_before_the_next_one_and_is_abandoned_after_a_day() {
    let mut net = cluster(1);
    net.accepts = false;
    let tunnel = net.open(0, "web", agent("a", 1));
    net.close(&tunnel, Cause::Shutdown);
    net.pass(40);
    net.open(0, "web", agent("a", 2));
    net.pass(86_000);
    let gaps: Vec<_> = net.attempts.windows(2).map(|pair| pair[1].0 - pair[0].0).take(11).collect();
    assert_eq!(gaps, [1, 2, 4, 8, 16, 32, 64, 128, 256, 300, 300]);
    assert!(net.attempts.iter().all(|(.., delivery)| *delivery == net.attempts[0].2));
    net.pass(2_000);
    assert!(matches!(net.events[..], [Event::WebhookAbandoned { .. }]), "{:?}", net.events);
    net.accepts = true;
    net.attempts.clear();
    net.pass(1_000);
    assert_eq!(sent(&net), [(0, "online")]);
}

#[test]
fn another_node_continues_with_the_same_id_and_does_not_repeat_what_was_delivered() {
    let mut net = cluster(3);
    let [done, pending] = ["done", "pending"].map(|name| net.open(2, name, agent("a", 1)));
    net.close(&done, Cause::Shutdown);
    net.pass(40);
    net.accepts = false;
    net.close(&pending, Cause::Shutdown);
    net.pass(31);
    net.kill(0);
    net.accepts = true;
    net.pass(100);
    assert_eq!(sent(&net), [(0, "offline"), (0, "offline"), (1, "offline")]);
    assert_eq!(net.attempts[1].2, net.attempts[2].2);
    // A node that drains hands over before it exits.
    net.input(1, Input::Drain);
    net.open(2, "done", agent("a", 2));
    net.pass(100);
    assert_eq!(sent(&net)[3..], [(2, "online")]);
}
