//! The query parameters that select requests for a list.

use super::reply::Error;
use super::route::{parse_bool, unknown_parameter};
use super::search::Search;
use super::store::Entry;
use std::ops::RangeInclusive;
use std::time::Duration;

/// The conditions that every listed request meets.
#[derive(Default, Debug)]
pub(super) struct Filter {
    /// Select only requests that changed after this version, and wait for one.
    pub(super) since_version: Option<u64>,
    pub(super) limit: usize,
    pub(super) reveal_secrets: bool,
    before_id: Option<u64>,
    endpoint: Option<String>,
    method: Option<String>,
    path: Option<String>,
    status: Option<Status>,
    min_duration: Option<Duration>,
    pub(super) search: Option<Search>,
}

#[derive(Debug)]
enum Status {
    Codes(RangeInclusive<u16>),
    /// A status from 400, or a call that failed.
    Error,
    /// A call in flight.
    InFlight,
}

impl Filter {
    pub(super) fn parse(parameters: impl Iterator<Item = (String, String)>) -> Result<Self, Error> {
        let mut filter = Self { limit: 100, ..Self::default() };
        for (name, value) in parameters {
            let wrong = |expected| Error::bad_request(format!("{name}: expected {expected}"));
            let number = || value.parse::<u64>().map_err(|_| wrong("a whole number"));
            match name.as_str() {
                "since" => filter.since_version = Some(number()?),
                "before" => filter.before_id = Some(number()?),
                "limit" => {
                    let limit = value.parse().ok().filter(|limit| (1..=1000).contains(limit));
                    filter.limit = limit.ok_or_else(|| wrong("a number from 1 to 1000"))?;
                }
                "reveal" => filter.reveal_secrets = parse_bool(&name, &value)?,
                "endpoint" => filter.endpoint = Some(value),
                "method" => filter.method = Some(value),
                "path" => filter.path = Some(value),
                "status" => {
                    let expected = "a status such as 404 or 5xx, error or open";
                    filter.status = Some(Status::parse(&value).ok_or_else(|| wrong(expected))?);
                }
                "min_ms" => filter.min_duration = Some(Duration::from_millis(number()?)),
                "q" => filter.search = Some(Search::new(value)),
                _ => return Err(unknown_parameter(&name)),
            }
        }
        Ok(filter)
    }

    pub(super) fn matches(&self, entry: &Entry) -> bool {
        let start = &entry.start;
        let end = entry.progress.end.as_ref();
        let path = || start.head.target().split(|byte| *byte == b'?').next().unwrap_or_default();
        let is_method = |method: &String| method.eq_ignore_ascii_case(start.head.method.as_str());
        self.since_version.is_none_or(|version| entry.version > version)
            && self.before_id.is_none_or(|id| entry.id < id)
            && self.endpoint.as_ref().is_none_or(|name| name == start.endpoint.as_str())
            && self.method.as_ref().is_none_or(is_method)
            && self.path.as_ref().is_none_or(|prefix| path().starts_with(prefix.as_bytes()))
            && self.status.as_ref().is_none_or(|status| status.matches(entry))
            && self
                .min_duration
                .is_none_or(|min| end.is_some_and(|end| end.time - start.time >= min))
            && self.search.as_ref().is_none_or(|search| search.matches(entry))
    }
}

impl Status {
    fn parse(text: &str) -> Option<Self> {
        match text.to_ascii_lowercase().as_bytes() {
            b"error" => Some(Self::Error),
            b"open" => Some(Self::InFlight),
            [class @ b'1'..=b'9', b'x', b'x'] => {
                let first = u16::from(class - b'0') * 100;
                Some(Self::Codes(first..=first + 99))
            }
            [_, _, _] => text.parse().ok().map(|code| Self::Codes(code..=code)),
            _ => None,
        }
    }

    fn matches(&self, entry: &Entry) -> bool {
        let status = entry.response().map(|head| head.status.as_u16());
        match self {
            Self::Codes(codes) => status.is_some_and(|status| codes.contains(&status)),
            Self::Error => entry.has_failed() || status >= Some(400),
            Self::InFlight => entry.progress.end.is_none(),
        }
    }
}
