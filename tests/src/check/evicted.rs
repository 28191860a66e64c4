//! Invariant 41: a full table of UDP flows evicts in the order that
//! `core/src/protocols/udp/eviction.rs` describes.

use super::Violation;
use crate::kernel::{FlowDecision, ObservedFlow, SMALL_FLOW_TABLE};
use crate::run::Run;
use crate::sometimes;
use core::time::Duration;
use pico_core::Instant;

/// Checks each eviction and refusal against the datagrams that the simulator has seen.
pub(super) fn check(checked: &mut usize, run: &Run) -> Result<(), Violation> {
    let decisions = run.world.flow_decisions();
    for (machine, decision) in &decisions[*checked..] {
        run.verdicts.judge();
        if let Some(mistake) = find_mistake(decision) {
            let ObservedFlow { client, port, .. } = decision.newcomer;
            let detail = format!("for a datagram from {client} to {port}, the node {mistake}");
            let violation = Violation::new(run, detail).by(*machine).at(decision.at);
            return Err(violation.seen(format_args!("{decision:#?}")));
        }
        let evicted = decision.evicted.as_ref();
        sometimes!(IdleFlowEvicted if evicted.is_some_and(|flow| flow.is_assured));
        sometimes!(OtherTenantsFlowEvicted
            if evicted.is_some_and(|flow| flow.tenant != decision.newcomer.tenant));
    }
    *checked = decisions.len();
    Ok(())
}

fn find_mistake(decision: &FlowDecision) -> Option<&'static str> {
    let FlowDecision { at, newcomer, flows, evicted } = decision;
    let count_of = |tenant: &str| flows.iter().filter(|flow| flow.tenant == tenant).count();
    let is_idle = |flow: &ObservedFlow| idle_from(flow) <= *at;
    let mut idle = flows.iter().filter(|flow| is_idle(flow));
    let free = SMALL_FLOW_TABLE + SMALL_FLOW_TABLE / 8 - flows.len();
    if count_of(&newcomer.tenant) < 8 * free {
        return Some("evicted or refused a flow below its limit");
    }
    let Some(evicted) = evicted else {
        return idle.next().map(|_| "refused the flow although another was idle");
    };
    let alike = flows.iter().filter(|flow| {
        (flow.is_answered, flow.is_assured) == (evicted.is_answered, evicted.is_assured)
    });
    let is_part_of_flood = !evicted.is_assured && 4 * alike.clone().count() >= flows.len();
    let unanswered = flows.iter().filter(|flow| !flow.is_answered).count();
    let has_unanswered_candidate =
        4 * unanswered >= flows.len() || idle.clone().any(|flow| !flow.is_answered);
    let mut rivals = alike.chain(idle.clone().filter(|_| evicted.is_assured));
    if !is_idle(evicted) && !is_part_of_flood {
        Some("evicted an active flow")
    } else if evicted.is_answered && has_unanswered_candidate {
        Some("evicted an answered flow before an unanswered one")
    } else if evicted.is_answered
        && idle.any(|flow| count_of(&flow.tenant) > count_of(&evicted.tenant))
    {
        Some("spared an idle flow of a larger tenant")
    } else if rivals
        .any(|flow| flow.tenant == evicted.tenant && idle_from(flow) < idle_from(evicted))
    {
        Some("spared a flow that had been idle for longer")
    } else {
        None
    }
}

/// Returns when a flow has been silent for twice as long as it had lasted, within 1 s to 30 s.
fn idle_from(flow: &ObservedFlow) -> Instant {
    let lasted = flow.last_datagram.since(flow.opened);
    flow.last_datagram + (2 * lasted).clamp(Duration::from_secs(1), Duration::from_secs(30))
}
