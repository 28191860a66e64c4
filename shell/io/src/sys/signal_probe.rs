//! Detects an ignored signal on systems without `/proc`, where `sigaction` would need unsafe code.

use std::process::{Command, Stdio};

/// Returns whether the process ignores a signal that would otherwise terminate it.
///
/// A child process inherits ignored signals but no handlers, so a shell survives sending the signal
/// to itself only if this process ignores it.
pub fn is_signal_ignored(signal: i32) -> bool {
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", &format!("kill -{signal} $$")]).env_clear();
    shell.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    shell.status().is_ok_and(|status| status.success())
}
