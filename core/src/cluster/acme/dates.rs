//! Parses the two date formats that a CA sends into Unix seconds. Times before 1970 are invalid.

use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimeParser;

pub(super) const MINUTE: u64 = 60;
pub(super) const HOUR: u64 = 60 * MINUTE;
pub(super) const DAY: u64 = 24 * HOUR;

/// Parses an IMF-fixdate, such as `Sun, 06 Nov 1994 08:49:37 GMT`. The weekday may be wrong.
pub(super) fn parse_http(text: &str) -> Option<u64> {
    let parser = DateTimeParser::new().relaxed_weekday(true);
    parser.parse_timestamp(text).ok()?.as_second().try_into().ok()
}

/// Parses an RFC 3339 timestamp, such as `2026-01-02T04:00:00.5+01:00`.
pub(super) fn parse_rfc3339(text: &str) -> Option<u64> {
    text.parse::<Timestamp>().ok()?.as_second().try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::basics::unix_time::UnixTime;
    use alloc::string::ToString as _;

    #[test]
    fn http_dates_round_trip() {
        for seconds in (0..5_000_000_000).step_by(7_654_321) {
            assert_eq!(parse_http(&UnixTime::from_unix(seconds).to_string()), Some(seconds));
        }
        assert_eq!(parse_http("Sun, 06 Nov 1994 GMT"), None);
        assert_eq!(parse_http("Mon, 06 Nov 1994 08:49:37 GMT"), Some(784_111_777));
    }

    #[test]
    fn timestamps_may_have_fractions_and_offsets() {
        for text in
            ["1994-11-06T08:49:37Z", "1994-11-06t09:49:37.25+01:00", "1994-11-06T03:19:37-05:30"]
        {
            assert_eq!(parse_rfc3339(text), Some(784_111_777), "{text}");
        }
        for text in ["", "1994-11-06", "1994-13-06T08:49:37Z", "1970-01-01T00:00:00+01:00"] {
            assert_eq!(parse_rfc3339(text), None, "{text}");
        }
    }
}
