//! Handling of responses that complete before their request.
//!
//! A server that accepts a request and keeps the connection alive may read the body after
//! responding (RFC 9110, section 7.5). Every other hop treats the end of the response as the end of
//! the exchange, so that end is held back until the request body has been sent.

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
    /// Whether request data kept arriving for longer than data in flight can explain. If so, the
    /// client is not waiting for the end of the response.
    still_uploading: bool,
    /// The number of bytes that the socket has accepted since the response ended.
    pub(super) taken: usize,
}

/// More bytes than the socket buffers on the path to a server usually hold. If the socket accepts
/// more, the server is probably reading.
const BUFFERED_MAX: usize = 4 * 1024 * 1024;

impl Machine {
    /// Holds back the last action if it ends a response while the server still accepts the request
    /// body.
    pub(super) fn hold_end(&mut self) {
        let conn = &mut self.conn;
        let (Reading::Done, Writing::Body(_)) = (&conn.reading, conn.writing) else { return };
        let Some(body) = self.exchange.accepted.take() else { return };
        // Do not reuse the connection: if the server left the body unread, it would parse it as the
        // next request. An NTLM or Negotiate challenge is the exception, because the connection
        // belongs to one client, which needs it to authenticate.
        self.exchange.persist = self.exchange.refused;
        // Also withhold the last byte, because some clients stop sending once they have received
        // the declared length.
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

    /// Returns whether the end of the response is still held back. Releases it once the request
    /// body ends, or the server sends data or FIN.
    pub(super) fn keep_holding(&mut self, moved: Activity) -> bool {
        let (Some(held), conn) = (&mut self.held_end, &mut self.conn) else { return false };
        if !matches!(conn.writing, Writing::Body(_)) || conn.eof || !conn.input.is_empty() {
            self.release_end();
            return false;
        }
        let Limits { linger_timeout, discard_timeout, .. } = *conn.limits;
        held.still_uploading |=
            moved == Activity::Submitted && conn.clock.now() >= held.since + linger_timeout / 2;
        let pauses = conn.outbox.is_empty();
        let timeout = if pauses && held.still_uploading { discard_timeout } else { linger_timeout };
        // A server that is evidently reading gets `write_timeout`, like one that has not responded
        // yet.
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
    pub(crate) fn release_end(&mut self) {
        if let Some(held) = self.held_end.take().filter(|_| !self.conn.is_closed()) {
            self.conn.timers.clear(Timer::Linger);
            self.conn.actions.push_back(held.action);
        }
    }

    /// Treats a TCP reset as the end of a close-delimited, non-2xx response to a request with a
    /// body. Any server that closes without reading a rejected body causes such a reset.
    pub(crate) fn end_refusal(&mut self) {
        let conn = &mut self.conn;
        let open = matches!(&conn.reading, Reading::Body(decoder) if decoder.ends_at_close());
        if self.exchange.refused && open && conn.input.is_empty() {
            conn.reading = Reading::Done;
            conn.actions.push_back(Action::Data { bytes: BytesMut::new(), end: true });
        }
    }

    /// Returns whether a 101 has arrived while the body of the upgrade request is still being sent.
    /// The 101 must wait, because the new protocol starts after that body.
    pub(super) fn switches_early(&self) -> bool {
        let conn = &self.conn;
        let owes = !self.exchange.offered.is_empty() && matches!(conn.writing, Writing::Body(_));
        let has_room = !conn.eof && conn.input.len() < conn.limits.head_bytes;
        owes && has_room && matches!(conn.input.get(..12), Some(b"HTTP/1.1 101" | b"HTTP/1.0 101"))
    }
}
