//! Invariant 6: every request gets a response or a clean error. Invariants 11 and 19 require the
//! same of some requests, and so name the cause of a failure.

use super::requests::FinishedRequest;
use super::{Cursor, Violation};
use crate::actors::Outcome;
use crate::case::Kind;
use crate::run::{Phase, Run};
use pico_core::Reason;
use std::collections::BTreeMap;

/// Checks that every request finishes exactly once, with an outcome that the faults permit.
#[derive(Debug, Default)]
pub(super) struct Checker {
    new: Cursor,
    ended: BTreeMap<u64, u32>,
}

impl Checker {
    pub(super) fn check(&mut self, run: &Run) -> Result<(), Violation> {
        for request in self.new.requests(run) {
            *self.ended.entry(request.record.id).or_default() += 1;
            let excuse = request.excuse(run);
            let has_failed = request.has_failed(run);
            run.verdicts.count_request(
                has_failed,
                excuse,
                run.is_before_heal(request.record.began),
            );
            if run.verdicts.is_violation(has_failed, excuse) || !is_clean(run, &request) {
                return Err(request.violation(run));
            }
        }
        // A gossip-only run has no requests.
        if !matches!(run.phase, Phase::Idle | Phase::Over) || run.case.shape.gossip_only {
            return Ok(());
        }
        let load = &run.work.load;
        match load.ids(false).chain(load.ids(true)).find(|id| self.ended.get(id) != Some(&1)) {
            Some(id) => {
                let times = self.ended.get(&id).copied().unwrap_or_default();
                Err(Violation::new(run, format!("finished {times} times instead of once"))
                    .of_request(id))
            }
            None => Ok(()),
        }
    }
}

/// Checks the requests that overlap the shutdown of a node, or of an agent of their endpoint.
pub(super) fn during_shutdown(new: &mut Cursor, run: &Run) -> Result<(), Violation> {
    check_some(new, run, |request| request.path.draining(run).next().is_some())
}

/// Checks the requests for endpoints of which a service is down.
pub(super) fn during_dead_service(new: &mut Cursor, run: &Run) -> Result<(), Violation> {
    check_some(new, run, |FinishedRequest { path, .. }| {
        path.destination.has_dead_service(run, &(path.began..path.decided))
    })
}

/// Checks the new requests that `selects` accepts.
pub(super) fn check_some(
    new: &mut Cursor,
    run: &Run,
    selects: impl Fn(&FinishedRequest<'_>) -> bool,
) -> Result<(), Violation> {
    for request in new.requests(run).iter().filter(|request| selects(request)) {
        if run.verdicts.is_violation(request.has_failed(run), request.excuse(run)) {
            return Err(request.violation(run));
        }
    }
    Ok(())
}

/// Returns whether a request has ended in a way that is permitted even for a request that may fail.
fn is_clean(run: &Run, request: &FinishedRequest<'_>) -> bool {
    let FinishedRequest { machine, record, plan, path } = request;
    let is_disrupted = || path.excuse(run, request.failure(run)).is_some();
    let is_accepted = || run.world.net().history().other_end((*machine, record.conn)).is_some();
    match &record.outcome {
        Outcome::Complete { .. } => true,
        Outcome::Error { status: 503, code } if code == crate::actors::SICK => is_disrupted(),
        Outcome::Error { status, code } => is_defined_error(*status, code),
        // The response may have started at the node even if the client received no headers.
        Outcome::Broken { begun, .. } => {
            *begun
                || super::arrivals(run, record.id).next().is_some()
                || record.behind.is_some()
                || plan.is_half_closed()
                || request.has_lost_close_race(run)
                || is_disrupted()
        }
        Outcome::Unreachable => is_disrupted(),
        // An HTTP/2 client keeps reconnecting to a load balancer without nodes.
        Outcome::Silence if record.to.is_none() => is_disrupted(),
        // The host has died during the TCP handshake, so no process has ever had the connection.
        Outcome::Silence if !is_accepted() && is_disrupted() => true,
        // A client can time out only if Pico had no way to notify it.
        Outcome::Silence => {
            let mut conns = record.tried.iter().chain([&record.conn]);
            conns.any(|conn| run.was_hit(*machine, *conn))
                || plan.is(Kind::Upgrade) && lost_service(run, record.id)
        }
        Outcome::Aborted => plan.is(Kind::ClientAborts),
        Outcome::Wrong(_) => false,
    }
}

/// Returns whether a request's service became unreachable while the agent was sending. An upgraded
/// connection has no timeout, so only TCP ends it, after retransmitting for 15 minutes.
fn lost_service(run: &Run, id: u64) -> bool {
    super::services(run).any(|(machine, service)| {
        let mut own = service.arrivals().iter().filter(|it| it.id == id);
        own.any(|it| run.world.net().leaves_peer_retransmitting(machine, it.conn))
    })
}

/// Returns whether Pico defines an error with this status and code.
fn is_defined_error(status: u16, code: &str) -> bool {
    let fits = |reason: &Reason| {
        let error = reason.codes();
        error.status == status && (error.code == code || code.is_empty())
    };
    Reason::ALL.iter().any(fits)
}
