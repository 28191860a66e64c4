//! Formats sizes and durations for people.

/// Formats a number of bytes as in `512 B` or `1.5 MiB`, rounded down.
pub fn format_size(bytes: u64) -> String {
    append_size(String::new(), bytes)
}

/// Appends [`format_size`] to `text`. This avoids an allocation in the lines of the access log.
pub fn append_size(text: String, bytes: u64) -> String {
    let mut digits = itoa::Buffer::new();
    let units = [(1 << 40, " TiB"), (1 << 30, " GiB"), (1 << 20, " MiB"), (1 << 10, " KiB")];
    let Some((unit, name)) = units.into_iter().find(|(unit, _)| bytes >= *unit) else {
        return text + digits.format(bytes) + " B";
    };
    text + digits.format(bytes / unit) + "." + digits.format(bytes % unit * 10 / unit) + name
}

/// Formats a number of seconds in its largest unit, as in `45s` or `3h`, rounded down.
pub fn format_seconds(seconds: u64) -> String {
    match seconds {
        0..60 => format!("{seconds}s"),
        60..3_600 => format!("{}m", seconds / 60),
        3_600..86_400 => format!("{}h", seconds / 3_600),
        _ => format!("{}d", seconds / 86_400),
    }
}

/// Formats milliseconds as in `0.4ms`, `12ms` or `2.1s`.
pub fn format_latency(millis: f64) -> String {
    match millis {
        ..9.95 => format!("{millis:.1}ms"),
        9.95..999.5 => format!("{millis:.0}ms"),
        _ => format!("{:.1}s", millis / 1e3),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_unit_changes_at_each_boundary() {
        let sizes = [1023, 1024, (1 << 20) - 1, 3 << 29, u64::MAX].map(format_size);
        assert_eq!(sizes, ["1023 B", "1.0 KiB", "1023.9 KiB", "1.5 GiB", "16777215.9 TiB"]);
        assert_eq!(
            [59, 60, 3_599, 3_600, 86_400].map(format_seconds),
            ["59s", "1m", "59m", "1h", "1d"]
        );
        assert_eq!(
            [9.94, 9.96, 999.4, 999.6].map(format_latency),
            ["9.9ms", "10ms", "999ms", "1.0s"]
        );
    }
}
