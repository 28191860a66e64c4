//! Wall-clock time, used for timestamps such as the HTTP `Date` header.

use core::fmt;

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
        let days = self.0 / DAY;
        // Hinnant's `civil_from_days` ("chrono-compatible date algorithms"). Years start in March
        // so that the leap day comes last. The Unix epoch is 719,468 days after March 1 of the year
        // 0.
        let era = (days + 719_468) / 146_097;
        let of_era = (days + 719_468) % 146_097;
        let of_era_years = (of_era - of_era / 1_460 + of_era / 36_524 - of_era / 146_096) / 365;
        let of_year = of_era - (365 * of_era_years + of_era_years / 4 - of_era_years / 100);
        let month = (5 * of_year + 2) / 153;
        let day = of_year - (153 * month + 2) / 5 + 1;
        let year = era * 400 + of_era_years + u64::from(month >= 10);
        (year, (month + 2) % 12 + 1, day)
    }
}

/// Formats the time as a `Date` header value (IMF-fixdate: RFC 9110, section 5.6.7). jiff
/// cannot represent the last day of the year 9999 as a timestamp, so this is implemented here.
impl fmt::Display for UnixTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let days = self.0 / DAY;
        let second = self.0 % DAY;
        let (year, month, day) = self.date();
        let named = |names: &[&'static str], at: u64| {
            usize::try_from(at).ok().and_then(|at| names.get(at).copied()).unwrap_or_default()
        };
        let weekday = named(&WEEKDAYS, days % 7);
        let month = named(&MONTHS, (month + 9) % 12);
        let hour = second / 3_600;
        let minute = second / 60 % 60;
        let second = second % 60;
        write!(f, "{weekday}, {day:02} {month} {year:04} {hour:02}:{minute:02}:{second:02} GMT")
    }
}

/// The Unix time of the first second of the year 10000.
const YEAR_10000_SECONDS: u64 = 253_402_300_800;
const DAY: u64 = 86_400;
/// Month names, starting with March.
const MONTHS: [&str; 12] =
    ["Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec", "Jan", "Feb"];
/// Weekday names, starting with Thursday, the weekday of the Unix epoch.
const WEEKDAYS: [&str; 7] = ["Thu", "Fri", "Sat", "Sun", "Mon", "Tue", "Wed"];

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
            (u64::MAX, "Fri, 31 Dec 9999 23:59:59 GMT"),
        ] {
            assert_eq!(UnixTime::from_unix(seconds).to_string(), date);
        }
    }
}
