//! Invariant 15: status API queries get a timely and truthful response.

use super::disruptions::{Effect, TRANSIT, earlier};
use super::{Excuse, Violation, cluster_queries, disruptions};
use crate::actors::{Answer, Operator, Query};
use crate::case::{Member, Role};
use crate::kernel::MachineId;
use crate::run::{Instance, Phase, Run};
use core::time::Duration;
use pico_core::{Instant, Limits, Reason};
use std::collections::BTreeSet;

/// Checks the outcomes of the operator's status API queries.
pub(super) fn check(checked: &mut BTreeSet<usize>, run: &Run) -> Result<(), Violation> {
    let Some(operator) = run.instances.of(Role::Operator).next() else { return Ok(()) };
    let machine = operator.machines[0];
    let queries = run.world.host::<Operator>(machine).queries();
    for (index, query) in queries.iter().enumerate() {
        if let Some(ended) = query.ended
            && checked.insert(index)
            && let Err(detail) = check_query(run, machine, query)
        {
            let violation = Violation::new(run, detail).seen(format_args!("{query:?}"));
            return Err(violation.at(ended).by(machine));
        }
    }
    let open = queries.len() - checked.len();
    if run.phase == Phase::Idle && open > 0 {
        return Err(Violation::new(run, format!("{open} status queries never finished")));
    }
    Ok(())
}

fn check_query(run: &Run, machine: MachineId, query: &Query) -> Result<(), String> {
    if !is_permitted(run, machine, query) {
        return Err(verdict(query));
    }
    if !matches!(query.answer, Answer::Said(200, _)) || query.body.is_null() {
        return Ok(());
    }
    let checked = cluster_queries::check(run, query, calm(run, query.began));
    checked.map_err(|why| format!("{}, and the response {why}", verdict(query)))
}

/// Returns whether the outcome of a query is permitted in this run.
fn is_permitted(run: &Run, machine: MachineId, query: &Query) -> bool {
    let ended = query.ended.unwrap_or(query.began);
    let calm = calm(run, query.began);
    let hit = run.world.net().was_hit(machine, query.conn);
    // A node that dies cannot respond, and a paused node responds late.
    let asked = Member { role: Role::Node, at: query.to };
    let mut instances = run.instances.of(Role::Node).filter(|instance| instance.member == asked);
    let gone = !instances.any(|node| node.started <= query.began && node.serves_until(ended));
    let excused = hit || gone || was_frozen(run, asked, query.began, ended);
    run.verdicts.judge_unless(Excuse::Converging.when(!calm));
    match &query.answer {
        Answer::Open | Answer::Wrong(_) => false,
        Answer::Said(200, _) => is_timely(query, ended) || excused,
        Answer::Said(status, code) => {
            let fits = is_defined_error(*status, code, query);
            fits && (is_timely(query, ended) || excused)
                && (!calm || is_expected_error(*status, query, run))
        }
        Answer::Unreachable | Answer::Broken => excused || !calm,
        Answer::Silence => excused || query.connected.is_none(),
    }
}

/// Describes a query and its outcome.
fn verdict(query: &Query) -> String {
    let Query { to, method, path, began, ended, answer, .. } = query;
    let took = ended.unwrap_or(*began).since(*began);
    let how = match answer {
        Answer::Open => "is still in progress".into(),
        Answer::Said(status, code) => {
            format!("was answered {}", format!("{status} {code}").trim_end())
        }
        Answer::Unreachable => "could not connect".into(),
        Answer::Broken => "got a truncated response".into(),
        Answer::Silence => "timed out".into(),
        Answer::Wrong(why) => format!("got an incorrect response: {why}"),
    };
    format!("{method} {path} at node-{to} {how}, after {took:.1?}")
}

/// Returns whether the response arrived within the applicable status timeouts plus the network
/// delay.
fn is_timely(query: &Query, ended: Instant) -> bool {
    let limits = Limits::default();
    // A cluster-wide query can take two rounds, and a change of the revocations waits for the disk.
    let waits = query.about.is_some() || query.method != http::Method::GET;
    let rounds = if query.is_cluster_wide() { 2 } else { u32::from(waits) };
    let remote = limits.status_remote_timeout * rounds;
    let began = query.connected.unwrap_or(query.began);
    query.head.unwrap_or(ended).since(began) <= limits.status_timeout + remote + NETWORK_DELAY
}

/// Returns whether Pico defines an error with this status and code, or the response is a 503 from
/// `/ready`.
fn is_defined_error(status: u16, code: &str, query: &Query) -> bool {
    let errors = Reason::ALL.iter().map(|reason| reason.codes());
    let mut fits = errors.filter(|error| error.status == status && error.code == code);
    fits.next().is_some() || (status == 503 && query.path.starts_with("/ready"))
}

/// Returns whether an error is the correct response to the query.
fn is_expected_error(status: u16, query: &Query, run: &Run) -> bool {
    let nobody = query.about == Some(run.case.shape.nodes);
    // The queried node may be shutting down, may have started only during the query, or may have
    // restarted under a different name.
    let there = |instance: &Instance| {
        instance.stop_requested.is_none()
            && instance.started <= query.began
            && query.path.ends_with(&format!("node={}", instance.name))
    };
    let gone = query.about.is_some_and(|at| {
        !run.instances.current(Member { role: Role::Node, at }).is_some_and(there)
    });
    // A node that cannot reach any join address may not know the named node.
    let alone = query.about.is_some() && !run.can_be_joined();
    let endpoint = status == 404 && query.path.contains("/endpoints/");
    let history = status == 501 && !run.case.shape.history;
    nobody || gone || alone || endpoint || history
}

/// Returns whether, at time `at`, all faults have ended and the cluster has had time to converge.
fn calm(run: &Run, at: Instant) -> bool {
    let healed = Instant::ZERO + run.case.heal.0 + super::gossipers::bound(run);
    // A node's shutdown can outlast `heal`, and the node then restarts later.
    let is_changing = disruptions::all(run).iter().any(|change| {
        change.effect == Effect::Transition
            && change.is_on_host(|host| host.role == Role::Node, &(earlier(at, TRANSIT)..at))
    });
    at >= healed && run.phase < Phase::Stopping && !is_changing
}

/// Returns whether a node was paused or slow in a period.
fn was_frozen(run: &Run, node: Member, from: Instant, until: Instant) -> bool {
    disruptions::all(run).iter().any(|fault| {
        fault.excuse == Excuse::Frozen
            && fault.is_among(|host| host == node)
            && fault.overlaps(from, until)
    })
}

/// The allowance for network delay: a few round trips on the slowest link.
const NETWORK_DELAY: Duration = Duration::from_secs(3);
