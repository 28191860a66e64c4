//! The preface that reads a PROXY protocol header (`spec/tls.md`).

use super::{ConnectionMetadata, Preface, Rejection, Verdict};
use pico_core::endpoints::NetworkSet;
use pico_core::internal::proxy_protocol::{Error, HEADER_MAX, ParseResult, parse};

/// The ports on which connections start with a PROXY protocol header.
#[derive(Clone, Copy, Default, Debug)]
pub struct ProxyProtocol {
    /// The proxy port and the redirect port.
    pub proxy: bool,
    /// The upstream port.
    pub upstream: bool,
    /// Whether the proxy port is behind the balancer of `pico cluster`.
    pub from_local_balancer: bool,
}

/// Requires every connection to come from a layer 4 proxy and to start with a PROXY protocol
/// header, whose source address then replaces the peer's.
#[derive(Debug)]
pub(crate) struct ProxyHeader {
    port: &'static str,
    trusted: NetworkSet,
}

impl ProxyHeader {
    /// Creates the preface for the port that the log calls `port`.
    pub(crate) const fn new(port: &'static str, trusted: NetworkSet) -> Self {
        Self { port, trusted }
    }

    /// Makes the header optional, for a port that does not use the client's address.
    pub(crate) const fn optional(self) -> impl Preface {
        OptionalHeader(self)
    }

    fn trusts(&self, facts: &ConnectionMetadata) -> bool {
        self.trusted.contains(facts.peer.ip().to_canonical())
    }

    const fn rejection(&self, (reason, hint): (&'static str, &'static str)) -> Rejection {
        Rejection { port: self.port, reason, hint }
    }
}

impl Preface for ProxyHeader {
    fn limit(&self) -> usize {
        HEADER_MAX
    }

    fn inspect(&self, bytes: &[u8], facts: &mut ConnectionMetadata) -> Verdict {
        if !self.trusts(facts) {
            return Verdict::Reject(self.rejection(UNTRUSTED));
        }
        match parse(bytes) {
            Ok(ParseResult::Incomplete(total)) => Verdict::NeedBytes(total),
            Ok(ParseResult::Header { length, addresses }) => {
                if let Some(addresses) = addresses {
                    facts.peer = addresses.source;
                    facts.info.local = Some(addresses.destination);
                }
                Verdict::Continue(length)
            }
            Err(Error::Missing) => Verdict::Reject(self.rejection(MISSING)),
            Err(Error::Malformed) => Verdict::Reject(self.rejection(MALFORMED)),
            Err(Error::TooLarge) => Verdict::Reject(self.rejection(TOO_LARGE)),
        }
    }

    fn incomplete_rejection(&self) -> Option<Rejection> {
        Some(self.rejection(INCOMPLETE))
    }
}

/// Skips a layer 4 proxy's header, if there is one. The addresses are ignored, because a client
/// could have sent the header through a proxy that adds none.
#[derive(Debug)]
struct OptionalHeader(ProxyHeader);

impl Preface for OptionalHeader {
    fn limit(&self) -> usize {
        HEADER_MAX
    }

    fn inspect(&self, bytes: &[u8], facts: &mut ConnectionMetadata) -> Verdict {
        if !self.0.trusts(facts) {
            return Verdict::Continue(0);
        }
        match parse(bytes) {
            Ok(ParseResult::Incomplete(total)) => Verdict::NeedBytes(total),
            Ok(ParseResult::Header { length, .. }) => Verdict::Continue(length),
            Err(Error::Missing) => Verdict::Continue(0),
            Err(Error::Malformed) => Verdict::Reject(self.0.rejection(MALFORMED)),
            Err(Error::TooLarge) => Verdict::Reject(self.0.rejection(TOO_LARGE)),
        }
    }
}

const UNTRUSTED: (&str, &str) = (
    "the port requires the PROXY protocol, and the peer is not a trusted proxy",
    "connect through the load balancer; if this peer is the load balancer, add its address to \
     proxy.layer4-proxies (default: proxy.trusted-proxies)",
);
const MISSING: (&str, &str) = (
    "the connection does not start with a PROXY protocol header",
    "enable the PROXY protocol on the load balancer and its health checks, or disable \
     proxy-protocol for this port",
);
const MALFORMED: (&str, &str) = (
    "the PROXY protocol header is malformed",
    "configure the load balancer to send version 1 or 2 of the PROXY protocol",
);
const TOO_LARGE: (&str, &str) = (
    "the PROXY protocol header exceeds 4 KiB",
    "configure the load balancer to send fewer optional fields (TLVs)",
);
const INCOMPLETE: (&str, &str) = (
    "no complete PROXY protocol header arrived",
    "configure the load balancer to send the header as soon as it connects, or disable \
     proxy-protocol for this port",
);
