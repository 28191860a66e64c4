//! A call: one request and its response passing through a node.
//!
//! A [`Call`] is independent of sockets and of the HTTP version. Its connection passes it stream
//! events from the caller ([`on_caller_event`](Call::on_caller_event)), the routing result
//! ([`on_routed`](Call::on_routed)) and stream events from the callee
//! ([`on_callee_event`](Call::on_callee_event)). The call appends the resulting actions to a queue
//! that all calls on the connection share.

mod body;
mod credit;
mod record;
mod response;
mod resumable;
mod retry;
mod second_attempt;
mod session_search;
mod stats;
mod unsent_body;

pub(crate) use body::Body;
pub(crate) use record::{Outcome, Record, is_open_ended, path_for_log};
pub(crate) use unsent_body::UnsentBody;

use crate::access::endpoints::admitted::AdmittedRequest;
use crate::basics::id::InstanceId;
use crate::basics::memory::{Account, Buffer, BufferOwner, Growth};
use crate::basics::prelude::*;
use crate::basics::reason::{Ending, Reason};
use crate::basics::time::Instant;
use crate::basics::varint::to_u64;
use crate::protocols::head::RequestHead;
use crate::protocols::http1::framing;
use crate::protocols::rpc::{Reset, StreamEvent};
use crate::routing::{EndpointId, FailedAttempt, LoadTag, RouteKey, Target};
use credit::RelayCredit;
use http::StatusCode;
use retry::{AttemptFailure, reason_for_client};
use stats::CallStats;
pub(crate) use stats::Sampling;

/// The state of one proxied request and its response.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub(crate) struct Call {
    caller: Caller,
    stage: Stage,
    /// The node that this call bypasses, if its target is a substitute for that node.
    bypassed_node: Option<InstanceId>,
    /// How load balancing counts the call while it is in flight.
    load_tag: LoadTag,
    /// The endpoint and request head, kept while a retry is possible.
    retry_request: Option<(RouteKey, RequestHead)>,
    /// What a later rule must admit for the call to continue. Only the entry node has it.
    pub(crate) admitted: Option<AdmittedRequest>,
    /// The number of times that the call was retried because a target refused to start it.
    refusals: u8,
    /// Whether the call has already been retried after a failure other than a refusal.
    retried_after_loss: bool,
    /// Targets that would refuse the call again: agents that are paused or cannot reach their
    /// service, and targets that no longer serve the endpoint.
    refusing_targets: Vec<FailedAttempt>,
    /// The request body.
    request_body: Body,
    /// The credit for the request body that is owed to the caller, if the caller is another node.
    relay_credit: Option<RelayCredit>,
    /// The response body. Used only if the caller is another node, which applies flow control to
    /// it.
    response_body: Body,
    /// Whether any part of the request may have reached a service.
    may_have_reached_service: bool,
    /// Body bytes transferred in both directions. Reset to 0 whenever the count reaches
    /// [`BUSY_THRESHOLD_BYTES`] and the call reports its target as busy with a large body.
    bytes_transferred: u64,
    response_progress: ResponseProgress,
    /// Whether the service may read the rest of a client's request body after its final response.
    duplex: bool,
    /// Whether `100 Continue` has been forwarded. Some clients wait for it before they send a body.
    has_forwarded_continue: bool,
    /// Whether the request asks for a protocol upgrade.
    wants_upgrade: bool,
    /// The number of body bytes still expected in an upgrade request. Later bytes belong to the
    /// upgraded protocol.
    upgrade_body_left: u64,
    /// The stream reset that the callee sent after its complete response, to stop the rest of the
    /// request body. The reset is forwarded to the caller after the response.
    stop_sending: Option<Reset>,
    /// The deadline for the response headers. It does not apply while the call is waiting for the
    /// client's body.
    response_deadline: Option<Instant>,
    /// The call's data for the access log and metrics.
    pub(crate) record: Record,
    /// The call's data for the traffic statistics. Only a client's call reports it.
    pub(crate) stats: CallStats,
}

/// The origin of a call.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Caller {
    /// The call comes from a client, and has this response timeout. This node retries repeatable
    /// requests, cancels a request body that the callee does not need, and enforces the timeout.
    Client(Duration),
    /// The call was forwarded by another node. That node handles retries and the response timeout,
    /// and applies flow control to the response.
    Node,
}

/// An operation that a call requests from its connection. Actions must be executed in order.
#[derive(Debug)]
pub(crate) enum Action {
    /// Choose a target that serves the endpoint, and report it with [`Call::on_routed`].
    Route {
        /// The requested endpoint.
        endpoint: RouteKey,
        /// The previous failed attempt, if this is a retry.
        failed_attempt: Option<FailedAttempt>,
        /// The request head.
        head: RequestHead,
        /// Whether the request has no body.
        end: bool,
    },
    /// Send a stream event of this call to the callee, through the given target (a tunnel or
    /// another node).
    ToCallee(Target, StreamEvent),
    /// Remove the call from this target's count of calls in flight, which load balancing uses.
    ReleaseTarget(Target, LoadTag),
    /// Count the call as a session at this target, and no longer as a request.
    BeginSession(Target, LoadTag),
    /// Prefer other targets for a while, because this target is full, or its agent is paused or
    /// cannot reach its service.
    AvoidTarget(Target),
    /// Mark this target as busy: a large body is causing head-of-line blocking on its connection.
    MarkBusy(Target),
    /// Send this stream event to the caller. `Credit` lets the caller send more of the request
    /// body. `Reset` aborts the response or, if the caller is a node, reports why there is no
    /// response.
    ToCaller(StreamEvent),
    /// Send the client an error response on behalf of the service, and report it with
    /// [`Call::on_local_response`].
    Refuse(Reason),
    /// A call forwarded by another node has finished. The flag is set if the response was complete.
    /// Not used for a client's call, which its connection finishes.
    Finished(bool),
}

/// The routing result for a call: the chosen target, and a copy of the request head for retries.
#[derive(Clone, Debug)]
pub(crate) struct RoutingResult {
    pub(crate) target: Target,
    /// The node that was chosen as the upstream, if `target` is a local substitute for that node.
    pub(crate) bypassed_node: Option<InstanceId>,
    pub(crate) load_tag: LoadTag,
    /// The target of the first attempt, if `target` has a second attempt that takes its place.
    pub(crate) replaces: Option<Target>,
    pub(crate) endpoint: RouteKey,
    pub(crate) head: RequestHead,
}

/// Whether a call is waiting for a target, in flight at a target, or inactive.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// A target is being chosen. Contains the previous failure if this is a retry.
    Routing(Option<AttemptFailure>),
    /// The call is in flight at this target.
    InFlight(Target),
    /// The call has finished or has not started.
    Finished,
}

/// How much of a response has been sent to the caller.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum ResponseProgress {
    /// No part of the response has been sent.
    None,
    /// An interim (1xx) response has been sent.
    Interim,
    /// The headers of the final response have been sent.
    HeadersSent,
    /// The complete response has been sent.
    Ended,
}

impl Call {
    /// Creates a call for a request whose headers have just arrived. `end` is set if the request
    /// has no body.
    ///
    /// `replay_bytes` is how much of the body the entry node keeps for a retry. For a client's
    /// request, that node is this one. For a forwarded call, pass the link's initial window.
    pub(crate) fn new(
        caller: Caller,
        end: bool,
        upgrade: bool,
        replay_bytes: usize,
        record: Record,
    ) -> Self {
        let replay = matches!(caller, Caller::Client(_)).then_some(replay_bytes);
        Self {
            caller,
            stage: Stage::Finished,
            bypassed_node: None,
            load_tag: LoadTag::default(),
            retry_request: None,
            admitted: None,
            refusals: 0,
            retried_after_loss: false,
            refusing_targets: Vec::new(),
            request_body: Body::new(end, replay),
            relay_credit: (caller == Caller::Node).then(|| RelayCredit::new(replay_bytes)),
            response_body: Body::new(false, None),
            may_have_reached_service: false,
            bytes_transferred: 0,
            response_progress: ResponseProgress::None,
            duplex: false,
            has_forwarded_continue: false,
            wants_upgrade: upgrade,
            upgrade_body_left: 0,
            stop_sending: None,
            response_deadline: None,
            stats: CallStats::new(record.started_at),
            record,
        }
    }

    /// Starts the call: requests a target and starts the response timeout.
    pub(crate) fn begin(
        &mut self,
        now: Instant,
        endpoint: RouteKey,
        head: RequestHead,
        end: bool,
        out: &mut VecDeque<Action>,
    ) {
        if self.wants_upgrade {
            self.upgrade_body_left =
                framing::upgrade_body_length(&head.fields).saturating_sub(self.record.bytes_in);
        }
        self.stage = Stage::Routing(None);
        self.restart_response_timeout(now);
        out.push_back(Action::Route { endpoint, failed_attempt: None, head, end });
    }

    /// Handles the routing result: the chosen target, or the reason that there is none. Returns
    /// `true` if the request should be sent to the target, which is not the case if the caller has
    /// left in the meantime.
    pub(crate) fn on_routed(
        &mut self,
        now: Instant,
        found: Result<RoutingResult, Reason>,
        out: &mut VecDeque<Action>,
    ) -> bool {
        if let Ok(RoutingResult { replaces: Some(first), .. }) = found
            && !self.give_up_attempt(now, first, out)
        {
            return false;
        }
        let Stage::Routing(failed) = self.stage else { return false };
        let goes = found.is_ok();
        match found {
            Ok(RoutingResult { target, bypassed_node, load_tag, endpoint, head, .. }) => {
                self.load_tag = load_tag;
                self.bypassed_node = bypassed_node;
                self.retry_request = Some((endpoint, head));
                self.stage = Stage::InFlight(target);
                self.record.target = Some(target);
                self.stats.begin_attempt(now, target, bypassed_node);
                self.forward_request_body(now, target, out);
            }
            Err(route_error) => {
                let route_error = self.resume_failure_reason(route_error);
                self.stage = Stage::Finished;
                let first = failed.map(|failed| failed.reset);
                if self.caller == Caller::Node {
                    let reset = first.unwrap_or(Reset { reason: route_error, started: false });
                    out.extend([
                        Action::ToCaller(StreamEvent::Reset(reset)),
                        Action::Finished(false),
                    ]);
                } else {
                    let mapped = first.map(|reset| {
                        reason_for_client(reset.reason, self.may_have_reached_service)
                    });
                    let mapped = mapped.filter(|reason| *reason != Reason::NoUpstream);
                    self.fail(mapped.unwrap_or(route_error), out);
                }
            }
        }
        goes
    }

    /// Handles a stream event from the caller.
    pub(crate) fn on_caller_event(
        &mut self,
        now: Instant,
        event: StreamEvent,
        out: &mut VecDeque<Action>,
    ) {
        match event {
            StreamEvent::Data { .. } | StreamEvent::Trailers(_)
                if self.stop_sending.is_some() || self.request_body.has_ended() =>
            {
                return;
            }
            StreamEvent::Data { bytes, end } => {
                let record = &mut self.record;
                let taken = to_u64(bytes.len());
                record.bytes_in = record.bytes_in.saturating_add(taken);
                if !self.wants_upgrade && self.response_progress <= ResponseProgress::Interim {
                    self.stats.uploaded_at = now;
                }
                self.upgrade_body_left = self.upgrade_body_left.saturating_sub(taken);
                self.request_body.push(bytes, end || self.is_upgrade_declined());
                self.count_transferred(taken, out);
            }
            StreamEvent::Trailers(fields) => self.request_body.push_trailers(fields),
            StreamEvent::Credit(more) => {
                self.response_body.add_credit(more);
                return self.forward_response_body(out);
            }
            StreamEvent::Reset(reset) => {
                if let Stage::InFlight(target) = self.stage {
                    out.push_back(Action::ToCallee(target, event));
                }
                self.release_target(out);
                let is_answered =
                    self.response_body.is_finished() || self.record.is_normal_close(reset.reason);
                return out.push_back(Action::Finished(is_answered));
            }
            // Ignore request and response heads. A caller never sends a response, and its request
            // head was already handled when the call began.
            StreamEvent::Request { .. } | StreamEvent::Response { .. } => return,
        }
        if let Stage::InFlight(target) = self.stage {
            self.forward_request_body(now, target, out);
        }
    }

    /// Grants the callee `count` bytes of credit after that much of the response body was written
    /// to the client's socket.
    pub(crate) fn on_written(&mut self, count: usize, out: &mut VecDeque<Action>) {
        if let Stage::InFlight(target) = self.stage
            && self.response_progress < ResponseProgress::Ended
        {
            out.push_back(Action::ToCallee(target, StreamEvent::Credit(count)));
        }
    }

    /// Records a response that this node generated itself, either an error or a final answer to a
    /// request that is not forwarded. `body` is the length of its body.
    pub(crate) fn on_local_response(
        &mut self,
        now: Instant,
        status: StatusCode,
        body: usize,
        reason: Option<Reason>,
    ) {
        self.response_progress = ResponseProgress::Ended;
        self.response_deadline = None;
        self.record.record_response(now, status);
        self.record.reason = reason;
        self.record.bytes_out = to_u64(body);
    }

    /// Returns whether the call is in flight at a target.
    pub(crate) const fn is_in_flight(&self) -> bool {
        matches!(self.stage, Stage::InFlight(_))
    }

    /// Returns when the call became a session, unless it is a request or a UDP flow.
    pub(crate) fn session_began_at(&self) -> Option<Instant> {
        self.stats.responded_at.filter(|_| self.load_tag.is_session() && !self.record.is_udp)
    }

    /// Returns whether the call is in flight and has no final response yet.
    pub(crate) fn awaits_response(&self) -> bool {
        matches!(self.stage, Stage::InFlight(_))
            && self.response_progress <= ResponseProgress::Interim
    }

    /// Resets the call at the callee with `reason`, if the call is in flight.
    pub(crate) fn cancel(&mut self, reason: Reason, out: &mut VecDeque<Action>) {
        if let Stage::InFlight(target) = self.stage {
            let event = StreamEvent::Reset(Reset { reason, started: true });
            out.push_back(Action::ToCallee(target, event));
        }
        self.release_target(out);
    }

    /// Handles a client disconnect.
    ///
    /// A request whose body was sent in full is still delivered to the service, because some
    /// clients do not wait for the response. This does not apply to HTTP/2, where such a client
    /// cannot be distinguished from one that cancels.
    pub(crate) fn on_client_disconnect(&mut self, out: &mut VecDeque<Action>) {
        let uploaded =
            self.record.bytes_in > 0 && self.request_body.is_finished() && !self.wants_upgrade;
        let delivers =
            uploaded && !self.record.http2 && self.response_progress <= ResponseProgress::Interim;
        self.cancel(if delivers { Reason::Closed } else { Reason::Canceled }, out);
    }

    /// Takes the rest of the request body if the client has completed its part of the exchange, but
    /// the service has yet to read that rest. The remainder takes over the call's target, and
    /// reserves its memory in the result of `new_growth`.
    pub(crate) fn take_unsent_body(
        &mut self,
        new_growth: impl FnOnce(&Self) -> Growth,
    ) -> Option<UnsentBody> {
        let Stage::InFlight(target) = self.stage else { return None };
        let is_complete =
            self.response_progress == ResponseProgress::Ended && self.request_body.has_ended();
        (self.duplex && is_complete).then(|| {
            self.stage = Stage::Finished;
            UnsentBody::new(
                target,
                self.load_tag,
                core::mem::replace(&mut self.request_body, Body::new(true, None)),
                new_growth(self),
            )
        })
    }

    /// Fails a client's call if the response timeout has expired.
    ///
    /// The timeout is ignored if the call is only waiting for the client. That requires `owes`,
    /// which means that the client has yet to send part of the request body. The next body chunk
    /// restarts the timeout.
    pub(crate) fn tick(&mut self, now: Instant, owes: bool, out: &mut VecDeque<Action>) {
        if self.response_deadline.take_if(|due| *due <= now).is_some()
            && !(owes && self.request_body.awaits_sender())
        {
            self.cancel(Reason::UpstreamTimeout, out);
            self.fail(Reason::UpstreamTimeout, out);
        }
    }

    /// Returns the response deadline. Calls from other nodes have none.
    pub(crate) const fn deadline(&self) -> Option<Instant> {
        self.response_deadline
    }

    /// Returns the number of times that a target has refused to start the call.
    pub(crate) const fn refusals(&self) -> u8 {
        self.refusals
    }

    /// Returns the targets that refused the call and would refuse it again.
    pub(crate) fn refusing_targets(&self) -> &[FailedAttempt] {
        &self.refusing_targets
    }

    /// Returns `true` if the service has accepted a client's request and waits for more of its body.
    /// The connection must keep delivering that body, even after the end of the response.
    pub(crate) fn is_duplex(&self) -> bool {
        self.duplex && matches!(self.stage, Stage::InFlight(_)) && !self.request_body.has_ended()
    }

    /// Returns whether the callee of a raw stream ended its output and has gone with `reset`. As
    /// after the exit of a process with a socket, the client still receives all of that output.
    pub(crate) fn outlives_callee(&self, reset: Reset) -> bool {
        let has_ended =
            self.response_progress == ResponseProgress::Ended || self.response_body.has_ended();
        let is_raw = self.record.status == 101 && !self.record.is_resumable;
        is_raw && has_ended && reset.reason.ends_as(Ending::CalleeGone)
    }

    /// Returns the request body and the response body of a call that another node has forwarded.
    pub(crate) const fn bodies(&self) -> (&Body, &Body) {
        (&self.request_body, &self.response_body)
    }

    /// Describes the data that the call holds, plus the `more` bytes that its connection holds for
    /// it.
    pub(crate) fn describe_buffer(
        &self,
        serial: u64,
        more: usize,
        account_of: impl FnOnce(&EndpointId) -> Account,
    ) -> Buffer {
        let bytes = self.request_body.buffered_bytes() + self.response_body.buffered_bytes() + more;
        let endpoint = self.stats.endpoint.as_ref().filter(|_| bytes > 0);
        Buffer {
            owner: BufferOwner::Call(serial),
            account: Some(endpoint.map(|key| account_of(&key.id)).unwrap_or_default()),
            bytes,
            progress: self.record.bytes_in.wrapping_add(self.record.bytes_out),
        }
    }

    /// Returns whether the call is waiting for a target.
    pub(crate) const fn is_routing(&self) -> bool {
        matches!(self.stage, Stage::Routing(_))
    }

    /// Returns how much of the response has been sent.
    pub(crate) const fn response_progress(&self) -> ResponseProgress {
        self.response_progress
    }

    /// Returns the number of times that the request or response body ran out of credit.
    pub(crate) fn credit_stalls(&self) -> u64 {
        self.request_body.stalls() + self.response_body.stalls()
    }

    /// Forwards as much of the request body as the callee's credit allows.
    fn forward_request_body(&mut self, now: Instant, target: Target, out: &mut VecDeque<Action>) {
        let mut moved = false;
        while let Some(event) = self.request_body.next_event() {
            if let Some(credit) = &mut self.relay_credit {
                credit.on_forwarded(body_len(&event));
            }
            out.push_back(Action::ToCallee(target, event));
            moved = true;
        }
        self.return_credit(out);
        if !self.finish_if_complete(out) && moved {
            self.restart_response_timeout(now);
        }
    }

    /// Returns the credit that is due to a calling node for the forwarded request body.
    fn return_credit(&mut self, out: &mut VecDeque<Action>) {
        let Some(credit) = &mut self.relay_credit else { return };
        // A response rules out a retry. After the end of the body, credit only tells the link that
        // the data has been consumed, which an abandoned call waits for.
        if self.response_progress > ResponseProgress::None || self.request_body.has_ended() {
            credit.stop_delaying();
        }
        out.extend(credit.take_due().map(|count| Action::ToCaller(StreamEvent::Credit(count))));
    }

    /// Starts or restarts the response timeout, which runs from the last forwarded request byte.
    fn restart_response_timeout(&mut self, now: Instant) {
        if let Caller::Client(timeout) = self.caller
            && self.response_progress <= ResponseProgress::Interim
        {
            self.response_deadline = Some(now + timeout);
        }
    }

    /// Releases the call's target if the request and response are both complete. Returns `true` if
    /// the call has now finished.
    fn finish_if_complete(&mut self, out: &mut VecDeque<Action>) -> bool {
        if self.response_progress < ResponseProgress::Ended
            || !(self.request_body.is_finished() || self.stop_sending.is_some())
        {
            return false;
        }
        if let Some(reset) = self.stop_sending {
            out.push_back(Action::ToCaller(StreamEvent::Reset(reset)));
        }
        self.release_target(out);
        if self.caller == Caller::Node {
            out.push_back(Action::Finished(true));
        }
        true
    }

    /// Reports a failure to the client: with an error response if the response has not started, and
    /// otherwise by visibly aborting the response.
    fn fail(&mut self, reason: Reason, out: &mut VecDeque<Action>) {
        if self.response_progress <= ResponseProgress::Interim {
            return out.push_back(Action::Refuse(reason));
        }
        self.record.reason = Some(reason);
        out.push_back(Action::ToCaller(StreamEvent::Reset(Reset { reason, started: true })));
    }

    /// Counts transferred body bytes. After every [`BUSY_THRESHOLD_BYTES`], marks the target as
    /// busy so that load balancing steers other calls away from it.
    fn count_transferred(&mut self, count: u64, out: &mut VecDeque<Action>) {
        self.bytes_transferred = self.bytes_transferred.saturating_add(count);
        if let Stage::InFlight(target) = self.stage
            && self.bytes_transferred >= BUSY_THRESHOLD_BYTES
        {
            self.bytes_transferred = 0;
            out.push_back(Action::MarkBusy(target));
        }
    }

    /// Marks the call as finished and releases its target, if it has one.
    fn release_target(&mut self, out: &mut VecDeque<Action>) {
        if let Stage::InFlight(target) = core::mem::replace(&mut self.stage, Stage::Finished) {
            out.push_back(Action::ReleaseTarget(target, self.load_tag));
        }
    }

    /// Returns `true` if the service declined the request's upgrade and the whole request body has
    /// arrived.
    fn is_upgrade_declined(&self) -> bool {
        let refused =
            self.response_progress >= ResponseProgress::HeadersSent && !self.is_upgraded();
        self.wants_upgrade && refused && self.upgrade_body_left == 0
    }

    /// Returns `true` if the connection was upgraded, so that each direction closes independently.
    fn is_upgraded(&self) -> bool {
        self.wants_upgrade && self.record.status == 101
    }
}

/// Returns `true` if an interim (1xx) response should be forwarded.
///
/// Interim responses are not flow controlled, so they are dropped while the receiver's buffer is
/// `full`. The first `100 Continue` is always forwarded, because some clients wait for it before
/// they send a body. `continued` tracks whether that has happened.
pub(crate) fn should_forward_interim(status: StatusCode, continued: &mut bool, full: bool) -> bool {
    let needed = status == StatusCode::CONTINUE && !core::mem::replace(continued, true);
    needed || !full
}

/// Returns the number of body bytes in a stream event.
fn body_len(event: &StreamEvent) -> usize {
    if let StreamEvent::Data { bytes, .. } = event { bytes.len() } else { 0 }
}

/// The number of body bytes in one call after which its connection counts as busy, because other
/// calls would suffer head-of-line blocking.
pub(crate) const BUSY_THRESHOLD_BYTES: u64 = 1 << 20;
