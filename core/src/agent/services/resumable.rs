//! The agent's end of a resumable TCP connection (`spec/resumption.md`).

use crate::access::endpoints::admitted::AdmittedRequest;
use crate::agent::calls::{CallContext, CallId};
use crate::agent::listeners::ListenerKey;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::basics::varint::to_u64;
use crate::interface::log_event::{ConnectionChange, LogEvent};
use crate::protocols::resume::handshake::Grant;
use crate::protocols::resume::{self, Action, CloseReason, Machine, ResumeReason, Role};
use crate::protocols::rpc::StreamEvent;
use crate::protocols::tcp::{self, Stream};
use bytes::BytesMut;
use core::net::SocketAddr;
use core::time::Duration;

/// A forwarder's attempt to resume a connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct Attempt {
    pub(super) number: u64,
    /// How long the forwarder has received nothing, if the attempt states that.
    pub(super) silence: Option<Duration>,
}

/// Connects a service's socket to whichever call currently carries its connection.
#[derive(Debug)]
pub(super) struct Session {
    pub(super) machine: Machine,
    pub(super) grant: Grant,
    pub(super) listener: ListenerKey,
    /// The address from which the client opened the connection.
    pub(super) client: SocketAddr,
    /// The request of the latest call, which stands for the client while there is no call.
    pub(super) admitted: Option<AdmittedRequest>,
    /// The number of bytes that the service's socket has supplied or accepted.
    pub(super) payload_bytes: u64,
    /// The sequence number of the forwarder's latest attempt to resume this connection.
    last_resume_attempt: u64,
    /// The number of bytes from the current call for which no credit has been returned yet.
    uncredited_bytes: usize,
    /// Whether the forwarder has ended its side of the call.
    has_call_ended: bool,
    /// Whether the connection was last reported as suspended.
    is_suspended: bool,
}

impl Session {
    pub(super) fn new(
        cx: &CallContext<'_>,
        grant: Grant,
        listener: ListenerKey,
        client: SocketAddr,
    ) -> Self {
        let timeout = grant.suspension_timeout;
        let account = cx.account(listener);
        let machine = Machine::new(cx.io.now(), Role::Agent, timeout, &cx.io.memory, account);
        Self {
            machine,
            grant,
            listener,
            client,
            admitted: None,
            payload_bytes: 0,
            last_resume_attempt: 0,
            uncredited_bytes: 0,
            has_call_ended: false,
            is_suspended: false,
        }
    }

    /// Switches to the call of an attempt. Returns `false` if a later attempt has overtaken it, or
    /// if the current call still works.
    pub(super) fn resume(&mut self, now: Instant, attempt: Attempt) -> bool {
        if attempt.number <= self.last_resume_attempt {
            return false;
        }
        self.last_resume_attempt = attempt.number;
        if attempt.silence.is_some_and(|silence| self.machine.is_call_only_slow(now, silence)) {
            return false;
        }
        self.uncredited_bytes = 0;
        self.machine.attach_call(now);
        true
    }

    /// Responds to the call that carries the connection from now on.
    pub(super) fn accept_call(&mut self, cx: &mut CallContext<'_>, id: CallId) {
        if cx.is_stopping(id) {
            self.machine.pin_to_call();
        }
        let Some(call) = cx.calls.get_mut(id) else { return };
        call.is_resumable = true;
        self.admitted.clone_from(&call.admitted);
        self.machine.add_credit(call.request.response_credit());
        call.request.accept_upgrade(|event| self.on_call_event(cx.io.now(), event));
        let mut head = tcp::call::build_response(tcp::call::TransportProtocol::Tcp);
        self.grant.write_header(&mut head.fields);
        cx.forward_response_head(id, head, false);
    }

    pub(super) fn on_call_event(&mut self, now: Instant, event: StreamEvent) {
        match event {
            StreamEvent::Data { bytes, end } => {
                self.uncredited_bytes += bytes.len();
                self.has_call_ended = end;
                self.machine.receive(now, bytes, end);
            }
            StreamEvent::Credit(count) => self.machine.add_credit(count),
            StreamEvent::Reset(reset) => self.machine.detach_call(now, reset.reason),
            StreamEvent::Request { .. }
            | StreamEvent::Response { .. }
            | StreamEvent::Trailers(_) => {
                debug_assert!(false, "a raw stream carries only data");
            }
        }
    }

    pub(super) fn on_socket_event(
        &mut self,
        cx: &mut CallContext<'_>,
        call: Option<CallId>,
        action: tcp::Action,
    ) {
        let io = &*cx.io;
        match action {
            tcp::Action::Data { bytes, end } => {
                cx.calls.count_resumable_payload(call, 0, bytes.len());
                self.payload_bytes += to_u64(bytes.len());
                self.machine.send(io.now(), bytes, end);
            }
            tcp::Action::Written(count) => {
                self.payload_bytes += to_u64(count);
                self.machine.on_written(io.now(), count);
            }
            tcp::Action::Reset(_) => self.machine.on_local_reset(io.now(), &io.limits),
            tcp::Action::Finish | tcp::Action::Closed => {
                debug_assert!(false, "the caller handles these");
            }
        }
    }

    /// Performs the pending actions. Returns `true` if the connection and its call have ended.
    pub(super) fn process_actions(
        &mut self,
        cx: &mut CallContext<'_>,
        call: Option<CallId>,
        stream: &mut Stream,
    ) -> bool {
        let now = cx.io.now();
        while let Some(action) = self.machine.poll(now) {
            match (action, call) {
                (Action::Transmit(bytes), Some(id)) => _ = cx.forward_data(id, bytes, false),
                (Action::Transmit(_), None) => debug_assert!(false, "only a call has credit"),
                (Action::Deliver { bytes, end }, _) => {
                    cx.calls.count_resumable_payload(call, bytes.len(), 0);
                    stream.send(now, bytes, end);
                }
                (Action::Read(count), _) => stream.add_credit(now, count),
                (Action::Closed(end), _) => {
                    self.end(cx, call, stream, end);
                    return true;
                }
            }
        }
        if let Some(id) = call {
            cx.return_credit(id, core::mem::take(&mut self.uncredited_bytes));
        }
        let is_suspended = self.machine.is_suspended();
        match (core::mem::replace(&mut self.is_suspended, is_suspended), is_suspended) {
            (false, true) => self.report_change(cx, ConnectionChange::Suspended),
            (true, false) => self.report_change(cx, ConnectionChange::Resumed),
            (false, false) | (true, true) => {}
        }
        false
    }

    fn end(
        &self,
        cx: &mut CallContext<'_>,
        call: Option<CallId>,
        stream: &mut Stream,
        end: CloseReason,
    ) {
        if end == CloseReason::Expired {
            self.report_change(cx, ConnectionChange::Expired);
        }
        if end != CloseReason::Complete {
            stream.reset(cx.io.now(), Reason::Canceled);
        }
        let Some(id) = call else { return };
        match end {
            CloseReason::Complete if self.has_call_ended => {
                _ = cx.forward_data(id, BytesMut::new(), true);
            }
            CloseReason::Reset(Reason::ServiceReset) => cx.on_service_reset(id),
            CloseReason::Reset(reason) if resume::is_final_reset(reason) => {
                cx.reset(id, reason, true);
            }
            CloseReason::Complete | CloseReason::Reset(_) | CloseReason::Expired => {
                cx.reset(id, ResumeReason::ConnectionGone.to_wire(), true);
            }
        }
    }

    fn report_change(&self, cx: &mut CallContext<'_>, change: ConnectionChange) {
        let endpoint = cx.listeners.get(self.listener).endpoint.clone();
        cx.io.log(LogEvent::ConnectionChanged { endpoint, client: self.client, change });
    }
}
