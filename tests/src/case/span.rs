//! Durations in human-readable notation.

use core::fmt;
use core::str::FromStr;
use core::time::Duration;
use jiff::fmt::StdFmtWrite;
use jiff::fmt::friendly::{Designator, SpanParser, SpanPrinter};
use jiff::{SignedDuration, SpanRelativeTo};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// A duration that is written as `250ms`, `1m 30s` or `20us`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Span(pub Duration);

impl Span {
    /// Creates a duration from seconds.
    pub const fn secs(secs: u64) -> Self {
        Self(Duration::from_secs(secs))
    }

    /// Creates a duration from milliseconds.
    pub const fn millis(millis: u64) -> Self {
        Self(Duration::from_millis(millis))
    }

    /// Creates a duration from microseconds.
    pub const fn micros(micros: u64) -> Self {
        Self(Duration::from_micros(micros))
    }

    /// Returns the duration in nanoseconds, saturating at `u64::MAX` (several centuries).
    pub fn as_nanos(self) -> u64 {
        u64::try_from(self.0.as_nanos()).unwrap_or(u64::MAX)
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let printer = SpanPrinter::new().designator(Designator::HumanTime);
        printer.print_unsigned_duration(&self.0, StdFmtWrite(f)).map_err(|_| fmt::Error)
    }
}

impl fmt::Debug for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for Span {
    type Err = jiff::Error;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text == "0" {
            return Ok(Self::default());
        }
        let span = SpanParser::new().parse_span(text)?;
        // A duration has no start date, so years and months have their average lengths.
        let years = i64::from(span.get_years()) * YEAR_SECONDS;
        let months = i64::from(span.get_months()) * MONTH_SECONDS;
        let rest = span.years(0).months(0).to_duration(SpanRelativeTo::days_are_24_hours())?;
        Duration::try_from(SignedDuration::from_secs(years + months) + rest).map(Self)
    }
}

impl Serialize for Span {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Span {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_string(SpanVisitor)
    }
}

struct SpanVisitor;

impl de::Visitor<'_> for SpanVisitor {
    type Value = Span;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(EXPECTED)
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Span, E> {
        text.parse().map_err(|_| E::custom(format_args!("expected {EXPECTED}, not {text}")))
    }
}

const EXPECTED: &str = "a duration such as 250ms or 1m";
/// 365.25 days.
const YEAR_SECONDS: i64 = 31_557_600;
/// 30.44 days.
const MONTH_SECONDS: i64 = 2_630_016;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_of_stored_cases_keep_their_length_when_written_again() {
        for (text, span) in [
            ("0", Span::secs(0)),
            ("1m 30s", Span::secs(90)),
            ("1.5s", Span::millis(1_500)),
            ("45s 918ms 745us 687ns", Span(Duration::new(45, 918_745_687))),
            ("1day", Span::secs(86_400)),
            ("11months 30days 3h 50m 24s", Span::secs(365 * 86_400)),
        ] {
            assert_eq!(text.parse().ok(), Some(span), "{text}");
            assert_eq!(span.to_string().parse().ok(), Some(span), "{text}");
        }
        assert!("-1s".parse::<Span>().is_err());
    }
}
