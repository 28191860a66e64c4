//! Custom domains: host names that an operator maps to endpoints (`spec/access.md`).

use super::PublicUrl;
use super::endpoint::{EndpointId, without_port};
use crate::basics::prelude::*;
use crate::basics::shared_map::SharedMap;
use alloc::borrow::Cow;
use thiserror::Error;

/// A map from custom domains to endpoints.
#[doc(alias = "CustomDomains")]
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Hosts {
    file: Arc<FileHosts>,
    managed: ManagedHosts,
}

/// The domains of the management API, which apply unless the file matches the name.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct ManagedHosts {
    pub(crate) domains: SharedMap<EndpointId>,
    /// The keys of `domains`, by endpoint.
    pub(crate) names_by_endpoint: SharedMap<Vec<String>>,
    /// The wildcards among `domains`, without `*.`. Each matches one label.
    pub(crate) wildcards: SharedMap<EndpointId>,
    pub(crate) server_names: ServerNames,
}

/// The server's own names.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct ServerNames {
    /// The domain of `proxy.public-url`, in lowercase.
    pub(crate) public_domain: Option<Arc<str>>,
    /// The names and wildcards in `acme.domains`.
    pub(crate) acme_domains: Arc<[String]>,
    /// The wildcards in the certificate files of the proxy port, in lowercase.
    pub(crate) certificate_wildcards: Arc<[String]>,
}

/// The custom domains in the endpoints file.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
struct FileHosts {
    exact: BTreeMap<String, EndpointId>,
    /// Wildcard domains, keyed by the part after `*.`.
    wildcards: BTreeMap<String, EndpointId>,
    /// The exact (non-wildcard) host names of each endpoint.
    names_by_endpoint: BTreeMap<EndpointId, Vec<String>>,
    /// The first key in `wildcards` that was assigned to each endpoint.
    wildcard_by_endpoint: BTreeMap<EndpointId, String>,
}

/// Why a host name cannot be assigned to an endpoint.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum HostError {
    /// The value is not a valid host name.
    #[error("expected a host name like api.example.com or *.example.com, without a port")]
    Malformed,
    /// The host name is already assigned to this other endpoint.
    #[error("already assigned to endpoint {0}")]
    Taken(EndpointId),
}

impl Hosts {
    /// Assigns a host name to an endpoint. A name that starts with `*.` assigns all subdomains.
    pub fn add(&mut self, host: &str, endpoint: &EndpointId) -> Result<(), HostError> {
        let file = Arc::make_mut(&mut self.file);
        let (hosts, name) = host
            .strip_prefix("*.")
            .map_or((&mut file.exact, host), |name| (&mut file.wildcards, name));
        let name = name.strip_suffix('.').unwrap_or(name);
        let letter = |b: u8| b.is_ascii_alphanumeric() || b"-_".contains(&b);
        let is_label = |label: &str| !label.is_empty() && label.bytes().all(letter);
        if name.len() > NAME_MAX || !name.split('.').all(is_label) {
            return Err(HostError::Malformed);
        }
        let name = name.to_ascii_lowercase();
        if let Some(known) = hosts.get(&name) {
            return if known == endpoint { Ok(()) } else { Err(HostError::Taken(known.clone())) };
        }
        hosts.insert(name.clone(), endpoint.clone());
        if host.starts_with("*.") {
            file.wildcard_by_endpoint.entry(endpoint.clone()).or_insert(name);
        } else {
            file.names_by_endpoint.entry(endpoint.clone()).or_default().push(name);
        }
        Ok(())
    }

    /// Returns the file's domains together with those of the management API.
    pub(crate) fn with_managed(&self, managed: ManagedHosts) -> Self {
        Self { file: Arc::clone(&self.file), managed }
    }

    /// Iterates over the wildcard domains, without `*.`, and their endpoints.
    pub(crate) fn wildcards(&self) -> impl Iterator<Item = (&String, &EndpointId)> {
        self.file.wildcards.iter()
    }

    /// Iterates over the file's exact (non-wildcard) host names and their endpoints.
    pub(crate) fn exact(&self) -> impl Iterator<Item = (&str, &EndpointId)> {
        self.file.exact.iter().map(|(host, endpoint)| (host.as_str(), endpoint))
    }

    /// Iterates over the file's host names and wildcards.
    pub(crate) fn file_names(&self) -> impl Iterator<Item = String> {
        let wildcards = self.file.wildcards.keys().map(|parent| format!("*.{parent}"));
        self.file.exact.keys().cloned().chain(wildcards)
    }

    /// Returns the custom domains and wildcards of an endpoint.
    pub(crate) fn names_of(&self, endpoint: &EndpointId) -> Vec<String> {
        let exact = self.names_in_file(endpoint).iter().chain(self.managed_names(endpoint));
        let wildcard = self.wildcard_in_file(endpoint).map(|parent| format!("*.{parent}"));
        exact.cloned().chain(wildcard).collect()
    }

    /// Iterates over the endpoints of the custom domains and wildcards that contain `part`.
    pub(super) fn endpoints_with_name_part(&self, part: &str) -> impl Iterator<Item = &EndpointId> {
        let in_file = self.file.exact.iter().chain(&self.file.wildcards);
        let in_file = in_file.map(|(name, endpoint)| (name.as_str(), endpoint));
        let all = in_file.chain(self.managed.domains.iter());
        all.filter(move |(name, _)| name.contains(part)).map(|(_, endpoint)| endpoint)
    }

    /// Returns the endpoint or pattern for the text of a pattern that is really a host name.
    pub(crate) fn endpoint_of_host(
        &self,
        public: Option<&PublicUrl>,
        name: &str,
    ) -> Option<String> {
        let by_domain = self.find(name.replace('*', "_").as_bytes()).map(ToString::to_string);
        let by_url = || Some(name.strip_suffix(public?.bare_host())?.strip_suffix('.')?.into());
        by_domain.or_else(by_url).filter(|endpoint| endpoint != name)
    }

    /// Returns whether a lowercase name is a custom domain, other than through a wildcard.
    pub(crate) fn has_exact(&self, name: &str) -> bool {
        let is_managed = self.managed.domains.get(name).is_some() && !name.starts_with('*');
        is_managed || self.file.exact.contains_key(name)
    }

    /// Returns the file's exact (non-wildcard) host names of an endpoint.
    pub(super) fn names_in_file(&self, endpoint: &EndpointId) -> &[String] {
        self.file.names_by_endpoint.get(endpoint).map_or(&[], Vec::as_slice)
    }

    /// Iterates over the managed domains of an endpoint that the file does not assign to another.
    pub(super) fn managed_names(&self, endpoint: &EndpointId) -> impl Iterator<Item = &String> {
        let all = self.managed.names_by_endpoint.get(endpoint.as_str()).into_iter().flatten();
        all.filter(move |name| self.find_in_file(name).is_none_or(|holder| holder == endpoint))
    }

    /// Returns one of the file's wildcard domains of an endpoint, without `*.`.
    pub(super) fn wildcard_in_file(&self, endpoint: &EndpointId) -> Option<&str> {
        self.file.wildcard_by_endpoint.get(endpoint).map(String::as_str)
    }

    /// Returns whether an endpoint has a wildcard domain, in the file or as a managed domain.
    pub(crate) fn has_wildcard(&self, endpoint: &EndpointId) -> bool {
        self.wildcard_in_file(endpoint).is_some() || self.has_managed_wildcard(endpoint)
    }

    /// Returns whether an endpoint has a managed wildcard domain.
    pub(super) fn has_managed_wildcard(&self, endpoint: &EndpointId) -> bool {
        !self.managed.wildcards.is_empty()
            && self
                .managed
                .names_by_endpoint
                .get(endpoint.as_str())
                .is_some_and(|names| names.iter().any(|name| name.starts_with('*')))
    }

    /// Returns the endpoint for `host`, ignoring any port.
    pub(crate) fn find(&self, host: &[u8]) -> Option<&EndpointId> {
        let has_file = !(self.file.exact.is_empty() && self.file.wildcards.is_empty());
        if !has_file && self.managed.domains.is_empty() {
            return None;
        }
        let name = normalize(host)?;
        let exact = has_file.then(|| self.find_in_file(&name)).flatten();
        exact
            .or_else(|| self.managed.domains.get(&name))
            .or_else(|| self.managed.by_wildcard(&name))
    }

    /// Returns whether a host for which [`find`](Self::find) has no endpoint lies below a managed
    /// wildcard. DNS wildcards match several labels, so the owner's domain leads such a host here.
    pub(super) fn is_too_deep_for_wildcard(&self, host: &[u8]) -> bool {
        let ManagedHosts { wildcards, server_names: server, .. } = &self.managed;
        let Some(name) = (!wildcards.is_empty()).then(|| normalize(host)).flatten() else {
            return false;
        };
        let parent = name.split_once('.').map(|(_, parent)| parent);
        let mut above = core::iter::successors(parent, |domain| Some(domain.split_once('.')?.1));
        above.any(|domain| wildcards.get(domain).is_some())
            && !server.acme_domains.iter().any(|own| covers(own, &name))
    }

    /// Returns whether a host is the server's even if it lies outside the public domain.
    pub(super) fn is_server_name(&self, host: &[u8]) -> bool {
        let Some(name) = normalize(host) else { return false };
        let ServerNames { acme_domains, certificate_wildcards, .. } = &self.managed.server_names;
        let mut own_names = acme_domains.iter().chain(certificate_wildcards.iter());
        name.ends_with(".localhost") || own_names.any(|own| covers(own, &name))
    }

    /// Returns the file's endpoint for a lowercase name. An exact match takes precedence, followed
    /// by the longest matching wildcard.
    pub(crate) fn find_in_file(&self, name: &str) -> Option<&EndpointId> {
        if let Some(found) = self.file.exact.get(name) {
            return Some(found);
        }
        let mut rest = name;
        while let Some((label, above)) = rest.split_once('.')
            && !label.is_empty()
        {
            if let Some(found) = self.file.wildcards.get(above) {
                return Some(found);
            }
            rest = above;
        }
        None
    }
}

impl ManagedHosts {
    fn by_wildcard(&self, name: &str) -> Option<&EndpointId> {
        let (label, parent) = name.split_once('.')?;
        let endpoint = self.wildcards.get(parent).filter(|_| !label.is_empty())?;
        let ServerNames { public_domain, acme_domains, .. } = &self.server_names;
        let is_public = public_domain
            .as_deref()
            .is_some_and(|public_domain| [name, parent].contains(&public_domain));
        (!is_public && acme_domains.iter().all(|own| own != name)).then_some(endpoint)
    }
}

/// Returns whether a certificate for `pattern` is valid for `name`. A wildcard matches one label.
fn covers(pattern: &str, name: &str) -> bool {
    match pattern.strip_prefix("*.") {
        Some(domain) => name.split_once('.').is_some_and(|(_, parent)| parent == domain),
        None => pattern == name,
    }
}

/// Returns a host in lowercase, without its port and its trailing dot.
pub(super) fn normalize(host: &[u8]) -> Option<Cow<'_, str>> {
    let name = core::str::from_utf8(without_port(host)?).ok()?;
    let name = name.strip_suffix('.').unwrap_or(name);
    let mut name = Cow::from(Some(name).filter(|name| name.len() <= NAME_MAX)?);
    if name.bytes().any(|byte| byte.is_ascii_uppercase()) {
        name.to_mut().make_ascii_lowercase();
    }
    Some(name)
}

/// The maximum length of a host name, in bytes (RFC 1035, section 2.3.4).
pub(super) const NAME_MAX: usize = 253;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exact_host_wins_over_the_longest_matching_wildcard() {
        let mut hosts = Hosts::default();
        let mut add = |host: &str, endpoint: &str| hosts.add(host, &endpoint.parse().unwrap());
        assert_eq!(add("api.A.com", "a"), Ok(()));
        assert_eq!(add("*.a.com", "b"), Ok(()));
        assert_eq!(add("*.eu.a.com.", "c"), Ok(()));
        assert_eq!(add("*.eu.a.com", "c"), Ok(()), "adding the same mapping again succeeds");
        assert_eq!(add("*.eu.a.com", "d"), Err(HostError::Taken("c".parse().unwrap())));
        for wrong in ["", "*", "*.", "a..b", "a.com:80", "https://a.com", "*.*.com", "a*.com", "é"]
        {
            assert_eq!(add(wrong, "a"), Err(HostError::Malformed), "{wrong}");
        }
        let long = ["x."; 200].concat() + "a.com";
        for (host, endpoint) in [
            ("api.a.com", Some("a")),
            ("API.a.COM.:8001", Some("a")),
            ("x.a.com", Some("b")),
            ("y.x.a.com", Some("b")),
            ("eu.a.com", Some("b")),
            ("x.eu.a.com", Some("c")),
            ("a.com", None),
            (".a.com", None),
            ("xa.com", None),
            ("api.a.com.evil.com", None),
            ("[::1]:80", None),
            (&long, None),
        ] {
            assert_eq!(hosts.find(host.as_bytes()).map(EndpointId::as_str), endpoint, "{host}");
        }
    }
}
