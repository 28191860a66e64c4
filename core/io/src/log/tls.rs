//! Logs the exact reason and the remedy for failed TLS handshakes.

use super::event::{PROCESS, tls_failed};
use crate::sys::clock::Clock;
use crate::sys::thread::lock;
use pico_core::host::Port;
use std::collections::VecDeque;
use std::net::SocketAddr;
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
pub(crate) fn outbound_rejected(peer: SocketAddr, why: &str, hint: &'static str) {
    let now = Clock::milliseconds_since_1970();
    let mut recent = lock(&RECENT);
    recent.retain(|logged| logged.at.abs_diff(now) < REPEAT_AFTER_MS);
    let is_repeated = recent.iter().any(|logged| logged.peer == peer && logged.why == why);
    if !is_repeated && recent.len() < RECENT_MAX {
        recent.push_back(Logged { at: now, peer, why: why.into(), hint });
        tracing::warn!(target: PROCESS, %peer, why, hint, "TLS handshake rejected");
    }
}

/// Returns the reason and the remedy for a recent failure of a dialed connection, for commands that
/// have no log.
pub fn last_outbound_rejection() -> Option<String> {
    let recent = lock(&RECENT);
    recent.back().map(|logged| format!("{}: {}", logged.why, logged.hint))
}

struct Logged {
    /// The time in Unix milliseconds.
    at: u64,
    peer: SocketAddr,
    why: String,
    hint: &'static str,
}

static RECENT: Mutex<VecDeque<Logged>> = Mutex::new(VecDeque::new());

const REPEAT_AFTER_MS: u64 = 60_000;
/// Maximum number of different failures that are logged in one minute.
const RECENT_MAX: usize = 32;
