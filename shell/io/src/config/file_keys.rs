//! Reads some keys of a configuration file without the others.

use super::document::{Entry, LISTENERS_KEY, Problem, ROUTES_KEY};
use super::key::Keys;
use super::{ConfigErrors, Refusal};
use crate::parse::yaml::ERRORS_MAX;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// The keys that a configuration file sets.
#[derive(Clone, Default, Debug)]
#[non_exhaustive]
pub struct FileKeys {
    /// The values of the wanted keys. The keys of the first listener appear as `service` keys.
    pub values: BTreeMap<String, String>,
    /// The names of all other keys. Those of listeners start with `listeners.`.
    pub other_keys: BTreeSet<String>,
}

impl<S: Default> Keys<S> {
    /// Reads a file, and validates the values of the keys that are wanted. The other values are not
    /// parsed, so no address is resolved, no file is opened, and their variables can be unset.
    pub fn read_file(&self, path: &Path, is_wanted: fn(&str) -> bool) -> Result<FileKeys, Refusal> {
        let document =
            self.read_document(path).map_err(|why| Refusal::from_errors(&[why.into()]))?;
        let mut file = FileKeys::default();
        let mut errors = Vec::new();
        for problem in document.errors {
            let name = problem.error.key.as_str();
            let is_wanted = |name: &str| is_wanted(name) && name != HEALTH_CHECK_KEY;
            if self.find(name).is_some() && !is_wanted(name) {
                file.other_keys.insert(name.into());
            } else if self.is_in_listener(name) && !is_wanted(&format!("service.{name}")) {
                file.other_keys.insert(format!("{LISTENERS_KEY}.{name}"));
            } else {
                errors.push(problem);
            }
        }
        for entry in &document.entries {
            if errors.len() >= ERRORS_MAX {
                break;
            }
            if self.find(&entry.name).is_none() {
                errors.push(Problem::new(
                    entry.key_position,
                    "",
                    self.unknown_key_error(&entry.name),
                ));
            } else if is_wanted(&entry.name) {
                errors.extend(self.add_value(&entry.name, entry, &mut file).err());
            } else {
                file.other_keys.insert(entry.name.clone());
            }
        }
        if let Some(position) = document.listeners_position {
            file.other_keys.insert(LISTENERS_KEY.into());
            if self.allowed_in_listener.is_empty() {
                let why = format!("{LISTENERS_KEY} is only valid for pico agent");
                errors.push(Problem::new(position, "", why));
            }
        }
        let listeners = document.listeners.iter().filter(|_| !self.allowed_in_listener.is_empty());
        for (index, (_, entries)) in listeners.enumerate() {
            for entry in entries.iter().filter(|entry| !matches!(&*entry.name, "endpoint" | "addr"))
            {
                let name = format!("service.{}", entry.name);
                if !self.is_in_listener(&entry.name) {
                    let why = format!("unknown key {}", entry.name);
                    errors.push(Problem::new(entry.key_position, "", why));
                } else if index == 0 && is_wanted(&name) {
                    errors.extend(self.add_value(&name, entry, &mut file).err());
                } else {
                    let key = entry.name.split('[').next().unwrap_or_default();
                    file.other_keys.insert(format!("{LISTENERS_KEY}.{key}"));
                }
            }
        }
        errors.sort();
        let mut all = ConfigErrors::default();
        for Problem { position, error } in errors {
            all.add(error.at(format!("{}:{position}", path.display())));
        }
        all.finish().map(|()| file)
    }

    fn is_in_listener(&self, name: &str) -> bool {
        self.is_listener_key(name)
            || self.is_listener_key(ROUTES_KEY) && name.starts_with(ROUTES_KEY)
    }

    fn add_value(&self, name: &str, entry: &Entry, file: &mut FileKeys) -> Result<(), Problem> {
        let checked = if entry.expands_to_empty {
            // The default would apply here, although the variable is probably set in production.
            Err("its environment variable is not set".into())
        } else if entry.is_list_item {
            Err("expected one value, not a list".into())
        } else {
            self.check_value(name, &entry.text)
        };
        checked.map_err(|why| Problem::new(entry.value_position, &entry.name, why))?;
        let has_path = name == HEALTH_CHECK_KEY && entry.text.starts_with('/');
        file.values.insert(name.into(), if has_path { "/".into() } else { entry.text.clone() });
        Ok(())
    }
}

/// The path of a health check can contain a token, so it is replaced, and its variables can be unset.
const HEALTH_CHECK_KEY: &str = "service.health-check";
