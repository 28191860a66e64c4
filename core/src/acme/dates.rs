//! Parses the two date formats that a CA sends into Unix seconds. The crates for these formats
//! read the system clock, so core cannot use them.

pub(super) const MINUTE: u64 = 60;
pub(super) const HOUR: u64 = 60 * MINUTE;
pub(super) const DAY: u64 = 24 * HOUR;

/// Parses an IMF-fixdate, such as `Sun, 06 Nov 1994 08:49:37 GMT`.
pub(super) fn parse_http(text: &str) -> Option<u64> {
    const MONTHS: [&str; 12] =
        ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
    let [_weekday, day, month, year, time] = split(text.strip_suffix(" GMT")?, ' ')?;
    let (month, _) = (1..).zip(MONTHS).find(|(_, name)| *name == month)?;
    Some(parse_day(number(year)?, month, number(day)?)? + parse_time(time)?)
}

/// Parses an RFC 3339 timestamp, such as `2026-01-02T04:00:00.5+01:00`.
pub(super) fn parse_rfc3339(text: &str) -> Option<u64> {
    let (date, rest) = text.split_once(['T', 't'])?;
    let [year, month, day] = split(date, '-')?;
    let (time, zone) = rest.split_at_checked(rest.find(['Z', 'z', '+', '-'])?)?;
    let time = time.split_once('.').map_or(time, |(whole, _fraction)| whole);
    let local = parse_day(number(year)?, number(month)?, number(day)?)? + parse_time(time)?;
    if zone.eq_ignore_ascii_case("z") {
        return Some(local);
    }
    let (sign, offset) = zone.split_at_checked(1)?;
    let [hours, minutes] = split(offset, ':')?;
    let offset = number(hours)? * HOUR + number(minutes)? * MINUTE;
    if sign == "-" { Some(local + offset) } else { local.checked_sub(offset) }
}

/// Returns the start of a day, by Hinnant's `days_from_civil`.
fn parse_day(year: u64, month: u64, day: u64) -> Option<u64> {
    if year < 1970 || !(1..=12).contains(&month) || !(1..=31).contains(&day) {
        return None;
    }
    let year = year - u64::from(month <= 2);
    let of_year = (153 * ((month + 9) % 12) + 2) / 5 + day - 1;
    Some((year * 365 + year / 4 - year / 100 + year / 400 + of_year - 719_468) * DAY)
}

fn parse_time(text: &str) -> Option<u64> {
    let [hour, minute, second] = split(text, ':')?.map(number);
    let (hour, minute, second) = (hour?, minute?, second?);
    (hour < 24 && minute < 60 && second <= 60).then_some(hour * HOUR + minute * MINUTE + second)
}

fn number(text: &str) -> Option<u64> {
    text.parse::<u16>().ok().map(u64::from)
}

/// Splits `text` into exactly `N` parts.
fn split<const N: usize>(text: &str, separator: char) -> Option<[&str; N]> {
    let mut parts = text.split(separator);
    let first = core::array::from_fn(|_| parts.next().unwrap_or_default());
    parts.next().is_none().then_some(first)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wall::Wall;
    use alloc::string::ToString as _;

    #[test]
    fn http_dates_round_trip() {
        for seconds in (0..5_000_000_000).step_by(7_654_321) {
            assert_eq!(parse_http(&Wall::from_unix(seconds).to_string()), Some(seconds));
        }
        assert_eq!(parse_http("Sun, 06 Nov 1994 GMT"), None);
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
