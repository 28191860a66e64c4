//! The host names that belong to an endpoint (`spec/domains.md`).
//!
//! A client can also select an endpoint with a header, or with the first label of any host. The
//! host of such a request is the client's free choice.

use super::hosts::normalize;
use super::{EndpointId, Hosts, PublicUrl, endpoint_by_name, host_name};
use crate::basics::prelude::*;
use crate::protocols::head::Fields;

/// An endpoint's public host name and its custom domains.
pub(crate) struct OwnHosts<'a> {
    pub(crate) endpoint: &'a EndpointId,
    pub(crate) hosts: &'a Hosts,
    pub(crate) public: Option<&'a PublicUrl>,
}

impl OwnHosts<'_> {
    /// Replaces every other host in a forwarded request. The service behind a wildcard domain is
    /// usually a proxy, which would route such a host to a site that is not meant to be public.
    #[inline(never)]
    pub(crate) fn replace_foreign_hosts(&self, fields: &mut Fields, acme_domains: &[String]) {
        let is_own = |host: &&[u8]| self.contains(host) || self.is_server_alias(host, acme_domains);
        let host = fields.single_value("host").filter(is_own);
        // Both headers usually have the same value, which needs only one lookup.
        let forwarded = fields.single_value("x-forwarded-host");
        let forwarded = forwarded.filter(|name| host == Some(*name) || is_own(name));
        let host = match (host, forwarded) {
            (Some(_), Some(_)) => return,
            (Some(host), None) | (None, Some(host)) => host.to_vec(),
            (None, None) => self.default_host().into_bytes(),
        };
        fields.set(b"Host", &host);
        fields.set(b"X-Forwarded-Host", &host);
        fields.retain(|name, _| !name.eq_ignore_ascii_case(b"x-forwarded-server"));
    }

    /// Returns whether a host, which can have a port, belongs to the endpoint.
    pub(crate) fn contains(&self, host: &[u8]) -> bool {
        let by_public_url = || self.public?.endpoint(host_name(host)?)?.ok();
        is_plain(host)
            && self.hosts.find(host).cloned().or_else(by_public_url).as_ref() == Some(self.endpoint)
    }

    /// Returns whether a host is the endpoint's name under another domain of the server.
    fn is_server_alias(&self, host: &[u8], acme_domains: &[String]) -> bool {
        let Self { endpoint, hosts, public } = *self;
        let Some(name) = normalize(host) else { return false };
        let Some((_, parent)) = name.split_once('.') else { return false };
        let covers = |domain: &String| *domain == name || domain.strip_prefix("*.") == Some(parent);
        // A server with only an endpoints file need not know the domain that its clients use.
        let allows_any_domain = public.is_none() && !hosts.has_managed_wildcard(endpoint);
        is_plain(host)
            && (allows_any_domain || acme_domains.iter().any(covers))
            && endpoint_by_name(hosts, public, host).is_ok_and(|selected| selected == *endpoint)
    }

    fn default_host(&self) -> String {
        let Self { endpoint, hosts, public } = *self;
        let domains = hosts.names_in_file(endpoint).iter().chain(hosts.managed_names(endpoint));
        let domains = domains
            .map(|name| name.replace('*', endpoint.as_str()))
            .chain(hosts.wildcard_in_file(endpoint).map(|parent| format!("{endpoint}.{parent}")));
        let mut names = public.and_then(|public| public.host(endpoint)).into_iter().chain(domains);
        names.find(|name| self.contains(name.as_bytes())).unwrap_or_else(|| NO_HOST.into())
    }
}

/// Returns whether a host has no characters with which a label could encode another name.
fn is_plain(host: &[u8]) -> bool {
    host.iter().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:".contains(byte))
}

/// A name that no site has (RFC 6761, section 6.4).
const NO_HOST: &str = "pico.invalid";
