//! Merges the configuration file, environment variables and flags, and tracks the source of each
//! value.

use super::document::{Entry, LISTENERS_KEY, Problem, is_headers_key};
use super::empty::EmptySetting;
use super::ignored::misnamed_variable_warning;
use super::key::{InputFiles, Key, Keys};
use super::listener_item::ListenerItem;
use super::profile::adopt_invite_cas;
use super::{ConfigErrors, ProfileInUse, ProfileSelection, Refusal, UNAVAILABLE_MESSAGE};
use crate::parse::config_error::ConfigError;
use crate::parse::suggest::{has_segment_prefix, suggest_key, unknown_key_error};
use crate::parse::yaml;
use crate::transport::tls::SuppliedTls;
use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::path::{Path, PathBuf};

/// The effective value of one key, as printed by `pico config show`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Setting {
    /// The name of the key.
    pub key: String,
    /// The value as the user wrote it. Secrets are masked.
    pub value: String,
    /// The source of the value: `default`, a file location, an environment variable or a flag.
    pub from: String,
    /// The files, folders and sockets that the value names.
    pub paths: Vec<PathBuf>,
}

/// The inputs from which a configuration is loaded.
#[derive(Default)]
pub struct Sources {
    /// The path of the configuration file.
    pub(super) file: Option<String>,
    /// The values from flags and environment variables, by key.
    pub(super) overrides: BTreeMap<&'static str, Assignment>,
    /// The flags and variables that are set although this version does not support them.
    pub(super) unsupported: Vec<String>,
    /// The environment variables that are set but empty.
    pub(super) blank_variables: Vec<EmptySetting>,
    /// The names of the environment variables to check for misspellings.
    pub(super) variable_names: Vec<String>,
    /// Warnings about the choice of sources.
    pub(super) warnings: Vec<String>,
    /// The profile that supplies the server if no other source does.
    pub(super) profile: Option<ProfileSelection>,
    pub(super) supplied_tls: SuppliedTls,
    pub(super) files: InputFiles,
    pub(super) broken_lists: BrokenLists,
}

/// What a denylist file or a users file that cannot be loaded does to a configuration.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) enum BrokenLists {
    /// The configuration is invalid.
    #[default]
    Fail,
    /// The endpoints that use the file admit nobody until it loads.
    CloseEndpoints,
}

impl Sources {
    /// Makes a broken denylist or users file close only its own endpoints. Other programs write
    /// these files, and a process that starts at boot has no previous contents to fall back on.
    #[must_use]
    pub fn tolerate_broken_lists(self) -> Self {
        Self { broken_lists: BrokenLists::CloseEndpoints, ..self }
    }

    /// Adds the TLS settings of an invite or an embedding program.
    #[must_use]
    pub fn with_tls(self, supplied_tls: SuppliedTls) -> Self {
        Self { supplied_tls, ..self }
    }

    /// Returns the path of the configuration file.
    pub fn path(&self) -> Option<&str> {
        self.file.as_deref()
    }

    /// Selects the profile `name` instead of the current one.
    pub fn pin_profile(&mut self, name: &str) {
        if !matches!(self.profile, Some(ProfileSelection::Flag(_))) {
            self.profile = Some(ProfileSelection::Variable(name.into()));
        }
    }

    /// Returns sources that consist of only these values, by key.
    pub fn from_values(values: impl IntoIterator<Item = (&'static str, String)>) -> Self {
        let overrides = values.into_iter().map(|(key, text)| {
            (key, Assignment { values: vec![text], source: key.into(), locations: Vec::new() })
        });
        Self { overrides: overrides.collect(), ..Self::default() }
    }

    /// Returns sources that consist of only a file.
    pub(super) fn from_file(path: &str) -> Self {
        Self { file: Some(path.to_owned()), ..Self::default() }
    }
}

/// Information collected while loading a configuration: the source of each value, and the
/// listeners.
#[derive(Default)]
pub(super) struct Layers {
    /// The path of the configuration file, if one was read successfully.
    pub(super) file: Option<String>,
    /// The location of the `listeners` key in the file, if present.
    pub(super) listeners_location: Option<String>,
    /// The items of `listeners` in the file.
    pub(super) listeners: Vec<ListenerItem>,
    /// The profile that has supplied the server, if any.
    pub(super) profile: Option<ProfileInUse>,
    /// Whether that profile has also supplied the token.
    pub(super) has_token_from_profile: bool,
    /// Whether that token must not travel in plain text.
    pub(super) profile_token_requires_tls: bool,
    /// The URL of the tenants' API, if a profile or an invite has supplied the server.
    pub(super) tenant_api: Option<String>,
    /// The TLS settings for the server from an invite or an embedding program.
    pub(super) supplied_tls: SuppliedTls,
    pub(super) assignments: BTreeMap<&'static str, Assignment>,
    /// The security settings that were left blank and that no other source sets: the name of the
    /// key or section, and where it is blank.
    blank_security_settings: Vec<(String, String)>,
    /// The settings that are empty in the file or the environment.
    pub(super) empty_settings: Vec<EmptySetting>,
    pub(super) ignored_guards: Vec<IgnoredGuard>,
    /// Warnings other than those about `ignored_guards` and `invisible_char_warnings`.
    pub(super) other_warnings: Vec<String>,
    /// Messages about invisible characters in the file.
    invisible_char_warnings: Vec<ConfigError>,
}

/// A restriction that has no effect, because its value is empty or its variable is misspelled. That
/// is an error for a node and for an agent's access settings, and otherwise a warning.
pub(super) struct IgnoredGuard {
    /// The name of the key or section.
    pub(super) key: String,
    pub(super) message: String,
}

/// The values of one key from the highest-precedence source that set it.
#[derive(Default)]
pub(super) struct Assignment {
    pub(super) values: Vec<String>,
    pub(super) source: String,
    /// The file location of each value. Empty if the values came from a flag or variable.
    pub(super) locations: Vec<String>,
}

impl Layers {
    /// Returns whether `key` was set in the file, the environment or a flag.
    pub(super) fn is_given(&self, key: &str) -> bool {
        self.assignments.contains_key(key)
    }

    /// Returns the places where a security setting whose name ends with `suffix` is blank.
    pub(super) fn blank_sources(&self, suffix: &str) -> impl Iterator<Item = &str> {
        self.blank_security_settings
            .iter()
            .filter(move |(name, _)| name.ends_with(suffix))
            .map(|(_, from)| &**from)
    }

    /// Returns warnings about a configuration that has no errors.
    pub(super) fn warnings(&self) -> Vec<String> {
        let ignored = self.ignored_guards.iter().map(|guard| &guard.message);
        let invisible = self.invisible_char_warnings.iter().map(ConfigError::to_string);
        ignored.chain(&self.other_warnings).cloned().chain(invisible).collect()
    }

    /// Adds the location of its key to each error that has none. Invisible characters are the likely
    /// cause of any error, so they are reported first.
    pub(super) fn add_locations(&self, errors: &mut ConfigErrors) {
        for error in &mut errors.0 {
            if error.location.is_none() {
                error.location = self.locate(error).map(|location| location.as_str().into());
            }
        }
        if !errors.0.is_empty() {
            errors.0.splice(..0, self.invisible_char_warnings.iter().cloned());
        }
    }

    fn locate(&self, error: &ConfigError) -> Option<&String> {
        let given = self.assignments.get(error.key.as_str()).or_else(|| {
            // A missing TLS key is reported at another TLS key of the same port.
            let (port, _) = error.key.split_once(".tls")?;
            let section = format!("{port}.tls");
            let mut all = self.assignments.iter();
            Some(all.find(|(key, _)| has_segment_prefix(key, &section, '.'))?.1)
        })?;
        let index =
            given.values.iter().position(|text| error.value.as_deref() == Some(text.trim()));
        given.locations.get(index.unwrap_or(0))
    }
}

impl<S> Keys<S> {
    /// Returns sources that consist of a file and of keys with their values, which override it. The
    /// values of a repeated list key add up.
    pub(crate) fn sources_with_overrides(
        &self,
        file: Option<&str>,
        settings: &[(String, String)],
    ) -> Result<Sources, Refusal> {
        let mut sources = file.map(Sources::from_file).unwrap_or_default();
        for (name, value) in settings {
            let key = self.find(name).ok_or_else(|| Refusal(self.unknown_key_error(name)))?;
            let given = sources.overrides.entry(key.name).or_default();
            if !key.is_list() {
                given.values.clear();
            }
            given.values.push(value.clone());
            given.source.clone_from(name);
        }
        Ok(sources)
    }

    /// Fills `settings` from the file, the environment and the flags, collecting all errors.
    pub(super) fn load(
        &self,
        settings: &mut S,
        mut sources: Sources,
        errors: &mut ConfigErrors,
    ) -> Layers {
        let mut layers = Layers { other_warnings: sources.warnings, ..Layers::default() };
        layers.supplied_tls = sources.supplied_tls;
        if let Some(path) = &sources.file {
            self.load_file(settings, path, sources.files, &mut layers, errors);
        }
        for name in sources.unsupported {
            errors.add(format!("{name} {UNAVAILABLE_MESSAGE}"));
        }
        for key in self.iter() {
            let Some(mut given) = sources.overrides.remove(key.name) else { continue };
            // A list from a flag or variable replaces the list from the file.
            if key.is_list() {
                errors.ok_or_record(key.set(settings, ""));
            }
            for text in &mut given.values {
                key.expand_home(text);
                // An empty variable is not an override, so this is a flag such as `--key "$UNSET"`.
                let applied = if key.is_security_setting && text.is_empty() {
                    Err("the value is empty; set it, or remove the flag to run without this \
                         security setting"
                        .into())
                } else {
                    key.precheck_value(text, sources.files).and_then(|()| key.set(settings, text))
                };
                if let Err(why) = applied {
                    errors.add(ConfigError::complete(key.name, format!("{}: {why}", given.source)));
                }
            }
            layers.assignments.insert(key.name, given);
        }
        self.find_blank_security_settings(&sources.blank_variables, &mut layers);
        layers.empty_settings.extend(sources.blank_variables);
        if let Some(selection) = &sources.profile {
            let unset = self.iter().filter(|key| !layers.assignments.contains_key(key.name));
            layers
                .other_warnings
                .extend(unset.filter_map(|key| misnamed_variable_warning(key.name)));
            self.apply_profile(settings, selection, &mut layers, errors);
            if let Some(prefix) = self.profile_prefix() {
                adopt_invite_cas(prefix, &mut layers);
            }
        }
        self.warn_about_permissive_defaults(&mut layers);
        self.report_unknown_variables(&sources.variable_names, &mut layers);
        layers
    }

    /// Parses each key on its own, without opening the files that the keys name. Also returns the
    /// effective value of each key.
    pub fn parse(&self, sources: Sources) -> Result<(S, Vec<Setting>), Refusal>
    where
        S: Default,
    {
        let mut settings = S::default();
        let mut errors = ConfigErrors::default();
        let sources = Sources { files: InputFiles::Ignored, ..sources };
        let layers = self.load(&mut settings, sources, &mut errors);
        errors.finish().map(|()| (settings, self.effective_settings(&layers)))
    }

    /// Checks that `text` is a valid value of the key `name`.
    pub fn check_value(&self, name: &str, text: &str) -> Result<(), String>
    where
        S: Default,
    {
        let key = self.find(name).ok_or_else(|| self.unknown_key_error(name))?;
        key.precheck_value(text, InputFiles::Opened).and_then(|()| key.set(&mut S::default(), text))
    }

    /// Completes `layers.blank`, which so far has the keys without any value in the file.
    fn find_blank_security_settings(&self, blank_variables: &[EmptySetting], layers: &mut Layers) {
        let Layers { assignments, blank_security_settings, ignored_guards, empty_settings, .. } =
            layers;
        blank_security_settings
            .retain(|(name, _)| !assignments.keys().any(|key| has_segment_prefix(key, name, '.')));
        for key in self.iter().filter(|key| key.is_security_setting) {
            let from = match assignments.get(key.name) {
                // An empty item also clears the items before it.
                Some(assignments) if assignments.values.last().is_some_and(String::is_empty) => {
                    assignments.locations.last().cloned()
                }
                Some(_) => None,
                None => {
                    let mut empty = blank_variables.iter().chain(&*empty_settings);
                    empty
                        .find(|setting| setting.name == key.name)
                        .map(|setting| setting.source.clone())
                }
            };
            blank_security_settings.extend(from.map(|from| (key.name.to_owned(), from)));
        }
        for (key, from) in &*blank_security_settings {
            let message = format!(
                "{from}: {key} is empty, so THIS SECURITY SETTING IS OFF; set a value, or remove it"
            );
            ignored_guards.push(IgnoredGuard { key: key.clone(), message });
        }
    }

    /// Returns whether `name` is a security setting, or a section such as `proxy.auth` that has one.
    fn has_security_setting(&self, name: &str) -> bool {
        let is_section = |key: &str| name.contains('.') && has_segment_prefix(key, name, '.');
        self.iter().any(|key| key.is_security_setting && (key.name == name || is_section(key.name)))
    }

    fn load_file(
        &self,
        settings: &mut S,
        path: &str,
        files: InputFiles,
        layers: &mut Layers,
        errors: &mut ConfigErrors,
    ) {
        crate::folder::hide(Path::new(path));
        let Some(mut document) = errors.ok_or_record(self.read_document(Path::new(path))) else {
            return;
        };
        layers.file = Some(path.to_owned());
        layers.invisible_char_warnings = document.invisible_char_warnings;
        // Collect YAML errors and value errors together, to report them in file order.
        let mut wrong = document.errors;
        let location = |at| format!("{path}:{at}");
        for entry in &mut document.entries {
            if wrong.len() >= yaml::ERRORS_MAX {
                break;
            }
            let name = entry.name.as_str();
            let Some(key) = self.find(name) else {
                let mut error = ConfigError::complete(name, self.unknown_key_error(name));
                error.related_key = suggest_key(name, self.names());
                wrong.push(Problem { position: entry.key_position, error });
                continue;
            };
            key.expand_home(&mut entry.text);
            let source = location(entry.value_position);
            if let Some(why) = structure_error(key, entry, layers.is_given(key.name)) {
                wrong.push(Problem::new(entry.value_position, name, why));
                continue;
            }
            let checked = key.precheck_value(&entry.text, files);
            match checked.and_then(|()| key.set(settings, &entry.text)) {
                Ok(()) => {}
                // If the value is invalid only because its environment variables expanded to
                // nothing, treat the key as unset, so that the default applies.
                Err(_) if entry.expands_to_empty && !key.default.is_empty() => {
                    layers.empty_settings.push(EmptySetting { name: name.into(), source });
                    continue;
                }
                Err(why) => wrong.push(Problem::new(entry.value_position, name, why)),
            }
            let given = layers.assignments.entry(key.name).or_default();
            given.values.push(entry.text.clone());
            given.locations.push(source.clone());
            if given.source.is_empty() {
                given.source = source;
            }
        }
        // The keys of a listener override the `service` keys with the same names.
        for (_, entries) in &mut document.listeners {
            entries.retain_mut(|entry| {
                let Some(key) = self.find(&format!("service.{}", entry.name)) else { return true };
                key.expand_home(&mut entry.text);
                let Err(why) = key.precheck_value(&entry.text, files) else { return true };
                wrong.push(Problem::new(entry.value_position, &entry.name, why));
                false
            });
        }
        for (at, name, in_listener) in document.blank_keys {
            let prefix = if in_listener { "service." } else { "" };
            if self.has_security_setting(&format!("{prefix}{name}")) {
                layers.blank_security_settings.push((name, location(at)));
            } else if !in_listener {
                layers.empty_settings.push(EmptySetting { name, source: location(at) });
            }
        }
        for Problem { position, error } in document.empty_variable_warnings {
            let message = format!("{}: {error}", location(position));
            layers.ignored_guards.push(IgnoredGuard { key: error.key, message });
        }
        sort_by_position(&mut wrong);
        for Problem { position, error } in wrong {
            errors.add(error.at(location(position)));
        }
        layers.listeners_location = document.listeners_position.map(|at| format!("{path}:{at}"));
        if let Some(at) = document.listeners_position
            && self.allowed_in_listener.is_empty()
        {
            let why = "listeners is only valid for pico agent; remove it from this file";
            return errors.add(format!("{}: {why}", location(at)));
        }
        for (at, entries) in document.listeners {
            layers.listeners.push(ListenerItem { file: path.to_owned(), position: at, entries });
        }
    }

    /// Returns the error message for an unknown or unsupported key.
    pub(super) fn unknown_key_error(&self, name: &str) -> String {
        if self.unsupported.iter().any(|unsupported| has_segment_prefix(name, unsupported, '.')) {
            return format!("{name} {UNAVAILABLE_MESSAGE}");
        }
        let listeners =
            [LISTENERS_KEY].into_iter().filter(|_| !self.allowed_in_listener.is_empty());
        unknown_key_error(name, self.iter().map(|key| key.name).chain(listeners))
    }

    /// Returns a hash of each key's effective value, by which changes of secrets are also detected.
    pub(super) fn hash_values(&self, layers: &Layers) -> BTreeMap<&'static str, u64> {
        let hash = |key: &Key<S>| {
            let given = layers.assignments.get(key.name);
            let value = given.map_or_else(|| key.default.into(), |given| given.values.join("\n"));
            BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
        };
        self.iter().map(|key| (key.name, hash(key))).collect()
    }

    /// Returns the effective value and source of each key in definition order, followed by the
    /// listeners.
    pub(super) fn effective_settings(&self, layers: &Layers) -> Vec<Setting> {
        let mut all = Vec::new();
        for key in self.iter() {
            let (value, from) = match layers.assignments.get(key.name) {
                None if key.is_hidden => continue,
                None => (key.default.to_owned(), "default".to_owned()),
                Some(given) if self.is_secret(key.name) => {
                    (masked(&given.values), given.source.clone())
                }
                Some(given) => (given.values.join(", "), given.source.clone()),
            };
            let values =
                layers.assignments.get(key.name).into_iter().flat_map(|given| &given.values);
            let paths = values.flat_map(|text| key.paths_in(text)).collect();
            all.push(Setting { key: key.name.to_owned(), value, from, paths });
        }
        for (number, item) in layers.listeners.iter().enumerate() {
            all.extend(item.entries.iter().map(|entry| Setting {
                key: format!("listeners[{number}].{}", entry.name),
                value: if is_headers_key(&entry.name) {
                    REDACTED.into()
                } else {
                    entry.text.clone()
                },
                from: item.location(entry.value_position),
                paths: self.paths_in_listener(&entry.name, &entry.text),
            }));
        }
        all
    }
}

/// Sorts errors. Inside `Keys`, the sort would be compiled for each type of settings.
fn sort_by_position(errors: &mut [Problem]) {
    errors.sort_by_key(|error| error.position);
}

/// Returns an error if a file entry is a duplicate, or a list for a key that takes a single value.
fn structure_error<S>(key: &Key<S>, entry: &Entry, known: bool) -> Option<&'static str> {
    match (key.is_list(), entry.is_list_item, known) {
        (true, true, _) | (_, false, false) => None,
        (false, true, _) => Some("expected one value, not a list"),
        (_, false, true) => Some("duplicate key; remove one of the two"),
    }
}

fn masked(texts: &[String]) -> String {
    let empty = texts.iter().all(String::is_empty);
    if empty { String::new() } else { REDACTED.to_owned() }
}

/// What is displayed instead of a secret value.
const REDACTED: &str = "(secret)";
