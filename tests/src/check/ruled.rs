//! Invariant 25: the endpoint rules decide which requests reach a service.

use super::path::Path;
use super::{Violation, connections, disruptions};
use crate::case::Role;
use crate::rules::{Denial, Visit};
use crate::run::Run;
use crate::sometimes;
use pico_core::Instant;
use std::collections::BTreeMap;

/// Compares the result of each request and TCP connection with the rules that were in force.
pub(super) fn check(run: &Run) -> Result<(), Violation> {
    let shape = &run.case.shape;
    if !shape.has_rules() && !shape.tcp {
        return Ok(());
    }
    check_private(run).map_err(|detail| Violation::new(run, detail))?;
    let arrivals = arrivals(run);
    for visit in run.visits() {
        run.verdicts.judge();
        if let Err(detail) = judge(run, &visit, arrivals.get(&visit.id).copied()) {
            let rules = run.rules_in_force(&visit, visit.decided);
            let violation = Violation::new(run, detail).seen(format_args!("{visit:?}, {rules:?}"));
            let request = Some(visit.id).filter(|_| !shape.tcp);
            return Err(Violation { request, ..violation.at(visit.decided) });
        }
    }
    Ok(())
}

/// Checks that a private agent serves only its user, and that its endpoint's other agents serve
/// nobody while it must be online.
fn check_private(run: &Run) -> Result<(), String> {
    let shape = &run.case.shape;
    for connection in connections::all(run) {
        let id = connection.client.id;
        let Some((service, _)) = connection.service else { continue };
        let owner = service.at % shape.endpoints;
        if !shape.is_private(owner) {
            continue;
        }
        if service.at == owner && run.is_stranger(id) {
            return Err(format!("TCP connection {id} reached another user's private service"));
        }
        if service.at != owner && run.tcp_login(id).is_some() {
            return Err(format!(
                "TCP connection {id} reached an agent that does not list its user"
            ));
        }
        let decided = connection.client.decided;
        let path = Path { decided, ended: decided, ..connection.path };
        if run.verdicts.is_violation(service.at != owner, path.excuse(run, None)) {
            return Err(format!("TCP connection {id} reached an agent that must be outranked"));
        }
    }
    Ok(())
}

/// Returns when each request or connection was first known to have reached a service.
pub(super) fn arrivals(run: &Run) -> BTreeMap<u64, Instant> {
    let requests = super::services(run).flat_map(|(_, service)| service.arrivals());
    let peers = run.tcp_peers(Role::Client).chain(run.tcp_peers(Role::Service));
    let connections = peers.flat_map(|(_, peer)| peer.records()).filter(|it| it.is_established);
    let all = requests.map(|it| (it.id, it.began)).chain(connections.map(|it| (it.id, it.decided)));
    let mut first = BTreeMap::<u64, Instant>::new();
    for (id, at) in all {
        first.entry(id).and_modify(|known| *known = at.min(*known)).or_insert(at);
    }
    first
}

fn judge(run: &Run, visit: &Visit, arrived: Option<Instant>) -> Result<(), String> {
    let what = visit.way.map(|way| format!("TCP connection {} ({way:?}) ", visit.id));
    let what = what.unwrap_or_default();
    let rules = run.rules_in_force(visit, arrived.unwrap_or(visit.decided));
    let denials: Vec<Denial> = rules.iter().filter_map(|rule| rule.denial(visit)).collect();
    sometimes!(RulesChanged if !denials.is_empty() && denials.len() < rules.len());
    if arrived.is_some() {
        if denials.len() == rules.len() {
            return Err(format!("{what}reached a service although it is denied: {denials:?}"));
        }
        sometimes!(CustomDomain if visit.visitor.uses_domain);
        sometimes!(PasswordHashed if rules.iter().all(|rule| rule.hashes(visit)));
    }
    let Some(status @ (401 | 403 | 404 | 405 | 407 | 421)) = visit.refusal else { return Ok(()) };
    // A later rule can refuse a request that is waiting for its response.
    let rules = run.rules_in_force(visit, visit.decided);
    let mut denials: Vec<Denial> = rules.iter().filter_map(|rule| rule.denial(visit)).collect();
    // Passthrough and domains route only new requests, but the rule's other keys apply to all.
    for mut rule in rules.iter().copied().skip(1) {
        rule.passthrough = false;
        rule.has_domain = true;
        denials.extend(rule.denial(visit));
    }
    if run.requires_new_proof(visit, &rules) {
        denials.push(Denial::Credentials);
    }
    sometimes!(RuleDenied if denials.iter().any(|denial| *denial != Denial::Credentials));
    // A valid token can appear expired to a node with a wrong clock.
    let has_wrong_date = disruptions::wrong_date(run, visit.began, visit.decided).is_some();
    let may_be_expired =
        has_wrong_date && matches!(status, 401 | 407) && visit.visitor.login.is_none();
    let is_private =
        run.is_stranger(visit.id) && Denial::Credentials.explains(status, true, &run.case);
    if may_be_expired
        || is_private
        || denials.iter().any(|it| it.explains(status, visit.way.is_some(), &run.case))
    {
        return Ok(());
    }
    Err(format!("{what}was refused with status {status}, but the rules deny it for {denials:?}"))
}
