//! Log events about tokens, their signing keys, and passwords.

use super::event::PROCESS;
use pico_core::host::Port;
use std::fmt::Display;
use std::io;
use std::path::Path;

/// Logs why a token was refused. `suppressed` counts the similar refusals that were not logged.
pub(crate) fn token_refused(port: Port, why: &dyn Display, suppressed: u64) {
    let port = format!("{port:?}").to_lowercase();
    tracing::warn!(target: PROCESS, port, %why, suppressed, "a token was refused");
}

/// Logs that the agent's token expires soon or has expired, and that no replacement is available.
pub(crate) fn token_expiring(file: Option<&Path>, ends: &str, ended: bool) {
    let file = file.map(|file| file.display().to_string());
    let file = file.as_deref().unwrap_or("connect.token");
    if ended {
        let hint = "the agent's token has expired, unless it is a credential that was extended; \
            replace it (pico login and connect.token-file apply automatically, connect.token \
            requires a restart)";
        tracing::error!(
            target: PROCESS, file, ends, hint,
            "the token has ended, and there is no other"
        );
    } else {
        let hint = "the agent's token expires soon; replace it (pico login and \
            connect.token-file apply automatically, connect.token requires a restart)";
        tracing::warn!(
            target: PROCESS, file, ends, hint,
            "the token ends soon, and there is no other"
        );
    }
}

/// Logs that an embedded client could not obtain a new token.
pub(crate) fn token_renewal_failed(why: &dyn Display) {
    tracing::warn!(target: PROCESS, %why, "cannot renew the token");
}

/// Logs that an issuer's JWKS could not be fetched and any cached keys remain in use.
pub(crate) fn keys_unavailable(url: &str, why: &str) {
    let what = "keys for tokens cannot be fetched: those of before are used, if there are any";
    let hint = "cannot fetch the issuer's JWKS, so any cached keys remain in use; check that this \
        node can reach the URL";
    tracing::warn!(target: PROCESS, url, why, hint, "{what}");
}

/// Logs that the JWKS in a file or at a URL has keys that cannot verify signatures.
pub(crate) fn signing_keys_ignored(source: &str, why: &str) {
    let hint = "tokens signed with these keys are refused; any other keys are in use";
    tracing::warn!(target: PROCESS, source, why, hint, "ignored unusable keys in a JWKS");
}

/// Logs that a thread for password hashes could not be started.
pub(crate) fn password_thread_failed(error: &io::Error) {
    let hint = "logins may time out; raise the process's limit on threads";
    tracing::warn!(target: PROCESS, why = %error, hint, "cannot start a thread to verify passwords");
}
