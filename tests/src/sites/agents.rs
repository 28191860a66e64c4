//! The users' agents. They run on the hosts of the load's agents, so the same faults affect them.

use super::rule::address_of;
use super::{Policy, Site, Tenant};
use crate::case::{Member, Role, Shape};
use pico_core::agent::{ListenerOptions, PathPrefix, RouteOptions, Service, TcpOptions};
use pico_core::auth::EndpointPattern;
use pico_core::endpoints::{Authentication, Rule, Users};
use pico_core::internal::rules::NetworkSet;

/// An agent of a user.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum SiteAgent {
    /// Alice's agent with all her sites.
    Main,
    /// Alice's agent with the second replicas.
    Replica,
    /// Bob's agent.
    Bob,
}

/// A listener of a user's agent.
#[derive(Clone, Copy, Debug)]
pub struct Listener {
    /// The site that the listener publishes.
    pub site: Site,
    /// The host of the service.
    pub service: Member,
    /// The port of the service. The service of a path route has the next port.
    pub port: u16,
}

impl SiteAgent {
    /// All agents.
    pub const ALL: [Self; 3] = [Self::Main, Self::Replica, Self::Bob];

    /// Returns the indexes of the hosts whose agents publish a site.
    pub fn hosts_of(site: Site, shape: &Shape) -> Vec<usize> {
        let agents = Self::ALL
            .into_iter()
            .filter(|agent| agent.listeners(shape).any(|listener| listener.site == site));
        let mut hosts: Vec<_> = agents.map(|agent| agent.host(shape).at).collect();
        hosts.dedup();
        hosts
    }

    /// Returns the host on which the agent runs.
    pub const fn host(self, shape: &Shape) -> Member {
        Member { role: Role::Agent, at: self as usize % shape.agents }
    }

    /// Returns the tenant whose credential the agent presents.
    pub const fn tenant(self) -> Tenant {
        match self {
            Self::Main | Self::Replica => Tenant::Alice,
            Self::Bob => Tenant::Bob,
        }
    }

    /// Iterates over the agent's listeners, in the order of their IDs.
    pub fn listeners(self, shape: &Shape) -> impl Iterator<Item = Listener> + use<> {
        let mut sites = match self {
            Self::Main => {
                vec![Site::Wiki, Site::Home, Site::Notes, Site::Database, Site::Shell, Site::Game]
            }
            Self::Replica => vec![Site::Wiki, Site::Game],
            Self::Bob if shape.udp => vec![Site::Blog, Site::Arcade],
            Self::Bob => vec![Site::Blog],
        };
        if self == Self::Replica && shape.has_login() {
            sites.extend([Site::Login(0), Site::Login(1)]);
        }
        let service = Member { role: Role::Service, ..self.host(shape) };
        let ports = (4_000 + 100 * self as u16..).step_by(2);
        sites.into_iter().zip(ports).map(move |(site, port)| Listener { site, service, port })
    }
}

impl Listener {
    /// Returns the listener's configuration under a policy.
    pub fn options(self, policy: &Policy) -> ListenerOptions {
        let service = |port| Service { host: self.service.ip().to_string(), port };
        let endpoint = self.site.endpoint().parse().expect("the name is valid");
        let mut options = ListenerOptions::new(endpoint, service(self.port));
        options.public = self.site.is_declared();
        if !self.site.is_http() {
            let mut tcp = TcpOptions::default();
            tcp.udp = self.site.is_udp();
            tcp.private = self.site == Site::Database;
            options.tcp = Some(tcp);
        }
        if self.site == Site::Wiki && policy.has_route {
            let prefix = PathPrefix::parse("/api").expect("the prefix is valid");
            options.routes.push(RouteOptions::new(prefix, service(self.port + 1)));
        }
        options.rule = policy.agent_rules.get(&self.site).map(|model| self.compile(model));
        options
    }

    /// Returns the agent's rule for a rule of the model.
    pub fn compile(self, model: &super::Rule) -> Rule {
        let pattern = EndpointPattern::parse(self.site.endpoint()).expect("the name is valid");
        let mut rule = Rule::new(pattern, Authentication::Public);
        if let Some(password) = model.password {
            let mut users = Users::default();
            assert!(users.add(password), "the line is valid");
            rule.authentication = Authentication::Basic(users);
        }
        if let Some(client) = model.denied {
            rule.deny_networks.push(NetworkSet::new(vec![address_of(client).into()]));
        }
        rule
    }
}
