//! Writing requests to an HTTP/1 server.

use super::{Exchange, Machine};
use crate::basics::reason::Reason;
use crate::protocols::head::{RequestHead, elements};
use crate::protocols::http1::body::{Encoder, LengthMismatch};
use crate::protocols::http1::connection::{ReadState, WriteState};
use crate::protocols::http1::framing::{self, BodyFraming};
use crate::protocols::http1::head::{self, HeadProgress};
use crate::protocols::http1::rules;

impl Machine {
    /// Starts an exchange by writing the request head.
    pub(super) fn send_request(&mut self, head: &RequestHead, end: bool, upgrade: bool) {
        if !self.is_idle() {
            return;
        }
        self.exchange = Exchange {
            method: head.method.clone(),
            awaits_continue: !end && head.fields.has_token("expect", "100-continue"),
            keep_alive: true,
            ..Exchange::default()
        };
        if upgrade {
            let offered =
                head.fields.all("upgrade").flat_map(elements).map(framing::upgrade_protocol_name);
            self.exchange.offered_upgrades = offered.map(<[u8]>::to_vec).collect();
        }
        self.conn.read_state = ReadState::Head(HeadProgress::default());
        self.conn.credit = 0;
        let bare = end || upgrade;
        let body = match framing::content_length(&head.fields) {
            Ok(Some(length)) if !end || length == 0 => BodyFraming::Length(length),
            Ok(None) if bare => BodyFraming::None,
            Ok(None) => BodyFraming::Chunked,
            Ok(Some(_)) | Err(_) => return self.fail(Reason::BadFraming),
        };
        self.exchange.has_body = !body.is_empty();
        let framing: &[u8] =
            if body == BodyFraming::Chunked { b"Transfer-Encoding: chunked\r\n" } else { b"" };
        // HTTP/1.1 requires `Host`, which an HTTP/1.0 request may lack (RFC 9112, section 3.2).
        let hosted = head.fields.get("host").is_some();
        let host: &[u8] = if hosted { b"" } else { b"Host:\r\n" };
        let connection: &[u8] = match (upgrade, rules::has_te_trailers(&head.fields)) {
            (false, false) => b"",
            (true, false) => b"Connection: Upgrade\r\n",
            (false, true) => b"Connection: TE\r\nTE: trailers\r\n",
            (true, true) => b"Connection: Upgrade, TE\r\nTE: trailers\r\n",
        };
        // Omit `Connection: close` if the request has a body. A server might echo that header in an
        // early response, which would look like a refusal to read the rest of the body.
        let is_last = self.conn.limits.pool_idle == 0 && end;
        let close: &[u8] = if is_last { b"Connection: close\r\n" } else { b"" };
        let keep = |name: &[u8]| {
            let other = name.eq_ignore_ascii_case(b"upgrade") && !upgrade;
            !other && !rules::is_hop_by_hop(name)
        };
        head::reserve(&mut self.conn.outbox, &head.fields, body);
        head::put_request(&mut self.conn.outbox, head, keep, &[host, framing, connection, close]);
        self.conn.write_state = match (upgrade, end) {
            (true, _) if body.is_empty() => WriteState::Awaiting,
            (false, true) => WriteState::Done,
            _ if self.exchange.awaits_continue => WriteState::Body(Encoder::new(body)),
            _ => WriteState::Body(Encoder::after_head(body, &mut self.conn.outbox)),
        };
    }

    /// Handles the result of writing request data. Fails the exchange if the body's length differs
    /// from the declared length.
    pub(super) fn after_write(&mut self, written: Result<bool, LengthMismatch>) {
        match written {
            // The body of the upgrade request is complete. Wait for the response, because data of
            // the new protocol may follow if the server accepts.
            Ok(true) if !self.exchange.offered_upgrades.is_empty() && self.is_awaiting_head() => {
                self.conn.write_state = WriteState::Awaiting;
            }
            Ok(_) => {}
            Err(LengthMismatch) => self.fail(Reason::BadFraming),
        }
    }

    pub(super) fn is_awaiting_head(&self) -> bool {
        matches!(self.conn.read_state, ReadState::Head(_))
    }
}
