//! Selection of the HTTP version that the agent uses with a service.

use pico_core::agent::Protocol;
use pico_core::host::Transport;

/// The configured HTTP version of a service (`service.protocol`).
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) enum HttpVersion {
    /// HTTP/2 for gRPC calls and HTTP/1 for everything else.
    #[default]
    Auto,
    Http1,
    Http2,
    /// No HTTP at all: the listener forwards raw TCP.
    Tcp,
    /// The listener forwards UDP datagrams.
    Udp,
}

impl HttpVersion {
    /// Parses a protocol name. `h2` and `h2c` are equivalent, because the service address already
    /// determines whether TLS is used.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        match text.to_ascii_lowercase().as_str() {
            "auto" => Ok(Self::Auto),
            "http1" => Ok(Self::Http1),
            "h2c" | "h2" => Ok(Self::Http2),
            "tcp" => Ok(Self::Tcp),
            "udp" => Ok(Self::Udp),
            _ => Err(format!("expected auto, http1, h2c, h2, tcp or udp, not {text:?}")),
        }
    }

    /// Returns `tcp` or `udp`, or `None` for HTTP.
    pub(super) const fn layer4_name(self) -> Option<&'static str> {
        match self {
            Self::Auto | Self::Http1 | Self::Http2 => None,
            Self::Tcp => Some("tcp"),
            Self::Udp => Some("udp"),
        }
    }

    /// Converts the setting to a [`Protocol`], using `transport` as the transport for HTTP/2
    /// connections.
    pub(super) const fn to_protocol(self, transport: Transport) -> Protocol {
        match self {
            Self::Auto => Protocol::Auto(transport),
            Self::Http1 | Self::Tcp | Self::Udp => Protocol::Http1,
            Self::Http2 => Protocol::Http2(transport),
        }
    }
}
