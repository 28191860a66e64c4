//! Holds back the response to a change of access until the change is in effect: every worker
//! enforces it, storage has written it, and every known node has acknowledged it. This is the only
//! place that decides whether such a response may lack the warning `nodes_unreachable`.

use super::ControlPlane;
use super::pushes::{Doubts, PUSH_TIMEOUT};
use super::revocations::AppliedEdit;
use crate::access::auth::Revocation;
use crate::basics::id::{ConnId, WorkerId};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::cluster::records::{self, Push, Record};
use crate::node::api::admin::{Caller, Request, RequestId};
use crate::node::api::management::{Error, Output, ports};
use crate::node::api::node_view::describe_missing;
use crate::node::message::{EnforcedVersion, ToWorker};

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

#[derive(Debug)]
struct PendingChange {
    outcome: Outcome,
    caller: Caller,
    /// What the workers must enforce, and the sequence number that storage must reach. Both are
    /// known once the records have reported the change.
    required_versions: Option<(EnforcedSerials, u64)>,
    /// The result of the change's push, once the push has ended.
    doubts: Option<Arc<Doubts>>,
    deadline: Instant,
}

/// The response to another node's push, which waits for the workers.
#[derive(Debug)]
struct DeferredReceipt {
    required: EnforcedSerials,
    conn: (WorkerId, ConnId),
    /// This node's versions of the pushed objects, where they differ.
    conflicts: Vec<Record>,
    has_ports: bool,
    /// When the other node stops waiting.
    deadline: Instant,
}

#[derive(Clone, Copy, Default, Debug)]
struct EnforcedSerials {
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

    pub(super) fn record_enforced(&mut self, worker: WorkerId, enforced: EnforcedVersion) {
        let serials = self.enforced_versions.entry(worker).or_default();
        match enforced {
            EnforcedVersion::Objects(serial) => serials.objects = serial,
            EnforcedVersion::Revocations(serial) => serials.revocations = serial,
        }
    }

    fn pop_receipt(&mut self) -> Option<DeferredReceipt> {
        self.deferred_receipts.pop_front_if(|receipt| {
            self.enforced_versions.values().all(|enforced| enforced.covers(receipt.required))
        })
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
                (added.at, change.required_versions) = (added.at.max(extension.at), None);
            }
        }
    }

    /// Removes a change that waits for nothing more, and returns whether it was stored. `latest`
    /// covers all changes so far.
    fn pop_confirmed(
        &mut self,
        latest: EnforcedSerials,
        records: &records::Machine,
    ) -> Option<(RequestId, PendingChange, bool)> {
        let (id, is_stored) = self.pending.iter_mut().find_map(|(id, change)| {
            let goal = change
                .required_versions
                .get_or_insert_with(|| (latest, records.summary().sequence));
            let is_in_effect = change.doubts.is_some()
                && self.enforced_versions.values().all(|enforced| enforced.covers(goal.0));
            Some((*id, records.is_stored(goal.1).filter(|_| is_in_effect)?))
        })?;
        Some((id, self.pending.remove(&id)?, is_stored))
    }
}

impl EnforcedSerials {
    const fn covers(self, required: Self) -> bool {
        self.objects >= required.objects && self.revocations >= required.revocations
    }
}

impl PendingChange {
    /// Returns the warning for a change that some known node may lack.
    fn warning(&self) -> Option<String> {
        let doubts = self.doubts.as_deref().filter(|doubts| !doubts.is_empty())?;
        let unanswered = doubts.unanswered.iter().map(|node| format!("{node} did not answer"));
        let conflicting =
            doubts.conflicting.iter().map(|node| format!("{node} has a concurrent change"));
        let findings = unanswered.chain(conflicting).collect();
        let details = describe_missing(&doubts.roster.missing, findings, &self.caller);
        Some(format!(
            "some nodes were unreachable{details}, and apply this change once they reconnect; if \
             they have changed the same object, the merge can lose a part of either change"
        ))
    }
}

impl ControlPlane {
    /// Responds to a request once its change is in effect. All nodes must have `records`, whether or
    /// not this request has written them. The caller must then call [`Self::push_changes`].
    pub(super) fn await_confirmation(
        &mut self,
        request: &Request,
        outcome: Outcome,
        records: Vec<Record>,
    ) {
        let change = PendingChange {
            outcome,
            caller: request.caller.clone(),
            required_versions: None,
            doubts: None,
            deadline: request.deadline,
        };
        self.pushes.enqueue(request.id, records);
        self.records.retry_storage();
        // Workers limit their open requests, so this bounds the map even if the disk hangs.
        let now = self.clock.now();
        self.confirmations.pending.retain(|_, change| change.deadline > now);
        self.confirmations.pending.insert(request.id, change);
    }

    /// Acknowledges another node's push once the workers enforce all changes so far.
    pub(super) fn defer_receipt(
        &mut self,
        conn: (WorkerId, ConnId),
        conflicts: Vec<Record>,
        has_ports: bool,
    ) {
        let now = self.clock.now();
        let required = self.latest_serials();
        let deadline = now + PUSH_TIMEOUT;
        let receipts = &mut self.confirmations.deferred_receipts;
        // Workers limit the concurrent requests of other nodes, so this bounds the queue.
        receipts.retain(|receipt| receipt.deadline > now);
        receipts.push_back(DeferredReceipt { required, conn, conflicts, has_ports, deadline });
    }

    /// Returns the serial numbers that cover all changes so far.
    fn latest_serials(&self) -> EnforcedSerials {
        let objects = self.management.as_ref().map_or(0, |it| it.registry().serial);
        EnforcedSerials { objects, revocations: self.revocations.serial() }
    }

    /// Responds to the requests whose changes are in effect.
    pub(super) fn confirm_changes(&mut self) {
        while let Some(receipt) = self.confirmations.pop_receipt() {
            let mut response = Push(receipt.conflicts);
            if receipt.has_ports {
                response.0.extend(self.port_failure_record().cloned());
            }
            let (worker, to) = receipt.conn;
            self.send_to_worker(worker, ToWorker::SyncResponse { to, bytes: response.encode() });
        }
        let latest = self.latest_serials();
        while let Some((id, change, is_stored)) =
            self.confirmations.pop_confirmed(latest, &self.records)
        {
            let warning = change.warning();
            let response = match change.outcome {
                _ if !is_stored => Error::from_reason(Reason::Internal, NOT_STORED_MESSAGE).into(),
                Outcome::Object(mut output) => {
                    if let Some(text) = warning.filter(|_| !output.has_warning("nodes_unreachable"))
                    {
                        output.add_warning("nodes_unreachable", &text);
                    }
                    ports::mark_bind_failure(&mut output, self.unavailable_ports());
                    output.into()
                }
                Outcome::Revocation(edit) => self.revocation_receipt(edit, warning.as_deref()),
            };
            self.respond(id, response);
        }
    }
}

const NOT_STORED_MESSAGE: &str = "the change is in effect, but this node could not store it, so a \
    restart may undo it; check the node's log and state directory, and repeat the request";
