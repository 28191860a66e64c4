//! HTTP/1 connections to local services, and the forwarding of responses to the server.

use super::Agent;
use super::call::{CallId, Path, RequestKind, Tail};
use super::conn::Conn;
use super::names::NameId;
use super::pool::keep_alive;
use crate::call::{self, Response};
use crate::head::ResponseHead;
use crate::host::{Action, Event, Fault};
use crate::http1::{Cause, Defect, client, rules};
use crate::id::ConnId;
use crate::machine::Machine as _;
use crate::note::Note;
use crate::reason::Reason;
use crate::rpc::{self, Reset, Word};
use crate::time::Instant;
use crate::tunnel;
use crate::varint::wide;
use alloc::string::ToString as _;
use bytes::{Buf as _, BytesMut};
use core::time::Duration;

/// An HTTP/1 connection to a local service.
#[derive(Debug)]
pub(super) struct ServiceConnection {
    /// The service whose pool the connection belongs to.
    pub(super) service: NameId,
    /// The index of the listener whose calls the connection carries.
    pub(super) listener: usize,
    /// The call that is currently using the connection.
    pub(super) call: Option<CallId>,
    /// The HTTP/1 client state machine, or `None` while connecting.
    pub(super) http: Option<client::Machine>,
    /// The deadline of the connect timeout or the idle timeout.
    pub(super) due: Option<Instant>,
    /// When the connection was taken from the pool for the current call, or `None` if this is its
    /// first call.
    pub(super) reused: Option<Instant>,
    /// Whether connection-bound authentication was used, after which the service may attribute
    /// every request on the connection to that client.
    pub(super) auth_bound: bool,
    /// The ID of the only client connection that may use this connection, after connection-bound
    /// authentication such as NTLM.
    pub(super) client: Option<u64>,
    /// Whether the encryption keys are near their usage limit, so that the connection must not be
    /// reused.
    pub(super) expires: bool,
    /// When the connection last became idle.
    pub(super) idle_since: Instant,
    /// How long the connection may stay idle in the pool. Sending a request with a body sets this
    /// to zero, which prevents reuse, until the response shows that the service read the body.
    pub(super) keep: Duration,
}

impl ServiceConnection {
    pub(super) fn new(service: NameId, listener: usize, call: CallId, due: Instant) -> Self {
        Self {
            service,
            listener,
            call: Some(call),
            http: None,
            due: Some(due),
            reused: None,
            auth_bound: false,
            client: None,
            expires: false,
            idle_since: due,
            keep: Duration::ZERO,
        }
    }

    /// Returns `true` if any byte of the current request may have reached the service.
    pub(super) fn has_sent(&self) -> bool {
        self.http.as_ref().is_some_and(client::Machine::has_sent)
    }

    /// Passes a socket event to the HTTP/1 state machine.
    pub(super) fn feed(&mut self, now: Instant, event: Event) {
        if let Some(http) = &mut self.http {
            http.handle(now, event.into());
        }
    }

    /// Passes a stream event from the caller to the HTTP/1 state machine.
    pub(super) fn forward(&mut self, now: Instant, word: Word) {
        let Some(http) = &mut self.http else { return };
        let input = match word {
            Word::Data { bytes, end } => client::Input::Data { bytes, end },
            Word::Trailers(fields) => client::Input::Trailers(fields),
            Word::Credit(more) => client::Input::Credit(more),
            Word::Reset(_) => client::Input::Abort,
            // Request heads go through `send_request`, and responses are never sent to a service.
            Word::Request { .. } | Word::Response { .. } => return,
        };
        http.handle(now, input);
    }
}

impl Agent {
    /// Reports that the service sent an invalid response.
    pub(super) fn note_defect(&mut self, id: CallId, defect: Defect) {
        let Some(call) = self.calls.get_mut(id) else { return };
        let Some(listener) = self.listeners.get(call.listener) else { return };
        let (endpoint, service) = (listener.endpoint.to_string(), listener.authority.clone());
        self.actions.push_back(Action::Note(Note::BadResponse { endpoint, service, defect }));
    }

    /// Handles an I/O error on an HTTP/1 service connection.
    pub(super) fn local_lost(&mut self, conn: ConnId, fault: Fault) {
        // Treat a TCP reset as coming from the service only on a plaintext connection. TLS does not
        // authenticate resets, so an attacker could forge one.
        let is_reset = fault == Fault::Reset && self.conns.get(conn).is_some_and(Conn::is_plain);
        let local = self.conns.get_mut(conn).and_then(Conn::service_mut);
        if let Some(http) = local.and_then(|local| local.http.as_mut()) {
            http.emit_held_end();
            if is_reset {
                http.end_rejection_on_reset();
            }
        }
        self.drain_local(conn);
        self.record_service_close(conn);
        let Some(held) = self.conns.get_mut(conn) else { return };
        held.lost = Some(fault);
        let Some(local) = held.service_mut() else { return };
        let (call, reused, sent) = (local.call.take(), local.reused.is_some(), local.has_sent());
        self.remove(conn);
        if let Some(id) = call {
            self.retry_or_reset(id, Reason::ConnectionLost, reused, sent);
        }
    }

    /// Handles the connect timeout or idle timeout of a service connection.
    pub(super) fn local_expired(&mut self, conn: ConnId) {
        if self.conns.get(conn).is_some_and(Conn::is_dialing) {
            self.on_service_dial_failed(conn, Fault::TimedOut);
        } else {
            self.expire_idle(conn);
        }
    }

    /// Sends a call's request on an HTTP/1 connection. On a reused connection, keeps a copy for a
    /// retry, because the service can close an idle connection at any moment.
    pub(super) fn send_request(&mut self, conn: ConnId, id: CallId) {
        let now = self.clock.now();
        let Some(call) = self.calls.get_mut(id) else { return };
        let local = self.conns.get_mut(conn).and_then(Conn::service_mut);
        let Some(ServiceConnection { http: Some(http), reused, auth_bound, client, keep, .. }) =
            local
        else {
            return;
        };
        let Some(replay) = call.replay.take() else { return };
        *auth_bound |= rules::uses_connection_auth(&replay.head.fields);
        *client = call.client;
        call.path = Path::Open { conn, stream: 0 };
        let upgrade = call.kind == RequestKind::Upgrade;
        let has_body = if upgrade { call.body.0 > 0 } else { !replay.end };
        *keep = if has_body { Duration::ZERO } else { self.limits.pool_timeout };
        if reused.is_some() || upgrade {
            call.replay = Some(replay.clone());
        }
        let (head, end) = (replay.head, replay.end);
        http.handle(now, client::Input::Request { head, end, upgrade });
        if call.credit > 0 {
            http.handle(now, client::Input::Credit(call.credit));
        }
        if !upgrade {
            send_body(http, now, replay.body, replay.tail);
        } else if call.body.0 > 0 {
            let mut body = replay.body;
            body.truncate(call.body.0);
            call.body.1 = call.body.0 - body.len();
            http.handle(now, client::Input::Data { bytes: body, end: call.body.1 == 0 });
        }
        self.mark(conn);
    }

    /// Polls the HTTP/1 state machine of `conn` and handles all its actions.
    pub(super) fn drain_local(&mut self, conn: ConnId) {
        loop {
            let local = self.conns.get_mut(conn).and_then(Conn::service_mut);
            let Some(ServiceConnection { http: Some(http), call, .. }) = local else { return };
            let call = *call;
            match (http.poll(), call) {
                (None, _) => return,
                (Some(client::Action::Idle), call) => self.finish_exchange(conn, call),
                (Some(client::Action::Finish), _) => self.actions.push_back(Action::Finish(conn)),
                (Some(client::Action::Failed { reason, started }), call) => {
                    if let Some((defect, id)) = http.defect().cloned().zip(call) {
                        self.note_defect(id, defect);
                    }
                    if !started {
                        self.record_service_close(conn);
                    }
                    self.local_failed(conn, call, reason);
                }
                (Some(client::Action::Closed(reason)), call) => {
                    if call.is_none() {
                        self.record_service_close(conn);
                    }
                    self.local_failed(conn, call, reason);
                    self.remove(conn);
                }
                (Some(client::Action::Response { head, end }), Some(id)) => {
                    self.response(conn, id, head, end);
                }
                (Some(client::Action::Data { bytes, end }), Some(id)) => {
                    self.response_data(id, bytes, end);
                }
                (Some(client::Action::Trailers(fields)), Some(id)) => {
                    self.send_headers(id, Word::Trailers(fields));
                    self.response_ended(id);
                }
                (Some(client::Action::Taken(count)), Some(id)) => self.taken(id, count),
                (
                    Some(
                        client::Action::Response { .. }
                        | client::Action::Data { .. }
                        | client::Action::Trailers(_)
                        | client::Action::Taken(_),
                    ),
                    None,
                ) => {}
            }
        }
    }

    /// Handles HTTP/1 response headers: updates the connection's keep-alive and upgrade state, then
    /// forwards them.
    fn response(&mut self, conn: ConnId, id: CallId, head: ResponseHead, end: bool) {
        let now = self.clock.now();
        let Some(call) = self.calls.get_mut(id) else { return };
        let local = self.conns.get_mut(conn).and_then(Conn::service_mut);
        let Some(ServiceConnection { http: Some(http), keep, reused, service, .. }) = local else {
            return;
        };
        if let Some(listener) = self.listeners.get_mut(call.listener) {
            listener.persistence.reuses_connections |= reused.is_some();
        }
        if let Some(pool) = self.pools.get_mut(service) {
            match reused {
                Some(since) => pool.backlog.record_latency(now.since(*since)),
                None => pool.backlog.answered(now, conn),
            }
        }
        let upgraded = head.status == http::StatusCode::SWITCHING_PROTOCOLS;
        let replay = call.replay.take();
        let interim = head.status.is_informational() && !upgraded;
        if upgraded {
            call.kind = RequestKind::Upgraded;
            if let Some(mut replay) = replay {
                // Skip the request body, which was already sent and is not part of the upgraded
                // protocol.
                replay.body.advance(call.body.0.min(replay.body.len()));
                send_body(http, now, replay.body, replay.tail);
                self.mark(conn);
            }
        } else if !interim {
            // Some services do not read the body of a request that they reject, and then parse it
            // as the next request. Reusing the connection for another client would allow request
            // smuggling.
            let unread = keep.is_zero() && !head.status.is_success() && call.client.is_none();
            if !unread {
                *keep = keep_alive(&head.fields, &self.limits);
            }
            if call.kind == RequestKind::Upgrade {
                // The service declined the upgrade, so no raw data follows. The request is complete
                // once its whole body has been sent.
                call.request_complete |= call.body.1 == 0;
                call.kind = RequestKind::NonIdempotent;
            }
        } else if call.kind == RequestKind::Upgrade {
            call.replay = replay;
        }
        self.pass_head(id, head, end);
    }

    /// Forwards the headers of an interim or final response to the server.
    pub(super) fn pass_head(&mut self, id: CallId, mut head: ResponseHead, end: bool) {
        let upgraded = head.status == http::StatusCode::SWITCHING_PROTOCOLS;
        let interim = head.status.is_informational() && !upgraded;
        let Some(call) = self.calls.get_mut(id) else { return };
        call.response = if interim { Response::Interim } else { Response::Begun };
        if call.kind != RequestKind::Upgrade {
            call.replay = None;
        }
        let tunnel = self.conns.get_mut(call.tunnel).and_then(Conn::tunnel_mut);
        let full = tunnel.is_some_and(|tunnel| tunnel.is_full());
        if interim && !call::should_forward_interim(head.status, &mut call.continued, full) {
            return;
        }
        if let Some(rewrite) = &call.rewrite {
            rewrite.response(&mut head);
        }
        rules::strip(&mut head.fields, rules::upgrades(head.status), rules::is_pico);
        self.send_headers(id, Word::Response { head, end });
        if end {
            self.response_ended(id);
        }
    }

    /// Sends response headers or trailers to the server, and reports an error if they exceed the
    /// node's size limit. The tunnel also resets the call in that case, but the call may be removed
    /// before that reset is polled, so the error is reported here.
    pub(super) fn send_headers(&mut self, id: CallId, word: Word) {
        let Some(call) = self.calls.get_mut(id) else { return };
        let (conn, stream) = (call.tunnel, call.stream);
        let Some(tunnel) = self.conns.get_mut(conn).and_then(Conn::tunnel_mut) else { return };
        if tunnel.aborted_oversized(stream) {
            return;
        }
        let status = if let Word::Response { head, .. } = &word { Some(head.status) } else { None };
        tunnel.handle(self.clock.now(), tunnel::Input::Rpc(rpc::Input::Say { stream, word }));
        if tunnel.aborted_oversized(stream) {
            if let Some(record) = &mut call.record {
                record.reason = Some(Reason::BadResponse);
            }
            self.note_defect(id, Defect::for_response(Cause::TooLargeForNode));
        } else if let Some((record, status)) = call.record.as_mut().zip(status) {
            record.status = status.as_u16();
        }
        self.mark(conn);
    }

    pub(super) fn response_data(&mut self, id: CallId, bytes: BytesMut, end: bool) {
        if let Some(record) = self.calls.get_mut(id).and_then(|call| call.record.as_mut()) {
            record.bytes_out = record.bytes_out.saturating_add(wide(bytes.len()));
        }
        self.moved(id, bytes.len());
        self.send_to_server(id, Word::Data { bytes, end });
        if end {
            self.response_ended(id);
        }
    }

    pub(super) fn response_ended(&mut self, id: CallId) {
        let Some(call) = self.calls.get_mut(id) else { return };
        call.response = Response::Ended;
        if call.is_over() {
            self.finish(id, None);
        }
    }

    /// Returns credit to the caller for request bytes that were written to the service.
    pub(super) fn taken(&mut self, id: CallId, count: usize) {
        let Some(call) = self.calls.get_mut(id) else { return };
        let known = call.skip.min(count);
        let news = count - known;
        call.skip -= known;
        call.taken = call.taken.saturating_add(news);
        if news > 0 {
            self.send_to_server(id, Word::Credit(news));
        }
    }

    fn local_failed(&mut self, conn: ConnId, call: Option<CallId>, reason: Reason) {
        let Some(local) = self.conns.get_mut(conn).and_then(Conn::service_mut) else { return };
        local.call = None;
        let (reused, sent) = (local.reused.is_some(), local.has_sent());
        if let Some(id) = call {
            self.retry_or_reset(id, reason, reused, sent);
        }
    }

    /// Handles a connection failure during a call. Retries on a new connection if that is safe, and
    /// otherwise resets the call.
    pub(super) fn retry_or_reset(&mut self, id: CallId, reason: Reason, reused: bool, sent: bool) {
        let Some(call) = self.calls.get_mut(id) else { return };
        let again = reused
            && call.response == Response::None
            && call.replay.is_some()
            && (!sent || call.kind == RequestKind::Idempotent);
        call.path = Path::Resolving { stale: None };
        call.started |= sent;
        let started = call.started;
        if again {
            call.skip = call.taken;
            call.retries += 1;
            self.connect(id);
        } else if call.response < Response::Begun && reason == Reason::WriteTimeout {
            // Report `UpstreamTimeout` instead of `WriteTimeout`, which the node would take for a
            // failure of the tunnel rather than of the service.
            self.send_to_server(
                id,
                Word::Reset(Reset { reason: Reason::UpstreamTimeout, started }),
            );
            self.finish(id, Some(reason));
        } else if call.response < Response::Begun {
            // Report `BadResponse`, unless the request's own framing caused the failure.
            let is_request_error = reason == Reason::BadFraming;
            self.reset(id, if is_request_error { reason } else { Reason::BadResponse }, started);
        } else if call.response == Response::Ended {
            // The service responded in full and closed without reading the rest of the request.
            self.send_to_server(id, stop_sending());
            self.finish(id, None);
        } else {
            self.reset(id, reason, true);
        }
    }
}

/// Returns the reset that asks the server to stop sending the request body, because the service has
/// already responded in full.
pub(super) fn stop_sending() -> Word {
    Word::Reset(Reset { reason: Reason::Closed, started: true })
}

fn send_body(http: &mut client::Machine, now: Instant, body: BytesMut, tail: Tail) {
    let end = matches!(tail, Tail::End);
    if end || !body.is_empty() {
        http.handle(now, client::Input::Data { bytes: body, end });
    }
    if let Tail::Trailers(fields) = tail {
        http.handle(now, client::Input::Trailers(fields));
    }
}
