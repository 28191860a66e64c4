//! `/status/traffic/endpoints`: searches, sorts and pages the endpoints with their traffic.

use super::json::Writer;
use super::part::{RankedEndpoint, Ranking, TrafficPart, part_endpoint_limit};
use super::{compare_by_name, parse_choice, parse_window, sorted_page};
use crate::basics::prelude::*;
use crate::cluster::api::traffic as api;
use crate::node::api::node_view::NodeView;
use crate::node::api::query::{Answer, Context, Parameters, Query, QueryError};
use crate::proxy::traffic::{SortKey, State};
use crate::routing::{RouteKey, Search};
use core::cmp::Ordering;

/// The query for one page of endpoints.
#[derive(Clone, Debug)]
pub(in crate::node) struct ListQuery {
    window_steps: u64,
    search: Search,
    states: Option<&'static [State]>,
    /// The order of the list, or `None` to sort by name.
    sort_key: Option<SortKey>,
    ascending: bool,
    offset: usize,
    limit: usize,
}

impl ListQuery {
    pub(crate) fn parse(_rest: &str, parameters: &mut Parameters) -> Result<Self, QueryError> {
        let states: [(&str, &[State]); 7] = [
            ("idle", &[State::Idle]),
            ("ok", &[State::Ok]),
            ("slow", &[State::Slow]),
            ("unhealthy", &[State::Unhealthy]),
            ("failing", &[State::Failing]),
            ("offline", &[State::Offline, State::Stopped]),
            ("attention", &[State::Slow, State::Unhealthy, State::Failing, State::Offline]),
        ];
        let ranks = [
            ("name", None),
            ("state", Some(SortKey::State)),
            ("requests", Some(SortKey::Requests)),
            ("errors", Some(SortKey::Errors)),
            ("latency", Some(SortKey::Latency)),
            ("bytes", Some(SortKey::Bytes)),
        ];
        let sort_key = parse_choice(parameters, "sort", &ranks)?.flatten();
        let ascending = parse_choice(parameters, "order", &[("asc", true), ("desc", false)])?;
        Ok(Self {
            window_steps: parse_window(parameters)?,
            search: parameters.take("search").as_deref().map(Search::from).unwrap_or_default(),
            states: parse_choice(parameters, "state", &states)?,
            sort_key,
            ascending: ascending.unwrap_or(sort_key.is_none()),
            offset: parameters.take_parsed("offset")?.unwrap_or(0),
            limit: parameters.take_limit()?,
        })
    }

    /// Returns whether the routing table alone determines the page.
    const fn ignores_traffic(&self) -> bool {
        self.sort_key.is_none() && self.states.is_none()
    }

    fn compare_names(&self, one: &RouteKey, other: &RouteKey) -> Ordering {
        if self.ascending { compare_by_name(one, other) } else { compare_by_name(other, one) }
    }
}

impl Query for ListQuery {
    type Part = TrafficPart;

    fn gather_node(&self, node: &NodeView<'_>, cx: &Context<'_>, part: &mut TrafficPart) {
        let search = node.search_hosts(&self.search);
        let is_listed = |key: &RouteKey| {
            cx.tenant_filter().includes(&key.id) && search.matches_endpoint(&key.id)
        };
        part.add_node_details(node, is_listed);
        let wants_problems =
            self.states.is_some_and(|all| all.iter().any(|state| *state > State::Ok));
        let (rank, ascending) = match self.sort_key {
            Some(rank) if !wants_problems => (rank, self.ascending),
            Some(_) | None => (SortKey::State, !wants_problems),
        };
        let mut candidates = part.candidates(node, cx, (self.window_steps, &search), rank);
        if !(part.truncated && self.ignores_traffic()) {
            let count = part_endpoint_limit(node);
            return part.include_top(
                node,
                cx,
                self.window_steps,
                &mut candidates,
                count,
                ascending,
            );
        }
        // All nodes have nearly the same routes, so each can tell which endpoints are on the page.
        let all = node.routes.entries().map(|(endpoint, _)| endpoint);
        let mut all: Vec<_> = all.filter(|key| is_listed(key)).collect();
        let offset = self.offset.saturating_sub(MARGIN);
        let limit = self.limit + 2 * MARGIN;
        for endpoint in
            sorted_page(&mut all, offset, limit, |one, other| self.compare_names(one, other))
        {
            part.include_endpoint(node, cx, self.window_steps, endpoint);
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
        // If nodes have left out endpoints, an endpoint without a report may not be idle.
        let is_certain = |one: &RankedEndpoint<'_>| match (part.truncated, self.ignores_traffic()) {
            (false, _) => true,
            (true, true) => !one.state.is_offline(),
            (true, false) => one.state != State::Idle,
        };
        let is_wanted =
            |one: &RankedEndpoint<'_>| self.states.is_none_or(|all| all.contains(&one.state));
        let search = node.search_hosts(&self.search);
        let all = ranking.endpoints(node.routes, cx.tenant_filter(), &search);
        let mut all: Vec<_> = all.filter(is_certain).filter(is_wanted).collect();
        let total = all.len();
        let listed =
            sorted_page(&mut all, self.offset, self.limit, |one, other| match self.sort_key {
                Some(rank) => one.compare(other, rank, self.ascending),
                None => self.compare_names(one.endpoint, other.endpoint),
            });
        Ok(Answer::json(&api::List {
            window_seconds: writer.window_seconds(),
            approximate: part.truncated && !self.ignores_traffic(),
            total,
            offset: self.offset,
            next: Some(self.offset.saturating_add(self.limit)).filter(|next| *next < total),
            endpoints: listed.iter().map(|one| writer.row(one.endpoint)).collect(),
        }))
    }
}

/// How many endpoints before and after a page a node also reports, in case its routes differ from
/// those of the merging node.
const MARGIN: usize = 100;
