//! Escapes text before it is written, so that text from a token or a peer cannot control a
//! terminal, forge a line, or reorder the text around it.

use pico_core::internal::text::needs_escaping;
use std::borrow::Cow;
use std::fmt::{self, Write as _};
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::{DefaultFields, FormatFields, Writer};

/// Escapes control characters, line separators and bidirectional controls.
///
/// The notation is that of JSON, such as `\n` and `\u001b`. Escaping a line of serialized JSON
/// therefore preserves its meaning, and escaping text twice changes nothing.
pub fn escape(text: &str) -> Cow<'_, str> {
    escape_except(text, &[])
}

/// Like [`escape`], but keeps the line feeds and tabs that lay out the text. Untrusted values
/// within the text need [`escape`] first, or they could add lines.
pub fn escape_lines(text: &str) -> Cow<'_, str> {
    escape_except(text, &['\n', '\t'])
}

fn escape_except<'a>(text: &'a str, kept: &[char]) -> Cow<'a, str> {
    // This runs for every logged request. Without an early exit, the compiler vectorizes the loop.
    if text.bytes().fold(true, |plain, byte| plain & matches!(byte, b' '..=b'~')) {
        return text.into();
    }
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            _ if !needs_escaping(c) || kept.contains(&c) => escaped.push(c),
            '\n' | '\r' | '\t' => escaped.extend(c.escape_default()),
            _ => _ = write!(escaped, "\\u{:04x}", u32::from(c)),
        }
    }
    escaped.into()
}

/// Formats the message and the fields of a text log line, and escapes them. The finished line
/// cannot be escaped instead, because it may contain colors.
pub(super) struct EscapedFields;

impl<'w> FormatFields<'w> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'w>, fields: R) -> fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&escape(&text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io;

    #[test]
    fn unsafe_characters_are_escaped_and_others_are_kept() {
        let text = "\0\x1b[2J\r\n\t\x7f\u{9b}\u{2028}\u{202e}\u{2066} \\ é 日本";
        let escaped = r"\u0000\u001b[2J\r\n\t\u007f\u009b\u2028\u202e\u2066 \ é 日本";
        assert_eq!(escape(text), escaped);
        assert_eq!(escape(escaped), escaped);
        assert_eq!(escape_lines("a\r\n\tb"), "a\\r\n\tb");
    }

    #[test]
    fn a_text_log_line_escapes_its_message_and_fields() {
        let (mut reader, writer) = io::pipe().unwrap();
        let log = tracing_subscriber::fmt().with_ansi(false).without_time().with_target(false);
        let log = log.fmt_fields(EscapedFields).with_writer(std::sync::Arc::new(writer)).finish();
        let text = "a\n\u{202e}";
        tracing::subscriber::with_default(log, || tracing::warn!(%text, "{text}"));
        let line = io::read_to_string(&mut reader).unwrap();
        assert_eq!(line, " WARN a\\n\\u202e text=a\\n\\u202e\n");
    }

    #[test]
    fn escaped_json_has_the_same_value() {
        let text: String = ('\0'..'\u{2100}').collect();
        let json = serde_json::to_string(&text).unwrap();
        let escaped = escape(&json);
        assert!(!escaped.contains(needs_escaping));
        assert_eq!(serde_json::from_str::<String>(&escaped).unwrap(), text);
    }
}
