//! What the invariants require of the HTTP requests of the load.

use super::dependencies::{Dependencies, replicas_of};
use super::{Cursor, Excuse, InvariantChecker, Violation};
use crate::actors::{Client, Outcome, Plan, Record};
use crate::case::{Kind, Role};
use crate::explain::describe;
use crate::kernel::MachineId;
use crate::run::Run;
use pico_core::{Instant, Limits};
use std::rc::Rc;

/// A request that has ended.
pub(super) struct FinishedRequest<'a> {
    pub(super) machine: MachineId,
    pub(super) record: &'a Record,
    pub(super) plan: Rc<Plan>,
    pub(super) dependencies: Dependencies,
}

impl Cursor {
    /// Returns the requests that have ended since the last call.
    pub(super) fn requests<'a>(&mut self, run: &'a Run) -> Vec<FinishedRequest<'a>> {
        let mut requests = Vec::new();
        for client in run.instances.of(Role::Client) {
            let machine = client.machines[0];
            for record in self.of(machine, run.world.host::<Client>(machine).records()) {
                let plan = run.work.plan(record.id);
                let dependencies = Dependencies {
                    client: client.member,
                    entry: run.peer(machine, record.conn),
                    endpoint: run.work.endpoint(&plan).into(),
                    replicas: replicas_of(run, plan.endpoint),
                    began: record.began,
                    answered: delivery(run, record),
                    ended: record.ended,
                };
                requests.push(FinishedRequest { machine, record, plan, dependencies });
            }
        }
        requests
    }
}

/// Returns when a request last needed a process that accepts new requests.
fn delivery(run: &Run, record: &Record) -> Instant {
    let latest = record.head.unwrap_or(record.ended);
    // The search is expensive, and matters only for a failure.
    if matches!(record.outcome, Outcome::Complete { .. }) {
        return latest;
    }
    let arrivals = super::services(run).flat_map(|(_, service)| service.arrivals());
    let own = arrivals.filter(|arrival| arrival.id == record.id);
    own.map(|arrival| arrival.began).max().unwrap_or(latest)
}

impl FinishedRequest<'_> {
    /// Returns whether the request got neither its response nor a refusal that a rule requires.
    pub(super) fn has_failed(&self, run: &Run) -> bool {
        match self.record.outcome {
            Outcome::Complete { .. } | Outcome::Aborted => false,
            Outcome::Error { .. } => !run.may_be_denied(&run.visit(self.record)),
            Outcome::Broken { .. }
            | Outcome::Unreachable
            | Outcome::Silence
            | Outcome::Wrong(_) => true,
        }
    }

    /// Returns why the request may fail, or `None` if it must succeed.
    pub(super) fn excuse(&self, run: &Run) -> Option<Excuse> {
        self.planned_failure(run)
            .or_else(|| self.dependencies.excuse(run))
            .or_else(|| self.own_excuse(run))
    }

    pub(super) fn planned_failure(&self, run: &Run) -> Option<Excuse> {
        let Self { record, plan, .. } = self;
        let is_planned =
            plan.is_failed() || plan.is(Kind::Unauthorized) || record.outcome == Outcome::Aborted;
        Excuse::PlannedFailure.when(is_planned || self.follows_failure(run))
    }

    /// Returns why the request may fail although all hosts that it depends on are available.
    pub(super) fn own_excuse(&self, run: &Run) -> Option<Excuse> {
        let Self { record, plan, dependencies, .. } = self;
        let visit = run.visit(record);
        let is_slow = record.ended.since(record.began) >= Limits::default().half_close_timeout;
        Excuse::HalfClosed
            .when(plan.is_half_closed() && is_slow)
            .or(Excuse::CloseRace.when(self.has_lost_close_race(run)))
            .or(Excuse::Network.when(self.has_dead_connection(run)))
            .or(Excuse::Quota.when(run.may_be_over_quota(&visit)))
            .or_else(|| super::budgeted::excuse(run, self))
            .or(Excuse::AccessChanged.when(run.has_access_changed(&visit, record.ended)))
            .or_else(|| dependencies.single_server_exit(run).filter(|_| record.status == Some(101)))
    }

    /// Returns whether the request has timed out on a connection that a fault has blackholed or
    /// stalled permanently. A request can join such a connection long after the fault.
    pub(super) fn has_dead_connection(&self, run: &Run) -> bool {
        let mut conns = self.record.tried.iter().chain([&self.record.conn]);
        matches!(self.record.outcome, Outcome::Unreachable | Outcome::Silence)
            && conns.any(|conn| run.world.net().was_silenced(self.machine, *conn))
    }

    /// Returns whether a draining node has closed a connection that was idle or not yet accepted.
    pub(super) fn has_lost_close_race(&self, run: &Run) -> bool {
        let Outcome::Broken { begun: false, reused } = self.record.outcome else { return false };
        (reused || self.dependencies.entry.is_none())
            && self.dependencies.draining(run).any(|instance| instance.member.role == Role::Node)
    }

    /// Returns why the request may be delayed by more than a second.
    pub(super) fn delay_excuse(&self, run: &Run) -> Option<Excuse> {
        let is_slow = !run.case.link.is_fast() || run.has_loss(self.record.began);
        Excuse::SlowLink.when(is_slow).or_else(|| self.dependencies.delay_excuse(run))
    }

    /// Reports the request's outcome as a violation of a checker's invariant.
    pub(super) fn violation(&self, checker: &impl InvariantChecker, run: &Run) -> Violation {
        let Self { record, plan, dependencies, .. } = self;
        let violation = checker.violation(run, describe::verdict(record, plan));
        let violation =
            violation.seen(format_args!("{record:?}, {dependencies:?}, planned as {plan:?}"));
        violation.of_request(record.id).at(record.ended).by(self.machine)
    }

    /// Returns whether the request was pipelined after one that failed, which can close the
    /// connection.
    fn follows_failure(&self, run: &Run) -> bool {
        let Some(id) = self.record.behind else { return false };
        let records = run.world.host::<Client>(self.machine).records();
        let earlier = records.iter().rfind(|record| record.id == id);
        matches!(self.record.outcome, Outcome::Broken { .. } | Outcome::Silence)
            && earlier.is_some_and(|record| !matches!(record.outcome, Outcome::Complete { .. }))
    }
}
