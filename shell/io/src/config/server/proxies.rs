//! Checks the trust in the proxies in front of a node (`spec/tls.md`).

use super::Server;
use crate::config::ConfigErrors;

impl Server {
    /// Reports each port that requires a PROXY protocol header although no peer may send one.
    pub(super) fn check_proxy_protocol(&self, errors: &mut ConfigErrors) {
        if !self.node.layer4_networks().is_empty()
            || errors.concerns("proxy.trusted-proxies")
            || errors.concerns("proxy.layer4-proxies")
        {
            return;
        }
        for key in self.proxy_protocol_keys() {
            errors.report(
                key,
                "the PROXY protocol is accepted only from known load balancers; set \
                 proxy.layer4-proxies (default: proxy.trusted-proxies) to their addresses",
            );
        }
    }

    /// Describes how the clients of a layer 4 proxy can forge forwarding headers, if they can.
    pub(super) fn forgeable_headers_warning(&self) -> Option<String> {
        if !self.node.layer4_proxies.is_empty() || !self.trusts_layer4_clients() {
            return None;
        }
        let key = self.proxy_protocol_keys().next()?;
        Some(format!(
            "{key} uses the PROXY protocol, but proxy.trusted-proxies also trusts \
             X-Forwarded-For, which clients can forge through a layer 4 load balancer; list that \
             load balancer in proxy.layer4-proxies, and keep only HTTP proxies in \
             proxy.trusted-proxies"
        ))
    }

    /// Returns whether a client that connects through a trusted proxy on layer 4 can itself count
    /// as a trusted proxy: because a port reads no header, or because a whole network is trusted.
    fn trusts_layer4_clients(&self) -> bool {
        let is_upstream_local = self.upstream.ip().to_canonical().is_loopback();
        self.node.trusted_proxies.iter().any(|network| {
            let reaches_upstream = !is_upstream_local || network.addr().is_loopback();
            !self.proxy_protocol.proxy
                || !self.proxy_protocol.upstream && reaches_upstream
                || network.prefix_len() < network.max_prefix_len()
        })
    }

    /// Iterates over the keys that enable the PROXY protocol.
    fn proxy_protocol_keys(&self) -> impl Iterator<Item = &'static str> {
        let keys = [
            ("proxy.proxy-protocol", self.proxy_protocol.proxy),
            ("upstream.proxy-protocol", self.proxy_protocol.upstream),
            ("proxy.tcp", self.fixed_ports.iter().any(|port| port.proxy_protocol)),
        ];
        keys.into_iter().filter_map(|(key, is_enabled)| is_enabled.then_some(key))
    }
}
