//! User-facing messages for YAML syntax and structure errors.

use crate::parse::text::invisible_char_name;
use serde_saphyr::Error;
use std::net::Ipv6Addr;

/// Describes a YAML error without the parser's terminology. The caller adds the line and column.
#[expect(clippy::wildcard_enum_match_arm, reason = "most variants cannot occur for these files")]
pub(super) fn describe(error: &Error) -> String {
    match error {
        Error::MultipleDocuments { .. } => {
            "a second YAML document starts here; the file must contain only one".into()
        }
        Error::NullIntoString { .. } => "missing key before this colon".into(),
        Error::Unexpected { expected: "string scalar", .. } => {
            "a key must be a string, not a list or a mapping".into()
        }
        Error::UnknownAnchor { .. } => {
            "unknown YAML alias; define its anchor (&name) earlier, or quote the value".into()
        }
        Error::Budget { .. } | Error::AliasReplayLimitExceeded { .. } => {
            ALIAS_EXPANSION_MESSAGE.into()
        }
        Error::AliasError { error, .. } => describe(error),
        Error::Eof { .. } => {
            "unexpected end of file; check for an unclosed bracket or quote".into()
        }
        _ => translate(&error.to_string()),
    }
}

/// Returns the line, column and description of the first few invisible characters outside comments,
/// and of Markdown fences. They arrive with text that was copied from a web page, and cause errors that make no sense.
pub(crate) fn find_invisible_chars(source: &str) -> impl Iterator<Item = (u64, u64, String)> {
    let lines = (1..).zip(source.lines()).filter(|(_, line)| !line.starts_with('#'));
    let found = lines.filter_map(|(number, line)| {
        if line.starts_with("```") {
            return Some((number, 1, "this line is a Markdown fence; remove it".into()));
        }
        let mut code = (1..).zip(line.split(" #").next()?.split("\t#").next()?.chars());
        let (column, name) =
            code.find_map(|(column, c)| Some((column, invisible_char_name(c)?)))?;
        let why = format!(
            "this line contains {name}, which YAML treats as part of a key or value; remove it, or \
             replace it with a normal space"
        );
        Some((number, column, why))
    });
    found.take(5)
}

/// Returns a hint if the value on `line` needs quotes. Without quotes, YAML reads the brackets of
/// an IPv6 address as a list and the `*` of a wildcard host as an alias.
pub(crate) fn quoting_hint(line: &str) -> Option<String> {
    let line = line.split(" #").next()?.trim();
    let (_, value) = line.split_once(": ").or_else(|| line.split_once("- "))?;
    let value = value.trim();
    let is_list = value.starts_with('[') && value.ends_with(']');
    let is_map = line.split("${").next()?.contains('{') && line.ends_with('}');
    if is_list && value.contains('*') || (is_list || is_map) && value.contains("${") {
        return Some("a value that contains ${ or * must be quoted inside brackets".into());
    }
    if value.starts_with("*.") || value.starts_with("*:") || value == "*" {
        return Some(format!("a value that starts with * must be quoted: \"{value}\""));
    }
    let value =
        if is_list { value.get(1..value.len() - 1)?.split(',').next()?.trim() } else { value };
    let bare = value.strip_prefix('[').and_then(|rest| rest.split_once("]:"));
    bare?.0.parse::<Ipv6Addr>().ok()?;
    Some(format!("an IPv6 address in brackets must be quoted: \"{value}\""))
}

/// Translates a message from the YAML parser into a user-facing message.
fn translate(found: &str) -> String {
    let found = found.lines().next().unwrap_or_default();
    let found = found.split(" at line ").next().unwrap_or_default();
    match TRANSLATIONS.iter().find(|(fragment, _)| found.contains(fragment)) {
        Some((_, message)) => (*message).to_owned(),
        None => format!("invalid YAML: {found}"),
    }
}

const ALIAS_EXPANSION_MESSAGE: &str =
    "the file is too large after its YAML anchors and aliases are expanded; use fewer of them";
pub(super) const NESTING_MESSAGE: &str =
    "the file is nested more than 64 levels deep; check its brackets and indentation";

/// Pairs of a fragment of a YAML parser message and the message to show instead.
const TRANSLATIONS: [(&str, &str); 12] = [
    ("did not find expected '-'", "expected a dash at the start of the next list item"),
    ("unclosed bracket", "this bracket is never closed"),
    ("misplaced bracket", "this closing bracket has no opening bracket"),
    ("unclosed quote", "this quote is never closed"),
    ("found a tab", "tabs are not allowed here; indent with spaces"),
    ("tabs disallowed", "tabs are not allowed here; indent with spaces"),
    (
        "mapping values are not allowed",
        "unexpected colon; check the indentation of this key, and quote any value that contains \
         ': '",
    ),
    ("budget breached", ALIAS_EXPANSION_MESSAGE),
    ("recursion limit", NESTING_MESSAGE),
    ("unexpected character", "a value that starts with this character must be quoted"),
    (
        "unknown escape",
        "unknown escape sequence in a double-quoted string; write \\\\ for a backslash, or use \
         single quotes",
    ),
    ("alias", "unknown YAML alias; define its anchor (&name) earlier, or quote the value"),
];
