//! Log events about the provider for browser login. No field contains a secret, a code or a token.

use super::event::PROCESS;

/// Logs the URL that the operator must register at the provider.
pub(crate) fn enabled(callback_url: &str) {
    tracing::info!(target: PROCESS, callback_url, "browser login enabled");
}

/// Logs that users can log in.
pub(crate) fn provider_ready(issuer: &str) {
    tracing::info!(target: PROCESS, issuer, "login provider available");
}

/// Logs that the provider's metadata or keys could not be fetched.
pub(crate) fn discovery_failed(issuer: &str, why: &str) {
    let hint = "discovery is retried, and users who are logged in are not affected";
    tracing::warn!(target: PROCESS, issuer, why, hint, "login provider unavailable");
}

/// Logs that an authorization code could not be exchanged for an identity.
pub(crate) fn failed(why: &str, hint: &str) {
    tracing::warn!(target: PROCESS, why, hint, "login failed");
}

/// Logs that the provider rejected a code. Any client can cause this, so it is no warning.
pub(crate) fn code_rejected() {
    let hint = "the code has expired or was already used, so the user must log in again";
    tracing::info!(target: PROCESS, hint, "login code rejected");
}

/// Logs that a login continues with only the claims of its ID token.
pub(crate) fn userinfo_unavailable(why: &str) {
    let hint = "the session has only the address and groups of the ID token";
    tracing::warn!(target: PROCESS, why, hint, "cannot fetch userinfo");
}

/// Logs that the address of a user is ignored.
pub(crate) fn email_unverified(subject: &str) {
    let hint = "the provider does not mark the address as verified, so only a group can admit \
        this user; for Entra ID, add the optional claim xms_edov";
    tracing::warn!(target: PROCESS, subject, hint, "email address not verified");
}
