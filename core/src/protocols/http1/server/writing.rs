//! Writing responses to an HTTP/1 client.

use super::Machine;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::protocols::head::ResponseHead;
use crate::protocols::http1::body::{Encoder, LengthMismatch};
use crate::protocols::http1::connection::{ReadState, Timer, WriteState};
use crate::protocols::http1::framing::{self, BodyFraming};
use crate::protocols::http1::{head, rules};
use http::{StatusCode, Version};

impl Machine {
    /// Writes an interim or final response head.
    pub(super) fn respond(&mut self, head: &ResponseHead, end: bool) {
        if self.conn.write_state != WriteState::Awaiting {
            return;
        }
        if head.status == StatusCode::SWITCHING_PROTOCOLS {
            self.switch_protocols(head);
        } else if head.status.is_informational() {
            if head.status == StatusCode::CONTINUE {
                self.start_body_timeout();
            }
            self.respond_interim(head);
        } else {
            self.respond_final(head, end);
        }
    }

    /// Handles the result of writing response data: ends a complete response, or aborts one whose
    /// length differs from the declared length.
    pub(super) fn after_write(&mut self, written: Result<bool, LengthMismatch>) {
        match written {
            Ok(true) => self.end_response(),
            Ok(false) => {}
            Err(LengthMismatch) => self.abort(Reason::BadResponse),
        }
    }

    /// Returns whether more of the request body can arrive and is needed after the response.
    pub(super) fn is_duplex(&self) -> bool {
        let gone = self.conn.eof && self.conn.input.is_empty();
        self.exchange.duplex && matches!(self.conn.read_state, ReadState::Body(_)) && !gone
    }

    /// Handles the end of the response. Any remaining request body is discarded, unless the parent
    /// needs it.
    pub(super) fn end_response(&mut self) {
        if self.is_duplex() {
            // An HTTP/1.0 client may need the FIN to see the end of the response. It can keep
            // sending on the half-closed connection.
            if self.exchange.version == Version::HTTP_10 && !self.exchange.keep_alive {
                self.start_graceful_close(Reason::Closed);
            }
            return;
        }
        if matches!(self.conn.read_state, ReadState::Body(_)) {
            self.has_responded_early = true;
            self.discard_input();
        }
        if !self.exchange.keep_alive || matches!(self.conn.read_state, ReadState::Discard) {
            self.start_graceful_close(Reason::Closed);
        }
    }

    fn respond_interim(&mut self, head: &ResponseHead) {
        let known = self.exchange.version == Version::HTTP_11;
        if known && !matches!(self.conn.read_state, ReadState::Discard) {
            head::put_response(&mut self.conn.outbox, head, |name| !is_managed_header(name), &[]);
        }
    }

    /// Sends a 101 response and switches both directions to raw bytes. Closes the connection if the
    /// client did not offer an upgrade.
    fn switch_protocols(&mut self, head: &ResponseHead) {
        if !matches!(self.conn.read_state, ReadState::UpgradePending) {
            self.cancel(Reason::BadResponse);
            return self.conn.close(Reason::BadResponse);
        }
        let keep = |name: &[u8]| !is_managed_header(name) || is_upgrade_header(name);
        head::put_response(&mut self.conn.outbox, head, keep, &[CONNECTION_UPGRADE]);
        self.conn.read_state = ReadState::Raw;
        self.conn.write_state = WriteState::Raw;
        if self.is_eof_unauthenticated {
            self.close_lost();
        }
    }

    /// Records that the client no longer waits for `100 Continue`, and restarts the body timeout.
    fn start_body_timeout(&mut self) {
        if core::mem::take(&mut self.exchange.expects_continue) {
            self.conn.timers.clear(Timer::Body);
        }
    }

    fn respond_final(&mut self, head: &ResponseHead, end: bool) {
        let bodiless = framing::is_bodiless(head.status, &self.exchange.method);
        let length = framing::content_length(&head.fields).ok().flatten();
        let old = self.exchange.version == Version::HTTP_10;
        let body = match length {
            _ if bodiless => BodyFraming::None,
            Some(length) => BodyFraming::Length(length),
            None if end => BodyFraming::Length(0),
            None if old => BodyFraming::UntilClose,
            None => BodyFraming::Chunked,
        };
        let framing: &[u8] = match (body, length) {
            (BodyFraming::Length(_), None) => b"Content-Length: 0\r\n",
            (BodyFraming::Chunked, _) => b"Transfer-Encoding: chunked\r\n",
            (BodyFraming::None | BodyFraming::UntilClose | BodyFraming::Length(_), _) => b"",
        };
        self.decide_keep_alive(head, body, end);
        self.start_body_timeout();
        let connection: &[u8] = match (self.exchange.keep_alive, old) {
            (false, _) => b"Connection: close\r\n",
            (true, true) => b"Connection: keep-alive\r\n",
            (true, false) => b"",
        };
        let offered = head.fields.get("upgrade").is_some();
        let required = offered && head.status == StatusCode::UPGRADE_REQUIRED;
        let upgrade = if required { CONNECTION_UPGRADE } else { b"" };
        let measured = length.is_some() && head.status != StatusCode::NO_CONTENT;
        let keep = |name: &[u8]| match () {
            () if rules::is(name, b"content-length") => measured,
            () if is_upgrade_header(name) => required,
            () => !is_managed_header(name),
        };
        let dated = head.fields.get("date").is_some();
        let date =
            self.unix_time.filter(|_| !dated).map(|unix_time| format!("Date: {unix_time}\r\n"));
        let date = date.as_deref().unwrap_or_default().as_bytes();
        head::reserve(&mut self.conn.outbox, &head.fields, body);
        head::put_response(
            &mut self.conn.outbox,
            head,
            keep,
            &[date, framing, upgrade, connection],
        );
        self.conn.write_state = WriteState::Body(Encoder::after_head(body, &mut self.conn.outbox));
        if end {
            let written = self.conn.write_end(None);
            self.after_write(written);
        }
    }

    /// Decides at the start of a final response whether the connection can be reused.
    fn decide_keep_alive(&mut self, head: &ResponseHead, body: BodyFraming, end: bool) {
        // A final response declines any offered upgrade, so the bytes after this request's body
        // belong to the next HTTP request.
        self.exchange.offers_upgrade = false;
        if matches!(self.conn.read_state, ReadState::UpgradePending) {
            self.conn.read_state = ReadState::Done;
        }
        let early = match self.conn.read_state {
            ReadState::Body(_) => {
                let fails = head.status.is_client_error() || head.status.is_server_error();
                let unread = end && (self.exchange.expects_continue || !self.exchange.duplex);
                unread
                    || fails
                        && (self.exchange.expects_continue
                            || !rules::is_connection_auth_challenge(head))
            }
            ReadState::Discard => true,
            ReadState::Idle
            | ReadState::Head(_)
            | ReadState::UpgradePending
            | ReadState::Done
            | ReadState::Raw
            | ReadState::RawDone
            | ReadState::Closed => false,
        };
        let gone = self.conn.eof && self.conn.input.is_empty();
        let asked =
            self.draining || self.is_last_response && !rules::is_connection_auth_challenge(head);
        let last = early || gone || asked || body == BodyFraming::UntilClose;
        self.exchange.keep_alive &= !last;
    }
}

/// Returns whether the state machine generates the named header itself instead of copying it from
/// the response. This covers `Content-Length`, `Upgrade` and the hop-by-hop headers.
fn is_managed_header(name: &[u8]) -> bool {
    let framing = rules::is(name, b"content-length");
    framing || is_upgrade_header(name) || rules::is_hop_by_hop(name)
}

fn is_upgrade_header(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(b"upgrade")
}

const CONNECTION_UPGRADE: &[u8] = b"Connection: Upgrade\r\n";
