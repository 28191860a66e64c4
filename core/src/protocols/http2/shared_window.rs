//! Decides whether a request body may share a server's connection window with other bodies.
//!
//! Many servers return connection-level credit only for data that their handler has read, and only
//! once that amounts to half of the window. Unread bodies that hold the other half then block every
//! body on the connection, and a request that has started cannot move to another connection. A
//! client therefore starts a body only where the unread bodies cannot reach that half.

use super::connection::Connection;
use super::stream::Stream;
use crate::protocols::head::Fields;
use crate::protocols::http1::framing;

/// Returns the most body bytes to set aside for a request with these headers.
///
/// Nothing is set aside for a gRPC call. It has no declared length, but most calls send little, and
/// a full stream window for each would need a connection per call.
pub(super) fn window_to_reserve(fields: &Fields) -> i64 {
    if super::is_grpc(fields) {
        return 0;
    }
    let length = framing::content_length(fields).ok().flatten();
    length.and_then(|length| i64::try_from(length).ok()).unwrap_or(i64::MAX)
}

impl<A> Connection<A> {
    /// Returns whether a body with this [`window_to_reserve`] can neither block nor be blocked by
    /// the bodies of the open streams.
    pub(super) fn has_window_for(&self, claim: i64) -> bool {
        // The stream window limits how much of one body the server can leave unread.
        let unread_max = |claim: i64| claim.min(self.sender.initial_stream_window);
        let is_read = |stream: &Stream| stream.has_final_response && stream.outgoing.is_forwarded();
        let of = |stream: &Stream| {
            stream.reserved_window.map(|claim| if is_read(stream) { 0 } else { claim })
        };
        let others = self.streams.values().filter_map(of).map(unread_max);
        let half = self.sender.peak_window / 2;
        // The current window also reveals unread data for which nothing was set aside.
        others
            .reduce(i64::saturating_add)
            .is_none_or(|others| others + unread_max(claim) <= half && self.sender.window >= half)
    }
}
