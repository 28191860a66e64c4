//! Finds the ports on which anyone can register an endpoint (`spec/ways-in.md`).

use super::Server;
use super::bypasses::requires_certificate;
use crate::config::ConfigErrors;
use pico_core::host::Port;
use std::net::SocketAddr;

impl Server {
    /// Reports an error if every client can also register as an agent.
    ///
    /// An open upstream port is only a warning, because it can be on a private network.
    pub(super) fn check_open_agent_ports(&self, errors: &mut ConfigErrors) {
        // If the keys could not be loaded, do not also report that they are missing.
        if errors.mentions("upstream.auth.") {
            return;
        }
        if let Some(why) = self.describe_open_proxy_port() {
            errors.add(format!("proxy.agents: {why}"));
        }
    }

    /// Describes each port that other machines can reach, and on which an agent needs neither a
    /// token nor a client certificate.
    pub(in crate::config) fn describe_open_agent_ports(&self) -> impl Iterator<Item = String> {
        [self.describe_open_upstream_port(), self.describe_open_proxy_port()].into_iter().flatten()
    }

    fn describe_open_upstream_port(&self) -> Option<String> {
        let is_open = !self.authenticates_agents() && !is_loopback(self.upstream);
        let remedy = "set upstream.bind-addr to a loopback address";
        is_open.then(|| describe("upstream", self.upstream, remedy))
    }

    fn describe_open_proxy_port(&self) -> Option<String> {
        let is_behind_proxy = !self.node.trusted_proxies.is_empty()
            || self.trusted_proxies_file.is_some()
            || !self.node.layer4_proxies.is_empty();
        let is_open = self.node.agents_on_proxy_port
            && !self.authenticates_agents()
            && !requires_certificate(&self.tls.proxy)
            && (is_behind_proxy || !is_loopback(self.proxy));
        is_open.then(|| describe("proxy", self.proxy, "set proxy.agents to false"))
    }

    fn authenticates_agents(&self) -> bool {
        self.node.token_ports.contains(&Port::Upstream) || requires_certificate(&self.tls.upstream)
    }
}

fn describe(port: &str, address: SocketAddr, remedy: &str) -> String {
    format!(
        "the {port} port accepts agents without authentication on {address}, so anyone who can \
         reach it can register any endpoint; set upstream.auth.keys-file, or {remedy}"
    )
}

fn is_loopback(address: SocketAddr) -> bool {
    address.ip().to_canonical().is_loopback()
}
