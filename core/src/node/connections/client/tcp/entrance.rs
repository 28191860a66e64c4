//! The way into the node that a direct connection has used, which can be withdrawn like a rule.

use crate::basics::prelude::*;
use crate::cluster::management::port;
use crate::interface::host::ConnectionInfo;
use crate::node::model::snapshot::Snapshot;
use crate::routing::EndpointId;

#[derive(Debug)]
pub(super) enum Entrance {
    /// The rule of this endpoint has enabled TLS passthrough.
    Passthrough(EndpointId),
    Port {
        number: u16,
        /// The port's last disconnection before it accepted the connection.
        disconnected: u64,
        /// The port's tenant, if the endpoint is a plain name. The operator's agents can serve that
        /// name too, so closing the tenant's tunnels does not end the connection.
        tenant: Option<Arc<str>>,
    },
}

impl Entrance {
    pub(super) fn new(info: &ConnectionInfo, snapshot: &Snapshot) -> Option<Self> {
        if info.server_name.is_some() {
            return info.endpoint.clone().map(Self::Passthrough);
        }
        // A PROXY header, which no public port accepts, names a port of the load balancer.
        let number = info.local.filter(|_| info.proxy.is_none())?.port();
        let registry = &snapshot.registry;
        let open = registry.ports.get(&port::key(number));
        let tenant = open.and_then(|open| open.plain_name_user.clone());
        Some(Self::Port { number, disconnected: registry.last_disconnection(number), tenant })
    }

    pub(super) fn is_withdrawn(&self, snapshot: &Snapshot) -> bool {
        match self {
            Self::Passthrough(endpoint) => !snapshot.rules.is_passthrough(endpoint),
            Self::Port { number, disconnected, tenant } => {
                snapshot.registry.last_disconnection(*number) > *disconnected
                    || tenant.as_ref().is_some_and(|name| !snapshot.registry.is_tenant_active(name))
            }
        }
    }
}
