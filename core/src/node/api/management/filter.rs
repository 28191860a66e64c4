//! Filters and pages the lists of objects.

use super::transaction::PageRequest;
use super::{Error, Output, Transaction};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::node::api::query::Parameters;
use serde_json::{Value, json};

/// The parameters of a request for a list of objects.
pub(super) struct Filter {
    pub(super) page_request: PageRequest,
    prefix: String,
    state: Option<String>,
    endpoint: Option<String>,
}

impl Filter {
    /// Parses the parameters of a list whose objects have one of `states`.
    pub(super) fn parse(
        tx: &Transaction<'_>,
        mut parameters: Parameters,
        states: &[&str],
    ) -> Result<Self, Error> {
        let prefix = parameters.take("prefix").unwrap_or_default().to_ascii_lowercase();
        let state = parameters.take("state");
        if state.as_deref().is_some_and(|state| !states.contains(&state)) {
            let why = format!("parameter state must be one of [{}]", states.join(", "));
            return Err(Error::from_reason(Reason::InvalidQuery, why).with_detail("field", "state"));
        }
        Ok(Self { page_request: tx.page_request_from(parameters)?, prefix, state, endpoint: None })
    }

    /// Like [`Self::parse`], for objects that lead to an endpoint and can be filtered by it.
    pub(super) fn parse_with_endpoint(
        tx: &Transaction<'_>,
        states: &[&str],
    ) -> Result<Self, Error> {
        let mut parameters = tx.parameters()?;
        let endpoint = parameters.take("endpoint").map(|name| name.to_ascii_lowercase());
        Ok(Self { endpoint, ..Self::parse(tx, parameters, states)? })
    }

    /// Builds a page from the sorted keys that follow the cursor. `view` returns the state and the
    /// fields of an object.
    pub(super) fn build_page<'k>(
        &self,
        name: &str,
        keys: impl Iterator<Item = &'k str>,
        view: impl Fn(&str) -> Option<(String, Value)>,
    ) -> Output {
        let mut items = Vec::new();
        let mut bytes = 0;
        let mut last = None;
        let mut next = None;
        for (examined, key) in keys.filter(|key| key.starts_with(&self.prefix)).enumerate() {
            let item = view(key).filter(|(state, fields)| {
                self.state.as_ref().is_none_or(|wanted| wanted == state)
                    && self.endpoint.as_deref().is_none_or(|wanted| {
                        fields.get("endpoint").and_then(Value::as_str) == Some(wanted)
                    })
            });
            let is_full = items.len() == self.page_request.limit || bytes >= PAGE_BYTES;
            if is_full && item.is_some() || examined == EXAMINED_MAX {
                next = last;
                break;
            }
            if let Some((_, item)) = item {
                // Two levels of nesting indent the item as the response does.
                bytes += serde_json::to_vec_pretty(&[[&item]]).map_or(0, |text| text.len());
                items.push(item);
            }
            last = Some(key);
        }
        Output::page(name, items, json!(next))
    }
}

/// The size at which a page ends. With the largest object, it stays below the 4 MiB that the
/// commands accept.
const PAGE_BYTES: usize = 3 << 20;
/// The number of objects that one request decodes, which bounds its time on the control plane.
const EXAMINED_MAX: usize = 10_000;
