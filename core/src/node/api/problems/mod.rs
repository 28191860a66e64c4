//! `/status/problems`: everything that needs an operator's attention (`spec/problems.md`).

mod access;
mod agents;
mod conditions;
mod crashes;
mod degraded;
mod drift;
mod endpoints;
mod files;
mod limits;
mod list;
mod nodes;
mod old_keys;
mod ports;
mod proxies;
mod tenants;

pub(in crate::node) use drift::Digests;
pub use files::FileStatus;

use crate::basics::prelude::*;
use crate::basics::varint::{to_u64, to_usize};
use crate::cluster::api::problems as api;
use crate::node::api::node_view::NodeView;
use crate::node::api::query::overview::{Health, Overview};
use crate::node::api::query::{Answer, Context, Parameters, Query, QueryError, WorkerView};
use crate::node::api::traffic;
use crate::node::model::status::Paging;
use list::List;
use nodes::FailedRenewal;
use serde::{Deserialize, Serialize};

/// The query for the problems of the cluster.
#[derive(Clone, Debug)]
pub(in crate::node) struct Problems {
    /// The maximum number of names in one problem.
    limit: usize,
}

/// The data that is not replicated.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::node) struct Part {
    health: BTreeMap<String, Health>,
    traffic: traffic::TrafficPart,
    replicas: access::Replicas,
    degraded: degraded::DegradedEndpoints,
    /// The nodes that cannot store their usage.
    usage_full: BTreeSet<String>,
    /// Why each node that started empty may lack the cluster's rules.
    rules_missing: BTreeMap<String, String>,
    /// The nodes on which a denylist file has no entries.
    empty_denylists: BTreeSet<String>,
    /// The failing automatic certificates, by name.
    renewals: BTreeMap<String, FailedRenewal>,
    /// The digests of each node's settings.
    digests: BTreeMap<String, Digests>,
    /// The status of each node's files.
    files: BTreeMap<String, FileStatus>,
    old_keys: old_keys::OldKeys,
    limits: limits::RecentHits,
    conditions: conditions::Conditions,
    proxies: proxies::UntrustedProxies,
    rejected_configs: files::RejectedConfigs,
}

impl Query for Problems {
    type Part = Part;

    fn gather_worker(&self, worker: &dyn WorkerView, cx: &Context<'_>) -> Part {
        let limits = limits::RecentHits::gather(worker.limit_hits(), cx);
        let proxies = proxies::UntrustedProxies::gather(worker, cx);
        let rejected_configs = files::RejectedConfigs::gather(worker, cx);
        let part = Part { limits, proxies, rejected_configs, ..Part::default() };
        if !cx.tenant_filter().is_all() {
            return part;
        }
        let health = Overview::ALL.gather_worker(worker, cx);
        let conditions = conditions::Conditions::gather_worker(worker, cx);
        let old_keys = old_keys::OldKeys::gather(worker);
        Part { health, old_keys, conditions, ..part }
    }

    fn gather_node(&self, node: &NodeView<'_>, cx: &Context<'_>, part: &mut Part) {
        part.traffic = traffic::TrafficPart::worst_endpoints(node, cx);
        part.replicas = access::Replicas::gather(node, cx);
        part.degraded = degraded::DegradedEndpoints::gather(node, cx);
        if !cx.tenant_filter().is_all() {
            return;
        }
        Overview::ALL.gather_node(node, cx, &mut part.health);
        if let Some((advertised, source)) = node.seed_route {
            let failing = part.health.values_mut().filter(|own| !own.join_failures.is_empty());
            failing.for_each(|own| {
                own.join_failures.push(nodes::describe_seed_route(advertised, source));
            });
        }
        part.conditions.gather_node(node, cx, &part.limits);
        if node.is_usage_storage_full {
            part.usage_full.insert(cx.node_name.into());
        }
        if let Some(warning) = &node.cluster.missing_rules_warning {
            part.rules_missing.insert(cx.node_name.into(), warning.clone());
        }
        if node.snapshot.file_rules.has_empty_denylist() {
            part.empty_denylists.insert(cx.node_name.into());
        }
        part.renewals =
            node.certificates().filter_map(FailedRenewal::from_row).take(RENEWALS_MAX).collect();
        part.digests.insert(cx.node_name.into(), node.config_digests.clone());
        part.files.insert(cx.node_name.into(), node.file_status.clone());
    }

    fn merge(&self, part: &mut Part, other: Part) {
        Overview::ALL.merge(&mut part.health, other.health);
        part.traffic.add(other.traffic);
        part.replicas.add(other.replicas);
        part.degraded.add(other.degraded);
        part.old_keys.add(other.old_keys);
        part.proxies.add(other.proxies);
        part.rejected_configs.add(other.rejected_configs);
        part.limits.add(other.limits);
        part.conditions.add(other.conditions);
        part.usage_full.extend(other.usage_full);
        let capacity = RENEWALS_MAX.saturating_sub(part.renewals.len());
        part.renewals.extend(other.renewals.into_iter().take(capacity));
        // A part comes from one node.
        part.rules_missing.extend(other.rules_missing.into_iter().take(1));
        part.empty_denylists.extend(other.empty_denylists.into_iter().take(1));
        part.files.extend(other.files.into_iter().take(1));
        part.digests.extend(other.digests.into_iter().take(1));
    }

    fn finish(
        &self,
        node: &NodeView<'_>,
        cx: &Context<'_>,
        part: Part,
    ) -> Result<Answer, QueryError> {
        Ok(Answer::json(&self.list(node, cx, &part)))
    }
}

impl Problems {
    /// The query behind the metrics, which count the affected resources without naming them.
    pub(in crate::node) const UNNAMED: Self = Self { limit: 0 };

    pub(crate) fn parse(_rest: &str, parameters: &mut Parameters) -> Result<Self, QueryError> {
        let limit = parameters.take_number("limit", 1..=to_u64(Paging::MOST))?;
        Ok(Self { limit: limit.map_or(NAMES_DEFAULT, to_usize) })
    }

    /// Turns the merged parts into the list.
    pub(in crate::node) fn list(
        &self,
        node: &NodeView<'_>,
        cx: &Context<'_>,
        part: &Part,
    ) -> api::Problems {
        let mut list = List::new(self.limit);
        let unix = cx.request.received_at;
        if !cx.tenant_filter().is_all() {
            return Self::add_endpoint_and_agent_problems(list, node, cx, part);
        }
        nodes::check_membership(&mut list, node, cx);
        crashes::check_crashes(&mut list, node, cx);
        part.conditions.check(&mut list);
        for (name, health) in &part.health {
            nodes::check_health(&mut list, name, health, part.files.get(name), unix);
        }
        nodes::check_missing_rules(&mut list, &part.rules_missing);
        nodes::check_denylists(&mut list, &part.empty_denylists);
        files::check_files(&mut list, &part.files);
        nodes::check_usage_storage(&mut list, &part.usage_full);
        nodes::check_renewals(&mut list, &part.renewals, unix);
        part.old_keys.check(&mut list);
        drift::check_settings(&mut list, &part.digests);
        drift::check_object_support(&mut list, node);
        tenants::check_plain_names(&mut list, node, unix);
        drift::check_versions(&mut list, node);
        ports::check_ports(&mut list, node, unix);
        Self::add_endpoint_and_agent_problems(list, node, cx, part)
    }

    /// Adds the problems of endpoints and agents, which are the only ones that a tenant sees.
    fn add_endpoint_and_agent_problems(
        mut list: List,
        node: &NodeView<'_>,
        cx: &Context<'_>,
        part: &Part,
    ) -> api::Problems {
        let lost_endpoints = endpoints::check_endpoints(&mut list, node, cx, &part.traffic);
        part.degraded.check(&mut list, node, cx, &part.traffic);
        part.limits.check(&mut list, cx.request.received_at);
        access::check_replicas(&mut list, node, &part.replicas);
        access::check_audiences(&mut list, node, cx);
        access::check_rules(&mut list, node, cx);
        access::check_login_provider(&mut list, node, cx);
        access::check_rule_names(&mut list, node, cx);
        part.proxies.check(&mut list);
        part.rejected_configs.check(&mut list);
        if let Some(history) = &node.history.map(|history| history.view(cx.tenant_filter())) {
            agents::check_refused_connections(&mut list, history, cx);
            agents::check_connected_agents(&mut list, history, cx.now);
        }
        api::Problems { lost_endpoints, problems: list.finish() }
    }
}

/// The default number of names in one problem.
const NAMES_DEFAULT: usize = 10;
/// The maximum number of failing certificates that are reported.
const RENEWALS_MAX: usize = 1_000;
