//! Why an agent has no tunnel, in words, and what to do about it if that can be told.

use super::clean;
use crate::auth::token;
use crate::clock::Clock;
use crate::config::token_in;
use pico_core::Reason;
use pico_core::host::Fault;
use pico_core::note::{ProxyError, TlsError, Why};
use std::path::PathBuf;
use std::sync::OnceLock;

/// Why a tunnel for this endpoint is down.
pub(crate) fn told(why: Why, endpoint: &str) -> String {
    match why {
        Why::Fault(fault) => by_tls(fault, "connect"),
        // What has no tunnel yet ends so where something else than a port for agents answers.
        Why::Reason(Reason::UpstreamLost) => {
            format!("the connection closed without a response; {WHERE}")
        }
        Why::Reason(Reason::BadResponse) => format!("the response is not HTTP; {WHERE}"),
        Why::Reason(Reason::Unauthenticated) => {
            format!("the server no longer accepts the token{}", of_token(401, endpoint))
        }
        Why::Reason(reason) => reason.to_string(),
        // A port for agents never answers that.
        Why::Status(status @ (200..=399 | 400 | 404 | 405 | 501 | 502)) => {
            format!("the server returned {status}; {WHERE}")
        }
        Why::Status(status @ (401 | 403)) => {
            format!("the server returned {status}{}", of_token(status, endpoint))
        }
        Why::Status(429) => {
            "the server returned 429: this address, token or endpoint has reached its tunnel \
             quota; close other tunnels or raise the server's upstream.quota settings"
                .into()
        }
        Why::Status(status) => format!("the server returned {status}"),
    }
}

/// A fault, with the key by which it can be mended if it is one of trust.
pub(super) fn by_tls(fault: Fault, whose: &str) -> String {
    let keys = [
        (Fault::Tls(TlsError::UnknownIssuer), "root-cas"),
        (Fault::Tls(TlsError::WrongName), "server-name"),
        (Fault::Tls(TlsError::Refused(CERTIFICATE_REQUIRED)), "cert"),
        (Fault::Proxy(ProxyError::Tls(TlsError::UnknownIssuer)), "root-cas"),
    ];
    match keys.iter().find(|(known, _)| fault == *known) {
        Some((_, key)) => format!("{fault} ({whose}.tls.{key})"),
        None => fault.to_string(),
    }
}

/// How this endpoint was refused for good.
pub(crate) fn refusal(status: u16, code: &str, endpoint: &str) -> String {
    let code = clean(code);
    let is = |reason: Reason| code == reason.told().code;
    let hint = match () {
        () if is(Reason::MissingEndpoint) => CLIENTS_PORT.into(),
        // Pico's agents ask well, so it is TLS that the port wants.
        () if is(Reason::BadRequest) => TLS_PORT.into(),
        () if is(Reason::Unauthenticated) => of_token(401, endpoint),
        () if is(Reason::Forbidden) => of_token(403, endpoint),
        () => String::new(),
    };
    format!("{status} {code}{hint}")
}

/// The token that an agent shows.
pub(crate) struct ShownToken {
    /// That with which it began, if it has one.
    pub(crate) first: Option<String>,
    /// Where others are put.
    pub(crate) file: Option<PathBuf>,
}

impl ShownToken {
    /// Has people told what is wrong with it, if the server does not take it.
    pub(crate) fn explain(self) {
        // There is one agent for people in a process.
        let _ = TOKEN.set(self);
    }

    fn now(&self) -> Option<String> {
        let file = self.file.as_ref().filter(|file| file.is_file());
        file.and_then(|file| token_in(file).ok()).or_else(|| self.first.clone())
    }
}

/// What is wrong with the agent's token that the server answers so, as far as the token tells.
fn of_token(status: u16, endpoint: &str) -> String {
    let Some(shown) = TOKEN.get() else { return String::new() };
    let Some(token) = shown.now() else {
        // To whoever shows none, a server says 401.
        let asks =
            if status == 401 { ": this port requires a token; set connect.token-file" } else { "" };
        return asks.into();
    };
    let now = Clock::milliseconds_since_1970() / 1_000;
    let why = token::trouble(&token, endpoint, now).unwrap_or_else(|| {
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

static TOKEN: OnceLock<ShownToken> = OnceLock::new();

/// The alert of who has asked for a certificate in vain (RFC 8446, section 6.2).
const CERTIFICATE_REQUIRED: u8 = 116;
const WHERE: &str = "check that connect.url points to the upstream port of a Pico server";
const TLS_PORT: &str = ": if this port uses TLS, connect.url must start with https://";
const CLIENTS_PORT: &str = ": this is the proxy port; set connect.url to the upstream port";
const UNKNOWN: &str = "the token is revoked or signed with an unknown key (see the server's log)";
