//! The query string of a cluster-wide query.

use super::Refusal;
use crate::reason::Reason;
use crate::server::status::Paging;
use crate::server::status::route::percent_decoded;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use core::str::FromStr;

/// The percent-decoded parameters that a query has not taken yet.
#[derive(Debug)]
pub(in crate::server) struct Parameters(BTreeMap<String, String>);

impl Parameters {
    pub(in crate::server) fn read(text: &str) -> Result<Self, Refusal> {
        let mut all = BTreeMap::new();
        for pair in text.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').ok_or(Reason::InvalidQuery)?;
            let value = percent_decoded(value).ok_or_else(|| refusal("invalid value of", name))?;
            if all.insert(name.into(), value).is_some() {
                return Err(refusal("repeated", name));
            }
        }
        Ok(Self(all))
    }

    /// Removes a parameter and returns its value.
    pub(in crate::server) fn take(&mut self, name: &str) -> Option<String> {
        self.0.remove(name)
    }

    /// Removes a parameter and parses its value.
    pub(in crate::server) fn parse<T: FromStr>(
        &mut self,
        name: &str,
    ) -> Result<Option<T>, Refusal> {
        let parse = |value: String| value.parse().map_err(|_| refusal("invalid value of", name));
        self.take(name).map(parse).transpose()
    }

    /// Removes the `limit` parameter and returns the page size.
    pub(in crate::server) fn limit(&mut self) -> Result<usize, Refusal> {
        let limit = self.parse("limit")?.unwrap_or(Paging::USUAL);
        if (1..=Paging::MOST).contains(&limit) {
            return Ok(limit);
        }
        let message = format!("parameter limit must be between 1 and {}", Paging::MOST);
        Err(Refusal::new(Reason::InvalidQuery, message))
    }

    /// Refuses the request if a parameter has not been taken.
    pub(super) fn finish(self) -> Result<(), Refusal> {
        self.0.keys().next().map_or(Ok(()), |name| Err(refusal("unknown", name)))
    }
}

fn refusal(problem: &str, name: &str) -> Refusal {
    Refusal::new(Reason::InvalidQuery, format!("{problem} parameter {name:.32}"))
}
