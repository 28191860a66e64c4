//! One of the URLs at which `pico doctor` expects the server.

use super::dns::{PROPAGATION_HINT, Resolver, resolver_problem};
use super::{Problem, join_with_commas};
use pico_io::config::Refusal;
use pico_io::parse::address::{format_host_port, split_url};
use std::net::IpAddr;

/// A scheme, host and port of the server.
#[derive(Clone)]
pub(super) struct Origin {
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) uses_tls: bool,
    /// The name of the DNS record and certificate for the host, which may be a wildcard.
    pub(super) record_name: String,
    pub(super) addresses: Vec<IpAddr>,
}

impl Origin {
    pub(super) fn parse(url: &str) -> Result<Self, Refusal> {
        let ((host, port), _, secure) = split_url(url, &["http"]).map_err(Refusal)?;
        let host = host.to_ascii_lowercase();
        Ok(Self { record_name: host.clone(), host, port, uses_tls: secure, addresses: Vec::new() })
    }

    /// Resolves a name below `domain`, which the server of this origin also serves.
    pub(super) fn for_wildcard(&self, domain: &str, resolver: &Resolver) -> Result<Self, Problem> {
        let name = format!("*.{domain}");
        let host = format!("pico-doctor.{domain}");
        let addresses =
            resolver.lookup_addresses(&host).map_err(|why| resolver_problem(&name, &why))?;
        if !addresses.is_empty() {
            return Ok(Self { host, record_name: name, addresses, ..self.clone() });
        }
        let mut what = format!("{name} does not resolve");
        let mut missing = vec![name];
        if self.record_name.strip_prefix('*').is_some_and(|parent| domain.ends_with(parent)) {
            what = format!(
                "{what}: {} no longer applies once any record exists at or below {domain}",
                self.record_name
            );
            if resolver.lookup_addresses(domain).is_ok_and(|all| all.is_empty()) {
                missing.push(domain.into());
            }
        }
        let records = missing.iter().flat_map(|name| {
            let kind = |ip: &IpAddr| if ip.is_ipv4() { "A" } else { "AAAA" };
            self.addresses.iter().map(move |ip| format!("{name}. {} {ip}", kind(ip)))
        });
        let fix = format!(
            "create the DNS records: {}. If they exist, {PROPAGATION_HINT}",
            join_with_commas(records)
        );
        Err(Problem::new(what, fix))
    }

    pub(super) fn url(&self) -> String {
        let (scheme, default) = if self.uses_tls { ("https", ":443") } else { ("http", ":80") };
        let authority = format_host_port(&self.host, self.port);
        format!("{scheme}://{}", authority.strip_suffix(default).unwrap_or(&authority))
    }
}
