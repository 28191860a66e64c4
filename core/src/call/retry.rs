//! What a failed call comes to: a second try, or a reason for its client.

use super::{Action, Call, Caller, Response, Stage};
use crate::id::Boot;
use crate::reason::Reason;
use crate::routing::{Failure, HEADER, Place, Tried};
use crate::rpc::{Reset, Word};
use crate::time::Instant;
use alloc::collections::VecDeque;

/// How a call was cut short at a place.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Failed {
    pub(super) place: Place,
    pub(super) reset: Reset,
}

impl Failed {
    /// Whether somebody has said no before anything of it had started there.
    fn is_refusal(self) -> bool {
        !self.reset.started && !self.is_lost()
    }

    fn is_lost(self) -> bool {
        matches!(self.reset.reason, Reason::UpstreamLost | Reason::ConnectionLost)
    }

    /// What matters of it to where the call may go next. `started` says whether any of the request
    /// may have reached a service by then.
    fn tried(self, caller: Caller, started: bool) -> Tried {
        let Self { place, reset: Reset { reason, .. } } = self;
        let failure = if caller == Caller::Node {
            Failure::Lost
        } else if matches!(reason, Reason::NotMine | Reason::Draining) {
            Failure::Stale
        } else if self.is_lost() && !started {
            Failure::Unreached
        } else {
            Failure::Lost
        };
        Tried { place, failure }
    }

    /// The same, where the place is a shortcut that stands in for a tunnel of this node.
    fn tried_by_shortcut(self, holder: Boot) -> Tried {
        // The holder has the same service, and may be what has broken the shortcut.
        let shared = self.is_cut_off() || self.reset.reason == Reason::ServiceUnreachable;
        let place = if self.is_refusal() && !shared { self.place } else { Place::Node(holder) };
        Tried { place, failure: Failure::Lost }
    }

    /// Whether its tunnel broke under it, or fell silent.
    fn is_cut_off(self) -> bool {
        self.is_lost()
            || matches!(self.reset.reason, Reason::HeartbeatTimeout | Reason::WriteTimeout)
    }
}

impl Call {
    /// The callee cut the call short.
    pub(super) fn failed(
        &mut self,
        now: Instant,
        place: Place,
        reset: Reset,
        out: &mut VecDeque<Action>,
    ) {
        self.started |= reset.started;
        let failed = Failed { place, reset };
        let again = if self.may_retry(failed) { self.again.take() } else { None };
        let tried = match self.holder {
            Some(holder) => failed.tried_by_shortcut(holder),
            None => failed.tried(self.caller, self.started),
        };
        let avoided = matches!(reset.reason, Reason::ServiceUnreachable | Reason::Paused);
        out.extend(avoided.then_some(Action::Avoid(place)));
        let refused = avoided || tried.failure == Failure::Stale;
        self.refused_at.extend(refused.then_some(Tried { place, ..tried }));
        self.leave(out);
        if let Some((endpoint, mut head)) = again {
            // Another node was told the endpoint, and the next place may be none.
            head.fields.retain_of_hop(|name| name != HEADER.as_bytes());
            if self.holder.is_none() || reset.started {
                self.refusals += u8::from(failed.is_refusal());
                self.was_lost |= !failed.is_refusal();
            }
            let end = self.upload.restart();
            self.stage = Stage::Seeking(Some(failed));
            self.await_response(now);
            return out.push_back(Action::Seek { endpoint, tried: Some(tried), head, end });
        }
        if self.caller != Caller::Node {
            if self.response < Response::Ended {
                self.fail(reason_for_client(reset.reason, self.started), out);
            } else if self.is_raw() {
                // The service's FIN was passed on, but nobody takes the client's bytes any more.
                out.push_back(Action::Tell(Word::Reset(reset)));
            }
            return;
        }
        let whole = self.download.has_ended();
        if whole && !self.download.is_over() && reset.reason == Reason::Closed {
            self.stop_sending = Some(reset);
        } else {
            out.extend([Action::Tell(Word::Reset(reset)), Action::Over(whole)]);
        }
    }

    /// Whether a call that failed so may be tried again: nothing of its response was seen, its whole
    /// body so far is held, and it never started, or running it twice does no harm. Where it was
    /// lost and not refused, it is tried once more and no more often.
    fn may_retry(&self, failed: Failed) -> bool {
        let idempotent = self.caller != Caller::Node && self.record.is_idempotent();
        let harmless = !self.started || idempotent;
        let left = if failed.is_refusal() { self.refusals < REFUSALS_MAX } else { !self.was_lost };
        let live = matches!(self.stage, Stage::Live(_));
        let untold = self.upload.is_whole() && self.response == Response::None;
        live && harmless && left && untold
    }

    /// The holder, while a place is being looked for after a shortcut was lost: with its agent or with that
    /// node, or alone.
    pub(crate) fn holder_of_lost_shortcut(&self) -> Option<Boot> {
        self.holder
            .filter(|_| matches!(self.stage, Stage::Seeking(Some(failed)) if failed.is_cut_off()))
    }
}

/// What a client is told when its call failed for `reason`, and whether it may have reached the
/// service by then: the reasons that speak of the service and the cluster pass, those that speak
/// of a tunnel become the loss of the upstream, or its being nowhere.
pub(super) fn reason_for_client(reason: Reason, started: bool) -> Reason {
    let passes = matches!(
        reason,
        Reason::ServiceUnreachable
            | Reason::BadResponse
            | Reason::UpstreamTimeout
            | Reason::HeadTooLarge
            | Reason::Forbidden
            | Reason::NotImplemented
    );
    if passes {
        reason
    } else if started {
        // It was cut short where it had started, whatever the next place said.
        Reason::UpstreamLost
    } else if matches!(reason, Reason::Overloaded | Reason::StreamLimit) {
        Reason::Overloaded
    } else if matches!(reason, Reason::Draining | Reason::Paused) {
        // An agent, or another node that drains: this one knows of itself.
        reason
    } else {
        // Nobody who serves the endpoint could be reached: the client may ask again, whatever it
        // asks for.
        Reason::NoUpstream
    }
}

/// How often a call is tried again that was refused before anything of it had started: an agent may
/// have several tunnels, each of which refuses what the others do.
const REFUSALS_MAX: u8 = 3;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_what_may_have_run_nobody_is_told_that_it_has_not() {
        for reason in Reason::ALL {
            let told = reason_for_client(reason, true);
            let denies = [Reason::NoUpstream, Reason::Overloaded, Reason::Draining, Reason::Paused];
            assert!(!denies.contains(&told), "{reason:?} becomes {told:?}");
        }
        assert_eq!(reason_for_client(Reason::NotMine, false), Reason::NoUpstream);
        assert_eq!(reason_for_client(Reason::StreamLimit, false), Reason::Overloaded);
    }
}
