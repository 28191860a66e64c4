//! Formats the numbers in traffic responses.

use pico_io::log::units;
use std::time::Duration;

/// Formats milliseconds as in `0.4ms`, `12ms` or `2.1s`, and a missing value as `-`.
pub(super) fn format_latency(millis: Option<f64>) -> String {
    millis.map_or("-".into(), units::format_latency)
}

/// Formats a rate, with a decimal place if it is small.
pub(super) fn format_rate(rate: f64) -> String {
    if rate < 9.95 { format!("{rate:.1}") } else { format!("{rate:.0}") }
}

/// Formats a ratio as a percentage, which is `0%` only if the ratio is 0.
pub(super) fn format_percent(ratio: f64) -> String {
    match ratio * 100.0 {
        percent if percent > 0.0 && percent < 1.0 => "<1%".into(),
        percent => format!("{:.0}%", (percent + 1e-6).floor()),
    }
}

/// Formats a number of bytes as one word, such as `512B` or `1.5MiB`.
pub(super) fn format_size(bytes: u64) -> String {
    units::format_size(bytes).replace(' ', "")
}

/// Formats an age in milliseconds in its largest unit, rounded down.
pub(super) fn format_age(millis: f64) -> String {
    let age = Duration::try_from_secs_f64(millis / 1e3);
    units::format_seconds(age.unwrap_or_default().as_secs())
}

/// Formats the end of a list from which `count` items are omitted.
pub(super) fn format_omitted_count(count: usize) -> String {
    if count > 0 { format!(" and {count} more") } else { String::new() }
}
