//! Sends changes to the other nodes, and collects their acknowledgments
//! (`spec/records.md#pushing-changes`).

use super::membership::Purpose;
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::cluster::records::{self, Kind, Push, Record};
use crate::node::api::admin::{Caller, RequestId};
use crate::node::api::node_view::describe_missing;
use crate::node::model::roster::Roster;
use crate::routing::Peers;

/// The changes that have not been sent yet, and the pushes in flight.
#[derive(Default, Debug)]
pub(super) struct Pushes {
    queued_requests: Vec<RequestId>,
    queued_keys: BTreeSet<RecordKey>,
    in_flight: BTreeMap<u64, OpenPush>,
    last_id: u64,
    actions: VecDeque<Action>,
}

/// The other nodes at the start of a push.
pub(super) struct Audience<'a> {
    pub(super) peers: &'a Peers,
    pub(super) roster: Roster,
    /// The nodes that are expected to acknowledge a push.
    pub(super) recipients: Vec<(InstanceId, SocketAddr)>,
}

/// An output of [`Pushes`].
#[derive(Debug)]
pub(super) enum Action {
    /// Send a request, and report its result with [`Pushes::on_response`].
    Send(Purpose, SocketAddr),
    /// Merge the records with which another node has responded.
    Merge(Push),
    /// A push of changes that have needed the write lock has ended.
    ReleaseLock,
    /// The push for these requests has ended.
    Finished(Vec<RequestId>, Arc<Doubts>),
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
    roster: Roster,
    /// The other nodes that have not granted the write lock or acknowledged the change.
    unanswered: BTreeSet<String>,
    /// The nodes that have another version of a changed object.
    conflicting: BTreeSet<String>,
}

impl Pushes {
    /// Adds the records on which the response to a request depends to the next push.
    pub(super) fn enqueue(&mut self, request: RequestId, records: Vec<Record>) {
        self.queued_requests.push(request);
        self.queued_keys.extend(records.into_iter().map(|record| (record.kind, record.key)));
    }

    /// Sends the queued records to all nodes that respond. If the changes have needed the write
    /// lock, `ungranted` has the nodes that have not granted it.
    pub(super) fn start(
        &mut self,
        records: &records::Machine,
        audience: Audience<'_>,
        ungranted: Option<&BTreeSet<InstanceId>>,
    ) {
        let Audience { peers, roster, recipients } = audience;
        let keys = core::mem::take(&mut self.queued_keys);
        let bodies = encode_pushes(&keys, records);
        let name = |node: &InstanceId| peers.get(node).map(|peer| peer.id.clone());
        let doubts = Doubts {
            roster,
            unanswered: ungranted.into_iter().flatten().filter_map(name).collect(),
            conflicting: BTreeSet::new(),
        };
        let push = OpenPush {
            requests: core::mem::take(&mut self.queued_requests),
            keys,
            names: recipients.iter().filter_map(|(node, _)| Some((*node, name(node)?))).collect(),
            awaited_responses: recipients.len() * bodies.len(),
            holds_lock: ungranted.is_some(),
            doubts,
        };
        if push.awaited_responses == 0 {
            return self.finish(push);
        }
        self.last_id += 1;
        for (node, addr) in recipients {
            for body in &bodies {
                let purpose = Purpose::PushRecords(self.last_id, node, body.clone());
                self.actions.push_back(Action::Send(purpose, addr));
            }
        }
        self.in_flight.insert(self.last_id, push);
    }

    /// Handles the end of a request of the push `id`.
    pub(super) fn on_response(&mut self, id: u64, node: InstanceId, body: Option<Bytes>) {
        let Some(mut push) = self.in_flight.remove(&id) else {
            return debug_assert!(false, "push {id} is not in flight");
        };
        let name = push.names.get(&node).cloned();
        match body.and_then(|body| Push::decode(&body).ok()) {
            Some(response) => {
                let is_pushed =
                    |record: &Record| push.keys.contains(&(record.kind, Arc::clone(&record.key)));
                if response.0.iter().any(is_pushed) {
                    push.doubts.conflicting.extend(name);
                }
                self.actions.push_back(Action::Merge(response));
            }
            None => push.doubts.unanswered.extend(name),
        }
        push.awaited_responses -= 1;
        if push.awaited_responses == 0 {
            self.finish(push);
        } else {
            self.in_flight.insert(id, push);
        }
    }

    pub(super) fn poll(&mut self) -> Option<Action> {
        self.actions.pop_front()
    }

    fn finish(&mut self, push: OpenPush) {
        if push.holds_lock {
            self.actions.push_back(Action::ReleaseLock);
        }
        self.actions.push_back(Action::Finished(push.requests, Arc::new(push.doubts)));
    }
}

impl Doubts {
    /// Returns the warning for a change that some known node may lack.
    pub(super) fn warning(&self, caller: &Caller) -> Option<String> {
        if self.roster.is_complete() && self.unanswered.is_empty() && self.conflicting.is_empty() {
            return None;
        }
        let unanswered = self.unanswered.iter().map(|node| format!("{node} did not confirm"));
        let conflicting =
            self.conflicting.iter().map(|node| format!("{node} has a concurrent change"));
        let findings = unanswered.chain(conflicting).collect();
        let details = describe_missing(&self.roster.missing, findings, caller);
        Some(format!(
            "some nodes were unreachable{details}, and apply this change once they reconnect; if \
             they have changed the same object, the merge can lose a part of either change"
        ))
    }
}

/// Encodes the current versions of the records that other nodes may receive.
fn encode_pushes(keys: &BTreeSet<RecordKey>, records: &records::Machine) -> Vec<Bytes> {
    let mut pushes: Vec<Push> = Vec::new();
    let mut cost = 0;
    let shared = keys.iter().filter(|(kind, _)| records.is_replicated(*kind));
    for record in shared.filter_map(|(kind, key)| records.record(*kind, key)) {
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

/// How long a response waits for another node to enforce the change.
pub(super) const PUSH_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum total cost of the records in one request. It exceeds the cost of any record.
const PUSH_COST_MAX: usize = 512 << 10;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::basics::id::{QueryId, WorkerId};
    use crate::cluster::records::NEVER_EXPIRES;
    use crate::node::control_plane::test_kit::{address, empty_records};
    use crate::routing::{Peer, PeerHealth};

    /// Pushes one record to the node `b`, and returns the warning that its response causes.
    fn warning(respond: impl FnOnce(Record) -> Option<Push>) -> Option<String> {
        let mut records = empty_records();
        records.put(Kind::REVOCATION, b"key", &[], NEVER_EXPIRES).unwrap();
        let record = records.record(Kind::REVOCATION, b"key").unwrap().clone();
        let node = InstanceId(2);
        let peer = Peer { id: "b".into(), addr: address(2), health: PeerHealth::Alive };
        let audience = Audience {
            peers: &[(node, peer)].into(),
            roster: Roster::default(),
            recipients: vec![(node, address(2))],
        };
        let mut pushes = Pushes::default();
        pushes.enqueue((WorkerId(0), QueryId(1)), vec![record.clone()]);
        pushes.start(&records, audience, Some(&BTreeSet::new()));
        let Some(Action::Send(Purpose::PushRecords(id, ..), _)) = pushes.poll() else {
            panic!("expected a push")
        };
        assert!(pushes.poll().is_none(), "the lock must be held until the response");
        pushes.on_response(id, node, respond(record).as_ref().map(Push::encode));
        let actions: Vec<_> = core::iter::from_fn(|| pushes.poll()).collect();
        let [.., Action::ReleaseLock, Action::Finished(_, doubts)] = &actions[..] else {
            panic!("the push has not ended: {actions:?}")
        };
        doubts.warning(&Caller::Anonymous)
    }

    #[test]
    fn acknowledged_push_causes_no_warning() {
        assert_eq!(warning(|_| Some(Push::default())), None);
    }

    #[test]
    fn failed_push_or_another_version_of_the_record_causes_a_warning() {
        assert!(warning(|_| None).is_some());
        assert!(warning(|record| Some(Push(vec![record]))).is_some());
    }
}
