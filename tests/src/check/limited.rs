//! Invariant 26: quotas and rate limits are enforced as specified (`spec/access.md`).

use super::{Invariant, InvariantChecker, Violation};
use crate::actors::tcp::TcpOutcome;
use crate::case::{Role, TcpWay};
use crate::rules::Visit;
use crate::run::{Instance, Phase, Run};
use crate::sometimes;
use core::time::Duration;
use pico_core::Instant;
use pico_core::internal::forward::Report;
use pico_core::log_event::{LogEvent, Request};
use pico_core::quotas::Quota;
use std::collections::BTreeMap;

/// Checks the nodes' logs for excess, the clients' records for needless refusals, and the idle
/// nodes for leaked reservations.
#[derive(Debug, Default)]
pub(super) struct Checker;

impl InvariantChecker for Checker {
    fn invariant(&self) -> Invariant {
        Invariant {
            number: 26,
            name: "limited",
            description: "quotas and rate limits are not exceeded, refuse nothing that is clearly \
                          within them, and reserve nothing for closed connections",
        }
    }

    fn check(&mut self, run: &Run) -> Result<(), Violation> {
        if run.phase != Phase::Idle || run.case.shape.quotas.is_empty() {
            return Ok(());
        }
        for node in run.instances.of(Role::Node) {
            let log_events =
                run.world.log_events().iter().filter(|(_, by, _)| node.machines.contains(by));
            let log: Vec<_> = log_events.map(|(at, _, event)| (*at, event)).collect();
            for (quota, most) in run.case.shape.quota_limits() {
                run.verdicts.judge();
                check_excess(run, &log, quota, most)
                    .and_then(|()| check_reservations(run, node, quota))
                    .map_err(|why| format!("{}, with {} of {most}: {why}", node.name, quota.key()))
                    .map_err(|why| self.violation(run, why).by(node.machines[0]))?;
            }
        }
        let visits = run.visits();
        let Some(visit) = visits.iter().find(|visit| is_needlessly_refused(run, &visits, visit))
        else {
            return Ok(());
        };
        let detail = format!("request or connection {} was refused within all quotas", visit.id);
        Err(self.violation(run, detail).at(visit.decided).seen(format_args!("{visit:?}")))
    }
}

/// Checks that a node's log shows no more use than a quota allows.
fn check_excess(
    run: &Run,
    log: &[(Instant, &LogEvent)],
    quota: Quota,
    most: u32,
) -> Result<(), String> {
    let is_exceeded = |event: &LogEvent| {
        matches!(event, LogEvent::Exceeded { quota: key, .. }
            if *key == quota.key())
    };
    let has_refused = log.iter().any(|(_, event)| is_exceeded(event));
    match quota {
        Quota::AddressRequests | Quota::TokenRequests | Quota::EndpointRequests => {
            sometimes!(RateLimited if has_refused);
            let workers = run.case.shape.workers;
            admitted(log, quota).values().try_for_each(|all| check_rate(all, most, workers))
        }
        // An HTTP/2 connection carries concurrent requests, and trusted proxies are exempt.
        Quota::ClientConnections if run.case.shape.http2 || run.case.shape.proxy_protocol => Ok(()),
        Quota::ClientConnections => {
            sometimes!(ConnectionLimited if has_refused);
            // The log does not distinguish attempts to resume from new connections.
            let is_suspended = |report: &Report| matches!(report, Report::Suspended(..));
            let suspended =
                run.forwarders.values().filter(|it| it.reports.iter().any(is_suspended));
            let most = most + if suspended.count() > 0 { RESERVE } else { 0 };
            admitted(log, quota).values().try_for_each(|all| check_concurrency(all, most))
        }
        Quota::AgentConnections
        | Quota::TokenTunnels
        | Quota::TokenEndpoints
        | Quota::EndpointTunnels => {
            sometimes!(TunnelLimited if has_refused);
            if has_refused && !run.case.shape.limits_tunnels() {
                return Err("an agent was refused".into());
            }
            // A tunnel that answers a ping late is not counted.
            let is_exact = run.is_fault_free() && run.case.link.is_fast();
            if quota == Quota::EndpointTunnels && is_exact {
                check_tunnels(log, most)
            } else {
                Ok(())
            }
        }
    }
}

/// Returns the requests that passed all limits, each with the time at which it ended, by the owner
/// that a quota counts them against and in the order of their first responses.
fn admitted<'a>(
    log: &[(Instant, &'a LogEvent)],
    quota: Quota,
) -> BTreeMap<String, Vec<(Instant, &'a Request)>> {
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for (at, event) in log {
        let LogEvent::Request(request @ Request { client: Some(client), upstream: Some(_), .. }) =
            event
        else {
            continue;
        };
        let owner = if quota == Quota::TokenRequests {
            request.subject.clone()
        } else if quota == Quota::EndpointRequests {
            Some(request.endpoint.clone())
        } else {
            Some(client.to_string())
        };
        if let Some(owner) = owner {
            all.entry(owner).or_default().push((*at, request));
        }
    }
    for requests in all.values_mut() {
        requests.sort_by_key(answered);
    }
    all
}

/// Checks the number of requests that both started and were answered within any period.
fn check_rate(all: &[(Instant, &Request)], most: u32, workers: u16) -> Result<(), String> {
    let overshoot = if workers > 1 { most / 2 + u32::from(workers) } else { 0 };
    let started = |(ended, request): &(Instant, &Request)| before(*ended, fast(request.took));
    for from in all.iter().map(started) {
        for (count, last) in (1_u32..).zip(all.iter().filter(|it| started(it) >= from)) {
            let period = answered(last).since(from);
            if fast(period) * most < SECOND * count.saturating_sub(most + overshoot) {
                return Err(format!("{count} requests were admitted in {period:?} from {from:?}"));
            }
        }
    }
    Ok(())
}

/// Checks the number of requests in flight, each of which has a connection of its own.
fn check_concurrency(all: &[(Instant, &Request)], most: u32) -> Result<(), String> {
    for (at, _) in all {
        let is_open = |(ended, request): &&(Instant, &Request)| {
            before(*ended, slow(request.took)) < *at && at <= ended
        };
        let count = all.iter().filter(is_open).count();
        if count > most as usize {
            return Err(format!("{count} connections of one address were served at {at:?}"));
        }
    }
    Ok(())
}

fn check_tunnels(log: &[(Instant, &LogEvent)], most: u32) -> Result<(), String> {
    let mut open = BTreeMap::<&str, u32>::new();
    for (at, event) in log {
        if let LogEvent::Registered { endpoint, .. } | LogEvent::RegisteredBy { endpoint, .. } =
            event
        {
            let count = open.entry(endpoint).and_modify(|count| *count += 1).or_insert(1);
            if *count > most {
                return Err(format!("{endpoint} had {count} tunnels at {at:?}"));
            }
        } else if let LogEvent::Unregistered { endpoint, .. } = event {
            open.entry(endpoint).and_modify(|count| *count = count.saturating_sub(1));
        }
    }
    Ok(())
}

/// Checks that an idle node has reserved no more of a quota than its agents' connections need.
fn check_reservations(run: &Run, node: &Instance, quota: Quota) -> Result<(), String> {
    let Some(control_plane) = run.node(node).filter(|_| node.is_alive()) else { return Ok(()) };
    let peers = node.workers().iter().flat_map(|worker| {
        run.world.conns(*worker).into_iter().filter_map(|conn| run.peer(*worker, conn))
    });
    let agents = peers.filter(|peer| peer.role == Role::Agent && quota != Quota::ClientConnections);
    let (reserved, needed) = (control_plane.reserved(quota), agents.count());
    if reserved as usize > needed {
        return Err(format!("{reserved} units are reserved for {needed} connections"));
    }
    Ok(())
}

/// Returns whether a quota refused a visit although the visits of all clients cannot have reached
/// any limit. A fault can deliver a request long after its client has left, so the visits during
/// faults are not judged.
fn is_needlessly_refused(run: &Run, all: &[Visit], visit: &Visit) -> bool {
    let is_late = visit.id >= run.case.load.requests;
    if !is_over_quota(run, visit) || !(run.is_fault_free() || is_late) {
        return false;
    }
    !run.case.shape.quota_limits().any(|(quota, most)| {
        let shares = |other: &&Visit| match quota {
            Quota::ClientConnections | Quota::AddressRequests => other.address == visit.address,
            Quota::TokenRequests => run.client_of(other.id) == run.client_of(visit.id),
            Quota::EndpointRequests => {
                other.endpoint == visit.endpoint || visit.visitor.uses_domain
            }
            Quota::AgentConnections
            | Quota::TokenTunnels
            | Quota::TokenEndpoints
            | Quota::EndpointTunnels => false,
        };
        let earlier: Vec<_> =
            all.iter().filter(shares).filter(|it| it.began <= visit.decided).collect();
        if quota == Quota::ClientConnections {
            return earlier.len() > most as usize;
        }
        // Several workers can report up to a quarter of a bucket late.
        let bucket = if run.case.shape.workers > 1 { SECOND * 3 / 4 } else { SECOND };
        let latest = |visit: &Visit| visit.decided + TRANSIT_MAX;
        earlier.iter().map(|it| latest(it).min(visit.began)).any(|from| {
            let count = earlier.iter().filter(|it| latest(it) >= from).count();
            SECOND * u32::try_from(count).unwrap_or(u32::MAX)
                > (bucket + visit.began.since(from)) * most
        })
    })
}

/// Returns whether a quota has refused a visit. A direct connection is only reset, so all other
/// causes must be ruled out.
fn is_over_quota(run: &Run, visit: &Visit) -> bool {
    if !visit.way.is_some_and(TcpWay::is_direct) {
        return visit.refusal == Some(429);
    }
    let mut records = run.tcp_peers(Role::Client).flat_map(|(_, client)| client.records());
    let plan = run.tcp_plans().of(visit.id);
    run.is_fault_free()
        && !run.has_short_warm_up()
        && !plan.service.resets
        && records.any(|record| record.id == visit.id && record.outcome == TcpOutcome::Refused)
        && run.rules_in_force(visit, visit.decided).iter().all(|rule| rule.denial(visit).is_none())
}

/// Returns the latest time at which a request can have been admitted.
fn answered((ended, request): &(Instant, &Request)) -> Instant {
    before(*ended, slow(request.took.saturating_sub(request.first.unwrap_or(request.took))))
}

fn before(at: Instant, span: Duration) -> Instant {
    Instant::ZERO + at.since(Instant::ZERO).saturating_sub(span)
}

/// Lengthens a duration by more than a node's clock can drift.
fn fast(span: Duration) -> Duration {
    span + span / 100
}

/// Shortens a duration by more than a node's clock can drift.
fn slow(span: Duration) -> Duration {
    span * 99 / 100
}

/// The number of connections by which attempts to resume can exceed a quota.
const RESERVE: u32 = 64;
const SECOND: Duration = Duration::from_secs(1);
/// The time within which a node counts a request that its client has already aborted.
const TRANSIT_MAX: Duration = Duration::from_millis(500);
