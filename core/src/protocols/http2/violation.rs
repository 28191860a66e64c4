//! Reports about requests that the server resets as malformed (RFC 9113, section 8.1.1).
//!
//! The client receives only an error code, so the log is the only place that names the cause.

use super::StreamId;
use super::actions::CommonAction;
use super::connection::{Connection, Side};
use crate::basics::prelude::*;
use http::Method;

/// A request that was reset as malformed.
#[derive(Debug)]
pub(crate) struct Violation {
    pub(crate) stream: StreamId,
    /// The rule that the request broke.
    pub(crate) cause: &'static str,
    /// The name of the offending header, if it is known.
    pub(crate) header: Option<String>,
    /// The method and path as far as they are known, if the head itself is malformed. No action
    /// announces such a request.
    pub(crate) request: Option<(Option<Method>, String)>,
}

impl<A: CommonAction> Connection<A> {
    /// Reports that the body or the trailers of a request are malformed.
    pub(super) fn report_malformed(&mut self, stream: StreamId, cause: &'static str) {
        if self.side == Side::Server {
            self.malformed_requests.push(Violation { stream, cause, header: None, request: None });
        }
    }
}
