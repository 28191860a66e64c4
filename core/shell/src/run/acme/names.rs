//! Determines the names that need automatic certificates, and their challenges.

use crate::config::endpoints::EndpointsFile;
use crate::config::{Acme, Server};
use crate::log;
use crate::parse::certificate_name::certificate_name;
use crate::transport::tls::TlsPort;
use pico_core::host::Port;
use pico_core::internal::acme::{Method, Wanted};
use pico_core::internal::passthrough;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The sources of names: `acme.domains`, and the endpoint rules, which can change.
pub(super) struct Names {
    acme: Acme,
    has_http_port: bool,
    endpoints: Option<Arc<EndpointsFile>>,
    proxy: Option<Arc<TlsPort>>,
    /// The hosts that were already logged as unfit for a certificate.
    skipped: BTreeSet<String>,
}

impl Names {
    pub(super) fn new(server: &Server, acme: &Acme) -> Self {
        Self {
            acme: acme.clone(),
            has_http_port: server.redirect.is_some(),
            endpoints: server.endpoints.clone(),
            proxy: server.tls_ports.iter().find(|port| port.port() == Port::Proxy).cloned(),
            skipped: BTreeSet::new(),
        }
    }

    /// Returns `acme.domains`, and the exact hosts of the rules that no other certificate covers.
    pub(super) fn wanted(&mut self) -> Vec<Wanted> {
        let files = self.proxy.iter().flat_map(|port| port.files());
        let covered: BTreeSet<String> =
            files.flat_map(|(_, file)| file.names).chain(self.acme.domains.clone()).collect();
        let is_covered = |host: &str| {
            let wildcard = host.split_once('.').map(|(_, domain)| format!("*.{domain}"));
            covered.contains(host) || wildcard.is_some_and(|wildcard| covered.contains(&wildcard))
        };
        let rules = self.endpoints.as_ref().map(|file| file.rules()).unwrap_or_default();
        let hosts = passthrough::terminated_hosts(&rules).filter(|host| !is_covered(host));
        let (fit, unfit): (BTreeSet<_>, BTreeSet<_>) = hosts
            .map(String::from)
            .partition(|host| certificate_name(host).is_ok() && self.acme.can_issue(host));
        unfit.difference(&self.skipped).for_each(|host| log::acme::host_skipped(host));
        self.skipped = unfit;
        let names = self.acme.domains.iter().cloned().chain(fit);
        names.map(|name| Wanted { method: self.method(&name), name }).collect()
    }

    /// Prefers HTTP, which requires nothing from the owner of a domain but an address record.
    fn method(&self, name: &str) -> Method {
        if self.has_http_port && !name.starts_with("*.") {
            Method::Http01
        } else if self.acme.dns_command.is_empty() {
            Method::Dns01
        } else {
            Method::Dns01Command
        }
    }
}
