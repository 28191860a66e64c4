//! Selects the prefaces that read the first bytes of a node's connections.

use crate::config::{FixedPort, Server};
use crate::transport::wire::Wires;
use crate::transport::wire::preface::{FixedEndpoint, Passthrough, Preface, ProxyHeader};
use pico_core::host::Port;
use std::sync::Arc;

/// Adds the prefaces that the configuration requires to a worker's transports. The fixed ports must
/// be the worker's first listeners, in the order of the configuration.
pub(super) fn install(mut wires: Wires, server: &Server, passthrough: Arc<Passthrough>) -> Wires {
    let connections = server.node.limits.connections;
    let header = |name| -> Arc<dyn Preface> {
        Arc::new(ProxyHeader::new(name, server.node.trusted_proxies.clone()))
    };
    for (port, name, enabled) in [
        (Port::Proxy, "proxy", server.proxy_protocol.proxy),
        (Port::Redirect, "redirect", server.proxy_protocol.proxy),
        (Port::Upstream, "upstream", server.proxy_protocol.upstream),
    ] {
        if enabled {
            wires = wires.with_preface(port, header(name), connections);
        }
    }
    for (index, FixedPort { endpoint, proxy_protocol, .. }) in server.fixed_ports.iter().enumerate()
    {
        let mut prefaces = Vec::from_iter(proxy_protocol.then(|| header("tcp")));
        prefaces.push(Arc::new(FixedEndpoint(endpoint.clone())));
        wires = wires.with_listener(index, prefaces);
    }
    wires.with_preface(Port::Proxy, passthrough, connections)
}
