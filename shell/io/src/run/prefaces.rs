//! Selects the prefaces that read the first bytes of a node's connections.

use crate::transport::stream::TransportFactory;
use crate::transport::stream::preface::{
    FixedEndpoint, LocalAddress, Passthrough, Preface, ProxyHeader, ProxyProtocol,
    RemoteClientHeader,
};
use pico_core::endpoints::NetworkSet;
use pico_core::host::Port;
use pico_core::node::NodeConfig;
use pico_core::routing::EndpointId;
use std::sync::Arc;

/// Adds the prefaces that the configuration requires to a worker's transports.
///
/// `fixed_ports` has the endpoint of each fixed port, and whether the port requires the PROXY
/// protocol. The fixed ports must be the worker's first listeners, in the same order.
pub fn install(
    mut transports: TransportFactory,
    config: &NodeConfig,
    proxy_protocol: ProxyProtocol,
    fixed_ports: Vec<(EndpointId, bool)>,
    passthrough: Arc<Passthrough>,
) -> TransportFactory {
    let connections = config.limits.connections;
    let proxies = NetworkSet::new(config.layer4_networks().to_vec());
    let header = |name| -> Arc<dyn Preface> { Arc::new(ProxyHeader::new(name, proxies.clone())) };
    for (port, name, enabled) in [
        (Port::Proxy, "proxy", proxy_protocol.proxy),
        (Port::Redirect, "redirect", proxy_protocol.proxy),
        (Port::Upstream, "upstream", proxy_protocol.upstream),
    ] {
        if enabled {
            transports = transports.with_preface(port, header(name), connections);
        }
    }
    // The address to which a client has connected tells whether it is on the node's machine.
    let has_many_addresses = config.proxy_address.is_none_or(|at| at.ip().is_unspecified());
    if proxy_protocol.from_local_balancer && !proxy_protocol.proxy {
        transports =
            transports.with_preface(Port::Proxy, Arc::new(RemoteClientHeader), connections);
    } else if has_many_addresses && !proxy_protocol.proxy {
        transports = transports.with_preface(Port::Proxy, Arc::new(LocalAddress), connections);
    }
    if config.local_agent_ports.contains(&Port::Upstream) && !proxy_protocol.upstream {
        transports = transports.with_preface(Port::Upstream, Arc::new(LocalAddress), connections);
    }
    // Some load balancers also send the header in their checks of `/ready`.
    if proxy_protocol.proxy || proxy_protocol.upstream || fixed_ports.iter().any(|port| port.1) {
        let header = ProxyHeader::new("admin", proxies.clone()).optional();
        transports = transports.with_preface(Port::Admin, Arc::new(header), connections);
    }
    for (index, (endpoint, has_header)) in fixed_ports.into_iter().enumerate() {
        let mut prefaces = Vec::from_iter(has_header.then(|| header("tcp")));
        prefaces.push(Arc::new(FixedEndpoint(endpoint)));
        transports = transports.with_listener(index, prefaces);
    }
    transports.with_preface(Port::Proxy, passthrough, connections)
}
