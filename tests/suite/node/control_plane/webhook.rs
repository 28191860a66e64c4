//! The rules of the webhook.
#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::history_kit::{Net, START_MS, agent, id, instance_id};
use pico_core::UnixTime;
use pico_core::auth::EndpointPattern;
use pico_core::internal::history::{
    Agent, Cause, Deletion, Input, Options, Outcome, PeerState, WebhookOptions,
};
use pico_core::log_event::LogEvent;
use pico_core::rpc::Identity;
use serde_json::{Value, json};
use std::time::Duration;

fn cluster(nodes: usize) -> Net {
    let mut options = Options::default();
    options.webhook =
        Some(WebhookOptions { delay: Duration::from_secs(30), ..WebhookOptions::default() });
    Net::new(nodes, options)
}

fn bodies(net: &Net) -> Vec<Value> {
    net.attempts.iter().map(|(.., it)| serde_json::from_str(&it.body).unwrap()).collect()
}

/// Returns the sending node and the type of each attempt, except probes.
fn sent(net: &Net) -> Vec<(usize, &str)> {
    let events = net.attempts.iter().filter(|(.., it)| !it.is_probe);
    events.map(|(_, node, it)| (*node, it.id.rsplit('_').next().unwrap())).collect()
}

#[test]
fn history_of_a_deleted_tenant_causes_no_event_and_does_not_return_after_a_partition() {
    let mut net = cluster(3);
    let tunnels = [(0, "acme"), (1, "acme-api"), (2, "acme-api"), (2, "acme-db")];
    let tunnels = tunnels.map(|(node, endpoint)| net.open(node, endpoint, agent("old", 1)));
    net.open(0, "acme2", agent("other", 2));
    net.pass(5);
    net.isolated.insert(2);
    // The clock of the deleting node plays no part.
    let deletion = Input::TenantDeleted(
        "acme".into(),
        Deletion { epoch: 1, deleted_at: 0, is_name_reused: true },
    );
    (0..2).for_each(|node| net.input(node, deletion.clone()));
    net.open(0, "acme-api", agent("new", 3));
    net.pass(5);
    for tunnel in &tunnels {
        net.close(tunnel, Cause::TokenRevoked);
    }
    net.pass(5);
    net.isolated.clear();
    net.pass(1);
    net.input(2, deletion);
    net.pass(200);
    assert_eq!(sent(&net), []);
    for node in 0..3 {
        assert_eq!(net.offline(node), json!([]));
        assert_eq!(["acme-api", "acme2"].map(|it| net.story(node, it)), [["connected"]; 2]);
        let mut values = net.nodes[node].records.values().filter_map(|it| it.value.as_ref());
        assert!(!values.any(|value| String::from_utf8_lossy(value).contains("old")));
    }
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
    let expected = json!({
        "id": id, "type": "endpoint.offline", "timestamp": timestamp, "data": data,
        "text": "Endpoint `web` is offline: the token expired.",
    });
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
        net.pass(30);
        net.close(&tunnel, Cause::NetworkLost);
        net.pass(29);
    }
    net.open(1, "web", agent("a", 1));
    net.pass(1_000);
    assert_eq!(sent(&net), []);
}

fn doctor() -> Agent {
    let identity = Identity { id: "laptop".into(), agent: "pico-doctor pico/9.9.9".into() };
    Agent::new(Some(2), [192, 0, 2, 1].into(), &identity, "alice")
}

#[test]
fn test_endpoint_of_doctor_is_neither_reported_nor_listed_as_offline() {
    for cause in [Cause::Shutdown, Cause::AgentKilled] {
        let mut net = cluster(2);
        let tunnel = net.open(1, "alice-test", doctor());
        net.pass(2);
        net.close(&tunnel, cause);
        net.pass(200);
        assert_eq!(sent(&net), []);
        assert_eq!([net.offline(0), net.offline(1)], [json!([]), json!([])]);
        assert_eq!(net.story(0, "alice-test").len(), 2);
    }
}

#[test]
fn agent_that_claims_to_be_doctor_cannot_hide_an_ordinary_endpoint() {
    for tunnels in
        [vec![(doctor(), 61)], vec![(doctor(), 25); 4], vec![(agent("a", 2), 2), (doctor(), 2)]]
    {
        let mut net = cluster(2);
        for (who, seconds) in tunnels {
            let tunnel = net.open(1, "web", who);
            net.pass(seconds);
            net.close(&tunnel, Cause::Shutdown);
        }
        net.pass(200);
        assert_eq!(sent(&net), [(0, "offline")]);
        assert_eq!(net.offline(0)[0]["endpoint"], "web");
    }
}

#[test]
fn latest_reason_is_reported_despite_a_late_clock() {
    let mut net = cluster(2);
    net.input(1, Input::UnixTime(UnixTime::from_unix(START_MS / 1_000 - 600)));
    for (node, cause) in [(0, Cause::AgentKilled), (1, Cause::Shutdown)] {
        let tunnel = net.open(usize::from(node), "web", agent("a", node + 1));
        net.pass(60);
        net.close(&tunnel, cause);
        net.pass(60);
    }
    assert_eq!(bodies(&net).pop().unwrap()["data"]["reason"], "shutdown");
}

#[test]
fn repeated_refusals_do_not_delay_the_offline_event() {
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
    net.outcome = Outcome::Failed;
    let tunnel = net.open(0, "web", agent("a", 1));
    net.close(&tunnel, Cause::Shutdown);
    net.pass(40);
    net.open(0, "web", agent("a", 2));
    net.pass(86_000);
    let gaps: Vec<_> = net.attempts.windows(2).map(|pair| pair[1].0 - pair[0].0).take(11).collect();
    assert_eq!(gaps, [1, 2, 4, 8, 16, 32, 64, 128, 256, 300, 300]);
    assert!(net.attempts.iter().all(|(.., delivery)| *delivery == net.attempts[0].2));
    net.pass(2_000);
    assert!(matches!(net.events[..], [LogEvent::WebhookAbandoned { .. }]), "{:?}", net.events);
    net.outcome = Outcome::Accepted;
    net.attempts.clear();
    net.pass(1_000);
    assert_eq!(sent(&net), [(0, "online")]);
}

#[test]
fn another_node_takes_over_pending_events_without_repeating_delivered_ones() {
    let mut net = cluster(3);
    let [done, pending] = ["done", "pending"].map(|name| net.open(2, name, agent("a", 1)));
    net.close(&done, Cause::Shutdown);
    net.pass(40);
    net.outcome = Outcome::Failed;
    net.close(&pending, Cause::Shutdown);
    net.pass(31);
    net.kill(0);
    net.outcome = Outcome::Accepted;
    net.pass(100);
    assert_eq!(sent(&net), [(0, "offline"), (0, "offline"), (1, "offline")]);
    assert_eq!(net.attempts[1].2, net.attempts[2].2);
    // A node that drains hands over before it exits.
    net.input(1, Input::Drain);
    net.open(2, "done", agent("a", 2));
    net.pass(100);
    assert_eq!(sent(&net)[3..], [(2, "online")]);
}

#[test]
fn crash_loop_is_reported_as_one_outage() {
    let mut net = cluster(1);
    for instance in 1..=20 {
        let tunnel = net.open(0, "web", agent("a", instance));
        net.pass(1);
        net.close(&tunnel, Cause::AgentKilled);
        net.pass(9);
    }
    assert_eq!((sent(&net), net.attempts[0].0), (vec![(0, "offline")], 36));
    net.open(0, "web", agent("a", 21));
    net.pass(100);
    assert_eq!(sent(&net), [(0, "offline"), (0, "online")]);
}

/// Cuts `node` off from the two others, which serve `web`, or connects it again.
fn link(net: &mut Net, node: usize, is_linked: bool) {
    let state = if is_linked { PeerState::Alive } else { PeerState::Dead };
    net.isolated = (!is_linked).then_some(node).into_iter().collect();
    net.announce(node, state);
    for other in (0..3).filter(|other| *other != node) {
        net.input(node, Input::Peer(instance_id(other), state));
    }
    net.input(node, Input::Online(id("web"), is_linked));
}

#[test]
fn partitioned_node_does_not_report_false_outages() {
    // Node 0 remains the sender afterwards, and node 1 does not.
    for node in [0, 1] {
        for (outcome, expected) in
            [(Outcome::NotSent, &[][..]), (Outcome::Failed, &[(0, "online")])]
        {
            let mut net = cluster(3);
            let tunnel = net.open(2, "web", agent("a", 1));
            net.pass(100);
            link(&mut net, node, false);
            net.outcome = outcome;
            net.pass(35);
            assert_eq!(sent(&net)[0], (node, "offline"));
            net.attempts.clear();
            net.outcome = Outcome::Accepted;
            // The receiver is reachable before the nodes find each other.
            net.pass(if outcome == Outcome::NotSent { 15 } else { 0 });
            link(&mut net, node, true);
            net.pass(200);
            assert_eq!(sent(&net), expected, "{node} {outcome:?}");
            net.close(&tunnel, Cause::Shutdown);
            net.pass(40);
            assert_eq!(sent(&net)[expected.len()..], [(0, "offline")]);
        }
    }
}

#[test]
fn a_real_outage_is_reported_when_the_receiver_becomes_reachable() {
    let mut net = cluster(2);
    net.open(1, "web", agent("a", 1));
    net.pass(5);
    net.kill(1);
    net.outcome = Outcome::NotSent;
    net.pass(60);
    net.open(0, "web", agent("a", 1));
    net.attempts.clear();
    net.outcome = Outcome::Accepted;
    net.pass(100);
    assert_eq!(sent(&net), [(0, "offline"), (0, "online")]);
}

#[test]
fn unsent_event_does_not_mask_an_event_delivered_across_a_partition() {
    let mut net = cluster(3);
    let tunnel = net.open(2, "web", agent("a", 1));
    net.pass(100);
    net.close(&tunnel, Cause::Shutdown);
    net.pass(10);
    // Node 1 measures the outage from here, so its event is the later one.
    net.input(1, Input::Online(id("web"), true));
    link(&mut net, 1, false);
    net.pass(25);
    net.open(2, "web", agent("a", 2));
    net.input(1, Input::Online(id("web"), false));
    net.outcome = Outcome::NotSent;
    net.pass(15);
    assert_eq!(sent(&net), [(0, "offline"), (1, "offline")]);
    net.outcome = Outcome::Accepted;
    link(&mut net, 1, true);
    net.pass(100);
    assert_eq!(sent(&net)[2..], [(0, "online")]);
}

fn node_with(webhook: WebhookOptions) -> Net {
    let mut options = Options::default();
    options.webhook = Some(webhook);
    Net::new(1, options)
}

fn go_offline(net: &mut Net, endpoint: &str, cause: Cause) {
    let tunnel = net.open(0, endpoint, agent("a", 1));
    net.close(&tunnel, cause);
}

#[test]
fn rejected_events_delay_neither_a_new_event_nor_its_retry() {
    for (first, later) in [
        (Outcome::Failed, Some(Outcome::Failed)),
        (Outcome::Throttled, Some(Outcome::Throttled)),
        (Outcome::Failed, None),
    ] {
        let mut net = node_with(WebhookOptions::default());
        (net.outcome, net.preview_outcome) = (Outcome::Failed, Some(first));
        for number in 0..200 {
            go_offline(&mut net, &format!("preview-{number}"), Cause::Shutdown);
        }
        net.pass(5);
        net.preview_outcome = later;
        net.attempts.clear();
        go_offline(&mut net, "web", Cause::AgentKilled);
        net.pass(5);
        let own = net.attempts.iter().filter(|(.., it)| it.endpoint == id("web")).count();
        let expected = if later == Some(Outcome::Failed) { 2 } else { 1 };
        assert!(own >= expected, "{first:?} {later:?}: {own} attempts");
        assert!(net.attempts.len() <= 6 * 8, "the backlog is not paced");
    }
}

#[test]
fn filters_select_whole_outages_by_endpoint_and_reason() {
    let pattern = |text| vec![EndpointPattern::parse(text).unwrap()];
    let mut net = node_with(WebhookOptions {
        endpoints: pattern("shop-*"),
        ignored_endpoints: pattern("*-test"),
        ignored_reasons: vec![Cause::Shutdown],
        is_text_only: true,
        ..WebhookOptions::default()
    });
    let names = ["shop-stopped", "shop-a", "shop-test", "other"];
    for name in names {
        let cause = if name == names[0] { Cause::Shutdown } else { Cause::TokenExpired };
        go_offline(&mut net, name, cause);
    }
    net.pass(10);
    for name in names {
        net.open(0, name, agent("a", 2));
    }
    net.pass(10);
    let texts =
        ["Endpoint `shop-a` is offline: the token expired.", "Endpoint `shop-a` is online again."];
    assert_eq!(bodies(&net), texts.map(|text| json!({ "text": text })));
}

#[test]
fn an_ignored_shutdown_is_reported_once_the_restarted_agent_is_refused() {
    let ignored_reasons = vec![Cause::Shutdown];
    let mut net = node_with(WebhookOptions { ignored_reasons, ..WebhookOptions::default() });
    go_offline(&mut net, "web", Cause::Shutdown);
    net.pass(100);
    assert_eq!(sent(&net), []);
    for _ in 0..2 {
        net.refuse(0, "web", agent("a", 2), true);
        net.pass(100);
        assert_eq!(sent(&net), [(0, "offline")]);
    }
}
