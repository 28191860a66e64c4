//! Keeps agents out of the routes while a better protected agent serves their endpoint,
//! and reports to agents who can reach them (`spec/precedence.md`).

use super::generated_names::GeneratedNames;
use super::newest_runs::NewestRuns;
use super::{Action, Actions};
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::interface::log_event::LogEvent;
use crate::node::api::audience::Agents;
use crate::node::api::node_view::AgentProtection;
use crate::node::message::{AgentDeclaration, ToWorker};
use crate::node::model::directory_entry::{DirectoryEntry, NameClaim};
use crate::protocols::agent_run::AgentRun;
use crate::protocols::protection::{
    AccessReport, Declaration, Protection, REPORTED_NODES_MAX, Restriction,
};
use crate::routing::{EndpointId, Protocol, RouteChange, RouteKey, Routes, ShortKey, Target};

/// The protection of the cluster's agents, and the targets that are on standby as a result.
#[derive(Default, Debug)]
pub(super) struct Precedence {
    /// The local tunnels whose agents have stated anything, each with its latest report.
    tunnels: BTreeMap<Target, (AgentDeclaration, Option<AccessReport>)>,
    /// The routing keys for which `tunnels` has an upstream.
    declared_keys: BTreeSet<RouteKey>,
    /// The directory entries of the other nodes.
    peer_protection: BTreeMap<(ShortKey, InstanceId), Protection>,
    peer_declarations: BTreeMap<(ShortKey, InstanceId), Declaration>,
    /// The long routing keys that have targets, by the digests that replace them in entries.
    long_keys: BTreeMap<ShortKey, RouteKey>,
    /// This node's directory entries.
    advertised_protection: BTreeMap<RouteKey, Protection>,
    advertised_declarations: BTreeMap<RouteKey, Declaration>,
    standby: BTreeMap<RouteKey, BTreeMap<Target, (RouteRole, StandbyCause)>>,
    /// The local tunnels that stay on standby until they close.
    displaced: BTreeSet<Target>,
    generated_names: GeneratedNames,
    pub(super) newest_runs: NewestRuns,
}

/// The role of a target in the routes.
#[derive(Clone, Copy, Debug)]
enum RouteRole {
    /// An upstream with this weight.
    Upstream(u32),
    /// A shortcut that bypasses this node.
    Shortcut(InstanceId),
}

/// Why a target is kept out of the routes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum StandbyCause {
    /// Another machine holds the generated name.
    NameInUse,
    /// Another agent is better protected, or has been.
    LessProtected,
    /// A newer agent of the same machine has other credentials.
    Superseded,
    /// The target would refuse the calls that another agent is declared to serve.
    Undeclared,
}

/// The result of reviewing an endpoint's targets.
#[derive(Debug)]
pub(super) struct Review {
    /// The changes to make, in this order.
    pub(super) changes: Vec<Change>,
    /// The upstreams whose agents may need a new report, and the part that they have in common.
    pub(super) report: Option<(Vec<Target>, AccessReport)>,
}

/// A change that a [`Review`] requires.
#[derive(Debug)]
pub(super) enum Change {
    Advertise(DirectoryEntry),
    /// Remove an upstream from the routes for its standby, or restore it.
    Upstream(RouteChange),
    /// Remove a shortcut for its standby, or restore it with the node that it bypasses.
    Shortcut(Target, Option<InstanceId>),
}

impl Precedence {
    pub(super) fn record_declaration(&mut self, target: Target, declaration: AgentDeclaration) {
        self.tunnels.insert(target, (declaration, None));
    }

    /// Records the restrictions that the agent of a tunnel has reported, as the bits of its frame.
    /// Returns the routing key to review if a reload has removed the allowlist that the agent has
    /// declared.
    pub(super) fn record_restrictions(
        &mut self,
        target: Target,
        restrictions: u16,
    ) -> Option<RouteKey> {
        let (agent, _) = self.tunnels.get_mut(&target)?;
        agent.restrictions = restrictions;
        if restrictions & Restriction::Networks.bit() != 0 {
            return None;
        }
        agent.audience = match agent.audience? {
            Declaration::Networks => None,
            Declaration::PortWithNetworks => Some(Declaration::Public),
            Declaration::Public => return None,
        };
        Some(agent.key.clone())
    }

    /// Handles the addition or removal of an upstream before it is applied to `routes`. Returns
    /// whether the upstream is a [replica](Self::is_replica), for which no review is necessary.
    pub(super) fn on_upstream_changed(&mut self, change: &RouteChange, routes: &Routes) -> bool {
        self.end_standby(&change.key, change.target);
        let is_replica = self.is_replica(&change.key, change.target, routes);
        if change.weight.is_none() {
            self.remove_tunnel(change.target);
        }
        is_replica
    }

    pub(super) fn on_shortcut_closed(&mut self, key: &RouteKey, target: Target) {
        self.end_standby(key, target);
        self.remove_tunnel(target);
    }

    /// Handles a change of another node's directory entry. Returns the endpoint to review.
    pub(super) fn on_peer_protection(
        &mut self,
        key: ShortKey,
        node: InstanceId,
        level: Option<Protection>,
    ) -> RouteKey {
        self.peer_protection.insert_or_remove((key.clone(), node), level);
        self.full_key(key)
    }

    /// Like [`Self::on_peer_protection`], for the entry with the agents' declaration.
    pub(super) fn on_peer_declaration(
        &mut self,
        key: ShortKey,
        node: InstanceId,
        declaration: Option<Declaration>,
    ) -> RouteKey {
        self.peer_declarations.insert_or_remove((key.clone(), node), declaration);
        self.full_key(key)
    }

    /// Handles a change of another node's claim on a generated name. Returns the endpoint to review.
    pub(super) fn on_peer_claim(
        &mut self,
        node: InstanceId,
        claim: NameClaim,
        is_set: bool,
    ) -> Option<RouteKey> {
        self.generated_names.update_peer(node, claim, is_set)
    }

    /// Decides which of an endpoint's targets move to or from standby. With `needs_declaration`,
    /// some calls have no grant that lets an undeclared agent serve them.
    pub(super) fn review(
        &mut self,
        key: &RouteKey,
        routes: &Routes,
        needs_declaration: bool,
    ) -> Review {
        let targets = self.targets(key, routes);
        let shortened = ShortKey::from_route_key(key);
        if targets.is_empty() {
            self.long_keys.remove(&shortened);
        } else if shortened.0 != *key.encode() {
            self.long_keys.insert(shortened, key.clone());
        }
        let machines: Vec<_> =
            targets.iter().filter_map(|(target, _)| self.machine(*target)).collect();
        let claims = self.generated_names.update_local(key, &machines);
        let mut changes: Vec<_> = claims.into_iter().map(Change::Advertise).collect();
        let runs: Vec<_> = targets.iter().filter_map(|(target, _)| self.run(*target)).collect();
        let newest = self.newest_runs.update_local(key, &runs);
        changes.extend(newest.into_iter().map(Change::Advertise));
        let upstreams = targets.iter().filter(|(_, role)| matches!(role, RouteRole::Upstream(_)));
        let upstreams: Vec<_> = upstreams.map(|(target, _)| *target).collect();
        let levels = upstreams.iter().map(|target| self.protection(key, *target));
        let best = levels.max().unwrap_or_default();
        // The entry precedes the removal of a route and outlasts its return, so that other nodes
        // never conclude that the agent on standby is gone.
        if best >= Protection::Filtered {
            changes.extend(self.advertise_protection(key, &upstreams, best));
        }
        let causes: Vec<_> =
            targets.iter().map(|(target, _)| self.decide_standby(key, *target, best)).collect();
        let has_declared_agent = targets.iter().zip(&causes).any(|((target, _), cause)| {
            cause.is_none() && self.agents_behind(key, *target).is_declared(key.protocol)
        });
        for ((target, role), cause) in targets.into_iter().zip(causes) {
            let agents = self.agents_behind(key, target);
            let is_refused = needs_declaration
                && has_declared_agent
                && !target.is_remote()
                && agents != Agents::Protected
                && !agents.is_declared(key.protocol);
            let cause = cause.or(is_refused.then_some(StandbyCause::Undeclared));
            changes.extend(self.set_standby(key, target, role, cause));
        }
        changes.extend(self.advertise_protection(key, &upstreams, best));
        changes.extend(self.advertise_declaration(key, &upstreams));
        if !upstreams.iter().any(|target| self.tunnels.contains_key(target)) {
            self.declared_keys.remove(key);
            return Review { changes, report: None };
        }
        self.declared_keys.insert(key.clone());
        let report = self.other_agents_report(key, &upstreams);
        Review { changes, report: Some((upstreams, report)) }
    }

    /// Completes `report` for each of the `upstreams`, and sends it if it has changed.
    /// `restrictions` has those of the server for each kind of agent.
    pub(super) fn report_access(
        &mut self,
        key: &RouteKey,
        upstreams: &[Target],
        mut report: AccessReport,
        restrictions: &BTreeMap<Agents, Vec<Restriction>>,
        out: &mut Actions,
    ) {
        for &target in upstreams {
            let of_agent = restrictions.get(&self.agents_behind(key, target));
            report.restrictions = of_agent.cloned().unwrap_or_default();
            // An agent that is reported as undeclared needs a flag, and is not displaced.
            let cause = self.standby_cause(key, target);
            report.standby = cause.is_some_and(|cause| cause != StandbyCause::Undeclared);
            report.name_in_use = self.is_name_in_use(key, target);
            let has_other_clients =
                report.has(Restriction::Local) || key.protocol != Protocol::Http;
            if cause == Some(StandbyCause::Undeclared) && has_other_clients {
                // Not even the clients of a trial server or of `pico forward` reach this agent.
                report.restrictions = vec![Restriction::Blocked, Restriction::Undeclared];
            }
            let Target::Tunnel { worker, conn } = target else { continue };
            let Some((agent, sent)) = self.tunnels.get_mut(&target) else { continue };
            let before = sent.replace(report.clone());
            if agent.wants_access_reports && before.as_ref() != Some(&report) {
                let message = ToWorker::ReportAccess(conn, report.clone().into());
                out.push_back(Action::Send(worker, message));
            }
            // A UDP endpoint is always closed until its agent has asked for a port.
            if report.has(Restriction::Blocked)
                && !before.is_some_and(|before| before.has(Restriction::Blocked))
                && cause.is_none()
                && key.protocol != Protocol::Udp
            {
                let endpoint = key.id.clone();
                let is_undeclared = report.has(Restriction::Undeclared);
                out.push_back(Action::Log(LogEvent::EndpointClosed { endpoint, is_undeclared }));
            }
        }
    }

    /// Returns the endpoints whose agents' reports depend on the endpoints file.
    pub(super) fn keys_of_agents(&self) -> BTreeSet<RouteKey> {
        self.tunnels.values().map(|(agent, _)| agent.key.clone()).collect()
    }

    /// Returns the endpoints whose agents' reports depend on the managed rule for an ID or for
    /// `NAME-*`.
    pub(super) fn keys_under_rule(&self, rule: &str) -> Vec<RouteKey> {
        let prefix = rule.strip_suffix('*');
        let Ok(id) = prefix.unwrap_or(rule).parse::<EndpointId>() else { return Vec::new() };
        let mut found = Vec::new();
        for first in RouteKey::for_all_protocols(&id).into_iter().rev() {
            let keys = self.declared_keys.range(first.clone()..).take_while(|key| {
                let has_prefix = prefix.is_some() && key.id.as_str().starts_with(id.as_str());
                key.protocol == first.protocol && (key.id == id || has_prefix)
            });
            found.extend(keys.cloned());
        }
        found
    }

    pub(super) fn is_standby(&self, key: &RouteKey, target: Target) -> bool {
        self.standby_cause(key, target).is_some()
    }

    fn standby_cause(&self, key: &RouteKey, target: Target) -> Option<StandbyCause> {
        self.standby.get(key)?.get(&target).map(|(_, cause)| *cause)
    }

    fn keys_on_standby(&self, wanted: StandbyCause) -> impl Iterator<Item = &RouteKey> {
        let entries = self.standby.iter();
        let entries =
            entries.filter(move |(_, targets)| targets.values().any(|(_, cause)| *cause == wanted));
        entries.map(|(key, _)| key)
    }

    fn full_key(&self, key: ShortKey) -> RouteKey {
        let long = self.long_keys.get(&key).cloned();
        long.unwrap_or_else(|| RouteKey::decode(key.0))
    }

    /// Records why a target is on standby, if it is. Returns the resulting change of the routes.
    fn set_standby(
        &mut self,
        key: &RouteKey,
        target: Target,
        role: RouteRole,
        cause: Option<StandbyCause>,
    ) -> Option<Change> {
        let was_serving = !self.is_standby(key, target);
        match cause {
            Some(cause) => {
                self.standby.entry(key.clone()).or_default().insert(target, (role, cause));
            }
            None => self.end_standby(key, target),
        }
        let serves = cause.is_none();
        if serves == was_serving {
            return None;
        }
        Some(match role {
            RouteRole::Upstream(weight) => {
                let weight = serves.then_some(weight);
                Change::Upstream(RouteChange { key: key.clone(), target, weight })
            }
            RouteRole::Shortcut(holder) => Change::Shortcut(target, serves.then_some(holder)),
        })
    }

    fn advertise_protection(
        &mut self,
        key: &RouteKey,
        upstreams: &[Target],
        best: Protection,
    ) -> Option<Change> {
        let entry = |target: &Target| {
            let protection = self.protection(key, *target);
            if protection.yields_to(best) {
                return Some(Protection::Unspecified);
            }
            (protection >= Protection::Filtered).then_some(protection)
        };
        let protection =
            upstreams.iter().filter(|target| !target.is_remote()).filter_map(entry).max();
        if self.advertised_protection.insert_or_remove(key.clone(), protection) == protection {
            return None;
        }
        let entry = DirectoryEntry::Protection(ShortKey::from_route_key(key), protection);
        Some(Change::Advertise(entry))
    }

    fn advertise_declaration(&mut self, key: &RouteKey, upstreams: &[Target]) -> Option<Change> {
        let serving = upstreams.iter().filter(|target| !self.is_standby(key, **target));
        let widest = serving.filter_map(|target| self.tunnels.get(target)?.0.audience).max();
        if self.advertised_declarations.insert_or_remove(key.clone(), widest) == widest {
            return None;
        }
        Some(Change::Advertise(DirectoryEntry::Declaration(ShortKey::from_route_key(key), widest)))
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

    fn run(&self, target: Target) -> Option<AgentRun> {
        self.tunnels.get(&target)?.0.sharing.run
    }

    /// Returns whether a tunnel has a generated name that another machine holds.
    fn is_name_in_use(&self, key: &RouteKey, target: Target) -> bool {
        self.machine(target).is_some_and(|machine| !self.generated_names.is_holder(key, machine))
    }

    /// Decides whether a target yields, given the `best` protection of its endpoint.
    fn decide_standby(
        &mut self,
        key: &RouteKey,
        target: Target,
        best: Protection,
    ) -> Option<StandbyCause> {
        if self.is_name_in_use(key, target) {
            // This is no deliberate fallback: an agent that starts with its name in use exits.
            if let Some((agent, _)) = self.tunnels.get(&target)
                && agent.sharing.is_displacement_final
                && agent.protection.yields_to(best)
            {
                self.displaced.insert(target);
            }
            return Some(StandbyCause::NameInUse);
        }
        if let Some(run) = self.run(target)
            && (self.displaced.contains(&target) || self.newest_runs.is_superseded(key, run))
        {
            self.displaced.insert(target);
            return Some(StandbyCause::Superseded);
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
        (yields || self.displaced.contains(&target)).then_some(StandbyCause::LessProtected)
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
        if this.sharing.machine.is_some() || this.sharing.run.is_some() {
            return false;
        }
        let others = routes.upstreams(key).iter().filter(|upstream| upstream.place != target);
        let agents =
            others.filter_map(|other| self.tunnels.get(&other.place)).map(|(agent, _)| agent);
        let mut peers = agents
            .filter(|agent| agent.protection == this.protection && agent.audience == this.audience);
        peers.next().is_some_and(|first| peers.any(|agent| agent.instance != first.instance))
    }

    /// Returns all targets of an endpoint: those on standby, followed by those in the routes.
    fn targets(&self, key: &RouteKey, routes: &Routes) -> Vec<(Target, RouteRole)> {
        let standby =
            self.standby.get(key).into_iter().flatten().map(|(target, (role, _))| (*target, *role));
        let upstreams = routes
            .upstreams(key)
            .iter()
            .map(|upstream| (upstream.place, RouteRole::Upstream(upstream.weight)));
        let shortcuts = routes
            .substitutes(key)
            .iter()
            .map(|(target, holder)| (*target, RouteRole::Shortcut(*holder)));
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

    fn agents_behind(&self, key: &RouteKey, target: Target) -> Agents {
        let declaration = match target {
            Target::Tunnel { .. } => {
                self.tunnels.get(&target).and_then(|(agent, _)| agent.audience)
            }
            Target::Node(instance) => {
                self.peer_declarations.get(&(ShortKey::from_route_key(key), instance)).copied()
            }
        };
        match declaration {
            Some(declaration) => Agents::Declared(declaration),
            None if self.is_protected(key, target) => Agents::Protected,
            None => Agents::Undeclared,
        }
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
        Box::new(self.keys_on_standby(StandbyCause::LessProtected))
    }

    fn undeclared_standby_keys(&self) -> Box<dyn Iterator<Item = &RouteKey> + '_> {
        Box::new(self.keys_on_standby(StandbyCause::Undeclared))
    }
}
