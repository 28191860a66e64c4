//! The history and the webhook in a cluster.

use pico_core::internal::history::Window;
use pico_sim::case::{Case, Role};
use pico_sim::kernel::Trace;
use pico_sim::run::{Run, WEBHOOK_DELAY};
use pico_sim::scenario;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::Path;

fn play(case: Case) -> Run {
    let run = Run::play(case, Trace::default());
    assert!(run.violation().is_none(), "{}", run.violation().expect("an invariant was violated"));
    run
}

fn scenario(name: &str) -> Case {
    scenario::find(Path::new(name)).expect("the scenario exists")
}

#[test]
fn outages_are_explained_and_reported_although_every_node_dies_in_turn() {
    let run = play(scenario("webhook"));
    let instance = run.instances.of(Role::Node).last().expect("the run has nodes");
    let history =
        run.node(instance).and_then(|node| node.history()).expect("the node keeps a history");
    let reasons = ["agent_killed", "network_lost", "shutdown", "agent_killed"];
    for (index, reason) in reasons.into_iter().enumerate() {
        let id = format!("endpoint-{index}").parse().expect("the name is valid");
        let found =
            json!(history.endpoint(run.world.local(instance.process), &id, Window::default()));
        let items = found["items"].as_array().expect("a list").iter().rev();
        let mut items = items.filter(|item| item["event"] == "disconnected");
        assert_eq!(items.next().map(|item| &item["reason"]), Some(&json!(reason)), "{found:#}");
        // A lost node closes one of two tunnels, which is no outage. Only the shutdown may follow.
        assert!(items.all(|item| item["reason"] == "node_drained"), "{found:#}");

        let mut ids = BTreeSet::new();
        let attempts = run.webhook_attempts().iter().filter(|it| it.delivery.endpoint == id);
        let events =
            attempts.filter(|it| it.is_accepted && ids.insert(&it.delivery.id)).map(|it| {
                assert!(it.at.as_nanos() / 1_000_000_000 >= 20 + WEBHOOK_DELAY.as_secs());
                let body: Value =
                    serde_json::from_str(&it.delivery.body).expect("the body is JSON");
                json!([body["type"], body["data"]["reason"]])
            });
        let expected = [json!(["endpoint.offline", reason]), json!(["endpoint.online", reason])];
        // The last agent is back before the delay has passed.
        assert_eq!(events.collect::<Vec<_>>(), expected[..if index < 3 { 2 } else { 0 }]);
    }
    let senders: BTreeSet<_> =
        run.webhook_attempts().iter().map(|attempt| attempt.machine).collect();
    assert!(senders.len() >= 2, "another node has taken over");
}

#[test]
fn histories_converge_after_a_partition() {
    let case = "
        shape: { nodes: 4, client-only-nodes: 1, shortcut-requests: 3, zones: 2, workers: 1,
                 agents: 3, endpoints: 3, clients: 1, tunnels: 1, history: true }
        load: { requests: 200, every: 250ms, body-bytes: 100, kinds: [] }
        warm-up: 10s
        heal: 90s
        faults:
          - { fault: cut, from: zone-0, to: zone-1, both: true, at: 25s, lasts: 60s }
          - { fault: crash, who: agent-0, at: 40s, back: 20s }";
    let run = play(Case::parse(case).expect("the case is valid"));
    assert!(!run.webhook_attempts().is_empty());
}
