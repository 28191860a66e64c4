//! `/status/endpoints`: the endpoints in one node's routing table.

use super::{Answer, Context, Parameters, Query, QueryError};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::cluster::api::status::{Endpoint, Endpoints};
use crate::node::api::node_view::NodeView;
use crate::node::model::status::Paging;
use crate::routing::{EndpointId, Protocol, RouteKey};
use core::net::Ipv4Addr;

/// The query for one page of the endpoints that are served anywhere in the cluster.
#[derive(Clone, Debug)]
pub(in crate::node) struct EndpointsQuery(pub(in crate::node) Paging);

/// The query for the nodes that serve one endpoint.
#[derive(Clone, Debug)]
pub(in crate::node) struct EndpointQuery(pub(in crate::node) EndpointId);

impl EndpointsQuery {
    pub(crate) fn parse(_rest: &str, parameters: &mut Parameters) -> Result<Self, QueryError> {
        parameters.take_paging(|id| id.parse::<EndpointId>().is_ok()).map(Self)
    }
}

impl Query for EndpointsQuery {
    const QUERIES_WORKERS: bool = false;
    const WARNS_IF_OUTDATED: bool = true;
    type Part = ();

    fn merge(&self, (): &mut (), (): ()) {}

    fn finish(&self, node: &NodeView<'_>, cx: &Context<'_>, (): ()) -> Result<Answer, QueryError> {
        let tenant = cx.tenant_filter();
        let after: Option<RouteKey> = self.0.after.as_deref().and_then(|after| after.parse().ok());
        let cursor = |key: &&RouteKey| key.encode().to_string();
        let (total, (keys, next)) = if tenant.is_all() {
            (node.routes.len(), self.0.page(node.routes.keys_after(after.as_ref()), cursor))
        } else {
            // Sorting a tenant's endpoints is much cheaper than visiting all endpoints in order.
            let all = node.routes.entries().map(|(key, _)| key);
            let mut own: Vec<_> = all.filter(|key| tenant.includes(&key.id)).collect();
            own.sort_unstable();
            let rest = own.iter().copied().filter(|key| Some(*key) > after.as_ref());
            (own.len(), self.0.page(rest, cursor))
        };
        let endpoints = keys.into_iter().map(|key| node.endpoint_row(key).0).collect();
        Ok(Answer::json(&Endpoints { node: cx.node_name.into(), total, next, endpoints }))
    }
}

impl Query for EndpointQuery {
    const QUERIES_WORKERS: bool = false;
    const WARNS_IF_OUTDATED: bool = true;
    type Part = ();

    fn merge(&self, (): &mut (), (): ()) {}

    fn finish(&self, node: &NodeView<'_>, cx: &Context<'_>, (): ()) -> Result<Answer, QueryError> {
        let named = RouteKey::decode(self.0.clone());
        cx.require_endpoint(&named)?;
        let mut keys = [named].into_iter().chain(RouteKey::for_all_protocols(&self.0));
        let key =
            keys.find(|key| !node.routes.upstreams(key).is_empty()).ok_or(Reason::NotFound)?;
        let (row, mut places) = node.endpoint_row(&key);
        places.truncate(PLACES_MAX);
        let mut fixed_ports = Vec::new();
        for (address, id) in &node.config.fixed_ports {
            if key.protocol != Protocol::Tcp || key.id != *id {
                continue;
            }
            let mut address = *address;
            // A port can be bound to an internal address, which tenants must not learn.
            if cx.request.charged_tenant().is_some() {
                address.set_ip(Ipv4Addr::UNSPECIFIED.into());
            }
            fixed_ports.push(address.to_string());
        }
        Ok(Answer::json(&Endpoint {
            node: cx.node_name.into(),
            endpoint: row.endpoint,
            protocol: row.protocol,
            upstreams: row.upstreams,
            nodes_total: row.nodes_total,
            places,
            fixed_ports,
            sticky: row.sticky,
        }))
    }
}

/// The maximum number of nodes listed in the details of one endpoint.
const PLACES_MAX: usize = 1_000;
