//! The public addresses of endpoints.

use super::{Agents, EffectiveAccess, Way};
use crate::access::endpoints::audience::Audience;
use crate::basics::prelude::*;
use crate::cluster::management::port;
use crate::routing::{EndpointId, Protocol, RouteKey, endpoint_by_name};

/// A name or port through which clients reach an endpoint.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Address {
    /// The host name that follows from an endpoint ID. A pattern stands for all of its endpoints
    /// that the node does not know.
    Site(String),
    /// A custom domain or a wildcard.
    Domain(String),
    /// The name of a TCP endpoint for `CONNECT` and `pico forward`.
    Connect(EndpointId),
    PublicPort(u16, Protocol),
    /// The ports that the node's configuration gives an endpoint.
    FixedPort(RouteKey),
}

/// Where an [`Address`] leads.
#[derive(Clone, Debug)]
pub(super) struct Destination {
    /// An endpoint ID or a pattern.
    pub(super) name: String,
    pub(super) way: Way,
    pub(super) agents: Agents,
}

impl Destination {
    pub(super) fn audience<'a>(&'a self, access: EffectiveAccess<'a>) -> Audience<'a> {
        access.audience(&self.name, self.way, self.agents)
    }
}

impl EffectiveAccess<'_> {
    /// Returns the addresses of an endpoint. One that is offline is taken to serve HTTP.
    pub(super) fn addresses_of(self, id: &EndpointId) -> Vec<Address> {
        let mut all = Vec::new();
        let [is_tcp, is_udp] = [Protocol::Tcp, Protocol::Udp].map(|one| self.is_online(id, one));
        let has_site = self.is_online(id, Protocol::Http)
            || !(is_tcp || is_udp)
            || self.snapshot.rules.is_passthrough(id);
        if has_site {
            all.push(Address::Site(id.to_string()));
            all.extend(self.snapshot.rules.hosts.names_of(id).into_iter().map(Address::Domain));
        }
        if is_tcp {
            all.push(Address::Connect(id.clone()));
        }
        for protocol in [Protocol::Tcp, Protocol::Udp] {
            let key = RouteKey { protocol, id: id.clone() };
            let ports = self.snapshot.registry.ports_of(&key);
            all.extend(ports.map(|port| Address::PublicPort(port.number, protocol)));
            if self.config.has_fixed_port(&key) {
                all.push(Address::FixedPort(key));
            }
        }
        all
    }

    /// Returns where an address leads, or `None` if it does not exist.
    pub(super) fn resolve(self, address: &Address) -> Option<Destination> {
        let (name, way) = match address {
            Address::Site(name) => (name.clone(), self.way_of_host(name)),
            Address::Domain(host) => {
                let name = self.endpoint_of_domain(host)?.to_string();
                let way = self.way_of_host(&name);
                (name, way)
            }
            Address::Connect(id) => (id.to_string(), Way::Connect),
            Address::PublicPort(number, protocol) => {
                let port = self.snapshot.registry.ports.get(&port::key(*number))?;
                let id = port.protocols.contains(protocol).then_some(&port.endpoint)?;
                if port.needs_declaration(*protocol) {
                    (id.to_string(), Way::AgentPort(*protocol))
                } else {
                    (id.to_string(), Way::Direct(*protocol))
                }
            }
            Address::FixedPort(key) => (key.id.to_string(), Way::Direct(key.protocol)),
        };
        let agents = self.agents_of(&name, way.protocol());
        Some(Destination { name, way, agents })
    }

    /// Any other host name selects the endpoint that is named like its first label. That counts as
    /// an address only if the endpoint exists.
    fn endpoint_of_domain(self, host: &str) -> Option<EndpointId> {
        let hosts = &self.snapshot.rules.hosts;
        let host = host.replace('*', WILDCARD_LABEL);
        let id = endpoint_by_name(hosts, self.config.public_url.as_ref(), host.as_bytes()).ok()?;
        (hosts.find(host.as_bytes()).is_some() || self.is_known(&id)).then_some(id)
    }

    fn way_of_host(self, name: &str) -> Way {
        let is_online = |protocol| name.parse().is_ok_and(|id| self.is_online(&id, protocol));
        let rule = self.snapshot.rules.combine(name);
        if is_online(Protocol::Http) && !is_online(Protocol::Tcp) {
            Way::Http
        } else if rule.is_some_and(|rule| rule.is_passthrough()) {
            Way::Direct(Protocol::Tcp)
        } else if is_online(Protocol::Tcp) && !is_online(Protocol::Http) {
            Way::Connect
        } else {
            Way::Http
        }
    }

    /// Returns whether an endpoint has an agent, or has had one recently.
    pub(in crate::node) fn is_known(self, id: &EndpointId) -> bool {
        Protocol::ALL.into_iter().any(|protocol| self.is_online(id, protocol))
            || self.history.is_some_and(|history| history.has_served(id))
    }

    /// Returns an address as people know it.
    pub(super) fn display(self, address: &Address) -> String {
        let domain = self.config.public_url.as_ref().map(crate::routing::PublicUrl::bare_host);
        match address {
            Address::Site(name) => domain.map_or(name.clone(), |domain| format!("{name}.{domain}")),
            Address::Domain(host) => host.clone(),
            Address::Connect(id) => format!("CONNECT {id}"),
            Address::PublicPort(number, protocol) => format!("{} port {number}", protocol.name()),
            Address::FixedPort(key) => format!("fixed {} port of {}", key.protocol.name(), key.id),
        }
    }
}

/// Stands for the names that a wildcard matches.
const WILDCARD_LABEL: &str = "_any";
