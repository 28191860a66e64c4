//! Explains why an agent has no tunnel and, where possible, how to fix the problem.

use super::sanitize;
use crate::auth::token;
use crate::clock::Clock;
use crate::config::read_token;
use pico_core::Reason;
use pico_core::host::Fault;
use pico_core::note::{ProxyError, TlsError, Why};
use std::path::PathBuf;
use std::sync::OnceLock;

/// Describes why a tunnel for `endpoint` is down.
pub(crate) fn describe_outage(why: Why, endpoint: &str) -> String {
    match why {
        Why::Fault(fault) => describe_fault(fault, "connect"),
        // A connection that closes without any response usually means that the address is not an
        // upstream port.
        Why::Reason(Reason::UpstreamLost) => {
            format!("the connection closed without a response; {WRONG_PORT}")
        }
        Why::Reason(Reason::BadResponse) => format!("the response is not HTTP; {WRONG_PORT}"),
        Why::Reason(Reason::Unauthenticated) => {
            format!("the server no longer accepts the token{}", diagnose_token(401, endpoint))
        }
        Why::Reason(reason) => reason.to_string(),
        // An upstream port never answers an agent with one of the statuses below, so the address
        // must be wrong.
        Why::Status(status @ (200..=399 | 400 | 404 | 405 | 501 | 502)) => {
            format!("the server returned {status}; {WRONG_PORT}")
        }
        Why::Status(status @ (401 | 403)) => {
            format!("the server returned {status}{}", diagnose_token(status, endpoint))
        }
        Why::Status(429) => {
            "the server returned 429: this address, token or endpoint has reached its tunnel \
             quota; close other tunnels or raise the server's upstream.quota settings"
                .into()
        }
        Why::Status(status) => format!("the server returned {status}"),
    }
}

/// Describes an I/O error. For a certificate error, appends the configuration key under `prefix`
/// that can fix it.
pub(super) fn describe_fault(fault: Fault, prefix: &str) -> String {
    let keys = [
        (Fault::Tls(TlsError::UnknownIssuer), "root-cas"),
        (Fault::Tls(TlsError::WrongName), "server-name"),
        (Fault::Tls(TlsError::Refused(CERTIFICATE_REQUIRED)), "cert"),
        (Fault::Proxy(ProxyError::Tls(TlsError::UnknownIssuer)), "root-cas"),
    ];
    match keys.iter().find(|(known, _)| fault == *known) {
        Some((_, key)) => format!("{fault} ({prefix}.tls.{key})"),
        None => fault.to_string(),
    }
}

/// Describes the server's permanent rejection of `endpoint`.
pub(crate) fn refusal(status: u16, code: &str, endpoint: &str) -> String {
    let code = sanitize(code);
    let is = |reason: Reason| code == reason.told().code;
    let hint = match () {
        () if is(Reason::MissingEndpoint) => PROXY_PORT.into(),
        // Pico's agent sends valid requests, so a bad request means that the port expects TLS.
        () if is(Reason::BadRequest) => TLS_PORT.into(),
        () if is(Reason::Unauthenticated) => diagnose_token(401, endpoint),
        () if is(Reason::Forbidden) => diagnose_token(403, endpoint),
        () => String::new(),
    };
    format!("{status} {code}{hint}")
}

/// The token that the agent presents, kept to diagnose authentication failures.
pub(crate) struct PresentedToken {
    /// The token at startup, if any.
    pub(crate) first: Option<String>,
    /// The file from which the agent reloads its token.
    pub(crate) file: Option<PathBuf>,
}

impl PresentedToken {
    /// Stores the agent's token in a global, so that messages about a refused token can inspect it
    /// and explain the cause.
    pub(crate) fn explain(self) {
        // Only the first call has an effect: a process runs at most one agent with a screen.
        let _ = TOKEN.set(self);
    }

    fn now(&self) -> Option<String> {
        let file = self.file.as_ref().filter(|file| file.is_file());
        file.and_then(|file| read_token(file).ok()).or_else(|| self.first.clone())
    }
}

/// Inspects the agent's token to explain a 401 or 403 response. Returns a suffix for the message,
/// which may be empty.
fn diagnose_token(status: u16, endpoint: &str) -> String {
    let Some(shown) = TOKEN.get() else { return String::new() };
    let Some(token) = shown.now() else {
        // A server that requires a token returns 401 to an agent that has none.
        let hint =
            if status == 401 { ": this port requires a token; set connect.token-file" } else { "" };
        return hint.into();
    };
    let now = Clock::milliseconds_since_1970() / 1_000;
    let why = token::diagnose(&token, endpoint, now).unwrap_or_else(|| {
        let unknown =
            if status == 401 { UNKNOWN } else { "the token does not allow this endpoint" };
        unknown.into()
    });
    match &shown.file {
        Some(file) => {
            format!(": {why}; write a valid token to {} (no restart needed)", file.display())
        }
        None => format!(": {why}"),
    }
}

static TOKEN: OnceLock<PresentedToken> = OnceLock::new();

/// The TLS `certificate_required` alert (RFC 8446, section 6.2).
const CERTIFICATE_REQUIRED: u8 = 116;
const WRONG_PORT: &str = "check that connect.url points to the upstream port of a Pico server";
const TLS_PORT: &str = ": if this port uses TLS, connect.url must start with https://";
const PROXY_PORT: &str = ": this is the proxy port; set connect.url to the upstream port";
const UNKNOWN: &str = "the token is revoked or signed with an unknown key (see the server's log)";
