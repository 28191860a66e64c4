//! Spells the commands that need root.

use super::cert::shell_quote_path;
use std::env;
use std::path::Path;

/// Returns the words that run this program as root.
///
/// `sudo` searches only the system's directories, where `pico` can be missing, an older version or,
/// as on Debian, the editor nano. Some systems do not even search `/usr/local/bin`.
pub(super) fn pico_as_root() -> String {
    let Ok(program) = env::current_exe() else { return format!("{}pico", prefix()) };
    let is_own = |path: &str| Path::new(path).canonicalize().ok().map(|path| path == program);
    let is_found =
        is_own("/usr/bin/pico") == Some(true) && is_own("/usr/local/bin/pico") != Some(false);
    format!(
        "{}{}",
        prefix(),
        if is_found || cfg!(windows) { "pico".into() } else { shell_quote_path(&program) }
    )
}

/// Like [`pico_as_root`], but the program also receives the environment `variables`, which `sudo`
/// would remove.
pub(super) fn pico_as_root_keeping(variables: &[&str]) -> String {
    let words = pico_as_root();
    match words.strip_prefix("sudo ") {
        Some(program) if !variables.is_empty() => {
            format!("sudo --preserve-env={} {program}", variables.join(","))
        }
        Some(_) | None => words,
    }
}

/// Returns `sudo` and a space, except on Windows and for root on a system without `sudo`.
pub(super) fn prefix() -> &'static str {
    let is_needless = super::service::is_root() && !Path::new("/usr/bin/sudo").exists();
    if cfg!(windows) || is_needless { "" } else { "sudo " }
}

/// Returns the advice for a command that lacks privileges.
pub(super) fn privilege_advice() -> String {
    if cfg!(windows) {
        return "run this command in a terminal opened as administrator".into();
    }
    format!("run this command as root, starting with {}", pico_as_root())
}
