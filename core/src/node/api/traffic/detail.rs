//! `/status/traffic/endpoints/<id>`: the traffic and time series of one endpoint.

use super::json::Writer;
use super::part::TrafficPart;
use super::{parse_choice, parse_window};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::cluster::api::traffic as api;
use crate::node::api::node_view::NodeView;
use crate::node::api::query::{Answer, Context, Parameters, Query, QueryError};
use crate::proxy::traffic::STEPS;
use crate::routing::{EndpointId, Protocol, RouteKey};
use serde::Serialize;

/// The query for one endpoint.
#[derive(Clone, Debug)]
pub(in crate::node) struct DetailQuery {
    window_steps: u64,
    /// The routing key that the request names.
    key: RouteKey,
    /// The keys of the TCP and UDP endpoints with the same ID, if the request names no protocol.
    fallback_keys: Vec<RouteKey>,
}

/// The parts for a query's key and for its fallbacks.
#[derive(Clone, Default, Debug, Serialize, serde::Deserialize)]
pub(in crate::node) struct Parts(
    TrafficPart,
    TrafficPart,
    #[serde(default, skip_serializing_if = "is_unused")] TrafficPart,
);

fn is_unused(part: &TrafficPart) -> bool {
    part.series.is_empty()
}

impl DetailQuery {
    pub(crate) fn parse(rest: &str, parameters: &mut Parameters) -> Result<Self, QueryError> {
        let id = rest.parse().ok().filter(EndpointId::is_public).ok_or(Reason::InvalidEndpoint)?;
        let protocol = parse_choice(
            parameters,
            "protocol",
            &Protocol::ALL.map(|protocol| (protocol.name(), protocol)),
        )?;
        let others = [Protocol::Tcp, Protocol::Udp].into_iter().filter(|_| protocol.is_none());
        let fallback = others.flat_map(|protocol| RouteKey::new(protocol, id.clone())).collect();
        let key = RouteKey::new(protocol.unwrap_or(Protocol::Http), id)?;
        Ok(Self { window_steps: parse_window(parameters)?, key, fallback_keys: fallback })
    }
}

impl Query for DetailQuery {
    type Part = Parts;

    fn gather_node(
        &self,
        node: &NodeView<'_>,
        cx: &Context<'_>,
        Parts(first, second, third): &mut Parts,
    ) {
        if !cx.tenant_filter().includes(&self.key.id) {
            return;
        }
        for (key, part) in
            [&self.key].into_iter().chain(&self.fallback_keys).zip([first, second, third])
        {
            part.add_node_details(node, |other| other == key);
            part.include_endpoint(node, cx, self.window_steps, key);
            part.series = node.traffic.series(key, cx.now);
        }
    }

    fn merge(&self, parts: &mut Parts, other: Parts) {
        parts.0.add(other.0);
        parts.1.add(other.1);
        parts.2.add(other.2);
    }

    fn finish(
        &self,
        node: &NodeView<'_>,
        cx: &Context<'_>,
        all: Parts,
    ) -> Result<Answer, QueryError> {
        cx.require_endpoint(&self.key)?;
        let mut choices =
            [&self.key].into_iter().chain(&self.fallback_keys).zip([&all.0, &all.1, &all.2]);
        let online = choices.clone().find(|(key, _)| !node.routes.upstreams(key).is_empty());
        let found = online.or_else(|| choices.find(|(_, part)| !part.series.is_empty()));
        let Some((key, part)) = found else {
            let name = self.key.id.as_str();
            let minutes = STEPS * crate::proxy::traffic::STEP_SECONDS / 60;
            let message = format!(
                "endpoint {name} has no agent, and no traffic in the last {minutes} minutes"
            );
            return Err(QueryError::new(Reason::NotFound, message));
        };
        let writer = Writer::new(node, cx, self.window_steps, part);
        let row = writer.row(key);
        let series = writer.series();
        Ok(Answer::json(&api::Detail { window_seconds: writer.window_seconds(), row, series }))
    }
}
