//! Which calls may be sent a second time while their first attempt continues, and how such a call
//! moves to the second attempt.

use super::{Action, Call, Caller, ResponseProgress, Stage};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::protocols::head::{RequestHead, is_repeatable};
use crate::protocols::http1::rules;
use crate::routing::{HEADER, RouteKey, Target};

impl Call {
    /// Returns the target and the endpoint of a request that has no response, and that two services
    /// may run at the same time.
    pub(crate) fn repeatable_route(&self) -> Option<(Target, &RouteKey)> {
        let Stage::InFlight(target) = self.stage else { return None };
        let (endpoint, head) = self.retry_request.as_ref()?;
        let has_no_body =
            self.record.bytes_in == 0 && self.request_body.has_ended_without_trailers();
        let has_header = |name: &&str| head.fields.get(name).is_some();
        let may_repeat = is_repeatable(&head.method)
            && has_no_body
            && !self.retried_after_loss
            && !["upgrade", rules::CONNECTION_ID_HEADER].iter().any(has_header);
        may_repeat.then_some((target, endpoint))
    }

    /// Returns the head for a second attempt, once the request has waited long enough for one.
    pub(crate) fn head_to_repeat(&self, now: Instant) -> Option<RequestHead> {
        let has_waited = self.record.started_at + SECOND_ATTEMPT_DELAY <= now;
        let mut head = self.retry_request.as_ref().filter(|_| has_waited)?.1.clone();
        head.fields.retain_by_name(|name| name != HEADER.as_bytes());
        Some(head)
    }

    /// Returns whether the caller has sent more than `bytes`, or cannot send for lack of credit.
    pub(crate) fn is_sending_beyond(&self, bytes: u64) -> bool {
        self.record.bytes_in > bytes || !self.request_body.awaits_sender()
    }

    /// Returns whether another node has forwarded the call.
    pub(crate) fn is_forwarded(&self) -> bool {
        self.caller == Caller::Node
    }

    /// Cancels the attempt at `first` in favor of the second attempt, which uses up the call's retry.
    /// Returns `false` if the call no longer waits for a response from `first`.
    #[cold]
    pub(super) fn give_up_attempt(
        &mut self,
        now: Instant,
        first: Target,
        out: &mut VecDeque<Action>,
    ) -> bool {
        if self.stage != Stage::InFlight(first) || self.response_progress != ResponseProgress::None
        {
            return false;
        }
        self.stats.record_attempt_reset(now, Reason::HeartbeatTimeout);
        self.cancel(Reason::Canceled, out);
        self.count_lost_attempt();
        self.stage = Stage::Routing(None);
        true
    }

    /// Records that one of two concurrent attempts has ended, and may have reached a service. That
    /// attempt uses up the call's retry.
    pub(crate) const fn count_lost_attempt(&mut self) {
        self.may_have_reached_service = true;
        self.retried_after_loss = true;
    }
}

/// How long a request waits for its first attempt alone. Most requests on a congested connection
/// are answered in this time.
const SECOND_ATTEMPT_DELAY: Duration = Duration::from_secs(2);
