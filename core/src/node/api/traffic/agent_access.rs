//! Collects from all nodes the restrictions that agents enforce themselves (`spec/admin.md`).

use super::part::{MERGED_MAX, part_endpoint_limit};
use crate::basics::prelude::*;
use crate::node::api::node_view::NodeView;
use crate::protocols::protection::Restriction;
use crate::routing::{RouteKey, Target};
use serde::{Deserialize, Serialize};

/// The restrictions that all agents of a group have, and that any has, as bits of ACCESS frames.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(in crate::node) struct AgentRestrictions {
    all: u16,
    any: u16,
}

impl AgentRestrictions {
    pub(in crate::node) const fn of_agent(bits: u16) -> Self {
        Self { all: bits, any: bits }
    }

    pub(in crate::node) const fn merge(self, other: Self) -> Self {
        Self { all: self.all & other.all, any: self.any | other.any }
    }

    pub(in crate::node) const fn all_have(self, restriction: Restriction) -> bool {
        self.all & restriction.bit() != 0
    }

    pub(in crate::node) const fn any_has(self, restriction: Restriction) -> bool {
        self.any & restriction.bit() != 0
    }
}

/// The restrictions of the agents at one node, or at several. Nodes are named by instance ID.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::node) struct AgentAccess {
    /// The restrictions by encoded routing key, and then by node.
    endpoints: BTreeMap<String, Vec<(u64, AgentRestrictions)>>,
    /// The nodes that have listed every endpoint with a restricted agent.
    complete_nodes: BTreeSet<u64>,
}

impl AgentAccess {
    pub(in crate::node) fn gather(
        node: &NodeView<'_>,
        is_wanted: impl Fn(&RouteKey) -> bool,
    ) -> Self {
        let keys = node.access().agents.declared_keys();
        Self::gather_keys(node, keys.filter(|key| is_wanted(key)))
    }

    /// Collects the restrictions of this node's agents for `keys`, and visits no other endpoint.
    pub(in crate::node) fn gather_keys<'k>(
        node: &NodeView<'_>,
        keys: impl Iterator<Item = &'k RouteKey>,
    ) -> Self {
        let instance = node.config.instance_id.0;
        let mut access = Self::default();
        for key in keys {
            let Some(agents) = node.access().local_agent_restrictions(key) else { continue };
            if access.endpoints.len() >= part_endpoint_limit(node) {
                return access;
            }
            access.endpoints.insert(key.encode().as_str().into(), vec![(instance, agents)]);
        }
        access.complete_nodes.insert(instance);
        access
    }

    /// Adds the part of one other node.
    pub(in crate::node) fn add(&mut self, other: Self) {
        if self.endpoints.len() + other.endpoints.len() > MERGED_MAX {
            return;
        }
        self.complete_nodes.extend(other.complete_nodes.into_iter().take(1));
        for (key, nodes) in other.endpoints {
            self.endpoints.entry(key).or_default().extend(nodes.into_iter().take(1));
        }
    }

    /// Returns the restrictions of an endpoint's agents. Unknown agents count as unrestricted.
    pub(in crate::node) fn of(&self, node: &NodeView<'_>, key: &RouteKey) -> AgentRestrictions {
        let agents = self.by_upstream(node, key).map(Option::unwrap_or_default);
        agents.reduce(AgentRestrictions::merge).unwrap_or_default()
    }

    /// Iterates over the endpoints whose known agents differ in one of the `kinds` of restriction.
    pub(in crate::node) fn differing(
        &self,
        node: &NodeView<'_>,
        kinds: &[Restriction],
    ) -> impl Iterator<Item = RouteKey> {
        self.endpoints.keys().filter_map(move |encoded| {
            let key = encoded.parse().ok()?;
            let agents = self.by_upstream(node, &key).flatten().reduce(AgentRestrictions::merge)?;
            kinds.iter().any(|kind| agents.any_has(*kind) && !agents.all_have(*kind)).then_some(key)
        })
    }

    /// Yields `None` for an upstream whose node has not reported its agents.
    fn by_upstream(
        &self,
        node: &NodeView<'_>,
        key: &RouteKey,
    ) -> impl Iterator<Item = Option<AgentRestrictions>> {
        let reports = self.endpoints.get(key.encode().as_str());
        node.routes.upstreams(key).iter().map(move |upstream| {
            let instance = match upstream.place {
                Target::Node(instance) => instance.0,
                Target::Tunnel { .. } => node.config.instance_id.0,
            };
            match reports.into_iter().flatten().find(|(reporter, _)| *reporter == instance) {
                Some((_, agents)) => Some(*agents),
                None => self.complete_nodes.contains(&instance).then(AgentRestrictions::default),
            }
        })
    }
}
