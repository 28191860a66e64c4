//! The items of the `listeners` list in a configuration file, and the errors that refer to them.

use super::ConfigErrors;
use super::document::Entry;
use crate::parse::suggest::unknown_key_error;
use crate::parse::yaml::Position;
use std::fmt::Display;

/// One item of the `listeners` list in the configuration file.
pub(super) struct ListenerItem {
    /// The path of the configuration file.
    pub(super) file: String,
    /// The position at which the item starts.
    pub(super) position: Position,
    /// The item's keys and values.
    pub(super) entries: Vec<Entry>,
}

impl ListenerItem {
    /// Returns the entry of a required key, or reports that the key is missing.
    pub(super) fn require(&self, name: &str, errors: &mut ConfigErrors) -> Option<&Entry> {
        let entry = self.entries.iter().rfind(|entry| entry.name == name);
        if entry.is_none() {
            errors
                .add(self.error("", &format!("this listener is missing the required key {name}")));
        }
        entry
    }

    /// Returns the entries of `endpoint` and `addr`, or reports each that is missing.
    pub(super) fn require_endpoint_and_addr(
        &self,
        errors: &mut ConfigErrors,
    ) -> Option<[&Entry; 2]> {
        let endpoint = self.require("endpoint", errors);
        let addr = self.require("addr", errors);
        Some([endpoint?, addr?])
    }

    /// Returns the first entry of a key that does not count as unset.
    pub(super) fn first_value(&self, name: &str) -> Option<&Entry> {
        self.entries.iter().find(|entry| entry.name == name && !entry.expands_to_empty)
    }

    /// Parses the value of an entry, or reports why the value is invalid.
    pub(super) fn parse_value<T>(
        &self,
        entry: &Entry,
        errors: &mut ConfigErrors,
        parse: impl FnOnce(&str) -> Result<T, String>,
    ) -> Option<T> {
        errors.ok_or_record(parse(&entry.text).map_err(|why| self.value_error(entry, why)))
    }

    /// Formats an error at the item's location. If `why` starts with a key, `prefix` is the key's
    /// section, such as `access.`.
    pub(super) fn error(&self, prefix: &str, why: &str) -> String {
        format!("{}: {prefix}{why}", self.location(self.position))
    }

    /// Formats an error about the value of an entry.
    pub(super) fn value_error(&self, entry: &Entry, why: impl Display) -> String {
        format!("{}: {}: {why}", self.location(entry.value_position), entry.name)
    }

    /// Formats the error for an entry whose key is not among the `known` keys.
    pub(super) fn unknown_key_error(&self, entry: &Entry, known: &[&'static str]) -> String {
        let why = unknown_key_error(&entry.name, known.iter().copied());
        format!("{}: {why}", self.location(entry.key_position))
    }

    /// Formats a position in the item's file as `file:line:column`.
    pub(super) fn location(&self, at: Position) -> String {
        format!("{}:{at}", self.file)
    }
}
