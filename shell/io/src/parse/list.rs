//! Parsing of YAML files that contain a list of rules, such as the endpoints file.

use super::yaml::{self, Field, Node, Value};
use super::{invite, summary};
use std::collections::BTreeSet;
use std::path::Path;

/// A value of the wrong type: its line, and what was expected. Its rule is not checked further.
pub(crate) struct TypeError(pub(crate) u64, pub(crate) String);

/// Parses `text` as a list of rules, and calls `read` with the first line and the keys of each.
/// Errors are added to `flaws`.
///
/// Two strings are used in error messages: `first` is an example of a rule's first line, and
/// `means` describes the effect of an empty list.
pub(crate) fn parse_rules(
    text: &str,
    (first, means): (&str, &str),
    flaws: &mut FileErrors,
    mut read: impl FnMut(u64, &[Field], &mut FileErrors) -> Result<(), TypeError>,
) {
    if text.trim().is_empty() {
        return flaws.add(1, format!("expected a list of rules; write [] for a list that {means}"));
    }
    // Many rules can share a list, but a short file must not expand to that many values.
    let values_max = yaml::VALUES_MAX + text.len().min(4 * yaml::VALUES_MAX);
    if let Err((position, why)) = yaml::check_limits(text, values_max) {
        return flaws.add(position.line, why);
    }
    for (line, _, why) in yaml::find_invisible_chars(text) {
        flaws.warn(line, why);
    }
    // Valid lines such as `paths: [/a/*]` would get a hint about quotes.
    match yaml::parse(text, values_max, |_| None) {
        Ok(Node { value: Value::List(items), .. }) => {
            // Equal names are not always duplicates. Only they are worth a second parse.
            let has_duplicates = items.iter().any(|item| find_duplicate_key(item).is_some())
                && yaml::has_duplicate_key(text, values_max);
            for item in items {
                let fields =
                    if has_duplicates { unique_fields(&item) } else { expect_mapping(&item) };
                let result = fields.and_then(|fields| read(item.position.line, fields, flaws));
                if let Err(TypeError(line, why)) = result {
                    flaws.add(line, why);
                }
            }
        }
        Ok(root) if root.is_null() && has_only_comments(text) => {}
        Ok(root) => {
            let why = "expected a list of rules, each starting with a dash, such as";
            flaws.add(root.position.line, format!("{why}: - {first}"));
        }
        Err((position, why)) => flaws.add(position.line, why),
    }
}

fn has_only_comments(text: &str) -> bool {
    text.lines().map(str::trim).all(|line| matches!(line, "" | "...") || line.starts_with('#'))
}

fn unique_fields(rule: &Node) -> Result<&[Field], TypeError> {
    if let Some(Field { name, position, .. }) = find_duplicate_key(rule) {
        let why = format!("duplicate key {name}; if a new rule starts here, add a dash before it");
        return Err(TypeError(position.line, why));
    }
    expect_mapping(rule)
}

fn find_duplicate_key(node: &Node) -> Option<&Field> {
    match &node.value {
        Value::Null | Value::Text(_) | Value::NumberOrBool(_) => None,
        Value::List(items) => items.iter().find_map(find_duplicate_key),
        Value::Map(fields) => {
            let mut seen = BTreeSet::new();
            let duplicate = fields.iter().find(|field| !seen.insert(field.name.as_str()));
            duplicate.or_else(|| fields.iter().find_map(|field| find_duplicate_key(&field.node)))
        }
    }
}

pub(crate) fn expect_mapping(node: &Node) -> Result<&[Field], TypeError> {
    let Value::Map(fields) = &node.value else {
        return Err(TypeError(node.position.line, "expected keys and values".into()));
    };
    Ok(fields)
}

pub(crate) fn expect_text(node: &Node) -> Result<String, TypeError> {
    let why = match node.text() {
        Some(text) => return Ok(text.into()),
        None if node.is_null() => "a key or its value is missing",
        None => "expected one value, not a list or a mapping",
    };
    Err(TypeError(node.position.line, why.into()))
}

/// The values of a key that takes one string or a list of them.
pub(crate) struct Items {
    pub(crate) line: u64,
    /// Each value with its own line.
    values: Vec<(u64, String)>,
}

impl Items {
    pub(crate) const fn none(line: u64) -> Self {
        Self { line, values: Vec::new() }
    }

    pub(crate) fn one(line: u64, node: &Node) -> Result<Self, TypeError> {
        Ok(Self { line, values: vec![(line, expect_text(node)?)] })
    }

    pub(crate) fn one_or_list(line: u64, node: &Node) -> Result<Self, TypeError> {
        let items = match &node.value {
            Value::List(items) => items,
            Value::Text(_) => return Self::one(line, node),
            Value::Null | Value::NumberOrBool(_) | Value::Map(_) => {
                return Err(TypeError(line, "expected one value or a list of them".into()));
            }
        };
        let mut values = Vec::new();
        for item in items {
            // The items of an alias are on the earlier lines of its anchor.
            values.push((line.max(item.position.line), expect_text(item)?));
        }
        Ok(Self { line, values })
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.values.is_empty()
    }
}

/// Parses each value of `key` with `read`. Invalid values are skipped and recorded in `flaws`.
pub(crate) fn parse_each<T>(
    key: &str,
    given: Items,
    flaws: &mut FileErrors,
    mut read: impl FnMut(&str) -> Result<T, String>,
) -> Vec<T> {
    let mut parsed = Vec::new();
    for (line, text) in given.values {
        match read(&text) {
            Ok(value) => parsed.push(value),
            Err(why) => flaws.add(line, format!("{key}: {why}")),
        }
    }
    parsed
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
    messages.sort_by_key(|(line, _)| *line);
    let all = messages.iter().map(|(line, why)| format!("{file}:{line}: {}", invite::redact(why)));
    let (mut shown, more) = summary::select(all, ERRORS_MAX);
    if more > 0 {
        shown.push(format!("{file}: and {more} more"));
    }
    shown
}

/// The number of errors that are displayed for one file.
const ERRORS_MAX: usize = 20;
