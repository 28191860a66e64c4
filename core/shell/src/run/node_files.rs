//! Reloads a node's certificates, token keys and rules, and endpoint rules when their files change.

use super::watch::Watcher;
use crate::auth;
use crate::config::Server;
use crate::driver::mail::Post;
use crate::log;
use crate::sys::clock::Clock;
use crate::sys::reload::{Change, POLL_INTERVAL};
use crate::transport::tls::TlsPort;
use pico_core::id::WorkerId;
use pico_core::internal::server::{Message, ToWorker};
use std::io;
use std::mem::replace;
use std::time::Duration;

/// Watches the node's files, if it has any.
///
/// The first worker receives the certificate expiry times and the number of invalid files, at
/// startup and whenever they change.
pub(super) fn watch(server: &Server, post: Post<Message>) -> io::Result<Option<Watcher>> {
    let (ports, auth_ports) = (server.tls_ports.clone(), server.auth_ports.clone());
    let (endpoints, workers) = (server.endpoints.clone(), server.workers);
    if ports.is_empty() && auth_ports.is_empty() && endpoints.is_none() {
        return Ok(None);
    }
    let mut expiries = vec![None; ports.len()];
    let (mut unusable, mut warned_on) = (0, None);
    let poll = move || {
        let before = replace(&mut unusable, 0);
        for (port, expiry) in ports.iter().zip(&mut expiries) {
            match port.reload() {
                Some(Change::Applied) => log::certificates_reloaded(port.name()),
                Some(Change::Invalid(why)) => log::certificates_unusable(port.name(), &why),
                None => {}
            }
            let earliest = port.expiry().iter().map(|(_, at)| *at).min();
            if let Some(at) = earliest.filter(|_| replace(expiry, earliest) != earliest) {
                post.to_worker(WorkerId(0), ToWorker::CertificateExpiry(port.port(), at));
            }
            unusable += u64::from(port.is_unusable());
        }
        if let Some(file) = &endpoints {
            unusable += file.reload_if_changed(&post, workers);
        }
        unusable += auth::reload_if_changed(&auth_ports, &post);
        if unusable != before {
            post.to_worker(WorkerId(0), ToWorker::UnusableFiles(unusable));
        }
        let today = now() / DAY;
        if warned_on.replace(today) != Some(today) {
            for port in &ports {
                warn(port);
            }
        }
        // An invalid file is logged only after two polls have seen the same contents, so poll again
        // soon after finding a new one.
        if unusable > before { RECHECK_DELAY } else { POLL_INTERVAL }
    };
    Watcher::spawn(Duration::ZERO, poll).map(Some)
}

/// Logs the port's certificates that expire soon or have expired.
fn warn(port: &TlsPort) {
    let now = now();
    for (file, at) in port.expiry() {
        if at <= now + EXPIRY_WARNING {
            log::certificate_expiring(
                port.name(),
                &file,
                at.checked_sub(now).map(|left| left / DAY),
            );
        }
    }
}

fn now() -> u64 {
    Clock::milliseconds_since_1970() / 1_000
}

/// Delay before a newly invalid file is checked a second time.
const RECHECK_DELAY: Duration = Duration::from_secs(1);
const DAY: u64 = 24 * 60 * 60;
/// How many seconds before a certificate expires to start logging warnings.
const EXPIRY_WARNING: u64 = 14 * DAY;
