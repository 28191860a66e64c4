//! Handling of responses that complete before their request.
//!
//! A server that accepts a request and keeps the connection alive may read the body after
//! responding (RFC 9110, section 7.5). The rest of Pico stops forwarding a request once its
//! response has ended. This client therefore withholds the end of the response until the request
//! body has been sent.

use super::{Action, Machine};
use crate::http1::connection::{Activity, Reading, Timer, Writing};
use crate::http1::framing::Body;
use crate::limits::Limits;
use crate::time::Instant;
use alloc::boxed::Box;
use bytes::BytesMut;

/// The end of a response, held back until the request ends.
#[derive(Debug)]
pub(super) struct HeldEnd {
    action: Action,
    since: Instant,
    /// Whether the request body kept arriving well after the server's response ended, so that it
    /// cannot be data that was already in flight. If so, the original client is still uploading,
    /// rather than waiting for the end of the response.
    still_uploading: bool,
    /// The number of bytes that the socket has accepted since the response ended.
    pub(super) taken: usize,
}

/// An estimated upper bound on the bytes that socket buffers hold on the path to a server. If the
/// socket accepts more than this, the server is probably reading the request body.
const BUFFERED_MAX: usize = 4 * 1024 * 1024;

impl Machine {
    /// Withholds the action that ends the response, if the server has responded early and may still
    /// read the rest of the request body.
    pub(super) fn hold_end(&mut self) {
        let conn = &mut self.conn;
        let (Reading::Done, Writing::Body(_)) = (&conn.reading, conn.writing) else { return };
        let Some(body) = self.exchange.accepted.take() else { return };
        // Do not reuse the connection: if the server left the body unread, it would parse the body
        // as the next request. The exception is an NTLM or Negotiate challenge. That connection
        // belongs to one client, which must continue its authentication on it.
        self.exchange.persist = self.exchange.refused;
        // Also withhold the last byte of the response, because some clients stop sending once they
        // have received the declared length.
        let held = usize::from(body != Body::Chunked);
        let action = match conn.actions.back_mut() {
            Some(Action::Data { bytes, end }) if bytes.len() > held => {
                *end = false;
                let last = BytesMut::from(&bytes.split_off(bytes.len() - held)[..]);
                Some(Action::Data { bytes: last, end: true })
            }
            _ => conn.actions.pop_back(),
        };
        let since = conn.clock.now();
        self.held_end = action
            .map(|action| Box::new(HeldEnd { action, since, still_uploading: false, taken: 0 }));
    }

    /// Returns whether the end of the response is still withheld. The end is released once the
    /// request body ends, or once the server sends more data or FIN.
    pub(super) fn keep_holding(&mut self, moved: Activity) -> bool {
        let (Some(held), conn) = (&mut self.held_end, &mut self.conn) else { return false };
        if !matches!(conn.writing, Writing::Body(_)) || conn.eof || !conn.input.is_empty() {
            self.emit_held_end();
            return false;
        }
        let Limits { linger_timeout, discard_timeout, .. } = *conn.limits;
        held.still_uploading |=
            moved == Activity::Submitted && conn.clock.now() >= held.since + linger_timeout / 2;
        let pauses = conn.outbox.is_empty();
        let timeout = if pauses && held.still_uploading { discard_timeout } else { linger_timeout };
        // Skip the short linger timeout while the server is evidently reading the request body.
        // `write_timeout` applies instead, as it does before a response.
        let doubtful = pauses || held.taken <= BUFFERED_MAX;
        conn.time(
            Timer::Linger,
            doubtful,
            matches!(moved, Activity::Out | Activity::Submitted),
            timeout,
        );
        true
    }

    /// Emits the end of the response if it was held back. The response is complete, regardless of
    /// what happens to the request.
    pub(crate) fn emit_held_end(&mut self) {
        if let Some(held) = self.held_end.take().filter(|_| !self.conn.is_closed()) {
            self.conn.timers.clear(Timer::Linger);
            self.conn.actions.push_back(held.action);
        }
    }

    /// Treats a TCP reset as the normal end of a response that rejects a request body. This applies
    /// only to a non-2xx response whose body is delimited by closing the connection. A server that
    /// closes without reading the request body always causes such a reset.
    pub(crate) fn end_rejection_on_reset(&mut self) {
        let conn = &mut self.conn;
        let open = matches!(&conn.reading, Reading::Body(decoder) if decoder.ends_at_close());
        if self.exchange.refused && open && conn.input.is_empty() {
            conn.reading = Reading::Done;
            conn.actions.push_back(Action::Data { bytes: BytesMut::new(), end: true });
        }
    }

    /// Returns whether a 101 response has arrived while the body of the upgrade request is still
    /// being sent. That response must not be processed yet, because the new protocol starts after
    /// the request body.
    pub(super) fn switches_early(&self) -> bool {
        let conn = &self.conn;
        let owes = !self.exchange.offered.is_empty() && matches!(conn.writing, Writing::Body(_));
        let has_room = !conn.eof && conn.input.len() < conn.limits.head_bytes;
        owes && has_room && matches!(conn.input.get(..12), Some(b"HTTP/1.1 101" | b"HTTP/1.0 101"))
    }
}
