//! Prompts for a user's password, which keeps it out of the process list and the shell history.

use console::Term;
use pico_io::sys::reload::SECRET_FILE_MAX;
use std::io::{self, BufRead as _, IsTerminal as _, Read as _};

/// Completes `USER` to `USER:PASSWORD`. The password comes from the terminal without echo, or is
/// one line of standard input. A text that already has a password is returned unchanged.
pub(super) fn complete(user: &str) -> io::Result<String> {
    // An empty name is an error, which the caller reports.
    if user.is_empty() || user.contains(':') {
        warn_about_spaces(user);
        return Ok(user.into());
    }
    let password = if io::stdin().is_terminal() {
        let terminal = Term::stderr();
        terminal.write_str(&format!("Password for {}: ", pico_io::log::escape(user)))?;
        terminal.read_secure_line()?
    } else {
        // The caller refuses a password that is cut here, because it is far too long.
        io::stdin().lock().take(SECRET_FILE_MAX).lines().next().transpose()?.unwrap_or_default()
    };
    let credentials = format!("{user}:{password}");
    warn_about_spaces(&credentials);
    Ok(credentials)
}

/// Warns that the spaces around a password are kept, unlike in a users file and in the dashboard.
fn warn_about_spaces(credentials: &str) {
    if credentials.split_once(':').is_some_and(|(_, password)| password.trim() != password) {
        pico_io::log::write_stderr(
            "warning: the password starts or ends with a space, which clients must also send",
        );
    }
}
