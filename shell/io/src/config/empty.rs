//! Tracks settings that are present but empty. They count as unset, so a forgotten variable would
//! otherwise select something more open without notice.

use super::key::{Key, Keys};
use super::layers::{IgnoredGuard, Layers};

/// A key without a value in the file, or an empty environment variable.
pub(super) struct EmptySetting {
    /// The name of the key, or [`CONFIG_SETTING`].
    pub(super) name: String,
    /// The location in the file, or the name of the variable.
    pub(super) source: String,
}

impl Layers {
    /// Returns where the setting `name` is empty, unless another source sets it.
    pub(super) fn empty_source(&self, name: &str) -> Option<&str> {
        let found = self.empty_settings.iter().find(|empty| empty.name == name);
        found.filter(|_| !self.is_given(name)).map(|empty| empty.source.as_str())
    }
}

impl<S> Keys<S> {
    /// Warns about the empty settings that probably were meant to restrict something.
    pub(super) fn warn_about_permissive_defaults(&self, layers: &mut Layers) {
        let names = self
            .iter()
            .filter(|key| has_permissive_default(key))
            .map(|key| (key.name, key.default));
        for (name, default) in names.chain([(CONFIG_SETTING, "")]) {
            let Some(from) = layers.empty_source(name) else { continue };
            let effect = match default.trim_matches(['(', ')']) {
                "" => "it counts as unset".into(),
                default => format!("its default applies ({default})"),
            };
            let message =
                format!("{from}: {name} is empty, so {effect}; set a value, or remove it");
            layers.ignored_guards.push(IgnoredGuard { key: name.into(), message });
        }
    }
}

/// Returns whether the key's default listens on all interfaces, lifts a restriction, or contacts
/// another server than the configured one would be.
fn has_permissive_default<S>(key: &Key<S>) -> bool {
    key.default.starts_with(':')
        || key.name.contains(".quota.")
        || key.name.ends_with("proxy-url")
        || ["proxy.endpoint-header", "proxy.public-url", "acme.directory"].contains(&key.name)
}

/// The name of the setting, and of the flag, that names the configuration file.
pub(super) const CONFIG_SETTING: &str = "config";
