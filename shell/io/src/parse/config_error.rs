//! An error in a configuration, with the keys that it concerns.

use std::fmt;
use std::path::Path;

/// One error in a configuration. Callers add its section and location before it is formatted.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ConfigError {
    /// The key that has the error, or an empty string.
    pub key: String,
    /// Another key that the message tells the user to set.
    pub(crate) related_key: Option<&'static str>,
    /// The value that has the error, if the key can have several.
    pub(crate) value: Option<Box<str>>,
    /// The place in a file, as `file:line:column`.
    pub(crate) location: Option<Box<str>>,
    message: Message,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Message {
    /// Follows the key and a colon.
    Cause(String),
    /// Continues a sentence that starts with the key.
    Predicate(String),
    /// Is displayed without the key.
    Complete(String),
}

impl ConfigError {
    /// Returns the error `key: cause`.
    pub(crate) fn new(key: &str, cause: impl Into<String>) -> Self {
        Self::from_message(key, Message::Cause(cause.into()))
    }

    /// Returns the error `key: file: cause`.
    pub(crate) fn in_file(key: &str, file: &Path, cause: &str) -> Self {
        let file = file.display().to_string();
        Self::new(key, format!("{file}: {cause}")).with_value(&file)
    }

    /// Returns a sentence about `key`, such as `cert is missing`.
    pub(crate) fn sentence(key: &str, predicate: &str) -> Self {
        Self::from_message(key, Message::Predicate(predicate.into()))
    }

    /// Returns an error whose message already names the key, or its flag or variable.
    pub(crate) fn complete(key: &str, message: String) -> Self {
        Self::from_message(key, Message::Complete(message))
    }

    fn from_message(key: &str, message: Message) -> Self {
        Self { key: key.into(), related_key: None, value: None, location: None, message }
    }

    pub(crate) fn with_related_key(self, key: &'static str) -> Self {
        Self { related_key: Some(key), ..self }
    }

    pub(crate) fn with_value(self, value: &str) -> Self {
        Self { value: Some(value.into()), ..self }
    }

    pub(crate) fn at(self, location: String) -> Self {
        Self { location: Some(location.into()), ..self }
    }

    /// Completes a relative key with its section, such as `proxy.tls.`.
    pub(crate) fn in_section(self, section: &str) -> Self {
        Self { key: format!("{section}{}", self.key), ..self }
    }

    /// Formats errors whose keys are relative to `section`.
    pub fn join(errors: Vec<Self>, section: &str, separator: &str) -> String {
        let lines = errors.into_iter().map(|error| error.in_section(section).to_string());
        lines.collect::<Vec<_>>().join(separator)
    }
}

/// Converts a message that concerns no single key, or that already has its location.
impl From<String> for ConfigError {
    fn from(message: String) -> Self {
        Self::complete("", message)
    }
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(location) = &self.location {
            write!(f, "{location}: ")?;
        }
        match &self.message {
            Message::Cause(cause) => write!(f, "{}: {cause}", self.key),
            Message::Predicate(predicate) => write!(f, "{} {predicate}", self.key),
            Message::Complete(message) => f.write_str(message),
        }
    }
}
