//! Decides whether to retry a failed call, and otherwise which error to return to the client.

use super::{Action, Call, Caller, ResponseProgress, Stage};
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::basics::reason::{Reason, Retry};
use crate::basics::time::Instant;
use crate::protocols::head::RequestHead;
use crate::protocols::replica;
use crate::protocols::rpc::{Reset, StreamEvent};
use crate::routing::{FailedAttempt, Failure, HEADER, Target};

/// A failed attempt: the target and the reset that ended the call there.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct AttemptFailure {
    pub(super) target: Target,
    pub(super) reset: Reset,
}

impl AttemptFailure {
    /// Returns `true` if the target explicitly refused the call before starting it.
    fn is_refusal(self) -> bool {
        !self.reset.started && !self.is_lost()
    }

    fn is_lost(self) -> bool {
        self.reset.reason.retry() == Retry::Lost
    }

    /// Converts this failure into the record that load balancing uses to choose a target for the
    /// retry. `started` indicates that part of the request may have reached a service.
    fn to_failed_attempt(self, caller: Caller, started: bool) -> FailedAttempt {
        let Self { target, reset: Reset { reason, .. } } = self;
        let failure = if caller == Caller::Node {
            Failure::Lost
        } else if matches!(reason.retry(), Retry::Stale | Retry::Leaving) {
            Failure::Stale
        } else if self.is_lost() && !started {
            Failure::Unreached
        } else {
            Failure::Lost
        };
        FailedAttempt { place: target, failure }
    }

    /// Classifies a failure on a target that substitutes for the node `holder`.
    fn to_failed_substitute_attempt(self, holder: InstanceId) -> FailedAttempt {
        // A lost tunnel or an unreachable service also counts against the bypassed node. That node
        // leads to the same service, and may be the reason that the substitute broke.
        let shared = self.is_tunnel_down()
            || matches!(self.reset.reason.retry(), Retry::ServiceDown | Retry::RouteDown);
        let target = if self.is_refusal() && !shared { self.target } else { Target::Node(holder) };
        FailedAttempt { place: target, failure: Failure::Lost }
    }

    /// Returns `true` if the call's tunnel was lost or stopped responding.
    fn is_tunnel_down(self) -> bool {
        self.is_lost() || self.reset.reason.is_silence()
    }
}

impl Call {
    /// Handles a reset from the callee by retrying the call or reporting the failure to the caller.
    pub(super) fn on_attempt_failed(
        &mut self,
        now: Instant,
        target: Target,
        reset: Reset,
        out: &mut VecDeque<Action>,
    ) {
        self.may_have_reached_service |= reset.started;
        self.stats.record_attempt_reset(now, reset.reason);
        let failed = AttemptFailure { target, reset };
        if self.record.is_resumption && self.response_progress == ResponseProgress::None {
            return self.try_next_resume_target(failed, out);
        } else if self.record.is_resumable && self.caller != Caller::Node {
            return self.forward_reset(reset, out);
        } else if self.record.is_udp && self.continue_session_search(failed, out) {
            return;
        }
        let mut retry_request =
            if self.may_retry(failed) { self.retry_request.take() } else { None };
        let tried = match self.bypassed_node {
            Some(holder) => failed.to_failed_substitute_attempt(holder),
            None => failed.to_failed_attempt(self.caller, self.may_have_reached_service),
        };
        let class = reset.reason.retry();
        let avoided = matches!(class, Retry::ServiceDown | Retry::Unavailable);
        // Sessions can fill a tunnel without raising its load.
        if avoided || class == Retry::Full && self.bypassed_node.is_none() {
            out.push_back(Action::AvoidTarget(target));
        }
        let lacks_service = avoided || class == Retry::RouteDown;
        // Passing over a replica uses up no retry, so that a call reaches the last usable one.
        let skips_replica = lacks_service
            && failed.is_refusal()
            && retry_request
                .as_mut()
                .is_some_and(|(_, head)| replica::record_refusal(&mut head.fields));
        let refused = lacks_service || tried.failure == Failure::Stale;
        self.refusing_targets.extend(refused.then_some(FailedAttempt { place: target, ..tried }));
        self.release_target(out);
        if let Some((endpoint, mut head)) = retry_request {
            // Remove the endpoint header that was added for another node: the next target may be a
            // local tunnel.
            head.fields.retain_by_name(|name| name != HEADER.as_bytes());
            if self.bypassed_node.is_none() || reset.started {
                self.refusals += u8::from(failed.is_refusal() && !skips_replica);
                self.retried_after_loss |= !failed.is_refusal();
            }
            let end = self.request_body.rewind();
            self.stage = Stage::Routing(Some(failed));
            self.restart_response_timeout(now);
            return out.push_back(Action::Route {
                endpoint,
                failed_attempt: Some(tried),
                head,
                end,
            });
        }
        if self.caller != Caller::Node {
            // A client must notice if a body that the service has accepted cannot be delivered.
            if self.response_progress < ResponseProgress::Ended
                || self.duplex && reset.reason != Reason::Closed
            {
                let passes = reset.reason == Reason::ServiceReset && self.is_upgraded()
                    || self.record.is_accepted_udp_flow()
                        && self.record.is_normal_close(reset.reason);
                let mapped = reason_for_client(reset.reason, self.may_have_reached_service);
                self.fail(if passes { reset.reason } else { mapped }, out);
            } else if self.is_upgraded() {
                // The service's FIN was already forwarded, but the client must also stop sending,
                // because nothing receives its data anymore.
                out.push_back(Action::ToCaller(StreamEvent::Reset(reset)));
            }
            return;
        }
        let whole = self.response_body.has_ended();
        if whole && !self.response_body.is_finished() && reset.reason == Reason::Closed {
            self.stop_sending = Some(reset);
        } else {
            let reset = Reset { started: self.may_have_reached_service, ..reset };
            out.extend([Action::ToCaller(StreamEvent::Reset(reset)), Action::Finished(whole)]);
        }
    }

    /// Returns `true` if the call can be retried after this failure.
    ///
    /// A retry requires that no response has been seen, that the request body can be replayed, and
    /// that the request is repeatable or never started. A refused call is retried up to
    /// [`REFUSALS_MAX`] times, and a lost call only once.
    fn may_retry(&self, failed: AttemptFailure) -> bool {
        let is_repeatable = self.caller != Caller::Node && self.record.is_repeatable();
        let harmless = !self.may_have_reached_service || is_repeatable;
        let left = if failed.is_refusal() {
            self.refusals < REFUSALS_MAX
        } else {
            !self.retried_after_loss
        };
        let live = matches!(self.stage, Stage::InFlight(_));
        let replayable =
            self.request_body.can_replay() && self.response_progress == ResponseProgress::None;
        live && harmless && left && replayable
    }

    /// Makes the call prefer other targets to those that have refused a similar call.
    pub(crate) fn expect_refusals(&mut self, targets: impl Iterator<Item = Target>) {
        let refusals = targets.map(|place| FailedAttempt { place, failure: Failure::Lost });
        self.refusing_targets.extend(refusals);
    }

    /// Returns the request and the target of the current attempt, until its response starts. An
    /// attempt to resume a connection has neither a path nor a route.
    pub(crate) fn attempt(&self) -> Option<(&RequestHead, Target)> {
        let Stage::InFlight(target) = self.stage else { return None };
        let (_, head) = self.retry_request.as_ref().filter(|_| !self.record.is_resumption)?;
        Some((head, target))
    }

    /// Returns how the previous attempt failed, while the call is being retried.
    pub(crate) fn previous_failure(&self) -> Option<Reason> {
        let Stage::Routing(Some(failed)) = self.stage else { return None };
        Some(failed.reset.reason)
    }

    /// If the call is being retried because a substitute was lost, returns the node that it
    /// bypassed. The fault may lie with the agent, that node, or the substitute alone.
    pub(crate) fn node_bypassed_by_lost_substitute(&self) -> Option<InstanceId> {
        self.bypassed_node.filter(
            |_| matches!(self.stage, Stage::Routing(Some(failed)) if failed.is_tunnel_down()),
        )
    }
}

/// Maps the `reason` for a failed call to the error that the client receives. `started` indicates
/// that the request may have reached the service.
///
/// Errors that concern the service or the cluster are passed through. Tunnel-level errors become
/// `UpstreamLost` or `NoUpstream`.
pub(super) fn reason_for_client(reason: Reason, started: bool) -> Reason {
    match reason.retry() {
        Retry::ServiceDown | Retry::Failed | Retry::Rejected => reason,
        Retry::RouteDown => Reason::ServiceUnreachable,
        // An attempt may have reached the service, so report a lost upstream even if a later
        // attempt was refused.
        _ if started => Reason::UpstreamLost,
        Retry::Full => Reason::Overloaded,
        // Refusals during this node's own drain do not go through this function.
        Retry::Busy | Retry::Leaving | Retry::Unavailable => reason,
        // No upstream could be reached, so the client can safely retry any request.
        Retry::Lost | Retry::Silent | Retry::Stale | Retry::Opaque => Reason::NoUpstream,
    }
}

/// The maximum number of retries of a call that was refused before it started. More than one is
/// needed because an agent can have several tunnels, all of which refuse for the same reason.
const REFUSALS_MAX: u8 = 3;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_that_may_have_run_is_never_reported_as_unprocessed() {
        for reason in Reason::ALL {
            let mapped = reason_for_client(reason, true);
            let denies = [Reason::NoUpstream, Reason::Overloaded, Reason::Draining, Reason::Paused];
            assert!(!denies.contains(&mapped), "{reason:?} becomes {mapped:?}");
        }
        assert_eq!(reason_for_client(Reason::NotMine, false), Reason::NoUpstream);
        assert_eq!(reason_for_client(Reason::StreamLimit, false), Reason::Overloaded);
    }
}
