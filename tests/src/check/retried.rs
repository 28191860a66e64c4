//! Invariant 19: a request that no service has seen fails over.

use super::{Cursor, Invariant, InvariantChecker, Violation};
use crate::actors::{Client, Outcome, Record};
use crate::case::{Fault, Member, Role};
use crate::explain::describe;
use crate::run::Run;
use pico_core::Limits;

/// Checks that no request is refused for an unreachable service while another service is up.
#[derive(Debug, Default)]
pub(super) struct Checker {
    new: Cursor,
}

impl InvariantChecker for Checker {
    fn invariant(&self) -> Invariant {
        Invariant {
            number: 19,
            name: "retried",
            description: "a request that no service has seen fails over to a service that is up, \
                       whatever its size and route",
        }
    }

    fn check(&mut self, run: &Run) -> Result<(), Violation> {
        if !only_services_fail(run) {
            return Ok(());
        }
        for instance in run.instances.of(Role::Client) {
            let machine = instance.machines[0];
            for record in self.new.of(machine, run.world.host::<Client>(machine).records()) {
                let endpoint = run.work.plan(record.id).endpoint;
                if !run.case.faults.is_empty() && can_fail_over(run, endpoint, record) {
                    run.verdicts.judge();
                }
                let Outcome::Error { code, .. } = &record.outcome else { continue };
                let plan = run.work.plan(record.id);
                if code == "service_unreachable"
                    && can_fail_over(run, plan.endpoint, record)
                    && !super::reached_service(run, record.id)
                {
                    let (length, verdict) = (plan.request.len, describe::verdict(record, &plan));
                    let detail = format!("had a body of {length} bytes and {verdict}");
                    let violation = self.violation(run, detail).of_request(record.id);
                    let violation = violation.seen(format_args!("{record:?}, planned as {plan:?}"));
                    return Err(violation.at(record.ended).by(machine));
                }
            }
        }
        Ok(())
    }
}

/// Returns whether every node can reach every agent throughout the run, so that a failed request
/// cannot be attributed to anything but a service.
fn only_services_fail(run: &Run) -> bool {
    let (shape, hosts) = (&run.case.shape, run.case.shape.hosts());
    let others = || hosts.iter().filter(|host| host.role != Role::Service);
    let is_service = |who: &str| !others().any(|host| shape.selects(who, *host));
    let is_crash = |fault: &Fault| matches!(fault, Fault::Crash { who, .. } if is_service(who));
    run.case.faults.iter().all(is_crash)
        && run.case.link.loss.millionths() == 0
        && run.case.load.greedy_endpoints == 0
        && shape.window_bytes <= Limits::default().replay_bytes
        && !run.has_short_warm_up()
}

/// Returns whether a service of the endpoint was up for the whole request, and the tunnels to the
/// other services are too few to use up the request's retries.
fn can_fail_over(run: &Run, endpoint: usize, record: &Record) -> bool {
    let shape = &run.case.shape;
    let is_up = |at: &usize| {
        let member = Member { role: Role::Service, at: *at };
        let mut instances =
            run.instances.of(Role::Service).filter(|instance| instance.member == member);
        instances.any(|instance| {
            instance.started < record.began && instance.ended.is_none_or(|at| at > record.ended)
        })
    };
    let services = (0..shape.agents).filter(|at| at % shape.endpoints == endpoint);
    let (up, down): (Vec<_>, Vec<_>) = services.partition(is_up);
    // An agent opens one extra tunnel while its others carry large bodies.
    !up.is_empty() && down.len() * (shape.tunnels + 1) <= REFUSALS_MAX
}

/// The number of refusals after which a node still retries a call (`spec/errors.md`).
const REFUSALS_MAX: usize = 3;
