//! What a failed call comes to: a second try, or a reason for its client.

use super::Caller;
use crate::id::Boot;
use crate::reason::Reason;
use crate::routing::{Failure, Place, Tried};
use crate::rpc::Reset;

/// How a call was cut short at a place.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Failed {
    pub(super) place: Place,
    pub(super) reset: Reset,
}

impl Failed {
    /// Whether somebody has said no before anything of it had started there.
    pub(super) fn is_refusal(self) -> bool {
        !self.reset.started && !self.is_lost()
    }

    fn is_lost(self) -> bool {
        matches!(self.reset.reason, Reason::UpstreamLost | Reason::ConnectionLost)
    }

    /// What matters of it to where the call may go next. `started` says whether any of the request
    /// may have reached a service by then.
    pub(super) fn tried(self, caller: Caller, started: bool) -> Tried {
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
    pub(super) fn tried_by_shortcut(self, holder: Boot) -> Tried {
        // The holder knows nothing of a refusal, and has all its tries left.
        let place = if self.is_refusal() { self.place } else { Place::Node(holder) };
        // It may be lost with its agent or its holder, or alone.
        Tried { place, failure: if self.is_lost() { Failure::Unreached } else { Failure::Lost } }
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
