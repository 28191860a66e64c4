//! Keeps agents out of the routes while a better protected agent serves their endpoint,
//! and reports to agents who can reach them (`spec/precedence.md`).

use super::generated_names::GeneratedNames;
use super::newest_runs::NewestRuns;
use super::{Action, Actions, Routing};
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::interface::log_event::LogEvent;
use crate::node::api::audience::Agents;
use crate::node::api::node_view::AgentProtection;
use crate::node::message::ToWorker;
use crate::node::model::directory_entry::DirectoryEntry;
use crate::protocols::agent_run::AgentRun;
use crate::protocols::protection::{AccessReport, Protection, REPORTED_NODES_MAX, Restriction};
use crate::routing::{EndpointId, Protocol, RouteChange, RouteKey, Routes, Target, TunnelState};

/// The protection of the cluster's agents, and the targets that are outranked as a result.
#[derive(Default, Debug)]
pub(super) struct Precedence {
    /// The local tunnels, including shortcuts and the outranked ones. They are boxed because about
    /// half of a B-tree's slots are empty.
    tunnels: BTreeMap<Target, Box<Tunnel>>,
    /// The routing keys with a local upstream that has [access terms](Self::terms).
    declared_keys: BTreeSet<RouteKey>,
    /// The protection that this node advertises for each endpoint.
    own_protection: BTreeMap<RouteKey, Protection>,
    outranked: BTreeMap<RouteKey, BTreeMap<Target, (RouteRole, OutrankCause)>>,
    /// The local tunnels that stay outranked until they close.
    displaced: BTreeSet<Target>,
    /// The local tunnels that have started outranked, and are therefore never displaced.
    fallbacks: BTreeSet<Target>,
    pub(super) generated_names: GeneratedNames,
    pub(super) newest_runs: NewestRuns,
}

#[derive(Debug)]
struct Tunnel {
    key: RouteKey,
    state: TunnelState,
    /// Whether the first state had access terms. A withdrawn declaration does not end the reports.
    has_access_terms: bool,
    /// The latest report about the tunnel's endpoint.
    report: Option<AccessReport>,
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
enum OutrankCause {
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
    /// Remove an outranked upstream from the routes, or restore it.
    Upstream(RouteChange),
    /// Remove an outranked shortcut, or restore it with the node that it bypasses.
    Shortcut(Target, Option<InstanceId>),
}

impl Precedence {
    /// Records the state of a local tunnel. Returns the previous state, unless the tunnel is new.
    pub(super) fn set_state(
        &mut self,
        key: &RouteKey,
        target: Target,
        state: &TunnelState,
    ) -> Option<TunnelState> {
        if let Some(tunnel) = self.tunnels.get_mut(&target) {
            return Some(core::mem::replace(&mut tunnel.state, state.clone()));
        }
        let has_access_terms = state.has_access_terms();
        let tunnel =
            Tunnel { key: key.clone(), state: state.clone(), has_access_terms, report: None };
        self.tunnels.insert(target, Box::new(tunnel));
        None
    }

    /// Handles the addition or removal of an upstream before it is applied to `routes`. Returns
    /// whether the upstream is a [replica](Self::is_replica), for which no review is necessary.
    pub(super) fn on_upstream_changed(&mut self, change: &RouteChange, routes: &Routes) -> bool {
        self.clear_outranked(&change.key, change.target);
        let is_replica = self.is_replica(&change.key, change.target, routes);
        if change.weight.is_none() {
            self.remove_tunnel(change.target);
        }
        is_replica
    }

    pub(super) fn on_shortcut_closed(&mut self, key: &RouteKey, target: Target) {
        self.clear_outranked(key, target);
        self.remove_tunnel(target);
    }

    /// Decides which of an endpoint's targets are outranked. With `needs_declaration`,
    /// some calls have no grant that lets an undeclared agent serve them.
    pub(super) fn review(
        &mut self,
        key: &RouteKey,
        routes: &Routes,
        needs_declaration: bool,
    ) -> Review {
        let targets = self.targets(key, routes);
        let machines: Vec<_> =
            targets.iter().filter_map(|(target, _)| self.machine(*target)).collect();
        let claims = self.generated_names.update_local(key, &machines);
        let mut changes: Vec<_> = claims.into_iter().map(Change::Advertise).collect();
        let runs: Vec<_> = targets.iter().filter_map(|(target, _)| self.run(*target)).collect();
        let newest = self.newest_runs.update_local(key, &runs);
        changes.extend(newest.into_iter().map(Change::Advertise));
        let upstreams = targets.iter().filter(|(_, role)| matches!(role, RouteRole::Upstream(_)));
        let upstreams: Vec<_> = upstreams.map(|(target, _)| *target).collect();
        let levels = upstreams.iter().map(|target| self.protection(routes, key, *target));
        let best = levels.max().unwrap_or_default();
        let causes: Vec<_> = targets
            .iter()
            .map(|(target, _)| self.decide_rank(routes, key, *target, best))
            .collect();
        let has_declared_agent = targets.iter().zip(&causes).any(|((target, _), cause)| {
            cause.is_none() && self.agents_behind(routes, key, *target).is_declared(key.protocol)
        });
        for ((target, role), cause) in targets.into_iter().zip(causes) {
            let agents = self.agents_behind(routes, key, target);
            let is_refused = needs_declaration
                && has_declared_agent
                && !target.is_remote()
                && !matches!(agents, Agents::Protected | Agents::Shared)
                && !agents.is_declared(key.protocol);
            let cause = cause.or(is_refused.then_some(OutrankCause::Undeclared));
            changes.extend(self.set_outranked(key, target, role, cause));
        }
        self.update_own_protection(routes, key, &upstreams, best);
        if !upstreams.iter().any(|target| self.terms(*target).is_some()) {
            self.declared_keys.remove(key);
            return Review { changes, report: None };
        }
        self.declared_keys.insert(key.clone());
        let report = self.other_agents_report(routes, key, &upstreams);
        Review { changes, report: Some((upstreams, report)) }
    }

    /// Completes `report` for each of the `upstreams`, and sends it if it has changed.
    /// `restrictions` has those of the server for each kind of agent.
    pub(super) fn report_access(
        &mut self,
        routes: &Routes,
        key: &RouteKey,
        upstreams: &[Target],
        mut report: AccessReport,
        restrictions: &BTreeMap<Agents, Vec<Restriction>>,
        out: &mut Actions,
    ) {
        for &target in upstreams {
            let of_agent = restrictions.get(&self.agents_behind(routes, key, target));
            report.restrictions = of_agent.cloned().unwrap_or_default();
            // An agent that is reported as undeclared needs a flag, and is not displaced.
            let cause = self.outrank_cause(key, target);
            report.outranked = cause.is_some_and(|cause| cause != OutrankCause::Undeclared);
            report.name_in_use = self.is_name_in_use(key, target);
            let has_other_clients =
                report.has(Restriction::Local) || key.protocol != Protocol::Http;
            if cause == Some(OutrankCause::Undeclared) && has_other_clients {
                // Not even the clients of a trial server or of `pico forward` reach this agent.
                report.restrictions = vec![Restriction::Blocked, Restriction::Undeclared];
            }
            let Target::Tunnel { worker, conn } = target else { continue };
            let Some(tunnel) = self.tunnels.get_mut(&target) else { continue };
            if !tunnel.has_access_terms {
                continue;
            }
            let before = tunnel.report.replace(report.clone());
            // The worker compares an agent's colleagues with the rule, which may have changed. An
            // agent takes the repetition of an unpublished endpoint's report for a refused client.
            let may_differ = before.as_ref() != Some(&report)
                || tunnel.state.has_colleagues && !report.is_unpublished();
            if tunnel.state.wants_access_reports && may_differ {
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
        self.tunnels.values().map(|tunnel| tunnel.key.clone()).collect()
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

    pub(super) fn state(&self, target: Target) -> Option<&TunnelState> {
        self.tunnels.get(&target).map(|tunnel| &tunnel.state)
    }

    pub(super) fn own_protection(&self, key: &RouteKey) -> Option<Protection> {
        self.own_protection.get(key).copied()
    }

    pub(super) fn is_outranked(&self, key: &RouteKey, target: Target) -> bool {
        self.outrank_cause(key, target).is_some()
    }

    fn outrank_cause(&self, key: &RouteKey, target: Target) -> Option<OutrankCause> {
        self.outranked.get(key)?.get(&target).map(|(_, cause)| *cause)
    }

    /// Iterates over the endpoints with a local tunnel that is outranked for this cause. Another
    /// node does not count, because its route can arrive before its protection.
    fn keys_outranked_by(&self, wanted: OutrankCause) -> impl Iterator<Item = &RouteKey> {
        let entries = self.outranked.iter().filter(move |(_, targets)| {
            targets.iter().any(|(target, (_, cause))| !target.is_remote() && *cause == wanted)
        });
        entries.map(|(key, _)| key)
    }

    /// Records why a target is outranked, if it is. Returns the resulting change of the routes.
    fn set_outranked(
        &mut self,
        key: &RouteKey,
        target: Target,
        role: RouteRole,
        cause: Option<OutrankCause>,
    ) -> Option<Change> {
        let was_serving = !self.is_outranked(key, target);
        match cause {
            Some(cause) => {
                self.outranked.entry(key.clone()).or_default().insert(target, (role, cause));
            }
            None => self.clear_outranked(key, target),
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

    fn update_own_protection(
        &mut self,
        routes: &Routes,
        key: &RouteKey,
        upstreams: &[Target],
        best: Protection,
    ) {
        let entry = |target: &Target| {
            let protection = self.protection(routes, key, *target);
            // An outranked tunnel has no route, but other nodes must not conclude that it is gone.
            if protection.yields_to(best) {
                return Some(Protection::Unspecified);
            }
            (protection >= Protection::Filtered).then_some(protection)
        };
        let protection =
            upstreams.iter().filter(|target| !target.is_remote()).filter_map(entry).max();
        self.own_protection.insert_or_remove(key.clone(), protection);
    }

    pub(super) fn clear_outranked(&mut self, key: &RouteKey, target: Target) {
        if let Some(all) = self.outranked.get_mut(key) {
            all.remove(&target);
            if all.is_empty() {
                self.outranked.remove(key);
            }
        }
    }

    fn remove_tunnel(&mut self, target: Target) {
        self.tunnels.remove(&target);
        self.displaced.remove(&target);
        self.fallbacks.remove(&target);
    }

    /// Returns the state of a tunnel whose agent takes part in precedence and access reports.
    fn terms(&self, target: Target) -> Option<&TunnelState> {
        let tunnel = self.tunnels.get(&target)?;
        tunnel.has_access_terms.then_some(&tunnel.state)
    }

    fn machine(&self, target: Target) -> Option<u64> {
        self.terms(target)?.machine()
    }

    fn run(&self, target: Target) -> Option<AgentRun> {
        self.terms(target)?.run()
    }

    /// Returns whether a tunnel has a generated name that another machine holds.
    fn is_name_in_use(&self, key: &RouteKey, target: Target) -> bool {
        self.machine(target).is_some_and(|machine| !self.generated_names.is_holder(key, machine))
    }

    /// Decides whether a target yields, given the `best` protection of its endpoint.
    fn decide_rank(
        &mut self,
        routes: &Routes,
        key: &RouteKey,
        target: Target,
        best: Protection,
    ) -> Option<OutrankCause> {
        if self.is_name_in_use(key, target) {
            // This is no deliberate fallback: an agent that starts with its name in use exits.
            if self.terms(target).is_some_and(|state| state.protection.yields_to(best)) {
                self.displace(target);
            }
            return Some(OutrankCause::NameInUse);
        }
        if let Some(run) = self.run(target)
            && (self.displaced.contains(&target) || self.newest_runs.is_superseded(key, run))
        {
            self.displaced.insert(target);
            return Some(OutrankCause::Superseded);
        }
        let yields = self.protection(routes, key, target).yields_to(best);
        if yields && let Some(tunnel) = self.tunnels.get(&target) {
            // A tunnel that starts outranked is a deliberate fallback. For any other, the node
            // remembers the displacement, because a suspended agent would react too late.
            if tunnel.report.is_none() {
                self.fallbacks.insert(target);
            }
            self.displace(target);
        }
        (yields || self.displaced.contains(&target)).then_some(OutrankCause::LessProtected)
    }

    /// Keeps an outranked tunnel unused until it closes, unless it is a fallback. A grant must
    /// not come back when a protected agent stops, whatever the agent has stated.
    fn displace(&mut self, target: Target) {
        if self.terms(target).is_some() && !self.fallbacks.contains(&target) {
            self.displaced.insert(target);
        }
    }

    fn agents_behind(&self, routes: &Routes, key: &RouteKey, target: Target) -> Agents {
        let advertisement = routes.route(key).advertisement(target);
        match advertisement.declaration {
            Some(declaration) => Agents::Declared(declaration),
            None if advertisement.has_colleagues => Agents::Shared,
            None if self.protection(routes, key, target) >= Protection::Password => {
                Agents::Protected
            }
            None => Agents::Undeclared,
        }
    }

    fn protection(&self, routes: &Routes, key: &RouteKey, target: Target) -> Protection {
        let stated = match target {
            // An agent that cannot serve must not displace the one that does.
            Target::Tunnel { .. } if self.is_name_in_use(key, target) => None,
            Target::Tunnel { .. } if self.displaced.contains(&target) => Some(Protection::Open),
            Target::Tunnel { .. } => self.terms(target).map(|state| state.protection),
            Target::Node(_) => routes.route(key).advertisement(target).protection,
        };
        stated.unwrap_or_default()
    }

    /// Returns `true` if two different agents already serve through this node with the same
    /// protection as the tunnel `target`. That tunnel then changes nothing for the others, which
    /// saves an endpoint with thousands of agents a review of all tunnels for each one.
    fn is_replica(&self, key: &RouteKey, target: Target, routes: &Routes) -> bool {
        let Some(this) = self.terms(target) else { return false };
        if this.sharing.is_some() {
            return false;
        }
        let others = routes.upstreams(key).iter().filter(|upstream| upstream.place != target);
        let agents = others.filter_map(|other| self.terms(other.place));
        let mut peers = agents.filter(|agent| {
            agent.protection == this.protection
                && agent.declaration == this.declaration
                && !agent.role().standby
        });
        peers.next().is_some_and(|first| peers.any(|agent| agent.instance != first.instance))
    }

    /// Returns all targets of an endpoint: the outranked ones, followed by those in the routes.
    fn targets(&self, key: &RouteKey, routes: &Routes) -> Vec<(Target, RouteRole)> {
        let outranked = self
            .outranked
            .get(key)
            .into_iter()
            .flatten()
            .map(|(target, (role, _))| (*target, *role));
        let upstreams = routes
            .upstreams(key)
            .iter()
            .map(|upstream| (upstream.place, RouteRole::Upstream(upstream.weight)));
        let shortcuts = routes
            .substitutes(key)
            .iter()
            .map(|(target, holder)| (*target, RouteRole::Shortcut(*holder)));
        outranked.chain(upstreams).chain(shortcuts).collect()
    }

    /// Returns the part of a report that describes the other agents of an endpoint. A standby does
    /// not count, because it takes no calls from the others.
    fn other_agents_report(
        &self,
        routes: &Routes,
        key: &RouteKey,
        upstreams: &[Target],
    ) -> AccessReport {
        let route = routes.route(key);
        let mut nodes = BTreeSet::new();
        // A node whose tunnels are outranked is no upstream, but advertises a protection.
        for (target, advertisement) in route.advertisements {
            if let Target::Node(instance) = target
                && advertisement.protection.is_some()
                && !advertisement.is_standby()
            {
                nodes.insert(*instance);
            }
        }
        let mut agents = BTreeSet::new();
        for target in upstreams.iter().filter(|target| !route.advertisement(**target).is_standby())
        {
            match target {
                Target::Node(instance) => nodes.insert(*instance),
                Target::Tunnel { .. } => {
                    agents.insert(self.terms(*target).map(|state| state.instance))
                }
            };
        }
        let shared = agents.len() > 1 || nodes.len() > REPORTED_NODES_MAX;
        let nodes = nodes.into_iter().filter(|_| !shared).collect();
        AccessReport { shared, nodes, ..AccessReport::default() }
    }
}

impl AgentProtection for Routing {
    fn is_protected(&self, key: &RouteKey, target: Target) -> bool {
        self.precedence.protection(self.routes(), key, target) >= Protection::Password
    }

    fn agents_behind(&self, key: &RouteKey, target: Target) -> Agents {
        self.precedence.agents_behind(self.routes(), key, target)
    }

    fn agent_restrictions(&self, target: Target) -> u16 {
        self.precedence.terms(target).map_or(0, |state| state.restrictions)
    }

    fn declared_keys(&self) -> Box<dyn Iterator<Item = &RouteKey> + '_> {
        Box::new(self.precedence.declared_keys.iter())
    }

    fn advertised_keys(&self) -> Box<dyn Iterator<Item = &RouteKey> + '_> {
        let entries = self.precedence.own_protection.iter();
        let entries = entries.filter(|(_, protection)| **protection != Protection::Filtered);
        Box::new(entries.map(|(key, _)| key))
    }

    fn outranked_keys(&self) -> Box<dyn Iterator<Item = &RouteKey> + '_> {
        Box::new(self.precedence.keys_outranked_by(OutrankCause::LessProtected))
    }

    fn outranked_undeclared_keys(&self) -> Box<dyn Iterator<Item = &RouteKey> + '_> {
        Box::new(self.precedence.keys_outranked_by(OutrankCause::Undeclared))
    }
}
