//! Describes who can connect to an endpoint, for agents, the status API and the list of problems.
//!
//! The descriptions come from the same [`EffectiveRule`] as the admission of clients.

use crate::access::endpoints::{Authentication, EffectiveRule};
use crate::basics::prelude::*;
use crate::cluster::api::Text;
use crate::interface::host::Port;
use crate::node::api::traffic::AgentRestrictions;
use crate::node::model::config::NodeConfig;
use crate::node::model::snapshot::Snapshot;
use crate::protocols::protection::Restriction;
use crate::routing::{Protocol, RouteKey, Routes, Target};

/// How agents protect their endpoints. The state behind these results is private to the routing.
pub(in crate::node) trait AgentProtection {
    /// Returns whether the agent behind `target` requires credentials.
    fn is_protected(&self, key: &RouteKey, target: Target) -> bool;

    /// Returns the restrictions that the agent of a tunnel has reported, as the bits of its frame.
    fn agent_restrictions(&self, target: Target) -> u16;

    /// Iterates over the endpoints for which a local agent has stated anything.
    fn declared_keys(&self) -> Box<dyn Iterator<Item = &RouteKey> + '_>;

    /// Iterates over the endpoints for which this node advertises credentials or a standby.
    fn advertised_keys(&self) -> Box<dyn Iterator<Item = &RouteKey> + '_>;

    /// Iterates over the endpoints that have a target on standby because it is less protected.
    fn standby_keys(&self) -> Box<dyn Iterator<Item = &RouteKey> + '_>;
}

/// The node's rules, combined with the protection by its agents.
#[derive(Clone, Copy)]
pub(in crate::node) struct EffectiveAccess<'a> {
    config: &'a NodeConfig,
    snapshot: &'a Snapshot,
    routes: &'a Routes,
    agents: &'a dyn AgentProtection,
}

impl<'a> EffectiveAccess<'a> {
    pub(in crate::node) const fn new(
        config: &'a NodeConfig,
        snapshot: &'a Snapshot,
        routes: &'a Routes,
        agents: &'a dyn AgentProtection,
    ) -> Self {
        Self { config, snapshot, routes, agents }
    }

    /// Names what restricts the clients of an endpoint, for the status API. An agent's restriction
    /// counts only if every agent that gets calls has it.
    pub(in crate::node) fn describe(
        &self,
        key: &RouteKey,
        is_partly_open: bool,
        agents: AgentRestrictions,
    ) -> Vec<Text> {
        let mut restrictions = self.restrictions(key);
        let is_protected = !is_partly_open && !self.has_open_agent(key);
        // A path is public only if neither the server nor the agent requires credentials for it.
        let needs_credentials =
            |kind: &Restriction| kind.is_credential() || *kind == Restriction::Token;
        let server_is_protected = restrictions.iter().any(needs_credentials);
        let has_public_paths = (server_is_protected || is_protected)
            && (!server_is_protected || restrictions.contains(&Restriction::PublicPaths))
            && (!is_protected || agents.any_has(Restriction::PublicPaths));
        restrictions.retain(|kind| *kind != Restriction::PublicPaths);
        // The order of the lists does not depend on who enforces them.
        for kind in [Restriction::Networks, Restriction::Requests, Restriction::Denylist] {
            if agents.all_have(kind) || restrictions.contains(&kind) {
                restrictions.retain(|other| *other != kind);
                restrictions.push(kind);
            }
        }
        let mut names: Vec<_> = restrictions.iter().map(|kind| kind.name().into()).collect();
        if is_protected {
            let is_tcp = key.protocol == Protocol::Tcp;
            names.push(if is_tcp { Restriction::Private.name() } else { "agent" }.into());
        }
        if has_public_paths {
            names.push(Restriction::PublicPaths.name().into());
        }
        names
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
    pub(in crate::node) fn endpoints_with_open_standby(self) -> impl Iterator<Item = &'a RouteKey> {
        self.agents.standby_keys()
    }

    /// Iterates over the endpoints for which a local agent that gets calls has restrictions.
    pub(in crate::node) fn local_agent_restrictions(
        self,
    ) -> impl Iterator<Item = (&'a RouteKey, AgentRestrictions)> {
        self.agents.declared_keys().filter_map(move |key| {
            let targets = self.routes.upstreams(key).iter().map(|upstream| upstream.place);
            let agents = targets
                .filter(|target| !target.is_remote())
                .map(|target| AgentRestrictions::of_agent(self.agents.agent_restrictions(target)))
                .reduce(AgentRestrictions::merge)?;
            (agents != AgentRestrictions::default()).then_some((key, agents))
        })
    }

    /// Returns whether an agent that gets calls requires credentials.
    pub(in crate::node) fn has_protected_agent(&self, key: &RouteKey) -> bool {
        let mut upstreams = self.routes.upstreams(key).iter();
        upstreams.any(|upstream| self.agents.is_protected(key, upstream.place))
    }

    fn has_open_agent(&self, key: &RouteKey) -> bool {
        let mut upstreams = self.routes.upstreams(key).iter();
        upstreams.any(|upstream| !self.agents.is_protected(key, upstream.place))
    }

    /// Returns whether the rules of an endpoint refuse every client that its agents could serve.
    pub(in crate::node) fn is_blocked_by_rules(&self, key: &RouteKey) -> bool {
        let rules = &self.snapshot.rules;
        let rule = rules.of(&key.id);
        if rule.as_ref().is_some_and(EffectiveRule::admits_nobody) {
            return true;
        }
        match key.protocol {
            Protocol::Http => rules.is_passthrough(&key.id),
            Protocol::Tcp => {
                let is_private = self.has_protected_agent(key);
                let lacks_keys = !self.config.token_ports.contains(&Port::Upstream)
                    && self.config.level_requires_tcp_token(rule.as_ref())
                    && !self.snapshot.has_direct_way(key, self.config);
                lacks_keys
                    || rule.is_some_and(|rule| {
                        rule.needs_http() || is_private && rule.refuses_tcp_tokens()
                    })
            }
            // Datagrams carry no credentials.
            Protocol::Udp => rules.closes_ports(&key.id, &self.config.token_ports),
        }
    }

    /// Returns the restrictions that this node enforces on every way to an endpoint.
    pub(in crate::node) fn restrictions(&self, key: &RouteKey) -> Vec<Restriction> {
        let is_blocked = self.is_blocked_by_rules(key);
        let is_direct = self.snapshot.has_direct_way(key, self.config);
        if key.protocol == Protocol::Udp && (is_blocked || !is_direct) {
            return vec![Restriction::Blocked];
        }
        let is_http = key.protocol == Protocol::Http;
        let rule = self.snapshot.rules.of(&key.id);
        let rule = rule.as_ref();
        let authentication = rule.map_or(&Authentication::Token, EffectiveRule::authentication);
        let requires_tokens = self.snapshot.requires_tokens;
        let needs_token = requires_tokens && *authentication == Authentication::Token
            || !is_http && !is_direct && self.config.level_requires_tcp_token(rule);
        let needs_certificate = self.config.proxy_requires_certificate && !is_direct;
        let of_port = [
            is_blocked.then_some(Restriction::Blocked),
            needs_token.then_some(Restriction::Token),
            needs_certificate.then_some(Restriction::Certificate),
        ];
        // A TCP client passes a login only with a token.
        let of_rule = rule.into_iter().flat_map(EffectiveRule::restrictions).map(|kind| {
            if !is_http && kind == Restriction::Login { Restriction::Token } else { kind }
        });
        let mut all: Vec<_> = of_port.into_iter().flatten().chain(of_rule).collect();
        if is_http
            && authentication.is_required(requires_tokens)
            && rule.is_some_and(EffectiveRule::has_public_paths)
        {
            all.push(Restriction::PublicPaths);
        }
        all
    }
}
