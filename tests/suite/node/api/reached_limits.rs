//! A limit that refuses something is named in the log and in the list of problems
//! (`spec/limits.md`).

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::api::problems::{lines, problems};
use crate::node::connections::http2::{frame, request};
use crate::node::kit::admin::get;
use crate::node::kit::{Agent, Cluster, Rig};
use pico_core::Limits;
use pico_core::host::{Host as _, Input, Notice, Port};
use pico_core::http2::PREFACE;
use pico_core::internal::ResourceLimit;
use pico_core::log_event::LogEvent;
use pico_core::quotas::{Quota, Quotas};
use std::sync::Arc;
use std::time::Duration;

const GET: &str = "GET / HTTP/1.1\r\nhost: x\r\nx-pico-endpoint: a\r\n\r\n";

fn limited(limits: Limits) -> Rig {
    Rig::with(1, |config| config.limits = Arc::new(limits))
}

/// Returns the keys of the limits that the workers have logged since the previous call.
pub(crate) fn logged(rig: &mut Rig) -> Vec<&'static str> {
    let events = rig.take_events(|event| matches!(event, LogEvent::LimitReached { .. }));
    let key = |event| {
        if let LogEvent::LimitReached { limit, .. } = event { Some(limit.key()) } else { None }
    };
    events.into_iter().filter_map(key).collect()
}

/// Returns the key and the names of each limit in the list of problems.
pub(crate) fn listed(rig: &mut Rig) -> Vec<String> {
    let all = problems(rig);
    all.iter().filter_map(|line| line.strip_prefix("limit_reached ")).map(Into::into).collect()
}

/// Reports a limit in place of a worker's driver.
pub(crate) fn notify(rig: &mut Rig, worker: usize, limit: ResourceLimit, endpoint: Option<&str>) {
    let notice = Notice::LimitReached(limit, endpoint.map(|it| it.parse().unwrap()));
    let message = rig.workers[worker].notice(notice).unwrap();
    rig.input(worker, Input::Letter(message));
}

#[test]
fn oversized_requests_cause_one_log_line_and_a_warning_that_expires() {
    let long = "a".repeat(2_000);
    for request in [
        format!("GET /{long} HTTP/1.1\r\n\r\n"),
        format!("GET / HTTP/1.1\r\ncookie: {long}\r\n\r\n"),
        format!("GET / HTTP/1.1\r\n{}\r\n", "a: b\r\n".repeat(20)),
    ] {
        let mut rig = limited(Limits { head_bytes: 1_024, head_fields: 10, ..Limits::default() });
        rig.ask(0, "nonsense\r\n\r\n");
        rig.ask(0, GET);
        assert_eq!(problems(&mut rig), [""; 0]);
        for _ in 0..3 {
            rig.ask(0, &request);
        }
        assert_eq!(logged(&mut rig), ["proxy.limit.head"]);
        rig.pass(Duration::from_mins(4));
        let (_, body) = get(&mut rig, "/status/problems");
        assert_eq!(lines(&body), ["limit_reached proxy.limit.head n0"]);
        assert_eq!(body["problems"][0]["severity"], "warning");
        rig.pass(Duration::from_mins(1));
        assert_eq!(problems(&mut rig), [""; 0]);
    }
}

#[test]
fn refused_connections_are_an_error_and_evicted_ones_a_warning() {
    for (idle_seconds, severity) in [(0, "error"), (2, "warning")] {
        let mut rig = limited(Limits { connections: 2, ..Limits::default() });
        let clients = [(); 2].map(|()| rig.accept(0, Port::Upstream));
        rig.pass(Duration::from_secs(idle_seconds));
        assert_eq!(logged(&mut rig), [""; 0]);
        let last = rig.accept(0, Port::Proxy);
        assert_eq!(logged(&mut rig), ["proxy.limit.connections"]);
        rig.lose(last);
        for client in clients {
            rig.lose(client);
        }
        let (_, body) = get(&mut rig, "/status/problems");
        assert_eq!(lines(&body), ["limit_reached proxy.limit.connections n0"]);
        assert_eq!(body["problems"][0]["severity"], severity);
    }
}

#[test]
fn full_tunnel_names_the_lower_of_the_nodes_and_the_agents_limit() {
    let (node, agent) = ("upstream.limit.streams", "connect.limit.streams");
    for (node_limit, agent_limit, keys) in
        [(1, 2, vec![node]), (2, 1, vec![agent]), (1, 1, vec![node, agent])]
    {
        // The second call times out in the queue. The sixth finds the queue full.
        for (calls, wait_seconds) in [(2, 5), (6, 0)] {
            let mut rig = limited(Limits { streams: node_limit, ..Limits::default() });
            let limits = Limits { streams: agent_limit, ..Limits::default() };
            let _agent = Agent::limited(&mut rig, "a", limits);
            for _ in 0..calls {
                assert_eq!(logged(&mut rig), [""; 0]);
                rig.ask(0, GET);
            }
            rig.pass(Duration::from_secs(wait_seconds));
            assert_eq!(logged(&mut rig), keys);
            let expected: Vec<_> = keys.iter().map(|key| format!("{key} a")).collect();
            assert_eq!(listed(&mut rig), expected);
        }
    }
}

#[test]
fn refused_http2_stream_is_reported() {
    let mut rig = limited(Limits { client_streams: 1, ..Limits::default() });
    let _agent = Agent::online(&mut rig, 0, "a");
    let client = rig.accept(0, Port::Proxy);
    rig.receive(client, &[PREFACE, &frame(4, 0, 0, &[])].concat());
    for stream in [1, 3] {
        assert_eq!(logged(&mut rig), [""; 0]);
        rig.receive(client, &request(stream, "GET", &[("x-pico-endpoint", "a")], true));
    }
    assert_eq!(listed(&mut rig), ["proxy.limit.streams n0"]);
}

#[test]
fn rate_limit_names_an_endpoint_only_if_it_is_online() {
    for (is_online, name) in [(true, "a"), (false, "n0")] {
        let quotas = Quotas { most: [(Quota::EndpointRequests, 1)].into(), workers: 1 };
        let mut rig = Rig::with(1, |config| config.quotas = quotas);
        let _agent = is_online.then(|| Agent::online(&mut rig, 0, "a"));
        for _ in 0..3 {
            rig.ask(0, GET);
        }
        assert_eq!(listed(&mut rig), [format!("proxy.quota.endpoint.requests {name}")]);
    }
}

#[test]
fn limits_of_all_workers_and_nodes_are_one_problem_each() {
    let mut cluster = Cluster::new(&[2, 2]);
    notify(&mut cluster.nodes[0], 0, ResourceLimit::Descriptors, None);
    for worker in 0..2 {
        notify(&mut cluster.nodes[1], worker, ResourceLimit::Descriptors, None);
        notify(&mut cluster.nodes[1], worker, ResourceLimit::UdpReplies, Some("game"));
    }
    let (_, body) = cluster.request(0, "GET /status/problems");
    let expected = ["limit_reached ulimit -n n0 n1", "limit_reached proxy.udp-reply-rate game"];
    assert_eq!(lines(&body), expected);
}
