//! Routing keys, which keep endpoints with the same ID and different protocols apart.

use super::endpoint::{BYTES_MAX, EndpointId};
use crate::basics::reason::Reason;
use crate::protocols::head::RequestHead;
use crate::protocols::tcp::call::TransportProtocol;
use alloc::borrow::Cow;

/// The protocol that an endpoint serves.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[non_exhaustive]
pub enum Protocol {
    /// HTTP requests, including those that upgrade their connection.
    Http,
    /// TCP connections.
    Tcp,
    /// Flows of UDP datagrams.
    Udp,
}

/// The key of the routing table: an endpoint ID and a protocol.
///
/// Endpoints with the same ID and different protocols have separate upstreams. Tokens, access rules
/// and quotas apply to the ID, whatever the protocol.
///
/// # Examples
///
/// ```
/// use pico_core::routing::{Protocol, RouteKey};
///
/// let key = RouteKey::new(Protocol::Tcp, "db".parse()?)?;
/// let encoded = key.encode().into_owned();
/// assert_eq!(encoded.as_str(), "~tcp~db");
/// assert_eq!(RouteKey::decode(encoded), key);
/// # Ok::<(), pico_core::Reason>(())
/// ```
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[non_exhaustive]
pub struct RouteKey {
    // This field comes first, so that keys sort like their encodings.
    /// The protocol that the endpoint serves.
    pub protocol: Protocol,
    /// The endpoint's ID, without a protocol prefix.
    pub id: EndpointId,
}

impl Protocol {
    pub(crate) const ALL: [Self; 3] = [Self::Http, Self::Tcp, Self::Udp];

    /// Returns the protocol of a request on a tunnel or link.
    pub(crate) fn from_request(head: &RequestHead) -> Self {
        match TransportProtocol::from_request(head) {
            None => Self::Http,
            Some(TransportProtocol::Tcp) => Self::Tcp,
            Some(TransportProtocol::Udp) => Self::Udp,
        }
    }

    /// Returns the name used in the status API and in metric labels.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Tcp => "tcp",
            Self::Udp => "udp",
        }
    }

    /// Returns what precedes the ID in an encoded key.
    pub(crate) const fn prefix(self) -> &'static str {
        match self {
            Self::Http => "",
            Self::Tcp => "~tcp~",
            Self::Udp => "~udp~",
        }
    }
}

impl RouteKey {
    /// Creates a key.
    ///
    /// Returns [`Reason::InvalidEndpoint`] if the ID starts with `~`, or if the ID of a TCP or UDP
    /// endpoint is longer than 123 bytes.
    pub fn new(protocol: Protocol, id: EndpointId) -> Result<Self, Reason> {
        let fits = id.is_public() && protocol.prefix().len() + id.0.len() <= BYTES_MAX;
        if fits { Ok(Self { protocol, id }) } else { Err(Reason::InvalidEndpoint) }
    }

    pub(crate) const fn http(id: EndpointId) -> Self {
        Self { protocol: Protocol::Http, id }
    }

    /// Returns the keys to look up for an ID, one for each protocol.
    pub(crate) fn for_all_protocols(id: &EndpointId) -> [Self; Protocol::ALL.len()] {
        Protocol::ALL.map(|protocol| Self { protocol, id: id.clone() })
    }

    /// Returns the key as a single name, which nodes use in gossip and on links. The name of an
    /// HTTP endpoint is its ID. Other protocols add a prefix, such as `~tcp~`.
    pub fn encode(&self) -> Cow<'_, EndpointId> {
        match self.protocol.prefix() {
            "" => Cow::Borrowed(&self.id),
            prefix => Cow::Owned(EndpointId([prefix, &self.id.0].concat().into())),
        }
    }

    /// Reverses [`encode`](Self::encode). A name without a known prefix becomes the ID of an HTTP
    /// key, even if the name is [reserved](EndpointId::is_public).
    pub fn decode(encoded: EndpointId) -> Self {
        let mut others = Protocol::ALL.into_iter().filter(|protocol| *protocol != Protocol::Http);
        match others
            .find_map(|protocol| Some((protocol, encoded.0.strip_prefix(protocol.prefix())?)))
        {
            Some((protocol, id)) => Self { protocol, id: EndpointId(id.into()) },
            None => Self::http(encoded),
        }
    }
}

impl EndpointId {
    /// Returns whether this is an encoded routing key, and not another reserved name.
    #[doc(hidden)]
    pub fn is_route(&self) -> bool {
        let has_prefix = |protocol: Protocol| self.as_str().starts_with(protocol.prefix());
        self.is_public() || has_prefix(Protocol::Tcp) || has_prefix(Protocol::Udp)
    }
}

/// Parses the [encoded](RouteKey::encode) form, such as `shop` or `~tcp~db`.
impl core::str::FromStr for RouteKey {
    type Err = Reason;

    fn from_str(text: &str) -> Result<Self, Reason> {
        text.parse().map(Self::decode)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_sort_like_their_encodings() {
        let encodings = ["a", "a-b", "z", "~tcp~a", "~tcp~a-b", "~tcp~z", "~udp~a"];
        let keys = encodings.map(|text| text.parse::<RouteKey>().unwrap());
        assert!(encodings.is_sorted() && keys.is_sorted());
        for (key, text) in keys.iter().zip(encodings) {
            assert!(key.id.is_public());
            assert_eq!(key.encode().as_str(), text);
        }
    }

    #[test]
    fn an_id_must_leave_room_for_its_prefix() {
        let fits = |protocol, id: &str| RouteKey::new(protocol, id.parse().unwrap()).is_ok();
        assert!(fits(Protocol::Http, &"x".repeat(128)) && fits(Protocol::Tcp, &"x".repeat(123)));
        assert!(!fits(Protocol::Tcp, &"x".repeat(124)) && !fits(Protocol::Http, "~tcp~a"));
    }
}
