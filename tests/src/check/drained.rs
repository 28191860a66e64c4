//! Invariant 11: graceful shutdown loses no requests.

use super::{Cursor, Excuse, Invariant, InvariantChecker, Violation};
use crate::actors::{Client, Outcome, Record};
use crate::case::{Fault, Kind, Role};
use crate::explain::describe;
use crate::run::{Instance, Run};
use core::time::Duration;

/// Checks that no request is lost in runs whose only faults are graceful shutdowns and certificate
/// renewals.
#[derive(Debug, Default)]
pub(super) struct Checker {
    new: Cursor,
}

impl InvariantChecker for Checker {
    fn invariant(&self) -> Invariant {
        Invariant {
            number: 11,
            name: "drained",
            description: "a graceful shutdown or rolling restart loses no request: started requests \
                       complete, and so do all others if another upstream is available",
        }
    }

    fn check(&mut self, run: &Run) -> Result<(), Violation> {
        let graceful = |fault: &Fault| {
            matches!(fault, Fault::Stop { who, .. }
                if who.starts_with("agent") || who.starts_with("node"))
                || matches!(fault, Fault::Renewal { .. } | Fault::Overload { .. })
        };
        let graceful = run.case.faults.iter().all(graceful) && run.case.link.loss.millionths() == 0;
        if !graceful || run.case.faults.is_empty() {
            return Ok(());
        }
        for instance in run.instances.of(Role::Client) {
            let machine = instance.machines[0];
            for record in self.new.of(machine, run.world.host::<Client>(machine).records()) {
                if lost(run, record) {
                    let plan = run.work.plan(record.id);
                    let violation = self.violation(run, describe::verdict(record, &plan));
                    let violation = violation.seen(format_args!("{record:?}, planned as {plan:?}"));
                    return Err(violation.of_request(record.id).at(record.ended).by(machine));
                }
            }
        }
        Ok(())
    }
}

/// Returns whether a request failed although it should have succeeded.
fn lost(run: &Run, record: &Record) -> bool {
    let plan = run.work.plan(record.id);
    let unwanted = [Kind::ClientAborts, Kind::Unauthorized];
    if plan.is_failed() || plan.is_half_closed() || unwanted.iter().any(|kind| plan.is(*kind)) {
        return false;
    }
    let served = upstream_available(run, record, plan.endpoint);
    let is_draining = |instance: &Instance| {
        instance.stop_requested.is_some_and(|stop| stop <= record.ended)
            && instance.ran_within(record.began, record.ended)
    };
    if run.instances.of(Role::Node).chain(run.instances.of(Role::Agent)).any(is_draining) {
        run.verdicts.judge_unless(Excuse::AnyFault.when(!served));
    }
    match &record.outcome {
        Outcome::Complete { .. } | Outcome::Aborted => false,
        Outcome::Broken { begun: true, .. } | Outcome::Silence | Outcome::Wrong(_) => true,
        // An idle connection may be closed at any time. A client that reuses it at that moment is
        // expected to retry on another connection.
        Outcome::Broken { begun: false, reused } => served && !reused,
        Outcome::Error { .. } | Outcome::Unreachable => {
            served && !run.may_refuse(&run.visit(record))
        }
    }
}

/// Returns whether a node, and an agent for the request's endpoint, were available for the whole
/// request. A node that is shutting down counts as available during its drain delay, in which it
/// still accepts requests.
fn upstream_available(run: &Run, record: &Record, endpoint: usize) -> bool {
    let throughout = |instance: &Instance| {
        let settled = instance.started + SETTLED <= record.began;
        let stays = instance.stop_requested.is_none_or(|stop| stop > record.ended);
        settled && stays && instance.ended.is_none_or(|ended| ended > record.ended)
    };
    let mut nodes = run
        .instances
        .of(Role::Node)
        .filter(|instance| run.case.shape.takes_agents(instance.member));
    let node =
        nodes.any(|instance| throughout(instance) || within_drain_delay(run, instance, record));
    let mut agents = run.instances.of(Role::Agent);
    let agent = agents.any(|instance| {
        instance.member.at % run.case.shape.endpoints == endpoint && throughout(instance)
    });
    node && agent && !run.has_short_warm_up()
}

/// Returns whether a node that was shutting down still had to serve the request: the request
/// started before the drain delay ended, and finished within the grace period. Always `false`
/// behind a load balancer, which avoids a draining node.
fn within_drain_delay(run: &Run, instance: &Instance, record: &Record) -> bool {
    let shape = &run.case.shape;
    let settled = instance.started + SETTLED <= record.began;
    let meant = instance.stop_requested.is_some_and(|stop| {
        let delay = stop + shape.drain_delay.0;
        record.began + REACH <= delay && record.ended < delay + shape.grace_period.0
    });
    settled && meant && !shape.balancer && run.case.shape.nodes == 1
}

/// The maximum time for a request to reach a node in the absence of faults.
const REACH: Duration = Duration::from_secs(2);
/// The time that an agent may need after startup to register, including reconnect backoff.
const SETTLED: Duration = Duration::from_secs(30);
