//! Handling of responses that complete before their request.
//!
//! A server that accepts a request and keeps the connection alive may read the body after
//! responding (RFC 9110, section 7.5), so the client keeps sending that body.

use super::{Action, Machine};
use crate::protocols::http1::connection::{ReadState, WriteState};
use bytes::BytesMut;

impl Machine {
    /// Returns whether the response is complete and the server may still read the rest of the
    /// request body. More data or FIN from the server shows that it does not.
    pub(super) fn request_outlives_response(&self) -> bool {
        let conn = &self.conn;
        matches!((&conn.read_state, conn.write_state), (ReadState::Done, WriteState::Body(_)))
            && self.exchange.is_body_accepted
            && !conn.eof
            && conn.input.is_empty()
    }

    /// Treats a TCP reset as the normal end of a response that rejects a request body. This applies
    /// only to a non-2xx response whose body is delimited by closing the connection. A server that
    /// closes without reading the request body always causes such a reset.
    pub(crate) fn complete_rejection_on_reset(&mut self) {
        let conn = &mut self.conn;
        let open = matches!(&conn.read_state, ReadState::Body(decoder) if decoder.ends_at_close());
        if self.exchange.is_body_rejected && open && conn.input.is_empty() {
            conn.read_state = ReadState::Done;
            conn.actions.push_back(Action::Data { bytes: BytesMut::new(), end: true });
        }
    }

    /// Returns whether a 101 response has arrived while the body of the upgrade request is still
    /// being sent. That response must not be processed yet, because the new protocol starts after
    /// the request body.
    pub(super) fn has_early_upgrade_response(&self) -> bool {
        let conn = &self.conn;
        let owes = !self.exchange.offered_upgrades.is_empty()
            && matches!(conn.write_state, WriteState::Body(_));
        let has_capacity = !conn.eof && conn.input.len() < conn.limits.head_bytes;
        owes && has_capacity
            && matches!(conn.input.get(..12), Some(b"HTTP/1.1 101" | b"HTTP/1.0 101"))
    }
}
