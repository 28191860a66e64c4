//! Quotas and rate limits per address, token and endpoint, which apply across all workers of a
//! node.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::kit::{Agent, At, Rig};
use crate::node::management_kit::{managed, ok};
use pico_core::host::{Address, Port};
use pico_core::id::WorkerId;
use pico_core::log_event::LogEvent;
use pico_core::node::NodeConfig;
use pico_core::quotas::{Quota, Quotas};
use pico_core::{Limits, Reason};
use std::time::Duration;

const GET: &str = "GET /p HTTP/1.1\r\nHost: x\r\nX-Pico-Endpoint: a\r\n\r\n";
/// A handshake request that registers a tunnel for the endpoint `a`.
const REGISTER: &str = "GET /pico/v1/listener/a HTTP/1.1\r\nHost: x\r\nUpgrade: websocket\r\n\
     Connection: upgrade\r\nSec-WebSocket-Version: 13\r\n\
     Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Protocol: pico.rpc.v1\r\n\r\n";

fn bounded(most: &[(Quota, u32)]) -> impl Fn(&mut NodeConfig) + use<> {
    let quotas = Quotas { most: most.iter().copied().collect(), workers: 2 };
    move |config| {
        config.quotas = quotas.clone();
        config.agents_on_proxy_port = true;
    }
}

/// Asserts that a connection received exactly one response, and returns its status.
fn status(rig: &mut Rig, at: At) -> u16 {
    let text = rig.text(at);
    assert_eq!(text.matches("HTTP/1.1 ").count(), 1, "{text}");
    assert_eq!(text.contains("retry-after: 1"), text.contains("quota_exceeded"), "{text}");
    text[9..12].parse().unwrap()
}

/// Returns the keys of the quotas that the node has reported as exceeded.
fn told(rig: &Rig) -> Vec<&'static str> {
    let quota = |event: &LogEvent| {
        if let LogEvent::Exceeded { quota, .. } = event { Some(*quota) } else { None }
    };
    rig.log_events.iter().filter_map(quota).collect()
}

#[test]
fn per_address_connection_quota_applies_across_workers() {
    for (quota, port, request, served) in [
        (Quota::ClientConnections, Port::Proxy, GET, 502),
        (Quota::AgentConnections, Port::Upstream, REGISTER, 101),
    ] {
        let mut rig = Rig::with(2, bounded(&[(quota, 2)]));
        let ask = |rig: &mut Rig, at: At| {
            rig.receive(at, request.as_bytes());
            status(rig, at)
        };
        let first = [0, 1].map(|worker| rig.accept(worker, port));
        let more = rig.accept(1, port);
        assert_eq!(ask(&mut rig, more), 429);
        assert!(
            rig.finished.contains(&more) || rig.closed.contains(&more),
            "the refused connection is closed"
        );
        assert_eq!(first.map(|at| ask(&mut rig, at)), [served; 2]);
        let elsewhere = rig.accept_from(1, port, "192.0.2.8:5");
        assert_eq!(ask(&mut rig, elsewhere), served);
        rig.lose(more);
        rig.lose(first[0]);
        let next = rig.accept(1, port);
        assert_eq!(ask(&mut rig, next), served);
        assert_eq!(told(&rig), [quota.key()]);
    }
}

#[test]
fn refusal_that_closes_the_connection_has_connection_close() {
    let quotas: fn() -> Rig =
        || Rig::with(1, bounded(&[(Quota::ClientConnections, 1), (Quota::AgentConnections, 1)]));
    let full = || {
        let limits = Limits { connections: 0, ..Limits::default() };
        Rig::with(1, |config| config.limits = limits.into())
    };
    for (rig, port, request, status) in [
        (quotas, Port::Proxy, GET, "429"),
        (quotas, Port::Proxy, REGISTER, "429"),
        (quotas, Port::Upstream, REGISTER, "429"),
        (full, Port::Proxy, GET, "503"),
        (|| Rig::new(1), Port::Upstream, GET, "404"),
    ] {
        let mut rig = rig();
        let [_, refused] = [(); 2].map(|()| rig.accept(0, port));
        rig.receive(refused, request.as_bytes());
        let text = rig.text(refused).to_lowercase();
        assert_eq!(&text[9..12], status, "{text}");
        assert!(text.contains("\r\nconnection: close\r\n"), "{text}");
        assert!(rig.finished.contains(&refused), "{text}");
    }
}

#[test]
fn agents_share_one_connection_quota_on_both_ports() {
    let mut rig = Rig::with(2, bounded(&[(Quota::AgentConnections, 2)]));
    let _first = Agent::online(&mut rig, 0, "a");
    let second = Agent::online_at_proxy(&mut rig, 1, "a");
    for port in [Port::Upstream, Port::Proxy] {
        let refused = rig.accept(0, port);
        rig.receive(refused, REGISTER.as_bytes());
        assert_eq!(status(&mut rig, refused), 429);
        rig.lose(refused);
    }
    rig.lose(second.at);
    let _third = Agent::online_at_proxy(&mut rig, 0, "a");
}

#[test]
fn connections_far_beyond_the_quota_are_closed_without_a_response() {
    let mut rig = Rig::with(2, bounded(&[(Quota::ClientConnections, 3)]));
    let all: Vec<At> = (0..100).map(|at| rig.accept(at % 2, Port::Proxy)).collect();
    let open = all.iter().filter(|at| !rig.closed.contains(at)).count();
    assert_eq!(open, 3 + 64);
    let dropped: u64 = rig.workers.iter().map(|worker| worker.counters().ports.proxy.dropped).sum();
    assert_eq!((dropped, told(&rig).len()), (33, 2), "each worker logs the quota once");
}

#[test]
fn connection_is_not_read_until_its_quota_is_granted() {
    let mut rig = Rig::with(2, bounded(&[(Quota::ClientConnections, 1)]));
    rig.deaf.insert(0);
    let client = rig.accept(1, Port::Proxy);
    assert!(!rig.has_capacity(client));
    let operator = rig.accept(1, Port::Admin);
    assert!(rig.has_capacity(operator));
    rig.lose(client);
}

#[test]
fn rate_limited_requests_get_429_and_are_not_forwarded() {
    for quota in [Quota::AddressRequests, Quota::EndpointRequests] {
        let mut rig = Rig::with(2, bounded(&[(quota, 3)]));
        let mut agent = Agent::online(&mut rig, 0, "a");
        let client = rig.accept(1, Port::Proxy);
        let mut ask = |rig: &mut Rig| {
            rig.receive(client, GET.as_bytes());
            agent.pump(rig);
            if let Some((stream, _)) = agent.called.pop_front() {
                agent.respond(rig, stream, &[], true);
            }
            status(rig, client)
        };
        assert_eq!([(); 5].map(|()| ask(&mut rig)), [200, 200, 200, 429, 429], "{quota:?}");
        rig.pass(Duration::from_millis(340));
        assert_eq!([(); 2].map(|()| ask(&mut rig)), [200, 429], "{quota:?}");
        let requests = rig.workers[1].counters().requests;
        assert_eq!((requests.answered, requests.failed.get(Reason::QuotaExceeded)), (4, 3));
        assert_eq!((refused_by(&rig), told(&rig)), (vec![quota.key(); 3], vec![quota.key()]));
        for _ in 0..30 {
            assert_eq!(ask(&mut rig), 429);
        }
        assert_eq!(refused_by(&rig).len(), 10, "the log of refusals is rate limited");
        assert_eq!(rig.calls(), 0);
    }
}

/// Returns the `refused_by` values in the request log, which name the limit that rejected each
/// request.
fn refused_by(rig: &Rig) -> Vec<&str> {
    let requests = rig.log_events.iter().filter_map(|event| {
        let LogEvent::Request(request) = event else { return None };
        Some(request)
    });
    requests.filter_map(|request| Some(&*request.refused_by.as_ref()?.name)).collect()
}

/// Requests that are never forwarded also cost CPU time, so they count toward the rate limit.
#[test]
fn address_rate_limit_counts_requests_that_are_not_forwarded() {
    let registration = REGISTER.replace("Upgrade: websocket\r\n", "");
    for (request, answered) in [
        ("GET /p HTTP/1.1\r\nHost: x\r\n\r\n", 400),
        ("GET /p HTTP/1.1\r\nHost: x\r\nX-Pico-Endpoint: /\r\n\r\n", 400),
        ("OPTIONS / HTTP/1.1\r\nHost: x\r\nMax-Forwards: 0\r\n\r\n", 200),
        ("GET / HTTP/1.1\r\nHost: x\r\nVia: 1.1 pico\r\nCDN-Loop: pico\r\n\r\n", 400),
        ("nonsense\r\n\r\n", 400),
        (&registration, 426),
        (REGISTER, 101),
    ] {
        let mut rig = Rig::with(1, bounded(&[(Quota::AddressRequests, 3)]));
        let mut ask = || {
            let client = rig.accept(0, Port::Proxy);
            rig.receive(client, request.as_bytes());
            status(&mut rig, client)
        };
        let answers = [(); 5].map(|()| ask());
        assert_eq!(answers, [answered, answered, answered, 429, 429], "{request}");
    }
}

#[test]
fn address_rate_limit_is_shared_between_workers() {
    let mut rig = Rig::with(2, bounded(&[(Quota::AddressRequests, 8)]));
    let clients = [0, 1].map(|worker| rig.accept(worker, Port::Proxy));
    let mut served = 0;
    for at in 0..40 {
        rig.receive(clients[at % 2], GET.as_bytes());
        served += usize::from(status(&mut rig, clients[at % 2]) == 502);
    }
    assert!((8..=12).contains(&served), "{served}");
}

fn resume_first_worker(rig: &mut Rig) {
    rig.deaf.clear();
    for message in std::mem::take(&mut rig.unheard) {
        rig.write_to(Address::Worker(WorkerId(0)), message);
    }
}

/// Sends 30 requests to each worker while the first worker receives no messages, and then delivers
/// those. Returns the number of requests that passed the rate limits.
fn burst(rig: &mut Rig, request: &str) -> usize {
    let workers = rig.workers.len();
    rig.deaf.insert(0);
    let clients: Vec<At> = (0..30 * workers).map(|at| rig.ask(at % workers, request)).collect();
    resume_first_worker(rig);
    clients.into_iter().filter(|at| status(rig, *at) != 429).count()
}

#[test]
fn simultaneous_burst_at_all_workers_shares_one_bucket() {
    for quota in [Quota::AddressRequests, Quota::EndpointRequests] {
        let quotas = Quotas { most: [(quota, 20)].into(), workers: 8 };
        let mut rig = Rig::with(8, |config| config.quotas = quotas);
        let admitted = burst(&mut rig, GET);
        assert!((20..=38).contains(&admitted), "{quota:?}: {admitted}");
        rig.pass(Duration::from_secs(1));
        let later = rig.ask(1, GET);
        assert_eq!(status(&mut rig, later), 502, "{quota:?}");
    }
}

#[test]
fn tenant_rate_limit_counts_a_deferred_request_once_and_spares_other_tenants() {
    let quotas = Quotas { most: [(Quota::EndpointRequests, 250)].into(), workers: 8 };
    let mut rig = managed(Rig::with(8, |config| {
        config.quotas = quotas;
        config.token_ports = vec![Port::Admin];
    }));
    ok(&mut rig, "PUT /tenants/a", r#"{"limits": {"requests": 200}}"#);
    ok(&mut rig, "PUT /tenants/b", r#"{"limits": {"requests": 20}}"#);
    let admitted = burst(&mut rig, &GET.replace("Endpoint: a", "Endpoint: b-web"));
    assert!((20..=38).contains(&admitted), "{admitted}");
    assert!(told(&rig).iter().all(|limit| *limit == "limits.requests"), "{:?}", told(&rig));
    assert_eq!(refused_by(&rig)[0], "limits.requests");
    assert!(burst(&mut rig, &GET.replace("Endpoint: a", "Endpoint: a-web")) >= 200);
}

#[test]
fn request_that_is_aborted_while_it_waits_for_a_rate_limit_is_not_forwarded() {
    for quota in [Quota::AddressRequests, Quota::EndpointRequests] {
        let mut rig = Rig::with(2, bounded(&[(quota, 4)]));
        let mut agent = Agent::online(&mut rig, 1, "a");
        rig.deaf.insert(0);
        let [_, aborted, _] = [(); 3].map(|()| rig.ask(1, GET));
        agent.pump(&mut rig);
        assert_eq!(agent.called.len(), 1, "{quota:?}");
        rig.lose(aborted);
        resume_first_worker(&mut rig);
        agent.pump(&mut rig);
        assert_eq!(agent.called.len(), 2, "{quota:?}");
    }
}

#[test]
fn call_that_times_out_while_it_waits_for_a_rate_limit_is_not_counted() {
    // The response timeout is shorter than the timeout of the wait itself.
    let response_timeout = Duration::from_secs(2);
    let limits = Limits { response_timeout, ..Limits::default() }.into();
    let mut rig = Rig::with(2, |config| {
        bounded(&[(Quota::EndpointRequests, 4)])(config);
        config.limits = limits;
    });
    rig.deaf.insert(0);
    let clients = [(); 5].map(|()| rig.ask(1, GET));
    rig.pass(response_timeout);
    assert_eq!(clients.map(|at| status(&mut rig, at)), [502, 504, 504, 504, 504]);
    resume_first_worker(&mut rig);
    let next = rig.ask(1, GET);
    assert_eq!(status(&mut rig, next), 502);
}

#[test]
fn request_that_is_answered_while_it_waits_for_a_rate_limit_keeps_its_response() {
    let mut rig = Rig::with(2, bounded(&[(Quota::AddressRequests, 2)]));
    rig.deaf.insert(0);
    for worker in [0, 1] {
        rig.ask(worker, GET);
    }
    let client = rig.ask(1, &GET.replace("Host:", "Transfer-Encoding: chunked\r\nHost:"));
    rig.stall(client);
    rig.receive(client, b"not a chunk\r\n");
    resume_first_worker(&mut rig);
    rig.take(client, 10_000);
    assert_eq!((status(&mut rig, client), refused_by(&rig)), (400, vec![]));
}

#[test]
fn number_of_requests_that_wait_for_a_rate_limit_is_bounded() {
    // Each worker admits a quarter of the limit by itself.
    for (most, waiting) in [(8, 8), (5_000, 4_096)] {
        let mut rig = Rig::with(2, bounded(&[(Quota::AddressRequests, most)]));
        rig.deaf.insert(0);
        for _ in 0..most / 4 + waiting {
            let client = rig.ask(1, GET);
            rig.lose(client);
        }
        assert!(told(&rig).is_empty(), "{most}");
        let client = rig.ask(1, GET);
        assert_eq!(status(&mut rig, client), 429, "{most}");
    }
}

#[test]
fn tunnel_quota_refuses_extra_tunnels_until_one_closes() {
    let mut rig = Rig::with(2, bounded(&[(Quota::EndpointTunnels, 2)]));
    let mut first = Agent::online(&mut rig, 0, "a");
    let mut second = Agent::online_at_proxy(&mut rig, 1, "a");
    for port in [Port::Upstream, Port::Proxy] {
        let refused = rig.accept(0, port);
        rig.receive(refused, REGISTER.as_bytes());
        first.pump(&mut rig);
        assert_eq!(rig.text(refused), "", "the node waits for the second tunnel's pong");
        second.pump(&mut rig);
        assert_eq!(status(&mut rig, refused), 429);
        rig.lose(refused);
    }
    let _other = Agent::online(&mut rig, 0, "b");
    rig.lose(first.at);
    let _third = Agent::online(&mut rig, 1, "a");
    assert_eq!(rig.workers[0].counters().refused.get(Reason::QuotaExceeded), 2);
    assert_eq!(told(&rig), [Quota::EndpointTunnels.key()]);
}

/// The agent has lost its network, and its old tunnels have not reached the heartbeat timeout yet.
#[test]
fn unresponsive_tunnels_do_not_count_toward_the_tunnel_quota() {
    for most in [
        &[(Quota::EndpointTunnels, 1)][..],
        &[(Quota::EndpointTunnels, 1), (Quota::AgentConnections, 9)],
    ] {
        let mut rig = Rig::with(2, bounded(most));
        let mut old = Agent::online(&mut rig, 0, "a");
        let new = rig.accept(1, Port::Upstream);
        rig.receive(new, REGISTER.as_bytes());
        assert_eq!(rig.text(new), "");
        rig.pass(Duration::from_secs(1));
        assert_eq!(status(&mut rig, new), 101);
        // The old tunnel was only slow. Once it responds, it counts toward the quota again.
        old.pump(&mut rig);
        rig.lose(new);
        let more = rig.accept(1, Port::Upstream);
        rig.receive(more, REGISTER.as_bytes());
        old.pump(&mut rig);
        assert_eq!(status(&mut rig, more), 429);
        rig.lose(old.at);
        let _next = Agent::online(&mut rig, 0, "a");
    }
}
