//! The way into the node that a direct connection has used, which can be withdrawn like a rule.

use crate::interface::host::ConnectionInfo;
use crate::routing::EndpointId;
use crate::server::snapshot::Snapshot;

#[derive(Debug)]
pub(super) enum Entrance {
    /// The rule of this endpoint has enabled TLS passthrough.
    Passthrough(EndpointId),
    Port {
        number: u16,
        /// The port's last disconnection before it accepted the connection.
        disconnected: u64,
    },
}

impl Entrance {
    pub(super) fn new(info: &ConnectionInfo, snapshot: &Snapshot) -> Option<Self> {
        if info.server_name.is_some() {
            return info.endpoint.clone().map(Self::Passthrough);
        }
        // A PROXY header, which no public port accepts, names a port of the load balancer.
        let number = info.local.filter(|_| info.proxy.is_none())?.port();
        Some(Self::Port { number, disconnected: snapshot.registry.last_disconnection(number) })
    }

    pub(super) fn is_withdrawn(&self, snapshot: &Snapshot) -> bool {
        match self {
            Self::Passthrough(endpoint) => !snapshot.rules.is_passthrough(endpoint),
            Self::Port { number, disconnected } => {
                snapshot.registry.last_disconnection(*number) > *disconnected
            }
        }
    }
}
