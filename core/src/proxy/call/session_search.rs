//! How the call of a UDP flow moves on from an agent without its session (`spec/udp.md`).

use super::{Action, AttemptFailure, Call, Caller, Stage};
use crate::basics::prelude::*;
use crate::protocols::udp::SessionSearch;
use crate::routing::{FailedAttempt, Failure, HEADER};

impl Call {
    /// Makes all targets eligible again, because the search for a session has ended.
    pub(crate) fn forget_refusals(&mut self) {
        self.refusing_targets.clear();
    }

    /// Requests the next target if the failed attempt was part of a search, which uses up no retry.
    /// Returns `false` for any other attempt.
    #[cold]
    pub(super) fn continue_session_search(
        &mut self,
        failed: AttemptFailure,
        out: &mut VecDeque<Action>,
    ) -> bool {
        let can_continue = self.caller != Caller::Node
            && !self.may_have_reached_service
            && self.request_body.can_replay();
        let searching = self
            .retry_request
            .take_if(|(_, head)| can_continue && SessionSearch::from_request(head).is_some());
        let Some((endpoint, mut head)) = searching else { return false };
        head.fields.retain_by_name(|name| name != HEADER.as_bytes());
        let tried = FailedAttempt { place: failed.target, failure: Failure::Lost };
        self.refusing_targets.push(tried);
        self.release_target(out);
        self.stage = Stage::Routing(None);
        let end = self.request_body.rewind();
        out.push_back(Action::Route { endpoint, failed_attempt: Some(tried), head, end });
        true
    }
}
