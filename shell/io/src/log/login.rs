//! Log events about the provider for browser login. No field contains a secret, a code or a token.

use super::event::PROCESS;
use pico_core::internal::login::{Identity, LoginEvent};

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
pub(crate) fn code_rejected(why: &str) {
    let hint = "a code expires and works only once; if every login fails, check the callback URL";
    tracing::info!(target: PROCESS, why, hint, "login code rejected");
}

/// Logs that a login continues although a request for addresses or groups has failed.
pub(crate) fn userinfo_unavailable(why: &str) {
    let hint = "the session may lack addresses or groups; a denied user can reload to log in again";
    tracing::warn!(target: PROCESS, why, hint, "cannot fetch userinfo");
}

/// Logs that the address of a user is ignored.
pub(crate) fn email_unverified(subject: &str, email: &str) {
    let hint = "only group: and user: entries can admit this user; verify the address at the \
        provider (for Entra ID, add the optional claim xms_edov), or set login.trust-email if \
        users cannot choose their addresses";
    tracing::warn!(target: PROCESS, subject, email, hint, "email address not verified");
}

/// Logs that the claim for groups is missing, or has values that are not names.
pub(crate) fn groups_unusable(subject: &str, claim: &str, why: &str) {
    let hint = "check login.groups-claim, login.scopes and the claims that the provider sends";
    tracing::warn!(target: PROCESS, subject, claim, why, hint, "cannot read groups");
}

/// Logs an event that a worker reports.
pub(crate) fn event(notice: &LoginEvent) {
    match notice {
        LoginEvent::Denied { endpoint, user, entries, by_agent } => tracing::info!(
            target: PROCESS,
            endpoint = endpoint.as_str(),
            subject = user.subject.as_str(),
            user = user.display_name(),
            denied_by = if *by_agent { "agent" } else { "rule" },
            allow = join_truncated(entries).as_str(),
            why = explain_denial(user).as_str(),
            "login denied"
        ),
        LoginEvent::GroupsDropped(user) => tracing::warn!(
            target: PROCESS,
            subject = user.subject.as_str(),
            count = user.groups.len(),
            groups = join_truncated(&user.groups).as_str(),
            hint = "the service receives only the groups in the allow list, and \
                X-Forwarded-Groups-Incomplete; limit the groups that the provider sends",
            "groups do not fit into the session"
        ),
        LoginEvent::NameTooLong => failed(
            "the subject or the email address is longer than 255 bytes",
            "check the claims that the provider sends",
        ),
        LoginEvent::ProviderRefused { error, description } => refused(error, description),
    }
}

fn refused(error: &str, why: &str) {
    let hint = if error.contains("scope") || why.contains("scope") {
        "allow the scopes at the provider, or change login.base-scopes and login.scopes"
    } else if error == "access_denied" {
        "the user has canceled, or the provider does not let the user use the application"
    } else {
        "check the application at the provider"
    };
    tracing::warn!(target: PROCESS, error, why, hint, "login refused by the provider");
}

/// Explains why neither the addresses nor the groups of a user match a list.
fn explain_denial(user: &Identity) -> String {
    let quoted: Vec<_> = user.groups.iter().map(|group| format!("'{group}'")).collect();
    let emails = join_truncated(user.emails());
    let groups = join_truncated(&quoted);
    let name = user.github_login.as_deref().unwrap_or_default();
    let unverified = user.unverified_email.as_deref().unwrap_or_default();
    let has_no_groups = groups.is_empty() && !user.are_groups_truncated && !user.are_groups_omitted;
    let causes: [(bool, &str); _] = [
        (user.is_incomplete, "a request to the provider has failed"),
        (!emails.is_empty(), &format!("no entry matches the address {emails}")),
        (!unverified.is_empty(), &format!("the address {unverified} is not verified")),
        (emails.is_empty() && unverified.is_empty(), "the provider has sent no email address"),
        (!name.is_empty(), &format!("no entry equals user:{name}")),
        (!groups.is_empty(), &format!("no entry equals one of the groups {groups}")),
        (user.are_groups_truncated, "further groups are not shown, and match no entry"),
        (user.are_groups_omitted, "the provider has omitted groups, because there are too many"),
        (
            has_no_groups && !user.is_incomplete,
            "no usable groups arrived (see login.scopes, login.groups-claim)",
        ),
    ];
    causes
        .iter()
        .filter(|(applies, _)| *applies)
        .map(|(_, text)| *text)
        .collect::<Vec<_>>()
        .join("; ")
}

/// Lists names, up to a length that suits a log line.
fn join_truncated<'a>(names: impl IntoIterator<Item = &'a String>) -> String {
    format!("{:.2048}", names.into_iter().map(String::as_str).collect::<Vec<_>>().join(", "))
}
