//! Reads the JSON body of a request field by field, so that each error names its field.

use super::Error;
use crate::basics::prelude::*;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

/// The fields of a JSON object that a handler has not taken yet.
pub(super) struct Body {
    fields: Map<String, Value>,
    /// The path of a nested object, with a trailing dot.
    field_prefix: String,
    expected_fields: Vec<&'static str>,
}

impl Body {
    /// Parses a body. An empty body is an object without fields.
    pub(super) fn parse(bytes: &[u8]) -> Result<Self, Error> {
        if bytes.len() > BODY_MAX_BYTES {
            return Err(Error::invalid("body", format!("expected at most {BODY_MAX_BYTES} bytes")));
        }
        // Windows PowerShell writes a byte order mark.
        let json = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes).trim_ascii();
        match serde_json::from_slice(if json.is_empty() { b"{}" } else { json }) {
            Ok(Value::Object(fields)) => Ok(Self::new(fields, String::new())),
            Ok(_) => Err(Error::invalid("body", "expected a JSON object")),
            Err(_) if json.contains(&0) => {
                Err(Error::invalid("body", "expected JSON in UTF-8, not UTF-16"))
            }
            Err(error) => Err(Error::invalid("body", format!("invalid JSON: {error}"))),
        }
    }

    const fn new(fields: Map<String, Value>, path: String) -> Self {
        Self { fields, field_prefix: path, expected_fields: Vec::new() }
    }

    /// Treats the fields as a JSON merge patch (RFC 7396), and applies it to `current`.
    pub(super) fn apply_as_patch(self, mut current: Map<String, Value>) -> Self {
        // Keep a misspelled key whose value is null, so that it is reported.
        let is_unset =
            |(key, value): &(&String, &Value)| value.is_null() && !current.contains_key(*key);
        let unset: Vec<_> =
            self.fields.iter().filter(is_unset).map(|(key, _)| key.clone()).collect();
        for (key, value) in self.fields {
            // Only a field that is an object is merged. Handlers read the nulls within others.
            if value.is_object() && !current.get(&key).is_some_and(Value::is_object) {
                current.insert(key, value);
            } else {
                merge_patch(&mut current, key, value);
            }
        }
        current.extend(unset.into_iter().map(|key| (key, Value::Null)));
        Self::new(current, self.field_prefix)
    }

    /// Returns the name of a field whose value is null.
    pub(super) fn null_field(&self) -> Option<&str> {
        self.fields.iter().find(|(_, value)| value.is_null()).map(|(name, _)| name.as_str())
    }

    /// Removes a field and converts its value. Null counts as absent. The error does not quote the
    /// value, which can be a secret.
    pub(super) fn take<T: DeserializeOwned>(
        &mut self,
        name: &'static str,
        expected: &str,
    ) -> Result<Option<T>, Error> {
        self.expected_fields.push(name);
        let value = self.fields.remove(name).unwrap_or_default();
        serde_json::from_value(value).map_err(|_| self.invalid_field_error(name, expected))
    }

    /// Removes a field that is one string or a list of strings. An empty list is the error `empty`,
    /// because treating it as absent would silently remove a restriction.
    pub(super) fn take_list_or(
        &mut self,
        name: &'static str,
        empty: &str,
    ) -> Result<Vec<String>, Error> {
        if let Some(single @ Value::String(_)) = self.fields.get_mut(name) {
            *single = Value::from([single.take()]);
        }
        match self.take::<Vec<String>>(name, "a list of strings")? {
            Some(all) if all.is_empty() => Err(Error::invalid(name, empty)),
            all => Ok(all.unwrap_or_default()),
        }
    }

    /// Removes a field that is a number from 1 to `max`.
    pub(super) fn take_positive(
        &mut self,
        name: &'static str,
        max: u64,
    ) -> Result<Option<u64>, Error> {
        let expected = format!("a whole number from 1 to {max}");
        match self.take(name, &expected)? {
            Some(number) if number == 0 || number > max => {
                Err(self.invalid_field_error(name, &expected))
            }
            number => Ok(number),
        }
    }

    /// Removes a field that is an object with known fields.
    pub(super) fn take_object(&mut self, name: &'static str) -> Result<Self, Error> {
        Ok(Self::new(self.take(name, "an object")?.unwrap_or_default(), format!("{name}.")))
    }

    /// Removes a field that repeats a part of the path, as it does in a response.
    pub(super) fn take_path_field(&mut self, name: &str, value: &str) -> Result<(), Error> {
        match self.fields.remove(name) {
            Some(given) if given != value => {
                Err(self.invalid_field_error(name, "the same name as in the path"))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Fails if a field remains, other than the `read_only` fields that responses contain.
    pub(super) fn reject_unknown(self, read_only: &[&str]) -> Result<(), Error> {
        let is_known = |name: &str| read_only.contains(&name) || READ_ONLY_FIELDS.contains(&name);
        let Some(name) = self.fields.keys().find(|name| !is_known(name)) else { return Ok(()) };
        let why = format!("unknown field; expected {}", self.expected_fields.join(", "));
        Err(Error::invalid(&(self.field_prefix + name), why))
    }

    pub(super) fn is_null(&self, name: &str) -> bool {
        self.fields.get(name).is_some_and(Value::is_null)
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.fields.contains_key(name)
    }

    fn invalid_field_error(&self, name: &str, expected: &str) -> Error {
        Error::invalid(&format!("{}{name}", self.field_prefix), format!("expected {expected}"))
    }
}

/// The parser's depth limit bounds the recursion.
fn merge_patch(target: &mut Map<String, Value>, key: String, patch: Value) {
    match (target.remove(&key), patch) {
        (_, Value::Null) => {}
        (old, Value::Object(patch)) => {
            let mut merged = if let Some(Value::Object(old)) = old { old } else { Map::new() };
            for (key, value) in patch {
                merge_patch(&mut merged, key, value);
            }
            target.insert(key, merged.into());
        }
        (_, value) => _ = target.insert(key, value),
    }
}

/// The read-only fields of all objects.
const READ_ONLY_FIELDS: [&str; 7] = [
    "created",
    "updated",
    "etag",
    "warnings",
    "warning_codes",
    "access_changes",
    "access_changes_total",
];
pub(super) const BODY_MAX_BYTES: usize = 64 << 10;
