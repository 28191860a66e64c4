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
