//! Invariant 30: a connection through `pico forward` survives the faults of nodes and networks.
//! Invariant 20 checks its bytes, under all faults.

use super::connections::{self, FinishedConnection};
use super::disruptions::{self, Disruption, Effect};
use super::path::Path;
use super::{Excuse, Violation, gossipers};
use crate::actors::tcp::TcpOutcome;
use crate::case::{Member, Role};
use crate::run::Run;
use pico_core::internal::forward::Failure;
use pico_core::internal::resume::DEFAULT_SUSPENSION_TIMEOUT;

/// Checks the forwarded connections when the run has come to rest.
pub(super) fn check(run: &Run) -> Result<(), Violation> {
    for connection in connections::all(run) {
        let Some((service, record)) = connection.service else { continue };
        let Some(forwarding) = run.forwarders.get(&record.id) else { continue };
        let is_clean = record.outcome == TcpOutcome::Complete
            && forwarding.outcome().is_some_and(|outcome| outcome.failure.is_none());
        let what = if forwarding.outcome().is_some() && forwarding.budget.growth_bytes() > 0 {
            "still holds buffers"
        } else if run.verdicts.is_violation(!is_clean, excuse(run, &connection, service)) {
            "was not resumed"
        } else {
            continue;
        };
        let violation = Violation::new(run, format!("TCP connection {} {what}", record.id));
        return Err(violation.seen(format_args!("{connection:?}, {:?}", forwarding.reports)));
    }
    Ok(())
}

/// Returns why resumption may fail to save a connection to `service`.
fn excuse(run: &Run, connection: &FinishedConnection<'_>, service: Member) -> Option<Excuse> {
    let Path { client, began, ended, .. } = connection.path;
    let shape = &run.case.shape;
    let agent = Member { role: Role::Agent, at: service.at };
    // These faults can end the agent, a local socket or a token.
    let is_fatal = |fault: &Disruption| {
        let ends_host = |host| {
            matches!(fault.excuse, Excuse::Crash | Excuse::InvalidToken)
                && [agent, service].contains(&host)
        };
        let is_local = |one, other| [(client, client), (agent, service)].contains(&(one, other));
        fault.effect == Effect::Breaks
            && fault.overlaps(began, ended)
            && fault.affects(ends_host, is_local)
    };
    let is_stopping = connection.path.draining(run).any(|instance| instance.member == agent);
    // An agent has only a short time to return after another one has started.
    let failure =
        run.forwarders[&connection.client.id].outcome().and_then(|outcome| outcome.failure.clone());
    let is_replaced = run.instances.of(Role::Agent).count() > shape.agents
        && failure == Some(Failure::NotResumed(Box::new(Failure::AgentReplaced)));
    let is_outranked =
        shape.is_private(service.at % shape.endpoints) && !shape.is_private(service.at);
    let has_node = run.instances.alive().any(|node| shape.takes_agents(node.member));
    let is_too_long = |fault: &Disruption| {
        fault.until.since(fault.from) >= DEFAULT_SUSPENSION_TIMEOUT * 3 / 4
            && fault.overlaps(began, ended)
            && fault.is_among(|host| {
                matches!(host.role, Role::Node | Role::Balancer)
                    || [client, agent, service].contains(&host)
            })
    };
    let faults = disruptions::all(run);
    connection
        .own_excuse(run)
        .or(faults
            .iter()
            .find(|fault| is_fatal(fault) || is_too_long(fault))
            .map(|fault| fault.excuse))
        .or(disruptions::wrong_date(run, began, ended))
        .or(Excuse::Unserved.when(is_stopping || is_replaced || is_outranked || !has_node))
        .or_else(|| connection.path.destination.outage(run, began..ended).refusal_by_quota())
        .or(Excuse::NoSeed.when(!gossipers::is_one_cluster(run)))
}
