//! The public URLs at which clients reach endpoints (`spec/routing.md`).

use super::hosts::NAME_MAX;
use super::{EndpointId, Hosts, RouteKey};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;

/// A template for the public URLs of a node's endpoints, such as `https://*.example.com`. The
/// endpoint ID replaces the `*`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PublicUrl {
    /// The URL scheme, including `://`.
    scheme: String,
    /// The part of the host name after the endpoint ID, including the leading dot.
    domain: String,
    /// The port with its leading colon, or empty.
    port: String,
}

impl PublicUrl {
    /// Parses a URL template. Returns `None` if `text` is not of the form
    /// `http[s]://*.domain[:port]`.
    pub fn parse(text: &str) -> Option<Self> {
        let scheme = ["https://", "http://"].into_iter().find(|scheme| text.starts_with(scheme))?;
        let rest = text.strip_prefix(scheme)?;
        let rest = rest.strip_suffix('/').unwrap_or(rest).strip_prefix('*')?;
        let (domain, port) = rest.split_at(rest.find(':').unwrap_or(rest.len()));
        let is_port = |port: &str| port.parse::<u16>().is_ok_and(|port| port > 0);
        let is_domain = domain.strip_prefix('.')?.split('.').all(is_label);
        let is_fine = is_domain && port.strip_prefix(':').is_none_or(is_port);
        let [scheme, domain, port] = [scheme, domain, port].map(String::from);
        is_fine.then_some(Self { scheme, domain, port })
    }

    /// Returns the public URL of an endpoint, or `None` if its ID is not valid in a host name.
    pub fn of(&self, endpoint: &EndpointId) -> Option<String> {
        Some(format!("{}{}{}", self.scheme, self.host(endpoint)?, self.port))
    }

    /// Returns the origin of `host` with this scheme and port, as a browser writes it.
    pub(crate) fn origin(&self, host: &str) -> String {
        format!("{}{host}{}", self.scheme, self.explicit_port())
    }

    /// Returns the port with its leading colon, or nothing if it is the scheme's default.
    pub(super) fn explicit_port(&self) -> &str {
        let is_default =
            matches!((&*self.scheme, &*self.port), ("https://", ":443") | ("http://", ":80"));
        if is_default { "" } else { &self.port }
    }

    /// Returns the domain without `*.`.
    pub(crate) fn bare_host(&self) -> &str {
        self.domain.trim_start_matches('.')
    }

    /// Returns the host name in the public URL of an endpoint.
    pub(crate) fn host(&self, endpoint: &EndpointId) -> Option<String> {
        let id = endpoint.as_str();
        let domain = &self.domain;
        let is_valid = id.split('.').all(is_label) && id.len() + domain.len() <= NAME_MAX;
        is_valid.then(|| format!("{id}{domain}"))
    }

    /// Returns the endpoint that a host name selects, or `None` if the name is outside the public
    /// domain. `name` has no port and no trailing dot.
    pub(crate) fn endpoint(&self, name: &[u8]) -> Option<Result<EndpointId, Reason>> {
        // A proxy in front could normalize such a name to one under the public domain, so it must
        // not be routed by its first label.
        if name.contains(&b'%') || name.ends_with(b".") || name.windows(2).any(|two| two == b"..") {
            return Some(Err(Reason::InvalidEndpoint));
        }
        let domain = self.domain.as_bytes();
        if domain.strip_prefix(b".").is_some_and(|bare| name.eq_ignore_ascii_case(bare)) {
            return Some(Err(Reason::MissingEndpoint));
        }
        let (prefix, suffix) = name.split_at_checked(name.len().checked_sub(domain.len())?)?;
        suffix.eq_ignore_ascii_case(domain).then(|| EndpointId::parse(prefix))
    }

    /// Returns all public URLs of an endpoint: one per custom domain, and the one derived from its
    /// ID unless that host name is assigned to another endpoint.
    pub(crate) fn urls_for(&self, endpoint: &EndpointId, hosts: &Hosts) -> Vec<String> {
        let Self { scheme, domain, port } = self;
        let given =
            hosts.names_in_file(endpoint).iter().map(|host| format!("{scheme}{host}{port}"));
        let mut all: Vec<String> = given.collect();
        let holder = hosts.find(format!("{endpoint}{domain}").as_bytes());
        let own = self.of(endpoint).filter(|_| holder.is_none_or(|holder| holder == endpoint));
        if let Some(own) = own.filter(|own| !all.contains(own)) {
            all.push(own);
        }
        // These come last, because their DNS records may not exist yet.
        let managed = hosts.managed_names(endpoint).map(|host| format!("{scheme}{host}{port}"));
        let managed: Vec<_> = managed.filter(|url| !all.contains(url)).collect();
        all.extend(managed);
        all
    }
}

/// Returns the address of a public port, such as `tcp://db.example.com:20417`. Without a public URL,
/// the host is `*`, which stands for any address of the server.
pub(crate) fn port_url(public: Option<&PublicUrl>, key: &RouteKey, number: u16) -> String {
    let host = public.map(|url| url.host(&key.id).unwrap_or_else(|| url.bare_host().into()));
    format!("{}://{}:{number}", key.protocol.name(), host.as_deref().unwrap_or("*"))
}

/// Returns `true` if `text` is a valid DNS label (RFC 1035, section 2.3.4).
fn is_label(text: &str) -> bool {
    let letter = |b: u8| b.is_ascii_alphanumeric() || b"-_".contains(&b);
    (1..=63).contains(&text.len()) && text.bytes().all(letter)
}
