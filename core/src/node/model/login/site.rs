//! The host names on which users can log in.

use crate::basics::prelude::*;
use crate::basics::varint::{self, Cursor};
use crate::protocols::head::RequestHead;
use crate::proxy::error_page::is_navigation;
use crate::routing::own_hosts::OwnHosts;
use crate::routing::{EndpointId, Hosts, PublicUrl, host_name, host_of};
use http::Method;

/// An endpoint under one of its own host names. Tickets and sessions are valid for one site.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Site {
    /// The host name, with the scheme and the port of the public URL.
    pub(crate) origin: String,
    pub(crate) endpoint: EndpointId,
}

impl Site {
    /// Returns the site of a request for `endpoint`, or `None` if the host is neither that
    /// endpoint's public host nor one of its custom domains.
    ///
    /// A client can also select an endpoint with a header, or with the first label of any host. A
    /// ticket must never be sent to such a host, which can belong to anyone.
    pub(crate) fn from_request(
        head: &RequestHead,
        endpoint: &EndpointId,
        public: &PublicUrl,
        hosts: &Hosts,
    ) -> Option<Self> {
        let host = host_of(head).ok()?;
        let name = host_name(host)?;
        let own_hosts = OwnHosts { endpoint, hosts, public: Some(public), is_client_local: false };
        let is_own = own_hosts.contains(host);
        let name = core::str::from_utf8(name).ok()?.to_ascii_lowercase();
        is_own.then(|| Self { origin: public.origin(&name), endpoint: endpoint.clone() })
    }

    pub(crate) fn is_secure(&self) -> bool {
        self.origin.starts_with("https:")
    }

    /// Returns whether a page of another origin has caused the request, other than with a link.
    ///
    /// `SameSite` does not cover this, because all endpoints under one domain are the same site.
    pub(crate) fn is_cross_origin(&self, head: &RequestHead) -> bool {
        // Safari keeps the `Origin` of the provider's form when redirects turn its POST into a GET.
        if head.fields.get("sec-fetch-mode").is_some() && can_redirect(head) {
            return false;
        }
        let relation = head.fields.get("sec-fetch-site");
        let is_own = |origin: &[u8]| {
            let scheme = if self.is_secure() { "https://" } else { "http://" };
            let authority = origin.strip_prefix(scheme.as_bytes());
            origin == self.origin.as_bytes()
                || authority.is_some_and(|authority| host_of(head).is_ok_and(|host| host == authority))
                // A page with `Referrer-Policy: no-referrer` hides its origin even from itself.
                || origin == b"null" && relation == Some(b"same-origin")
        };
        if head.fields.get("origin").is_some() {
            return !head.fields.all("origin").all(is_own);
        }
        matches!(relation, Some(b"same-site" | b"cross-site")) && !can_redirect(head)
    }

    /// Returns the associated data that binds a value with this purpose to the site.
    pub(super) fn associated_data(&self, purpose: &str) -> String {
        format!("{purpose} {} {}", self.origin, self.endpoint)
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        varint::put_length_prefixed(out, self.origin.as_bytes());
        varint::put_length_prefixed(out, self.endpoint.as_str().as_bytes());
    }

    pub(super) fn decode(from: &mut Cursor<'_>) -> Option<Self> {
        let origin = super::session::decode_string(from)?;
        Some(Self { origin, endpoint: EndpointId::parse(from.read_length_prefixed().ok()?).ok()? })
    }
}

/// Returns whether a request is a navigation that the browser can repeat after a login.
pub(crate) fn can_redirect(head: &RequestHead) -> bool {
    is_navigation(&head.fields) && matches!(head.method, Method::GET | Method::HEAD)
}
