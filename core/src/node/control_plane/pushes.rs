//! Sends changes to the other nodes, and collects their acknowledgments
//! (`spec/records.md#pushing-changes`).

use super::ControlPlane;
use super::peer_request::Purpose;
use crate::basics::id::{ConnId, InstanceId, WorkerId};
use crate::basics::prelude::*;
use crate::cluster::records::{Input, Kind, Push, Record};
use crate::node::api::admin::RequestId;
use crate::node::message::ToWorker;
use crate::node::model::roster::Roster;

/// The changes that have not been sent yet, and the pushes in flight.
#[derive(Default, Debug)]
pub(super) struct Pushes {
    queued_requests: Vec<RequestId>,
    queued_keys: BTreeSet<RecordKey>,
    in_flight: BTreeMap<u64, OpenPush>,
    last_id: u64,
}

type RecordKey = (Kind, Arc<[u8]>);

/// The records of some changes, on their way to all other nodes.
#[derive(Debug)]
struct OpenPush {
    requests: Vec<RequestId>,
    keys: BTreeSet<RecordKey>,
    /// The names of the recipients.
    names: BTreeMap<InstanceId, String>,
    awaited_responses: usize,
    holds_lock: bool,
    doubts: Doubts,
}

/// The reasons why a change may not be in effect on every known node.
#[derive(Default, Debug)]
pub(super) struct Doubts {
    /// The nodes that were already missing when the change was made.
    pub(super) roster: Roster,
    /// The other nodes that have not granted the write lock or acknowledged the change.
    pub(super) unanswered: BTreeSet<String>,
    /// The nodes that have another version of a changed object.
    pub(super) conflicting: BTreeSet<String>,
}

impl Pushes {
    /// Adds the records on which the response to a request depends to the next push.
    pub(super) fn enqueue(&mut self, request: RequestId, records: Vec<Record>) {
        self.queued_requests.push(request);
        self.queued_keys.extend(records.into_iter().map(|record| (record.kind, record.key)));
    }
}

impl Doubts {
    pub(super) fn is_empty(&self) -> bool {
        self.roster.is_complete() && self.unanswered.is_empty() && self.conflicting.is_empty()
    }
}

impl ControlPlane {
    /// Sends the queued records to all nodes that respond. If the changes have needed the write
    /// lock, `ungranted` has the nodes that have not granted it.
    pub(super) fn push_changes(&mut self, ungranted: Option<&BTreeSet<InstanceId>>) {
        let requests = core::mem::take(&mut self.pushes.queued_requests);
        let keys = core::mem::take(&mut self.pushes.queued_keys);
        let bodies = self.encode_pushes(&keys);
        let recipients = if bodies.is_empty() { Vec::new() } else { self.push_recipients() };
        let name = |node: &InstanceId| {
            super::cluster::peers_of(self.cluster.as_ref()).get(node).map(|peer| peer.id.clone())
        };
        let doubts = Doubts {
            roster: self.roster(),
            unanswered: ungranted.into_iter().flatten().filter_map(name).collect(),
            conflicting: BTreeSet::new(),
        };
        let push = OpenPush {
            requests,
            keys,
            names: recipients.iter().filter_map(|(node, _)| Some((*node, name(node)?))).collect(),
            awaited_responses: recipients.len() * bodies.len(),
            holds_lock: ungranted.is_some(),
            doubts,
        };
        let Some(cluster) = self.cluster.as_mut().filter(|_| push.awaited_responses > 0) else {
            return self.finish_push(push);
        };
        self.pushes.last_id += 1;
        let id = self.pushes.last_id;
        let now = self.clock.now();
        for (node, addr) in recipients {
            for body in &bodies {
                let purpose = Purpose::PushRecords(id, node, body.clone());
                cluster.start_peer_request(now, purpose, addr, now + PUSH_TIMEOUT);
            }
        }
        self.actions.append(&mut cluster.actions);
        self.pushes.in_flight.insert(id, push);
    }

    /// Encodes the current versions of the records that other nodes may receive.
    fn encode_pushes(&self, keys: &BTreeSet<RecordKey>) -> Vec<Bytes> {
        let mut pushes: Vec<Push> = Vec::new();
        let mut cost = 0;
        let shared = keys.iter().filter(|(kind, _)| self.records.is_replicated(*kind));
        for record in shared.filter_map(|(kind, key)| self.records.record(*kind, key)) {
            cost += record.cost();
            if let Some(push) = pushes.last_mut().filter(|_| cost <= PUSH_COST_MAX) {
                push.0.push(record.clone());
            } else {
                cost = record.cost();
                pushes.push(Push(vec![record.clone()]));
            }
        }
        pushes.iter().map(Push::encode).collect()
    }

    /// Returns the nodes that are expected to acknowledge a push.
    fn push_recipients(&self) -> Vec<(InstanceId, SocketAddr)> {
        let Some(cluster) = &self.cluster else { return Vec::new() };
        let members = cluster.gossip.members().filter(|member| {
            cluster.is_responsive(member.boot)
                && crate::node::model::version::version(member).is_none_or(|it| it >= PUSHES_SINCE)
        });
        members.map(|member| (member.boot, member.addr)).collect()
    }

    /// Handles the end of a request of the push `id`.
    pub(super) fn on_push_response(&mut self, id: u64, node: InstanceId, body: Option<Bytes>) {
        let Some(mut push) = self.pushes.in_flight.remove(&id) else {
            return debug_assert!(false, "push {id} is not in flight");
        };
        let name = push.names.get(&node).cloned();
        match body.and_then(|body| Push::decode(&body).ok()) {
            Some(response) => {
                let is_pushed = |it: &Record| push.keys.contains(&(it.kind, Arc::clone(&it.key)));
                if response.0.iter().any(is_pushed) {
                    push.doubts.conflicting.extend(name);
                }
                self.send_to_records(Input::Pushed(response));
            }
            None => push.doubts.unanswered.extend(name),
        }
        push.awaited_responses -= 1;
        if push.awaited_responses == 0 {
            self.finish_push(push);
        } else {
            self.pushes.in_flight.insert(id, push);
        }
    }

    fn finish_push(&mut self, push: OpenPush) {
        if push.holds_lock {
            self.write_lock.release();
        }
        self.confirmations.on_pushed(&push.requests, &Arc::new(push.doubts));
    }

    /// Merges the records that another node has pushed. The response waits until all workers
    /// enforce the records, and have opened their ports.
    pub(super) fn receive_push(&mut self, (worker, to): (WorkerId, ConnId), body: &[u8]) {
        let Ok(push) = Push::decode(body) else {
            return self.send_to_worker(worker, ToWorker::SyncResponse { to, bytes: Bytes::new() });
        };
        if push.0.is_empty() {
            let bytes = push.encode();
            return self.send_to_worker(worker, ToWorker::SyncResponse { to, bytes });
        }
        let objects: Vec<Record> =
            push.0.iter().filter(|record| record.kind.is_managed_object()).cloned().collect();
        self.send_to_records(Input::Pushed(push));
        self.pump_management();
        self.publish_revocations();
        let mut conflicts = Vec::new();
        for pushed in &objects {
            let own = self.records.record(pushed.kind, &pushed.key);
            if own.is_none_or(|own| own.value != pushed.value) && conflicts.len() < CONFLICTS_MAX {
                // A record that does not fit is returned unchanged, which also denies the receipt.
                conflicts.push(own.unwrap_or(pushed).clone());
            }
        }
        let has_ports = objects.iter().any(|record| record.kind == Kind::PORT);
        self.defer_receipt((worker, to), conflicts, has_ports);
    }
}

/// How long a response waits for another node to enforce the change.
pub(super) const PUSH_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum total cost of the records in one request. It exceeds the cost of any record.
const PUSH_COST_MAX: usize = 512 << 10;
/// The maximum number of differing records in a response. The sender pulls the others.
const CONFLICTS_MAX: usize = 16;
/// The first version that accepts pushes.
pub(super) const PUSHES_SINCE: [u32; 3] = [0, 1, 3];
