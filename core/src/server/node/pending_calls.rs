//! Calls that wait for an upstream which others may know of already, or which may be back soon.
//!
//! A node hears of a new endpoint some time after the agent is told that it is online, and of one
//! that has moved after it has lost it. To refuse at once what would be served a moment later helps
//! nobody; to have nobody in the cluster to hear from does.

use super::Node;
use crate::host::{Action, Address};
use crate::routing::{Change, EndpointId, Failure, Routes};
use crate::server::letter::{Letter, PendingCall};
use crate::time::Instant;
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

/// The calls, and what says how long each may wait.
#[derive(Default, Debug)]
pub(super) struct PendingCalls {
    calls: VecDeque<HeldCall>,
    /// Endpoints that nobody serves any more, and since when.
    gone: BTreeMap<EndpointId, Instant>,
    /// When those that were gone for long were forgotten last.
    pruned: Option<Instant>,
    /// Until when the node has yet to hear what has happened while it stood still.
    catching_up: Option<Instant>,
}

#[derive(Debug)]
struct HeldCall {
    until: Instant,
    call: Box<PendingCall>,
    /// Whether all who were known to serve have said that they do not, and none has come since.
    all_stale: bool,
}

impl PendingCalls {
    /// Has a call wait, if that is of use. Else gives it back.
    pub(super) fn hold(
        &mut self,
        now: Instant,
        call: Box<PendingCall>,
        routes: &Routes,
    ) -> Result<(), Box<PendingCall>> {
        let served = is_served(&call, routes);
        // Whoever has just woken may not have reached a node that is well.
        let known = !routes.get(&call.endpoint).is_empty();
        let again = known && self.catching_up.is_some() && call.tried.is_some();
        let all_stale = call.tried.is_some_and(|tried| tried.failure == Failure::Stale);
        if self.calls.len() >= CALLS_MAX || served && !again && !all_stale {
            return Err(call);
        }
        // This node may know of one of which its worker has yet to hear: then no news will come.
        let gone = self.gone.get(&call.endpoint).copied().or((all_stale && !served).then_some(now));
        let gone = gone.map(|since| since + COMING_BACK);
        let others = [gone, self.catching_up].into_iter().flatten().filter(|_| !again);
        let until = others.fold(now + NEWS, Instant::max);
        let place = self.calls.iter().position(|other| other.until > until);
        self.calls.insert(place.unwrap_or(self.calls.len()), HeldCall { until, call, all_stale });
        Ok(())
    }

    /// An endpoint may have got a new upstream, or lost its last.
    pub(super) fn changed(&mut self, now: Instant, change: &Change, routes: &Routes) {
        let (Change::Put(endpoint, _) | Change::Remove(endpoint, _)) = change;
        if let Change::Put(..) = change {
            let calls = self.calls.iter_mut().filter(|held| held.call.endpoint == *endpoint);
            calls.for_each(|held| held.all_stale = false);
        }
        if !routes.get(endpoint).is_empty() {
            self.gone.remove(endpoint);
        } else if self.gone.len() < GONE_MAX {
            self.gone.insert(endpoint.clone(), now);
            // Whoever has failed there a moment before is as those who come now: it may be back there too.
            for HeldCall { until, call, .. } in &mut self.calls {
                if call.endpoint == *endpoint && call.tried.take().is_some() {
                    *until = (now + COMING_BACK).max(*until);
                }
            }
            self.calls.make_contiguous().sort_by_key(|held| held.until);
        }
    }

    /// Those that need not wait any longer: somebody serves them, or their time is over.
    pub(super) fn over(&mut self, now: Instant, routes: &Routes) -> Vec<PendingCall> {
        let mut over = Vec::new();
        let catching_up = self.catching_up.is_some();
        self.calls.retain_mut(|HeldCall { until, call, all_stale }| {
            let doubts = *all_stale || call.tried.is_some() && catching_up;
            let stays = *until > now && (doubts || !is_served(call, routes));
            if !stays {
                let tried = call.tried.filter(|_| !catching_up);
                over.push(PendingCall { tried, ..(**call).clone() });
            }
            stays
        });
        over
    }

    /// Time passes. A node that is woken long after `due`, when it wanted to be, was stopped.
    pub(super) fn tick(&mut self, now: Instant, due: Option<Instant>) {
        if due.is_some_and(|due| now > due + SUSPENDED) {
            self.catching_up = Some(now + CATCHING_UP);
        }
        self.catching_up = self.catching_up.filter(|until| *until > now);
        if self.pruned.is_none_or(|last| now.since(last) > COMING_BACK) {
            self.pruned = Some(now);
            self.gone.retain(|_, since| *since + COMING_BACK > now);
        }
    }

    /// When the first call has waited for long enough.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.calls.front().map(|held| held.until)
    }
}

impl Node {
    /// A worker knows nobody for a call: it is sent back with the routes that this node has, at
    /// once or when there may be news.
    pub(super) fn seek(&mut self, call: Box<PendingCall>) {
        let alone = self.cluster.as_ref().is_none_or(|cluster| cluster.peers.is_empty());
        let held =
            if alone { Err(call) } else { self.pending.hold(self.clock.now(), call, &self.routes) };
        if let Err(call) = held {
            self.send_back(call);
        }
    }

    /// Sends back the calls that have waited for long enough.
    pub(super) fn release(&mut self) {
        for call in self.pending.over(self.clock.now(), &self.routes) {
            self.send_back(Box::new(call));
        }
    }

    fn send_back(&mut self, call: Box<PendingCall>) {
        let to = Address::Worker(call.call.worker);
        self.replies.push_back(Action::Letter { to, letter: Letter::Sought(call) });
    }
}

/// Whether anybody is known to serve the endpoint of a call, but for the place where it has failed:
/// there may be news of that, which has yet to come.
fn is_served(call: &PendingCall, routes: &Routes) -> bool {
    let tried = call.tried.map(|tried| tried.place);
    routes.get(&call.endpoint).iter().any(|upstream| Some(upstream.place) != tried)
}

/// How long news of an endpoint may take to come from another node.
const NEWS: Duration = Duration::from_millis(250);
/// How long an agent may take to come back by another node.
const COMING_BACK: Duration = Duration::from_secs(2);
/// Later than a machine that is merely busy wakes anybody.
const SUSPENDED: Duration = Duration::from_secs(2);
/// How long it takes to learn what one has slept through.
const CATCHING_UP: Duration = Duration::from_secs(4);
/// Calls that wait at once, and endpoints that are remembered. What is beyond is answered at once.
const CALLS_MAX: usize = 1_024;
const GONE_MAX: usize = 65_536;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::head::{Fields, RequestHead};
    use crate::id::{Boot, ConnIds, Side, WorkerId};
    use crate::routing::{Place, Tried, Upstream};
    use crate::server::letter::CallId;
    use http::Method;

    #[test]
    fn a_call_that_has_just_failed_waits_for_others() {
        for failure in [Failure::Stale, Failure::Lost, Failure::Unreached] {
            let endpoint: EndpointId = "a".parse().unwrap();
            let [first, second] = [1, 2].map(|boot| Place::Node(Boot(boot)));
            let serves = |place| Change::Put(endpoint.clone(), Upstream { place, weight: 1 });
            let (mut pending, mut routes) = (PendingCalls::default(), Routes::default());
            routes.apply(&serves(first));
            let conn = ConnIds::new(Side::Accepted).issue();
            let call = PendingCall {
                call: CallId { worker: WorkerId(0), conn, serial: 1 },
                endpoint: endpoint.clone(),
                tried: Some(Tried { place: first, failure }),
                head: RequestHead::new(Method::GET, b"/", Fields::new()),
                end: true,
            };
            // Where a worker has tried all that are known, only a new one is of use.
            let (mut waits, mut both) = (PendingCalls::default(), routes.clone());
            both.apply(&serves(second));
            let held = waits.hold(Instant::ZERO, Box::new(call.clone()), &both).is_ok();
            assert_eq!(held, failure == Failure::Stale);
            assert_eq!(waits.over(Instant::ZERO, &both).len(), 0);
            // A node that has stood still asks the same one again.
            let (mut woken, late) = (PendingCalls::default(), Instant::ZERO + SUSPENDED * 2);
            woken.tick(late, Some(Instant::ZERO));
            assert!(woken.hold(late, Box::new(call.clone()), &routes).is_ok());
            assert_eq!(woken.over(late + NEWS, &routes)[0].tried, None);
            assert!(pending.hold(Instant::ZERO, Box::new(call), &routes).is_ok(), "{failure:?}");
            assert_eq!(pending.over(Instant::ZERO, &routes).len(), 0);
            let patience = if failure == Failure::Stale { COMING_BACK } else { NEWS };
            assert_eq!(pending.deadline(), Some(Instant::ZERO + patience));
            let leaves = Change::Remove(endpoint.clone(), first);
            routes.apply(&leaves);
            pending.changed(Instant::ZERO, &leaves, &routes);
            assert_eq!(pending.deadline(), Some(Instant::ZERO + COMING_BACK));
            let comes = serves(if failure == Failure::Stale { first } else { second });
            routes.apply(&comes);
            pending.changed(Instant::ZERO, &comes, &routes);
            assert_eq!(pending.over(Instant::ZERO, &routes).len(), 1);
        }
    }
}
