//! Parsing of YAML files that contain a list of rules, such as the endpoints file.

use super::suggest::unknown_key_error;
use super::{invite, yaml};
use serde::de::{DeserializeOwned, Deserializer, IgnoredAny, SeqAccess, Visitor};
use serde::{Deserialize, de};
use serde_saphyr::{DuplicateKeyPolicy, Error, Spanned};
use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

/// Parses `text` as a list of rules and returns each rule with its location. Errors are added to
/// `flaws`.
///
/// Two strings are used in error messages: `first` is an example of a rule's first line, and
/// `means` describes the effect of an empty list.
pub(crate) fn parse_rules<T: DeserializeOwned>(
    text: &str,
    (first, means): (&str, &str),
    flaws: &mut FileErrors,
) -> Vec<Spanned<T>> {
    if text.trim().is_empty() {
        flaws.add(1, format!("expected a list of rules; write [] for a list that {means}"));
        return Vec::new();
    }
    for (line, _, why) in yaml::errors::find_invisible_chars(text) {
        flaws.warn(line, why);
    }
    if let Some(line) = yaml::aliases::find_excessive_alias(text, values_max(text)) {
        flaws.add(line, yaml::errors::ALIAS_EXPANSION_MESSAGE.into());
        return Vec::new();
    }
    let mut text = text.to_owned();
    loop {
        let error = match read(&text, DuplicateKeyPolicy::Error) {
            Ok(rules) => return rules,
            Err(error) => error,
        };
        let line = error.location().map_or(1, |at| at.line());
        if read::<BTreeMap<String, Spanned<IgnoredAny>>>(&text, DuplicateKeyPolicy::LastWins)
            .is_ok()
        {
            let why =
                format!("expected a list of rules, each starting with a dash, such as: - {first}");
            flaws.add(line, why);
            return Vec::new();
        }
        let missing = matches!(error, Error::SerdeMissingField { .. });
        let begins =
            rule_line_range(&text, line).filter(|_| missing).map_or(line, |(first, _)| first);
        flaws.add(begins, describe_error(&error));
        // Remove the invalid key or rule and parse again, to find further errors.
        let key = if let Error::SerdeUnknownField { field, .. } = &error {
            blank_out_key(&text, line, field)
        } else {
            None
        };
        match key.or_else(|| blank_out_rule(&text, line)).filter(|_| !flaws.is_full()) {
            Some(rest) => text = rest,
            None => return Vec::new(),
        }
    }
}

fn read<T: DeserializeOwned>(text: &str, duplicates: DuplicateKeyPolicy) -> Result<T, Error> {
    serde_saphyr::from_str_with_options(
        text,
        yaml::parser_options(text, duplicates, values_max(text)),
    )
}

fn values_max(text: &str) -> usize {
    // A long list needs more values, but a short file must not expand to that many.
    yaml::VALUES_MAX + text.len().min(4 * yaml::VALUES_MAX)
}

/// Returns `text` with the key that starts on `line` and its nested values blanked out. Returns
/// `None` if the key is not the first on its line.
fn blank_out_key(text: &str, line: u64, key: &str) -> Option<String> {
    let own = text.lines().nth(usize::try_from(line).ok()?.checked_sub(1)?)?;
    let column = own.len() - own.trim_start_matches([' ', '-']).len();
    let is_below = |text: &str| {
        let rest = text.trim_start_matches(' ');
        let spaces = text.len() - rest.len();
        rest.is_empty() || spaces > column || spaces == column && rest.starts_with('-')
    };
    own.get(column..)?.strip_prefix(key)?.strip_prefix(':')?;
    let mut rest = Vec::new();
    let mut below = false;
    for (text, at) in text.lines().zip(1..) {
        below = at == line || below && is_below(text);
        rest.push(if below {
            text.get(..column).filter(|_| at == line).unwrap_or("")
        } else {
            text
        });
    }
    Some(rest.join("\n"))
}

/// Returns `text` with the rule that contains `line` blanked out. Returns `None` if the rule shares
/// a line with another rule.
fn blank_out_rule(text: &str, line: u64) -> Option<String> {
    let (first, end) = rule_line_range(text, line)?;
    let mut own = text.lines().zip(1..).filter(|(_, at)| [first, end].contains(at));
    if !own.all(|(text, _)| text.trim_start().starts_with('-')) {
        return None;
    }
    let kept = |(text, at)| if (first..end).contains(&at) { "" } else { text };
    Some(text.lines().zip(1..).map(kept).collect::<Vec<_>>().join("\n"))
}

/// Returns the first line of the rule that contains `line`, and the first line after that rule.
fn rule_line_range(text: &str, line: u64) -> Option<(u64, u64)> {
    let rules: Vec<Spanned<IgnoredAny>> = read(text, DuplicateKeyPolicy::PassThrough).ok()?;
    let begins = |rule: &Spanned<IgnoredAny>| rule.referenced.line();
    let next = rules.iter().position(|rule| begins(rule) > line).unwrap_or(rules.len());
    let first = begins(rules.get(next.checked_sub(1)?)?);
    Some((first, rules.get(next).map_or(u64::MAX, begins)))
}

/// Describes why a rule could not be deserialized.
fn describe_error(error: &Error) -> String {
    if let Error::SerdeUnknownField { field, expected, .. } = error {
        unknown_key_error(field, expected.iter().copied())
    } else if let Error::NullIntoString { .. } = error {
        "a key or its value is missing".into()
    } else if let Error::SerdeMissingField { field, .. } = error {
        format!("{field} is missing")
    } else if let Error::DuplicateMappingKey { key: Some(key), .. } = error {
        format!("duplicate key {key}; if a new rule starts here, add a dash before it")
    } else if let Error::Unexpected { expected: "string scalar", .. } = error {
        "expected one value, not a list or a mapping".into()
    } else if let Error::SerdeInvalidType { expected, .. } = error {
        format!("expected {expected}")
    } else if let Error::Message { msg, .. } = error {
        msg.clone()
    } else {
        let why = yaml::errors::describe(error);
        let dashless = why.contains("did not find expected '-'");
        if dashless { "expected a dash at the start of the next rule".into() } else { why }
    }
}

/// The errors and warnings found in a rules file, with their line numbers.
#[derive(Default, Debug)]
pub(crate) struct FileErrors {
    errors: Vec<(u64, String)>,
    warnings: Vec<(u64, String)>,
}

impl FileErrors {
    /// Records an error on `line`.
    pub(crate) fn add(&mut self, line: u64, why: String) {
        if self.errors.len() < yaml::ERRORS_MAX {
            self.errors.push((line, why));
        }
    }

    /// Records a warning on `line`.
    pub(crate) fn warn(&mut self, line: u64, why: String) {
        self.warnings.push((line, why));
    }

    /// Returns the warnings, each prefixed with `file:line`.
    pub(crate) fn warnings(&self, file: &Path) -> Vec<String> {
        format_with_lines(file, self.warnings.clone())
    }

    /// Returns the value of `result`, or records its error on `line` and returns `None`.
    pub(crate) fn ok_or_record<T>(&mut self, line: u64, result: Result<T, String>) -> Option<T> {
        result.map_err(|why| self.add(line, why)).ok()
    }

    /// Returns the number of errors.
    pub(crate) const fn len(&self) -> usize {
        self.errors.len()
    }

    /// Returns whether the error limit is reached, so that checking should stop.
    pub(crate) const fn is_full(&self) -> bool {
        self.errors.len() >= ERRORS_MAX
    }

    /// Returns the errors, each prefixed with `file:line`, or `Ok` if there are none. The warnings
    /// come first, because they may name the cause.
    pub(crate) fn into_result(self, file: &Path) -> Result<(), Vec<String>> {
        if self.errors.is_empty() {
            return Ok(());
        }
        Err([format_with_lines(file, self.warnings), format_with_lines(file, self.errors)].concat())
    }
}

/// Formats the first messages in line order, and counts the others.
fn format_with_lines(file: &Path, mut messages: Vec<(u64, String)>) -> Vec<String> {
    let file = file.display();
    let more = messages.len().saturating_sub(ERRORS_MAX);
    messages.sort_by_key(|(line, _)| *line);
    let first = messages
        .iter()
        .take(ERRORS_MAX)
        .map(|(line, why)| format!("{file}:{line}: {}", invite::redact(why)));
    first.chain((more > 0).then(|| format!("{file}: and {more} more"))).collect()
}

/// Deserializes an optional field so that a key without a value does not count as absent.
pub(crate) fn deserialize_present<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    from: D,
) -> Result<Option<T>, D::Error> {
    T::deserialize(from).map(Some)
}

/// A YAML value that is either a single string or a list of strings, each with its line or 0.
#[derive(Default)]
pub(crate) struct Items(Vec<(u64, String)>);

impl Items {
    pub(crate) fn one(text: String) -> Self {
        Self(vec![(0, text)])
    }

    /// Returns whether the list has no values.
    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Parses each value of `key` with `read`. Invalid values are skipped and recorded in `flaws`.
pub(crate) fn parse_each<T>(
    key: &str,
    given: Spanned<Items>,
    flaws: &mut FileErrors,
    mut read: impl FnMut(&str) -> Result<T, String>,
) -> Vec<T> {
    let with_key = |why| format!("{key}: {why}");
    items_with_lines(given)
        .filter_map(|(line, text)| flaws.ok_or_record(line, read(&text).map_err(with_key)))
        .collect()
}

/// Iterates over the values with their line numbers.
fn items_with_lines(all: Spanned<Items>) -> impl Iterator<Item = (u64, String)> {
    let alone = all.referenced.line();
    all.value.0.into_iter().map(move |(line, text)| (line.max(alone), text))
}

impl<'de> Deserialize<'de> for Items {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct OneOrMore;
        impl<'de> Visitor<'de> for OneOrMore {
            type Value = Items;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("one value or a list of them")
            }

            fn visit_str<E: de::Error>(self, text: &str) -> Result<Items, E> {
                Ok(Items::one(text.to_owned()))
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Items, A::Error> {
                let mut all = Vec::new();
                while let Some(item) = items.next_element::<Spanned<String>>()? {
                    all.push((item.referenced.line(), item.value));
                }
                Ok(Items(all))
            }
        }
        from.deserialize_any(OneOrMore)
    }
}

/// The number of errors after which a rules file is not searched for more.
const ERRORS_MAX: usize = 20;
