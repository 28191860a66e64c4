//! The interface of calls to the server, and the end of a call.

use super::{Call, CallId, Calls};
use crate::agent::io::Io;
use crate::agent::listeners::{ListenerKey, Listeners};
use crate::agent::services::Route;
use crate::agent::uplinks::Uplinks;
use crate::basics::memory::{Account, Buffer, BufferOwner};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::interface::log_event::LogEvent;
use crate::protocols::resume::ResumeReason;
use crate::protocols::resume::handshake::{Secret, Ticket};
use crate::protocols::rpc::{self, Reset, StreamEvent};
use crate::protocols::tunnel;
use crate::proxy::call::{Record, ResponseProgress};
use crate::proxy::drain::CallKind;

/// The interface through which service connections answer calls. It hides the tunnels.
///
/// The methods ignore a call that has finished, because a service can keep sending after that.
pub(crate) struct CallContext<'a> {
    pub(crate) io: &'a mut Io,
    pub(crate) calls: &'a mut Calls,
    pub(super) uplinks: &'a mut Uplinks,
    pub(in crate::agent) listeners: &'a mut Listeners,
}

impl<'a> CallContext<'a> {
    pub(crate) const fn new(
        io: &'a mut Io,
        calls: &'a mut Calls,
        uplinks: &'a mut Uplinks,
        listeners: &'a mut Listeners,
    ) -> Self {
        Self { io, calls, uplinks, listeners }
    }

    /// Generates the ticket of a new resumable connection.
    pub(crate) fn issue_resume_ticket(&mut self, listener: ListenerKey) -> Ticket {
        let listener = self.uplinks.resumption_key(listener).digest();
        Ticket { listener_digest: listener, secret: Secret::generate(&mut self.io.rng) }
    }

    /// Returns the memory account of a listener's calls.
    pub(crate) fn account(&self, listener: ListenerKey) -> Account {
        Account::for_party(self.listeners.get(listener).endpoint.as_str().as_bytes())
    }

    /// Describes `bytes` that are buffered for a call, which may have finished. `stream` identifies
    /// the call on its connection.
    pub(crate) fn describe_buffer(&self, id: Option<CallId>, stream: u64, bytes: usize) -> Buffer {
        let Some(call) = id.and_then(|id| self.calls.all.get(id.0)) else {
            return Buffer::unattributed(stream, bytes);
        };
        Buffer {
            owner: BufferOwner::Call(stream),
            account: Some(self.account(call.route.listener)),
            bytes,
            progress: call.bytes_transferred,
        }
    }

    /// Returns whether the listener of a call is being removed, or the agent is shutting down.
    pub(crate) fn is_stopping(&mut self, id: CallId) -> bool {
        let tunnel = self.calls.get_mut(id).and_then(|call| call.tunnel);
        tunnel.and_then(|conn| self.uplinks.get(conn)).is_some_and(|uplink| uplink.stopping)
    }

    /// Returns credit to the caller for request bytes that were written to the service.
    pub(crate) fn return_credit(&mut self, id: CallId, count: usize) {
        let credit = self.calls.get_mut(id).map_or(0, |call| call.request.count_written(count));
        if credit > 0 {
            self.send_to_server(id, StreamEvent::Credit(credit));
        }
    }

    /// Finishes a call whose response is complete, without waiting for the rest of the request.
    pub(crate) fn stop_request_body(&mut self, id: CallId) {
        if self
            .calls
            .get_mut(id)
            .is_some_and(|call| call.response_progress == ResponseProgress::Ended)
        {
            if self.incomplete_capture(id).is_some() {
                return self.finish_after_upload(id, None, None);
            }
            self.send_to_server(id, STOP_SENDING);
            self.finish(id, None);
        }
    }

    /// Handles the server's reset of a call. `detach` must stop the call's use of the service. It
    /// runs after the call has been removed, and before the call is logged.
    pub(crate) fn on_server_reset(
        &mut self,
        id: CallId,
        reason: Reason,
        detach: impl FnOnce(&mut Self, Route, Reason),
    ) {
        let Some(mut call) = self.calls.remove(id) else { return };
        let tunnel = call.tunnel.and_then(|conn| self.uplinks.tunnel(conn));
        let is_open = tunnel.is_some_and(tunnel::Machine::is_open);
        let is_waiting =
            call.request.is_complete() && call.response_progress < ResponseProgress::Ended;
        let abandoned = reason == Reason::Closed && is_open && is_waiting;
        let reason = if abandoned { Reason::Canceled } else { reason };
        detach(self, call.route, reason);
        let has_departed = call.is_resumable && ResumeReason::PeerDisconnected.matches(reason);
        let reason = if has_departed { Reason::Canceled } else { reason };
        let has_left = reason == Reason::Canceled || reason == Reason::Closed && is_open;
        let failure = Some(reason).filter(|_| !(call.kind != CallKind::Request && has_left));
        self.calls.record_outcome(self.io, id, &mut call, failure);
        self.emit_access_log(call.log_record, call.route.listener, failure);
    }

    /// Removes a finished call and emits its access log event.
    pub(crate) fn finish(&mut self, id: CallId, reason: Option<Reason>) {
        if let Some(mut call) = self.calls.remove(id) {
            self.calls.record_outcome(self.io, id, &mut call, reason);
            self.emit_access_log(call.log_record, call.route.listener, reason);
        }
    }

    pub(super) fn emit_access_log(
        &mut self,
        record: Option<Box<Record>>,
        listener: ListenerKey,
        reason: Option<Reason>,
    ) {
        let Some(mut record) = record else { return };
        record.endpoint = self.listeners.get(listener).endpoint.as_str().into();
        record.reason = record.reason.or(reason);
        let request = record.into_log_event(self.io.now());
        self.io.log(LogEvent::Request(request));
    }

    /// Aborts a call and sends a reset to the server.
    pub(crate) fn reset(&mut self, id: CallId, reason: Reason, started: bool) {
        self.fail(id, Reset { reason, started }, reason);
    }

    /// Aborts a call because of `reason`, and sends `reset` to the server.
    pub(super) fn fail(&mut self, id: CallId, reset: Reset, reason: Reason) {
        let can_wait = reason != Reason::Overloaded;
        if can_wait && self.incomplete_capture(id).is_some_and(|tap| tap.may_delay_reset) {
            return self.finish_after_upload(id, Some(reset), Some(reason));
        }
        self.send_to_server(id, StreamEvent::Reset(reset));
        self.finish(id, Some(reason));
    }

    /// Ends a call that has only asked for a UDP session, which the agent does not have. That is
    /// neither a request nor a failure, so the call is not logged or counted.
    pub(crate) fn decline(&mut self, id: CallId) {
        self.send_reset(id, Reason::NoUpstream, false);
        self.calls.remove(id);
    }

    /// Ends a TCP call whose service has reset its connection. The node gets the reason that all
    /// versions know, and translates it.
    pub(crate) fn on_service_reset(&mut self, id: CallId) {
        self.send_reset(id, Reason::ConnectionLost, true);
        self.finish(id, Some(Reason::ServiceReset));
    }

    /// Sends a reset to the server, without finishing the call.
    pub(crate) fn send_reset(&mut self, id: CallId, reason: Reason, started: bool) {
        self.send_to_server(id, StreamEvent::Reset(Reset { reason, started }));
    }

    /// Sends a stream event for a call to the server.
    pub(crate) fn send_to_server(&mut self, id: CallId, event: StreamEvent) {
        if let Some(&mut Call { tunnel: Some(conn), stream, .. }) = self.calls.get_mut(id) {
            self.uplinks.handle_rpc_input(self.io, conn, rpc::Input::Say { stream, word: event });
        }
    }
}

/// The reset that asks the server to stop sending the request body, because the response is
/// complete.
pub(super) const STOP_SENDING: StreamEvent =
    StreamEvent::Reset(Reset { reason: Reason::Closed, started: true });
