//! The digests by which nodes compare their login settings (`spec/problems.md`). They are derived
//! from the table of configuration keys, so a new `login` key needs no code here.

use super::{KEYS, Server};
use crate::config::key::Key;
use crate::config::layers::Layers;
use crate::config::value::{flag, parse_long_duration, split_list};
use crate::login::{Protocol, Provider};
use crate::sys::reload::{KEY_FILE_MAX, Reloadable, read_at_most};
use pico_core::internal::digests::digest;
use pico_core::internal::rules::clean;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

/// The source of each compared key's digest.
#[derive(Clone, Default, Debug)]
pub(crate) struct LoginDigests(BTreeMap<&'static str, Source>);

#[derive(Clone, Debug)]
enum Source {
    Unset,
    Digest(String),
    File(Arc<Reloadable<Option<String>>>),
    /// The secrets in use, which an invalid file does not replace.
    Secrets(Arc<Provider>),
}

impl LoginDigests {
    pub(super) fn new(server: &Server, layers: &Layers) -> Self {
        let Some(provider) = &server.login else {
            // A node without login is one problem, and not one for each key.
            return Self([("login.issuer", Source::Unset)].into());
        };
        let keys = KEYS.iter().filter(|key| key.name.starts_with("login."));
        let mut all: BTreeMap<_, _> =
            keys.map(|key| (key.name, Source::for_key(key, layers))).collect();
        // The effect of these keys depends on other keys.
        all.extend([
            ("login.issuer", Source::from_value(&json!(provider.issuer))),
            ("login.protocol", Source::from_value(&json!(provider.protocol == Protocol::Github))),
            ("login.client-secret-file", Source::Secrets(Arc::clone(provider))),
            ("proxy.public-url", Source::from_value(&json!(server.login_callback()))),
        ]);
        Self(all)
    }

    /// Returns the digest of each key, which changes when a file does.
    pub(crate) fn current(&self) -> Vec<(&'static str, Option<String>)> {
        self.0.iter().map(|(key, source)| (*key, source.digest())).collect()
    }
}

impl Source {
    /// Reduces a key's value to a form that does not depend on its spelling.
    fn for_key(key: &Key<Server>, layers: &Layers) -> Self {
        let texts = layers
            .assignments
            .get(key.name)
            .map(|assignment| assignment.values.as_slice())
            .unwrap_or_default();
        // An empty value clears the values before it.
        let given = texts.rsplit(String::is_empty).next().unwrap_or_default().join(",");
        let text = if given.is_empty() { key.default } else { given.as_str() };
        Self::from_value(&match key.placeholder {
            _ if text.is_empty() => return Self::Unset,
            _ if key.is_list() => {
                let words = split_list(text).flat_map(str::split_whitespace);
                json!(words.map(clean).collect::<BTreeSet<_>>())
            }
            "FILE" => return Self::from_file(text.into()),
            "true|false" => json!(flag(text).ok()),
            "DURATION" => {
                json!(parse_long_duration(text).ok().map(|duration| duration.as_secs_f64()))
            }
            keywords if keywords.contains('|') => json!(clean(text).to_ascii_lowercase()),
            _ => json!(clean(text)),
        })
    }

    fn from_value(canonical: &Value) -> Self {
        Self::Digest(digest(canonical))
    }

    fn from_file(path: PathBuf) -> Self {
        Self::File(Arc::new(Reloadable::infallible(vec![path.clone()], move || {
            let bytes = read_at_most(&path, KEY_FILE_MAX).ok()?;
            let text = String::from_utf8_lossy(&bytes);
            Some(digest(&json!(text.split_whitespace().collect::<BTreeSet<_>>())))
        })))
    }

    fn digest(&self) -> Option<String> {
        match self {
            Self::Unset => None,
            Self::Digest(known) => Some(known.clone()),
            Self::File(file) => {
                file.reload_if_changed();
                file.get()
            }
            Self::Secrets(provider) => Some(provider.secret_file.get().digest),
        }
    }
}
