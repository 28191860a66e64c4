//! Finds the ways in that bypass a configured guard (`spec/ways-in.md`).

use super::Server;
use crate::config::ConfigErrors;
use crate::sys::reload::read;
use crate::transport::tls::{ClientAuth, Files};
use std::path::Path;

impl Server {
    /// Reports an error if agents can avoid a required certificate by using the proxy port.
    ///
    /// The proxy port cannot ask only agents for a certificate: it recognizes them after the TLS
    /// handshake, and asking every client would make browsers prompt their users.
    pub(super) fn check_agent_certificates(&self, errors: &mut ConfigErrors) {
        let proxy = &self.tls.proxy;
        let upstream = &self.tls.upstream;
        if !self.node.agents_on_proxy_port || !requires_certificate(upstream) {
            return;
        }
        if !requires_certificate(proxy) {
            errors.report(
                "proxy.agents",
                "agents on the proxy port would bypass upstream.tls.client-ca; set \
                 proxy.agents to false and connect agents to the upstream port, or require \
                 certificates from all clients with proxy.tls.client-ca",
            );
            return;
        }
        for (key, required, applied) in [
            ("client-ca", &upstream.client_ca, &proxy.client_ca),
            ("crl", &upstream.crl, &proxy.crl),
        ] {
            if let Some(required) = required
                && !applied.as_ref().is_some_and(|applied| is_same_file(required, applied))
            {
                errors.report(
                    "proxy.agents",
                    format!(
                        "agents on the proxy port would bypass upstream.tls.{key}; set \
                     proxy.tls.{key} to the same file, or set proxy.agents to false"
                    ),
                );
            }
        }
    }

    /// Describes each bypass that is allowed, because it can be intended.
    pub(super) fn bypass_warnings(&self) -> impl Iterator<Item = String> {
        let fixed = self.client_ca_bypass_warning("the ports in proxy.tcp");
        let all = [
            fixed.filter(|_| !self.fixed_ports.is_empty()),
            self.client_ca_bypass_warning("the ports in proxy.udp")
                .filter(|_| !self.udp_ports.is_empty()),
            self.client_ca_bypass_warning("the ports in proxy.ports")
                .filter(|_| self.node.public_ports.is_some()),
            self.passthrough_bypass_warning().filter(|_| self.node.rules.uses_passthrough()),
            self.gossip_bypass_warning(),
        ];
        all.into_iter().flatten()
    }

    /// Returns the warning that applies once a rule enables TLS passthrough.
    pub(crate) fn passthrough_bypass_warning(&self) -> Option<String> {
        self.client_ca_bypass_warning("endpoints with TLS passthrough")
    }

    fn client_ca_bypass_warning(&self, what: &str) -> Option<String> {
        self.tls.proxy.client_ca.is_some().then(|| {
            format!(
                "proxy.tls.client-ca does not apply to {what}, which accept clients without a \
                 certificate; restrict them with networks in proxy.endpoints-file, or \
                 authenticate clients in the service"
            )
        })
    }

    /// A node that requires tokens logs `Warning::TokensWithoutKeys` instead.
    fn gossip_bypass_warning(&self) -> Option<String> {
        let has_mtls = self.tls.ports().iter().any(|(.., files)| files.client_ca.is_some());
        let is_open = self.insecure && self.keyring.is_empty() && self.auth_ports.is_empty();
        (is_open && (has_mtls || self.endpoints.is_some())).then(|| {
            "cluster.insecure: anyone who can reach the gossip port can bypass client certificates \
             and endpoint rules; set cluster.keys on all nodes"
                .into()
        })
    }
}

/// Returns whether two paths name the same file, or copies of one file.
fn is_same_file(one: &Path, other: &Path) -> bool {
    one == other || matches!((read(one), read(other)), (Ok(one), Ok(other)) if one == other)
}

pub(super) fn requires_certificate(port: &Files) -> bool {
    port.client_ca.is_some() && port.client_auth != Some(ClientAuth::Optional)
}
