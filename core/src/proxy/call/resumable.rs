//! How calls that carry a resumable TCP connection differ (`spec/resumption.md`).

use super::retry::{AttemptFailure, reason_for_client};
use super::{Action, Call, Caller, Stage};
use crate::basics::prelude::*;
use crate::basics::reason::{Ending, Reason};
use crate::basics::time::Instant;
use crate::basics::varint::to_u64;
use crate::protocols::resume::ResumeReason;
use crate::protocols::resume::record::ScanSummary;
use crate::protocols::rpc::{Reset, StreamEvent};
use crate::routing::{FailedAttempt, Failure};

impl Call {
    /// Corrects the statistics for `length` bytes of records from the caller.
    pub(crate) fn count_caller_records(&mut self, length: usize, summary: ScanSummary) {
        self.record.bytes_in =
            self.record.bytes_in.saturating_sub(to_u64(length - summary.payload_bytes));
    }

    /// Corrects the statistics for `length` bytes of records from the callee.
    pub(crate) fn count_callee_records(
        &mut self,
        now: Instant,
        length: usize,
        summary: ScanSummary,
    ) {
        self.record.bytes_out =
            self.record.bytes_out.saturating_sub(to_u64(length - summary.payload_bytes));
        self.stats.has_fin |= summary.fin;
        if summary.reset {
            self.stats.record_attempt_reset(now, Reason::ServiceReset);
        }
    }

    /// Returns whether the connection of a relayed call can resume through another node, or its
    /// next datagram can start a flow there.
    pub(crate) fn can_migrate(&self) -> bool {
        self.record.is_accepted_udp_flow()
            || self.record.is_resumable
                && self
                    .stats
                    .record_reader
                    .as_ref()
                    .is_none_or(|reader| !reader.is_pinned_to_call())
    }

    /// Refines the `reason` for which an attempt to resume has found no further target.
    pub(super) fn resume_failure_reason(&self, reason: Reason) -> Reason {
        if !self.record.is_resumption || reason == Reason::Draining {
            return reason;
        }
        let has_successor =
            self.refusing_targets.iter().any(|refusal| refusal.failure == Failure::Stale);
        if has_successor { ResumeReason::AgentReplaced.to_wire() } else { Reason::NoUpstream }
    }

    /// Handles a target that has not resumed the connection. Each target is tried once, until the
    /// agent that issued the ticket decides.
    #[cold]
    pub(super) fn try_next_resume_target(
        &mut self,
        failed: AttemptFailure,
        out: &mut VecDeque<Action>,
    ) {
        let AttemptFailure { target, reset } = failed;
        let is_decided =
            ResumeReason::ConnectionGone.matches(reset.reason) || reset.reason == Reason::Forbidden;
        self.release_target(out);
        if let Some((endpoint, head)) = self.retry_request.take().filter(|_| !is_decided) {
            let failure = if ResumeReason::AgentReplaced.matches(reset.reason) {
                Failure::Stale
            } else {
                Failure::Lost
            };
            let tried = FailedAttempt { place: target, failure };
            self.refusing_targets.push(tried);
            self.stage = Stage::Routing(None);
            let end = self.request_body.rewind();
            out.push_back(Action::Route { endpoint, failed_attempt: Some(tried), head, end });
        } else if self.caller == Caller::Node {
            out.extend([Action::ToCaller(StreamEvent::Reset(reset)), Action::Finished(false)]);
        } else {
            self.fail(reset.reason, out);
        }
    }

    /// Passes a reset to the forwarder unchanged, because its reason decides about resuming.
    #[cold]
    pub(super) fn forward_reset(&mut self, reset: Reset, out: &mut VecDeque<Action>) {
        let is_ordinary = ResumeReason::MovedToNewCall.matches(reset.reason)
            || reset.reason.ends_as(Ending::PeerReset);
        self.record.reason =
            Some(if is_ordinary { reset.reason } else { reason_for_client(reset.reason, true) });
        self.release_target(out);
        out.push_back(Action::ToCaller(StreamEvent::Reset(reset)));
    }
}
