//! The initial sync, in which a starting node catches up with the cluster's state.
//!
//! The node asks a ready member for the heads of all logs, and becomes ready when its replicas
//! reach those heads. A member that is still syncing marks its response with `Joining`. Such
//! responses are used only if no ready member is found, as when all nodes start at once.

use super::consult::Consult;
use super::hear::{PacketBuilder, Source};
use super::machine::{Action, Key, Machine};
use super::wire::{Message, Messages};
use crate::id::Boot;
use crate::time::Instant;
use alloc::collections::{BTreeMap, BTreeSet};
use core::time::Duration;

/// The progress of the initial sync.
#[derive(Debug)]
pub(super) enum Stage {
    /// The node is searching for a member that has finished its own initial sync.
    Asking(Asking),
    /// The node is waiting for each replica to reach the given head.
    CatchingUp(BTreeMap<Boot, u64>),
    Ready,
}

/// The state of the search for a ready member to sync from.
#[derive(Default, Debug)]
pub(super) struct Asking {
    /// When the first join request was sent.
    since: Option<Instant>,
    /// The number of join requests in flight.
    open: usize,
    /// The members already tried, which are skipped until the next contact interval.
    tried: BTreeSet<Boot>,
    /// The tried members that reported that they are still joining.
    joining: BTreeSet<Boot>,
    /// The highest head of each log among the responses of the joining members.
    goals: BTreeMap<Boot, u64>,
}

impl Default for Stage {
    fn default() -> Self {
        Self::Asking(Asking::default())
    }
}

impl Machine {
    /// Sends a join request to a member that answered a discovery ping, unless one is in flight or
    /// the member was already tried.
    pub(super) fn met(&mut self, from: Source) {
        let Stage::Asking(asking) = &self.join.stage else { return };
        if asking.open == 0 && !asking.tried.contains(&from.boot) {
            self.ask_to_join(from.boot);
        }
    }

    fn ask_to_join(&mut self, boot: Boot) {
        if self.members.get(boot).is_none() {
            return;
        }
        let asked = self.consult_heads(boot, Consult::Join).is_some();
        let Stage::Asking(asking) = &mut self.join.stage else { return };
        asking.since.get_or_insert(self.clock.now());
        asking.tried.insert(boot);
        asking.open += usize::from(asked);
    }

    /// Sends a join request to a random untried live member. Returns `false` if there is none or
    /// the limit of attempts is reached.
    fn ask_another(&mut self) -> bool {
        let Stage::Asking(asking) = &self.join.stage else { return false };
        if asking.tried.len() >= TRIED_MAX {
            return false;
        }
        let fit = |known: &super::members::Known| !asking.tried.contains(&known.member.boot);
        let Some(boot) = self.members.some(&mut self.dice, 1, fit).pop() else { return false };
        self.ask_to_join(boot);
        true
    }

    /// Retries the join at each contact interval, even if earlier join requests are still in
    /// flight.
    pub(super) fn ask_again(&mut self) {
        let Stage::Asking(asking) = &self.join.stage else { return };
        // Allow a few concurrent join requests, so that one slow member does not delay startup.
        if asking.open >= ASKED_AT_ONCE {
            return;
        }
        if !self.look_whether_together()
            && let Stage::Asking(asking) = &mut self.join.stage
        {
            if asking.open == 0 {
                asking.tried.clear();
                asking.joining.clear();
            }
            self.ask_another();
        }
    }

    /// Handles a failed join request by trying another member.
    pub(super) fn join_failed(&mut self) {
        let Stage::Asking(asking) = &mut self.join.stage else { return };
        asking.open = asking.open.saturating_sub(1);
        self.ask_another();
    }

    /// Handles the response to a join request, whose log heads become the initial sync's targets.
    pub(super) fn told(&mut self, from: Boot, messages: Messages<'_>) {
        let Stage::Asking(asking) = &mut self.join.stage else { return };
        asking.open = asking.open.saturating_sub(1);
        let (mut goals, mut joining) = (BTreeMap::new(), false);
        for message in messages.filter_map(Result::ok) {
            if let Message::Heads { heads, .. } = message {
                goals.extend(heads.iter().map(|head| (head.boot, head.head)));
            } else if let Message::Joining = message {
                joining = true;
            }
        }
        if !joining {
            self.join.stage = Stage::CatchingUp(goals);
            return self.look_whether_ready();
        }
        asking.joining.insert(from);
        for (boot, goal) in goals {
            let held = asking.goals.entry(boot).or_default();
            *held = goal.max(*held);
        }
        if !self.ask_another() {
            self.look_whether_together();
        }
    }

    /// Prepares to handle a sync response during the initial sync, by allowing all missing ops to
    /// be requested again. Returns the number of missing ops, or `None` outside the initial sync.
    pub(super) fn begin_to_catch_up(&mut self, why: Consult) -> Option<u64> {
        let joins = matches!(why, Consult::Join | Consult::More(_));
        if !joins || self.is_ready() {
            return None;
        }
        self.replicas.ask_anew();
        // The number of missing ops is unknown before the first response.
        Some(if why == Consult::Join { u64::MAX } else { self.replicas.lag().ops })
    }

    /// Requests all ops that are still missing from the responding member, if its response reduced
    /// the number of missing ops below `before`. Returns `true` if it did.
    pub(super) fn want_the_rest(&mut self, before: Option<u64>, reply: &mut PacketBuilder) -> bool {
        let came = before.is_some_and(|before| self.replicas.lag().ops < before);
        if came && !self.is_ready() {
            for want in self.replicas.missing(self.now(), self.wait_for_ops(reply.to)) {
                self.say(reply, &want);
            }
        }
        came
    }

    /// Detects a cold start of the cluster: enough members report that they are also joining, and
    /// no ready member was found in time. If so, syncs to those members' heads and returns `true`.
    fn look_whether_together(&mut self) -> bool {
        let now = self.now();
        let Stage::Asking(asking) = &mut self.join.stage else { return false };
        let live = &self.members.live;
        let asked = live.iter().filter(|boot| asking.joining.contains(boot)).count();
        let enough = asked > 0 && asked >= live.len().min(TRIED_MAX);
        let long = asking.since.is_some_and(|since| since + TOGETHER <= now);
        if !enough || !long {
            return false;
        }
        self.join.stage = Stage::CatchingUp(core::mem::take(&mut asking.goals));
        self.look_whether_ready();
        true
    }

    /// Marks this node as ready if the replicas of all live members have reached their target
    /// heads.
    pub(super) fn look_whether_ready(&mut self) {
        let Stage::CatchingUp(goals) = &self.join.stage else { return };
        let behind = |(boot, goal): (&Boot, &u64)| {
            self.members.lives(*boot) && self.replicas.head(*boot).is_some_and(|head| head < *goal)
        };
        if !goals.iter().any(behind) {
            self.ready(true);
        }
    }

    /// Marks this node as ready when the initial sync times out.
    pub(super) fn stop_waiting(&mut self) {
        if !self.is_ready() {
            self.ready(false);
        }
    }

    pub(super) fn ready(&mut self, complete: bool) {
        self.join.stage = Stage::Ready;
        self.agenda.forget(Key::Ready);
        self.act(Action::Ready { complete });
    }
}

/// The maximum number of members tried per contact interval. This many `Joining` responses also
/// suffice to assume a cold start of the cluster.
const TRIED_MAX: usize = 8;
/// The maximum number of concurrent join requests.
const ASKED_AT_ONCE: usize = 3;
/// How long a node searches for a ready member before it assumes a cold start of the cluster.
const TOGETHER: Duration = Duration::from_secs(2);
