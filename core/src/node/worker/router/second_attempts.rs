//! Races a second attempt of a request against the first, which a silent target may have swallowed.
//!
//! The second attempt has a call ID of its own, so that its stream events can be told from those of
//! the first. The caller learns of the second attempt only if that attempt wins.

use crate::basics::prelude::*;
use crate::node::message::CallId;
use crate::protocols::rpc::StreamEvent;
use crate::proxy::call::RoutingResult;
use crate::routing::{FailedAttempt, Failure, LoadTag, Target};

/// The calls that have or had a second attempt.
#[derive(Default, Debug)]
pub(super) struct SecondAttempts {
    calls: BTreeMap<CallId, Race>,
}

#[derive(Debug)]
struct Race {
    stage: Stage,
    /// The targets that have refused a second attempt before it started.
    refused_at: Vec<FailedAttempt>,
}

#[derive(Debug)]
enum Stage {
    /// Both attempts await a response.
    Open(Box<RoutingResult>),
    /// The call has moved to the second attempt, which is at this target.
    Moved(Target),
    /// The second attempt was refused, so another target may get one.
    Refused,
    /// The second attempt may have reached a service, and has failed.
    Failed,
}

/// What a stream event from a callee means for the race.
#[derive(Debug)]
pub(super) enum Outcome {
    /// The event belongs to the attempt that the caller uses.
    Deliver,
    /// The event belongs to the other attempt.
    Discard,
    /// The second attempt has failed, and no longer counts as load on this target.
    SecondFailed(Target, LoadTag),
    /// The first attempt has responded.
    FirstWins,
    /// The second attempt has responded, or the first one has failed.
    SecondWins(RoutingResult),
}

/// A second attempt that has ended for its caller, and that its target must be told to cancel.
#[derive(Debug)]
pub(super) struct Leftover {
    pub(super) target: Target,
    /// The load to release at the target, or `None` if the call has moved there and releases it.
    pub(super) load_tag: Option<LoadTag>,
}

impl SecondAttempts {
    /// Returns the ID under which the second attempt of `call` travels.
    pub(super) const fn second_id(call: CallId) -> CallId {
        CallId { serial: call.serial | SERIAL_BIT, ..call }
    }

    /// Returns the call to which an attempt with this ID belongs.
    pub(super) const fn call_of(attempt: CallId) -> CallId {
        CallId { serial: attempt.serial & !SERIAL_BIT, ..attempt }
    }

    pub(super) const fn is_second(attempt: CallId) -> bool {
        attempt.serial & SERIAL_BIT != 0
    }

    pub(super) fn is_empty(&self) -> bool {
        self.calls.is_empty()
    }

    pub(super) fn calls(&self) -> impl Iterator<Item = CallId> {
        self.calls.keys().copied()
    }

    /// If `call` may get a second attempt, returns the targets that have refused one.
    pub(super) fn admit(&self, call: CallId) -> Option<&[FailedAttempt]> {
        let Some(race) = self.calls.get(&call) else { return Some(&[]) };
        let may_repeat =
            matches!(race.stage, Stage::Refused) && race.refused_at.len() < REFUSALS_MAX;
        may_repeat.then_some(&race.refused_at)
    }

    /// Records that the second attempt of `call` has been sent.
    pub(super) fn begin(&mut self, call: CallId, second: RoutingResult) {
        let refused_at = self.calls.remove(&call).map(|race| race.refused_at).unwrap_or_default();
        self.calls.insert(call, Race { stage: Stage::Open(Box::new(second)), refused_at });
    }

    /// Handles a stream event from the callee of an attempt.
    pub(super) fn on_callee_event(&mut self, attempt: CallId, event: &StreamEvent) -> Outcome {
        let is_second = Self::is_second(attempt);
        let deliver_if = |is_used| if is_used { Outcome::Deliver } else { Outcome::Discard };
        let Some(race) = self.calls.get_mut(&Self::call_of(attempt)) else {
            return deliver_if(!is_second);
        };
        let second = match &race.stage {
            Stage::Open(second) => second,
            Stage::Moved(_) => return deliver_if(is_second),
            Stage::Refused | Stage::Failed => return deliver_if(!is_second),
        };
        match (event, is_second) {
            (StreamEvent::Response { .. }, false) => Outcome::FirstWins,
            (StreamEvent::Response { .. }, true) | (StreamEvent::Reset(_), false) => {
                Outcome::SecondWins((**second).clone())
            }
            (StreamEvent::Reset(reset), true) => {
                let outcome = Outcome::SecondFailed(second.target, second.load_tag);
                race.refused_at
                    .push(FailedAttempt { place: second.target, failure: Failure::Lost });
                race.stage = if reset.started { Stage::Failed } else { Stage::Refused };
                outcome
            }
            _ => deliver_if(!is_second),
        }
    }

    /// Records that the caller has moved to the second attempt.
    pub(super) fn complete_move(&mut self, call: CallId) {
        if let Some(race) = self.calls.get_mut(&call)
            && let Stage::Open(second) = &race.stage
        {
            race.stage = Stage::Moved(second.target);
        }
    }

    /// Returns the target of the second attempt, if `call` has moved to that attempt.
    pub(super) fn moved_to(&self, call: CallId) -> Option<Target> {
        if let Stage::Moved(target) = self.calls.get(&call)?.stage { Some(target) } else { None }
    }

    /// Returns whether both attempts of `call` await a response.
    pub(super) fn is_open(&self, call: CallId) -> bool {
        self.calls.get(&call).is_some_and(|race| matches!(race.stage, Stage::Open(_)))
    }

    /// Forgets the race of `call`, and returns its second attempt if that may still be in flight.
    pub(super) fn finish(&mut self, call: CallId) -> Option<Leftover> {
        match self.calls.remove(&call)?.stage {
            Stage::Open(second) => {
                Some(Leftover { target: second.target, load_tag: Some(second.load_tag) })
            }
            Stage::Moved(target) => Some(Leftover { target, load_tag: None }),
            Stage::Refused | Stage::Failed => None,
        }
    }
}

/// Marks the serial number of a second attempt. Those of calls have at most 62 bits.
const SERIAL_BIT: u64 = 1 << 62;
/// The number of targets that may refuse the second attempt of one call.
const REFUSALS_MAX: usize = 3;
