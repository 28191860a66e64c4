//! The way into the node that a direct connection has used, which can be withdrawn like a rule.

use crate::interface::host::ConnectionInfo;
use crate::node::connections::admit::Admission;
use crate::node::model::snapshot::Snapshot;
use crate::routing::{EndpointId, Protocol, RouteKey};

#[derive(Debug)]
pub(super) enum Entrance {
    /// The rule of this endpoint has enabled TLS passthrough.
    Passthrough(EndpointId),
    PublicPort {
        number: u16,
        key: RouteKey,
        /// The port's last disconnection before it accepted the connection.
        disconnected: u64,
        /// Whether only agents had requested the port.
        needs_declaration: bool,
    },
}

impl Entrance {
    /// Returns `None` for a fixed port, which lasts as long as the node.
    pub(super) fn new(
        info: &ConnectionInfo,
        endpoint: &EndpointId,
        admission: &Admission,
    ) -> Option<Self> {
        if info.server_name.is_some() {
            return Some(Self::Passthrough(endpoint.clone()));
        }
        // A PROXY header, which no public port accepts, names a port of the load balancer.
        let number = info.local.filter(|_| info.proxy.is_none())?.port();
        admission.config.public_address(number)?;
        let protocol = if info.is_udp { Protocol::Udp } else { Protocol::Tcp };
        let key = RouteKey { protocol, id: endpoint.clone() };
        let registry = &admission.snapshot.registry;
        let port = registry.port_to(&key, number);
        // The system can give a fixed port a number in the range of public ports.
        if port.is_none() && admission.config.has_fixed_port(&key) {
            return None;
        }
        Some(Self::PublicPort {
            number,
            disconnected: registry.last_disconnection(number),
            needs_declaration: port.is_none_or(|port| port.needs_declaration(protocol)),
            key,
        })
    }

    /// Returns whether only an agent that asks for a public port may serve the connection.
    pub(super) const fn needs_declaration(&self) -> bool {
        matches!(self, Self::PublicPort { needs_declaration: true, .. })
    }

    pub(super) fn is_withdrawn(&self, snapshot: &Snapshot) -> bool {
        match self {
            Self::Passthrough(endpoint) => !snapshot.rules.is_passthrough(endpoint),
            Self::PublicPort { number, key, disconnected, needs_declaration } => {
                let Some(port) = snapshot.registry.port_to(key, *number) else { return true };
                let has_lost_grant = port.needs_declaration(key.protocol) && !needs_declaration;
                has_lost_grant || snapshot.registry.last_disconnection(*number) > *disconnected
            }
        }
    }
}
