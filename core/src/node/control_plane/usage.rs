//! Stores the usage of tenants, and hands it over to other nodes at shutdown.

use super::io::Io;
use super::membership::{Membership, Purpose};
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::basics::seed::Seed;
use crate::basics::time::Instant;
use crate::basics::unix_time::UnixTime;
use crate::cluster::gossip::State;
use crate::cluster::management::Registry;
use crate::cluster::management::usage::{Ledger, Watermark};
use crate::cluster::records::{self, Kind, Push, Record};
use crate::interface::log_event::LogEvent;
use crate::node::api::management::Management;
use crate::proxy::traffic::Batch;

/// The usage that this node has counted.
#[derive(Debug)]
pub(super) struct Usage {
    ledger: Ledger,
    /// Present once the node has written its last usage.
    handover: Option<Handover>,
    actions: VecDeque<Action>,
}

/// An output of [`Usage`].
#[derive(Debug)]
pub(super) enum Action {
    /// Send a request, and report its result with [`Usage::on_pushed`] by the given time.
    Send(Purpose, SocketAddr, Instant),
    /// The handover has ended, so the node can leave its cluster.
    HandedOver,
}

/// The transfer of the latest usage records from a node that is about to leave.
#[derive(Default, Debug)]
struct Handover {
    /// The records, newest first.
    records: Vec<Record>,
    /// The number of records sent to each node that has a push in flight.
    sent_counts: BTreeMap<SocketAddr, usize>,
    deadline: Instant,
}

impl Usage {
    pub(super) fn new(instance: InstanceId, seed: &Seed) -> Self {
        let writer = seed.fork_at("usage", instance.0).into_rng().next_u32();
        Self { ledger: Ledger::new(writer), handover: None, actions: VecDeque::new() }
    }

    /// Adds a worker's report.
    pub(super) fn add(
        &mut self,
        now: Instant,
        unix_time: UnixTime,
        batch: &Batch,
        registry: &Registry,
    ) {
        self.ledger.add(now, unix_time, batch, registry);
    }

    /// Writes the usage that is due, and this node's watermark.
    pub(super) fn write_due(
        &mut self,
        io: &mut Io,
        records: &mut records::Machine,
        registry: &Registry,
        membership: &Membership,
    ) {
        let was_full = self.ledger.is_full();
        self.ledger.tick(io.now(), membership.peers().len(), registry, records);
        if self.ledger.is_full() && !was_full {
            io.log(LogEvent::UsageFull);
        }
        if self.handover.is_none()
            && let Some(watermark) = self.watermark(records, membership)
        {
            watermark.write(records);
        }
    }

    /// Writes all usage, whether or not it is due.
    pub(super) fn flush(&mut self, records: &mut records::Machine, registry: &Registry) {
        self.ledger.flush(registry, records);
    }

    /// Writes the last usage of a node that leaves its cluster, and deletes its watermark. Returns
    /// the number of records to hand over.
    pub(super) fn close(
        &mut self,
        records: &mut records::Machine,
        registry: &Registry,
        membership: &Membership,
    ) -> usize {
        let count = self.ledger.flush(registry, records) + RECENT_RECORDS;
        self.handover = Some(Handover::default());
        if let Some(watermark) = self.watermark(records, membership) {
            watermark.delete(records);
        }
        count
    }

    /// Pushes the latest `count` usage records to other nodes, which might not pull them in time.
    /// That includes other nodes' usage, which they may just have handed over.
    pub(super) fn start_handover(
        &mut self,
        now: Instant,
        records: &records::Machine,
        count: usize,
        recipients: Vec<SocketAddr>,
    ) {
        if recipients.is_empty() || !records.shares_secrets() {
            return self.actions.push_back(Action::HandedOver);
        }
        let latest = records.newest_first(Kind::USAGE).take(count).cloned();
        // A watermark must not arrive before the usage that it covers.
        let (watermarks, pages): (Vec<_>, Vec<_>) =
            latest.partition(Watermark::is_watermark_record);
        self.handover = Some(Handover {
            records: [pages, watermarks].concat(),
            sent_counts: recipients.iter().map(|to| (*to, 0)).collect(),
            deadline: now + HANDOVER_TIMEOUT,
        });
        for to in recipients {
            self.on_pushed(now, to, true);
        }
    }

    /// Handles the end of a push to the node at `to`.
    pub(super) fn on_pushed(&mut self, now: Instant, to: SocketAddr, success: bool) {
        let Some(handover) = &mut self.handover else {
            return debug_assert!(false, "only a handover pushes usage");
        };
        if let Some(body) = handover.next_push(now, to, success) {
            let due = handover.deadline.min(now + PUSH_TIMEOUT);
            self.actions.push_back(Action::Send(Purpose::UsageHandover(to, body), to, due));
        } else if handover.sent_counts.is_empty() {
            self.actions.push_back(Action::HandedOver);
        }
    }

    pub(super) fn poll(&mut self) -> Option<Action> {
        self.actions.pop_front()
    }

    /// Returns when the next write is due, if any usage has not been written.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.ledger.deadline()
    }

    /// Returns whether this node has usage that does not fit into the records.
    pub(super) const fn is_storage_full(&self) -> bool {
        self.ledger.is_full()
    }

    /// Returns this node's watermark, if it shares managed objects or revocations with other nodes.
    fn watermark(&self, records: &records::Machine, membership: &Membership) -> Option<Watermark> {
        let kinds = [Kind::TENANT, Kind::RULE, Kind::DOMAIN, Kind::PORT, Kind::REVOCATION];
        let is_needed = records.shares_secrets()
            && kinds.iter().any(|kind| records.iter(*kind).next().is_some());
        if !is_needed {
            return None;
        }
        let me = membership.gossip().me();
        let day = self.ledger.first_open_day(records.unix_time());
        Some(Watermark { node: me.id.as_str().into(), address: me.addr.to_string(), day })
    }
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

/// Chooses the nodes that receive the handover, among those that enforce managed objects.
pub(super) fn handover_recipients(
    membership: &Membership,
    management: &Management,
) -> Vec<SocketAddr> {
    let mut members: Vec<_> = membership.gossip().views().map(|view| view.member).collect();
    members.retain(|member| management.peers().supports_objects(member.boot));
    members.sort_by_key(|member| member.state != State::Alive);
    members.iter().take(HANDOVER_RECIPIENTS).map(|member| member.addr).collect()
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::records::{NEVER_EXPIRES, Options};
    use crate::node::control_plane::test_kit::address;

    /// Starts a handover of more usage than one push holds.
    fn hand_over(recipients: Vec<SocketAddr>) -> Usage {
        let mut records =
            records::Machine::new(Options { share_secrets: true, ..Options::new(InstanceId(1)) });
        for page in 0..300 {
            let key = format!("acme/{page}");
            records.put(Kind::USAGE, key.as_bytes(), &[0; 1_000], NEVER_EXPIRES).unwrap();
        }
        let mut usage = Usage::new(InstanceId(1), &Seed::from_u64(1));
        usage.start_handover(Instant::ZERO, &records, usize::MAX, recipients);
        usage
    }

    #[test]
    fn node_without_recipients_leaves_at_once() {
        assert!(matches!(hand_over(Vec::new()).poll(), Some(Action::HandedOver)));
    }

    #[test]
    fn handover_ends_once_each_recipient_has_all_records_or_has_failed() {
        let mut usage = hand_over(vec![address(2), address(3)]);
        let mut pushes = Vec::new();
        while let Action::Send(_, to, _) = usage.poll().unwrap() {
            pushes.push(to);
            usage.on_pushed(Instant::ZERO, to, to == address(2));
        }
        assert_eq!(pushes, [address(2), address(3), address(2)]);
        assert!(usage.poll().is_none());
    }
}
