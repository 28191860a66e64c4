//! Holds back the response to a change of access until the change is in effect: every worker
//! enforces it, storage has written it, and the other nodes have received it.

use super::ControlPlane;
use super::peer_request::Purpose;
use super::revocations::AppliedEdit;
use crate::access::auth::Revocation;
use crate::basics::id::{ConnId, WorkerId};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::cluster::records::{self, Push, Record};
use crate::routing::{Peer, PeerHealth};
use crate::server::admin::{Request, RequestId};
use crate::server::management::{Error, Output, Reachability, WRITE_LOCK_SINCE, ports};
use crate::server::message::{EnforcedVersion, ToWorker};

/// The changes that have been made, and whose responses wait.
#[derive(Debug)]
pub(super) struct Confirmations {
    pending: BTreeMap<RequestId, PendingChange>,
    /// What each worker enforces.
    enforced_versions: BTreeMap<WorkerId, EnforcedSerials>,
    /// The connections of other nodes that have pushed ports, each with the registry that the
    /// workers must enforce before the response.
    deferred_receipts: VecDeque<(u64, (WorkerId, ConnId))>,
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
    /// What the workers must enforce, and the sequence number that storage must reach. Both are
    /// known once the records have reported the change.
    required_versions: Option<(EnforcedSerials, u64)>,
    pushes_in_flight: usize,
    /// Whether another node has not acknowledged the change.
    is_partial: bool,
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

    pub(super) fn defer_receipt(&mut self, serial: u64, to: (WorkerId, ConnId)) {
        self.deferred_receipts.push_back((serial, to));
    }

    fn pop_receipt(&mut self) -> Option<(WorkerId, ConnId)> {
        let is_due = |serial: u64| self.enforced_versions.values().all(|it| it.objects >= serial);
        self.deferred_receipts.pop_front_if(|(serial, _)| is_due(*serial)).map(|(_, to)| to)
    }

    /// Handles the end of a push to another node.
    pub(super) fn on_pushed(&mut self, request: RequestId, success: bool) {
        if let Some(change) = self.pending.get_mut(&request) {
            change.pushes_in_flight -= 1;
            change.is_partial |= !success;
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
            let EnforcedSerials { objects, revocations } = goal.0;
            let covers =
                |it: &EnforcedSerials| it.objects >= objects && it.revocations >= revocations;
            let is_in_effect =
                change.pushes_in_flight == 0 && self.enforced_versions.values().all(covers);
            Some((*id, records.is_stored(goal.1).filter(|_| is_in_effect)?))
        })?;
        Some((id, self.pending.remove(&id)?, is_stored))
    }
}

impl ControlPlane {
    /// Returns whether a node may be running beyond a partition: it neither responds nor has left.
    pub(super) fn has_unreachable_nodes(&self) -> bool {
        !self.join_failures().is_empty()
            || Reachability::new(self.gossip()).has_unreachable_node(&self.records)
    }

    /// Pushes the `written` records to the other nodes, and waits for the change to take effect.
    pub(super) fn replicate_and_wait(
        &mut self,
        request: &Request,
        outcome: Outcome,
        written: Vec<Record>,
        is_partial: bool,
    ) {
        let is_suspect = |peer: &Peer| peer.standing == PeerHealth::Suspect;
        // The advertisement of a node that has just joined can arrive after the node is ready.
        let all_support = self.oldest_version().is_some_and(|it| it >= WRITE_LOCK_SINCE);
        let now = self.clock.now();
        let mut change = PendingChange {
            outcome,
            required_versions: None,
            pushes_in_flight: 0,
            is_partial,
            deadline: request.deadline,
        };
        if let (Some(cluster), Some(management)) = (&mut self.cluster, &self.management)
            && !written.is_empty()
            && self.records.shares_secrets()
        {
            let body = Push(written).encode();
            let peers = cluster
                .peers
                .iter()
                .filter(|(node, _)| all_support || management.peers.supports_objects(**node));
            let peers: Vec<_> = peers.filter(|it| !is_suspect(it.1)).map(|it| it.1.addr).collect();
            change.pushes_in_flight = peers.len();
            for addr in peers {
                cluster.start_peer_request(
                    Purpose::PushRecords(request.id, body.clone()),
                    addr,
                    now + PUSH_TIMEOUT,
                );
            }
            self.actions.append(&mut cluster.actions);
        }
        self.records.retry_storage();
        // Workers limit their open requests, so this bounds the map even if the disk hangs.
        self.confirmations.pending.retain(|_, change| change.deadline > now);
        self.confirmations.pending.insert(request.id, change);
    }

    /// Responds to the requests whose changes are in effect.
    pub(super) fn confirm_changes(&mut self) {
        while let Some((worker, to)) = self.confirmations.pop_receipt() {
            let bytes = Push(self.port_failure_record().into_iter().cloned().collect()).encode();
            self.send_to_worker(worker, ToWorker::SyncResponse { to, bytes });
        }
        let objects = self.management.as_ref().map_or(0, |it| it.registry().serial);
        let latest = EnforcedSerials { objects, revocations: self.revocations.serial() };
        while let Some((id, change, is_stored)) =
            self.confirmations.pop_confirmed(latest, &self.records)
        {
            let warning = change.is_partial.then_some(PARTIAL_MESSAGE);
            let response = match change.outcome {
                _ if !is_stored => Error::from_reason(Reason::Internal, NOT_STORED_MESSAGE).into(),
                Outcome::Object(mut output) => {
                    if change.is_partial && !output.has_warning("nodes_unreachable") {
                        output.add_warning("nodes_unreachable", PARTIAL_MESSAGE);
                    }
                    ports::mark_bind_failure(&mut output, self.unavailable_ports());
                    output.into()
                }
                Outcome::Revocation(requested) => self.revocation_receipt(requested, warning),
            };
            self.respond(id, response);
        }
    }
}

/// How long a response waits for another node to receive the change.
const PUSH_TIMEOUT: Duration = Duration::from_secs(1);

const NOT_STORED_MESSAGE: &str = "the change is in effect, but this node could not store it, so a \
    restart may undo it; check the node's log and state directory, and repeat the request";
const PARTIAL_MESSAGE: &str = "some nodes were unreachable, and apply this change once they \
    reconnect; if they have changed the same object, the merge can lose a part of either change";
