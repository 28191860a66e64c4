//! Invariant 31: changes of managed objects have one order, last and spread, and usage adds up.

use super::{Excuse, Violation, gossipers};
use crate::actors::{Answer, Outcome, Query};
use crate::case::Role;
use crate::kernel::MachineId;
use crate::run::{Instance, Phase, Run};
use core::time::Duration;
use http::Method;
use pico_core::Instant;
use pico_core::endpoints::Authentication;
use pico_core::internal::management::Registry;
use std::collections::{BTreeMap, BTreeSet};

/// Compares each node's objects with their earlier states, and with the vendor's confirmations.
#[derive(Debug, Default)]
pub(super) struct Checker {
    nodes: BTreeMap<MachineId, Seen>,
}

/// The access that one node grants, and has stopped granting.
#[derive(Debug, Default)]
struct Seen {
    serial: u64,
    granted: BTreeSet<String>,
    removed: BTreeSet<String>,
}

impl Checker {
    pub(super) fn check(&mut self, run: &Run) -> Result<(), Violation> {
        let last = run.vendor_queries().last();
        let is_active = last.is_some_and(|it| run.world.now() < it.began + Duration::from_secs(5));
        for node in gossipers::running(run).into_iter().filter(|_| last.is_some()) {
            let Some(registry) = run.node(node).map(|it| &it.snapshot().registry) else { continue };
            let seen = self.nodes.entry(node.machines[0]).or_default();
            let is_due = is_active || seen.serial != registry.serial || run.phase == Phase::Idle;
            if is_due && !registry.is_pending {
                let result =
                    seen.update(registry).and_then(|()| check_changes(run, node, registry));
                result.map_err(|why| Violation::new(run, format!("{} {why}", node.name)))?;
            }
        }
        if run.phase == Phase::Idle {
            check_tokens(run)
                .and_then(|()| check_races(run))
                .and_then(|()| check_usage(run))
                .map_err(|it| Violation::new(run, it))?;
        }
        Ok(())
    }
}

impl Seen {
    fn update(&mut self, registry: &Registry) -> Result<(), String> {
        let tenants = registry.tenants.iter().filter(|(_, it)| it.exists && !it.suspended);
        let mut granted: BTreeSet<_> =
            tenants.map(|(name, it)| format!("tenant {name} of epoch {}", it.epoch)).collect();
        granted.extend(registry.credentials.iter().map(|(key, _)| format!("credential {key}")));
        granted.extend(registry.domains.iter().map(|(host, _)| format!("domain {host}")));
        let rules = registry.rules.iter().filter(|(key, _)| admits_both_users(registry, key));
        granted.extend(rules.map(|(key, _)| format!("the second user of {key}")));
        // Unlike the vendor, the users of a case with `init` grant the same access again.
        granted
            .retain(|what| !what.starts_with("tenant bob ") && !what.ends_with(".sites.example"));
        self.removed.extend(self.granted.difference(&granted).cloned());
        (self.serial, self.granted) = (registry.serial, granted);
        let returned = self.granted.intersection(&self.removed).next();
        returned.map_or(Ok(()), |what| Err(format!("had removed {what}, and allows it again")))
    }
}

fn admits_both_users(registry: &Registry, key: &str) -> bool {
    let access = registry.rules.get(key).map(|it| &it.authentication);
    matches!(access, Some(Authentication::Basic(users)) if users.len() == 2)
}

fn confirmed(run: &Run) -> impl Iterator<Item = &Query> {
    run.vendor_queries().iter().filter(|it| matches!(it.answer, Answer::Said(200 | 201, _)))
}

/// Returns whether `node` had to enforce a confirmed change at the time `at`.
fn must_have(run: &Run, node: &Instance, change: &Query, at: Instant) -> bool {
    let Some((origin, ended)) = run.receiver(change).zip(change.ended) else { return false };
    let has_copy = |it: &Instance| {
        it.member == origin.member && (run.case.shape.disk || it.number == origin.number)
    };
    let is_calm = run.is_fault_free() && !run.has_short_warm_up();
    let is_at_rest = run.phase == Phase::Idle && at == run.world.now();
    has_copy(node) && at > ended
        || is_calm && at > ended.max(node.started) + Duration::from_secs(2)
        || is_at_rest
            && gossipers::is_one_cluster(run)
            && gossipers::running(run).into_iter().any(has_copy)
}

/// Returns whether a node's objects reflect a change.
pub(super) fn is_enforced(change: &Query, registry: &Registry) -> bool {
    let Query { method, path, body, .. } = change;
    let is_deletion = method == Method::DELETE;
    match path.split('/').collect::<Vec<_>>()[1..] {
        ["tenants", name, _, id] if is_deletion => {
            registry.credentials.get(&format!("{name}/{id}")).is_none()
        }
        ["tenants", name] => registry.tenants.get(name).is_some_and(|it| {
            it.epoch > 0 || !is_deletion && (it.suspended || body["suspended"] == false)
        }),
        ["domains", host] if is_deletion => registry.domains.get(host).is_none(),
        ["rules", key] if key.starts_with("kept") => registry.rules.get(key).is_some(),
        ["rules", key] if body["users"][1].is_null() => !admits_both_users(registry, key),
        _ => true,
    }
}

fn check_changes(run: &Run, node: &Instance, registry: &Registry) -> Result<(), String> {
    for change in confirmed(run).filter(|it| it.method != Method::GET) {
        let excuse = Excuse::Converging.when(!must_have(run, node, change, run.world.now()));
        if run.verdicts.judge_unless(excuse) && !is_enforced(change, registry) {
            let Query { method, path, to, .. } = change;
            return Err(format!("does not enforce {method} {path}, which node-{to} confirmed"));
        }
    }
    Ok(())
}

/// Checks that the token of a deleted credential was refused. The vendor uses each token only to
/// read that credential.
fn check_tokens(run: &Run) -> Result<(), String> {
    for deletion in confirmed(run).filter(|it| it.method == Method::DELETE) {
        let is_accepted = |it: &Query| {
            (&it.method, &it.path) == (&Method::GET, &deletion.path)
                && matches!(it.answer, Answer::Said(200 | 404, _))
                && run.receiver(it).is_some_and(|node| must_have(run, node, deletion, it.began))
        };
        if run.vendor_queries().iter().any(is_accepted) {
            return Err(format!("a node accepted the token of the deleted {}", deletion.path));
        }
    }
    Ok(())
}

/// Checks that the responses to simultaneous changes of a tenant form a sequential history. Only a
/// warning excuses a lost change, and only for a fault or a bad link.
fn check_races(run: &Run) -> Result<(), String> {
    let mut races = BTreeMap::<_, Vec<_>>::new();
    for query in run.vendor_queries().iter().filter(|it| it.is_race()) {
        races.entry(&query.path).or_default().push(query);
    }
    let link = &run.case.link;
    for (path, all) in races {
        let is_healed = gossipers::is_settled(run, all[0].began);
        let is_calm = (run.is_fault_free() || is_healed) && link.is_fast();
        let is_certain = |it: &&Query| {
            matches!(it.answer, Answer::Said(200 | 201, _))
                && (is_calm || !it.body["warning_codes"].to_string().contains("nodes_unreachable"))
        };
        // A node that restarts may lose its objects, and does not know the other nodes at first.
        let (from, to) = (all[0].began, all.iter().filter_map(|it| it.ended).max());
        let restarts = |it: &Instance| from <= it.started && Some(it.started) <= to;
        if !all.iter().all(is_certain) || run.instances.of(Role::Node).any(restarts) {
            continue;
        }
        let (puts, patches): (Vec<&Query>, Vec<_>) =
            all.iter().partition(|it| it.method == Method::PUT);
        let created = puts.iter().filter(|it| matches!(it.answer, Answer::Said(201, _))).count();
        if created != 1 {
            return Err(format!("{created} nodes created {path}"));
        }
        let follows = |one: &Query, other: &Query| {
            one.body["metadata"][format!("PATCH{}", other.to)] == true
                || puts.iter().any(|it| it.ended > Some(other.began))
        };
        if !patches.iter().all(|a| patches.iter().all(|b| follows(a, b) || follows(b, a))) {
            return Err(format!("simultaneous changes of {path} have missed each other"));
        }
    }
    Ok(())
}

/// Compares the usage that each node reported at rest with the clients' records.
fn check_usage(run: &Run) -> Result<(), String> {
    let Some(creation) = confirmed(run).next() else { return Ok(()) };
    let records: Vec<_> = super::clients(run).flat_map(|(_, client)| client.records()).collect();
    let is_whole = gossipers::is_one_cluster(run);
    let mut totals = BTreeSet::new();
    for report in confirmed(run).filter(|it| it.path.starts_with("/usage")) {
        let rows = report.body["usage"].as_array().ok_or("a usage report has no rows")?;
        let sum = |field| rows.iter().filter_map(|row| row[field].as_u64()).sum::<u64>();
        // An upgraded request counts as a connection.
        let total = [sum("requests") + sum("connections"), sum("bytes_out")];
        // A request must count if its node had the tenant, and did not crash afterward.
        let is_certain = |record: &&&crate::actors::Record| {
            let nodes = run.instances.of(Role::Node);
            let mut nodes = nodes.filter(|it| it.ran_within(record.began, record.ended));
            let is_late = record.id >= run.case.load.requests;
            let at = if is_late { run.world.now() } else { record.began };
            is_whole
                && matches!(record.outcome, Outcome::Complete { .. })
                && nodes.all(|it| it.is_alive() && must_have(run, it, creation, at))
        };
        let certain: Vec<_> =
            records.iter().filter(is_certain).map(|it| it.received as u64).collect();
        let least = certain.len() as u64;
        let most = run.most_calls();
        if total[0] < least || total[0] > most || total[1] < certain.iter().sum() {
            return Err(format!(
                "node-{} reports the usage {total:?} for {least} to {most} requests",
                report.to
            ));
        }
        totals.insert(total);
    }
    if is_whole && totals.len() > 1 {
        return Err(format!("the nodes report different usage: {totals:?}"));
    }
    Ok(())
}
