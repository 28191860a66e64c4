//! Responses that come before the end of their request.
//!
//! A server that says it has accepted a request, and keeps its connection, may well read the body
//! afterwards (RFC 9110, section 7.5). For all others on the way the end of a response is the end of
//! its exchange, so they hear of it only when the body is through.

use super::{Action, Machine};
use crate::http1::connection::{Moved, Reading, Timer, Writing};
use crate::http1::framing::Body;
use crate::limits::Limits;
use crate::time::Instant;
use alloc::boxed::Box;
use bytes::BytesMut;

/// The end of a response, which waits for that of its request.
#[derive(Debug)]
pub(super) struct HeldEnd {
    action: Action,
    since: Instant,
    /// Whether the request has gone on for longer than was on its way: its client does not wait for this.
    sends_on: bool,
    /// Bytes that the socket has taken since.
    pub(super) taken: usize,
}

/// More than the sockets between us and a server usually hold if it does not read.
const BUFFERED_MAX: usize = 4 * 1024 * 1024;

impl Machine {
    /// Takes back the last action, if that has just ended a response to a body that is still welcome.
    pub(super) fn hold_end(&mut self) {
        let conn = &mut self.conn;
        let (Reading::Done, Writing::Body(_)) = (&conn.reading, conn.writing) else { return };
        let Some(body) = self.exchange.accepted.take() else { return };
        // Had it left the body unread, it would take that for the next request. That of who signs in is
        // his own, and he needs the connection.
        self.exchange.persist = self.exchange.refused;
        // Some clients stop sending when they have as many bytes as were announced.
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
        self.held_end =
            action.map(|action| Box::new(HeldEnd { action, since, sends_on: false, taken: 0 }));
    }

    /// Whether an end goes on waiting, which it does while the server only listens.
    pub(super) fn keep_holding(&mut self, moved: Moved) -> bool {
        let (Some(held), conn) = (&mut self.held_end, &mut self.conn) else { return false };
        if !matches!(conn.writing, Writing::Body(_)) || conn.eof || !conn.input.is_empty() {
            self.release_end();
            return false;
        }
        let Limits { linger_timeout, discard_timeout, .. } = *conn.limits;
        held.sends_on |=
            moved == Moved::Said && conn.clock.now() >= held.since + linger_timeout / 2;
        let pauses = conn.outbox.is_empty();
        let patience = if pauses && held.sends_on { discard_timeout } else { linger_timeout };
        // A server that has read on has as long as one that has yet to answer.
        let doubtful = pauses || held.taken <= BUFFERED_MAX;
        conn.time(Timer::Linger, doubtful, matches!(moved, Moved::Out | Moved::Said), patience);
        true
    }

    /// Tells of an end that waited: a response is whole, whatever becomes of its request.
    pub(crate) fn release_end(&mut self) {
        if let Some(held) = self.held_end.take().filter(|_| !self.conn.is_closed()) {
            self.conn.timers.clear(Timer::Linger);
            self.conn.actions.push_back(held.action);
        }
    }

    /// The server has reset the connection. So does each that closes without reading the body which it
    /// has refused: if nothing but the close ends that answer, this does.
    pub(crate) fn end_refusal(&mut self) {
        let conn = &mut self.conn;
        let open = matches!(&conn.reading, Reading::Body(decoder) if decoder.ends_at_close());
        if self.exchange.refused && open && conn.input.is_empty() {
            conn.reading = Reading::Done;
            conn.actions.push_back(Action::Data { bytes: BytesMut::new(), end: true });
        }
    }

    /// Whether a 101 has come before the body is out behind which the new protocol begins.
    pub(super) fn switches_early(&self) -> bool {
        let conn = &self.conn;
        let owes = !self.exchange.offered.is_empty() && matches!(conn.writing, Writing::Body(_));
        let has_room = !conn.eof && conn.input.len() < conn.limits.head_bytes;
        owes && has_room && matches!(conn.input.get(..12), Some(b"HTTP/1.1 101" | b"HTTP/1.0 101"))
    }
}
