//! Decides where an agent can register without authentication (`spec/ways-in.md`).

use super::Server;
use super::bypasses::requires_certificate;
use crate::config::ConfigErrors;
use pico_core::host::Port;
use std::net::SocketAddr;

impl Server {
    /// Limits the ports without authentication to the agents on this machine. Only an explicit
    /// `upstream.bind-addr` opens that port, which is meant for a private network.
    pub(super) fn restrict_agents(&mut self, is_upstream_explicit: bool) {
        if !self.authenticates_agents() && !is_upstream_explicit {
            self.node.local_agent_ports.push(Port::Upstream);
        }
        if self.has_anonymous_agents_on_proxy_port() {
            self.node.local_agent_ports.push(Port::Proxy);
        }
    }

    /// Reports an error if the proxy port is meant for other machines, but accepts agents without
    /// authentication.
    pub(super) fn check_open_agent_ports(&self, errors: &mut ConfigErrors) {
        // If the keys could not be loaded, do not also report that they are missing.
        if errors.concerns("upstream.auth.") {
            return;
        }
        if let Some(why) = self.describe_open_proxy_port() {
            errors.report("proxy.agents", why);
        }
    }

    /// Describes the upstream port if agents on other machines need neither a token nor a client
    /// certificate.
    pub(in crate::config) fn describe_open_upstream_port(&self) -> Option<String> {
        let is_open = !self.authenticates_agents()
            && !self.node.local_agent_ports.contains(&Port::Upstream)
            && !is_loopback(self.upstream);
        let remedy = "set upstream.bind-addr to a loopback address";
        is_open.then(|| describe("upstream", self.upstream, remedy))
    }

    fn describe_open_proxy_port(&self) -> Option<String> {
        let is_behind_proxy = !self.node.trusted_proxies.is_empty()
            || self.trusted_proxies_file.is_some()
            || !self.node.layer4_proxies.is_empty();
        let is_open = self.has_anonymous_agents_on_proxy_port()
            && (is_behind_proxy || !is_loopback(self.proxy));
        is_open.then(|| describe("proxy", self.proxy, "set proxy.agents to false"))
    }

    fn has_anonymous_agents_on_proxy_port(&self) -> bool {
        self.node.agents_on_proxy_port
            && !self.authenticates_agents()
            && !requires_certificate(&self.tls.proxy)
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
