//! The URLs of endpoints, and who may connect to them.

use super::{PAGE_ROWS_MAX, view};
use crate::commands::admin::Session;
use pico_core::internal::api::traffic::{List, Row};
use std::collections::BTreeMap;

/// The rows of the traffic list, by endpoint ID and protocol.
#[derive(Default)]
pub(super) struct EndpointAccess(BTreeMap<(String, String), Row>);

impl EndpointAccess {
    /// Fetches at least `limit` of the endpoints whose ID contains `search`, in the order of their
    /// names. There are none if the node does not record traffic.
    pub(super) fn fetch(session: &mut Session, search: &str, limit: Option<usize>) -> Self {
        let mut rows = BTreeMap::new();
        let mut next = Some(0);
        while let Some(offset) = next.filter(|at| *at < limit.unwrap_or(PAGE_ROWS_MAX)) {
            let query = format!("limit={PAGE_ROWS_MAX}&offset={offset}&search={search}");
            let json = session.get(&format!("/status/traffic/endpoints?{query}"));
            let page: List = json.and_then(|json| view::parse_response(&json)).unwrap_or_default();
            next = page.next.filter(|at| *at > offset);
            let all = page.endpoints.into_iter();
            rows.extend(all.map(|row| ((row.endpoint.clone(), row.protocol.to_string()), row)));
        }
        Self(rows)
    }

    pub(super) fn get(&self, id: &str, protocol: &str) -> Option<&Row> {
        self.0.get(&(id.into(), protocol.into()))
    }
}

/// Returns the lines for the details of an endpoint.
pub(super) fn detail_lines(row: &Row) -> Vec<(&'static str, String)> {
    let urls = row.urls.iter().map(|url| ("url", url.clone()));
    urls.chain([("access", audience(row))]).collect()
}

/// Returns who can connect to an endpoint, which a node of 0.1.6 does not report.
pub(super) fn audience(row: &Row) -> String {
    row.audience.clone().unwrap_or_else(|| "unknown until the node is upgraded".into())
}
