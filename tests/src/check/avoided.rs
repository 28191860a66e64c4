//! Invariant 43: a silent agent or link stops getting calls while a healthy route exists.

use super::disruptions::{earlier, period_of, select};
use super::routes::{Destination, UNDISTURBED};
use super::{Cursor, Excuse, Violation, connections};
use crate::case::{Case, Chance, Fault, Member, Role, Traffic};
use crate::run::{Run, Tunnel};
use core::ops::Range;
use core::time::Duration;
use pico_core::Instant;
use pico_core::log_event::{EjectionCause, LogEvent};
use std::collections::BTreeMap;

/// Hosts that do not receive each other's packets for a while, without any error.
#[derive(Debug)]
struct Silence {
    period: Range<Instant>,
    /// The host that is frozen or cut off.
    host: Member,
    /// The hosts that it cannot reach.
    others: Vec<Member>,
}

/// An HTTP request, a TCP connection or a UDP flow.
#[derive(Debug)]
struct Call {
    id: u64,
    endpoint: usize,
    entry: Option<Member>,
    began: Instant,
    is_lost: bool,
}

/// Checks the requests and connections in runs whose only fault is one silence.
///
/// The checker sees only what clients and services see. A call that a silent peer has swallowed
/// either fails, or reaches a service after a timeout.
pub(super) fn check(run: &Run) -> Result<(), Violation> {
    let Some(silence) = Silence::of(&run.case) else { return Ok(()) };
    let mut calls = requests(run);
    calls.extend(streams(run));
    calls.retain(|call| {
        silence.period.start <= call.began && call.began + DELAY_MAX < silence.period.end
    });
    calls.sort_by_key(|call| call.began);
    let mut first_losses = BTreeMap::new();
    for call in calls {
        if !run.verdicts.judge_unless(excuse(run, &silence, &call)) || !call.is_lost {
            continue;
        }
        // Nodes share what they know about agents, but each node has its own links.
        let observer = call.entry.filter(|_| silence.host.role == Role::Node);
        let first = *first_losses.entry((call.endpoint, observer)).or_insert(call.began);
        if call.began > first + AVOIDANCE {
            let detail = format!(
                "call {} failed or hung, although it began {:.1?} after the first call that \
                     the silence of {} had swallowed",
                call.id,
                call.began.since(first),
                silence.host.name(),
            );
            let violation = Violation::new(run, detail).at(call.began);
            return Err(violation.seen(format_args!("{call:?}, {silence:?}")));
        }
    }
    Ok(())
}

/// Returns why a call may be lost, or `None` if it has a route that the silence does not affect.
fn excuse(run: &Run, silence: &Silence, call: &Call) -> Option<Excuse> {
    let destination = Destination::of_load(run, call.endpoint);
    let before = earlier(silence.period.start, UNDISTURBED);
    if !destination.was_reachable(run, before) {
        return Some(Excuse::Starting);
    }
    // A silent upstream is preferred to one that has responded with many errors in a row.
    let ejects = |(at, _, event): &(Instant, _, LogEvent)| {
        matches!(event, LogEvent::UpstreamEjected { cause: EjectionCause::Errors, .. })
            && (before..call.began + DELAY_MAX).contains(at)
    };
    if call.is_lost && run.world.log_events().iter().any(ejects) {
        return Some(Excuse::SickService);
    }
    let reaches = |node| match call.entry {
        Some(entry) => !silence.separates(entry, node) && !silence.is_frozen(entry),
        None => silence.host.role != Role::Node,
    };
    let is_healthy = |tunnel: &Tunnel| {
        let node = run.node_of(tunnel).member;
        reaches(node) && !silence.separates(tunnel.agent, node)
    };
    let mut tunnels = destination.agents(run).flat_map(|agent| run.open_tunnels(agent, before));
    Excuse::Network.when(!tunnels.any(is_healthy))
}

impl Silence {
    /// Returns the silence of one agent, one node or one pair of nodes, if nothing else in the case
    /// can delay or refuse a call.
    fn of(case: &Case) -> Option<Self> {
        let [fault] = &case.faults[..] else { return None };
        let shape = &case.shape;
        let is_calm = case.link.loss == Chance::NEVER
            && case.link.rate == 0
            && shape.quotas.is_empty()
            && !(1..=case.load.requests).contains(&shape.shortcut_requests.into())
            && !shape.init
            && !shape.balancer
            && !shape.gossip_only;
        let (hosts, others) = if let Fault::Cut { from, to, only, flaps: None, .. } = fault
            && *only != Traffic::Datagrams
        {
            (select(case, from), select(case, to))
        } else if let Fault::Pause { who, .. } | Fault::PowerLoss { who, .. } = fault {
            (select(case, who), shape.hosts())
        } else {
            return None;
        };
        let [host] = hosts[..] else { return None };
        let is_cut = matches!(fault, Fault::Cut { .. });
        let are_nodes = others.iter().all(|other| other.role == Role::Node);
        let applies = if host.role == Role::Node && is_cut {
            are_nodes && others.len() == 1
        } else if host.role == Role::Node {
            // Clients would wait for their own connections to a node without power.
            matches!(fault, Fault::Pause { .. })
        } else {
            host.role == Role::Agent && (are_nodes || !is_cut)
        };
        let period = period_of(case, fault);
        (is_calm && applies).then_some(Self { period, host, others })
    }

    fn separates(&self, one: Member, other: Member) -> bool {
        let cuts = |from, to| from == self.host && self.others.contains(&to);
        one != other && (cuts(one, other) || cuts(other, one))
    }

    fn is_frozen(&self, host: Member) -> bool {
        host == self.host && self.others.iter().any(|other| other.role == Role::Client)
    }
}

/// Returns the plain HTTP requests that the first node of their client has received.
fn requests(run: &Run) -> Vec<Call> {
    let mut calls = Vec::new();
    for request in Cursor::default().requests(run) {
        let record = request.record;
        if run.is_plain(record)
            && record.tried.is_empty()
            && !run.has_access_changed(&run.visit(record), record.ended)
        {
            let waited = record.head.unwrap_or(record.ended).since(record.began);
            calls.push(Call {
                id: record.id,
                endpoint: request.plan.endpoint,
                entry: request.path.entry(run).map(|node| node.member),
                began: record.began,
                is_lost: request.has_failed(run) || waited > request.plan.think + DELAY_MAX,
            });
        }
    }
    calls
}

/// Returns the TCP connections and UDP flows that neither of their ends resets.
fn streams(run: &Run) -> Vec<Call> {
    let mut calls = Vec::new();
    for connection in connections::all(run) {
        let client = connection.client;
        if connection.own_excuse(run).is_none() {
            calls.push(Call {
                id: client.id,
                endpoint: run.tcp_plans().of(client.id).endpoint,
                entry: connection.path.pinned,
                began: client.began,
                is_lost: match connection.service {
                    Some((_, service)) => service.began.since(client.began) > DELAY_MAX,
                    None => connection.has_failed(run),
                },
            });
        }
    }
    calls
}

/// The time in which new calls must stop going to a silent peer.
const AVOIDANCE: Duration = Duration::from_secs(2);
/// The longest delay of a call that no silent peer has swallowed. It includes an attempt to open a
/// new link, which times out after 1 s.
const DELAY_MAX: Duration = Duration::from_millis(2_500);
