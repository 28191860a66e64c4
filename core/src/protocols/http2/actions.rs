//! A common interface to the actions of the HTTP/2 client and server.

use super::StreamId;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::protocols::head::Fields;
use crate::protocols::http1::{MERGED_DATA_BYTES_MAX, impl_protocol};

/// Constructors and accessors for the actions that the client and the server share.
pub(super) trait CommonAction: PartialEq {
    /// The action that sends FIN once the outbox is empty.
    const FINISH: Self;

    fn data(stream: StreamId, bytes: BytesMut, end: bool) -> Self;
    fn trailers(stream: StreamId, fields: Fields) -> Self;
    fn written(stream: StreamId, count: usize) -> Self;
    /// Creates the action for a completed exchange.
    fn finished(stream: StreamId) -> Self;
    /// Creates the action for a failed exchange. `started` is whether the peer may have processed
    /// the request.
    fn failed(stream: StreamId, reason: Reason, started: bool) -> Self;
    fn closed(reason: Reason) -> Self;

    /// If this is a `Data` action, returns its stream, its bytes and its `end` flag.
    fn as_data(&mut self) -> Option<(StreamId, &mut BytesMut, &mut bool)>;
    fn as_written(&mut self) -> Option<(StreamId, &mut usize)>;
}

macro_rules! common {
    ($side:ident, $failed:expr) => {
        impl_protocol!($side, Truncated);

        impl CommonAction for super::$side::Action {
            const FINISH: Self = Self::Finish;

            fn data(stream: StreamId, bytes: BytesMut, end: bool) -> Self {
                Self::Data { stream, bytes, end }
            }

            fn trailers(stream: StreamId, fields: Fields) -> Self {
                Self::Trailers(stream, fields)
            }

            fn written(stream: StreamId, count: usize) -> Self {
                Self::Taken(stream, count)
            }

            fn finished(stream: StreamId) -> Self {
                Self::Finished(stream)
            }

            fn failed(stream: StreamId, reason: Reason, started: bool) -> Self {
                $failed(stream, reason, started)
            }

            fn closed(reason: Reason) -> Self {
                Self::Closed(reason)
            }

            fn as_data(&mut self) -> Option<(StreamId, &mut BytesMut, &mut bool)> {
                if let Self::Data { stream, bytes, end } = self {
                    return Some((*stream, bytes, end));
                }
                None
            }

            fn as_written(&mut self) -> Option<(StreamId, &mut usize)> {
                if let Self::Taken(stream, count) = self { Some((*stream, count)) } else { None }
            }
        }
    };
}

common!(client, |stream, reason, started| Self::Failed { stream, reason, started });
common!(server, |stream, reason, _| Self::Canceled(stream, reason));

/// Queues a `Data` action. Small pieces are merged into the previous action of the same stream.
pub(super) fn push_data<A: CommonAction>(
    actions: &mut VecDeque<A>,
    id: StreamId,
    more: BytesMut,
    last: bool,
) {
    if let Some((other, bytes, end)) = actions.back_mut().and_then(A::as_data)
        && other == id
        && !*end
        && (more.is_empty() || bytes.len() + more.len() <= MERGED_DATA_BYTES_MAX)
    {
        bytes.extend_from_slice(&more);
        *end = last;
        return;
    }
    actions.push_back(A::data(id, more, last));
}

pub(super) fn push_written<A: CommonAction>(actions: &mut VecDeque<A>, id: StreamId, count: usize) {
    match actions.back_mut().and_then(A::as_written) {
        Some((other, taken)) if other == id => *taken += count,
        _ => actions.push_back(A::written(id, count)),
    }
}
