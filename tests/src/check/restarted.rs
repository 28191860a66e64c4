//! Invariant 44: a single server restarts with a short pause, and a cluster holds requests after
//! an outage of all nodes.
//!
//! Invariant 11 requires that the requests from before the pause complete.

use super::disruptions::{earlier, slow_link};
use super::requests::FinishedRequest;
use super::routes::UNDISTURBED;
use super::{Cursor, Excuse, Violation, connections, disruptions};
use crate::actors::Outcome;
use crate::case::Role;
use crate::kernel::NEVER;
use crate::run::{Exit, Instance, Phase, Run};
use core::ops::Range;
use core::time::Duration;
use pico_core::{Instant, Reason};

/// Checks when the last node closes its ports and exits, and the first requests of its successor.
#[derive(Debug, Default)]
pub(super) struct Checker {
    new: Cursor,
    transfers: Vec<Transfer>,
}

/// A request or TCP connection for which a server may wait, as its client and service have seen it.
#[derive(Debug)]
struct Transfer {
    period: Range<Instant>,
    /// The latest time at which the server can have received it.
    received: Instant,
}

impl Checker {
    pub(super) fn check(&mut self, run: &Run) -> Result<(), Violation> {
        if run.case.shape.gossip_only {
            return Ok(());
        }
        for request in self.new.requests(run) {
            self.transfers.push(Transfer::of_request(run, &request));
            if run.case.shape.nodes > 1 {
                check_cluster(run, &request)?;
            } else if let Some(stop) = preceding_stop(run, &request)
                && run.verdicts.judge_unless(hold_excuse(run, &request, stop))
                && request.has_failed(run)
            {
                return Err(request.violation(run));
            }
        }
        if run.phase != Phase::Over {
            return Ok(());
        }
        self.transfers.extend(other_transfers(run));
        run.instances.of(Role::Node).try_for_each(|node| self.check_shutdown(run, node))
    }

    fn check_shutdown(&self, run: &Run, node: &Instance) -> Result<(), Violation> {
        // Each worker of a cluster's node has its own drain delay.
        let first_closed = run.ports_closed_at(node);
        let closed = run.world.proxy_port_closures(node.workers()).max().unwrap_or(NEVER);
        let (Some(stop), Some(alone), Some(exit)) = (
            node.stop_requested,
            run.views.last_since(node),
            node.ended.filter(|at| closed <= *at),
        ) else {
            return Ok(());
        };
        if !run.verdicts.judge_unless(fault_excuse(run, alone..exit)) {
            return Ok(());
        }
        let delay = drain_delay(run);
        let is_long =
            |it: &&Transfer| it.period.end.since(it.period.start) + MARGIN > SHORT_REQUEST;
        let long = self.transfers.iter().filter(is_long).filter(|it| it.period.start < closed);
        let calm = long.fold(alone + delay.end, |calm, it| calm.max(it.period.end + SHORT_REQUEST));
        // The server cannot know that a request which has only just arrived will be long. While
        // a node has a peer, it closes its ports whatever is in flight.
        let is_recent =
            |it: &&Transfer| closed < alone || closed < it.received + SHORT_REQUEST + MARGIN;
        let recent = self.transfers.iter().filter(is_recent).filter(|it| it.period.start < exit);
        let idle = recent.fold(closed.max(alone), |idle, it| idle.max(it.period.end));
        let what = if first_closed + MARGIN < stop + delay.start {
            "closed its ports before the end of its drain delay"
        } else if closed > calm + SHORT_REQUEST * 2 + MARGIN {
            "kept running although no long request was in flight"
        } else if exit > idle + SHORT_REQUEST && !self.has_lingering_client(closed, exit) {
            "kept running with closed ports"
        } else {
            return Ok(());
        };
        let times = format_args!("stop: {stop:?}, ports closed: {closed:?}, exit: {exit:?}");
        Err(Violation::new(run, format!("{} {what}", node.name)).seen(times).at(closed))
    }

    /// Returns whether the server can have waited for a client to read the end of a response.
    fn has_lingering_client(&self, closed: Instant, exit: Instant) -> bool {
        let linger = pico_core::Limits::default().linger_timeout;
        exit <= closed + linger + MARGIN
            && self.transfers.iter().any(|it| it.period.start < closed && closed < it.period.end)
    }
}

impl Transfer {
    fn of_request(run: &Run, request: &FinishedRequest<'_>) -> Self {
        let record = request.record;
        let end = record.head.filter(|_| record.status == Some(101)).unwrap_or(record.ended);
        let arrival = super::arrivals(run, record.id).map(|it| it.began).max();
        Self { period: record.began..end, received: arrival.unwrap_or(end) }
    }
}

/// Checks that no node refuses a request at once while it must wait for the endpoint's agent.
fn check_cluster(run: &Run, request: &FinishedRequest<'_>) -> Result<(), Violation> {
    let record = request.record;
    let is_refused = record.ended < record.began + SHORT_REQUEST
        && matches!(&record.outcome, Outcome::Error { code, .. }
            if code == Reason::NoUpstream.codes().code);
    if let Some(outage) = preceding_outage(run, request)
        && run.verdicts.is_violation(is_refused, outage_excuse(run, request, outage))
    {
        return Err(request.violation(run));
    }
    Ok(())
}

/// Returns the TCP connections of the load, the visits of sites, and the requests of browsers.
fn other_transfers(run: &Run) -> Vec<Transfer> {
    let mut all = Vec::new();
    for connection in connections::all(run) {
        let period = connection.path.began..connection.path.ended;
        // A TCP connection can turn into a bulk transfer at any time.
        all.push(Transfer { received: period.end, period });
    }
    for visit in run.site_visits() {
        let end = visit.answered.filter(|_| visit.visit.kind.is_session()).or(visit.ended);
        let end = end.unwrap_or(run.world.now());
        all.push(Transfer { period: visit.began..end, received: visit.answered.unwrap_or(end) });
    }
    // Each request of a browser has its own connection, also if the browser gives up.
    let history = run.world.net().history();
    for socket in run.browsers.iter().flat_map(|browsers| history.sockets_of(*browsers)) {
        let connection = &history[history.index_of(socket).expect("the socket has a connection")];
        let end = connection.first_closed().min(run.world.now());
        all.push(Transfer { period: connection.dialed..end, received: end });
    }
    all
}

/// Returns whether a draining node can have become the last one by a time.
pub(super) fn may_be_last(run: &Run, node: &Instance, by: Instant) -> bool {
    let exit = node.ended.unwrap_or(by).min(by);
    let drain = node.stop_requested.unwrap_or(exit)..exit;
    let stays =
        |other: &Instance| other.stopped_at() > exit && run.views.lists(node, other, &drain);
    !run.instances.of(Role::Node).any(stays)
}

/// Returns the shortest and the longest drain delay.
fn drain_delay(run: &Run) -> Range<Duration> {
    let shape = &run.case.shape;
    let delay = shape.drain_delay.0;
    if !shape.is_drain_delay_set() {
        SHORT_REQUEST..SHORT_REQUEST
    } else if delay.is_zero() {
        delay..delay
    } else {
        delay..delay.max(shape.grace_period.0 / 2)
    }
}

/// Returns when the previous process was stopped, if the request is among the first of a server
/// that has restarted with its history, and its endpoint was online.
fn preceding_stop(run: &Run, request: &FinishedRequest<'_>) -> Option<Instant> {
    let shape = &run.case.shape;
    let record = request.record;
    let nodes = run.instances.of(Role::Node);
    let node = nodes.filter(|node| node.started < record.began).last()?;
    let previous = run.instances.of(Role::Node).find(|it| it.number + 1 == node.number)?;
    let stop = previous.stop_requested?;
    let before = earlier(stop, UNDISTURBED);
    let is_prompt =
        previous.exit == Some(Exit::Drained) && node.started <= previous.ended? + DOWNTIME_MAX;
    let is_early = record.began < node.started + DOWNTIME_MAX
        && node.stop_requested.is_none_or(|next| record.ended < next);
    let can_hold = shape.disk && shape.history && !shape.balancer && !node.foreign;
    let was_online = request.path.destination.has_route(run, previous, &(before..before));
    (is_prompt && is_early && can_hold && was_online).then_some(stop)
}

/// Returns why a request may fail although the server had restarted promptly after `stop`.
fn hold_excuse(run: &Run, request: &FinishedRequest<'_>, stop: Instant) -> Option<Excuse> {
    let shape = &run.case.shape;
    request
        .planned_failure(run)
        .or_else(|| request.own_excuse(run))
        .or_else(|| agent_excuse(run, request, stop))
        .or(Excuse::Starting.when(!shape.accept_every.0.is_zero()))
        .or_else(|| fault_excuse(run, stop..request.record.ended))
}

/// Returns when all nodes died, if that was the run's only fault, the request is among the first of
/// a node that has become ready since, and its endpoint was online in the stored history.
fn preceding_outage(run: &Run, request: &FinishedRequest<'_>) -> Option<Instant> {
    let shape = &run.case.shape;
    let record = request.record;
    // A node tells an outage from a restart by comparing the wall clocks of several nodes.
    if !shape.disk || !shape.history || !shape.clock_skew.0.is_zero() || run.case.faults.len() != 1
    {
        return None;
    }
    let node = request.path.entry(run)?;
    let ready = run.views.ready_at(node)?;
    let outage = run.instances.of(Role::Node).next()?.ended?;
    let mut previous = run.instances.of(Role::Node).filter(|it| it.number == 0);
    let is_total = previous.all(|it| it.ended == Some(outage) && it.stop_requested.is_none());
    let is_prompt = node.number == 1 && !node.foreign && node.started <= outage + DOWNTIME_MAX;
    let is_early = ready < record.began && record.began < ready + DOWNTIME_MAX;
    let was_online = || request.path.destination.was_reachable(run, earlier(outage, STORAGE_DELAY));
    (is_total && is_prompt && is_early && was_online()).then_some(outage)
}

/// Returns why a node may refuse a request soon after the `outage` of all nodes.
fn outage_excuse(run: &Run, request: &FinishedRequest<'_>, outage: Instant) -> Option<Excuse> {
    request
        .planned_failure(run)
        .or_else(|| agent_excuse(run, request, outage))
        .or(slow_link(run, outage))
}

/// Returns what can have kept the agents of a request's endpoint from returning after `since`.
fn agent_excuse(run: &Run, request: &FinishedRequest<'_>, since: Instant) -> Option<Excuse> {
    let destination = &request.path.destination;
    let period = since..request.path.decided;
    Excuse::Unserved
        .when(!destination.has_all_replicas(run, &period))
        .or_else(|| destination.outage(run, period).refusal_by_quota())
}

fn fault_excuse(run: &Run, period: Range<Instant>) -> Option<Excuse> {
    let tolerated = [Excuse::Starting, Excuse::Converging];
    disruptions::among_except(run, |_| true, period.clone(), &tolerated)
        .or(slow_link(run, period.start))
}

/// The duration of the requests that may delay the exit after the ports have closed.
const SHORT_REQUEST: Duration = Duration::from_secs(1);
/// The longest downtime after which an agent's backoff certainly ends while requests are held.
const DOWNTIME_MAX: Duration = Duration::from_secs(5);
/// The time within which a new tunnel is in the stored history of all nodes.
const STORAGE_DELAY: Duration = Duration::from_secs(10);
/// The allowance for round trips, clock drift and the intervals of the server's checks.
const MARGIN: Duration = Duration::from_millis(300);
