//! Stores when each credential was last used (`spec/objects.md`).
//!
//! Rewriting a time for every open tunnel would flood the cluster. A record instead names a node
//! that holds such a tunnel, and counts as current for as long as that node is alive.

use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::basics::unix_time::UnixTime;
use crate::cluster::management::Registry;
use crate::cluster::records::{self, Kind};
use crate::routing::Peers;
use serde::{Deserialize, Serialize};

/// Collects the workers' reports, and writes the records that are out of date.
#[derive(Default, Debug)]
pub(in crate::node) struct LastUse {
    /// The credentials of this node's tunnels, at the last complete survey.
    in_use: BTreeSet<String>,
    /// The results of the current survey, and the number of workers that have not responded.
    survey_results: BTreeSet<String>,
    pending_workers: usize,
    /// The credentials whose records need a check, each with the seconds since its last known use.
    unchecked: BTreeMap<String, u64>,
    survey_due: Option<Instant>,
    write_due: Option<Instant>,
}

/// This node and the other live nodes.
type Nodes<'a> = (InstanceId, &'a Peers);

/// The value of a record.
#[derive(Default, Serialize, Deserialize)]
struct LastUseRecord {
    time: u64,
    holder: Option<u64>,
}

impl LastUse {
    pub(in crate::node) fn on_used(&mut self, now: Instant, key: String) {
        self.unchecked.insert(key, 0);
        self.schedule(now);
    }

    /// Handles one worker's response to a survey.
    pub(in crate::node) fn on_survey_response(&mut self, now: Instant, keys: BTreeSet<String>) {
        self.survey_results.extend(keys);
        self.pending_workers = self.pending_workers.saturating_sub(1);
        if self.pending_workers == 0 {
            for key in
                core::mem::replace(&mut self.in_use, core::mem::take(&mut self.survey_results))
            {
                self.unchecked.entry(key).or_insert(SURVEY_SECONDS);
            }
            self.unchecked.extend(self.in_use.iter().map(|key| (key.clone(), 0)));
            self.schedule(now);
        }
    }

    /// Returns whether the workers must be surveyed now.
    pub(in crate::node) fn start_survey(&mut self, now: Instant, workers: u16) -> bool {
        let is_due = self.survey_due.take_if(|due| *due <= now).is_some();
        self.pending_workers += if is_due { workers.into() } else { 0 };
        is_due
    }

    /// Checks the next batch of records, if one is due.
    pub(in crate::node) fn write_due_batch(
        &mut self,
        now: Instant,
        nodes: Nodes<'_>,
        registry: &Registry,
        records: &mut records::Machine,
    ) {
        if self.write_due.take_if(|due| *due <= now).is_none() {
            return;
        }
        let InstanceId(me) = nodes.0;
        let unix = records.unix_time().as_unix();
        for (key, age) in core::iter::from_fn(|| self.unchecked.pop_first()).take(BATCH_MAX) {
            let holder = self.in_use.contains(&key).then_some(me);
            let new = LastUseRecord { time: unix.saturating_sub(age), holder };
            let old = LastUseRecord::read(records, &key, nodes).unwrap_or_default();
            let elapsed = new.time.abs_diff(old.time);
            let is_due = match old.holder {
                Some(node) => node == me && (holder.is_none() || elapsed >= REFRESH_SECONDS),
                None => holder.is_some() || age == 0 && elapsed >= SURVEY_SECONDS,
            };
            if is_due && registry.credentials.get(&key).is_some() {
                let value = serde_json::to_vec(&new).expect("numbers can be serialized");
                let expires = UnixTime::from_unix(unix + RETENTION_SECONDS);
                // If the kind is full, the next use tries again.
                _ = records.put(Kind::USAGE, record_key(&key).as_bytes(), &value, expires);
            }
        }
        self.schedule(now);
    }

    pub(in crate::node) fn deadline(&self) -> Option<Instant> {
        self.survey_due.into_iter().chain(self.write_due).min()
    }

    fn schedule(&mut self, now: Instant) {
        if !self.unchecked.is_empty() {
            self.write_due.get_or_insert(now + BATCH_INTERVAL);
            self.survey_due.get_or_insert(now + Duration::from_secs(SURVEY_SECONDS));
        }
    }
}

impl LastUseRecord {
    /// Reads a record, and omits a holder that is no longer alive.
    fn read(records: &records::Machine, key: &str, (me, peers): Nodes<'_>) -> Option<Self> {
        let record = records.record(Kind::USAGE, record_key(key).as_bytes())?;
        let Self { time, holder } = serde_json::from_slice(record.value.as_ref()?).ok()?;
        let holder =
            holder.filter(|node| InstanceId(*node) == me || peers.contains_key(&InstanceId(*node)));
        Some(Self { time, holder })
    }
}

/// Returns when a credential was last used. `unix` is the current time.
pub(super) fn read(
    records: &records::Machine,
    key: &str,
    nodes: Nodes<'_>,
    unix: u64,
) -> Option<u64> {
    let LastUseRecord { time, holder } = LastUseRecord::read(records, key, nodes)?;
    Some(holder.map_or(time, |_| time.max(unix.saturating_sub(SURVEY_SECONDS))))
}

/// Frees the record of a deleted credential for eviction.
pub(super) fn erase(records: &mut records::Machine, key: &str) {
    _ = records.delete_until(Kind::USAGE, record_key(key).as_bytes(), UnixTime::from_unix(0));
}

fn record_key(credential: &str) -> String {
    format!("~{credential}")
}

/// The interval between surveys, and the age from which another use replaces a record.
const SURVEY_SECONDS: u64 = 60;
/// How often a holder rewrites its record, which bounds the error after the holder has stopped.
const REFRESH_SECONDS: u64 = 3_600;
/// The age from which a record can be evicted.
const RETENTION_SECONDS: u64 = 400 * 24 * 3_600;
/// The pace of the checks. A batch shares one write to storage, and blocks the node only briefly.
const BATCH_INTERVAL: Duration = Duration::from_millis(250);
const BATCH_MAX: usize = 1_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workers_are_surveyed_once_per_interval_after_a_credential_is_used() {
        let mut last_use = LastUse::default();
        let due = Instant::ZERO + Duration::from_secs(SURVEY_SECONDS);
        assert!(!last_use.start_survey(due, 2));
        last_use.on_used(Instant::ZERO, "acme/1".into());
        assert!(!last_use.start_survey(Instant::ZERO, 2));
        assert!(last_use.start_survey(due, 2));
        assert!(!last_use.start_survey(due, 2));
    }
}
