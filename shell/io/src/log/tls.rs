//! Logs the exact reason and the remedy for failed TLS handshakes.

use super::event::PROCESS;
use super::event_lines::tls_failed;
use crate::sys::clock::Clock;
use crate::sys::thread::lock;
use pico_core::host::Port;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Mutex;

/// Logs a failed handshake whose cause a `TlsError` cannot express. The caller limits the rate.
pub(crate) fn inbound_failed(port: Port, peer: SocketAddr, why: &str, suppressed: u64) {
    tls_failed(port, peer, &why, Some(suppressed).filter(|count| *count > 0));
}

/// Logs why the handshake of an accepted connection failed. The caller limits the rate.
pub(crate) fn inbound_rejected(port: Port, peer: SocketAddr, why: &str, hint: &str) {
    let port = format!("{port:?}").to_lowercase();
    tracing::info!(target: PROCESS, port, %peer, why, hint, "TLS handshake rejected");
}

/// Logs why the handshake of a dialed connection failed, once a minute for each peer and reason.
pub(crate) fn outbound_rejected(peer: SocketAddr, why: &str, hint: &str, lacks_alt_name: bool) {
    *lock(&LAST_REJECTION) = Some(LastRejection { text: format!("{why}: {hint}"), lacks_alt_name });
    let now = Clock::milliseconds_since_1970();
    let mut recent = lock(&RECENT);
    recent.retain(|logged| logged.at.abs_diff(now) < REPEAT_AFTER_MS);
    let is_repeated = recent.iter().any(|logged| logged.peer == peer && logged.reason == why);
    if !is_repeated && recent.len() < RECENT_REJECTIONS_MAX {
        recent.push_back(LoggedRejection { at: now, peer, reason: why.into() });
        tracing::warn!(target: PROCESS, %peer, why, hint, "TLS handshake rejected");
    }
}

/// Forgets the last rejection, because a later failure can have another cause.
pub(crate) fn clear_last_rejection() {
    *lock(&LAST_REJECTION) = None;
}

/// Returns the reason and the remedy for the latest failure of TLS, if that was the rejection of a
/// dialed connection. It serves commands that have no log.
pub fn last_outbound_rejection() -> Option<String> {
    lock(&LAST_REJECTION).clone().map(|last| last.text)
}

/// Like [`last_outbound_rejection`], if the certificate named its host only in the common name. No
/// setting accepts such a certificate.
pub(super) fn missing_alt_name() -> Option<String> {
    lock(&LAST_REJECTION).clone().filter(|last| last.lacks_alt_name).map(|last| last.text)
}

/// Logs that a peer's certificate is not valid for the expected host name. Consecutive identical
/// mismatches are logged once.
pub(crate) fn certificate_name_mismatch(expected: &str, presented: &[String]) {
    static LAST_LOGGED: Mutex<String> = Mutex::new(String::new());
    // rustls formats each name like `DnsName("example.com")`.
    let names = presented.iter().map(|name| name.split('"').nth(1).unwrap_or(name));
    let names = names.collect::<Vec<_>>().join(", ");
    let mismatch = format!("{expected} {names}");
    let mut last = lock(&LAST_LOGGED);
    if *last != mismatch {
        let hint = "the certificate is not valid for the expected host name; connect to one of its \
            names, or set tls.server-name";
        tracing::warn!(target: PROCESS, expected, names, hint, "a certificate is for other names");
        *last = mismatch;
    }
}

/// Logs that a certificate expires in `days` days or, for `None`, that it has expired.
pub(crate) fn certificate_expiring(port: &str, file: &Path, days: Option<u64>) {
    let file = file.display();
    if let Some(days) = days {
        let hint = "the certificate expires soon; renew it and replace the file, which is reloaded \
            automatically";
        tracing::warn!(target: PROCESS, port, %file, days, hint, "a certificate ends soon");
    } else {
        let hint = "renew the certificate and replace the file, which is reloaded automatically";
        tracing::error!(target: PROCESS, port, %file, hint, "a certificate has expired");
    }
}

#[derive(Clone)]
struct LastRejection {
    text: String,
    lacks_alt_name: bool,
}

struct LoggedRejection {
    /// The time in Unix milliseconds.
    at: u64,
    peer: SocketAddr,
    reason: String,
}

static LAST_REJECTION: Mutex<Option<LastRejection>> = Mutex::new(None);
static RECENT: Mutex<VecDeque<LoggedRejection>> = Mutex::new(VecDeque::new());

const REPEAT_AFTER_MS: u64 = 60_000;
/// Maximum number of different failures that are logged in one minute.
const RECENT_REJECTIONS_MAX: usize = 32;
