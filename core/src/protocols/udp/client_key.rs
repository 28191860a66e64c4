//! How an agent recognizes the client of an earlier flow (`spec/udp.md`, "Sessions").

use crate::basics::address::is_local;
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
        let source = addresses.source;
        if source.ip().is_unspecified() || source.port() == 0 {
            return None;
        }
        let entry = match head.fields.get(ENTRY_HEADER) {
            Some(text) => Some(str::from_utf8(text).ok()?.parse().ok()?),
            // An older node on the path neither sends nor forwards the header.
            None if is_local(source.ip()) => return None,
            None => None,
        };
        Some(Self { source, destination: addresses.destination, entry })
    }

    /// Names the entry node in a request, if a client of another node can have the same addresses.
    /// That happens behind a relay on each host, such as Docker's proxy. `node` is the gossip address.
    pub(crate) fn write_entry(fields: &mut Fields, source: IpAddr, node: IpAddr) {
        if is_local(source) {
            fields.push(ENTRY_HEADER.as_bytes(), node.to_string().as_bytes());
        }
    }
}
