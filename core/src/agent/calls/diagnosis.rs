//! Recognizes services that fail because of a listener's settings (`spec/commands.md`).
//!
//! Development servers reject unknown host names with an ordinary error response, so only the text
//! of the body distinguishes such a rejection from the application's own errors.

use crate::agent::backends::Backend;
use crate::agent::io::Io;
use crate::agent::options::ForwardedHost;
use crate::basics::fault::{Fault, TlsError};
use crate::basics::prelude::*;
use crate::interface::host::Transport;
use crate::interface::log_event::{LogEvent, Mismatch, ServiceRole};
use crate::protocols::head::{RequestHead, ResponseHead};
use crate::protocols::http1::{Cause, Defect};
use memchr::memmem;

/// Examines the outcome of one call for signs of a [`Mismatch`].
#[derive(Debug)]
pub(super) enum MismatchDetector {
    /// The call is not examined, or no longer.
    Off,
    /// The response has not started.
    AwaitingResponse {
        /// Whether the request is for a development endpoint of Next.js.
        is_nextjs: bool,
    },
    /// The response's status is that of a known rejection.
    SearchingBody(Box<SignatureSearch>),
}

/// A search for the [`REJECTION_SIGNATURES`] in a response body.
#[derive(Debug)]
pub(super) struct SignatureSearch {
    status: u16,
    is_nextjs: bool,
    /// The signatures that are searched in addition to the usual ones.
    weak_signatures: &'static [RejectionSignature],
    /// The end of the previous chunks, in case that a signature spans two chunks.
    tail: Vec<u8>,
    /// The number of bytes that may still be searched.
    remaining: usize,
}

/// What the calls of one backend have shown so far.
#[derive(Default, Debug)]
pub(in crate::agent) struct Diagnostics {
    /// Whether the service has ever sent anything.
    has_responded: bool,
    /// Whether the service has ever sent a success response.
    has_succeeded: bool,
    pub(in crate::agent) role: ServiceRole,
    reported_mismatches: Vec<Mismatch>,
}

impl MismatchDetector {
    pub(super) fn new(head: &RequestHead) -> Self {
        let target = head.target();
        Self::AwaitingResponse {
            is_nextjs: target.starts_with(b"/_next/") || target.starts_with(b"/__nextjs"),
        }
    }

    pub(super) const fn is_off(&self) -> bool {
        matches!(self, Self::Off)
    }

    /// Handles the headers of the final response.
    pub(super) fn on_response(&mut self, backend: &mut Backend, head: &ResponseHead) {
        let Self::AwaitingResponse { is_nextjs } = core::mem::replace(self, Self::Off) else {
            return;
        };
        backend.diagnostics.has_responded = true;
        backend.diagnostics.has_succeeded |= head.status.is_success();
        let status = head.status.as_u16();
        let is_suspect = match status {
            // Version 4 of webpack-dev-server sends only its message, with this status.
            200 => head.fields.get("content-length") == Some(b"19"),
            _ => REJECTION_SIGNATURES.iter().any(|(own, ..)| *own == status),
        };
        if is_suspect {
            let weak_signatures =
                if backend.diagnostics.has_succeeded { &[] } else { WEAK_SIGNATURES };
            let search = SignatureSearch {
                status,
                is_nextjs,
                weak_signatures,
                tail: Vec::new(),
                remaining: SEARCHED_BODY_BYTES_MAX,
            };
            *self = Self::SearchingBody(Box::new(search));
        }
    }

    /// Handles a chunk of the response body.
    pub(super) fn on_data(&mut self, io: &mut Io, backend: &mut Backend, bytes: &[u8]) {
        let Self::SearchingBody(search) = self else { return };
        let found = search.search_chunk(bytes);
        if found.is_some() || search.remaining == 0 {
            *self = Self::Off;
        }
        if let Some(mismatch) = found {
            report_mismatch(io, backend, mismatch);
        }
    }

    /// Handles an invalid response.
    pub(super) fn on_invalid_response(&self, io: &mut Io, backend: &mut Backend, defect: &Defect) {
        let Self::AwaitingResponse { is_nextjs } = *self else { return };
        backend.diagnostics.has_responded |= defect.cause != Cause::Silence;
        if defect.cause != Cause::StatusLine {
            return;
        }
        // An alert record starts with its type, 21, and the major version 3 (RFC 8446, section 5.1).
        if defect.word.starts_with("\\x15\\x03") {
            report_mismatch(io, backend, Mismatch::ExpectsTls);
        } else if is_nextjs && defect.word == NEXTJS_REJECTION {
            // Next.js rejects a WebSocket with the body alone.
            report_mismatch(io, backend, Mismatch::Origin);
        }
    }

    /// Handles a connection that was closed or reset before the response. Node.js and Python react
    /// in this way to a request on a TLS port.
    pub(super) fn on_closed(&self, io: &mut Io, backend: &mut Backend) {
        if matches!(self, Self::AwaitingResponse { .. }) && !backend.diagnostics.has_responded {
            report_mismatch(io, backend, Mismatch::ClosesSilently);
        }
    }

    /// Handles a failure to connect.
    pub(super) fn on_unreachable(&self, io: &mut Io, backend: &mut Backend, fault: Fault) {
        let (Self::AwaitingResponse { .. }, Fault::Tls(error)) = (self, fault) else { return };
        let mismatch = match error {
            TlsError::Clear | TlsError::Broken => Mismatch::NoTls,
            TlsError::UnknownIssuer | TlsError::BadCertificate | TlsError::Expired => {
                Mismatch::UntrustedCertificate
            }
            TlsError::WrongName => Mismatch::CertificateName,
            TlsError::Revoked
            | TlsError::NoCertificate
            | TlsError::Incompatible
            | TlsError::Refused(_) => return,
        };
        report_mismatch(io, backend, mismatch);
    }
}

impl SignatureSearch {
    fn search_chunk(&mut self, bytes: &[u8]) -> Option<Mismatch> {
        let bytes = bytes.get(..self.remaining).unwrap_or(bytes);
        self.remaining -= bytes.len();
        self.tail.extend_from_slice(bytes);
        if self.is_nextjs && self.status == 403 && self.tail == NEXTJS_REJECTION.as_bytes() {
            return Some(Mismatch::Origin);
        }
        if self.status == 400
            && !self.weak_signatures.is_empty()
            && self.tail == AIOHTTP_REJECTION.as_bytes()
        {
            return Some(Mismatch::UntrustedProxy);
        }
        let found =
            REJECTION_SIGNATURES.iter().chain(self.weak_signatures).find(|(status, text, _)| {
                *status == self.status && memmem::find(&self.tail, text.as_bytes()).is_some()
            });
        self.tail = self.tail.split_off(self.tail.len().saturating_sub(SIGNATURE_MAX_BYTES));
        found.map(|(.., mismatch)| *mismatch)
    }
}

/// Emits an event, unless the backend already has the setting that would correct the mismatch, or
/// an event for the same setting has been emitted.
fn report_mismatch(io: &mut Io, backend: &mut Backend, mismatch: Mismatch) {
    let is_plain = backend.transport == Transport::Plain;
    let applies = match mismatch {
        Mismatch::Host => backend.host_override.as_ref() != Some(&backend.authority),
        Mismatch::Origin => backend.forwarded_host == ForwardedHost::Public,
        Mismatch::UntrustedProxy => true,
        Mismatch::ExpectsTls | Mismatch::ClosesSilently => is_plain && !backend.is_unix(),
        Mismatch::NoTls | Mismatch::UntrustedCertificate | Mismatch::CertificateName => !is_plain,
    };
    let kind = if mismatch == Mismatch::ClosesSilently { Mismatch::ExpectsTls } else { mismatch };
    if applies && !backend.diagnostics.reported_mismatches.contains(&kind) {
        backend.diagnostics.reported_mismatches.push(kind);
        let endpoint = backend.endpoint.clone();
        let service = backend.name.clone();
        let role = backend.diagnostics.role;
        io.log(LogEvent::ServiceMismatch { endpoint, service, mismatch, role });
    }
}

/// The status and a part of the body of a rejection, and its cause.
type RejectionSignature = (u16, &'static str, Mismatch);

/// The known rejections.
const REJECTION_SIGNATURES: &[RejectionSignature] = &[
    // Vite, and so Angular, Astro, Nuxt and SvelteKit.
    (403, "Blocked request. This host (", Mismatch::Host),
    // webpack-dev-server, and the MCP SDKs for TypeScript and Python.
    (200, "Invalid Host header", Mismatch::Host),
    (403, "Invalid Host header", Mismatch::Host),
    (421, "Invalid Host header", Mismatch::Host),
    // Starlette and FastAPI.
    (400, "Invalid host header", Mismatch::Host),
    // Django's debug page, and its CSRF protection.
    (400, "DisallowedHost", Mismatch::Host),
    (403, "Origin checking failed", Mismatch::Host),
    // ASP.NET Core and IIS Express.
    (400, "Bad Request - Invalid Hostname", Mismatch::Host),
    // Rails and Sinatra also check `X-Forwarded-Host`.
    (403, "Blocked host", Mismatch::Origin),
    (403, "Host not permitted", Mismatch::Origin),
    (422, "HTTP Origin header (", Mismatch::Origin),
    // nginx, Go, Apache and Tomcat.
    (400, "plain HTTP request was sent to HTTPS port", Mismatch::ExpectsTls),
    (400, "sent an HTTP request to an HTTPS server", Mismatch::ExpectsTls),
    (400, "speaking plain HTTP to an SSL-enabled server", Mismatch::ExpectsTls),
    (400, "host and port requires TLS", Mismatch::ExpectsTls),
];

/// Generic error pages, which count only while the service has never sent a success response.
const WEAK_SIGNATURES: &[RejectionSignature] = &[
    // Jupyter.
    (403, "<h1>403 : Forbidden</h1>", Mismatch::Host),
];

/// The whole body with which Home Assistant rejects an unknown proxy. It is also generic.
const AIOHTTP_REJECTION: &str = "400: Bad Request";
/// The whole body with which Next.js rejects another origin.
const NEXTJS_REJECTION: &str = "Unauthorized";
/// An upper bound on the length of a signature.
const SIGNATURE_MAX_BYTES: usize = 64;
/// How much of a body is searched. The error page of Rails starts with several KiB of styles.
const SEARCHED_BODY_BYTES_MAX: usize = 32 * 1024;
