//! The queries for the [history](crate::cluster::history).
//!
//! The history is replicated, so the other nodes contribute nothing. They are asked only so that
//! the response names those whose latest entries may be missing.

use super::{Answer, Context, Parameters, Query, QueryError};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::cluster::history::Cause;
use crate::cluster::history::view::{AgentFilter, OfflineFilter, View, Window};
use crate::node::api::node_view::NodeView;
use crate::routing::{AgentState, EndpointId, RouteKey};
use ipnet::IpNet;

/// The query for the history of one endpoint.
#[derive(Clone, Debug)]
pub(in crate::node) struct EndpointQuery(EndpointId, Window);

/// The query for the events that belong to no endpoint.
#[derive(Clone, Debug)]
pub(in crate::node) struct UnattributedQuery(Window);

/// The query for the offline endpoints.
#[derive(Clone, Debug)]
pub(in crate::node) struct OfflineQuery(OfflineFilter, Window);

/// The query for the connected agents.
#[derive(Clone, Debug)]
pub(in crate::node) struct AgentsQuery(AgentFilter, usize);

impl EndpointQuery {
    pub(crate) fn parse(rest: &str, parameters: &mut Parameters) -> Result<Self, QueryError> {
        Ok(Self(rest.parse()?, parse_window(parameters)?))
    }
}

impl Query for EndpointQuery {
    const QUERIES_WORKERS: bool = false;
    type Part = ();

    fn merge(&self, (): &mut (), (): ()) {}

    fn finish(&self, node: &NodeView<'_>, cx: &Context<'_>, (): ()) -> Result<Answer, QueryError> {
        cx.require_endpoint(&RouteKey::decode(self.0.clone()))?;
        Ok(Answer::json(&history(node, cx)?.endpoint(cx.now, &self.0, self.1)))
    }
}

impl UnattributedQuery {
    pub(crate) fn parse(_rest: &str, parameters: &mut Parameters) -> Result<Self, QueryError> {
        parse_window(parameters).map(Self)
    }
}

impl Query for UnattributedQuery {
    const QUERIES_WORKERS: bool = false;
    type Part = ();

    fn merge(&self, (): &mut (), (): ()) {}

    fn finish(&self, node: &NodeView<'_>, cx: &Context<'_>, (): ()) -> Result<Answer, QueryError> {
        Ok(Answer::json(&history(node, cx)?.unattributed(cx.now, self.0)))
    }
}

impl OfflineQuery {
    pub(crate) fn parse(_rest: &str, parameters: &mut Parameters) -> Result<Self, QueryError> {
        let reason = parameters.take_with("reason", Cause::from_name)?;
        let filter = OfflineFilter { search: parameters.take("search"), reason };
        Ok(Self(filter, parse_window(parameters)?))
    }
}

impl Query for OfflineQuery {
    const QUERIES_WORKERS: bool = false;
    type Part = ();

    fn merge(&self, (): &mut (), (): ()) {}

    fn finish(&self, node: &NodeView<'_>, cx: &Context<'_>, (): ()) -> Result<Answer, QueryError> {
        Ok(Answer::json(&history(node, cx)?.offline(cx.now, &self.0, self.1)))
    }
}

impl AgentsQuery {
    pub(crate) fn parse(_rest: &str, parameters: &mut Parameters) -> Result<Self, QueryError> {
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
            search: parameters.take("search"),
            outdated: parameters.take_parsed("outdated")?,
            expiring: parameters.take_parsed("expiring")?,
            expires_within: parameters.take_parsed("expires_within")?.map(Duration::from_secs),
            state: parameters.take_with("state", state)?,
            after: parameters.take_with("after", AgentFilter::parse_cursor)?,
        };
        Ok(Self(filter, parse_limit(parameters)?))
    }
}

impl Query for AgentsQuery {
    const QUERIES_WORKERS: bool = false;
    type Part = ();

    fn merge(&self, (): &mut (), (): ()) {}

    fn finish(&self, node: &NodeView<'_>, cx: &Context<'_>, (): ()) -> Result<Answer, QueryError> {
        Ok(Answer::json(&history(node, cx)?.agents(cx.now, &self.0, self.1)))
    }
}

fn history<'a>(node: &NodeView<'a>, cx: &Context<'a>) -> Result<View<'a>, QueryError> {
    let message = "this node keeps no history, because history.retention is 0";
    let view = node.history.map(|history| history.view(cx.tenant_filter()));
    view.ok_or_else(|| QueryError::new(Reason::NotImplemented, message))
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
