//! Invariant 6: every request gets a response or a clean error.

use super::{Cursor, Excuse, Invariant, InvariantChecker, Violation};
use crate::actors::{Client, Outcome, Plan, Record};
use crate::case::{Chance, Kind, Role};
use crate::explain::describe;
use crate::run::{Instance, Phase, Run};
use pico_core::{Instant, Reason};
use std::collections::{BTreeMap, BTreeSet};

/// Checks that every request finishes exactly once, with an outcome that the faults permit.
#[derive(Debug, Default)]
pub(super) struct Checker {
    new: Cursor,
    ended: BTreeMap<u64, u32>,
    /// The requests that are allowed to fail because of their own client or service, or because of
    /// an earlier request on the same connection.
    excused: BTreeSet<u64>,
}

impl InvariantChecker for Checker {
    fn invariant(&self) -> Invariant {
        Invariant {
            number: 6,
            name: "answered",
            description: "each request gets exactly one complete response or one clean error before \
                       its deadline, and a complete response once all faults have healed",
        }
    }

    fn check(&mut self, run: &Run) -> Result<(), Violation> {
        for instance in run.instances.of(Role::Client) {
            let machine = instance.machines[0];
            for record in self.new.of(machine, run.world.host::<Client>(machine).records()) {
                *self.ended.entry(record.id).or_default() += 1;
                let before = record.behind.is_some_and(|id| self.excused.contains(&id));
                if before || fails(&run.work.plan(record.id)) {
                    self.excused.insert(record.id);
                }
                self.check_outcome(run, instance, record)?;
                // This request's failure may have closed the connection, so requests pipelined
                // after it are also allowed to fail.
                if !matches!(record.outcome, Outcome::Complete { .. }) {
                    self.excused.insert(record.id);
                }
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
                Err(self
                    .violation(run, format!("finished {times} times instead of once"))
                    .of_request(id))
            }
            None => Ok(()),
        }
    }
}

impl Checker {
    /// Checks that the outcome of a request is permitted in this run.
    fn check_outcome(
        &self,
        run: &Run,
        instance: &Instance,
        record: &Record,
    ) -> Result<(), Violation> {
        let plan = run.work.plan(record.id);
        let machine = instance.machines[0];
        let hit = run.world.net().was_hit(machine, record.conn)
            || record.tried.iter().any(|conn| run.world.net().was_hit(machine, *conn));
        let late = record.id >= run.case.load.requests;
        let excused = self.excused.contains(&record.id);
        let disrupted = (!run.is_fault_free() || run.has_short_warm_up())
            && (!late || !reachable(run, plan.endpoint));
        let may_fail = disrupted || excused;
        let excuse = Excuse::PlannedFailure
            .when(excused && !plan.is_half_closed() || plan.is(Kind::ClientAborts))
            .or(Excuse::Unserved.when(!is_served(run, plan.endpoint, record.began, record.ended)))
            .or(Excuse::AnyFault.when(may_fail));
        run.verdicts.judge_unless(excuse);
        run.verdicts.count_request(excuse, !late);
        let permitted = match &record.outcome {
            Outcome::Complete { .. } => true,
            Outcome::Error { status: 503, code } if code == crate::actors::SICK => disrupted,
            Outcome::Error { status, code } => {
                is_defined_error(*status, code) && (may_fail || run.may_refuse(&run.visit(record)))
            }
            // The response may have started at the node even if the client received no headers.
            Outcome::Broken { begun, .. } => {
                disrupted
                    || (excused
                        && (*begun
                            || super::reached_service(run, record.id)
                            || record.behind.is_some()))
            }
            Outcome::Unreachable => {
                !run.is_fault_free() && (!late || !reachable(run, plan.endpoint))
            }
            // A client can time out without any response: the load balancer has no timeouts of its
            // own, and a machine without power sends nothing.
            Outcome::Silence => {
                let gone =
                    |instance: &Instance| instance.ended.is_some_and(|ended| ended >= record.began);
                let silent = run.case.shape.balancer || run.instances.of(Role::Node).any(gone);
                (hit || silent || plan.is(Kind::Upgrade) && lost_service(run, record.id))
                    && disrupted
            }
            Outcome::Aborted => plan.is(Kind::ClientAborts),
            Outcome::Wrong(_) => false,
        };
        if permitted {
            return Ok(());
        }
        let violation = self.violation(run, describe::verdict(record, &plan)).of_request(record.id);
        let violation = violation.seen(format_args!("{record:?}, planned as {plan:?}"));
        Err(violation.at(record.ended).by(machine))
    }
}

/// Returns whether a request may fail because of its client, its service or its token. A
/// half-closed connection may be dropped if the response is slow.
fn fails(plan: &Plan) -> bool {
    plan.is_failed() || plan.is_half_closed() || plan.is(Kind::Unauthorized)
}

/// Returns whether a request's service became unreachable while the agent was sending. An upgraded
/// connection has no timeout, so only TCP ends it, after retransmitting for 15 minutes.
fn lost_service(run: &Run, id: u64) -> bool {
    super::services(run).any(|(machine, service)| {
        let mut own = service.arrivals().iter().filter(|it| it.id == id);
        own.any(|it| run.world.net().leaves_peer_retransmitting(machine, it.conn))
    })
}

/// Returns whether a node, an agent and a service for the endpoint are running and the network has
/// no packet loss.
pub(super) fn reachable(run: &Run, endpoint: usize) -> bool {
    let any = |role| run.instances.alive().any(|instance| instance.member.role == role);
    let front = !run.case.shape.balancer || any(Role::Balancer);
    let endpoints = run.case.shape.endpoints;
    let owner = crate::case::Member { role: Role::Agent, at: endpoint };
    let has_standby = run.case.shape.is_private(endpoint) && run.instances.current(owner).is_some();
    let serves = |instance: &Instance| {
        let service = crate::case::Member { role: Role::Service, at: instance.member.at };
        instance.member.role == Role::Agent
            && instance.member.at % endpoints == endpoint
            && (!has_standby || instance.member == owner)
            && run.instances.current(service).is_some()
    };
    let surely = run.case.link.loss == Chance::NEVER;
    let has_node = run.instances.alive().any(|it| run.case.shape.takes_agents(it.member));
    surely && front && has_node && run.instances.alive().any(serves)
}

/// Returns whether a node, and an agent of the endpoint with its service, ran for a whole period.
pub(super) fn is_served(run: &Run, endpoint: usize, from: Instant, until: Instant) -> bool {
    let running = |role| {
        run.instances.of(role).filter(move |instance| {
            instance.started <= from && instance.ended.is_none_or(|ended| ended > until)
        })
    };
    let serves = |agent: &Instance| {
        agent.member.at % run.case.shape.endpoints == endpoint
            && running(Role::Service).any(|service| service.member.at == agent.member.at)
    };
    running(Role::Node).next().is_some() && running(Role::Agent).any(serves)
}

/// Returns whether Pico defines an error with this status and code.
fn is_defined_error(status: u16, code: &str) -> bool {
    let fits = |reason: &Reason| {
        let error = reason.codes();
        error.status == status && (error.code == code || code.is_empty())
    };
    Reason::ALL.iter().any(fits)
}
