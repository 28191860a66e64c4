//! Loads the keys that the rules of one file name, once for each distinct location.

use super::keys::KeySet;
use super::source::{KeySource, Keys, Location};
use crate::parse::config_error::ConfigError;
use crate::sys::reload::{KEY_FILE_MAX, read_at_most};
use crate::transport::tls::ClientTls;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The keys that have been loaded for a rules file so far.
#[derive(Default)]
pub(super) struct RuleKeys {
    /// The sources of the previous rules, whose cached keys survive a reload.
    previous_sources: BTreeMap<Location, Arc<KeySource>>,
    loaded_sources: BTreeMap<Location, Result<Arc<KeySource>, String>>,
    inline: BTreeMap<String, Arc<KeySet>>,
    /// The result of checking each TLS configuration, which loads all of the system's CAs.
    tls_checks: BTreeMap<ClientTls, Result<(), String>>,
    /// Whether the rules are being reloaded. A broken key or CA file must then affect only its own
    /// rules, and is reported when its keys are next read or fetched.
    is_reload: bool,
}

impl RuleKeys {
    pub(super) fn new(previous: &[Arc<KeySource>], is_reload: bool) -> Self {
        let previous = previous.iter().map(|source| (source.location.clone(), Arc::clone(source)));
        Self { previous_sources: previous.collect(), is_reload, ..Self::default() }
    }

    /// Returns the keys of a JWKS that is written in a rule.
    pub(super) fn load_inline(&mut self, set: &Value) -> Result<Keys, String> {
        let text = set.to_string();
        if let Some(known) = self.inline.get(&text) {
            return Ok(Keys::Fixed(Arc::clone(known)));
        }
        let keys = KeySet::from_jwks(text.as_bytes(), false).map_err(|why| why.to_string())?;
        let keys = Arc::new(keys);
        self.inline.insert(text, Arc::clone(&keys));
        Ok(Keys::Fixed(keys))
    }

    /// Returns the keys in a file, which is read now, or at a URL, which is fetched later.
    pub(super) fn load_from(&mut self, at: Location) -> Result<Keys, String> {
        let source = self.loaded_sources.entry(at).or_insert_with_key(|at| {
            // A known source reloads its own keys.
            if let Some(source) = self.previous_sources.remove(at) {
                return Ok(source);
            }
            let source = Arc::new(KeySource::new(at.clone()));
            match at {
                Location::File(file) => match read_at_most(file, KEY_FILE_MAX)
                    .and_then(|text| source.store_keys(text))
                {
                    Err(why) if !self.is_reload => Err(format!("{}: {why}", file.display()))?,
                    Ok(()) | Err(_) => {}
                },
                Location::Url(_) if self.is_reload => {}
                Location::Url(remote) => {
                    self.tls_checks
                        .entry(remote.tls.clone())
                        .or_insert_with_key(check_tls)
                        .clone()?;
                }
            }
            Ok(source)
        });
        source.clone().map(Keys::Loaded)
    }

    /// Returns the sources that the rules use.
    pub(super) fn into_sources(self) -> Vec<Arc<KeySource>> {
        self.loaded_sources.into_values().flatten().collect()
    }
}

fn check_tls(tls: &ClientTls) -> Result<(), String> {
    let Err(mut errors) = tls.open() else { return Ok(()) };
    // This is the only TLS setting of a rule.
    for error in &mut errors {
        error.key = "keys-ca".into();
    }
    Err(ConfigError::join(errors, "", "; "))
}
