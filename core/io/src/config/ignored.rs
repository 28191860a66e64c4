//! Finds environment variables that look like a setting of a command, but that it does not read.

use super::key::env_var_name;
use std::env;

/// Returns a warning if a variable was probably meant to set `key`, which no source has set.
///
/// Agents and `pico forward` name their connection settings differently, and `--private` suggests
/// a shorter variable than its key has.
pub(super) fn misnamed_variable_warning(key: &str) -> Option<String> {
    let is_common =
        |name: &str| ["url", "token", "token-file"].contains(&name) || name.starts_with("tls.");
    let other = match key.strip_prefix("connect.") {
        Some(name) if is_common(name) => env_var_name(name),
        None if is_common(key) => env_var_name(&format!("connect.{key}")),
        Some(_) | None => env_var_name(key.strip_prefix("service.access.")?),
    };
    env::var_os(&other).filter(|value| !value.is_empty())?;
    Some(format!("{other} is ignored by this command; did you mean {}?", env_var_name(key)))
}
