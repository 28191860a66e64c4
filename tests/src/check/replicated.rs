//! Invariant 24: records reach all nodes and all disks.

use super::{Violation, gossipers};
use crate::case::Role;
use crate::kernel::MachineId;
use crate::run::{Instance, Phase, Run};
use core::time::Duration;
use pico_core::Instant;
use pico_core::internal::records::{Kind, Record};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The winning version of each record, by kind and key.
pub(super) type Records = BTreeMap<(Kind, Arc<[u8]>), Record>;

/// Compares the nodes and disks with an earlier snapshot, because the history is written at rest
/// too, and so some change may always be on its way.
#[derive(Debug, Default)]
pub(super) struct Checker {
    taken: Instant,
    /// The records that each control plane must have by the next check.
    expected: BTreeMap<MachineId, Records>,
}

impl Checker {
    pub(super) fn check(&mut self, run: &Run) -> Result<(), Violation> {
        if run.phase == Phase::Over {
            // The nodes of the last snapshot have shut down while no fault was active.
            let nodes = run.instances.of(Role::Node);
            let mut stopped = nodes.filter(|node| self.expected.contains_key(&node.machines[0]));
            return stopped.try_for_each(|node| Self::compare(run, node, &records(run, node)));
        }
        let now = run.world.now();
        if run.case.shape.gossip_only
            || now < self.taken + DEADLINE
            || !gossipers::is_settled(run, now)
        {
            return Ok(());
        }
        let nodes = gossipers::running(run);
        for node in &nodes {
            if let Some(expected) = self.expected.get(&node.machines[0]) {
                Self::compare(run, node, expected)?;
            }
        }
        let all = nodes.iter().flat_map(|node| records(run, node).into_values());
        let is_shared =
            |kind: Kind| kind != Kind::LOCAL && (run.case.shape.keys || !kind.is_secret());
        let shared: Vec<_> = all.filter(|record| is_shared(record.kind)).collect();
        let shared = if gossipers::is_one_cluster(run) { &shared[..] } else { &[] };
        let expected = |node: &&Instance| {
            let own = records(run, node).into_values();
            (node.machines[0], newest(own.chain(shared.iter().cloned())))
        };
        (self.taken, self.expected) = (now, nodes.iter().map(expected).collect());
        Ok(())
    }

    /// Checks that a node and its disk have the expected records, or newer versions.
    fn compare(run: &Run, node: &Instance, expected: &Records) -> Result<(), Violation> {
        let disk =
            run.disk(node.member).map(|disk| ("the disk of ", newest(disk.durable_records())));
        for (place, found) in [("", records(run, node))].into_iter().chain(disk) {
            require(run, node, &format!("{place}{}", node.name), &found, expected)?;
        }
        Ok(())
    }
}

/// Checks that the records that were `found` at a node's `place` include the expected ones.
pub(super) fn require(
    run: &Run,
    node: &Instance,
    place: &str,
    found: &Records,
    expected: &Records,
) -> Result<(), Violation> {
    for record in expected.values() {
        run.verdicts.judge();
        if !includes(found, record) {
            let name = String::from_utf8_lossy(&record.key);
            let detail = format!("{place} lacks version {} of {name}", record.version);
            return Err(Violation::new(run, detail).by(node.machines[0]));
        }
    }
    Ok(())
}

/// Returns whether `records` have this version of a record, or a newer one.
pub(super) fn includes(records: &Records, record: &Record) -> bool {
    let found = records.get(&(record.kind, Arc::clone(&record.key)));
    found.is_some_and(|found| rank(found) >= rank(record))
}

pub(super) fn records(run: &Run, node: &Instance) -> Records {
    let of_kind = |kind| run.node(node).into_iter().flat_map(move |it| it.records().iter(kind));
    newest((0..).map_while(Kind::new).flat_map(of_kind).cloned())
}

/// Returns the key by which `spec/records.md` orders the versions of a record.
fn rank(record: &Record) -> impl Ord {
    (record.version, record.value.is_none(), record.expires, record.value.clone())
}

/// Returns the winning version of each record.
pub(super) fn newest(versions: impl IntoIterator<Item = Record>) -> Records {
    let mut all = Records::new();
    for record in versions {
        let key = (record.kind, Arc::clone(&record.key));
        if all.get(&key).is_none_or(|old| rank(old) < rank(&record)) {
            all.insert(key, record);
        }
    }
    all
}

/// The time within which a record must spread. It exceeds the longest backoff of a failed write.
const DEADLINE: Duration = Duration::from_secs(45);
