//! Invariant 46: a response without a warning is true on every known node.

use super::{Excuse, Violation, disruptions, gossipers, managed, revoked, running};
use crate::actors::{Answer, Query};
use crate::case::Role;
use crate::kernel::MachineId;
use crate::run::{Instance, Phase, Run};
use core::time::Duration;
use http::Method;
use pico_core::Instant;
use pico_core::auth::Revocation;
use pico_core::gossip::Machine;
use pico_core::id::InstanceId;
use std::collections::{BTreeMap, BTreeSet};

/// Compares each response to the vendor, and each confirmed revocation, with the state of all nodes.
#[derive(Debug, Default)]
pub(super) struct Checker {
    /// When a node first listed another node's process as a member, for each such pair.
    acquaintances: BTreeMap<(MachineId, InstanceId), Instant>,
    /// The indexes of the vendor's requests that have been checked.
    checked: BTreeSet<usize>,
    /// The start times of the revocations that have been checked.
    checked_revocations: BTreeSet<Instant>,
}

impl Checker {
    pub(super) fn check(&mut self, run: &Run) -> Result<(), Violation> {
        if !run.case.shape.operator || run.phase >= Phase::Idle {
            return Ok(());
        }
        for (index, query) in run.vendor_queries().iter().enumerate() {
            if query.ended.is_some() && self.checked.insert(index) {
                self.check_response(run, query).map_err(|why| {
                    let Query { method, path, to, .. } = query;
                    let detail =
                        format!("node-{to} answered {method} {path} without a warning, {why}");
                    Violation::new(run, detail).seen(format_args!("{query:?}"))
                })?;
            }
        }
        self.check_revocations(run).map_err(|why| Violation::new(run, why))?;
        if run.is_before_heal(run.world.now()) {
            self.observe_membership(run);
        }
        Ok(())
    }

    fn observe_membership(&mut self, run: &Run) {
        for node in gossipers::running(run) {
            for member in run.gossip(node).into_iter().flat_map(Machine::members) {
                let pair = (node.machines[0], member.boot);
                self.acquaintances.entry(pair).or_insert(run.world.now());
            }
        }
    }

    /// Returns whether `node` had learned of the process `other` by the time `when`.
    fn knew(&self, run: &Run, node: &Instance, other: &Instance, when: Instant) -> bool {
        let met = |gossip: &Machine| self.acquaintances.get(&(node.machines[0], gossip.me().boot));
        node.machines[0] == other.machines[0]
            || run.gossip(other).and_then(met).is_some_and(|since| *since <= when)
    }

    /// Returns the running nodes that must have acknowledged a request to `origin`. A node that
    /// shuts down may have left the cluster, and a namesake replaces a node as a member.
    fn known_nodes<'a>(&self, run: &'a Run, origin: &Instance, query: &Query) -> Vec<&'a Instance> {
        let mut nodes = gossipers::running(run);
        let has_namesake = |node: &Instance| running::namesakes(run, node).next().is_some();
        nodes.retain(|node| {
            node.stop_requested.is_none()
                && !has_namesake(node)
                && self.knew(run, origin, node, query.began)
        });
        nodes
    }

    fn check_response(&self, run: &Run, query: &Query) -> Result<(), String> {
        let Answer::Said(status, _) = query.answer else { return Ok(()) };
        let Some(origin) = run.receiver(query).filter(|it| !it.foreign && !query.is_uncertain())
        else {
            return Ok(());
        };
        match status {
            200 if query.method == Method::GET => self.check_read(run, origin, query),
            200 | 201 => self.check_change(run, origin, query),
            _ => Ok(()),
        }
    }

    fn check_change(&self, run: &Run, origin: &Instance, change: &Query) -> Result<(), String> {
        for node in self.known_nodes(run, origin, change) {
            let Some(registry) = run.node(node).map(|it| &it.snapshot().registry) else { continue };
            run.verdicts.judge();
            if !managed::is_enforced(change, registry) {
                return Err(format!("but {} does not enforce the change", node.name));
            }
        }
        Ok(())
    }

    /// Checks the search for a rule that the vendor never deletes.
    fn check_read(&self, run: &Run, reader: &Instance, read: &Query) -> Result<(), String> {
        let Some(name) = read.path.strip_prefix("/rules?prefix=") else { return Ok(()) };
        let is_creation = |it: &&Query| {
            it.path.strip_prefix("/rules/") == Some(name)
                && matches!(it.answer, Answer::Said(201, _))
        };
        let Some(creation) = run.vendor_queries().iter().find(is_creation) else { return Ok(()) };
        let Some((origin, created)) = run.receiver(creation).zip(creation.ended) else {
            return Ok(());
        };
        let is_due = created + STALENESS_MAX <= read.began;
        let is_known =
            self.knew(run, reader, origin, read.began) || is_seed_of(run, origin, reader);
        let excuse = Excuse::Converging
            .when(!is_due || !is_known)
            .or(Excuse::LostState.when(!origin.is_alive() || origin.stop_requested.is_some()));
        let mut found = read.body["rules"].as_array().into_iter().flatten();
        if run.verdicts.is_violation(found.all(|rule| rule["endpoint"] != name), excuse) {
            let age = read.began.since(created);
            return Err(format!("but lacks the rule that {} created {age:.1?} ago", origin.name));
        }
        Ok(())
    }

    fn check_revocations(&mut self, run: &Run) -> Result<(), String> {
        for confirmation in run.confirmations() {
            let query = confirmation.query;
            let is_certain = query.method != Method::DELETE && !query.is_uncertain();
            if !is_certain || !self.checked_revocations.insert(query.began) {
                continue;
            }
            let is_removal = |it: &Query| it.method == Method::DELETE && it.path == query.path;
            let excuse = disruptions::wrong_date(run, query.began, confirmation.at)
                .or(Excuse::ConcurrentChange.when(run.queries().iter().any(is_removal)));
            for node in self.known_nodes(run, confirmation.node, query) {
                let lacks = |list: Vec<Revocation>| {
                    let mut added = confirmation.revocations.iter();
                    added.any(|added| list.iter().all(|other| other.name != added.name))
                };
                let is_missing = lacks(run.revocations_at(node))
                    || revoked::stored_revocations(run, node).is_some_and(lacks);
                if run.verdicts.is_violation(is_missing, excuse) {
                    return Err(format!(
                        "{} confirmed {} without a warning, but {} or its disk lacks the revocation",
                        confirmation.node.name, query.path, node.name
                    ));
                }
            }
        }
        Ok(())
    }
}

/// Returns whether `node` has tried to reach `seed` since its own start, and no other process has
/// had that address.
fn is_seed_of(run: &Run, seed: &Instance, node: &Instance) -> bool {
    let mut predecessors = run.instances.of(Role::Node).filter(|it| it.member == seed.member);
    run.seeds().contains(&seed.member)
        && run.case.shape.added_node() != Some(seed.member)
        && seed.started <= node.started
        && predecessors.all(|it| it.number == seed.number)
}

/// The age of a change from which a read must have it, or else warn. Gossip needs a few seconds to
/// suspect a node, and the node must then stay silent for 5 s.
const STALENESS_MAX: Duration = Duration::from_secs(20);
