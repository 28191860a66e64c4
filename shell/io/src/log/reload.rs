//! Log events about files that are reloaded at run time.

use super::event::PROCESS;
use std::path::Path;

/// Logs that the file of a setting was reloaded, and the number of keys if it is a key file.
pub(crate) fn file_reloaded(setting: &str, keys: Option<usize>) {
    tracing::info!(target: PROCESS, keys, "reloaded {setting}");
}

/// Logs that a changed file is invalid. `kept` states what remains in effect instead.
pub(crate) fn file_unusable(file: &str, kept: &str, why: &str) {
    let hint = format!("{kept}; fix the file, which is reloaded automatically");
    tracing::warn!(target: PROCESS, why, hint, "cannot reload {file}");
}

/// Logs that the changed configuration file of an agent or a node is invalid.
pub(crate) fn config_unusable(why: &str) {
    let hint = "the previous configuration remains in effect; fix the file, and the log then shows \
        whether the changes need a restart";
    tracing::warn!(target: PROCESS, why, hint, "cannot reload the configuration file");
}

/// Logs that the agent's configuration file was reloaded, and how many listeners that affects.
pub(crate) fn config_reloaded([added, changed, removed]: [usize; 3]) {
    tracing::info!(target: PROCESS, added, changed, removed, "reloaded the configuration file");
}

/// Logs that a node's configuration file has changed, but specifies the values in effect.
pub(crate) fn config_unchanged() {
    let hint = "no restart is needed; flags and environment variables override the file";
    tracing::info!(target: PROCESS, hint, "the changed configuration file matches the settings");
}

/// Logs the keys whose new values the running `process`, an agent or a server, cannot apply.
pub(crate) fn restart_required(process: &str, keys: &str) {
    let hint = format!("these keys keep their previous values until you restart the {process}");
    tracing::warn!(target: PROCESS, keys, hint, "some configuration changes require a restart");
}

/// Logs that an agent's profile has a new token, and whether the agent uses it.
pub(crate) fn login_changed(profile: &str, is_used: bool) {
    if is_used {
        tracing::info!(target: PROCESS, profile, "using the renewed login");
    } else {
        let hint = "a running command follows only a login of the same user at the same server; \
            restart the command to use the new login";
        tracing::warn!(target: PROCESS, profile, hint, "keeping the previous login");
    }
}

/// Logs that a port reloaded its certificates.
pub(crate) fn certificates_reloaded(port: &str) {
    let hint = "reloaded the TLS certificates; new connections use them";
    tracing::info!(
        target: PROCESS, port, hint,
        "its certificates have changed: the new ones are used"
    );
}

/// Logs that a port's new certificates are invalid and the previous ones remain in use.
pub(crate) fn certificates_unusable(port: &str, why: &str) {
    let what = "its certificates have changed and cannot be used: it keeps the old ones";
    let hint = "cannot reload the TLS certificates, so the previous ones remain in use; fix the \
        files, which are reloaded automatically";
    tracing::warn!(target: PROCESS, port, why, hint, "{what}");
}

/// Logs that a port reloaded its token keys or rules.
pub(crate) fn token_policy_reloaded(port: &str) {
    let hint = "reloaded the port's token keys and rules";
    tracing::info!(
        target: PROCESS, port, hint,
        "its keys or rules for tokens have changed: they are used"
    );
}

/// Logs that a port's new token keys or rules are invalid and the previous ones remain in effect.
pub(crate) fn token_policy_unusable(port: &str, why: &str) {
    let what =
        "its keys or rules for tokens have changed and cannot be used: it keeps the old ones";
    let hint = "cannot reload the port's token keys or rules, so the previous ones remain in \
        effect; fix the files, which are reloaded automatically";
    tracing::warn!(target: PROCESS, port, why, hint, "{what}");
}

/// Logs that the endpoints file was reloaded.
pub(crate) fn endpoints_reloaded() {
    let hint = "reloaded the endpoint rules";
    tracing::info!(target: PROCESS, hint, "proxy.endpoints-file has changed: its rules hold");
}

/// Logs that the endpoints file is invalid and the previous rules remain in effect.
pub(crate) fn endpoints_unusable(why: &str) {
    let what = "proxy.endpoints-file has changed and cannot be used: the old rules hold";
    let hint = "cannot reload the endpoint rules, so the previous rules remain in effect; fix the \
        file, which is reloaded automatically";
    tracing::warn!(target: PROCESS, why, hint, "{what}");
}

/// Logs that a users file for HTTP Basic authentication was reloaded.
pub(crate) fn users_reloaded(file: &Path) {
    let file = file.display();
    let what = "users-file has changed: its names and passwords hold";
    let hint = "reloaded the users for HTTP Basic authentication";
    tracing::info!(target: PROCESS, %file, hint, "{what}");
}

/// Logs that the users file is invalid and the previous users remain in effect.
pub(crate) fn users_unusable(why: &str) {
    let what = "users-file has changed and cannot be used: the old names and passwords hold";
    let hint = "cannot reload the users for HTTP Basic authentication, so the previous users \
        remain in effect; fix the file, which is reloaded automatically";
    tracing::warn!(target: PROCESS, why, hint, "{what}");
}

/// Logs that a users file has errors, and that only its valid lines are in effect.
pub(crate) fn users_partly_invalid(why: &str) {
    let hint = "only the users on valid lines can log in; fix the file, which is reloaded \
        automatically";
    tracing::warn!(target: PROCESS, why, hint, "users-file has changed and cannot be used in full");
}

/// Logs that a users file is valid but admits nobody.
pub(crate) fn users_empty(file: &Path) {
    let file = file.display();
    let hint = "nobody can log in; add a line of the form NAME:PASSWORD";
    tracing::warn!(target: PROCESS, %file, hint, "users file has no users");
}

/// Logs that a plain password in a users file seems to be followed by a comment.
pub(crate) fn users_comment(file: &Path, line: u64) {
    let file = file.display();
    let hint = "everything after the colon is the password; move a comment to a line of its own";
    tracing::warn!(target: PROCESS, %file, line, hint, "a password contains \" #\"");
}
