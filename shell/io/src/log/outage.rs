//! Explains why an agent has no tunnel and, where possible, how to fix the problem.

use super::escape;
use super::tls::missing_alt_name;
use pico_core::Reason;
use pico_core::host::Fault;
use pico_core::internal::agent::describe_unix_socket_fault;
use pico_core::internal::agent::{DISPLACED, LOGIN_UNSUPPORTED, NAME_IN_USE, SUPERSEDED};
use pico_core::internal::agent::{REMOTE_AGENT, REMOTE_AGENT_MESSAGE};
use pico_core::internal::tcp;
use pico_core::log_event::{DisconnectReason, ProxyError, TlsError};
use std::sync::OnceLock;
use std::time::Duration;

/// Describes why a tunnel for `endpoint` is down.
pub fn describe_outage(why: DisconnectReason, endpoint: &str) -> String {
    match why {
        DisconnectReason::LookupTimeout => "the DNS lookup timed out; check this machine's name server".into(),
        DisconnectReason::Fault(Fault::TimedOut) => "the connection timed out".into(),
        // TCP connects with small packets, but a TLS handshake needs large ones.
        DisconnectReason::TlsTimeout => {
            "TCP connected, but the handshake of TLS or the proxy timed out; the server \
            may be frozen, or the network path may drop large packets (MTU)"
                .into()
        }
        DisconnectReason::HandshakeTimeout => {
            "connected, but the server did not answer the WebSocket handshake in time".into()
        }
        DisconnectReason::Fault(fault @ Fault::Tls(TlsError::WrongName))
            if missing_alt_name().is_none() =>
        {
            format!(
                "{fault} (run pico doctor to see whether the server lacks a certificate; if its \
                 certificate has another name on purpose, set connect.tls.server-name)"
            )
        }
        DisconnectReason::Fault(fault) => describe_fault(fault, "connect"),
        // A connection that closes without any response usually means that the address is not an
        // upstream port.
        DisconnectReason::Reason(Reason::UpstreamLost) => {
            format!("the connection closed without a response; {WRONG_PORT_HINT}")
        }
        DisconnectReason::Reason(Reason::BadResponse) => {
            format!("the response is not HTTP; {WRONG_PORT_HINT}")
        }
        DisconnectReason::Reason(Reason::Unauthenticated) => {
            format!("the server no longer accepts the token{}", diagnose_token(401, endpoint))
        }
        DisconnectReason::Reason(Reason::NotImplemented) => TCP_UNSUPPORTED_MESSAGE.into(),
        DisconnectReason::Reason(Reason::UpgradeRequired) => LOGIN_UNSUPPORTED_MESSAGE.into(),
        DisconnectReason::Reason(reason) => match mtu_hint(reason) {
            Some(hint) => format!("{reason} ({hint})"),
            None => reason.to_string(),
        },
        DisconnectReason::Status(status @ (301 | 308)) => {
            format!("the server returned {status}; {REDIRECTED_MESSAGE}")
        }
        DisconnectReason::Status(426) => format!("the server returned 426; {NO_UPGRADE_HINT}"),
        DisconnectReason::Status(502) => {
            format!("the server returned 502; if its nodes are running, {WRONG_PORT_HINT}")
        }
        // An upstream port never answers an agent with one of the statuses below, so the address
        // must be wrong.
        DisconnectReason::Status(status @ (200..=399 | 400 | 404 | 405 | 501)) => {
            format!("the server returned {status}; {WRONG_PORT_HINT}")
        }
        DisconnectReason::Status(status @ (401 | 403)) => {
            format!("the server returned {status}{}", diagnose_token(status, endpoint))
        }
        DisconnectReason::Status(423) => {
            "the server returned 423: the tenant is suspended; contact the server's operator".into()
        }
        DisconnectReason::Status(429) => {
            "the server returned 429: this address, token, endpoint or tenant has reached its \
             quota of tunnels or endpoints, or the node has no room for a spare tunnel; close other \
             tunnels, or raise the limit that pico status names"
                .into()
        }
        DisconnectReason::Status(status) => format!("the server returned {status}"),
    }
}

/// Returns a hint if a tunnel or link that closed for `reason` may have stalled on a path that
/// silently drops large packets (an MTU black hole, RFC 2923). Heartbeats pass such a path until
/// they queue behind a large packet.
pub(super) fn mtu_hint(reason: Reason) -> Option<&'static str> {
    reason.is_silence().then_some(
        "one side was paused, or the network failed; if this happens only with large bodies, \
         lower the MTU or set net.ipv4.tcp_mtu_probing=1",
    )
}

/// Describes an I/O error. For a certificate error, appends the configuration key under `prefix`
/// that can fix it.
pub fn describe_fault(fault: Fault, prefix: &str) -> String {
    if let (Fault::Tls(TlsError::WrongName), Some(why)) = (fault, missing_alt_name()) {
        return format!("TLS failed: {why}");
    }
    let keys = [
        (Fault::Tls(TlsError::UnknownIssuer), "root-cas"),
        (Fault::Tls(TlsError::WrongName), "server-name"),
        (Fault::Tls(TlsError::Refused(CERTIFICATE_REQUIRED)), "cert"),
        (Fault::Proxy(ProxyError::Tls(TlsError::UnknownIssuer)), "root-cas"),
    ];
    match keys.iter().find(|(known, _)| fault == *known) {
        Some((_, key)) => format!("{fault} ({prefix}.tls.{key})"),
        None if is_gateway_denial(fault) => {
            format!("{fault} (if you use no proxy, look for a gateway or a captive portal)")
        }
        None => fault.to_string(),
    }
}

/// Describes a failure to connect to the service with this display name.
pub fn describe_service_error(service: &str, fault: Fault) -> String {
    describe_unix_socket_fault(service, fault).map_or_else(|| fault.to_string(), String::from)
}

/// Returns whether a proxy, gateway or captive portal has denied access to the server.
pub(crate) const fn is_gateway_denial(fault: Fault) -> bool {
    matches!(fault, Fault::Proxy(ProxyError::Status(401 | 403)))
}

/// Describes the server's permanent rejection of `endpoint`.
pub fn describe_rejection(status: u16, code: &str, endpoint: &str) -> String {
    let code = escape(code);
    let is = |reason: Reason| code == reason.codes().code;
    let hint = match () {
        () if is(Reason::MissingEndpoint) => PROXY_PORT_HINT.into(),
        // Pico's agent sends valid requests, so a bad request means that the port expects TLS.
        () if is(Reason::BadRequest) => TLS_PORT_HINT.into(),
        () if is(Reason::Unauthenticated) => diagnose_token(401, endpoint),
        () if is(Reason::Forbidden) => diagnose_token(403, endpoint),
        () if code == tcp::UNSUPPORTED_ERROR_CODE => format!(": {TCP_UNSUPPORTED_MESSAGE}"),
        () if code == REMOTE_AGENT => format!(": {REMOTE_AGENT_MESSAGE}"),
        () if code == DISPLACED => format!(": {DISPLACED_MESSAGE}"),
        () if code == SUPERSEDED => format!(": {SUPERSEDED_MESSAGE}"),
        () if code == NAME_IN_USE => format!(": {NAME_IN_USE_MESSAGE}"),
        () if code == LOGIN_UNSUPPORTED => format!(": {LOGIN_UNSUPPORTED_MESSAGE}"),
        () => String::new(),
    };
    format!("{status} {code}{hint}")
}

/// Sets the function that explains a 401 or 403 response for an endpoint. Only the first call has
/// an effect: the command line runs one agent per process.
pub fn set_token_diagnoser(diagnose: impl Fn(u16, &str) -> String + Send + Sync + 'static) {
    let _ = DIAGNOSE.set(Box::new(diagnose));
}

/// Returns a suffix for the message about a refused token, which may be empty.
fn diagnose_token(status: u16, endpoint: &str) -> String {
    DIAGNOSE.get().map_or_else(String::new, |diagnose| escape(&diagnose(status, endpoint)).into())
}

/// Returns a duration in milliseconds, saturating at `u64::MAX`.
pub fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

/// Returns a duration in microseconds, saturating at `u64::MAX`.
pub fn micros(span: Duration) -> u64 {
    u64::try_from(span.as_micros()).unwrap_or(u64::MAX)
}

type TokenDiagnoser = Box<dyn Fn(u16, &str) -> String + Send + Sync>;
static DIAGNOSE: OnceLock<TokenDiagnoser> = OnceLock::new();

/// The TLS `certificate_required` alert (RFC 8446, section 6.2).
pub const CERTIFICATE_REQUIRED: u8 = 116;
const WRONG_PORT_HINT: &str = "check that connect.url points to the upstream port of a Pico server";
const REDIRECTED_MESSAGE: &str = "check connect.url, which may need to start with https://";
const NO_UPGRADE_HINT: &str = "any reverse proxy must forward the Upgrade and Connection headers";
const TLS_PORT_HINT: &str = ": if this port uses TLS, connect.url must start with https://";
const PROXY_PORT_HINT: &str = ": this is the proxy port; set connect.url to the upstream port";
const DISPLACED_MESSAGE: &str = "a better protected agent has taken over this name; this agent \
    stays disconnected until you restart it";
const SUPERSEDED_MESSAGE: &str = "displaced by a newer pico http on this machine, which has another \
    link, password or login; this agent stays disconnected until you restart it";
const NAME_IN_USE_MESSAGE: &str = "another machine serves this generated name; pass --name with \
    another name, or with this one to share the traffic";
const LOGIN_UNSUPPORTED_MESSAGE: &str = "the server offers no browser login, which --allow \
    (access.allow) needs; ask its operator to set login.issuer, or use --private";
const TCP_UNSUPPORTED_MESSAGE: &str = "the server does not support TCP or UDP endpoints of this \
    kind; a private endpoint needs a server that requires tokens from agents";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mtu_hint_appears_only_if_small_packets_have_passed() {
        let has_hint = |why| describe_outage(why, "web").contains("MTU");
        assert!(has_hint(DisconnectReason::Reason(Reason::HeartbeatTimeout)));
        assert!(has_hint(DisconnectReason::TlsTimeout));
        let others = [
            DisconnectReason::Fault(Fault::TimedOut),
            DisconnectReason::LookupTimeout,
            DisconnectReason::HandshakeTimeout,
        ];
        assert!(!others.into_iter().any(has_hint));
        assert!(
            !has_hint(DisconnectReason::Fault(Fault::Refused))
                && !has_hint(DisconnectReason::Reason(Reason::Draining))
        );
    }
}
