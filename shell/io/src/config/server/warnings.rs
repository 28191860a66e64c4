//! Finds the settings of a node that deserve a warning.

use super::Server;
use crate::config::Warning;
use pico_core::host::Port;
use std::net::{IpAddr, SocketAddr};

impl Server {
    /// Returns the warnings that the node logs at startup and that `pico config` prints.
    pub(crate) fn warnings(&self) -> Vec<Warning> {
        let mut all: Vec<_> = self.value_warnings.iter().cloned().map(Warning::Setting).collect();
        all.extend(self.auth_ports.iter().flat_map(|port| port.warnings()).map(Warning::Setting));
        all.extend(self.endpoints.iter().flat_map(|file| file.warnings()).map(Warning::Setting));
        all.extend(self.node.rules.inherit_warnings().into_iter().map(Warning::Setting));
        let host_names = self.node.rules.host_name_warnings(self.node.public_url.as_ref());
        all.extend(host_names.into_iter().map(Warning::Setting));
        let ports = self.auth_ports.iter().filter(|_| self.node.public_url.is_some());
        all.extend(ports.flat_map(|port| port.subdomain_warnings()).map(Warning::Setting));
        all.extend(self.describe_open_upstream_port().map(Warning::Setting));
        all.extend(self.plaintext_token_warnings().map(Warning::Setting));
        all.extend(self.fixed_port_warnings().map(Warning::Setting));
        all.extend(self.public_port_warnings().into_iter().map(Warning::Setting));
        all.extend(self.bypass_warnings().map(Warning::Setting));
        all.extend(self.forgeable_headers_warning().map(Warning::Setting));
        all.extend(self.acme_warnings().into_iter().map(Warning::Setting));
        all.extend(self.login_warnings().map(Warning::Setting));
        let plain = self.tls_ports.iter().filter(|port| port.accepts_plain());
        all.extend(plain.map(|port| Warning::AcceptsPlain(port.name())));
        if self.insecure && self.keyring.is_empty() && !self.auth_ports.is_empty() {
            all.push(Warning::TokensWithoutKeys);
        }
        all
    }

    /// Describes each port that accepts tokens without TLS on a public address.
    fn plaintext_token_warnings(&self) -> impl Iterator<Item = String> {
        let requires = |port| self.node.token_ports.contains(&port);
        let agents = self.node.agents_on_proxy_port && requires(Port::Upstream);
        let ports = [
            ("proxy", Port::Proxy, self.proxy, requires(Port::Proxy) || agents),
            ("upstream", Port::Upstream, self.upstream, requires(Port::Upstream)),
            ("admin", Port::Admin, self.admin, requires(Port::Admin)),
        ];
        ports.into_iter().filter_map(|(name, port, address, tokens)| {
            let remedy = match self.tls_ports.iter().find(|tls| tls.port() == port) {
                None => format!("set {name}.tls.cert"),
                Some(tls) if tls.accepts_plain() => format!("remove {name}.tls.accept-plain"),
                Some(_) => return None,
            };
            (tokens && is_public(address)).then(|| {
                format!(
                    "the {name} port accepts tokens in plain text on {address}, where they can be \
                     intercepted; {remedy}, or bind to a private address behind a proxy that \
                     terminates TLS"
                )
            })
        })
    }
}

/// Returns whether a listen address may be reachable from the internet. The unspecified address is.
fn is_public(address: SocketAddr) -> bool {
    match address.ip().to_canonical() {
        IpAddr::V4(ip) => !(ip.is_loopback() || ip.is_private() || ip.is_link_local()),
        IpAddr::V6(ip) => !(ip.is_loopback() || ip.is_unique_local() || ip.is_unicast_link_local()),
    }
}
