//! Gives the changes of managed objects one order among the nodes that reach each other
//! (`spec/objects.md`).
//!
//! This is the mutual exclusion of Ricart and Agrawala, with a timeout. A node asks all others for
//! the *write lock*, and each response carries the objects that the node may lack. A request thus
//! runs only on the node that received it, and no role has to move when nodes join or leave.

use crate::basics::id::{ConnId, InstanceId, WorkerId};
use crate::basics::pause::PauseDetector;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::basics::varint;
use crate::cluster::records::{Page, WriteLockRequest};
use crate::node::api::admin::Request;

/// The changes that wait for the write lock on this node, and the other nodes' requests for it.
#[derive(Debug)]
pub(super) struct WriteLock {
    local_instance: InstanceId,
    /// The highest ticket that this node has taken or received, which is a Lamport clock.
    highest_ticket: u64,
    round: Option<Round>,
    /// Whether this node has made changes that the other nodes have not acknowledged yet.
    is_held: bool,
    deferred_requests: Vec<DeferredRequest>,
    /// The sequence number of each node up to which its responses have delivered all objects.
    peer_cursors: BTreeMap<InstanceId, u64>,
}

/// The other nodes that gossip lists. Those that can grant the write lock have an address.
pub(super) type Members = BTreeMap<InstanceId, Option<SocketAddr>>;

/// An output of [`WriteLock`].
#[derive(Debug)]
pub(super) enum Action {
    /// Send this request, and report its result with [`WriteLock::on_response`] by the given time.
    SendRequest(SocketAddr, WriteLockRequest, Instant),
    /// Respond to another node's request.
    Grant((WorkerId, ConnId), WriteLockRequest),
    /// Run the changes and push their records, and then call [`WriteLock::release`]. The nodes in
    /// `ungranted` have not responded in time.
    RunChanges { changes: Vec<Arc<Request>>, ungranted: BTreeSet<InstanceId> },
}

/// One attempt to get the write lock, for all changes that arrive before it ends.
#[derive(Debug)]
struct Round {
    ticket: u64,
    deadline: Instant,
    changes: Vec<Arc<Request>>,
    responses: BTreeMap<InstanceId, ResponseState>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ResponseState {
    Pending,
    Granted,
    Failed,
}

/// Another node's request that has no response yet.
#[derive(Debug)]
struct DeferredRequest {
    conn: (WorkerId, ConnId),
    request: WriteLockRequest,
    deadline: Instant,
}

impl WriteLock {
    pub(super) const fn new(local_instance: InstanceId) -> Self {
        Self {
            local_instance,
            highest_ticket: 0,
            round: None,
            is_held: false,
            deferred_requests: Vec::new(),
            peer_cursors: BTreeMap::new(),
        }
    }

    /// Queues a change. The workers' limit on open requests bounds the queue.
    pub(super) fn enqueue(&mut self, now: Instant, change: Arc<Request>) {
        let round = self.round.get_or_insert_with(|| {
            self.highest_ticket = (self.highest_ticket + 1).min(varint::VALUE_LIMIT - 1);
            Round {
                ticket: self.highest_ticket,
                deadline: now + TIMEOUT,
                changes: Vec::new(),
                responses: BTreeMap::new(),
            }
        });
        round.changes.push(change);
    }

    pub(super) fn on_request(
        &mut self,
        now: Instant,
        conn: (WorkerId, ConnId),
        request: WriteLockRequest,
    ) {
        self.highest_ticket = self.highest_ticket.max(request.ticket);
        if self.deferred_requests.len() < DEFERRED_MAX {
            self.deferred_requests.push(DeferredRequest { conn, request, deadline: now + TIMEOUT });
        }
    }

    /// Handles the result of an [`Action::SendRequest`]. The caller merges the page's records.
    pub(super) fn on_response(&mut self, request: WriteLockRequest, page: Option<&Page>) {
        if let Some(page) = page {
            self.peer_cursors.insert(request.to, page.up_to_sequence);
        }
        if let Some(round) = self.round.as_mut().filter(|round| round.ticket == request.ticket) {
            // A node with further pages is asked again.
            let answer = page.map_or(Some(ResponseState::Failed), |page| {
                page.last.then_some(ResponseState::Granted)
            });
            round.responses.insert_or_remove(request.to, answer);
        }
    }

    pub(super) fn poll(&mut self, now: Instant, members: &Members) -> Option<Action> {
        // If this process was suspended, the others have stopped waiting and may have made changes.
        let detector = PauseDetector::FOR_RESPONSES;
        if let Some(round) = self.round.take_if(|round| detector.was_paused(now, round.deadline)) {
            for change in round.changes.into_iter().filter(|change| change.deadline > now) {
                self.enqueue(now, change);
            }
        }
        self.advance_round(now, members).or_else(|| self.grant(now, members))
    }

    /// Removes the changes that have not run yet.
    pub(super) fn take_queued(&mut self) -> Vec<Arc<Request>> {
        self.round.take().map(|round| round.changes).unwrap_or_default()
    }

    /// Lets the next changes run. Until now, another version of a pushed record on any node could
    /// only have been a concurrent one.
    pub(super) const fn release(&mut self) {
        self.is_held = false;
    }

    pub(super) const fn is_idle(&self) -> bool {
        self.round.is_none() && self.deferred_requests.is_empty()
    }

    fn advance_round(&mut self, now: Instant, members: &Members) -> Option<Action> {
        let round = self.round.as_mut()?;
        let in_time = now < round.deadline;
        let mut ungranted = BTreeSet::new();
        let mut is_over = !self.is_held;
        for (to, addr) in members.iter().filter_map(|(node, addr)| Some((*node, (*addr)?))) {
            match round.responses.get(&to) {
                None if in_time => {
                    round.responses.insert(to, ResponseState::Pending);
                    let after_sequence = self.peer_cursors.get(&to).copied().unwrap_or(0);
                    let request = WriteLockRequest {
                        from: self.local_instance,
                        ticket: round.ticket,
                        to,
                        after_sequence,
                    };
                    return Some(Action::SendRequest(addr, request, round.deadline));
                }
                Some(ResponseState::Pending) => is_over = false,
                Some(ResponseState::Granted) => {}
                Some(ResponseState::Failed) | None => _ = ungranted.insert(to),
            }
        }
        let mut changes = self.round.take_if(|_| is_over)?.changes;
        changes.retain(|change| change.deadline > now);
        self.peer_cursors.retain(|node, _| members.contains_key(node));
        self.is_held = true;
        Some(Action::RunChanges { changes, ungranted })
    }

    fn grant(&mut self, now: Instant, members: &Members) -> Option<Action> {
        self.deferred_requests.retain(|deferred| deferred.deadline > now);
        if self.is_held {
            return None;
        }
        let own = self.round.as_ref().map(|round| (round.ticket, self.local_instance));
        // This node would not ask a node that it does not know yet, so both could have the write
        // lock.
        let is_due = |DeferredRequest { request, .. }: &DeferredRequest| {
            members.contains_key(&request.from)
                && own.is_none_or(|own| (request.ticket, request.from) < own)
        };
        let DeferredRequest { conn, request, .. } =
            self.deferred_requests.remove(self.deferred_requests.iter().position(is_due)?);
        Some(Action::Grant(conn, request))
    }
}

/// How long a change waits for the other nodes. With the push, it fits into a request's 6 s.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum number of held requests. Each node has only one in flight.
const DEFERRED_MAX: usize = 8_192;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::basics::id::{ConnIds, Side};
    use crate::node::api::admin::{Caller, Operation};
    use crate::node::api::query::Job;
    use crate::node::api::query::members::GossipQuery;
    use crate::node::control_plane::test_kit::address;

    const NOW: Instant = Instant::ZERO;

    /// Returns the lock of `node` in a cluster of the nodes 1 and 2, with a change that waits for it.
    fn contender(node: u8) -> (WriteLock, Members) {
        let mut lock = WriteLock::new(InstanceId(node.into()));
        let job = Job::new(GossipQuery);
        let mut change = Request::new(Caller::Anonymous, Operation::Query(job, None));
        change.deadline = NOW + TIMEOUT * 3;
        lock.enqueue(NOW, Arc::new(change));
        let other = 3 - node;
        (lock, [(InstanceId(other.into()), Some(address(other)))].into())
    }

    fn sent_request(lock: &mut WriteLock, now: Instant, members: &Members) -> WriteLockRequest {
        let Some(Action::SendRequest(_, request, _)) = lock.poll(now, members) else {
            panic!("the node has not asked for the lock");
        };
        request
    }

    #[test]
    fn of_two_concurrent_changes_the_second_runs_only_after_the_first_is_released() {
        let (mut first, first_members) = contender(1);
        let (mut second, second_members) = contender(2);
        let from_first = sent_request(&mut first, NOW, &first_members);
        let from_second = sent_request(&mut second, NOW, &second_members);
        let conn = (WorkerId(0), ConnIds::new(Side::Accepted).issue());
        first.on_request(NOW, conn, from_second);
        second.on_request(NOW, conn, from_first);
        assert!(first.poll(NOW, &first_members).is_none());
        assert!(matches!(second.poll(NOW, &second_members), Some(Action::Grant(..))));

        let page = Page { from: InstanceId(2), up_to_sequence: 0, last: true, records: Vec::new() };
        first.on_response(from_first, Some(&page));
        assert!(matches!(first.poll(NOW, &first_members), Some(Action::RunChanges { .. })));
        assert!(first.poll(NOW, &first_members).is_none());
        first.release();
        assert!(matches!(first.poll(NOW, &first_members), Some(Action::Grant(..))));
    }

    #[test]
    fn change_runs_without_a_node_that_fails_to_respond() {
        let (mut lock, members) = contender(1);
        let request = sent_request(&mut lock, NOW, &members);
        lock.on_response(request, None);
        let Some(Action::RunChanges { changes, ungranted }) = lock.poll(NOW + TIMEOUT, &members)
        else {
            panic!("the change is still waiting");
        };
        assert_eq!(changes.len(), 1);
        assert_eq!(ungranted, [InstanceId(2)].into());
    }

    #[test]
    fn paused_node_asks_for_the_lock_again() {
        let (mut lock, members) = contender(1);
        let request = sent_request(&mut lock, NOW, &members);
        lock.on_response(request, None);
        assert!(sent_request(&mut lock, NOW + TIMEOUT * 2, &members).ticket > request.ticket);
    }
}
