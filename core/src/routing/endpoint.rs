//! Endpoint IDs, and how to determine the endpoint of a request.

use super::hosts::Hosts;
use super::public_url::PublicUrl;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::protocols::head::{Fields, RequestHead, is_valid_authority};
use core::borrow::Borrow;
use core::net::Ipv4Addr;

/// The lowercase name of the header with which a client selects an endpoint.
pub const HEADER: &str = "x-pico-endpoint";

/// The maximum length of an endpoint ID, in bytes.
pub(super) const BYTES_MAX: usize = 128;

/// The name of an endpoint: 1 to 128 unreserved URI characters (RFC 3986, section 2.3), in
/// lowercase.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct EndpointId(pub(super) Arc<str>);

impl EndpointId {
    /// Parses an endpoint ID and converts it to lowercase.
    pub fn parse(bytes: &[u8]) -> Result<Self, Reason> {
        let unreserved =
            |b: &u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'.' | b'_' | b'~');
        if bytes.is_empty() || bytes.len() > BYTES_MAX || !bytes.iter().all(unreserved) {
            return Err(Reason::InvalidEndpoint);
        }
        let text = core::str::from_utf8(bytes).map_err(|_| Reason::InvalidEndpoint)?;
        if text.bytes().any(|b| b.is_ascii_uppercase()) {
            return Ok(Self(text.to_ascii_lowercase().into()));
        }
        Ok(Self(text.into()))
    }

    /// Returns the endpoint ID as a string.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns `true` if agents can serve this endpoint and clients can request it. IDs that start
    /// with `~` are reserved.
    pub fn is_public(&self) -> bool {
        !self.0.starts_with('~')
    }

    /// Returns the name of the tenant that owns this endpoint, if such a tenant exists.
    #[doc(hidden)]
    pub fn tenant_name(&self) -> &str {
        self.0.split_once('-').map_or(&self.0, |(name, _)| name)
    }
}

impl Borrow<str> for EndpointId {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl core::fmt::Display for EndpointId {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str(&self.0)
    }
}

impl core::str::FromStr for EndpointId {
    type Err = Reason;

    fn from_str(text: &str) -> Result<Self, Reason> {
        Self::parse(text.as_bytes())
    }
}

/// Returns the endpoint of a request: the `x-pico-endpoint` header if present, and otherwise the
/// first label of the host name. The host must have several labels and must not be an IP address.
pub fn endpoint_of(head: &RequestHead) -> Result<EndpointId, Reason> {
    endpoint_among(&Hosts::default(), head)
}

/// Like [`endpoint_of`], but the custom domains in `hosts` take precedence over the first label of
/// the host name.
pub fn endpoint_among(hosts: &Hosts, head: &RequestHead) -> Result<EndpointId, Reason> {
    endpoint_by_header(&head.fields).unwrap_or_else(|| endpoint_by_host(hosts, None, head))
}

/// Returns the endpoint that the `x-pico-endpoint` header selects, if the header is present.
pub(crate) fn endpoint_by_header(fields: &Fields) -> Option<Result<EndpointId, Reason>> {
    single_header(fields, HEADER).map(|value| EndpointId::parse(value?))
}

/// Returns the endpoint that the request's host selects: by a custom domain, by the labels before
/// the domain of `public`, or else by the first label. With `public`, only the first label of one of
/// the server's names counts.
pub(crate) fn endpoint_by_host(
    hosts: &Hosts,
    public: Option<&PublicUrl>,
    head: &RequestHead,
) -> Result<EndpointId, Reason> {
    endpoint_by_name(hosts, public, host_of(head)?)
}

/// Like [`endpoint_by_host`], for a host with an optional port.
pub(crate) fn endpoint_by_name(
    hosts: &Hosts,
    public: Option<&PublicUrl>,
    host: &[u8],
) -> Result<EndpointId, Reason> {
    if let Some(endpoint) = hosts.find(host) {
        return Ok(endpoint.clone());
    }
    let name = host_name(host).ok_or(Reason::MissingEndpoint)?;
    if let Some(endpoint) = public.and_then(|public| public.endpoint(name)) {
        return endpoint;
    }
    if hosts.is_too_deep_for_wildcard(host) {
        return Err(Reason::InvalidEndpoint);
    }
    // The DNS record of a removed custom domain can still point to this server. Its requests must
    // not reach an endpoint that is named like the domain's first label.
    if public.is_some() && !hosts.is_server_name(host) {
        return Err(Reason::MissingEndpoint);
    }
    let dot = name.iter().position(|b| *b == b'.').ok_or(Reason::MissingEndpoint)?;
    core::str::from_utf8(name).map_err(|_| Reason::InvalidEndpoint)?;
    EndpointId::parse(name.get(..dot).unwrap_or_default())
}

/// Returns the endpoint that the target of a CONNECT request selects: by a custom domain, by the
/// labels before the domain of `public`, or else by the whole host name.
pub(crate) fn endpoint_by_authority(
    hosts: &Hosts,
    public: Option<&PublicUrl>,
    authority: &[u8],
) -> Result<EndpointId, Reason> {
    if !is_valid_authority(authority) {
        return Err(Reason::BadRequest);
    }
    if let Some(endpoint) = hosts.find(authority) {
        return Ok(endpoint.clone());
    }
    let name = host_name(authority).ok_or(Reason::InvalidEndpoint)?;
    public.and_then(|public| public.endpoint(name)).unwrap_or_else(|| EndpointId::parse(name))
}

/// Returns the value of the header `name`, or an error if the header is repeated.
fn single_header<'a>(fields: &'a Fields, name: &str) -> Option<Result<&'a [u8], Reason>> {
    let mut values = fields.all(name);
    let first = values.next()?;
    Some(if values.next().is_some() { Err(Reason::InvalidEndpoint) } else { Ok(first) })
}

/// Returns the request's host: the authority of an absolute-form target (RFC 9112, section 3.2.2),
/// or else the `Host` header.
pub(crate) fn host_of(head: &RequestHead) -> Result<&[u8], Reason> {
    if let Some(absolute) = head.absolute()? {
        return Ok(absolute.authority);
    }
    single_header(&head.fields, "host").unwrap_or(Err(Reason::MissingEndpoint))
}

/// Returns a host without its port and trailing dot, or `None` if it is an IP address.
pub(crate) fn host_name(host: &[u8]) -> Option<&[u8]> {
    let name = without_port(host)?;
    let name = name.strip_suffix(b".").unwrap_or(name);
    let is_address = core::str::from_utf8(name).is_ok_and(|text| text.parse::<Ipv4Addr>().is_ok());
    (!is_address).then_some(name)
}

/// Strips the port from a host. Returns `None` for an IPv6 literal.
pub(super) fn without_port(host: &[u8]) -> Option<&[u8]> {
    if host.first() == Some(&b'[') {
        return None;
    }
    Some(host.split(|b| *b == b':').next().unwrap_or_default())
}
