//! A node's part of a traffic query, and the ranking of the merged parts.

use super::{AgentAccess, WINDOW_DEFAULT_SECONDS, compare_by_name, sorted_page};
use crate::basics::prelude::*;
use crate::basics::varint::{to_u64, to_usize};
use crate::node::api::audience::strictness;
use crate::node::api::node_view::NodeView;
use crate::node::api::query::Context;
use crate::protocols::protection::Restriction;
use crate::proxy::traffic::{Activity, Diagnosis, STEP_SECONDS, SortKey, SparseCounts, State};
use crate::routing::{RouteKey, Routes, Search, TenantFilter, Upstream};
use core::cmp::Ordering;
use serde::{Deserialize, Serialize};

/// The traffic at one node, or the sum for several.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::node) struct TrafficPart {
    /// The traffic by encoded routing key.
    pub(super) endpoints: BTreeMap<String, Activity>,
    /// Whether a node has left out endpoints with traffic.
    pub(super) truncated: bool,
    /// The largest number of active endpoints at any one node.
    pub(super) active: u64,
    pub(super) total: Activity,
    pub(super) unknown_requests: u64,
    /// The steps of a time series, by how many steps ago they were.
    pub(super) series: BTreeMap<u8, SparseCounts>,
    /// The latency from which a request is slow.
    pub(super) slow: Duration,
    /// The encoded routing keys for which a node has agents both with and without credentials.
    pub(super) partly_open: BTreeSet<String>,
    pub(super) agents: AgentAccess,
    /// The restrictions of the most open node for each encoded routing key, as the bits of an ACCESS
    /// frame. Nodes can differ in their endpoints files.
    pub(super) widest: BTreeMap<String, u16>,
}

/// An endpoint with the values by which it can be ranked.
#[derive(Clone, Copy)]
pub(super) struct RankedEndpoint<'a> {
    pub(super) endpoint: &'a RouteKey,
    pub(super) state: State,
    /// `None` if no node has reported any traffic.
    values: Option<&'a RankingValues>,
}

/// The values of the endpoints that have traffic.
pub(super) struct Ranking(BTreeMap<RouteKey, RankingValues>);

struct RankingValues {
    state: State,
    requests: u64,
    errors: u64,
    latency: Option<u64>,
    bytes: u64,
}

impl TrafficPart {
    /// Adds what a node contributes to the rows of endpoints apart from its traffic.
    pub(super) fn add_node_details(
        &mut self,
        node: &NodeView<'_>,
        is_wanted: impl Fn(&RouteKey) -> bool,
    ) {
        self.slow = node.config.slow_request;
        self.agents = AgentAccess::gather(node, &is_wanted);
        let keys = node
            .access()
            .partly_protected_endpoints()
            .filter(|key| is_wanted(key))
            .take(part_endpoint_limit(node));
        self.partly_open = keys.map(|key| key.encode().as_str().into()).collect();
        if node.cluster.size() > 1 {
            let keys = node.routes.entries().map(|(key, _)| key).filter(|key| is_wanted(key));
            let entry = |key: &RouteKey| {
                (key.encode().as_str().into(), Restriction::to_bits(&own_restrictions(node, key)))
            };
            self.widest = keys.take(part_endpoint_limit(node)).map(entry).collect();
        }
    }

    /// Returns the server's restrictions for an endpoint, on the node that has the fewest.
    pub(super) fn server_restrictions(
        &self,
        node: &NodeView<'_>,
        key: &RouteKey,
    ) -> Vec<Restriction> {
        let others = self.widest.get(key.encode().as_str());
        let others = others.map(|bits| Restriction::from_bits(*bits).collect());
        let own = own_restrictions(node, key);
        others.filter(|others: &Vec<_>| strictness(others) < strictness(&own)).unwrap_or(own)
    }

    /// Returns a node's recent traffic for the endpoints that are most likely to have a problem.
    pub(in crate::node) fn worst_endpoints(node: &NodeView<'_>, cx: &Context<'_>) -> Self {
        let window = WINDOW_DEFAULT_SECONDS / STEP_SECONDS;
        let mut part = Self { slow: node.config.slow_request, ..Self::default() };
        let all =
            part.candidates(node, cx, (window, &Search::default()), SortKey::State).into_iter();
        // Requests for endpoints that have shut down must not displace those for online endpoints.
        let (offline, online): (Vec<_>, Vec<_>) =
            all.partition(|(_, key)| node.routes.upstreams(key).is_empty());
        for mut candidates in [online, offline] {
            part.include_top(
                node,
                cx,
                window,
                &mut candidates,
                part_endpoint_limit(node) / 2,
                false,
            );
        }
        part
    }

    /// Calls `report` with the routing key of each endpoint that is offline or needs attention.
    pub(in crate::node) fn diagnose(
        &self,
        node: &NodeView<'_>,
        cx: &Context<'_>,
        mut report: impl FnMut(&RouteKey, State, &Activity, Diagnosis),
    ) {
        let ranking = Ranking::new(self, node);
        let none = Activity::default();
        let search = Search::default();
        let all = ranking.endpoints(node.routes, cx.tenant_filter(), &search);
        for one in all.filter(|one| one.state > State::Ok || one.state == State::Stopped) {
            let activity = self.endpoints.get(one.endpoint.encode().as_str()).unwrap_or(&none);
            if let Some(diagnosis) = activity.diagnose(one.state, self.slow) {
                report(one.endpoint, one.state, activity, diagnosis);
            }
        }
    }

    /// Adds a node's traffic for one endpoint, if it has any.
    pub(super) fn include_endpoint(
        &mut self,
        node: &NodeView<'_>,
        cx: &Context<'_>,
        window: u64,
        key: &RouteKey,
    ) {
        let encoded = key.encode();
        if !self.endpoints.contains_key(encoded.as_str()) {
            let mut activity = node.traffic.activity(key, cx.now, window);
            activity.is_cut_off = node.is_cut_off_from(key);
            // Failures from before the agent left do not show that clients still need the endpoint.
            if node.routes.upstreams(key).is_empty() && node.traffic.is_unused_since_offline(key) {
                activity.ignore_missing_upstream();
            }
            if !activity.is_empty() {
                self.endpoints.insert(encoded.as_str().into(), activity);
            }
        }
    }

    /// Returns a node's active endpoints that match `search`, with estimates of their `rank`.
    pub(super) fn candidates<'a>(
        &mut self,
        node: &NodeView<'a>,
        cx: &Context<'_>,
        (window, search): (u64, &Search),
        rank: SortKey,
    ) -> Vec<(u64, &'a RouteKey)> {
        let active = node.traffic.active_endpoints(cx.tenant_filter(), cx.now, window, rank);
        let found: Vec<_> = active
            .filter(|(_, key)| search.matches_endpoint(&key.id) && !node.is_doctor_test(key))
            .collect();
        self.active = to_u64(found.len());
        self.truncated = found.len() > part_endpoint_limit(node);
        found
    }

    /// Adds the `count` candidates with the highest estimates, or the lowest if `ascending`.
    pub(super) fn include_top(
        &mut self,
        node: &NodeView<'_>,
        cx: &Context<'_>,
        window: u64,
        candidates: &mut [(u64, &RouteKey)],
        count: usize,
        ascending: bool,
    ) {
        let order = |one: &(u64, &RouteKey), other: &(u64, &RouteKey)| {
            let by_value = if ascending { one.0.cmp(&other.0) } else { other.0.cmp(&one.0) };
            // All nodes must break ties alike, so that they report the same endpoints.
            by_value.then_with(|| one.1.cmp(other.1))
        };
        for (_, endpoint) in sorted_page(candidates, 0, count, order) {
            self.include_endpoint(node, cx, window, endpoint);
        }
    }

    pub(in crate::node) fn add(&mut self, other: Self) {
        for (endpoint, activity) in other.endpoints {
            if self.endpoints.len() < MERGED_MAX || self.endpoints.contains_key(&endpoint) {
                self.endpoints.entry(endpoint).or_default().add(activity);
            } else {
                self.truncated = true;
            }
        }
        for (age, counts) in other.series {
            self.series.entry(age).or_default().add(&counts);
        }
        let capacity = MERGED_MAX.saturating_sub(self.partly_open.len());
        self.partly_open.extend(other.partly_open.into_iter().take(capacity));
        self.agents.add(other.agents);
        for (key, bits) in other.widest {
            if self.widest.len() < MERGED_MAX || self.widest.contains_key(&key) {
                let rank =
                    |bits: &u16| strictness(&Restriction::from_bits(*bits).collect::<Vec<_>>());
                let known = self.widest.entry(key).or_insert(bits);
                *known = core::cmp::min_by_key(*known, bits, rank);
            }
        }
        self.truncated |= other.truncated;
        self.active = self.active.max(other.active);
        self.total.add(other.total);
        self.unknown_requests = self.unknown_requests.saturating_add(other.unknown_requests);
        self.slow = self.slow.max(other.slow);
    }
}

impl Ranking {
    pub(super) fn new(part: &TrafficPart, node: &NodeView<'_>) -> Self {
        let values = |(endpoint, activity): (&String, &Activity)| {
            let endpoint: RouteKey = endpoint.parse().ok()?;
            let counts = activity.counts.counts();
            let values = RankingValues {
                state: endpoint_state(node, &endpoint, activity),
                requests: counts.requests(),
                errors: counts.errors(),
                latency: counts.percentile(95),
                bytes: counts.bytes().0.saturating_add(counts.bytes().1),
            };
            Some((endpoint, values))
        };
        Self(part.endpoints.iter().filter_map(values).collect())
    }

    /// Iterates over the endpoints that have an upstream or traffic, and that match `search`.
    pub(super) fn endpoints<'a>(
        &'a self,
        routes: &'a Routes,
        tenant: TenantFilter<'a>,
        search: &'a Search,
    ) -> impl Iterator<Item = RankedEndpoint<'a>> {
        let is_wanted =
            move |key: &RouteKey| tenant.includes(&key.id) && search.matches_endpoint(&key.id);
        let quiet = routes.entries().filter(move |(key, _)| is_wanted(key));
        let quiet =
            quiet.filter(|(key, _)| !self.0.contains_key(*key)).map(|(endpoint, targets)| {
                let (upstreams, available) = count_upstreams(routes, endpoint, targets);
                let state = Activity::default().state(upstreams, available);
                RankedEndpoint { endpoint, state, values: None }
            });
        let active = self.0.iter().filter(move |(key, _)| is_wanted(key));
        let active = active.map(|(endpoint, one)| RankedEndpoint {
            endpoint,
            state: one.state,
            values: Some(one),
        });
        quiet.chain(active)
    }
}

impl RankedEndpoint<'_> {
    pub(super) const fn has_traffic(&self) -> bool {
        self.values.is_some()
    }

    pub(super) fn value(&self, rank: SortKey) -> Option<u64> {
        match rank {
            SortKey::State => State::ALL.iter().position(|state| *state == self.state).map(to_u64),
            SortKey::Requests => self.values.map(|values| values.requests),
            SortKey::Errors => self.values.map(|values| values.errors),
            SortKey::Latency => self.values?.latency,
            SortKey::Bytes => self.values.map(|values| values.bytes),
        }
    }

    /// Orders endpoints by `rank` and then by name. Those without a value come last.
    pub(super) fn compare(&self, other: &Self, rank: SortKey, ascending: bool) -> Ordering {
        let by_value = match (self.value(rank), other.value(rank)) {
            (Some(one), Some(other)) if ascending => one.cmp(&other),
            (one, other) => other.cmp(&one),
        };
        by_value.then_with(|| compare_by_name(self.endpoint, other.endpoint))
    }
}

/// Returns the state of an endpoint, from its traffic, its routes and its history.
pub(super) fn endpoint_state(node: &NodeView<'_>, key: &RouteKey, activity: &Activity) -> State {
    let routes = node.routes;
    let (upstreams, available) = count_upstreams(routes, key, routes.upstreams(key));
    let history =
        node.history.filter(|_| upstreams == 0).map(|history| history.view(TenantFilter::ALL));
    let Some(history) = history.filter(|history| history.has_stopped_cleanly(&key.id)) else {
        return activity.state(upstreams, available);
    };
    // The reason for a close arrives after the removal of the route. Until then, a shutdown is only
    // assumed, which must not hide the errors of an agent that was lost.
    let was_failing = activity.state(1, 1) == State::Failing && !activity.lacks_upstream();
    if was_failing && history.has_open_tunnel(&key.id) { State::Failing } else { State::Stopped }
}

/// Returns the number of an endpoint's upstreams, and of those that are available.
pub(super) fn count_upstreams(routes: &Routes, key: &RouteKey, all: &[Upstream]) -> (u64, u64) {
    let route = routes.route(key);
    let total = all.iter().map(|one| u64::from(one.weight)).sum();
    (total, all.iter().map(|one| u64::from(route.available_tunnels(*one))).sum())
}

fn own_restrictions(node: &NodeView<'_>, key: &RouteKey) -> Vec<Restriction> {
    let access = node.access();
    access.restrictions(key, access.agents_of(key.id.as_str(), key.protocol))
}

/// Returns the maximum number of endpoints in a node's part. It limits the time that the merging
/// node spends, however many endpoints and nodes there are.
pub(super) fn part_endpoint_limit(node: &NodeView<'_>) -> usize {
    to_usize((to_u64(MERGED_MAX) / node.cluster.size()).clamp(200, 2_000))
}

/// The maximum number of endpoints in the merged parts.
pub(super) const MERGED_MAX: usize = 20_000;
