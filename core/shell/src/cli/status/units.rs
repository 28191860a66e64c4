//! Formats the numbers in traffic responses.

use crate::log::units;
use serde_json::Value;
use std::time::Duration;

/// Returns a string or a number as text, and any other value as an empty string.
pub(super) fn text(value: &Value) -> String {
    let number = || value.as_number().map(ToString::to_string);
    value.as_str().map(Into::into).or_else(number).unwrap_or_default()
}

/// Returns the elements of an array. Any other value has none.
pub(super) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// Formats milliseconds as in `0.4ms`, `12ms` or `2.1s`, and a missing value as `-`.
pub(super) fn latency(millis: &Value) -> String {
    millis.as_f64().map_or("-".into(), units::latency)
}

/// Formats a rate, with a decimal place if it is small.
pub(super) fn rate(value: &Value) -> String {
    let rate = value.as_f64().unwrap_or_default();
    if rate < 9.95 { format!("{rate:.1}") } else { format!("{rate:.0}") }
}

/// Formats a ratio as a percentage, which is `0%` only if the ratio is 0.
pub(super) fn percent(ratio: &Value) -> String {
    match ratio.as_f64().unwrap_or_default() * 100.0 {
        percent if percent > 0.0 && percent < 1.0 => "<1%".into(),
        percent => format!("{:.0}%", (percent + 1e-6).floor()),
    }
}

/// Formats a number of bytes as one word, such as `512B` or `1.5MiB`.
pub(super) fn size(bytes: &Value) -> String {
    units::size(bytes.as_u64().unwrap_or_default()).replace(' ', "")
}

/// Formats an age in milliseconds in its largest unit, rounded down.
pub(super) fn age(millis: &Value) -> String {
    let age = Duration::try_from_secs_f64(millis.as_f64().unwrap_or_default() / 1e3);
    units::span(age.unwrap_or_default().as_secs())
}
