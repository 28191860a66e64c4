//! The queries for the [history](crate::cluster::history).
//!
//! The history is replicated, so the other nodes contribute nothing. They are asked only so that
//! the response names those whose latest entries may be missing.

use super::{Answer, Context, Parameters, Query, QueryError};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::cluster::history::Cause;
use crate::cluster::history::view::{AgentFilter, OfflineFilter, Window};
use crate::node::api::node_view::NodeView;
use crate::routing::{AgentState, EndpointId, RouteKey, Search};
use ipnet::IpNet;

/// A query for one of the lists in the history.
#[derive(Clone, Debug)]
pub(in crate::node) enum HistoryQuery {
    /// The history of one endpoint.
    Endpoint(EndpointId, Window),
    /// The events that belong to no endpoint.
    Unattributed(Window),
    /// The offline endpoints.
    Offline(OfflineFilter, Window),
    /// The connected agents, and the page size.
    Agents(AgentFilter, usize),
}

impl HistoryQuery {
    pub(crate) fn endpoint(rest: &str, parameters: &mut Parameters) -> Result<Self, QueryError> {
        Ok(Self::Endpoint(rest.parse()?, parse_window(parameters)?))
    }

    pub(crate) fn unattributed(_: &str, parameters: &mut Parameters) -> Result<Self, QueryError> {
        parse_window(parameters).map(Self::Unattributed)
    }

    pub(crate) fn offline(_: &str, parameters: &mut Parameters) -> Result<Self, QueryError> {
        let reason = parameters.take_with("reason", Cause::from_name)?;
        let filter = OfflineFilter { search: parse_search(parameters), reason };
        Ok(Self::Offline(filter, parse_window(parameters)?))
    }

    pub(crate) fn agents(_: &str, parameters: &mut Parameters) -> Result<Self, QueryError> {
        let network = |text: &str| {
            let address =
                || text.parse().ok().map(|address: IpAddr| IpNet::from(address.to_canonical()));
            text.parse().ok().or_else(address)
        };
        let states = [AgentState::Available, AgentState::Paused, AgentState::Unhealthy];
        let state = |name: &str| states.into_iter().find(|state| state.name() == name);
        let filter = AgentFilter {
            endpoint: parameters.take_parsed("endpoint")?,
            subject: parameters.take("subject"),
            version: parameters.take("version"),
            network: parameters.take_with("address", network)?,
            search: parse_search(parameters),
            outdated: parameters.take_parsed("outdated")?,
            expiring: parameters.take_parsed("expiring")?,
            expires_within: parameters.take_parsed("expires_within")?.map(Duration::from_secs),
            state: parameters.take_with("state", state)?,
            after: parameters.take_with("after", AgentFilter::parse_cursor)?,
        };
        Ok(Self::Agents(filter, parse_limit(parameters)?))
    }
}

impl Query for HistoryQuery {
    const QUERIES_WORKERS: bool = false;
    type Part = ();

    fn merge(&self, (): &mut (), (): ()) {}

    fn finish(&self, node: &NodeView<'_>, cx: &Context<'_>, (): ()) -> Result<Answer, QueryError> {
        if let Self::Endpoint(id, _) = self {
            cx.require_endpoint(&RouteKey::decode(id.clone()))?;
        }
        let Some(history) = node.history else {
            let message = "this node keeps no history, because history.retention is 0";
            return Err(QueryError::new(Reason::NotImplemented, message));
        };
        let view = history.view(cx.tenant_filter());
        Ok(match self {
            Self::Endpoint(id, window) => Answer::json(&view.endpoint(cx.now, id, *window)),
            Self::Unattributed(window) => Answer::json(&view.unattributed(cx.now, *window)),
            Self::Offline(filter, window) => {
                let search = filter.search.as_ref().map(|search| node.search_hosts(search));
                let filter = OfflineFilter { search, ..*filter };
                Answer::json(&view.offline(cx.now, &filter, *window))
            }
            Self::Agents(filter, limit) => {
                let search = filter.search.as_ref().map(|search| node.search_hosts(search));
                let filter = AgentFilter { search, ..filter.clone() };
                Answer::json(&view.agents(cx.now, &filter, *limit))
            }
        })
    }
}

fn parse_search(parameters: &mut Parameters) -> Option<Search> {
    parameters.take("search").as_deref().map(Search::from)
}

fn parse_window(parameters: &mut Parameters) -> Result<Window, QueryError> {
    let since = parameters.take_parsed("since")?.map(Duration::from_secs);
    Ok(Window { since, after: parameters.take_parsed("after")?, limit: parse_limit(parameters)? })
}

/// Takes the page size, and refuses the parameter `node`, which would have no effect.
fn parse_limit(parameters: &mut Parameters) -> Result<usize, QueryError> {
    if parameters.take("node").is_some() {
        return Err(QueryError::new(Reason::InvalidQuery, "unknown parameter node"));
    }
    parameters.take_limit()
}
