//! Wall-clock time, used for timestamps such as the HTTP `Date` header.

use core::fmt;
use core::time::Duration;
use jiff::fmt::StdFmtWrite;
use jiff::fmt::rfc2822::DateTimePrinter;
use jiff::{Timestamp, civil};

/// Wall-clock (Unix) time with a resolution of one second.
///
/// State machines receive it through [`Input::Wall`](crate::host::Input::Wall). They use it
/// only for timestamps and for the expiry of tokens and revocations, never for timeouts, because
/// the system clock can be wrong and can jump in either direction.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct UnixTime(u64);

impl UnixTime {
    /// Creates a time from Unix seconds. The value is clamped to the end of the year 9999, the
    /// latest time that a `Date` header can represent.
    pub const fn from_unix(seconds: u64) -> Self {
        Self(if seconds < YEAR_10000_SECONDS { seconds } else { YEAR_10000_SECONDS - 1 })
    }

    /// Returns the time in Unix seconds.
    pub const fn as_unix(self) -> u64 {
        self.0
    }

    /// Returns the year, the month and the day in UTC, each counted from 1.
    pub(crate) fn date(self) -> (u64, u64, u64) {
        let epoch = civil::date(1970, 1, 1).at(0, 0, 0, 0);
        let time = epoch.saturating_add(Duration::from_secs(self.0));
        let year = time.year().unsigned_abs();
        (year.into(), time.month().unsigned_abs().into(), time.day().unsigned_abs().into())
    }
}

/// Formats the time as a `Date` header value (IMF-fixdate: RFC 9110, section 5.6.7). The last 26
/// hours of the year 9999 are beyond jiff's timestamps, and appear as the latest one.
impl fmt::Display for UnixTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time = Timestamp::from_second(self.0.cast_signed()).unwrap_or(Timestamp::MAX);
        DateTimePrinter::new()
            .print_timestamp_rfc9110(&time, StdFmtWrite(f))
            .map_err(|_| fmt::Error)
    }
}

/// The Unix time of the first second of the year 10000.
const YEAR_10000_SECONDS: u64 = 253_402_300_800;

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::ToString as _;

    #[test]
    fn wall_clock_time_formats_as_an_http_date() {
        for (seconds, date) in [
            (0, "Thu, 01 Jan 1970 00:00:00 GMT"),
            (784_111_777, "Sun, 06 Nov 1994 08:49:37 GMT"),
            (951_782_399, "Mon, 28 Feb 2000 23:59:59 GMT"),
            (951_782_400, "Tue, 29 Feb 2000 00:00:00 GMT"),
            (951_868_800, "Wed, 01 Mar 2000 00:00:00 GMT"),
            (4_107_542_399, "Sun, 28 Feb 2100 23:59:59 GMT"),
            (4_107_542_400, "Mon, 01 Mar 2100 00:00:00 GMT"),
            (u64::MAX, "Thu, 30 Dec 9999 22:00:00 GMT"),
        ] {
            assert_eq!(UnixTime::from_unix(seconds).to_string(), date);
        }
    }

    #[test]
    fn date_changes_at_midnight_and_covers_the_whole_range() {
        for (seconds, date) in [
            (0, (1970, 1, 1)),
            (951_782_399, (2000, 2, 28)),
            (951_782_400, (2000, 2, 29)),
            (u64::MAX, (9999, 12, 31)),
        ] {
            assert_eq!(UnixTime::from_unix(seconds).date(), date);
        }
    }
}
