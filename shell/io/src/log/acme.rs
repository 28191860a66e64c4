//! Log events about automatic certificates.

use super::event::PROCESS;
use crate::sys::clock::Clock;
use pico_core::UnixTime;
use pico_core::internal::acme::Event;
use std::fmt::Display;
use tracing::{error, info, warn};

/// Logs an event of the ACME client.
pub(crate) fn event(event: &Event) {
    let utc = |time: &UnixTime| Clock::utc(time.as_unix());
    match event {
        Event::Postponed { until } => {
            let why = "this node has found no other node in cluster.join, and the cluster may \
                already have the certificates";
            let hint = "check the gossip port and the cluster keys; if this is the first node of a \
                new cluster, start a second node or wait";
            warn!(target: PROCESS, why, until = utc(until), hint, "postponing certificate orders");
        }
        Event::Ordering { name } => info!(target: PROCESS, name, "ordering a certificate"),
        Event::Issued { name, not_after } => {
            info!(target: PROCESS, name, expires = utc(not_after), "certificate issued");
        }
        Event::OrderFailed { name, error: why, retry_at } => {
            let retry = utc(retry_at);
            let hint = "any previous certificate remains in use";
            warn!(target: PROCESS, name, why, retry, hint, "cannot obtain a certificate");
        }
        Event::AccountReplaced { url: account } => {
            let why = "the CA has deactivated the previous account";
            let hint = "update any CAA record that has an accounturi";
            warn!(target: PROCESS, account, why, hint, "ACME account replaced");
        }
        Event::CleanupFailed { name, error: why } => {
            let hint = "acme.dns.command failed; remove the TXT record at your DNS provider";
            warn!(target: PROCESS, name, why, hint, "cannot remove a challenge");
        }
        Event::RenewalInfoFailed { name, error: why } => {
            let hint = "the certificate is still renewed before it expires";
            warn!(target: PROCESS, name, why, hint, "cannot fetch renewal information");
        }
    }
}

/// Logs that new connections get this certificate, whichever node has obtained it.
pub(crate) fn certificate_installed(name: &str, not_after: UnixTime) {
    let expires = Clock::utc(not_after.as_unix());
    info!(target: PROCESS, name, expires, "certificate installed");
}

/// Logs that a stored certificate cannot be used for TLS.
pub(crate) fn certificate_unusable(name: &str, why: &str) {
    let hint = "any previous certificate remains in use";
    error!(target: PROCESS, name, why, hint, "cannot install a certificate");
}

/// Logs that a file in `acme.export-dir` cannot be written.
pub(crate) fn export_failed(file: &str, why: &str) {
    let hint = "make acme.export-dir writable; the node keeps retrying";
    error!(target: PROCESS, file, why, hint, "cannot export a certificate");
}

/// Logs that a host of an endpoint rule gets no automatic certificate.
pub(crate) fn host_skipped(name: &str) {
    let hint = "the CA cannot issue certificates for this host of an endpoint rule, because it is \
        not a valid public DNS name; add a certificate for it to proxy.tls.cert";
    warn!(target: PROCESS, name, hint, "no automatic certificate");
}

/// Logs that the ACME client's state could not be written to the records.
pub(crate) fn write_failed(why: &dyn Display) {
    let hint = "a certificate may be missing on other nodes and after a restart";
    error!(target: PROCESS, %why, hint, "cannot store ACME state");
}
