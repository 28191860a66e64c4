//! The usage of tenants (`spec/management.md`).

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::connections::tcp::{accept, direct};
use crate::node::kit::stream_events::POST;
use crate::node::kit::{Agent, Cluster, Rig, add_cluster_key, data, seed};
use crate::node::management_kit::{UNIX, backup, call, exchange, managed, node, ok, restore, send};
use pico_core::host::{Address, Port};
use pico_core::internal::management::Totals;
use pico_core::internal::records::Kind;
use pico_core::internal::server::ToControlPlane;
use pico_core::node::{Message, NodeConfig};
use serde_json::json;
use std::time::Duration;

const DAY: u64 = 86_400;
/// The time within which traffic appears.
const DELAY: Duration = Duration::from_secs(3);

fn with_tenant() -> Rig {
    let mut rig = node(0);
    ok(&mut rig, "PUT /tenants/a", "");
    rig
}

/// Serves a request of 2 bytes with a response of 5.
fn serve(rig: &mut Rig, endpoint: &str) {
    let mut agent = Agent::online(rig, 0, endpoint);
    let client = rig.ask(1, &POST.replace(": a", &format!(": {endpoint}")));
    let (stream, _) = agent.called(rig);
    agent.respond(rig, stream, &[], false);
    agent.say(rig, stream, data(b"hello", true));
    rig.lose(client);
    rig.lose(agent.at);
}

pub(crate) fn serve_on(rig: &mut Rig, day: u64, endpoint: &str) {
    rig.set_clock(UNIX + day * DAY);
    serve(rig, endpoint);
    rig.pass(DELAY);
}

const fn served(requests: u64) -> Totals {
    Totals { requests, connections: 0, bytes_in: requests * 2, bytes_out: requests * 5 }
}

/// Returns the tenant, period and requests of each row.
fn rows(rig: &mut Rig, query: &str) -> Vec<String> {
    let json = ok(rig, &format!("GET /usage?{query}"), "");
    let rows = json["usage"].as_array().unwrap().iter();
    rows.map(|it| format!("{} {} {}", it["tenant"], it["period"], it["requests"]).replace('"', ""))
        .collect()
}

#[test]
fn usage_covers_served_requests_and_open_connections_but_no_refusals() {
    let mut rig = with_tenant();
    for endpoint in ["a-x", "a-y", "ab"] {
        serve(&mut rig, endpoint);
    }
    rig.ask(0, &POST.replace(": a", ": a-offline"));
    let mut agent = Agent::online(&mut rig, 0, "a/tcp");
    let client = direct(&mut rig);
    let stream = accept(&mut rig, &mut agent);
    for round in 1..=2 {
        rig.receive(client, &[0; 100]);
        agent.say(&mut rig, stream, data(&[0; 1_000], false));
        rig.pass(DELAY);
        let row = json!({
            "tenant": "a", "period": "2027-01-15", "requests": 2, "connections": 1,
            "bytes_in": 4 + round * 100, "bytes_out": 10 + round * 1_000,
        });
        assert_eq!(ok(&mut rig, "GET /usage", "")["usage"], json!([row]));
    }
}

#[test]
fn usage_is_filtered_grouped_paged_and_retained_for_13_months() {
    let mut rig = with_tenant();
    ok(&mut rig, "PUT /tenants/a0", "");
    for (day, endpoint) in [(0, "a"), (1, "a"), (17, "a"), (0, "a"), (1, "a0")] {
        serve_on(&mut rig, day, endpoint);
    }
    assert_eq!(rows(&mut rig, "period=month"), ["a 2027-01 3", "a 2027-02 1", "a0 2027-01 1"]);
    assert_eq!(rows(&mut rig, "tenant=a&to=2027-01"), ["a 2027-01-15 2", "a 2027-01-16 1"]);
    assert_eq!(rows(&mut rig, "from=2027-01-17&to=2027-02-01"), ["a 2027-02-01 1"]);
    assert_eq!(ok(&mut rig, "GET /usage?limit=2", "")["next"], "a/2027-01-16");
    assert_eq!(rows(&mut rig, "after=a/2027-01-16"), ["a 2027-02-01 1", "a0 2027-01-16 1"]);
    for query in ["period=year", "from=2027-02-30", "to=2027", "from=2027-02&to=2027-01", "x=1"] {
        assert_eq!(call(&mut rig, &format!("GET /usage?{query}"), "").0, 400, "{query}");
    }
    for (query, header) in [("limit=1&format=csv", ""), ("limit=1", "accept: text/csv\r\n")] {
        let at = send(&mut rig, &format!("GET /usage?{query}"), header, "");
        let text = rig.text(at);
        assert!(text.contains(&format!("<?{query}&after=a/2027-01-15>; rel=\"next\"")), "{text}");
        assert!(text.ends_with(",bytes_out\r\na,2027-01-15,2,0,4,10\r\n"), "{text}");
    }
    for (day, count) in [(410, 3), (411, 1)] {
        rig.set_clock(UNIX + day * DAY);
        assert_eq!(rows(&mut rig, "period=month").len(), count);
    }
}

#[test]
fn partitions_and_restores_neither_lose_nor_repeat_usage() {
    let mut nodes: Vec<_> =
        (0..3).map(|number| if number == 0 { with_tenant() } else { node(number) }).collect();
    serve_on(&mut nodes[0], 0, "a");
    let old = backup(&mut nodes[0]);
    for days in [17..40, 39..41] {
        for rig in &mut nodes {
            restore(rig, &old);
            days.clone().for_each(|day| serve_on(rig, day, "a"));
        }
        let [first, second, third] = nodes.first_chunk_mut().expect("three nodes");
        exchange(first, second);
        exchange(second, third);
        exchange(third, first);
    }
    for rig in &nodes {
        assert_eq!(rig.node.usage("a"), served(76));
        assert_eq!(rig.node.records().iter(Kind::USAGE).count(), 3);
    }
}

#[test]
fn deleted_usage_returns_neither_from_a_backup_nor_with_the_name() {
    let mut rig = with_tenant();
    serve_on(&mut rig, 0, "a");
    let mut other = node(1);
    exchange(&mut rig, &mut other);
    serve_on(&mut other, 40, "a");
    serve(&mut rig, "a");
    ok(&mut rig, "DELETE /tenants/a", "");
    ok(&mut rig, "PUT /tenants/a", "");
    exchange(&mut rig, &mut other);
    for rig in [&mut rig, &mut other] {
        rig.pass(DELAY);
        assert!(rig.node.records().iter(Kind::USAGE).all(|record| record.value.is_none()));
        serve_on(rig, 0, "a");
        assert_eq!(rig.node.usage("a"), served(1));
    }
}

fn stop_at_once(config: &mut NodeConfig) {
    config.drain_delay = Duration::ZERO;
    config.is_drain_delay_set = true;
    config.token_ports = vec![Port::Admin];
}

#[test]
fn graceful_stop_stores_the_last_request() {
    let mut rig = managed(Rig::with(2, stop_at_once).with_storage());
    let admin = send(&mut rig, "PUT /tenants/a", "", "");
    rig.lose(admin);
    serve(&mut rig, "a");
    rig.drain();
    rig.pass(DELAY);
    let mut next = node(1);
    let stored = rig.batches.drain(..).flat_map(|batch| batch.records().to_vec());
    next.write_to(Address::Node, Message::ControlPlane(ToControlPlane::Restore(stored.collect())));
    assert_eq!(next.node.usage("a"), served(1));
}

fn member(number: usize) -> Rig {
    managed(Rig::numbered(number, 2, |config| {
        stop_at_once(config);
        add_cluster_key(config);
        if number == 1 {
            config.seeds = vec![seed(0)];
        }
    }))
}

/// Returns two joined nodes that have the tenant `a`.
pub(crate) fn cluster() -> Cluster {
    let mut cluster = Cluster::default();
    cluster.nodes = vec![member(0), member(1)];
    let admin = send(&mut cluster.nodes[0], "PUT /tenants/a", "", "");
    cluster.nodes[0].lose(admin);
    cluster.pass(CONVERGENCE);
    ok(&mut cluster.nodes[1], "GET /tenants/a", "");
    cluster
}

/// The time in which two nodes exchange their records.
const CONVERGENCE: Duration = Duration::from_secs(3);

/// Returns whether the usage is complete, and whether that of the first day is final.
fn coverage(rig: &mut Rig) -> (bool, bool) {
    let json = ok(rig, "GET /usage", "");
    let is_final = json["final_before"].as_str().unwrap() > "2027-01-15";
    let at = send(rig, "GET /usage?format=csv", "", "");
    assert_eq!(json["complete"], !rig.text(at).contains("x-pico-incomplete"));
    assert_eq!(json["complete"], json["warnings"].is_null());
    let status = call(rig, "GET /usage?to=2027-01-15&final=true", "").0;
    assert_eq!(status, if is_final { 200 } else { 409 });
    (json["complete"] == true, is_final)
}

#[test]
fn day_is_final_once_it_has_ended_on_every_node() {
    let mut cluster = cluster();
    for (node, is_final) in [(0, false), (1, true)] {
        cluster.nodes[node].set_clock(UNIX + DAY);
        cluster.pass(CONVERGENCE);
        assert_eq!(coverage(&mut cluster.nodes[0]), (true, is_final));
    }
    cluster.kill(1);
    cluster.pass(Duration::from_mins(1));
    assert_eq!(coverage(&mut cluster.nodes[0]), (false, true));
}

#[test]
fn restarted_node_without_seeds_reports_that_it_lacks_the_usage_of_its_peer() {
    let one = cluster().nodes.remove(0);
    let mut next = member(0);
    let stored = [Kind::TENANT, Kind::USAGE].into_iter().flat_map(|it| one.node.records().iter(it));
    next.write_to(
        Address::Node,
        Message::ControlPlane(ToControlPlane::Restore(stored.cloned().collect())),
    );
    next.set_clock(UNIX + 2 * DAY);
    for (minutes, expected) in [(1, (false, false)), (61, (true, true))] {
        next.pass(Duration::from_mins(minutes));
        assert_eq!(coverage(&mut next), expected);
    }
}

#[test]
fn stopping_node_hands_its_usage_to_a_node_that_does_not_pull() {
    let mut cluster = cluster();
    cluster.blocks_pulls = true;
    serve(&mut cluster.nodes[0], "a");
    cluster.nodes[0].drain();
    for _ in 0..1_000 {
        cluster.pass(Duration::from_millis(50));
        if cluster.nodes[0].is_done() {
            assert_eq!(coverage(&mut cluster.nodes[1]), (true, false));
            return assert_eq!(cluster.nodes[1].node.usage("a"), served(1));
        }
    }
    panic!("the node has not stopped");
}
