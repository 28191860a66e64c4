//! Invariant 26: quotas and rate limits are enforced as specified (`spec/access.md`).

use super::disruptions::earlier;
use super::{Cursor, Violation, connections, ruled};
use crate::actors::tcp::TcpOutcome;
use crate::case::{Role, TcpWay};
use crate::kernel::MachineId;
use crate::rules::Visit;
use crate::run::{Instance, Run};
use crate::sometimes;
use core::time::Duration;
use pico_core::Instant;
use pico_core::internal::forward::Report;
use pico_core::log_event::{LogEvent, Request};
use pico_core::node::Worker;
use pico_core::quotas::Quota;

/// Checks the services' records for excess, the clients' records for needless refusals, and the idle
/// nodes for leaked reservations.
pub(super) fn check(run: &Run) -> Result<(), Violation> {
    if run.case.shape.quotas.is_empty() {
        return Ok(());
    }
    let admitted = admitted(run);
    for node in run.instances.of(Role::Node) {
        for (quota, most) in run.case.shape.quota_limits() {
            run.verdicts.judge();
            check_excess(run, node, &admitted, quota, most)
                .and_then(|()| check_reservations(run, node, quota))
                .map_err(|why| format!("{}, with {} of {most}: {why}", node.name, quota.key()))
                .map_err(|why| Violation::new(run, why).by(node.machines[0]))?;
        }
    }
    let visits = run.visits();
    let Some(visit) = visits.iter().find(|visit| is_needlessly_refused(run, &visits, visit)) else {
        return Ok(());
    };
    let detail = format!("request or connection {} was refused within all quotas", visit.id);
    Err(Violation::new(run, detail).at(visit.decided).seen(format_args!("{visit:?}")))
}

/// A request or TCP connection that has reached a service, and so has passed all limits.
struct Admitted {
    visit: Visit,
    /// The control plane of the entry node.
    entry: MachineId,
    /// The latest time at which the entry node can have admitted the request.
    arrived: Instant,
}

/// Returns the admitted requests and connections, in the order of their arrival. A forwarder can
/// use several entry nodes, so its connections are left out.
fn admitted(run: &Run) -> Vec<Admitted> {
    let requests = Cursor::default().requests(run).into_iter();
    let requests = requests.map(|request| (run.visit(request.record), request.path));
    let connections = connections::all(run).into_iter();
    let connections = connections.map(|it| (run.tcp_visit(it.client), it.path));
    let arrivals = ruled::arrivals(run);
    let mut all = Vec::new();
    for (visit, path) in requests.chain(connections) {
        if let Some((entry, arrived)) = path.entry(run).zip(arrivals.get(&visit.id))
            && !run.forwarders.contains_key(&visit.id)
        {
            all.push(Admitted { visit, entry: entry.machines[0], arrived: *arrived });
        }
    }
    all.sort_by_key(|admitted| admitted.arrived);
    all
}

/// Returns whether a quota counts two visits against the same address, token or endpoint.
fn have_one_owner(run: &Run, quota: Quota, one: &Visit, other: &Visit) -> bool {
    match quota {
        Quota::ClientConnections | Quota::AddressRequests => one.address == other.address,
        Quota::TokenRequests => run.client_of(one.id) == run.client_of(other.id),
        Quota::EndpointRequests => one.endpoint == other.endpoint,
        Quota::AgentConnections
        | Quota::TokenTunnels
        | Quota::TokenEndpoints
        | Quota::EndpointTunnels => false,
    }
}

/// Checks that a node has admitted no more than a quota allows.
fn check_excess(
    run: &Run,
    node: &Instance,
    all: &[Admitted],
    quota: Quota,
    most: u32,
) -> Result<(), String> {
    let shape = &run.case.shape;
    let log = run.world.log_events().iter().filter(|(_, by, _)| node.machines.contains(by));
    let log: Vec<_> = log.map(|(at, _, event)| (*at, event)).collect();
    let has_refused = log.iter().any(
        |(_, event)| matches!(event, LogEvent::Exceeded { quota: key, .. } if *key == quota.key()),
    );
    match quota {
        Quota::AddressRequests | Quota::TokenRequests | Quota::EndpointRequests => {
            sometimes!(RateLimited if has_refused);
            // A rule can admit a request without verifying its token.
            let has_token =
                |visit: &Visit| visit.passes_port && run.requires_tokens() && !shape.has_rules();
            let is_counted = |it: &&Admitted| {
                it.entry == node.machines[0]
                    && (quota != Quota::TokenRequests || has_token(&it.visit))
            };
            check_rate(run, &all.iter().filter(is_counted).collect::<Vec<_>>(), quota, most)
        }
        // An HTTP/2 connection carries concurrent requests, and trusted proxies are exempt.
        Quota::ClientConnections if shape.http2 || shape.proxy_protocol => Ok(()),
        Quota::ClientConnections => {
            sometimes!(ConnectionLimited if has_refused);
            // The log does not distinguish attempts to resume from new connections.
            let is_suspended = |report: &Report| matches!(report, Report::Suspended(..));
            let has_resumed = run.forwarders.values().any(|it| it.reports.iter().any(is_suspended));
            check_concurrency(&log, most + if has_resumed { RESERVE } else { 0 })
        }
        Quota::AgentConnections
        | Quota::TokenTunnels
        | Quota::TokenEndpoints
        | Quota::EndpointTunnels => {
            sometimes!(TunnelLimited if has_refused);
            if has_refused && !shape.limits_tunnels() {
                return Err("an agent was refused".into());
            }
            // A tunnel that answers a ping late is not counted.
            let is_exact = run.is_fault_free() && run.case.link.is_fast();
            if quota == Quota::EndpointTunnels && is_exact {
                check_tunnels(run, node, most)
            } else {
                Ok(())
            }
        }
    }
}

/// Checks the number of an owner's requests that both started and arrived within any period.
fn check_rate(run: &Run, all: &[&Admitted], quota: Quota, most: u32) -> Result<(), String> {
    let workers = run.case.shape.workers;
    let overshoot = if workers > 1 { most / 2 + u32::from(workers) } else { 0 };
    for Admitted { visit: first, .. } in all {
        let later = all.iter().filter(|it| {
            it.visit.began >= first.began && have_one_owner(run, quota, first, &it.visit)
        });
        for (count, last) in (1_u32..).zip(later) {
            let period = last.arrived.since(first.began);
            // The node's clock can run fast.
            if (period + period / 100) * most < SECOND * count.saturating_sub(most + overshoot) {
                return Err(format!(
                    "{count} requests were admitted in {period:?} from {:?}",
                    first.began
                ));
            }
        }
    }
    Ok(())
}

/// Checks the number of requests in flight for each address, each of which has its own connection.
/// Only the node's log shows when the node regarded a connection as closed.
fn check_concurrency(log: &[(Instant, &LogEvent)], most: u32) -> Result<(), String> {
    let mut served = Vec::new();
    for (ended, event) in log {
        if let LogEvent::Request(Request {
            client: Some(client), upstream: Some(_), took, ..
        }) = event
        {
            // The node's clock can run fast.
            served.push((client, earlier(*ended, *took * 99 / 100), *ended));
        }
    }
    for (client, _, at) in &served {
        let count = served
            .iter()
            .filter(|(other, began, ended)| other == client && began < at && at <= ended)
            .count();
        if count > most as usize {
            return Err(format!("{count} connections of one address were served at {at:?}"));
        }
    }
    Ok(())
}

fn check_tunnels(run: &Run, node: &Instance, most: u32) -> Result<(), String> {
    for endpoint in run.work.endpoints.iter() {
        let own =
            || run.tunnels.of(endpoint).filter(|it| node.machines.contains(&it.node_socket.0));
        for at in own().map(|tunnel| tunnel.opened) {
            let count = own().filter(|it| (it.opened..run.closed_at(it)).contains(&at)).count();
            if count > most as usize {
                return Err(format!("{endpoint} had {count} tunnels at {at:?}"));
            }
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
    let by_workers = node.workers().iter().map(|at| run.world.host::<Worker>(*at).reserved(quota));
    let reserved = control_plane.reserved(quota) + by_workers.sum::<u32>();
    let needed = agents.count();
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
        // A custom domain can belong to any endpoint.
        let may_share = quota == Quota::EndpointRequests && visit.visitor.uses_domain;
        let shares = |other: &&Visit| may_share || have_one_owner(run, quota, visit, other);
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

/// The number of connections by which attempts to resume can exceed a quota.
const RESERVE: u32 = 64;
const SECOND: Duration = Duration::from_secs(1);
/// The time within which a node counts a request that its client has already aborted.
const TRANSIT_MAX: Duration = Duration::from_millis(500);
