//! Selects the prefaces that read the first bytes of a node's connections.

use crate::config::Server;
use crate::transport::wire::Wires;
use crate::transport::wire::preface::ProxyHeader;
use pico_core::host::Port;
use std::sync::Arc;

/// Adds the prefaces that the configuration requires to a worker's transports.
pub(super) fn install(mut wires: Wires, server: &Server) -> Wires {
    let connections = server.node.limits.connections;
    let header = |name| Arc::new(ProxyHeader::new(name, server.node.trusted_proxies.clone()));
    for (port, name, enabled) in [
        (Port::Proxy, "proxy", server.proxy_protocol.proxy),
        (Port::Redirect, "redirect", server.proxy_protocol.proxy),
        (Port::Upstream, "upstream", server.proxy_protocol.upstream),
    ] {
        if enabled {
            wires = wires.with_preface(port, header(name), connections);
        }
    }
    wires
}
