//! Determines the names that need automatic certificates, and their challenges.

use crate::basics::prelude::*;
use crate::cluster::acme::{CertificateSpec, ChallengeType, is_private, parse_certificate_name};
use crate::cluster::management::Registry;
use crate::node::model::snapshot::Snapshot;

/// The settings that determine which names get certificates, and how the CA validates them.
#[derive(Clone, Debug)]
pub struct NamePolicy {
    /// The names in `acme.domains`.
    pub domains: Vec<String>,
    /// Whether the CA refuses names that cannot exist in the public DNS.
    pub has_public_ca: bool,
    /// Whether the nodes serve plain HTTP, which HTTP-01 requires.
    pub has_http_port: bool,
    /// How DNS challenges are published, if the nodes can do that.
    pub dns_challenge_type: Option<ChallengeType>,
    /// The host name to which the NS record for DNS challenges points.
    pub name_server: Option<String>,
}

impl NamePolicy {
    /// Returns `acme.domains` and the exact custom domains that no other certificate covers,
    /// and separately those of the hosts for which the CA would issue no certificate.
    pub(super) fn certificate_specs(
        &self,
        snapshot: &Snapshot,
    ) -> (Vec<CertificateSpec>, BTreeSet<String>) {
        let files = snapshot.certificate_files.iter();
        let files = files.filter(|file| file.ports.iter().any(|port| port == "proxy"));
        let covered: BTreeSet<&str> =
            files.flat_map(|file| &file.names).chain(&self.domains).map(String::as_str).collect();
        let is_covered = |host: &str| {
            let wildcard = host.split_once('.').map(|(_, domain)| format!("*.{domain}"));
            covered.contains(host) || wildcard.is_some_and(|wildcard| covered.contains(&*wildcard))
        };
        let hosts = snapshot.rules.exact_hosts().chain(snapshot.registry.verified_domains.iter());
        let hosts = hosts.filter_map(|(host, endpoint)| {
            let endpoint = snapshot.rules.hosts.find_in_file(host).unwrap_or(endpoint);
            (!snapshot.rules.is_passthrough(endpoint)).then_some(host)
        });
        let hosts = hosts.filter(|host| !is_covered(host));
        let (fit, unfit): (BTreeSet<_>, _) = hosts.map(String::from).partition(|host| {
            parse_certificate_name(host).is_ok() && !(self.has_public_ca && is_private(host))
        });
        let names = self.domains.iter().cloned().chain(fit);
        (names.map(|name| self.spec_for(name, &snapshot.registry)).collect(), unfit)
    }

    /// Prefers HTTP, which requires nothing from the owner of a domain but an address record.
    /// Custom domains do not fall back to DNS, which their owners have probably not delegated.
    fn spec_for(&self, name: String, registry: &Registry) -> CertificateSpec {
        let is_own =
            self.domains.iter().any(|own| *own == name || own.strip_prefix("*.") == Some(&name));
        let (method, fallback) = if self.has_http_port && !name.starts_with("*.") {
            (ChallengeType::Http01, self.dns_challenge_type.filter(|_| is_own))
        } else {
            (self.dns_challenge_type.unwrap_or(ChallengeType::Dns01), None)
        };
        let tenant = registry.domains.get(&name).and_then(|id| registry.tenant_of(id.as_str()));
        CertificateSpec { name, challenge_type: method, fallback, is_server_name: is_own, tenant }
    }
}
