//! Collects a node's usage, and writes it to the records at a bounded rate.

use super::{DAY_SECONDS, Page, RETENTION_MONTHS, Watermark, page_key_prefix};
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::basics::unix_time::UnixTime;
use crate::basics::varint::to_u64;
use crate::cluster::management::{Registry, owner_epoch};
use crate::cluster::records::{self, Kind, WriteError};
use crate::proxy::traffic::{Batch, Totals};

/// The usage that a node has counted but not written yet.
///
/// It is written in rounds of up to [`ROUND_STEPS`] steps, so it waits for at most two rounds.
#[derive(Default, Debug)]
pub(crate) struct Ledger {
    /// Identifies this run of the node in the pages.
    writer_id: u32,
    next_round: BTreeMap<TenantDay, Totals>,
    current_round: BTreeMap<TenantDay, Totals>,
    /// The number of writes in each step of the current round.
    writes_per_step: usize,
    next_step: Instant,
    /// The number of writes that have failed in the current round.
    failed_writes: usize,
    is_full: bool,
    next_prune: Option<Instant>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord, Debug)]
struct TenantDay {
    /// The number of days since 1970.
    day: u64,
    tenant: String,
    epoch: u32,
}

impl Ledger {
    pub(crate) fn new(writer: u32) -> Self {
        Self { writer_id: writer, ..Self::default() }
    }

    /// Adds the traffic of tenants that a worker has reported.
    pub(crate) fn add(
        &mut self,
        now: Instant,
        unix_time: UnixTime,
        batch: &Batch,
        registry: &Registry,
    ) {
        self.next_step = self.next_step.max(now);
        for (key, totals) in batch.usage() {
            let name = registry.charged_tenant(&key.id);
            if let Some(tenant) = registry.tenant(name) {
                let day = unix_time.as_unix() / DAY_SECONDS;
                let account = TenantDay { day, tenant: name.into(), epoch: tenant.epoch };
                self.next_round.entry(account).or_default().add(totals);
            }
        }
    }

    /// Writes the next step, if it is due. The node has `peers` other nodes.
    pub(crate) fn tick(
        &mut self,
        now: Instant,
        peers: usize,
        registry: &Registry,
        records: &mut records::Machine,
    ) {
        if *self.next_prune.get_or_insert(now + PRUNE_INTERVAL) <= now {
            self.next_prune = Some(now + PRUNE_INTERVAL);
            Watermark::prune(records);
        }
        if self.deadline().is_none_or(|due| due > now) {
            return;
        }
        if self.current_round.is_empty() {
            self.start_round();
        }
        self.write(self.writes_per_step, registry, records);
        // Every node receives every write, so a large cluster pauses between rounds.
        let seconds = if self.current_round.is_empty() { (peers / 2).clamp(1, 10) } else { 1 };
        self.next_step = now + Duration::from_secs(to_u64(seconds));
    }

    /// Writes all usage now. Returns the number of writes.
    pub(crate) fn flush(&mut self, registry: &Registry, records: &mut records::Machine) -> usize {
        self.start_round();
        let count = self.current_round.len();
        self.write(count, registry, records);
        count
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        (!self.current_round.is_empty() || !self.next_round.is_empty()).then_some(self.next_step)
    }

    /// Returns the first day to which this node can still add usage.
    pub(crate) fn first_open_day(&self, unix_time: UnixTime) -> u64 {
        let oldest = self.current_round.keys().take(1).chain(self.next_round.keys().take(1));
        oldest.fold(unix_time.as_unix() / DAY_SECONDS, |day, account| day.min(account.day))
    }

    /// Returns whether some usage did not fit into the records.
    pub(crate) const fn is_full(&self) -> bool {
        self.is_full
    }

    fn start_round(&mut self) {
        for (account, totals) in core::mem::take(&mut self.next_round) {
            self.current_round.entry(account).or_default().add(totals);
        }
        self.writes_per_step = self.current_round.len().div_ceil(ROUND_STEPS).max(STEP_SIZE_MIN);
        self.failed_writes = 0;
    }

    fn write(&mut self, count: usize, registry: &Registry, records: &mut records::Machine) {
        for (account, totals) in core::iter::from_fn(|| self.current_round.pop_first()).take(count)
        {
            let is_current = account.epoch == owner_epoch(registry, &account.tenant);
            if is_current && account.write(self.writer_id, totals, records).is_err() {
                self.failed_writes += 1;
                if self.failed_writes <= RETRIES_MAX {
                    self.next_round.entry(account).or_default().add(totals);
                }
            }
        }
        self.is_full = self.failed_writes > 0 || self.is_full && !self.current_round.is_empty();
    }
}

impl TenantDay {
    /// Adds `totals` to the writer's cell, in the first page that accepts the cell.
    fn write(
        &self,
        writer: u32,
        totals: Totals,
        records: &mut records::Machine,
    ) -> Result<u64, WriteError> {
        let (year, month, day) = UnixTime::from_unix(self.day * DAY_SECONDS).date();
        let first_day = self.day + 1 - day;
        let expires = UnixTime::from_unix((first_day + (RETENTION_MONTHS + 1) * 31) * DAY_SECONDS);
        let prefix = page_key_prefix(&self.tenant, self.epoch);
        let found = (0..=u16::MAX).find_map(|number| {
            let key = format!("{prefix}{year:04}-{month:02}/{number}");
            let record = records.record(Kind::USAGE, key.as_bytes());
            let page = record.map_or_else(|| Some(Page::default()), Page::decode)?;
            page.has_room_for((day, writer)).then_some((key, page))
        });
        let (key, mut page) = found.ok_or(WriteError::Full)?;
        page.add((day, writer), totals);
        records.put(Kind::USAGE, key.as_bytes(), &page.encode(), expires)
    }
}

/// The time until expired watermarks are pruned. A node that was stopped for days has only expired
/// ones, and needs this time to find the other nodes.
const PRUNE_INTERVAL: Duration = Duration::from_hours(1);
/// The maximum number of steps in a round. Two rounds and a pause must take less than a minute.
const ROUND_STEPS: usize = 20;
/// The number of active tenants up to which a round has only one step.
const STEP_SIZE_MIN: usize = 100;
/// The maximum number of failed writes that stay in memory for the next round.
const RETRIES_MAX: usize = 250_000;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::basics::id::InstanceId;

    fn ledger(tenants: usize) -> Ledger {
        let mut ledger = Ledger::new(1);
        for number in 0..tenants {
            let account = TenantDay { day: 20_000, tenant: format!("t{number}"), epoch: 0 };
            ledger.next_round.insert(account, Totals { requests: 1, ..Totals::default() });
        }
        ledger
    }

    #[test]
    fn writes_for_many_tenants_are_spread_over_one_round() {
        let mut ledger = ledger(4_000);
        let mut records = records::Machine::new(records::Options::new(InstanceId(1)));
        for step in 1..=20 {
            let now = Instant::ZERO + Duration::from_secs(step);
            ledger.tick(now, 0, &Registry::default(), &mut records);
            ledger.tick(now, 0, &Registry::default(), &mut records);
            assert_eq!(records.summary().sequence, step * 200);
        }
        assert_eq!(ledger.deadline(), None);
    }

    #[test]
    fn usage_that_does_not_fit_is_reported_and_written_once_there_is_room() {
        let mut ledger = ledger(3);
        let registry = Registry::default();
        let options =
            records::Options { max_bytes_per_kind: 80, ..records::Options::new(InstanceId(1)) };
        let mut records = records::Machine::new(options);
        ledger.flush(&registry, &mut records);
        assert!(ledger.is_full());
        records.delete_until(Kind::USAGE, b"t0/0/2024-10/0", UnixTime::from_unix(0)).unwrap();
        assert_eq!(ledger.flush(&registry, &mut records), 1);
        assert!(!ledger.is_full() && records.get(Kind::USAGE, b"t2/0/2024-10/0").is_some());
    }
}
