//! Invariant 50: the first node to serve after an outage has the cluster's changes.

use super::disruptions::{earlier, period_of};
use super::replicated::{self, Records};
use super::{Violation, gossipers};
use crate::case::{Fault, Member, Role};
use crate::run::{Company, Exit, Instance, Run};
use core::time::Duration;
use pico_core::gossip::Machine;
use pico_core::internal::records::{Kind, Record};
use std::collections::{BTreeMap, BTreeSet};

/// Compares a restarted node, once it is ready, with the disks of the nodes that it last knew.
#[derive(Debug, Default)]
pub(super) struct Checker {
    /// For each restarted process: the changes that it must have. `None` once it has been judged.
    required: BTreeMap<(Member, usize), Option<Records>>,
}

impl Checker {
    pub(super) fn check(&mut self, run: &Run) -> Result<(), Violation> {
        if !run.case.shape.disk {
            return Ok(());
        }
        for node in gossipers::running(run) {
            let key = (node.member, node.number);
            self.required.entry(key).or_insert_with(|| required_changes(run, node));
            if run.views.ready_at(node).is_none() {
                continue;
            }
            let required = self.required.insert(key, None).flatten();
            if let Some(required) = required.filter(|_| !may_have_followed_a_peer(run, node)) {
                replicated::require(
                    run,
                    node,
                    &node.name,
                    &replicated::records(run, node),
                    &required,
                )?;
            }
        }
        Ok(())
    }
}

/// Returns the company of a node's previous process, and whether that process has left it. Returns
/// `None` if the process was never ready, or may not have been able to store its company.
pub(super) fn last_company<'a>(run: &'a Run, node: &Instance) -> Option<(&'a Company, bool)> {
    let number = node.number.checked_sub(1)?;
    let mut nodes = run.instances.of(Role::Node);
    let previous = nodes.find(|old| old.member == node.member && old.number == number)?;
    let company = run.views.company(previous)?;
    let ended = previous.ended?;
    let delays_writes = |fault: &Fault| {
        let period = period_of(&run.case, fault);
        matches!(fault, Fault::Disk { who, .. } | Fault::Pause { who, .. } | Fault::Slow { who, .. }
                if run.case.shape.selects(who, node.member))
            && period.start <= ended
            && earlier(company.since, WRITE_BACKOFF) <= period.end
    };
    let is_stored =
        company.since + WRITE_TIME <= ended && !run.case.faults.iter().any(delays_writes);
    is_stored.then_some((company, previous.exit == Some(Exit::Drained)))
}

/// Like [`last_company`], but returns only the hosts, and `None` if the process was alone.
fn past<'a>(run: &'a Run, node: &Instance) -> Option<(&'a BTreeSet<Member>, bool)> {
    let (company, has_left) = last_company(run, node)?;
    (company.hosts.len() > 1).then_some((&company.hosts, has_left))
}

/// Returns the changes that a majority of a node's company has stored. If the node has left,
/// the others have confirmed changes without it, so a single disk is enough.
fn required_changes(run: &Run, node: &Instance) -> Option<Records> {
    let (hosts, has_left) = past(run, node)?;
    let quorum = if has_left { 1 } else { hosts.len() / 2 + 1 };
    let disks = hosts.iter().filter_map(|host| run.disk(*host));
    let disks: Vec<Records> =
        disks.map(|disk| replicated::newest(disk.durable_records())).collect();
    let is_change = |record: &&Record| {
        record.kind == Kind::REVOCATION || record.kind.is_managed_object() && run.case.shape.keys
    };
    let has_quorum = |record: &&Record| {
        disks.iter().filter(|disk| replicated::includes(disk, record)).count() >= quorum
    };
    let changes = disks.iter().flat_map(Records::values).filter(is_change).filter(has_quorum);
    Some(replicated::newest(changes.cloned()))
}

/// Returns whether a node has met a peer that could serve before it. Such a peer is judged
/// itself, or has been running behind a partition.
fn may_have_followed_a_peer(run: &Run, node: &Instance) -> bool {
    let members = run.gossip(node).into_iter().flat_map(Machine::members);
    let met: BTreeSet<_> = members.filter_map(|peer| run.node_host_at(peer.addr.ip())).collect();
    let now = run.world.now();
    run.instances.of(Role::Node).any(|peer| {
        peer.member != node.member
            && met.contains(&peer.member)
            && peer.ran_within(node.started, now)
            && (run.views.ready_at(peer).is_some_and(|ready| ready < now)
                || past(run, peer) != past(run, node))
    })
}

/// The time in which a healthy disk completes a write.
const WRITE_TIME: Duration = Duration::from_secs(1);
/// The time in which a node repeats a failed write.
const WRITE_BACKOFF: Duration = Duration::from_secs(35);
