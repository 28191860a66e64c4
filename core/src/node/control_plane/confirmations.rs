//! Holds back the response to a change of access until the change is in effect: every worker
//! enforces it, storage has written it, and every known node has acknowledged the same. This is the
//! only place that decides whether such a response may lack the warning `nodes_unreachable`.

use super::io::Io;
use super::ports::PortFailures;
use super::pushes::{Doubts, PUSH_TIMEOUT};
use super::revocations::AppliedEdit;
use crate::access::auth::Revocation;
use crate::basics::id::{ConnId, WorkerId};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::cluster::records::{self, Kind, Push, Record};
use crate::node::api::admin::{Caller, Operation, Request, RequestId, Response};
use crate::node::api::management::{Error, Output, Purpose};
use crate::node::message::EnforcedVersion;

/// The changes that have been made, and whose responses wait.
#[derive(Debug)]
pub(super) struct Confirmations {
    pending: BTreeMap<RequestId, PendingChange>,
    /// What each worker enforces.
    enforced_versions: BTreeMap<WorkerId, EnforcedSerials>,
    deferred_receipts: VecDeque<DeferredReceipt>,
}

/// The result of a request that has changed access.
#[derive(Debug)]
pub(super) enum Outcome {
    Object(Output),
    Revocation(AppliedEdit),
}

/// A change that is in effect, and whose request can get its response.
#[derive(Debug)]
pub(super) enum Confirmed {
    Object(Output),
    /// A change of the revocations, with the warning if some known node may lack it.
    Revocation(AppliedEdit, Option<String>),
    NotStored(Response),
}

#[derive(Debug)]
struct PendingChange {
    outcome: Outcome,
    caller: Caller,
    /// False for a backup. It changes only the audit log, and is needed most when storage fails.
    needs_storage: bool,
    /// What the workers must enforce, and the sequence number that storage must reach. Both are
    /// known once the records have reported the change.
    required_versions: Option<(EnforcedSerials, u64)>,
    /// Why other nodes may lack the change, or `None` while it is still being sent to them.
    doubts: Option<Arc<Doubts>>,
    deadline: Instant,
}

/// The response to another node's push, which waits for the workers and for storage.
#[derive(Debug)]
struct DeferredReceipt {
    required: EnforcedSerials,
    /// The sequence number that storage must reach.
    sequence: u64,
    conn: (WorkerId, ConnId),
    /// This node's versions of the pushed objects, where they differ.
    conflicts: Vec<Record>,
    has_ports: bool,
    /// When the other node stops waiting.
    deadline: Instant,
}

/// The serial numbers of a registry and of an update of the revocations.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct EnforcedSerials {
    objects: u64,
    revocations: u64,
}

impl Confirmations {
    pub(super) fn new(workers: u16) -> Self {
        let enforced = (0..workers).map(|id| (WorkerId(id), EnforcedSerials::default())).collect();
        Self {
            pending: BTreeMap::new(),
            enforced_versions: enforced,
            deferred_receipts: VecDeque::new(),
        }
    }

    /// Holds the response to a request until its change is in effect and has been pushed.
    pub(super) fn defer_response(&mut self, now: Instant, request: &Request, outcome: Outcome) {
        let is_backup = matches!(&request.operation, Operation::Manage(command)
            if command.purpose == Purpose::Backup);
        let change = PendingChange {
            outcome,
            caller: request.caller.clone(),
            needs_storage: !is_backup,
            required_versions: None,
            doubts: None,
            deadline: request.deadline,
        };
        // Workers limit their open requests, so this bounds the map even if the disk hangs.
        self.pending.retain(|_, change| change.deadline > now);
        self.pending.insert(request.id, change);
    }

    /// Holds the response to another node's push until the workers enforce the `required` versions
    /// and have opened their ports, and the records are stored. The push contained `objects`, which
    /// `records` have merged.
    pub(super) fn defer_receipt(
        &mut self,
        now: Instant,
        conn: (WorkerId, ConnId),
        objects: &[Record],
        records: &records::Machine,
        required: EnforcedSerials,
    ) {
        let mut conflicts = Vec::new();
        for pushed in objects {
            let own = records.record(pushed.kind, &pushed.key);
            if own.is_none_or(|own| own.value != pushed.value) && conflicts.len() < CONFLICTS_MAX {
                // A record that does not fit is returned unchanged, which also denies the receipt.
                conflicts.push(own.unwrap_or(pushed).clone());
            }
        }
        let has_ports = objects.iter().any(|record| record.kind == Kind::PORT);
        let deadline = now + PUSH_TIMEOUT;
        // Workers limit the concurrent requests of other nodes, so this bounds the queue.
        self.deferred_receipts.retain(|receipt| receipt.deadline > now);
        self.deferred_receipts.push_back(DeferredReceipt {
            required,
            sequence: records.summary().sequence,
            conn,
            conflicts,
            has_ports,
            deadline,
        });
    }

    pub(super) fn record_enforced(&mut self, worker: WorkerId, enforced: EnforcedVersion) {
        let serials = self.enforced_versions.entry(worker).or_default();
        match enforced {
            EnforcedVersion::Objects(serial) => serials.objects = serial,
            EnforcedVersion::Revocations(serial) => serials.revocations = serial,
        }
    }

    /// Handles the end of the push for some requests.
    pub(super) fn on_pushed(&mut self, requests: &[RequestId], doubts: &Arc<Doubts>) {
        for request in requests {
            if let Some(change) = self.pending.get_mut(request) {
                change.doubts = Some(Arc::clone(doubts));
            }
        }
    }

    /// Makes the requests for the same name also wait for `extension`, which has a later time.
    pub(super) fn extend_revocation(&mut self, extension: &Revocation) {
        for change in self.pending.values_mut() {
            if let Outcome::Revocation(AppliedEdit::Add(added, _)) = &mut change.outcome
                && (added.of, &added.normalized().name) == (extension.of, &extension.name)
            {
                added.at = added.at.max(extension.at);
                change.required_versions = None;
            }
        }
    }

    /// Acknowledges the other nodes' pushes that all workers enforce, and that survive a crash.
    pub(super) fn send_receipts(
        &mut self,
        io: &mut Io,
        records: &records::Machine,
        port_failures: &PortFailures,
    ) {
        let is_due = |receipt: &mut DeferredReceipt| {
            self.enforced_versions.values().all(|enforced| enforced.covers(receipt.required))
                && records.is_stored(receipt.sequence).is_some()
        };
        while let Some(receipt) = self.deferred_receipts.pop_front_if(is_due) {
            if records.is_stored(receipt.sequence) == Some(false) {
                io.respond_to_peer(receipt.conn, Bytes::new());
                continue;
            }
            let mut response = Push(receipt.conflicts);
            if receipt.has_ports {
                response.0.extend(port_failures.record(records).cloned());
            }
            io.respond_to_peer(receipt.conn, response.encode());
        }
    }

    /// Removes a change that waits for nothing more. `latest` covers all changes so far.
    pub(super) fn pop_confirmed(
        &mut self,
        latest: EnforcedSerials,
        records: &records::Machine,
    ) -> Option<(RequestId, Confirmed)> {
        let (id, is_stored) = self.pending.iter_mut().find_map(|(id, change)| {
            let goal = change
                .required_versions
                .get_or_insert_with(|| (latest, records.summary().sequence));
            let is_in_effect = change.doubts.is_some()
                && self.enforced_versions.values().all(|enforced| enforced.covers(goal.0));
            let is_stored = if change.needs_storage { records.is_stored(goal.1)? } else { true };
            is_in_effect.then_some((*id, is_stored))
        })?;
        Some((id, self.pending.remove(&id)?.confirm(is_stored)))
    }
}

impl EnforcedSerials {
    pub(super) const fn new(objects: u64, revocations: u64) -> Self {
        Self { objects, revocations }
    }

    const fn covers(self, required: Self) -> bool {
        self.objects >= required.objects && self.revocations >= required.revocations
    }
}

impl PendingChange {
    fn confirm(self, is_stored: bool) -> Confirmed {
        if !is_stored {
            return Confirmed::NotStored(
                Error::from_reason(Reason::Internal, NOT_STORED_MESSAGE).into(),
            );
        }
        let warning = self.doubts.and_then(|doubts| doubts.warning(&self.caller));
        match self.outcome {
            Outcome::Object(mut output) => {
                if let Some(text) = warning.filter(|_| !output.has_warning("nodes_unreachable")) {
                    output.add_warning("nodes_unreachable", &text);
                }
                Confirmed::Object(output)
            }
            Outcome::Revocation(edit) => Confirmed::Revocation(edit, warning),
        }
    }
}

/// The maximum number of differing records in a response. The sender pulls the others.
const CONFLICTS_MAX: usize = 16;

const NOT_STORED_MESSAGE: &str = "the change is in effect, but this node could not store it, so a \
    restart may undo it; check the node's log and state directory, and repeat the request";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::basics::id::{ConnIds, Side};
    use crate::node::control_plane::test_kit::empty_records;

    #[test]
    fn response_waits_for_the_push_and_for_every_worker() {
        let records = empty_records();
        let latest = EnforcedSerials::new(0, 1);
        let request = Request::new(Caller::Anonymous, Operation::RenewCertificate(String::new()));
        // Each of the three acknowledgments comes last once.
        for last in 0..3 {
            let mut confirmations = Confirmations::new(2);
            let outcome = Outcome::Revocation(AppliedEdit::Remove(Vec::new()));
            confirmations.defer_response(Instant::ZERO, &request, outcome);
            for step in 1..=3 {
                assert!(confirmations.pop_confirmed(latest, &records).is_none());
                match (last + step) % 3 {
                    2 => confirmations.on_pushed(&[request.id], &Arc::default()),
                    worker => confirmations
                        .record_enforced(WorkerId(worker), EnforcedVersion::Revocations(1)),
                }
            }
            let confirmed = confirmations.pop_confirmed(latest, &records);
            assert!(matches!(confirmed, Some((_, Confirmed::Revocation(_, None)))));
        }
    }

    #[test]
    fn push_is_acknowledged_once_the_workers_enforce_it() {
        let records = empty_records();
        let port_failures = PortFailures::new("a");
        let mut io = Io::new(Instant::ZERO, 1);
        let mut confirmations = Confirmations::new(1);
        let conn = (WorkerId(0), ConnIds::new(Side::Accepted).issue());
        confirmations.defer_receipt(Instant::ZERO, conn, &[], &records, EnforcedSerials::new(2, 0));
        for serial in 1..=2 {
            confirmations.record_enforced(WorkerId(0), EnforcedVersion::Objects(serial));
            confirmations.send_receipts(&mut io, &records, &port_failures);
            assert_eq!(io.has_actions(), serial == 2);
        }
    }
}
