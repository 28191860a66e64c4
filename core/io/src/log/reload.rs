//! Log events about files that are reloaded at run time.

use super::event::PROCESS;

/// Logs that the template for error pages was reloaded.
pub(crate) fn error_page_reloaded() {
    tracing::info!(target: PROCESS, "reloaded proxy.error-page");
}

/// Logs that the template for error pages is invalid and the previous one remains in use.
pub(crate) fn error_page_unusable(why: &str) {
    let hint = "the previous page remains in use; fix the file, which is reloaded automatically";
    tracing::warn!(target: PROCESS, why, hint, "cannot reload proxy.error-page");
}

/// Logs that the agent's configuration file was reloaded, and how many listeners that affects.
pub(crate) fn config_reloaded([added, changed, removed]: [usize; 3]) {
    tracing::info!(target: PROCESS, added, changed, removed, "reloaded the configuration file");
}

/// Logs that the agent's configuration file is invalid and the previous one remains in effect.
pub(crate) fn config_unusable(why: &str) {
    let hint = "the previous configuration remains in effect; fix the file, which is reloaded \
        automatically";
    tracing::warn!(target: PROCESS, why, hint, "cannot reload the configuration file");
}

/// Logs the keys whose new values the running agent cannot apply.
pub(crate) fn restart_required(keys: &str) {
    let hint = "these keys keep their previous values until you restart the agent";
    tracing::warn!(target: PROCESS, keys, hint, "some configuration changes require a restart");
}
