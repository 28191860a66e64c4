//! The host names that a service may receive (`spec/routing.md`).
//!
//! A client that selects an endpoint with a header is free to choose the host. The service is often
//! a web server or a proxy, which would route that host to a site that the endpoint does not expose.

use super::hosts::normalize;
use super::{EndpointId, Hosts, PublicUrl, endpoint_by_name, host_name};
use crate::basics::prelude::*;
use crate::protocols::head::Fields;

/// An endpoint's public host name and its custom domains.
pub(crate) struct OwnHosts<'a> {
    pub(crate) endpoint: &'a EndpointId,
    pub(crate) hosts: &'a Hosts,
    pub(crate) public: Option<&'a PublicUrl>,
    /// Whether the client is on the node's machine, where names under `.localhost` lead to the node.
    pub(crate) is_client_local: bool,
}

/// Returns whether a name is that of an endpoint which is online, or has a rule or a history.
pub(crate) type IsKnown<'a> = &'a dyn Fn(&str) -> bool;

impl OwnHosts<'_> {
    /// Replaces a foreign host in the `Host` and `X-Forwarded-Host` of a forwarded request.
    #[inline(never)]
    pub(crate) fn replace_foreign_hosts(&self, fields: &mut Fields, is_known: IsKnown<'_>) {
        let original = fields.get("host");
        let forwarded = fields.get("x-forwarded-host");
        // An HTTP/1.0 client can omit the host.
        let is_allowed = |host: Option<&[u8]>| self.allows(host.unwrap_or_default(), is_known);
        let is_host_allowed = is_allowed(original);
        // Both headers usually have the same value, which needs only one lookup.
        let is_forwarded_allowed =
            if forwarded == original { is_host_allowed } else { is_allowed(forwarded) };
        let kept = match (is_host_allowed, is_forwarded_allowed) {
            (true, true) => return,
            (true, false) => original,
            (false, true) => forwarded,
            (false, false) => None,
        };
        let host = match kept {
            Some(host) => host.to_vec(),
            None => self.substitute(original.unwrap_or_default(), is_known).into_bytes(),
        };
        fields.set(b"Host", &host);
        fields.set(b"X-Forwarded-Host", &host);
        fields.retain(|name, _| !name.eq_ignore_ascii_case(b"x-forwarded-server"));
    }

    /// Returns whether a host, which can have a port, is the endpoint's public host name or one of
    /// its custom domains.
    pub(crate) fn contains(&self, host: &[u8]) -> bool {
        let by_public_url = || self.public?.endpoint(host_name(host)?)?.ok();
        is_plain(host)
            && self.hosts.find(host).cloned().or_else(by_public_url).as_ref() == Some(self.endpoint)
    }

    /// Returns whether a host, which can have a port, belongs to another endpoint.
    pub(crate) fn selects_other(&self, host: &[u8], is_known: IsKnown<'_>) -> bool {
        let Self { endpoint, hosts, public, .. } = *self;
        if public.is_some() {
            return endpoint_by_name(hosts, public, host).is_ok_and(|other| other != *endpoint);
        }
        if let Some(holder) = hosts.find(host) {
            return holder != endpoint;
        }
        // Any name can be the server's own, so only the label of an existing endpoint counts.
        let Some(name) = host_name(host) else { return false };
        let label = name.split(|byte| *byte == b'.').next().and_then(normalize);
        // An escape could hide the name of any endpoint.
        label.is_some_and(|label| {
            label != endpoint.as_str() && (label.contains('%') || is_known(&label))
        })
    }

    /// Returns whether the endpoint's service may receive a host.
    fn allows(&self, host: &[u8], is_known: IsKnown<'_>) -> bool {
        let Self { endpoint, hosts, public, .. } = *self;
        // The service behind a wildcard is a proxy for many sites, so it never gets an unknown name.
        if public.is_none() && !hosts.has_wildcard(endpoint) {
            return !self.selects_other(host, is_known);
        }
        // A web server does not know such a name, and would show a stranger its default site.
        if public.is_some() && !self.is_client_local && is_under_localhost(host) {
            return self.contains(host);
        }
        if hosts.has_managed_wildcard(endpoint) && !hosts.is_server_name(host) {
            return self.contains(host);
        }
        is_plain(host)
            && endpoint_by_name(hosts, public, host).is_ok_and(|selected| selected == *endpoint)
    }

    /// Returns the host that the service receives instead of `foreign`.
    fn substitute(&self, foreign: &[u8], is_known: IsKnown<'_>) -> String {
        let Self { endpoint, hosts, public, .. } = *self;
        let domains = hosts.names_in_file(endpoint).iter().chain(hosts.managed_names(endpoint));
        let domains = domains
            .map(|name| name.replace('*', endpoint.as_str()))
            .chain(hosts.wildcard_in_file(endpoint).map(|parent| format!("{endpoint}.{parent}")));
        let mut names = public.and_then(|public| public.host(endpoint)).into_iter().chain(domains);
        if let Some(name) = names.find(|name| self.contains(name.as_bytes())) {
            return name + public.map_or("", PublicUrl::explicit_port);
        }
        // The endpoint has no name of its own, so use its name in the domain that the client chose.
        let foreign = String::from_utf8_lossy(foreign);
        let domain = foreign.trim_start_matches(|c| c != '.' && c != ':');
        let sibling = format!("{endpoint}{domain}");
        if self.allows(sibling.as_bytes(), is_known) { sibling } else { NO_HOST.into() }
    }
}

/// Returns whether a host, which can have a port, is a name under `.localhost`.
pub(crate) fn is_under_localhost(host: &[u8]) -> bool {
    let suffix = host_name(host).and_then(<[u8]>::last_chunk::<10>);
    suffix.is_some_and(|suffix| suffix.eq_ignore_ascii_case(b".localhost"))
}

/// Returns whether a host has no characters with which a label could encode another name.
fn is_plain(host: &[u8]) -> bool {
    host.iter().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:~".contains(byte))
}

/// A name that no site has (RFC 6761, section 6.4).
const NO_HOST: &str = "pico.invalid";
