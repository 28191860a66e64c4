//! The rules of the history.
#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::history_kit::{Net, START_MS, agent, column, id, story};
use data_encoding::HEXLOWER;
use pico_core::head::Fields;
use pico_core::internal::history::{
    Agent, AgentFilter, AgentReport, Cause, Input, Observation, OfflineFilter, Options, Outage,
    PeerState, TokenValidity, TunnelChange, UnattributedFailure, Window,
};
use pico_core::internal::records::{Kind, NEVER_EXPIRES, Record};
use pico_core::log_event::{AgentState, LogEvent};
use pico_core::rpc::Identity;
use pico_core::{Instant, UnixTime};
use pico_support::table;
use serde_json::json;
use std::time::Duration;

fn three() -> Net {
    Net::new(3, Options::default())
}

#[test]
fn several_tunnels_of_one_agent_are_recorded_as_one_connection() {
    let mut net = three();
    let [first, second, extra] = [0, 1, 0].map(|node| net.open(node, "web", agent("a", 1)));
    net.pass(100);
    net.close(&extra, Cause::Shutdown);
    let third = net.open(2, "web", agent("a", 1));
    net.close(&first, Cause::Shutdown);
    net.pass(100);
    assert_eq!(
        column(&net.agents(0, &AgentFilter::default())["items"], "nodes"),
        json!([["n1", "n2"]])
    );
    net.close(&second, Cause::NetworkLost);
    net.pass(9);
    net.close(&third, Cause::NetworkLost);
    net.pass(209);
    for node in 0..3 {
        assert_eq!(net.story(node, "web"), ["connected", "disconnected network_lost"]);
    }
    let history = net.history(0, "web");
    assert_eq!(column(&history["timeline"], "state"), json!(["online", "offline"]));
    assert_eq!((&history["state"], &history["availability"]), (&json!("offline"), &json!(0.5)));
    assert_eq!(column(&net.offline(0), "since_ms"), json!([START_MS + 210_000]));
}

#[test]
fn the_death_of_a_node_closes_its_tunnels_without_rewriting_their_records() {
    let mut net = three();
    for index in 0..20 {
        net.open(0, &format!("single-{index}"), agent("a", 1));
    }
    _ = [0, 1].map(|node| net.open(node, "double", agent("b", 2)));
    net.pass(10);
    net.announce(0, PeerState::Suspect);
    net.pass(5);
    let before = net.writes;
    net.kill(0);
    net.pass(40);
    assert_eq!(net.writes, before);
    assert_eq!(net.story(2, "single-7"), ["connected", "disconnected node_died"]);
    assert_eq!(net.story(2, "double"), ["connected", "tunnel_closed node_died"]);
    assert_eq!(net.offline(1)[0]["since_ms"], START_MS + 11_000);
    let nodes = json!(net.nodes[1].history.unattributed(net.now, Window::default()));
    assert_eq!(story(&nodes), ["node_stopped node_died"]);
    let [single, double] = ["single-7", "double"].map(|endpoint| net.history(2, endpoint));
    for row in [&single["items"][0], &double["items"][0], &nodes["items"][0], &net.offline(1)[0]] {
        assert!(row["message"].as_str().unwrap().contains("last seen"), "{row}");
    }
}

#[test]
fn entries_of_both_sides_of_a_partition_survive() {
    let mut net = three();
    let kept = net.open(0, "web", agent("a", 1));
    net.pass(2);
    net.isolated.insert(0);
    net.announce(0, PeerState::Dead);
    net.change(&kept, TunnelChange::State(AgentState::Paused));
    net.pass(2);
    let other = net.open(1, "web", agent("b", 2));
    net.pass(2);
    net.close(&other, Cause::AgentKilled);
    net.pass(2);
    net.isolated.clear();
    net.announce(0, PeerState::Alive);
    net.pass(30);
    for node in 0..3 {
        let expected = ["connected", "paused", "connected", "disconnected agent_killed"];
        assert_eq!(net.story(node, "web"), expected);
    }
    let before = net.writes;
    net.pass(60);
    assert_eq!(net.writes, before, "the nodes have converged");
}

#[test]
fn reconnecting_agent_corrects_the_disconnect_reason_and_reports_its_errors() {
    let mut net = three();
    let tunnel = net.open(0, "web", agent("a", 1));
    net.pass(100);
    net.close(&tunnel, Cause::AgentKilled);
    net.pass(45);
    assert_eq!(net.story(1, "web"), ["connected", "disconnected agent_killed"]);
    let errors = vec![(Cause::ConnectionReset, 1), (Cause::DnsFailed, 12)];
    let outage = Some(Outage { duration: Duration::from_secs(45), errors });
    net.open_with(1, "web", TunnelChange::Opened(agent("a", 1), None, outage));
    net.pass(1);
    let expected =
        ["connected", "disconnected connection_reset", "connected", "reported dns_failed"];
    assert_eq!(net.story(2, "web"), expected);
    let report = &net.history(2, "web")["items"][0];
    assert_eq!(report["source"], "agent");
    assert!(report["message"].as_str().unwrap().contains("45s"), "{report}");
}

#[test]
fn pause_and_health_changes_are_recorded_once_except_the_first_health_check() {
    let mut net = three();
    let tunnels = [0, 1].map(|node| net.open(node, "web", agent("a", 1)));
    let (available, paused, unhealthy) =
        (AgentState::Available, AgentState::Paused, AgentState::Unhealthy);
    for (state, seconds) in
        [(unhealthy, 1), (available, 100), (paused, 100), (available, 100), (unhealthy, 100)]
    {
        for tunnel in &tunnels {
            net.change(tunnel, TunnelChange::State(state));
        }
        net.pass(seconds);
    }
    assert_eq!(net.agents(2, &AgentFilter::default())["unhealthy"], 1);
    for tunnel in &tunnels {
        net.close(tunnel, Cause::Shutdown);
    }
    net.pass(5);
    let expected = ["connected", "paused", "resumed", "unhealthy", "disconnected shutdown"];
    assert_eq!(net.story(2, "web"), expected);
    let states = column(&net.history(2, "web")["timeline"], "state");
    assert_eq!(states, json!(["online", "paused", "online", "unhealthy", "offline"]));
}

#[test]
fn replicas_with_one_name_keep_the_exact_time_of_their_disconnection() {
    let mut net = Net::new(1, Options::default());
    let tunnels = [1, 3].map(|instance| net.open(0, "web", agent("a", instance)));
    net.pass(11);
    for tunnel in &tunnels {
        net.close(tunnel, Cause::AgentKilled);
    }
    net.pass(6);
    _ = [1, 3].map(|instance| net.open(0, "web", agent("a", instance)));
    net.pass(1);
    let history = net.history(0, "web");
    let start = history["items"][5]["at_ms"].as_u64().unwrap();
    let times = [17, 17, 11, 11, 0, 0].map(|seconds| start + seconds * 1_000);
    assert_eq!(column(&history["items"], "at_ms"), json!(times));
    let lost = "disconnected connection_reset";
    assert_eq!(story(&history)[2..4], [lost, lost]);
}

#[test]
fn a_crash_loop_is_one_entry_and_is_written_at_a_limited_rate() {
    let mut net = Net::new(1, Options::default());
    for instance in 1..=200 {
        let tunnel = net.open(0, "web", agent("a", instance));
        net.pass(u64::from(instance % 10 == 0));
        net.close(&tunnel, if instance < 200 { Cause::AgentKilled } else { Cause::Shutdown });
    }
    net.pass(5);
    let story = net.story(0, "web");
    assert!(
        story.len() <= 8 && story.contains(&"disconnected agent_killed x198".into()),
        "{story:?}"
    );
    assert_eq!(story.last().unwrap(), "disconnected shutdown");
    assert!(net.writes <= 25, "{} writes in 20 s", net.writes);
}

#[test]
fn reconnecting_agent_does_not_evict_the_history_of_another_agent() {
    let mut net = Net::new(2, Options::default());
    let quiet = net.open(0, "web", agent("quiet", 1));
    net.pass(5);
    net.close(&quiet, Cause::TokenRevoked);
    for instance in 2..200 {
        let tunnel = net.open(usize::from(instance % 2), "web", agent("restless", instance));
        net.pass(61);
        net.close(&tunnel, Cause::NetworkLost);
    }
    net.pass(30);
    let story = net.story(0, "web");
    assert_eq!(story[..2], ["connected", "disconnected token_revoked"]);
    assert!((100..300).contains(&story.len()), "{} events", story.len());
    assert_eq!(story, net.story(1, "web"));
    assert_eq!(net.history(0, "web")["timeline"][1]["state"], "unknown");
}

#[test]
fn refusals_are_coalesced_and_unverified_refusals_list_no_offline_endpoint() {
    let mut net = three();
    for attempt in 0..90 {
        net.refuse(usize::from(attempt % 3), "web", agent("a", attempt), true);
        net.refuse(0, &format!("made-up-{attempt}"), agent("b", 1), false);
        net.pass(1);
    }
    net.pass(60);
    assert_eq!(net.story(0, "web"), ["refused token_expired x90"]);
    assert_eq!(column(&net.offline(1), "endpoint"), json!(["web"]));
    assert_eq!(net.offline(1)[0]["was_online"], false);
    assert_eq!(net.history(2, "made-up-89")["items"][0]["source"], "unverified");
}

#[test]
fn failed_handshake_is_attributed_by_address_and_unknown_peers_evict_no_history() {
    let mut net = three();
    let gone = net.open(0, "gone", agent("a", 1));
    net.open(0, "stays", agent("b", 1));
    net.pass(5);
    net.close(&gone, Cause::Shutdown);
    net.pass(5);
    let stranger = |address: [u8; 4], name: &str| {
        let stranger = UnattributedFailure::new(address.into(), Cause::CertificateRejected, false);
        Input::Observed(Observation::Unattributed(stranger.with_tls(Some(48), name)))
    };
    net.input(1, stranger([192, 0, 2, 1], "pico.test"));
    for number in 0..=255 {
        net.input(1, stranger([198, 51, 100, 1], &format!("{number:a<250}")));
        net.input(2, stranger([203, 0, 113, number], &"a".repeat(300)));
    }
    net.pass(5);
    let expected = ["connected", "disconnected shutdown", "refused certificate_rejected"];
    assert_eq!(net.story(0, "gone"), expected);
    assert_eq!(net.story(0, "stays"), ["connected"]);
    assert_eq!(net.offline(0)[0]["last_refusal"]["source"], "unverified");
    let all = json!(net.nodes[0].history.unattributed(net.now, Window::default()));
    let items = all["items"].as_array().unwrap();
    let own = items.iter().find(|item| item["server_name"] == "pico.test").unwrap();
    assert_eq!(
        (&own["alert"], &own["endpoints"]),
        (&json!("unknown_ca"), &json!(["gone", "stays"]))
    );
    assert!(items.len() < 130, "{} items", items.len());
}

#[test]
fn entries_expire_but_open_tunnels_do_not() {
    let mut options = Options::default();
    options.retention = Duration::from_hours(1);
    let mut net = Net::new(2, options);
    let [old, _] = ["old", "lasting"].map(|endpoint| net.open(0, endpoint, agent("a", 1)));
    net.close(&old, Cause::Shutdown);
    net.pass(3_500);
    assert_eq!(column(&net.offline(1), "endpoint"), json!(["old"]));
    net.pass(7_200);
    assert_eq!((net.offline(1), &net.history(1, "old")["state"]), (json!([]), &json!("unknown")));
    assert_eq!(net.history(1, "lasting")["availability"], 1.0);
    assert_eq!(net.agents(1, &AgentFilter::default())["total"], 1);
}

/// Sets the wall clock of a node, this many days behind the correct time.
fn set_clock(net: &mut Net, node: usize, days_behind: u64) {
    let correct = START_MS / 1_000 + net.now.since(Instant::ZERO).as_secs();
    net.input(node, Input::UnixTime(UnixTime::from_unix(correct - days_behind * 86_400)));
}

#[test]
fn tunnel_opened_while_the_clock_was_behind_is_listed_once_the_clock_is_corrected() {
    let mut net = three();
    set_clock(&mut net, 0, 30);
    net.open(0, "web", agent("a", 1));
    net.pass(5);
    set_clock(&mut net, 0, 0);
    net.pass(5);
    assert_eq!(net.agents(1, &AgentFilter::default())["total"], 1);
}

#[test]
fn node_whose_clock_is_behind_does_not_expire_the_record_of_an_endpoint() {
    let mut net = three();
    net.open(0, "web", agent("a", 1));
    net.pass(5);
    set_clock(&mut net, 1, 30);
    net.refuse(1, "web", agent("b", 2), true);
    net.pass(5);
    let mut records = net.nodes[2].records.values();
    let record = records.find(|record| &*record.key == b"web").unwrap();
    assert!(record.expires > UnixTime::from_unix(START_MS / 1_000));
}

#[test]
fn node_whose_clock_is_behind_does_not_expire_its_own_record() {
    let mut net = three();
    net.open(0, "web", agent("a", 1));
    net.pass(5);
    set_clock(&mut net, 0, 30);
    net.pass(120);
    let mut records = net.nodes[2].records.values();
    assert!(records.all(|record| record.expires > UnixTime::from_unix(START_MS / 1_000)));
}

#[test]
fn expired_record_of_a_node_is_forgotten_as_soon_as_the_clock_jumps() {
    let in_hours = |hours: u64| UnixTime::from_unix(START_MS / 1_000 + hours * 3_600);
    let mut net = three();
    net.kill(0);
    net.pass(5);
    // A node with a wrong date writes records that expire early.
    for record in net.nodes[1].records.values().cloned().collect::<Vec<_>>() {
        let record = Record { version: record.version + 1, expires: in_hours(2), ..record };
        net.nodes[1].merge(net.now, &record);
    }
    let stops =
        |net: &Net| story(&json!(net.nodes[1].history.unattributed(net.now, Window::default())));
    assert_eq!(stops(&net), ["node_stopped node_died"]);
    net.input(1, Input::UnixTime(in_hours(3)));
    assert_eq!(stops(&net), [""; 0]);
}

fn with_budget(nodes: usize, budget: usize) -> Net {
    let mut options = Options::default();
    options.budget = budget;
    Net::new(nodes, options)
}

/// Returns an agent whose name and subject differ.
fn tenant(subject: &str, name: &str, instance: u8) -> Agent {
    let identity = Identity { id: name.into(), agent: "pico/9.9.9".into() };
    Agent::new(Some(u64::from(instance) * 2), [192, 0, 2, 1].into(), &identity, subject)
}

#[test]
fn exceeding_the_budget_trims_long_histories_and_keeps_online_endpoints() {
    let mut net = with_budget(1, 8_000);
    for instance in 1..80 {
        let tunnel = net.open(0, "long", agent("a", instance));
        net.pass(61);
        net.close(&tunnel, Cause::Shutdown);
    }
    let before = net.story(0, "long").len();
    for index in 0..40 {
        net.open(0, &format!("e{index}"), agent("b", 200));
        net.pass(31);
    }
    assert!((4..before).contains(&net.story(0, "long").len()));
    assert!((0..40).all(|index| net.story(0, &format!("e{index}")) == ["connected"]));
    assert!(net.events.is_empty(), "{:?}", net.events);
}

#[test]
fn token_subject_that_fills_the_history_evicts_only_its_own_oldest_offline_endpoints() {
    let mut net = with_budget(2, 20_000);
    for instance in 1..30 {
        let tunnel = net.open(0, "victim", agent("a", instance));
        net.pass(61);
        net.close(&tunnel, Cause::Shutdown);
    }
    net.open(1, "online", agent("greedy", 200));
    net.pass(5);
    let before = net.story(1, "victim");
    for index in 0..150 {
        let tunnel = net.open(1, &format!("e{index}"), agent("greedy", 200));
        net.close(&tunnel, Cause::Shutdown);
        net.pass(1);
    }
    net.open(0, "new", agent("c", 201));
    net.pass(100);
    for node in 0..2 {
        assert_eq!(net.story(node, "victim"), before);
        let lengths = ["online", "new", "e0", "e149"].map(|it| net.story(node, it).len());
        assert_eq!(lengths, [1, 1, 0, 2]);
        let is_held = |record: &&Record| record.value.as_ref().is_some_and(|it| !it.is_empty());
        assert!(net.nodes[node].records.values().filter(is_held).count() < 70);
    }
    assert_eq!(net.offline(0), net.offline(1));
    assert!(matches!(net.events[..], [LogEvent::HistoryFull { .. }, ..]), "{:?}", net.events);
}

#[test]
fn histories_that_cannot_shrink_are_not_rewritten() {
    let mut net = with_budget(2, 2_000);
    for instance in 1..=40 {
        net.open(0, &format!("e{}", instance % 10), agent(&"a".repeat(100), instance));
    }
    net.pass(5);
    let before = net.writes;
    for _ in 0..10 {
        net.open(1, "busy", agent("b", 99));
        net.pass(31);
    }
    assert!(net.writes - before < 20, "{} writes", net.writes - before);
}

#[test]
fn agent_with_changing_names_does_not_evict_the_history_of_another_subject() {
    let mut net = Net::new(1, Options::default());
    let quiet = net.open(0, "web", tenant("quiet", "host", 1));
    net.close(&quiet, Cause::TokenRevoked);
    for instance in 2..=255 {
        net.pass(1);
        let tunnel = net.open(0, "web", tenant("pods", &format!("pod-{instance:020}"), instance));
        net.close(&tunnel, Cause::AgentKilled);
    }
    let story = net.story(0, "web");
    assert!(story.len() < 300, "{} events", story.len());
    assert_eq!(story[..2], ["connected", "disconnected token_revoked"]);
}

#[test]
fn unverified_failures_with_one_reason_are_one_event() {
    let mut net = three();
    let tunnel = net.open(0, "shop", agent("a", 1));
    net.close(&tunnel, Cause::AgentKilled);
    net.pass(100);
    for host in 1..=120 {
        let stranger =
            UnattributedFailure::new([203, 0, 113, host].into(), Cause::TokenMissing, false);
        net.input(
            1,
            Input::Observed(Observation::Unattributed(stranger.with_registration(id("shop"), ""))),
        );
    }
    net.pass(5);
    let expected = ["connected", "disconnected agent_killed", "refused token_missing x120"];
    assert_eq!(net.story(0, "shop"), expected);
}

#[test]
fn offline_endpoints_are_filtered_by_their_latest_activity_and_by_reason() {
    let mut net = Net::new(1, Options::default());
    for (instance, endpoint) in (1..).zip(["old", "refused", "suspected"]) {
        let tunnel = net.open(0, endpoint, agent("a", instance));
        net.close(&tunnel, Cause::Shutdown);
    }
    net.pass(100);
    net.refuse(0, "refused", agent("a", 2), true);
    let stranger =
        UnattributedFailure::new([192, 0, 2, 3].into(), Cause::CertificateRejected, false);
    net.input(0, Input::Observed(Observation::Unattributed(stranger)));
    let tunnel = net.open(0, "recent", agent("a", 4));
    net.close(&tunnel, Cause::NetworkLost);
    let window = Window { since: Some(Duration::from_secs(50)), ..Window::default() };
    for (reason, names) in [
        (None, json!(["recent", "refused", "suspected"])),
        (Some(Cause::Shutdown), json!(["refused", "suspected"])),
        (Some(Cause::TokenExpired), json!(["refused"])),
    ] {
        let filter = OfflineFilter { search: None, reason };
        let found = json!(net.nodes[0].history.offline(net.now, &filter, window));
        assert_eq!(column(&found["items"], "endpoint"), names, "{reason:?}");
    }
}

#[test]
fn agent_list_filtered_by_endpoint_shows_the_state_for_that_endpoint() {
    let mut net = Net::new(1, Options::default());
    let [_, bad] = ["good", "bad"].map(|endpoint| net.open(0, endpoint, agent("a", 1)));
    net.change(&bad, TunnelChange::State(AgentState::Unhealthy));
    for (endpoint, state) in
        [(None, "unhealthy"), (Some("bad"), "unhealthy"), (Some("good"), "available")]
    {
        let filter = AgentFilter { endpoint: endpoint.map(id), ..AgentFilter::default() };
        assert_eq!(column(&net.agents(0, &filter)["items"], "state"), json!([state]));
    }
}

#[test]
fn agents_are_grouped_filtered_and_paged() {
    let mut net = three();
    let day = Duration::from_hours(24);
    let token =
        |days| TokenValidity { expires: Instant::ZERO + day * days, warning_period: day * 7 };
    let identity = Identity { id: "c".into(), agent: "pico/0.0.9".into() };
    let old = Agent::new(None, [10, 0, 0, 1].into(), &identity, "customer");
    let renewed = net.open_with(0, "x", TunnelChange::Opened(agent("a", 1), Some(token(1)), None));
    net.change(&renewed, TunnelChange::TokenRenewed("a".into(), token(30)));
    net.open(1, "y", agent("a", 1));
    net.open_with(1, "y", TunnelChange::Opened(agent("b", 2), Some(token(3)), None));
    _ = [0, 2].map(|node| net.open(node, "zone", old.clone()));
    net.pass(5);
    let none = AgentFilter::default;
    for (filter, names) in [
        (AgentFilter { endpoint: Some(id("y")), ..none() }, json!(["a", "b"])),
        (AgentFilter { subject: Some("customer".into()), ..none() }, json!(["c"])),
        (AgentFilter { version: Some("0.0.9".into()), ..none() }, json!(["c"])),
        (AgentFilter { network: "192.0.2.2/31".parse().ok(), ..none() }, json!(["b"])),
        (AgentFilter { search: Some("ZON".into()), ..none() }, json!(["c"])),
        (AgentFilter { outdated: Some(true), ..none() }, json!(["c"])),
        (AgentFilter { expiring: Some(true), ..none() }, json!(["b"])),
        (AgentFilter { expires_within: Some(day * 31), ..none() }, json!(["a", "b"])),
        (AgentFilter { state: Some(AgentState::Paused), ..none() }, json!([])),
    ] {
        assert_eq!(column(&net.agents(2, &filter)["items"], "name"), names, "{filter:?}");
    }
    let first = net.agents(2, &none());
    assert_eq!((&first["total"], &first["items"][0]["endpoints"]), (&json!(3), &json!(["x", "y"])));
    let after = AgentFilter::parse_cursor(first["next"].as_str().unwrap());
    let second = net.agents(2, &AgentFilter { after, ..none() });
    assert_eq!((column(&second["items"], "name"), &second["next"]), (json!(["c"]), &json!(null)));
}

#[test]
fn agent_that_claims_the_instance_id_of_another_is_listed_separately() {
    let identity = Identity { id: "a".into(), agent: "pico/9.9.9".into() };
    for (node, endpoint) in [(0, "other"), (0, "web"), (1, "web")] {
        let mut net = three();
        net.open(0, "web", agent("a", 1));
        net.pass(5);
        let alone = net.agents(2, &AgentFilter::default())["items"].take();
        let impostor = Agent::new(Some(2), [192, 0, 2, 1].into(), &identity, "mallory");
        let tunnel = net.open(node, endpoint, impostor);
        net.pass(5);
        let both = net.agents(2, &AgentFilter::default())["items"].take();
        assert_eq!(json!([both[0], both[1]["subject"]]), json!([alone[0], "mallory"]));
        assert_ne!(both[0]["id"], both[1]["id"]);
        net.close(&tunnel, Cause::Shutdown);
        net.pass(5);
        assert_eq!(net.agents(2, &AgentFilter::default())["items"], alone);
    }
}

#[test]
fn pages_of_events_with_equal_times_neither_overlap_nor_skip() {
    let mut net = three();
    for instance in 1..=7 {
        net.open(0, "web", agent(&format!("a{instance}"), instance));
        net.pass(u64::from(instance == 4) * 100);
    }
    let history = &net.nodes[0].history;
    let (mut window, mut names) = (Window { limit: 2, ..Window::default() }, Vec::new());
    loop {
        let page = json!(history.endpoint(net.now, &id("web"), window));
        names.extend(column(&page["items"], "agent").as_array().unwrap().clone());
        let Some(next) = page["next"].as_str() else { break };
        window.after = next.parse().ok();
    }
    assert_eq!(json!(names), json!(["a7", "a6", "a5", "a4", "a3", "a2", "a1"]));
    let recent = Window { since: Some(Duration::from_secs(50)), ..Window::default() };
    assert_eq!(json!(history.endpoint(net.now, &id("web"), recent))["total"], 3);
}

#[test]
fn agent_instance_and_outage_headers_are_bounded_and_ignored_if_malformed() {
    let read = |instance: &str, outage: &str| {
        let mut fields = Fields::new();
        fields.push(b"X-Pico-Agent", instance.as_bytes());
        fields.push(b"X-Pico-Outage", outage.as_bytes());
        AgentReport::read(&fields)
    };
    let errors = vec![(Cause::NetworkLost, 1), (Cause::Unknown, 2)];
    let outage = Some(Outage { duration: Duration::from_millis(1_500), errors });
    let expected = AgentReport { instance: Some(0xab), outage };
    assert_eq!(read("00000000000000ab", "1500; network_lost=1; new=2"), expected);
    let mut fields = Fields::new();
    expected.write(&mut fields);
    assert_eq!(AgentReport::read(&fields), expected);
    for (instance, outage) in [("ab", "-1"), ("+000000000000001", "1; a"), ("", "1; a=9999999999")]
    {
        assert_eq!(read(instance, outage), AgentReport::default());
    }
    let many =
        Cause::ALL.iter().fold("1".to_owned(), |text, cause| text + "; " + cause.name() + "=1");
    assert_eq!(read("", &many).outage.unwrap().errors.len(), 4);
}

#[test]
fn the_specification_lists_every_reason_with_its_code() {
    let rows = table::rows(&table::page("admin.md"), "reason");
    let listed = rows.iter().map(|row| (row[0].clone(), row[1].parse::<u8>().unwrap()));
    assert!(listed.eq(Cause::ALL.iter().map(|cause| (cause.name().to_owned(), cause.code()))));
    assert!(Cause::ALL.iter().map(|cause| cause.code()).eq((1..).take(Cause::ALL.len())));
}

#[test]
fn example_records_in_the_specification_are_decoded() {
    let mut net = Net::new(1, Options::default());
    for row in table::rows(&table::page("objects.md"), "record key") {
        let (kind, key) = (Kind::new(row[1].parse().unwrap()).unwrap(), row[0].as_bytes().into());
        let value = Some(HEXLOWER.decode(row[2].replace(' ', "").as_bytes()).unwrap().into());
        net.nodes[0]
            .merge(net.now, &Record { kind, key, version: 1, expires: NEVER_EXPIRES, value });
    }
    let expected = ["connected", "disconnected token_expired", "refused certificate_rejected"];
    assert_eq!(net.story(0, "web"), expected);
    let row = &net.offline(0)[0];
    let fields = ["since_ms", "node", "agent", "address", "version", "subject"].map(|it| &row[it]);
    assert_eq!(json!(fields), json!([START_MS + 50, "n", "a", "192.0.2.1", "v", "s"]));
}
