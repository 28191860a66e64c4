//! The queries for the [history](crate::cluster::history).
//!
//! The history is replicated, so the other nodes contribute nothing. They are asked only so that
//! the response names those whose latest entries may be missing.

use super::{ClusterQuery, Context, Parameters, Refusal};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::cluster::history::Cause;
use crate::cluster::history::view::{AgentFilter, OfflineFilter, View, Window};
use crate::routing::{AgentState, EndpointId, RouteKey};
use crate::server::node::Node;
use ipnet::IpNet;
use serde::Serialize;

/// The query for the history of one endpoint.
#[derive(Clone, Debug)]
pub(in crate::server) struct Endpoint(EndpointId, Window);

/// The query for the events that belong to no endpoint.
#[derive(Clone, Debug)]
pub(in crate::server) struct Unattributed(Window);

/// The query for the offline endpoints.
#[derive(Clone, Debug)]
pub(in crate::server) struct Offline(OfflineFilter, Window);

/// The query for the connected agents.
#[derive(Clone, Debug)]
pub(in crate::server) struct Agents(AgentFilter, usize);

impl ClusterQuery for Endpoint {
    const ASKS_WORKERS: bool = false;
    type Part = ();

    fn parse(rest: &str, parameters: &mut Parameters) -> Result<Self, Refusal> {
        Ok(Self(rest.parse()?, window(parameters)?))
    }

    fn merge(&self, (): &mut (), (): ()) {}

    fn finish(&self, node: &Node, cx: &Context<'_>, (): ()) -> Result<impl Serialize, Refusal> {
        cx.require(&RouteKey::decode(self.0.clone()))?;
        Ok(history(node, cx)?.endpoint(cx.now, &self.0, self.1))
    }
}

impl ClusterQuery for Unattributed {
    const ASKS_WORKERS: bool = false;
    type Part = ();

    fn parse(_rest: &str, parameters: &mut Parameters) -> Result<Self, Refusal> {
        window(parameters).map(Self)
    }

    fn merge(&self, (): &mut (), (): ()) {}

    fn finish(&self, node: &Node, cx: &Context<'_>, (): ()) -> Result<impl Serialize, Refusal> {
        Ok(history(node, cx)?.unattributed(cx.now, self.0))
    }
}

impl ClusterQuery for Offline {
    const ASKS_WORKERS: bool = false;
    type Part = ();

    fn parse(_rest: &str, parameters: &mut Parameters) -> Result<Self, Refusal> {
        let reason = parameters.convert("reason", Cause::from_name)?;
        let filter = OfflineFilter { search: parameters.take("search"), reason };
        Ok(Self(filter, window(parameters)?))
    }

    fn merge(&self, (): &mut (), (): ()) {}

    fn finish(&self, node: &Node, cx: &Context<'_>, (): ()) -> Result<impl Serialize, Refusal> {
        Ok(history(node, cx)?.offline(cx.now, &self.0, self.1))
    }
}

impl ClusterQuery for Agents {
    const ASKS_WORKERS: bool = false;
    type Part = ();

    fn parse(_rest: &str, parameters: &mut Parameters) -> Result<Self, Refusal> {
        let network = |text: &str| {
            let address = || text.parse().ok().map(|it: IpAddr| IpNet::from(it.to_canonical()));
            text.parse().ok().or_else(address)
        };
        let states = [AgentState::Available, AgentState::Paused, AgentState::Unhealthy];
        let state = |name: &str| states.into_iter().find(|state| state.name() == name);
        let filter = AgentFilter {
            endpoint: parameters.parse("endpoint")?,
            subject: parameters.take("subject"),
            version: parameters.take("version"),
            network: parameters.convert("address", network)?,
            search: parameters.take("search"),
            outdated: parameters.parse("outdated")?,
            expiring: parameters.parse("expiring")?,
            expires_within: parameters.parse("expires_within")?.map(Duration::from_secs),
            state: parameters.convert("state", state)?,
            after: parameters.convert("after", AgentFilter::parse_cursor)?,
        };
        Ok(Self(filter, limit(parameters)?))
    }

    fn merge(&self, (): &mut (), (): ()) {}

    fn finish(&self, node: &Node, cx: &Context<'_>, (): ()) -> Result<impl Serialize, Refusal> {
        Ok(history(node, cx)?.agents(cx.now, &self.0, self.1))
    }
}

fn history<'a>(node: &'a Node, cx: &Context<'a>) -> Result<View<'a>, Refusal> {
    let message = "this node keeps no history, because history.retention is 0";
    let view = node.history().map(|history| history.view(cx.tenant()));
    view.ok_or_else(|| Refusal::new(Reason::NotImplemented, message))
}

fn window(parameters: &mut Parameters) -> Result<Window, Refusal> {
    let since = parameters.parse("since")?.map(Duration::from_secs);
    Ok(Window { since, after: parameters.parse("after")?, limit: limit(parameters)? })
}

/// Takes the page size, and refuses the parameter `node`, which would have no effect.
fn limit(parameters: &mut Parameters) -> Result<usize, Refusal> {
    if parameters.take("node").is_some() {
        return Err(Refusal::new(Reason::InvalidQuery, "unknown parameter node"));
    }
    parameters.limit()
}
