//! The calls that an agent serves.
//!
//! Calls are stored in their own table, because a call can outlive the connections that are tried
//! for it.

mod access;
mod admission;
mod context;
mod diagnosis;
mod heads;
mod host_rewrite;
pub(crate) mod link;
mod prefix_rewrite;
pub(super) mod replay;
mod request;
mod response;
mod retry;
mod uploads;

pub(super) use context::CallContext;
pub(super) use diagnosis::Diagnostics;
pub(super) use request::Request;

use super::backends::{Backend, BackendKey};
use super::capture::exchange::{Start, copy_request};
use super::capture::{CallCapture, Direction, Recorder};
use super::io::{Io, Timer};
use super::listeners::{Listener, ListenerKey};
use super::options::Options;
use super::services::Route;
use super::status::{Outcomes, Status};
use crate::access::endpoints::admitted::AdmittedRequest;
use crate::access::endpoints::passwords::PasswordChecker;
use crate::basics::id::{ConnId, ConnIds, ConnMap, Side, StreamId};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::basics::varint::to_u64;
use crate::interface::host::Fault;
use crate::protocols::head::{Fields, RequestHead};
use crate::protocols::resume::ResumeReason;
use crate::proxy::call::{BUSY_THRESHOLD_BYTES, Record, ResponseProgress};
use crate::proxy::drain::{CallKind, OpenCall};
use diagnosis::MismatchDetector;
use host_rewrite::HostRewrite;
use prefix_rewrite::PrefixRewrite;
use uploads::Upload;

/// Identifies a call across all tunnels of an agent. A tunnel returns this ID with each of the
/// call's stream events.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct CallId(ConnId);

/// The table of calls in flight. It uses the same slot map type as the connection table, so a
/// lookup is an index operation.
#[derive(Debug)]
pub(super) struct Calls {
    ids: ConnIds,
    all: ConnMap<Box<Call>>,
    /// The calls that were just opened on the tunnel being polled. Stream events that the tunnel
    /// had already queued for them lack the call ID, so they are matched by stream ID here.
    untagged_streams: Vec<(StreamId, CallId)>,
    /// Tunnels on which a call has just transferred another `BUSY_THRESHOLD_BYTES`.
    busy_tunnels: VecDeque<ConnId>,
    /// Listeners whose service has just left a connection attempt unanswered.
    pub(super) unresponsive_listeners: Vec<(ListenerKey, Fault)>,
    /// The calls that wait for a password hash.
    pub(super) password_checker: PasswordChecker<CallId>,
    /// The calls that wait for their service to accept connections again (`service.retry-for`),
    /// oldest first. A call that the server resets stays in its queue until the next attempt.
    ///
    /// A held call gets no flow-control credit, so it buffers at most its initial window, and the
    /// stream limit of the tunnels bounds the number of such calls.
    pub(super) held_for_retry: BTreeMap<BackendKey, VecDeque<CallId>>,
    /// Captures the calls for the inspector, if there is one.
    pub(super) recorder: Option<Box<Recorder>>,
    /// The calls without a tunnel, such as those that the inspector has started, oldest first.
    replays: VecDeque<CallId>,
    /// The finished calls whose request bodies are still captured.
    uploads: BTreeMap<CallId, Upload>,
    outcomes: Outcomes,
    log_requests: bool,
    log_queries: bool,
    diagnose_services: bool,
}

/// The state of one request that the agent is forwarding to a service.
#[derive(Debug)]
pub(super) struct Call {
    /// The state of the call's connection to the service.
    pub(super) route: Route,
    pub(super) request: Request,
    /// The tunnel on which the call arrived, or `None` for a replay.
    tunnel: Option<ConnId>,
    /// The call's stream on that tunnel.
    stream: StreamId,
    /// What a later rule must admit for the call to continue, or `None` for a replay.
    pub(super) admitted: Option<AdmittedRequest>,
    /// Whether the call carries a resumable connection, whose session counts the transferred bytes.
    pub(super) is_resumable: bool,
    started_at: Instant,
    /// The time after which a failure to connect to the service is final.
    retry_until: Instant,
    /// Body bytes transferred in both directions. Each time the count reaches
    /// `BUSY_THRESHOLD_BYTES`, it restarts and the call's tunnel is reported as busy with a large
    /// body.
    bytes_transferred: u64,
    /// How much of the response has been forwarded.
    response_progress: ResponseProgress,
    /// The kind of an HTTP call, by its response. A client normally ends any other kind than a
    /// request by leaving.
    kind: CallKind,
    mismatch_detector: MismatchDetector,
    /// Whether `100 Continue` has been forwarded. Some clients wait for it before they send a body.
    has_forwarded_continue: bool,
    /// How the request's `Host` header was rewritten, so that URLs and cookies in the response
    /// headers can be translated back.
    host_rewrite: Option<Box<HostRewrite>>,
    /// The prefix that a route has removed from the path, which the response headers need.
    prefix_rewrite: Option<Box<PrefixRewrite>>,
    /// The access log record, if request logging is enabled.
    log_record: Option<Box<Record>>,
    /// The capture state, if the call is captured for the inspector.
    capture: Option<Box<CallCapture>>,
}

impl Calls {
    pub(super) fn new(options: &Options) -> Self {
        Self {
            ids: ConnIds::new(Side::Dialed),
            all: ConnMap::new(),
            untagged_streams: Vec::new(),
            busy_tunnels: VecDeque::new(),
            unresponsive_listeners: Vec::new(),
            password_checker: PasswordChecker::new(),
            held_for_retry: BTreeMap::new(),
            recorder: options.capture.map(|options| Box::new(Recorder::new(options))),
            replays: VecDeque::new(),
            uploads: BTreeMap::new(),
            outcomes: Outcomes::default(),
            log_requests: options.log_requests,
            log_queries: options.log_queries,
            diagnose_services: options.diagnose_services,
        }
    }

    /// Returns the number of calls in flight.
    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    /// Adds the calls in flight and the outcomes of finished calls to `status`.
    pub(super) fn add_to_status(&self, status: &mut Status) {
        status.calls_in_flight += self.len();
        status.calls_held_for_retry +=
            self.held_for_retry.values().map(VecDeque::len).sum::<usize>();
        status.outcomes.add(&self.outcomes);
    }

    /// Returns `true` if a listener has calls in flight.
    pub(super) fn has_calls_for_listener(&self, listener: ListenerKey) -> bool {
        self.all.iter().any(|(_, call)| call.route.listener == listener)
    }

    /// Returns `true` if a backend has calls in flight.
    pub(super) fn has_calls_for_backend(&self, backend: BackendKey) -> bool {
        self.all.iter().any(|(_, call)| call.route.backend == backend)
    }

    /// Iterates over the calls that a drain would wait for.
    pub(super) fn awaited(&self, now: Instant) -> impl Iterator<Item = OpenCall> {
        let awaited = self.all.iter().filter(|(_, call)| call.tunnel.is_some() && !call.route.udp);
        awaited.map(move |(_, call)| {
            let kind = if call.route.tcp { CallKind::Stream } else { call.kind };
            OpenCall { age: now.since(call.started_at), kind }
        })
    }

    /// Returns the UDP flows of one listener, or of all listeners.
    pub(super) fn udp_flows(&self, key: Option<ListenerKey>) -> Vec<CallId> {
        let is_own = |route: Route| route.udp && key.is_none_or(|key| route.listener == key);
        self.all.iter().filter(|(_, call)| is_own(call.route)).map(|(id, _)| CallId(id)).collect()
    }

    /// Returns the calls of a listener's clients for which `is_refused` is true.
    pub(super) fn refused_calls(
        &self,
        key: ListenerKey,
        is_refused: &dyn Fn(&AdmittedRequest) -> bool,
    ) -> Vec<CallId> {
        let own =
            self.all.iter().filter(|(_, call)| call.route.listener == key && call.tunnel.is_some());
        own.filter(|(_, call)| call.admitted.as_ref().is_some_and(is_refused))
            .map(|(id, _)| CallId(id))
            .collect()
    }

    /// Returns the call, if it is still in flight.
    pub(super) fn get_mut(&mut self, id: CallId) -> Option<&mut Call> {
        self.all.get_mut(id.0).map(|call| &mut **call)
    }

    /// Returns the call that was just opened as `stream` on the tunnel being polled.
    pub(super) fn find_untagged(&self, stream: StreamId) -> Option<CallId> {
        self.untagged_streams.iter().rfind(|(other, _)| *other == stream).map(|(_, call)| *call)
    }

    /// Ends the polling of a tunnel, whose later stream events all have call IDs.
    pub(super) fn clear_untagged(&mut self) {
        self.untagged_streams.clear();
    }

    /// Returns the next tunnel that has been found to be busy with a large body.
    pub(super) fn next_busy_tunnel(&mut self) -> Option<ConnId> {
        self.busy_tunnels.pop_front()
    }

    /// Counts request body bytes, and returns the call if it expects any.
    pub(super) fn record_request_data(
        &mut self,
        io: &Io,
        id: CallId,
        bytes: &[u8],
        end: bool,
    ) -> Option<&mut Call> {
        let call = self.all.get_mut(id.0).filter(|call| !call.request.is_complete())?;
        if let (Some(tap), Some(recorder)) = (&mut call.capture, &mut self.recorder) {
            recorder.record_data(tap, io.now(), Direction::Request, (bytes, end));
        }
        let count = bytes.len();
        self.busy_tunnels.extend(call.count_body_bytes(count));
        if let Some(record) = call.log_record.as_mut().filter(|_| !call.is_resumable) {
            record.bytes_in = record.bytes_in.saturating_add(to_u64(count));
        }
        Some(call)
    }

    /// Adds the bytes of a resumable connection to the access log record of its current call.
    pub(super) fn count_resumable_payload(
        &mut self,
        id: Option<CallId>,
        received: usize,
        sent: usize,
    ) {
        if let Some(record) = id.and_then(|id| self.get_mut(id)?.log_record.as_mut()) {
            record.bytes_in = record.bytes_in.saturating_add(to_u64(received));
            record.bytes_out = record.bytes_out.saturating_add(to_u64(sent));
        }
    }

    /// Captures the trailers of a call's request or response, if the call is captured.
    pub(super) fn capture_trailers(
        &mut self,
        io: &Io,
        id: CallId,
        direction: Direction,
        fields: &Fields,
    ) {
        self.with_capture(id, |recorder, tap| {
            recorder.record_trailers(tap, io.now(), direction, fields);
        });
    }

    /// Runs `record` if the call is captured.
    fn with_capture(&mut self, id: CallId, record: impl FnOnce(&mut Recorder, &mut CallCapture)) {
        if let Some(recorder) = &mut self.recorder
            && let Some(tap) = self.all.get_mut(id.0).and_then(|call| call.capture.as_mut())
        {
            record(recorder, tap);
        }
    }

    fn insert(&mut self, call: Box<Call>) -> CallId {
        let id = CallId(self.ids.issue());
        if call.tunnel.is_some() {
            self.untagged_streams.push((call.stream, id));
        }
        self.all.insert(id.0, call);
        id
    }

    fn remove(&mut self, id: CallId) -> Option<Box<Call>> {
        let call = self.all.remove(id.0)?;
        self.ids.release(id.0);
        Some(call)
    }

    /// Counts a call that has been removed, and ends its capture.
    fn record_outcome(&mut self, io: &mut Io, id: CallId, call: &mut Call, reason: Option<Reason>) {
        if let Some(recorder) = &mut self.recorder
            && let Some(tap) = call.capture.take()
        {
            recorder.finish_capture(*tap, io.now(), reason);
        }
        if call.tunnel.is_none() {
            self.replays.retain(|other| *other != id);
            return io.timers.forget(Timer::Replay(id));
        }
        match reason.filter(|_| call.response_progress < ResponseProgress::Ended) {
            Some(reason) if call.is_resumable && ResumeReason::MovedToNewCall.matches(reason) => {
                self.outcomes.completed += 1;
            }
            Some(reason) => self.outcomes.failed.add(reason, 1),
            None => self.outcomes.completed += 1,
        }
    }
}

impl Call {
    /// Returns how much of the response has been forwarded.
    pub(super) const fn response_progress(&self) -> ResponseProgress {
        self.response_progress
    }

    /// Returns `true` if the request and the response are both complete.
    pub(super) fn is_finished(&self) -> bool {
        self.response_progress == ResponseProgress::Ended && self.request.is_complete()
    }

    /// Counts transferred body bytes, and returns the call's tunnel after every
    /// `BUSY_THRESHOLD_BYTES`.
    fn count_body_bytes(&mut self, count: usize) -> Option<ConnId> {
        self.bytes_transferred = self.bytes_transferred.saturating_add(to_u64(count));
        if self.bytes_transferred < BUSY_THRESHOLD_BYTES {
            return None;
        }
        self.bytes_transferred = 0;
        self.tunnel
    }
}

/// Describes a request for the inspector. `head` must not have the values of header rules.
fn capture_start(
    time: Instant,
    (listener, backend): (&Listener, &Backend),
    head: &RequestHead,
    http2: bool,
) -> Start {
    Start {
        time,
        endpoint: listener.endpoint.clone(),
        service: backend.name.clone(),
        origin: backend.origin(),
        tls: backend.tls.clone(),
        public_url: backend.in_process_transport.and_then(|_| listener.public_url.clone()),
        client: None,
        user: None,
        http2,
        head: copy_request(head),
        replay: None,
    }
}
