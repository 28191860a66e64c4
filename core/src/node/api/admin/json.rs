//! Writes the JSON objects of the admin API's responses.

use crate::basics::escape::needs_escaping;
use crate::basics::prelude::*;
use core::fmt::Write as _;
use serde::Serialize;

/// Returns `value` as indented JSON that is safe to print on a terminal.
pub(in crate::node) fn encode(value: &impl Serialize) -> Option<Bytes> {
    escape(serde_json::to_string_pretty(value))
}

/// Escapes the control characters that JSON permits in strings. Names come from tokens and agents.
fn escape(json: serde_json::Result<String>) -> Option<Bytes> {
    debug_assert!(json.is_ok(), "a response must serialize as a JSON object");
    let json = json.ok()?;
    let mut escaped = String::with_capacity(json.len() + 1);
    for c in json.chars() {
        if c != '\n' && needs_escaping(c) {
            _ = write!(escaped, "\\u{:04x}", u32::from(c));
        } else {
            escaped.push(c);
        }
    }
    escaped.push('\n');
    Some(escaped.into())
}

/// Returns one object with the fields of two objects, neither of which is empty. Parsing them
/// instead would reorder the fields, and undo the escapes.
pub(in crate::node) fn join(first: &[u8], second: &[u8]) -> Bytes {
    let start = first.trim_ascii_end().strip_suffix(b"}").unwrap_or(first);
    let end = second.strip_prefix(b"{").unwrap_or(second);
    [start.trim_ascii_end(), b",", end].concat().into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn joined_object_has_all_fields_and_no_control_characters() {
        let first = encode(&json!({ "a": { "b": "\u{9b}\u{202e}\n" } })).unwrap();
        let second = encode(&json!({ "c": "é" })).unwrap();
        let joined = String::from_utf8(join(&first, &second).to_vec()).unwrap();
        assert!(!joined.contains(['\u{9b}', '\u{202e}']), "{joined}");
        let expected = json!({ "a": { "b": "\u{9b}\u{202e}\n" }, "c": "é" });
        assert_eq!(serde_json::from_str::<serde_json::Value>(&joined).unwrap(), expected);
    }
}
