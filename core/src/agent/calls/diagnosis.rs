//! Recognizes services that fail because of a listener's settings (`spec/commands.md`).
//!
//! Services reject unknown host names with an ordinary error response, so only its status and text
//! distinguish such a rejection from the application's own errors. A wrong guess costs one line of
//! output.

use super::host_rewrite::has_authority;
use crate::agent::backends::{Backend, BackendKey};
use crate::agent::io::Io;
use crate::agent::listeners::Listeners;
use crate::agent::options::ForwardedHost;
use crate::basics::fault::{Fault, TlsError};
use crate::basics::prelude::*;
use crate::interface::host::Transport;
use crate::interface::log_event::{LogEvent, Mismatch, ServiceRole};
use crate::protocols::head::{RequestHead, ResponseHead};
use crate::protocols::http1::{Cause, Defect};
use crate::protocols::protection::Declaration;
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
        /// Whether the request moves or copies a resource (RFC 4918).
        has_destination: bool,
    },
    /// The response's status is that of a known rejection.
    SearchingBody(Box<SignatureSearch>),
}

/// A search for the signs of a rejection in a response body.
#[derive(Debug)]
pub(super) struct SignatureSearch {
    status: u16,
    is_nextjs: bool,
    /// Whether the service has never sent a success response, so that generic errors count too.
    has_only_failed: bool,
    /// The end of the previous chunks, in case that a signature spans two chunks.
    tail: Vec<u8>,
    /// The number of bytes that may still be searched.
    remaining: usize,
}

/// What the calls of one backend have shown so far.
#[derive(Default, Debug)]
pub(in crate::agent) struct Diagnostics {
    /// Whether the service has ever sent anything.
    pub(in crate::agent) has_responded: bool,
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
            has_destination: matches!(head.method.as_str(), "MOVE" | "COPY"),
        }
    }

    /// Handles the headers of the final response, which has no body if `end` is set.
    pub(super) fn on_response(
        &mut self,
        backend: &mut Backend,
        head: &ResponseHead,
        end: bool,
    ) -> Option<Mismatch> {
        let Self::AwaitingResponse { is_nextjs, has_destination } =
            core::mem::replace(self, Self::Off)
        else {
            return None;
        };
        backend.diagnostics.has_responded = true;
        backend.diagnostics.has_succeeded |= head.status.is_success();
        let status = head.status.as_u16();
        let is_suspect = match status {
            // Version 4 of webpack-dev-server sends only its message, with this status.
            200 => head.fields.get("content-length") == Some(b"19"),
            201..=399 => {
                let is_local = has_authority(head.fields.get("location")?, &backend.authority);
                return is_local.then_some(Mismatch::LocalRedirect);
            }
            // Misdirected Request means that the server does not serve this host.
            421 => return Some(Mismatch::Host),
            // The destination seems to be on another server (RFC 4918, section 9.9.4). If the agent
            // has rewritten it, the service must have compared it with `X-Forwarded-Host`.
            502 if has_destination && backend.host_override.is_some() => {
                return Some(Mismatch::Origin);
            }
            502 if has_destination => return Some(Mismatch::Host),
            _ => REJECTION_SIGNATURES.iter().any(|(own, ..)| *own == status),
        };
        if is_suspect {
            *self = Self::SearchingBody(Box::new(SignatureSearch {
                status,
                is_nextjs,
                has_only_failed: !backend.diagnostics.has_succeeded,
                tail: Vec::new(),
                remaining: SEARCHED_BODY_BYTES_MAX,
            }));
        }
        self.on_data(&[], end)
    }

    /// Handles a chunk of the response body.
    #[inline]
    pub(super) fn on_data(&mut self, bytes: &[u8], end: bool) -> Option<Mismatch> {
        let Self::SearchingBody(search) = self else { return None };
        let found = search.search_chunk(bytes, end);
        if found.is_some() || search.remaining == 0 {
            *self = Self::Off;
        }
        found
    }

    /// Handles an invalid response.
    pub(super) fn on_invalid_response(
        &self,
        backend: &mut Backend,
        defect: &Defect,
    ) -> Option<Mismatch> {
        let Self::AwaitingResponse { is_nextjs, .. } = *self else { return None };
        backend.diagnostics.has_responded |= defect.cause != Cause::Silence;
        if defect.cause != Cause::StatusLine {
            return None;
        }
        // An alert record starts with its type, 21, and the major version 3 (RFC 8446, section 5.1).
        if defect.word.starts_with("\\x15\\x03") {
            return Some(Mismatch::ExpectsTls);
        }
        // Next.js rejects a WebSocket with the body alone.
        (is_nextjs && defect.word == NEXTJS_REJECTION).then_some(Mismatch::Origin)
    }

    /// Handles a connection that was closed or reset before the response. Node.js and Python react
    /// in this way to a request on a TLS port.
    pub(super) fn on_closed(&self, backend: &Backend) -> Option<Mismatch> {
        let is_examined = matches!(self, Self::AwaitingResponse { .. });
        (is_examined && !backend.diagnostics.has_responded).then_some(Mismatch::ClosesSilently)
    }

    /// Handles a failure to connect.
    pub(super) fn on_unreachable(&self, fault: Fault) -> Option<Mismatch> {
        let (Self::AwaitingResponse { .. }, Fault::Tls(error)) = (self, fault) else { return None };
        match error {
            TlsError::Clear | TlsError::Broken => Some(Mismatch::NoTls),
            TlsError::UnknownIssuer | TlsError::BadCertificate | TlsError::Expired => {
                Some(Mismatch::UntrustedCertificate)
            }
            TlsError::WrongName => Some(Mismatch::CertificateName),
            TlsError::Refused(alert) => {
                UNKNOWN_NAME_ALERTS.contains(&alert).then_some(Mismatch::ServerName)
            }
            TlsError::Revoked | TlsError::NoCertificate | TlsError::Incompatible => None,
        }
    }
}

impl SignatureSearch {
    fn search_chunk(&mut self, bytes: &[u8], end: bool) -> Option<Mismatch> {
        let bytes = bytes.get(..self.remaining).unwrap_or(bytes);
        self.remaining -= bytes.len();
        self.tail.extend_from_slice(bytes);
        let found = self.find_signature().or(self.has_general_sign(end).then_some(Mismatch::Host));
        self.tail = self.tail.split_off(self.tail.len().saturating_sub(SIGNATURE_MAX_BYTES));
        found
    }

    fn find_signature(&self) -> Option<Mismatch> {
        if self.is_nextjs && self.status == 403 && self.tail == NEXTJS_REJECTION.as_bytes() {
            return Some(Mismatch::Origin);
        }
        if self.status == 400 && self.has_only_failed && self.tail == AIOHTTP_REJECTION.as_bytes() {
            return Some(Mismatch::UntrustedProxy);
        }
        let mut signatures = REJECTION_SIGNATURES.iter();
        let found = signatures.find(|(status, text, _)| *status == self.status && self.has(text));
        found.map(|(.., mismatch)| *mismatch)
    }

    /// Returns whether the response blames the host, or forbids access without giving a reason.
    fn has_general_sign(&self, end: bool) -> bool {
        let lacks_reason = end && self.tail.trim_ascii().is_empty() || self.has("Forbidden");
        // The scripts of an application's own error page often have names such as `apiHost`.
        let is_message = SEARCHED_BODY_BYTES_MAX - self.remaining <= MESSAGE_BYTES_MAX;
        match self.status {
            400 => self.has_only_failed && mentions_host(&self.tail),
            403 if self.has_only_failed => lacks_reason || mentions_host(&self.tail),
            403 => is_message && mentions_host(&self.tail),
            _ => false,
        }
    }

    fn has(&self, text: &str) -> bool {
        memmem::find(&self.tail, text.as_bytes()).is_some()
    }
}

/// Returns whether a text has the word "host" or "hostname", also at the end of a name such as
/// `DisallowedHost`. Code such as `location.host` does not count.
fn mentions_host(text: &[u8]) -> bool {
    let mut words = text.split(|byte| !byte.is_ascii_alphabetic() && !b".:".contains(byte));
    words.any(|word| {
        let word = word.strip_suffix(b".").or_else(|| word.strip_suffix(b":")).unwrap_or(word);
        word.ends_with(b"Host") || HOST_WORDS.iter().any(|host| word.eq_ignore_ascii_case(host))
    })
}

/// Emits an event, unless the backend already has the setting that would correct the mismatch, or
/// an event for the same setting has been emitted.
#[cold]
pub(super) fn report_mismatch(
    io: &mut Io,
    listeners: &mut Listeners,
    key: BackendKey,
    mismatch: Mismatch,
) {
    let is_public = listeners.get(key.listener).declaration == Some(Declaration::Public);
    let backend = listeners.backend_mut(key);
    let is_plain = backend.transport == Transport::Plain;
    let applies = match mismatch {
        Mismatch::Host | Mismatch::LocalRedirect => {
            backend.host_override.as_ref() != Some(&backend.authority)
        }
        Mismatch::Origin => backend.forwarded_host == ForwardedHost::Public,
        Mismatch::UntrustedProxy => true,
        Mismatch::ExpectsTls | Mismatch::ClosesSilently => is_plain && !backend.is_unix(),
        Mismatch::NoTls
        | Mismatch::UntrustedCertificate
        | Mismatch::CertificateName
        | Mismatch::ServerName => !is_plain,
    };
    let kind = if mismatch == Mismatch::ClosesSilently { Mismatch::ExpectsTls } else { mismatch };
    if applies && !backend.diagnostics.reported_mismatches.contains(&kind) {
        backend.diagnostics.reported_mismatches.push(kind);
        let endpoint = backend.endpoint.clone();
        let service = backend.name.clone();
        let role = backend.diagnostics.role;
        io.log(LogEvent::ServiceMismatch { endpoint, service, mismatch, role, is_public });
    }
}

/// The status and a part of the body of a rejection, and its cause.
type RejectionSignature = (u16, &'static str, Mismatch);

/// The rejections that have no general sign, or need another setting than `host-header`.
const REJECTION_SIGNATURES: &[RejectionSignature] = &[
    // webpack-dev-server.
    (200, "Invalid Host header", Mismatch::Host),
    // Django's CSRF protection.
    (403, "Origin checking failed", Mismatch::Host),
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

const HOST_WORDS: [&[u8]; 3] = [b"host", b"hosts", b"hostname"];
/// The TLS alerts of a server that has no certificate for the requested name, or got no name because
/// its address is an IP address: `internal_error` from Caddy, and `unrecognized_name`.
const UNKNOWN_NAME_ALERTS: [u8; 2] = [80, 112];
/// The whole body with which Home Assistant rejects an unknown proxy. It is also generic.
const AIOHTTP_REJECTION: &str = "400: Bad Request";
/// The whole body with which Next.js rejects another origin.
const NEXTJS_REJECTION: &str = "Unauthorized";
/// An upper bound on the length of a signature.
const SIGNATURE_MAX_BYTES: usize = 64;
/// An upper bound on the length of a body that is only a message, and not a page.
const MESSAGE_BYTES_MAX: usize = 512;
/// How much of a body is searched. The error page of Rails starts with several KiB of styles.
const SEARCHED_BODY_BYTES_MAX: usize = 32 * 1024;
