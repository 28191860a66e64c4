//! `/status/traffic`: the traffic of the whole cluster, and the endpoints that stand out.

use super::json::{Writer, millis};
use super::part::{RankedEndpoint, Ranking, TrafficPart, part_endpoint_limit};
use super::{parse_window, sorted_page};
use crate::basics::prelude::*;
use crate::basics::varint::to_usize;
use crate::cluster::api::traffic as api;
use crate::node::api::node_view::NodeView;
use crate::node::api::query::{Answer, Context, Parameters, Query, QueryError};
use crate::proxy::traffic::{SortKey, State};
use crate::routing::Search;

/// The query for the cluster's traffic.
#[derive(Clone, Debug)]
pub(in crate::node) struct SummaryQuery {
    window_steps: u64,
    /// The maximum length of each list.
    limit: usize,
}

impl SummaryQuery {
    pub(crate) fn parse(_rest: &str, parameters: &mut Parameters) -> Result<Self, QueryError> {
        let limit = to_usize(parameters.take_number("limit", 1..=50)?.unwrap_or(10));
        Ok(Self { window_steps: parse_window(parameters)?, limit })
    }
}

impl Query for SummaryQuery {
    type Part = TrafficPart;

    fn gather_node(&self, node: &NodeView<'_>, cx: &Context<'_>, part: &mut TrafficPart) {
        let store = node.traffic;
        let window = self.window_steps;
        part.add_node_details(node, |key| cx.tenant_filter().includes(&key.id));
        (part.total, part.series) = store.total(cx.tenant_filter(), cx.now, window);
        if cx.tenant_filter().is_all() {
            part.unknown_requests = store.unknown_requests(cx.now, window);
        }
        let ranks = [SortKey::State, SortKey::Requests, SortKey::Latency, SortKey::Errors];
        for rank in ranks {
            let mut candidates = part.candidates(node, cx, (window, &Search::default()), rank);
            let count = part_endpoint_limit(node) / if part.truncated { ranks.len() } else { 1 };
            part.include_top(node, cx, window, &mut candidates, count, false);
            if !part.truncated {
                break;
            }
        }
    }

    fn merge(&self, part: &mut TrafficPart, other: TrafficPart) {
        part.add(other);
    }

    fn finish(
        &self,
        node: &NodeView<'_>,
        cx: &Context<'_>,
        part: TrafficPart,
    ) -> Result<Answer, QueryError> {
        let writer = Writer::new(node, cx, self.window_steps, &part);
        let ranking = Ranking::new(&part, node);
        let search = Search::default();
        let all = ranking.endpoints(node.routes, cx.tenant_filter(), &search);
        let notable: Vec<RankedEndpoint<'_>> = all.filter(|one| one.state != State::Idle).collect();
        let count = |state| notable.iter().filter(|one| one.state == state).count();
        let offline = count(State::Offline) + count(State::Stopped);
        let endpoints = node.count_endpoints(cx.tenant_filter()) + offline;
        let quiet = endpoints.saturating_sub(notable.len());
        // The active endpoints that no node has reported are those with the fewest problems.
        let unreported = to_usize(part.active).saturating_sub(part.endpoints.len());
        let unreported = if part.truncated { unreported.min(quiet) } else { 0 };
        let mut states = BTreeMap::new();
        states.extend(State::ALL.iter().map(|&one| (one.name().into(), count(one))));
        states.insert(State::Offline.name().into(), offline);
        states.insert(State::Ok.name().into(), count(State::Ok) + unreported);
        states.insert(State::Idle.name().into(), quiet - unreported);
        let top = |rank, is_listed: &dyn Fn(&RankedEndpoint<'_>) -> bool| {
            let mut listed: Vec<_> = notable.iter().filter(|one| is_listed(one)).collect();
            let top = sorted_page(&mut listed, 0, self.limit, |one, other| {
                one.compare(other, rank, false)
            });
            top.iter().map(|one| writer.row(one.endpoint)).collect()
        };
        Ok(Answer::json(&api::Summary {
            window_seconds: writer.window_seconds(),
            slow_ms: millis(part.slow),
            approximate: part.truncated,
            endpoints,
            states,
            traffic: writer.traffic(&part.total),
            unknown_requests: part.unknown_requests,
            attention: top(SortKey::State, &|one| one.state > State::Ok),
            busiest: top(SortKey::Requests, &|one| one.has_traffic()),
            slowest: top(SortKey::Latency, &|one| one.value(SortKey::Latency).is_some()),
            failing: top(SortKey::Errors, &|one| one.value(SortKey::Errors) > Some(0)),
            series: writer.series(),
        }))
    }
}
