//! Invariant 48: after the faults have healed, the list of problems has only what is still wrong.

use super::connections::{self, FinishedConnection};
use super::disruptions::{among_except, earlier, period_of};
use super::history::connected_agents;
use super::problems::{Entry, ProblemList};
use super::{Excuse, Violation, gossipers};
use crate::case::{Chance, Role};
use crate::run::{Instance, Run};
use core::ops::Range;
use core::time::Duration;
use pico_core::Instant;

/// Checks the lists of the idle period, and the earlier ones for TCP and UDP traffic that works.
pub(super) fn check(run: &Run) -> Result<(), Violation> {
    let Some((early, end)) = run.idle_problems_at() else {
        return Ok(());
    };
    let connections = connections::all(run);
    for list in ProblemList::all(run) {
        let at = list.query.began;
        let minute = earlier(at, LAST_MINUTE)..list.query.ended.unwrap_or(at);
        let is_over = |entry: &Entry<'_>| {
            let is_raw = ["tcp", "udp"].contains(&entry.protocol);
            at >= early || is_raw && has_worked(run, entry.name, &connections, &minute)
        };
        let mut due =
            list.entries().filter(|it| at >= end || STATES.contains(&it.kind) && is_over(it));
        let stale = due.find(|entry| !still_holds(run, entry));
        let excuse = Excuse::NoSeed.when(!gossipers::is_one_cluster(run));
        // An event that a node has dated minutes ahead seems recent for that much longer.
        let is_misdated = (5 * 60..3_600).contains(&run.clock_error().as_secs());
        let excuse = excuse.or(Excuse::WrongDate.when(is_misdated));
        if run.verdicts.judge_unless(excuse)
            && let Some(Entry { kind, name, .. }) = stale
        {
            let detail = format!("{} still has {kind} for {name}", list.describe());
            return Err(Violation::new(run, detail).seen(format_args!("{:?}", list.query)));
        }
    }
    Ok(())
}

/// Returns whether a period had no fault, and an endpoint was online and lost no tunnel or
/// connection in it.
fn has_worked(
    run: &Run,
    endpoint: &str,
    connections: &[FinishedConnection<'_>],
    period: &Range<Instant>,
) -> bool {
    let overlaps = |other: Range<Instant>| other.start < period.end && period.start <= other.end;
    let mut own = connections.iter().filter(|it| it.path.destination.endpoint == endpoint);
    let tunnels = || run.tunnels.of(endpoint).map(|tunnel| (tunnel.opened, run.closed_at(tunnel)));
    run.case.link.loss == Chance::NEVER
        && !run.case.faults.iter().any(|fault| overlaps(period_of(&run.case, fault)))
        && among_except(run, |_| true, period.clone(), &[]).is_none()
        && tunnels().any(|(opened, closed)| opened <= period.start && period.end <= closed)
        && !tunnels().any(|(_, closed)| period.contains(&closed))
        && !own.any(|it| it.path.overlaps(period) && it.has_failed(run))
}

/// Returns whether the simulation still has the condition that an entry reports.
fn still_holds(run: &Run, entry: &Entry<'_>) -> bool {
    let shape = &run.case.shape;
    let nodes = gossipers::running(run);
    let is_vacant = |node: &Instance| nodes.iter().all(|other| other.member != node.member);
    let mut all = run.instances.of(Role::Node);
    match entry.kind {
        "node_dead" => all.any(|node| node.name == entry.name && is_vacant(node)),
        "seed_silent" | "not_joined" | "rules_missing" => all.any(is_vacant),
        "offline" if entry.resource == "endpoint" && !shape.init => connected_agents(run)
            .iter()
            .all(|(agent, _)| run.endpoint_of(agent.member) != entry.name),
        // Agents beyond a limit on tunnels keep trying.
        "limit_reached" => {
            shape.tenants || shape.init || shape.quotas.keys().any(|key| key.ends_with("tunnels"))
        }
        // Only an operator can settle the conflict of a partition.
        "port_contested" => shape.public_ports || shape.init,
        // These follow from the current clocks and rules alone.
        "clock_skew" | "blocked" => true,
        // Only the first agent of a private endpoint is private, so its replicas are outranked.
        "open_standby" if has_private_agent(run, entry.name) => true,
        // These describe the settings and agents that the users of sites have chosen.
        "offline" | "access_differs" | "open_standby" | "rule_overridden" | "rule_gap"
        | "plain_names_shared" => shape.init || shape.tenants,
        _ => false,
    }
}

/// Returns whether a private agent of the endpoint is connected.
fn has_private_agent(run: &Run, endpoint: &str) -> bool {
    connected_agents(run).iter().any(|(agent, _)| {
        run.case.shape.is_private(agent.member.at) && run.endpoint_of(agent.member) == endpoint
    })
}

/// The problems that describe the present state of an endpoint.
const STATES: [&str; 4] = ["failing", "slow", "unhealthy", "degraded"];
/// A minute, and the time in which the workers' reports reach the responding node.
const LAST_MINUTE: Duration = Duration::from_secs(65);
