//! Keeps agents out of the routes while a better protected agent serves their endpoint,
//! and reports to agents who can reach them (`spec/precedence.md`).

use super::ControlPlane;
use super::generated_names::GeneratedNames;
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::node::api::node_view::{AgentProtection, EffectiveAccess};
use crate::node::message::{AgentDeclaration, ToWorker};
use crate::node::model::directory_entry::{DirectoryEntry, NameClaim};
use crate::protocols::protection::{AccessReport, Protection, REPORTED_NODES_MAX};
use crate::routing::{EndpointId, RouteChange, RouteKey, Routes, ShortKey, Target};

/// The protection of the cluster's agents, and the targets that are on standby as a result.
#[derive(Default, Debug)]
pub(super) struct Precedence {
    /// The local tunnels whose agents have stated anything, each with its latest report.
    tunnels: BTreeMap<Target, (AgentDeclaration, Option<AccessReport>)>,
    /// The routing keys for which `tunnels` has an upstream.
    declared_keys: BTreeSet<RouteKey>,
    /// The directory entries of the other nodes.
    peer_protection: BTreeMap<(ShortKey, InstanceId), Protection>,
    /// The long routing keys that have targets, by the digests that replace them in entries.
    long_keys: BTreeMap<ShortKey, RouteKey>,
    /// This node's directory entries.
    advertised_protection: BTreeMap<RouteKey, Protection>,
    standby: BTreeMap<RouteKey, BTreeMap<Target, RouteRole>>,
    /// The local tunnels that stay on standby until they close.
    displaced: BTreeSet<Target>,
    generated_names: GeneratedNames,
}

/// The role of a target in the routes.
#[derive(Clone, Copy, Debug)]
enum RouteRole {
    /// An upstream with this weight.
    Upstream(u32),
    /// A shortcut that bypasses this node.
    Shortcut(InstanceId),
}

impl Precedence {
    pub(super) fn record_declaration(&mut self, target: Target, declaration: AgentDeclaration) {
        self.tunnels.insert(target, (declaration, None));
    }

    /// Records the restrictions that the agent of a tunnel has reported, as the bits of its frame.
    pub(super) fn record_restrictions(&mut self, target: Target, restrictions: u16) {
        if let Some((agent, _)) = self.tunnels.get_mut(&target) {
            agent.restrictions = restrictions;
        }
    }

    pub(super) fn is_standby(&self, key: &RouteKey, target: Target) -> bool {
        self.standby.get(key).is_some_and(|all| all.contains_key(&target))
    }

    fn end_standby(&mut self, key: &RouteKey, target: Target) {
        if let Some(all) = self.standby.get_mut(key) {
            all.remove(&target);
            if all.is_empty() {
                self.standby.remove(key);
            }
        }
    }

    fn remove_tunnel(&mut self, target: Target) {
        self.tunnels.remove(&target);
        self.displaced.remove(&target);
    }

    fn machine(&self, target: Target) -> Option<u64> {
        self.tunnels.get(&target)?.0.sharing.machine
    }

    /// Returns whether a tunnel has a generated name that another machine holds.
    fn is_name_in_use(&self, key: &RouteKey, target: Target) -> bool {
        self.machine(target).is_some_and(|machine| !self.generated_names.is_holder(key, machine))
    }

    /// Decides whether a target is on standby, given the `best` protection of its endpoint.
    fn decide_standby(&mut self, key: &RouteKey, target: Target, best: Protection) -> bool {
        if self.is_name_in_use(key, target) {
            // This is no deliberate fallback: an agent that starts with its name in use exits.
            if let Some((agent, _)) = self.tunnels.get(&target)
                && agent.sharing.is_displacement_final
                && agent.protection.yields_to(best)
            {
                self.displaced.insert(target);
            }
            return true;
        }
        let yields = self.protection(key, target).yields_to(best);
        if yields && let Some((agent, report)) = self.tunnels.get_mut(&target) {
            // A tunnel that starts on standby is a deliberate fallback. For any other, the node
            // remembers the displacement, because a suspended agent would react too late.
            agent.sharing.is_displacement_final &= report.is_some();
            if agent.sharing.is_displacement_final {
                self.displaced.insert(target);
            }
        }
        yields || self.displaced.contains(&target)
    }

    fn protection(&self, key: &RouteKey, target: Target) -> Protection {
        let stated = match target {
            // An agent that cannot serve must not displace the one that does.
            Target::Tunnel { .. } if self.is_name_in_use(key, target) => None,
            Target::Tunnel { .. } if self.displaced.contains(&target) => Some(Protection::Open),
            Target::Tunnel { .. } => self.tunnels.get(&target).map(|(agent, _)| agent.protection),
            Target::Node(instance) => {
                self.peer_protection.get(&(ShortKey::from_route_key(key), instance)).copied()
            }
        };
        stated.unwrap_or_default()
    }

    /// Returns `true` if two different agents already serve through this node with the same
    /// protection as the tunnel `target`. That tunnel then changes nothing for the others, which
    /// saves an endpoint with thousands of agents a review of all tunnels for each one.
    fn is_replica(&self, key: &RouteKey, target: Target, routes: &Routes) -> bool {
        let Some((this, _)) = self.tunnels.get(&target) else { return false };
        if this.sharing.machine.is_some() {
            return false;
        }
        let others = routes.upstreams(key).iter().filter(|it| it.place != target);
        let agents = others.filter_map(|it| self.tunnels.get(&it.place)).map(|(agent, _)| agent);
        let mut peers = agents.filter(|agent| agent.protection == this.protection);
        peers.next().is_some_and(|first| peers.any(|agent| agent.instance != first.instance))
    }

    /// Returns all targets of an endpoint: those on standby, followed by those in the routes.
    fn targets(&self, key: &RouteKey, routes: &Routes) -> Vec<(Target, RouteRole)> {
        let standby = self.standby.get(key).into_iter().flatten().map(|(at, it)| (*at, *it));
        let upstreams =
            routes.upstreams(key).iter().map(|it| (it.place, RouteRole::Upstream(it.weight)));
        let shortcuts = routes.substitutes(key).iter().map(|it| (it.0, RouteRole::Shortcut(it.1)));
        standby.chain(upstreams).chain(shortcuts).collect()
    }

    /// Returns the part of a report that describes the other agents of an endpoint.
    fn other_agents_report(&self, key: &RouteKey, upstreams: &[Target]) -> AccessReport {
        let key = ShortKey::from_route_key(key);
        let entries =
            self.peer_protection.range((key.clone(), InstanceId(0))..=(key, InstanceId(u64::MAX)));
        let mut nodes: BTreeSet<_> = entries.map(|((_, instance), _)| *instance).collect();
        let mut agents = BTreeSet::new();
        for target in upstreams {
            match target {
                Target::Node(instance) => nodes.insert(*instance),
                Target::Tunnel { .. } => {
                    agents.insert(self.tunnels.get(target).map(|(agent, _)| agent.instance))
                }
            };
        }
        let shared = agents.len() > 1 || nodes.len() > REPORTED_NODES_MAX;
        let nodes = nodes.into_iter().filter(|_| !shared).collect();
        AccessReport { shared, nodes, ..AccessReport::default() }
    }
}

impl AgentProtection for Precedence {
    fn is_protected(&self, key: &RouteKey, target: Target) -> bool {
        self.protection(key, target) >= Protection::Password
    }

    fn agent_restrictions(&self, target: Target) -> u16 {
        self.tunnels.get(&target).map_or(0, |(agent, _)| agent.restrictions)
    }

    fn declared_keys(&self) -> Box<dyn Iterator<Item = &RouteKey> + '_> {
        Box::new(self.declared_keys.iter())
    }

    fn advertised_keys(&self) -> Box<dyn Iterator<Item = &RouteKey> + '_> {
        let entries = self.advertised_protection.iter();
        let entries = entries.filter(|(_, protection)| **protection != Protection::Filtered);
        Box::new(entries.map(|(key, _)| key))
    }

    fn standby_keys(&self) -> Box<dyn Iterator<Item = &RouteKey> + '_> {
        let entries = self.standby.iter().filter(|(key, targets)| {
            targets.keys().any(|target| !self.is_name_in_use(key, *target))
        });
        Box::new(entries.map(|(key, _)| key))
    }
}

impl ControlPlane {
    /// Handles the addition or removal of an upstream, which `apply` makes in the routes.
    pub(super) fn on_upstream_changed(
        &mut self,
        change: &RouteChange,
        apply: fn(&mut Self, &RouteChange),
    ) {
        let RouteChange { key, target, weight } = change;
        self.precedence.end_standby(key, *target);
        let is_replica = self.precedence.is_replica(key, *target, &self.routes);
        if weight.is_none() {
            self.precedence.remove_tunnel(*target);
        }
        apply(self, change);
        if is_replica {
            let report = AccessReport { shared: true, ..AccessReport::default() };
            self.report_access(key, &[*target], report);
        } else {
            self.update_precedence(key);
        }
    }

    /// Reviews an endpoint after one of its shortcuts has opened or closed.
    pub(super) fn update_shortcut_precedence(
        &mut self,
        key: &RouteKey,
        target: Target,
        is_open: bool,
    ) {
        if !is_open {
            self.precedence.end_standby(key, target);
            self.precedence.remove_tunnel(target);
        }
        self.update_precedence(key);
    }

    /// Handles a change of another node's directory entry.
    pub(super) fn on_peer_protection_changed(
        &mut self,
        key: ShortKey,
        node: InstanceId,
        level: Option<Protection>,
    ) {
        self.precedence.peer_protection.insert_or_remove((key.clone(), node), level);
        let long = self.precedence.long_keys.get(&key).cloned();
        self.update_precedence(&long.unwrap_or_else(|| RouteKey::decode(key.0)));
    }

    /// Handles a change of another node's claim on a generated name.
    pub(super) fn on_peer_claim(&mut self, node: InstanceId, claim: NameClaim, is_set: bool) {
        if let Some(key) = self.precedence.generated_names.update_peer(node, claim, is_set) {
            self.update_precedence(&key);
        }
    }

    /// Updates the agents' reports after the endpoint rules have changed.
    pub(super) fn update_all_precedence(&mut self) {
        let keys = self.precedence.tunnels.values().map(|(agent, _)| agent.key.clone());
        for key in keys.collect::<BTreeSet<_>>() {
            self.update_precedence(&key);
        }
    }

    /// Updates the agents' reports after the managed rule for an ID or for `NAME-*` has changed.
    pub(super) fn update_precedence_of(&mut self, rule: &str) {
        let prefix = rule.strip_suffix('*');
        let Ok(id) = prefix.unwrap_or(rule).parse::<EndpointId>() else { return };
        for first in RouteKey::for_all_protocols(&id).into_iter().rev() {
            let keys = self.precedence.declared_keys.range(first.clone()..).take_while(|key| {
                let has_prefix = prefix.is_some() && key.id.as_str().starts_with(id.as_str());
                key.protocol == first.protocol && (key.id == id || has_prefix)
            });
            for key in keys.cloned().collect::<Vec<_>>() {
                self.update_precedence(&key);
            }
        }
    }

    /// Moves an endpoint's targets to or from standby. Workers receive the routes only afterward,
    /// so they never see a new target that has to yield.
    fn update_precedence(&mut self, key: &RouteKey) {
        let targets = self.precedence.targets(key, &self.routes);
        let shortened = ShortKey::from_route_key(key);
        if targets.is_empty() {
            self.precedence.long_keys.remove(&shortened);
        } else if shortened.0 != *key.encode() {
            self.precedence.long_keys.insert(shortened, key.clone());
        }
        let machines: Vec<_> =
            targets.iter().filter_map(|(target, _)| self.precedence.machine(*target)).collect();
        for entry in self.precedence.generated_names.update_local(key, &machines) {
            self.advertise(entry);
        }
        let upstreams = targets.iter().filter(|(_, it)| matches!(it, RouteRole::Upstream(_)));
        let upstreams: Vec<_> = upstreams.map(|(call_target, _)| *call_target).collect();
        let best = upstreams
            .iter()
            .map(|at| self.precedence.protection(key, *at))
            .max()
            .unwrap_or_default();
        // The entry precedes the removal of a route and outlasts its return, so that other nodes
        // never conclude that the agent on standby is gone.
        if best >= Protection::Filtered {
            self.advertise_protection(key, &upstreams, best);
        }
        for (call_target, target) in targets {
            let yields = self.precedence.decide_standby(key, call_target, best);
            if yields != self.precedence.is_standby(key, call_target) {
                self.set_standby(key, call_target, target, yields);
            }
        }
        self.advertise_protection(key, &upstreams, best);
        if upstreams.iter().any(|call_target| self.precedence.tunnels.contains_key(call_target)) {
            let report = self.precedence.other_agents_report(key, &upstreams);
            self.report_access(key, &upstreams, report);
            self.precedence.declared_keys.insert(key.clone());
        } else {
            self.precedence.declared_keys.remove(key);
        }
    }

    fn set_standby(
        &mut self,
        key: &RouteKey,
        call_target: Target,
        target: RouteRole,
        standby: bool,
    ) {
        if standby {
            self.precedence.standby.entry(key.clone()).or_default().insert(call_target, target);
        } else {
            self.precedence.end_standby(key, call_target);
        }
        let change = match target {
            RouteRole::Upstream(weight) => RouteChange {
                key: key.clone(),
                target: call_target,
                weight: (!standby).then_some(weight),
            },
            RouteRole::Shortcut(holder) => {
                self.has_route_changes = true;
                return self.routes.set_shortcut(
                    key.clone(),
                    call_target,
                    (!standby).then_some(holder),
                );
            }
        };
        if call_target.is_remote() {
            self.apply_route_change(&change);
        } else {
            self.on_local_upstream_changed(&change);
        }
    }

    fn advertise_protection(&mut self, key: &RouteKey, upstreams: &[Target], best: Protection) {
        let entry = |target: &Target| {
            let protection = self.precedence.protection(key, *target);
            if protection.yields_to(best) {
                return Some(Protection::Unspecified);
            }
            (protection >= Protection::Filtered).then_some(protection)
        };
        let protection =
            upstreams.iter().filter(|target| !target.is_remote()).filter_map(entry).max();
        if self.precedence.advertised_protection.insert_or_remove(key.clone(), protection)
            != protection
        {
            self.advertise(DirectoryEntry::Protection(ShortKey::from_route_key(key), protection));
        }
    }

    /// Completes `report` for each of the `upstreams`, and sends it if it has changed.
    fn report_access(&mut self, key: &RouteKey, upstreams: &[Target], mut report: AccessReport) {
        report.restrictions =
            EffectiveAccess::new(&self.config, &self.snapshot, &self.routes, &self.precedence)
                .restrictions(key);
        for &target in upstreams {
            report.standby = self.precedence.is_standby(key, target);
            report.name_in_use = self.precedence.is_name_in_use(key, target);
            if let Target::Tunnel { worker, conn } = target
                && let Some((agent, sent)) = self.precedence.tunnels.get_mut(&target)
                && agent.wants_access_reports
                && sent.as_ref() != Some(&report)
            {
                *sent = Some(report.clone());
                self.send_to_worker(worker, ToWorker::ReportAccess(conn, report.clone().into()));
            }
        }
    }
}
