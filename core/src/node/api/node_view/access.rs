//! What the agents of an endpoint enforce themselves, for the status API and the list of problems.

use crate::access::endpoints::summary::describe_audience;
use crate::basics::prelude::*;
use crate::cluster::api::Text;
use crate::node::api::audience::{Agents, EffectiveAccess};
use crate::node::api::traffic::AgentRestrictions;
use crate::protocols::protection::Restriction;
use crate::routing::{Protocol, RouteKey, Target};

/// How agents protect their endpoints. The state behind these results is private to the routing.
pub(in crate::node) trait AgentProtection {
    /// Returns whether the agent behind `target` requires credentials.
    fn is_protected(&self, key: &RouteKey, target: Target) -> bool;

    /// Returns what the least restricted agent behind `target` has declared.
    fn agents_behind(&self, key: &RouteKey, target: Target) -> Agents;

    /// Returns the restrictions that the agent of a tunnel has reported, as the bits of its frame.
    fn agent_restrictions(&self, target: Target) -> u16;

    /// Iterates over the endpoints for which a local agent has stated anything.
    fn declared_keys(&self) -> Box<dyn Iterator<Item = &RouteKey> + '_>;

    /// Iterates over the endpoints for which this node advertises credentials or outranked agents.
    fn advertised_keys(&self) -> Box<dyn Iterator<Item = &RouteKey> + '_>;

    /// Iterates over the endpoints with a local tunnel that a better protected agent outranks.
    fn outranked_keys(&self) -> Box<dyn Iterator<Item = &RouteKey> + '_>;

    /// Iterates over the endpoints that have an undeclared tunnel that a declared one outranks.
    fn outranked_undeclared_keys(&self) -> Box<dyn Iterator<Item = &RouteKey> + '_>;
}

impl<'a> EffectiveAccess<'a> {
    /// Adds the agents' restrictions to those of the server, and returns their names and their
    /// summary. An agent's restriction counts only if every agent that gets calls has it.
    pub(in crate::node) fn describe(
        &self,
        key: &RouteKey,
        mut restrictions: Vec<Restriction>,
        is_partly_open: bool,
        agents: AgentRestrictions,
    ) -> (Vec<Text>, String) {
        let is_protected = !is_partly_open && !self.has_open_agent(key);
        // A path is public only if neither the server nor the agent protects it.
        let has_public_paths = if is_protected || agents.all_have(Restriction::Networks) {
            agents.any_has(Restriction::PublicPaths) && !Restriction::cover_all_paths(&restrictions)
        } else {
            restrictions.contains(&Restriction::PublicPaths)
        };
        restrictions.retain(|kind| *kind != Restriction::PublicPaths);
        // The order of the lists does not depend on who enforces them.
        for kind in [Restriction::Networks, Restriction::Requests, Restriction::Denylist] {
            if agents.all_have(kind) || restrictions.contains(&kind) {
                restrictions.retain(|other| *other != kind);
                restrictions.push(kind);
            }
        }
        let mut names: Vec<_> = restrictions.iter().map(|kind| kind.name().into()).collect();
        let has_agent_credentials = is_protected && key.protocol != Protocol::Tcp;
        if has_agent_credentials {
            names.push("agent".into());
        } else if is_protected {
            names.push(Restriction::Private.name().into());
            restrictions.push(Restriction::Private);
        }
        if has_public_paths {
            names.push(Restriction::PublicPaths.name().into());
            restrictions.push(Restriction::PublicPaths);
        }
        let is_undeclared = restrictions.contains(&Restriction::Undeclared);
        if is_undeclared && !restrictions.contains(&Restriction::Blocked) {
            // A rule exempts some requests from the refusal, even if an allowlist covers them.
            restrictions.push(Restriction::PublicPaths);
        }
        let mut summary = describe_audience(&restrictions, has_agent_credentials);
        if is_undeclared {
            summary += " (needs --public)";
        }
        (names, summary)
    }

    /// Iterates over the endpoints whose directory entry reports a protection that some of this
    /// node's serving agents lack.
    pub(in crate::node) fn partly_protected_endpoints(self) -> impl Iterator<Item = &'a RouteKey> {
        self.agents.advertised_keys().filter(move |key| {
            let mut targets = self.routes.upstreams(key).iter().map(|upstream| upstream.place);
            targets.any(|target| !target.is_remote() && !self.agents.is_protected(key, target))
        })
    }

    /// Iterates over the endpoints that have a local agent with credentials, and any serving agent
    /// without.
    pub(in crate::node) fn endpoints_with_open_replica(self) -> impl Iterator<Item = &'a RouteKey> {
        self.agents
            .advertised_keys()
            .filter(move |key| self.has_protected_agent(key) && self.has_open_agent(key))
    }

    /// Iterates over the endpoints that an agent without credentials is waiting to serve.
    pub(in crate::node) fn endpoints_with_outranked_agent(
        self,
    ) -> impl Iterator<Item = &'a RouteKey> {
        self.agents.outranked_keys()
    }

    /// Returns the restrictions of an endpoint's local agents that get calls, if they have any.
    pub(in crate::node) fn local_agent_restrictions(
        self,
        key: &RouteKey,
    ) -> Option<AgentRestrictions> {
        let targets = self.routes.upstreams(key).iter().map(|upstream| upstream.place);
        targets
            .filter(|target| !target.is_remote())
            .map(|target| AgentRestrictions::of_agent(self.agents.agent_restrictions(target)))
            .reduce(AgentRestrictions::merge)
            .filter(|agents| *agents != AgentRestrictions::default())
    }

    /// Returns whether an agent that gets calls requires credentials.
    fn has_protected_agent(&self, key: &RouteKey) -> bool {
        let mut upstreams = self.routes.upstreams(key).iter();
        upstreams.any(|upstream| self.agents.is_protected(key, upstream.place))
    }

    fn has_open_agent(&self, key: &RouteKey) -> bool {
        let mut upstreams = self.routes.upstreams(key).iter();
        upstreams.any(|upstream| !self.agents.is_protected(key, upstream.place))
    }
}
