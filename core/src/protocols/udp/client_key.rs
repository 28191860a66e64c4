//! How an agent recognizes the client of an earlier flow (`spec/udp.md`, "Sessions").

use crate::basics::prelude::*;
use crate::protocols::head::{Fields, RequestHead};
use crate::protocols::http1::rules::ENTRY_HEADER;
use crate::protocols::tcp::call::parse_addresses;

/// Identifies the client of a flow, independently of the tunnel and of the run of the entry node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct ClientKey {
    source: SocketAddr,
    /// A proxy or NAT can use one source address for different clients toward different addresses.
    destination: SocketAddr,
    /// The entry node, if the source address is meaningful only there.
    entry: Option<IpAddr>,
}

impl ClientKey {
    /// Reads the key from the request of a flow. Returns `None` if the client is unknown.
    pub(crate) fn from_request(head: &RequestHead) -> Option<Self> {
        let addresses = parse_addresses(head);
        let entry = match head.fields.get(ENTRY_HEADER) {
            Some(text) => Some(str::from_utf8(text).ok()?.parse().ok()?),
            None => None,
        };
        let source = addresses.source;
        let is_known = !source.ip().is_unspecified() && source.port() != 0;
        is_known.then_some(Self { source, destination: addresses.destination, entry })
    }

    /// Names the entry node in a request, if a client of another node can have the same addresses.
    /// That happens behind a relay on each host, such as Docker's proxy.
    pub(crate) fn write_entry(fields: &mut Fields, source: IpAddr, node: IpAddr) {
        let is_local = match source.to_canonical() {
            IpAddr::V4(ip) => {
                // The shared address space of RFC 6598.
                let is_shared = matches!(ip.octets(), [100, 64..128, ..]);
                ip.is_private() || ip.is_loopback() || ip.is_link_local() || is_shared
            }
            IpAddr::V6(ip) => {
                ip.is_unique_local() || ip.is_loopback() || ip.is_unicast_link_local()
            }
        };
        if is_local {
            fields.push(ENTRY_HEADER.as_bytes(), node.to_string().as_bytes());
        }
    }
}
