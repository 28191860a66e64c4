//! Collects the parts of a [`Query`], and merges them into its [`StatusReport`].

use crate::access::auth::TokenName;
use crate::basics::id::WorkerId;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::cluster::management::Registry;
use crate::node::api::admin::Edit;
use crate::node::api::admin::Response;
use crate::node::api::cluster_query::{ClusterQuery as _, Context, WorkerView};
use crate::node::api::node_view::NodeView;
use crate::node::api::problems::{self, Problems};
use crate::node::model::counters::{Counters, LinkState};
use crate::node::model::status::entries::{NodeEntry, TunnelEntry};
use crate::node::model::status::report::{ControlPlaneData, StatusReport, WorkerData};
use crate::node::model::status::{BuildInfo, Format, Listing, Metrics, Query, listing};
use crate::routing::{EndpointId, RouteKey, TenantFilter};

/// A query to one node, and the parts received so far.
#[derive(Clone, Debug)]
pub struct StatusQuery {
    /// The query.
    pub query: Query,
    /// The tenant to whose endpoints the query is restricted.
    pub(in crate::node) tenant: Option<String>,
    pub(in crate::node) format: Format,
    /// For a revocation that names no issuer: the issuers of the tunnels that it would close.
    pub(in crate::node) affected_issuers: Option<BTreeSet<TokenName>>,
    /// For a revocation: whether to refuse a name that the cluster does not know.
    pub(in crate::node) checks_name: bool,
    pub(crate) worker_parts: BTreeMap<WorkerId, WorkerData>,
    /// The control plane's part, and the number of worker parts to expect.
    pub(crate) control_plane_part: Option<(ControlPlaneData, u16)>,
    /// Whether the query names an endpoint outside its tenant filter.
    is_outside_tenant: bool,
    /// For the metrics: the workers' part of the list of problems.
    problems: Option<Box<problems::Part>>,
}

/// The counters that each worker last reported. They stand in for a worker that does not reply, so
/// that no counter ever decreases.
pub(crate) type WorkerCounters = BTreeMap<WorkerId, Counters>;

impl StatusQuery {
    /// Creates a query without parts.
    pub fn new(query: Query) -> Self {
        Self {
            query,
            tenant: None,
            format: Format::Prometheus,
            affected_issuers: None,
            checks_name: false,
            worker_parts: BTreeMap::new(),
            control_plane_part: None,
            is_outside_tenant: false,
            problems: None,
        }
    }

    pub(crate) fn gather_worker(&mut self, worker: &dyn WorkerView, registry: &Registry) {
        let filter = TenantFilter::parse(self.tenant.as_deref(), registry);
        self.worker_parts.extend([worker.status_part(&self.query, filter)]);
        if let (Some(issuers), Query::Revoke(revocation)) =
            (&mut self.affected_issuers, &self.query)
        {
            *issuers = worker.affected_issuers(revocation);
        }
    }

    /// Adds a worker's part of the list of problems, if the query needs that list.
    pub(in crate::node) fn gather_problems(&mut self, worker: &dyn WorkerView, cx: &Context<'_>) {
        if self.query == Query::Metrics {
            self.problems = Some(Box::new(Problems::UNNAMED.gather_worker(worker, cx)));
        }
    }

    pub(in crate::node) fn gather_node(&mut self, node: &NodeView<'_>, cx: &Context<'_>) {
        let filter = TenantFilter::parse(self.tenant.as_deref(), node.registry());
        let is_selected = |id: &EndpointId| filter.includes(&RouteKey::decode(id.clone()).id);
        self.is_outside_tenant = matches!(&self.query, Query::Endpoint(id) if !is_selected(id));
        let (mut data, workers) = node.status_part(&self.query, filter);
        if let ControlPlaneData::Metrics(_, metrics) = &mut data {
            let mut part = self.problems.take().unwrap_or_default();
            Problems::UNNAMED.gather_node(node, cx, &mut part);
            metrics.problems = Problems::UNNAMED.list(node, cx, &part).problems;
        }
        self.control_plane_part = Some((data, workers));
    }

    /// Adds another worker's part.
    pub(in crate::node) fn merge(&mut self, other: Self) {
        self.worker_parts.extend(other.worker_parts);
        if let Some(other) = other.problems {
            Problems::UNNAMED.merge(self.problems.get_or_insert_default(), *other);
        }
        if let Some((issuers, other)) = self.affected_issuers.as_mut().zip(other.affected_issuers) {
            issuers.extend(other);
        }
    }

    /// Returns the number of workers whose part is missing, once the control plane's part is there.
    pub(crate) fn missing_worker_count(&self) -> Option<u16> {
        let replied = u16::try_from(self.worker_parts.len()).unwrap_or(u16::MAX);
        self.control_plane_part.as_ref().map(|(_, workers)| workers.saturating_sub(replied))
    }

    /// Returns the change to make, if the query is a revocation.
    pub(in crate::node) fn revocation_edit(&self) -> Option<Edit> {
        let Query::Revoke(revocation) = &self.query else { return None };
        let tunnels = merge_tunnel_pages(self.worker_parts.clone(), 0, 0).total;
        let issuers = self.affected_issuers.clone().unwrap_or_default();
        let checks_name = self.checks_name;
        Some(Edit::Add { revocation: revocation.clone(), tunnels, issuers, checks_name })
    }

    /// Merges the parts into the response.
    pub(crate) fn finish(
        self,
        worker_counters: &mut WorkerCounters,
        build_info: BuildInfo,
    ) -> Response {
        if self.is_outside_tenant {
            return Response::Error(Reason::Forbidden);
        }
        let silent = self.missing_worker_count().unwrap_or(0);
        let Some((node, workers)) = self.control_plane_part else {
            return Response::Error(Reason::NodeTimeout);
        };
        let report = match (node, self.query) {
            (ControlPlaneData::Metrics(numbers, control_plane), _) => {
                let counters = sum_counters(self.worker_parts, worker_counters);
                let metrics = Metrics {
                    about: build_info,
                    tally: counters,
                    workers,
                    silent,
                    numbers: *numbers,
                };
                StatusReport::Metrics(Box::new(metrics), control_plane, self.format)
            }
            (ControlPlaneData::Nodes(mut nodes), _) => {
                count_links(&mut nodes.items, self.worker_parts);
                StatusReport::Nodes(Listing { silent, ..nodes })
            }
            (ControlPlaneData::Endpoints(endpoints), _) => StatusReport::Endpoints(endpoints),
            (ControlPlaneData::Endpoint(Some(report)), _) => StatusReport::Endpoint(report),
            (ControlPlaneData::Endpoint(None), _) => return Response::Error(Reason::NotFound),
            (ControlPlaneData::Gossip(numbers), _) => StatusReport::Gossip(numbers),
            (ControlPlaneData::Revocations(list), _) => StatusReport::Revocations(list),
            (ControlPlaneData::Tunnels(health), Query::Tunnels(paging)) => {
                let mut list = merge_tunnel_pages(self.worker_parts, paging.limit, silent);
                for tunnel in &mut list.items {
                    tunnel.health = health.get(&tunnel.id).copied().unwrap_or_default();
                }
                StatusReport::Tunnels(list)
            }
            (ControlPlaneData::Nothing, Query::Revoke(revocation)) => StatusReport::Revoked(
                revocation,
                merge_tunnel_pages(self.worker_parts, 0, silent).total,
                None,
            ),
            (ControlPlaneData::Tunnels(_) | ControlPlaneData::Nothing, _) => {
                return Response::Error(Reason::Internal);
            }
        };
        Response::Report(Box::new(report))
    }
}

/// Updates `worker_counters` with the workers' counters, and returns their sum.
fn sum_counters(
    parts: BTreeMap<WorkerId, WorkerData>,
    worker_counters: &mut WorkerCounters,
) -> Counters {
    for (worker, part) in parts {
        if let WorkerData::Counters(counters) = part {
            worker_counters.insert(worker, *counters);
        }
    }
    let mut sum = Counters::default();
    for part in worker_counters.values() {
        sum.add(part);
    }
    sum
}

/// Sums the link states of all workers for each node.
fn count_links(nodes: &mut [NodeEntry], parts: BTreeMap<WorkerId, WorkerData>) {
    let mut counts = BTreeMap::new();
    for part in parts.into_values() {
        let WorkerData::Links(links) = part else { continue };
        for (instance, state) in links {
            let [up, dialing, avoided] = counts.entry(instance).or_insert([0_u16; 3]);
            let count = match state {
                LinkState::Up => up,
                LinkState::Dialing => dialing,
                LinkState::Avoided => avoided,
            };
            *count = count.saturating_add(1);
        }
    }
    for node in nodes {
        node.link_counts = counts.get(&node.instance).copied().unwrap_or_default();
    }
}

/// Merges the tunnels of all workers into one page.
fn merge_tunnel_pages(
    parts: BTreeMap<WorkerId, WorkerData>,
    limit: usize,
    silent: u16,
) -> Listing<TunnelEntry> {
    let mut all = Vec::new();
    let mut total = 0;
    for part in parts.into_values() {
        if let WorkerData::Tunnels(rows, count) = part {
            all.extend(rows);
            total += count;
        }
    }
    all.sort_unstable_by(|a, b| (&a.endpoint, a.id).cmp(&(&b.endpoint, b.id)));
    let cursor =
        |row: &TunnelEntry| format!("{}:{}:{}", row.endpoint.encode(), row.id.0.0, row.id.1);
    Listing { silent, ..listing(total, all.into_iter(), limit, cursor) }
}
