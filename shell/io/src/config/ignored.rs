//! Finds environment variables that look like a setting of a command, but that it does not read.

use super::key::{Key, Keys, env_var_name};
use super::layers::{IgnoredGuard, Layers};
use super::{AGENT_KEYS, FORWARD_KEYS, SERVER_KEYS};
use crate::parse::suggest::nearest;
use crate::parse::text::read_cached;
use std::collections::{BTreeMap, BTreeSet};
use std::env;
use std::path::Path;

/// Returns a warning if a variable was probably meant to set `key`, which no source has set.
///
/// Agents and `pico forward` name their connection settings differently.
pub(super) fn misnamed_variable_warning(key: &str) -> Option<String> {
    let is_common =
        |name: &str| ["url", "token", "token-file"].contains(&name) || name.starts_with("tls.");
    let other = match key.strip_prefix("connect.") {
        Some(name) if is_common(name) => env_var_name(name),
        None if is_common(key) => env_var_name(&format!("connect.{key}")),
        Some(_) | None => return None,
    };
    env::var_os(&other).filter(|value| !value.is_empty())?;
    Some(format!("{other} is ignored by this command; did you mean {}?", env_var_name(key)))
}

/// The variables that one command reads, each with its key if that is a security setting.
struct Variables(BTreeMap<String, Option<&'static str>>);

impl<S> Keys<S> {
    /// Reports those of the variables `names` that no command reads, but that resemble a setting.
    pub(super) fn report_unknown_variables(&self, names: &[String], layers: &mut Layers) {
        if names.is_empty() {
            return;
        }
        let guard = |key: &Key<S>| key.is_security_setting.then_some(key.name);
        let mut own: BTreeMap<_, _> =
            self.iter().map(|key| (key.env_var_name(), guard(key))).collect();
        own.insert("PICO_CONFIG".into(), None);
        if let Some(key) = self.find("service.access.users-file") {
            own.insert("PICO_BASIC_AUTH".into(), Some(key.name));
        }
        Variables(own).report_unknown(names, layers);
    }
}

impl Variables {
    fn report_unknown(&self, names: &[String], layers: &mut Layers) {
        // A server, an agent and other commands often share an environment.
        let mut known: BTreeSet<_> = OTHER_VARIABLES.map(String::from).into();
        known.extend(SERVER_KEYS.iter().map(Key::env_var_name));
        known.extend(AGENT_KEYS.iter().map(Key::env_var_name));
        known.extend(FORWARD_KEYS.iter().map(Key::env_var_name));
        let file = layers.file.as_ref().and_then(|file| read_cached(Path::new(file)).ok());
        let expansions = file.iter().flat_map(|text| text.split("${").skip(1));
        known.extend(expansions.filter_map(|rest| rest.split(['}', ':']).next()).map(String::from));
        for name in names {
            let upper = name.to_ascii_uppercase();
            let effective = if cfg!(windows) { &upper } else { name };
            if !known.contains(effective) && !self.0.contains_key(effective) {
                self.report(name, upper.trim_start_matches(PREFIX), layers);
            }
        }
    }

    /// Reports the unknown variable `name`. Its `stem` is in upper case, and lacks the prefix.
    fn report(&self, name: &str, stem: &str, layers: &mut Layers) {
        let stems = self.0.keys().map(|known| known.trim_start_matches(PREFIX));
        // Flags such as `--private` suggest shorter variables than their keys have.
        let abridged = stem.trim_start_matches("ACCESS_");
        let unabridged = format!("{ACCESS_PREFIX}{abridged}");
        let short_names = stems.clone().filter_map(|known| known.strip_prefix(ACCESS_PREFIX));
        let similar = nearest(abridged, short_names).map(|short| format!("{ACCESS_PREFIX}{short}"));
        let exact = similar.as_deref().filter(|known| *known == unabridged);
        let meant = exact.or_else(|| nearest(stem, stems)).or(similar.as_deref());
        let message = format!("{} is not a setting, and has no effect", name.escape_debug());
        let Some(meant) = meant else {
            if stem.split('_').any(|word| SECURITY_WORDS.contains(&word)) {
                layers.other_warnings.push(format!("{message}; see pico config reference"));
            }
            return;
        };
        let message = format!("{message}; did you mean {PREFIX}{meant}?");
        let is_typo = meant == unabridged || strsim::damerau_levenshtein(stem, meant) <= TYPOS_MAX;
        match self.0.get(&format!("{PREFIX}{meant}")) {
            Some(Some(key)) if is_typo && !layers.is_given(key) => {
                layers.ignored_guards.push(IgnoredGuard { key: (*key).into(), message });
            }
            Some(_) | None => layers.other_warnings.push(message),
        }
    }
}

/// Returns the names of the variables that have Pico's prefix, in any letter case, and a value.
#[cfg(feature = "cli")]
pub(super) fn prefixed_variables() -> Vec<String> {
    // Kubernetes sets such variables for every Service whose name starts with `pico`.
    let is_service_link = |name: &str| {
        let service = name.split_once("_SERVICE_").or_else(|| name.split_once("_PORT"));
        service.is_some_and(|(service, _)| env::var_os(format!("{service}_SERVICE_HOST")).is_some())
            && (name.contains("_PORT") || name.ends_with("_SERVICE_HOST"))
    };
    env::vars_os()
        .filter(|(_, value)| !value.is_empty())
        .filter_map(|(name, _)| name.into_string().ok())
        .filter(|name| name.to_ascii_uppercase().starts_with(PREFIX) && !is_service_link(name))
        .collect()
}

const PREFIX: &str = "PICO_";
const ACCESS_PREFIX: &str = "SERVICE_ACCESS_";
/// The edit distance up to which a variable is taken for a misspelling, and not just for similar.
const TYPOS_MAX: usize = 2;
/// The words that suggest a restriction, even in a name that resembles no setting.
const SECURITY_WORDS: [&str; 16] = [
    "ACCESS", "ALLOW", "AUTH", "CIDR", "DENY", "KEY", "KEYS", "LOGIN", "NETWORKS", "PASSWORD",
    "PRIVATE", "RULES", "SECURITY", "TLS", "USER", "USERS",
];
/// The variables that are not keys of a server, an agent or a forwarder.
const OTHER_VARIABLES: [&str; 11] = [
    "PICO_ADMIN_TOKEN_FILE",
    "PICO_ADMIN_URL",
    "PICO_BASIC_AUTH",
    "PICO_CONFIG_DIR",
    "PICO_CONTAINER",
    "PICO_DAEMON_ENDPOINT",
    "PICO_DAEMON_STATUS_FILE",
    "PICO_NODES",
    "PICO_PROFILE",
    "PICO_SERVER_CONFIG",
    "PICO_SYSTEM_PROXY",
];
