//! Stores the usage of tenants, and hands it over to other nodes at shutdown (`spec/usage.md`).

use super::ControlPlane;
use super::peer_request::Purpose;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::cluster::gossip::{self, State};
use crate::cluster::management::usage::{self, Watermark};
use crate::cluster::records::{Kind, Push, Record};
use crate::interface::event::Event;
use crate::proxy::traffic::{Batch, Totals};

/// The transfer of the latest usage records from a node that is about to leave.
#[derive(Default, Debug)]
pub(super) struct Handover {
    /// The records, newest first.
    records: Vec<Record>,
    /// The number of records sent to each node that has a push in flight.
    sent_counts: BTreeMap<SocketAddr, usize>,
    deadline: Instant,
    has_started: bool,
}

impl Handover {
    /// Returns the next push for a node, unless the transfer to that node is over.
    fn next_push(&mut self, now: Instant, to: SocketAddr, success: bool) -> Option<Bytes> {
        let sent = self.sent_counts.remove(&to).filter(|_| success && now < self.deadline)?;
        let mut cost = 0;
        let rest = self.records.get(sent..).filter(|rest| !rest.is_empty())?;
        let page = rest.iter().take_while(|record| {
            cost += record.cost();
            cost <= PUSH_COST_MAX
        });
        let push = Push(page.cloned().collect());
        self.sent_counts.insert(to, sent + push.0.len());
        Some(push.encode())
    }
}

impl ControlPlane {
    /// Returns the sum of a tenant's usage in this node's records, whatever its dates.
    #[doc(hidden)]
    pub fn usage(&self, tenant: &str) -> Totals {
        let days = usage::by_day(&self.records, &self.snapshot.registry, tenant, ("", "~"));
        let mut sum = Totals::default();
        for day in days.into_values() {
            sum.add(day);
        }
        sum
    }

    pub(super) fn count_traffic(&mut self, now: Instant, batch: Batch) {
        self.usage_ledger.add(now, self.records.unix_time(), &batch, &self.snapshot.registry);
        let history = self.history.as_deref();
        self.traffic.add(now, batch, self.routing.routes(), |key| {
            history.is_some_and(|history| history.has_gone_offline(&key.id))
        });
        if self.usage_ledger.deadline().is_some() {
            self.tick_usage(now);
            self.pump_records();
        }
    }

    /// Writes the usage that is due. The caller must then pump the records.
    pub(super) fn tick_usage(&mut self, now: Instant) {
        let peers = self.cluster.as_ref().map_or(0, |cluster| cluster.peers.len());
        let was_full = self.usage_ledger.is_full();
        self.usage_ledger.tick(now, peers, &self.snapshot.registry, &mut self.records);
        if self.usage_ledger.is_full() && !was_full {
            self.events.push(Event::UsageFull);
        }
        if let Some(watermark) = self.watermark().filter(|_| !self.usage_handover.has_started) {
            watermark.write(&mut self.records);
        }
    }

    /// Returns this node's watermark, if it shares managed objects or revocations with other nodes.
    fn watermark(&self) -> Option<Watermark> {
        let kinds = [Kind::TENANT, Kind::RULE, Kind::DOMAIN, Kind::PORT, Kind::REVOCATION];
        let is_needed = self.records.shares_secrets()
            && kinds.iter().any(|it| self.records.iter(*it).next().is_some());
        let me = self.gossip().filter(|_| is_needed)?.me();
        let day = self.usage_ledger.first_open_day(self.records.unix_time());
        Some(Watermark { node: me.id.as_str().into(), address: me.addr.to_string(), day })
    }

    /// Erases the usage that is void after a change of this record.
    pub(super) fn erase_deleted_tenant_usage(&mut self, changed: &Record) {
        if let Some(management) = &self.management {
            usage::erase_deleted_tenant(changed, management.registry(), &mut self.records);
        }
    }

    /// Pushes the latest usage to other nodes, which might not pull it in time, and then leaves the
    /// cluster. That includes other nodes' usage, which they may just have handed over.
    pub(super) fn hand_over_and_leave(&mut self) {
        let count =
            self.usage_ledger.flush(&self.snapshot.registry, &mut self.records) + RECENT_RECORDS;
        self.usage_handover.has_started = true;
        if let Some(watermark) = self.watermark() {
            watermark.delete(&mut self.records);
        }
        self.pump_records();
        let views = self.gossip().into_iter().flat_map(gossip::Machine::views);
        let mut members: Vec<_> = views.map(|view| view.member).collect();
        members.retain(|it| {
            self.management.as_ref().is_some_and(|own| own.peers().supports_objects(it.boot))
        });
        members.sort_by_key(|member| member.state != State::Alive);
        let recipients: Vec<_> =
            members.iter().take(HANDOVER_RECIPIENTS).map(|it| it.addr).collect();
        if recipients.is_empty() || !self.records.shares_secrets() {
            return self.send_to_gossip(gossip::Input::Leave);
        }
        let latest = self.records.newest_first(Kind::USAGE).take(count).cloned();
        // A watermark must not arrive before the usage that it covers.
        let (watermarks, pages): (Vec<_>, Vec<_>) =
            latest.partition(Watermark::is_watermark_record);
        self.usage_handover = Handover {
            records: [pages, watermarks].concat(),
            sent_counts: recipients.iter().map(|to| (*to, 0)).collect(),
            deadline: self.clock.now() + HANDOVER_TIMEOUT,
            has_started: true,
        };
        for to in recipients {
            self.continue_handover(to, true);
        }
    }

    /// Handles the end of a push to the node at `to`.
    pub(super) fn continue_handover(&mut self, to: SocketAddr, success: bool) {
        let now = self.clock.now();
        if let Some((body, cluster)) =
            self.usage_handover.next_push(now, to, success).zip(self.cluster.as_mut())
        {
            let due = self.usage_handover.deadline.min(now + PUSH_TIMEOUT);
            cluster.start_peer_request(now, Purpose::UsageHandover(to, body), to, due);
            self.actions.append(&mut cluster.actions);
        } else if self.usage_handover.sent_counts.is_empty() {
            self.send_to_gossip(gossip::Input::Leave);
        }
    }
}

/// The number of peers to which a stopping node sends its usage. One is not enough, because that
/// peer may be stopping too.
const HANDOVER_RECIPIENTS: usize = 3;
/// The number of records from before the last flush that are pushed too.
const RECENT_RECORDS: usize = 10_000;
/// The maximum total cost of one push. It exceeds the cost of any record.
const PUSH_COST_MAX: usize = 256 << 10;
const PUSH_TIMEOUT: Duration = Duration::from_secs(2);
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(5);
