//! Formats the numbers in traffic responses.

use serde_json::Value;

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
    match millis.as_f64() {
        None => "-".into(),
        Some(millis) if millis < 9.95 => format!("{millis:.1}ms"),
        Some(millis) if millis < 999.5 => format!("{millis:.0}ms"),
        Some(millis) => format!("{:.1}s", millis / 1e3),
    }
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

/// Formats a number of bytes as in `512B` or `1.5MiB`.
pub(super) fn size(bytes: &Value) -> String {
    let mut size = bytes.as_f64().unwrap_or_default();
    if size < 1024.0 {
        return format!("{size:.0}B");
    }
    for unit in ["KiB", "MiB", "GiB"] {
        size /= 1024.0;
        if size < 1024.0 {
            return format!("{size:.1}{unit}");
        }
    }
    format!("{:.1}TiB", size / 1024.0)
}

/// Formats a number of seconds in its largest unit, rounded down.
pub(super) fn span(seconds: f64) -> String {
    let units = [(86_400.0, "d"), (3_600.0, "h"), (60.0, "m")];
    let (size, unit) = units.into_iter().find(|(size, _)| seconds >= *size).unwrap_or((1.0, "s"));
    format!("{:.0}{unit}", (seconds / size).floor())
}
