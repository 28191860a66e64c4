//! Formats log events as JSON lines.
//!
//! A node logs every request by default. The JSON formatter of `tracing-subscriber` validates and
//! copies each fragment of a line separately, which is several times slower than this one.

use super::escape::escape;
use crate::sys::clock::Clock;
use std::cell::Cell;
use std::fmt::{self, Write as _};
use tracing::field::{Field, Visit};
use tracing::{Event, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;

/// A layer that passes each event to a callback, as an escaped JSON object without a line feed.
pub(super) struct JsonLayer<F>(pub(super) F);

impl<S: Subscriber, F: Fn(&str) + 'static> Layer<S> for JsonLayer<F> {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        // The buffer is unavailable while the thread exits.
        let mut line = Line(BUFFER.try_with(Cell::take).unwrap_or_default());
        line.0.clear();
        line.0.push_str("{\"timestamp\":\"");
        let _ = write!(line.0, "{:.6}", Clock::timestamp());
        line.0.extend(["\",\"level\":\"", event.metadata().level().as_str(), "\""]);
        event.record(&mut line);
        line.0.extend([",\"target\":\"", event.metadata().target(), "\"}"]);
        (self.0)(&line.0);
        let _ = BUFFER.try_with(|buffer| buffer.set(line.0));
    }
}

thread_local! {
    static BUFFER: Cell<String> = const { Cell::new(String::new()) };
}

/// A JSON object to which an event's fields are appended.
struct Line(String);

impl Line {
    /// Field names are literals in the source code, so they need no escaping.
    fn push_raw(&mut self, field: &Field, json: &str) {
        self.0.extend([",\"", field.name(), "\":", json]);
    }

    /// Appends the text that `write` produces as a string. Most texts need no escaping, so they are
    /// written in place and checked afterward.
    fn push_string(&mut self, field: &Field, write: impl FnOnce(&mut String)) {
        self.push_raw(field, "\"");
        let start = self.0.len();
        write(&mut self.0);
        let is_plain = |byte| matches!(byte, b' '..=b'~') && byte != b'"' && byte != b'\\';
        if self.0[start..].bytes().all(is_plain) {
            self.0.push('"');
        } else {
            let json = serde_json::Value::String(self.0.split_off(start)).to_string();
            // The serializer adds both quotes, and escapes only C0 controls.
            self.0.pop();
            self.0.push_str(&escape(&json));
        }
    }
}

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.push_string(field, |line| _ = write!(line, "{value:?}"));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.push_string(field, |line| line.push_str(value));
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.push_raw(field, itoa::Buffer::new().format(value));
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.push_raw(field, itoa::Buffer::new().format(value));
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.push_raw(field, &serde_json::Value::from(value).to_string());
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.push_raw(field, if value { "true" } else { "false" });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};
    use std::sync::mpsc::channel;
    use tracing_subscriber::layer::SubscriberExt as _;

    fn lines(log: impl FnOnce()) -> Vec<String> {
        let (sender, lines) = channel();
        let layer = JsonLayer(move |line: &str| sender.send(line.to_owned()).unwrap());
        tracing::subscriber::with_default(tracing_subscriber::registry().with(layer), log);
        lines.try_iter().collect()
    }

    #[test]
    fn json_line_has_the_fields_in_order_with_their_types() {
        let absent: Option<u8> = None;
        let lines = lines(|| {
            tracing::warn!(target: "t", a = 1_u8, b = -2, c = 0.5, d = true, e = %7, absent, "m");
            tracing::info!(target: "u", "n");
        });
        let (timestamp, rest) = lines[0][r#"{"timestamp":""#.len()..].split_once('"').unwrap();
        assert_eq!(timestamp.len(), "2027-01-01T00:00:00.000000Z".len());
        assert!(timestamp.parse::<jiff::Timestamp>().is_ok());
        assert_eq!(
            rest,
            r#","level":"WARN","message":"m","a":1,"b":-2,"c":0.5,"d":true,"e":"7","target":"t"}"#
        );
        assert!(lines[1].ends_with(r#"Z","level":"INFO","message":"n","target":"u"}"#));
    }

    #[test]
    fn untrusted_text_keeps_its_value_and_is_escaped() {
        for text in ('\0'..'\u{2100}').map(|c| format!("a{c}")) {
            let line = lines(|| tracing::info!(plain = text, shown = %text, "{text}")).remove(0);
            assert_eq!(escape(&line), line);
            let line: Value = serde_json::from_str(&line).unwrap();
            assert_eq!([&line["plain"], &line["shown"], &line["message"]], [&json!(text); 3]);
        }
    }
}
