//! The stream events of a call, which are the same within a worker, between workers and on the
//! wire.

use crate::basics::reason::Reason;
use crate::protocols::head::{Fields, RequestHead, ResponseHead};
use bytes::BytesMut;

/// A stream event: one step of a call, sent from one end to the other.
///
/// The caller sends a `Request`, any number of `Data` events, and then `Trailers` or an `end` flag.
/// The callee sends any number of interim `Response`s, one final `Response`, any number of `Data`
/// events, and then `Trailers` or an `end` flag. Either side may send `Reset` at any time, which
/// ends the call, and `Credit` while the other side still has data to send. After a `Response` with
/// status 101, both directions carry raw bytes as `Data`, and `end` acts as a TCP FIN.
///
/// A `Reset` with [`Reason::Closed`] from a side that has finished sending does not overtake that
/// side's data. A callee receives it after consuming the data or starting its final response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StreamEvent {
    /// The request head, which starts the call. The RPC machine uses
    /// [`Input::Open`](super::Input::Open) and [`Action::Opened`](super::Action::Opened) instead.
    Request {
        /// The method, target and headers.
        head: RequestHead,
        /// Whether the request has no body.
        end: bool,
    },
    /// A response head, interim (1xx) or final.
    Response {
        /// The status and headers.
        head: ResponseHead,
        /// Whether the response has no body. Never set on an interim response.
        end: bool,
    },
    /// A chunk of the body.
    Data {
        /// The body bytes, empty only if `end` is set. They may be a slice of a larger read buffer,
        /// so copy a small chunk before keeping it for long.
        bytes: BytesMut,
        /// Whether this is the last chunk.
        end: bool,
    },
    /// The trailers, which end this direction of the call.
    Trailers(Fields),
    /// The call was aborted.
    Reset(Reset),
    /// Flow-control credit, in body bytes. A sender of data receives this event as permission to
    /// send that many more bytes. A consumer sends it to report how many bytes reached their final
    /// destination.
    Credit(usize),
}

/// The details of an aborted call.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Reset {
    /// The reason why the call was aborted.
    pub reason: Reason,
    /// Whether any part of the request may have reached the service. If not, a retry is safe.
    pub started: bool,
}
