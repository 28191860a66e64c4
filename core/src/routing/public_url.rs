//! The public URLs at which clients reach endpoints (`spec/routing.md`).

use super::{EndpointId, Hosts};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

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

    /// Returns the public URL of an endpoint, or `None` if its ID is not a valid DNS label.
    pub fn of(&self, endpoint: &EndpointId) -> Option<String> {
        let Self { scheme, domain, port } = self;
        let id = endpoint.as_str();
        is_label(id).then(|| format!("{scheme}{id}{domain}{port}"))
    }
}

impl PublicUrl {
    /// Returns all public URLs of an endpoint: one per custom domain, and the one derived from its
    /// ID unless that host name is assigned to another endpoint.
    pub(crate) fn all(&self, endpoint: &EndpointId, hosts: &Hosts) -> Vec<String> {
        let Self { scheme, domain, port } = self;
        let given = hosts.names(endpoint).iter().map(|host| format!("{scheme}{host}{port}"));
        let mut all: Vec<String> = given.collect();
        let holder = hosts.find(format!("{endpoint}{domain}").as_bytes());
        let own = self.of(endpoint).filter(|_| holder.is_none_or(|holder| holder == endpoint));
        if let Some(own) = own.filter(|own| !all.contains(own)) {
            all.push(own);
        }
        all
    }
}

/// Returns `true` if `text` is a valid DNS label (RFC 1035, section 2.3.4).
fn is_label(text: &str) -> bool {
    let letter = |b: u8| b.is_ascii_alphanumeric() || b"-_".contains(&b);
    (1..=63).contains(&text.len()) && text.bytes().all(letter)
}
