//! The parser for query strings.

use super::QueryError;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::varint::{to_u64, to_usize};
use crate::cluster::gossip::NodeId;
use crate::cluster::management::parse_tenant_name;
use crate::node::model::status::Paging;
use core::ops::RangeInclusive;
use core::str::FromStr;
use percent_encoding::percent_decode_str;

/// The percent-decoded parameters that a handler has not taken yet.
#[derive(Debug)]
pub struct Parameters(BTreeMap<String, String>);

impl Parameters {
    /// Parses a query string of the admin API, in which every name has one value.
    pub(in crate::node) fn from_query(text: &str) -> Result<Self, QueryError> {
        let mut all = BTreeMap::new();
        for (name, value) in pairs(text) {
            let value = value.ok_or(Reason::InvalidQuery)?;
            let value =
                percent_decoded(value).ok_or_else(|| parameter_error("invalid value of", name))?;
            if all.insert(name.into(), value).is_some() {
                return Err(parameter_error("repeated", name));
            }
        }
        Ok(Self(all))
    }

    /// Parses a URL-encoded form as leniently as browsers write it: `+` is a space, a value may be
    /// missing, and the last of several values applies.
    pub fn from_form(text: &str) -> Self {
        let text = text.replace('+', " ");
        let decode = |part| percent_decode_str(part).decode_utf8_lossy().into_owned();
        let pairs = pairs(&text).map(|(name, value)| (name, value.unwrap_or_default()));
        Self(pairs.map(|(name, value)| (decode(name), decode(value))).collect())
    }

    /// Returns the remaining names and values.
    pub fn into_pairs(self) -> impl Iterator<Item = (String, String)> {
        self.0.into_iter()
    }

    /// Removes a parameter and returns its value.
    pub(in crate::node) fn take(&mut self, name: &str) -> Option<String> {
        self.0.remove(name)
    }

    /// Removes a parameter and parses its value.
    pub(in crate::node) fn take_parsed<T: FromStr>(
        &mut self,
        name: &str,
    ) -> Result<Option<T>, QueryError> {
        self.take_with(name, |value| value.parse().ok())
    }

    /// Removes a parameter and converts its value. `None` from `convert` rejects the value.
    pub(in crate::node) fn take_with<T>(
        &mut self,
        name: &str,
        convert: impl Fn(&str) -> Option<T>,
    ) -> Result<Option<T>, QueryError> {
        let invalid = || parameter_error("invalid value of", name);
        self.take(name).map(|value| convert(&value).ok_or_else(invalid)).transpose()
    }

    /// Removes a parameter whose value must be in `range`.
    pub(in crate::node) fn take_number(
        &mut self,
        name: &str,
        range: RangeInclusive<u64>,
    ) -> Result<Option<u64>, QueryError> {
        let value = self.take_parsed(name)?;
        if value.is_none_or(|value| range.contains(&value)) {
            return Ok(value);
        }
        let (min, max) = range.into_inner();
        let message = format!("parameter {name} must be between {min} and {max}");
        Err(QueryError { message, ..parameter_error("invalid", name) })
    }

    /// Removes the `limit` parameter and returns the page size.
    pub(in crate::node) fn take_limit(&mut self) -> Result<usize, QueryError> {
        Ok(self.take_number("limit", 1..=to_u64(Paging::MOST))?.map_or(Paging::USUAL, to_usize))
    }

    /// Removes the parameters `limit` and `after`.
    pub(in crate::node) fn take_paging(
        &mut self,
        is_cursor: fn(&str) -> bool,
    ) -> Result<Paging, QueryError> {
        let after = self.take_with("after", |after| is_cursor(after).then(|| after.into()))?;
        Ok(Paging { after, limit: self.take_limit()? })
    }

    /// Removes the `node` parameter.
    pub(in crate::node) fn take_node(&mut self) -> Result<Option<String>, QueryError> {
        self.take_with("node", |name| NodeId::parse(name.as_bytes()).ok().map(|_| name.into()))
    }

    /// Removes the `tenant` parameter, if the route has one.
    pub(in crate::node) fn take_tenant(
        &mut self,
        is_known: bool,
    ) -> Result<Option<String>, QueryError> {
        let parse = |value: &str| {
            let name = value.strip_suffix(crate::routing::PLAIN_SUFFIX).unwrap_or(value);
            parse_tenant_name(name).ok().map(|_| value.into())
        };
        if is_known { self.take_with("tenant", parse) } else { Ok(None) }
    }

    /// Refuses the request if a parameter has not been taken.
    pub(in crate::node) fn reject_unknown(self) -> Result<(), QueryError> {
        self.0.keys().next().map_or(Ok(()), |name| Err(parameter_error("unknown", name)))
    }
}

fn pairs(text: &str) -> impl Iterator<Item = (&str, Option<&str>)> {
    let pairs = text.split('&').filter(|pair| !pair.is_empty());
    pairs.map(|pair| pair.split_once('=').map_or((pair, None), |(name, value)| (name, Some(value))))
}

/// Percent-decodes the value of a query parameter (RFC 3986, section 2.1).
pub(in crate::node) fn percent_decoded(value: &str) -> Option<String> {
    let is_hex = |digits: &str| digits.bytes().all(|byte| byte.is_ascii_hexdigit());
    let is_valid = value.split('%').skip(1).all(|rest| rest.get(..2).is_some_and(is_hex));
    percent_decode_str(value).decode_utf8().ok().filter(|_| is_valid).map(String::from)
}

fn parameter_error(problem: &str, name: &str) -> QueryError {
    let message = format!("{problem} parameter {name:.32}");
    QueryError { reason: Reason::InvalidQuery, message, parameter: Some(format!("{name:.32}")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_escape_is_kept_in_a_form_and_refused_by_the_admin_api() {
        assert_eq!(Parameters::from_form("q=50%%20off").take("q").unwrap(), "50% off");
        for invalid in ["q=50%%20off", "q=%2", "q=%+1", "q=%ff", "q=%1é"] {
            assert!(Parameters::from_query(invalid).is_err(), "{invalid}");
        }
    }
}
