//! Polls certificate files and other reloadable files for changes.

use crate::log;
use crate::sys::clock::Clock;
use crate::sys::reload::{Change, POLL_INTERVAL};
use crate::transport::tls::TlsPort;
use pico_core::internal::server::ToWorker;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::Builder;
use std::time::Duration;

/// Polls the ports' TLS files for changes on a dedicated thread, until the returned sender is
/// dropped.
///
/// Sending `()` triggers an immediate reload, which assumes that all files are completely written.
/// The `also` callback polls any other files and returns how many are invalid. The `notify`
/// callback receives the certificate expiry times and the number of invalid files, at startup and
/// whenever they change.
pub(crate) fn watch(
    ports: Vec<Arc<TlsPort>>,
    also: Option<impl Fn() -> u64 + Send + 'static>,
    notify: impl Fn(ToWorker) + Send + 'static,
) -> io::Result<Option<Sender<()>>> {
    if ports.is_empty() && also.is_none() {
        return Ok(None);
    }
    let (trigger, triggers) = channel::<()>();
    let look = move || {
        let mut warned_on = None;
        let mut first = vec![None; ports.len()];
        let (mut looks, mut unusable) = (1, 0);
        loop {
            let mut found = 0;
            for (port, first) in ports.iter().zip(&mut first) {
                match port.reload() {
                    Some(Change::Applied) => log::certificates_reloaded(port.name()),
                    Some(Change::Invalid(why)) => log::certificates_unusable(port.name(), &why),
                    None => {}
                }
                let now = port.expiry().iter().map(|(_, at)| *at).min();
                if let Some(at) = now.filter(|_| std::mem::replace(first, now) != now) {
                    notify(ToWorker::CertificateExpiry(port.port(), at));
                }
                found += u64::from(port.is_unusable());
            }
            found += also.as_ref().map_or(0, |also| also());
            let before = std::mem::replace(&mut unusable, found);
            if found != before {
                notify(ToWorker::UnusableFiles(found));
            }
            let today = now() / DAY;
            if warned_on.replace(today) != Some(today) {
                for port in &ports {
                    warn(port);
                }
            }
            log::flush();
            looks -= 1;
            if looks > 0 {
                continue;
            }
            // An invalid file is logged only after two polls have seen the same contents, so poll
            // again soon after finding a new one.
            let wait = if found > before { RECHECK_DELAY } else { POLL_INTERVAL };
            looks = match triggers.recv_timeout(wait) {
                Ok(()) => 2,
                Err(RecvTimeoutError::Timeout) => 1,
                Err(RecvTimeoutError::Disconnected) => return,
            };
        }
    };
    Builder::new().name("pico-files".into()).spawn(look)?;
    Ok(Some(trigger))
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
