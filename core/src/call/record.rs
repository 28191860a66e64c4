//! What is told and counted of a call.

use crate::head::RequestHead;
use crate::note;
use crate::reason::Reason;
use crate::routing::Place;
use crate::time::Instant;
use alloc::string::String;
use core::net::IpAddr;
use core::time::Duration;
use http::{Method, StatusCode};

/// What is told and counted of one call. Its texts are filled only where requests are logged.
#[derive(Debug, Default)]
pub(crate) struct Record {
    /// The request's ID, for its service, its client and the log.
    pub(crate) id: String,
    /// The endpoint.
    pub(crate) endpoint: String,
    /// Who has asked.
    pub(crate) client: Option<IpAddr>,
    /// Whose token was shown.
    pub(crate) subject: Option<String>,
    /// The method; unknown for what was refused before it was a request.
    pub(crate) method: Option<Method>,
    /// The target's path.
    pub(crate) path: String,
    /// Whether it came by HTTP/2, or goes to its service so.
    pub(crate) http2: bool,
    /// The final status.
    pub(crate) status: u16,
    /// Why it failed.
    pub(crate) reason: Option<Reason>,
    /// Which rule or quota has refused it, if one has.
    pub(crate) refused_by: Option<String>,
    /// Body bytes from the caller.
    pub(crate) bytes_in: u64,
    /// Body bytes to the caller.
    pub(crate) bytes_out: u64,
    /// When its head was complete.
    since: Instant,
    /// How long after that its response's head was there.
    first: Option<Duration>,
    /// Where it was sent last.
    pub(crate) place: Option<Place>,
}

/// What is counted of a client's request that is over.
#[derive(Debug)]
pub(crate) struct Outcome {
    /// The final status; 0 if there was none.
    pub(crate) status: u16,
    /// Why it failed, if it did.
    pub(crate) reason: Option<Reason>,
    /// When the response's head was there, if it ever was.
    pub(crate) first: Option<Duration>,
    /// When it was over.
    pub(crate) whole: Duration,
    /// Body bytes from the client, and to it.
    pub(crate) bytes: (u64, u64),
    /// Times that a body had used up its credit.
    pub(crate) stalls: u64,
}

impl Record {
    /// A call that begins now.
    pub(crate) fn new(now: Instant, id: String, method: Option<Method>) -> Self {
        Self { since: now, id, method, ..Self::default() }
    }

    /// Whether the request may run twice (RFC 9110, section 9.2.2).
    pub(crate) fn is_idempotent(&self) -> bool {
        self.method.as_ref().is_some_and(Method::is_idempotent)
    }

    /// The final response begins.
    pub(crate) fn respond(&mut self, now: Instant, status: StatusCode) {
        self.status = status.as_u16();
        self.first = Some(now - self.since);
    }

    /// What is counted of it, now that it is over.
    pub(crate) fn outcome(&self, now: Instant, stalls: u64) -> Outcome {
        let Self { status, reason, first, .. } = *self;
        let bytes = (self.bytes_in, self.bytes_out);
        Outcome { status, reason, first, whole: now - self.since, bytes, stalls }
    }

    /// The line for the log, now that it is over.
    pub(crate) fn note(self, now: Instant) -> note::Request {
        note::Request {
            id: self.id,
            endpoint: self.endpoint,
            client: self.client,
            subject: self.subject,
            method: self.method.as_ref().map_or("", Method::as_str).into(),
            path: self.path,
            http2: self.http2,
            status: self.status,
            reason: self.reason,
            refused_by: self.refused_by,
            bytes_in: self.bytes_in,
            bytes_out: self.bytes_out,
            first: self.first,
            took: now - self.since,
            upstream: self.place,
            node: None,
        }
    }
}

/// The path of a request, as it is told to people.
pub(crate) fn path(head: &RequestHead) -> String {
    let path = head.target().split(|byte| *byte == b'?').next().unwrap_or_default();
    text(path)
}

/// Bytes of a head, as they are told to people.
pub(crate) fn text(bytes: &[u8]) -> String {
    // The lossy way takes twice as long where nothing is lost.
    core::str::from_utf8(bytes).map_or_else(|_| String::from_utf8_lossy(bytes).into(), String::from)
}
