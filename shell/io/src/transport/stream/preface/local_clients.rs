//! Prefaces that let a node recognize the clients and agents on its own machine.

use super::{ConnectionMetadata, Preface, Verdict};
use pico_core::internal::proxy_protocol::{HEADER_MAX, ParseResult, parse};

/// Asks for the local address of a connection. A client on the same machine has that address too.
#[derive(Debug)]
pub(crate) struct LocalAddress;

impl Preface for LocalAddress {
    fn limit(&self) -> usize {
        1
    }

    fn inspect(&self, _: &[u8], facts: &mut ConnectionMetadata) -> Verdict {
        facts.needs_local_address = true;
        Verdict::Continue(0)
    }
}

/// Reads the PROXY protocol header with which the balancer of `pico cluster` names a client on
/// another machine. Without that header, the client would seem to connect from loopback.
#[derive(Debug)]
pub(crate) struct RemoteClientHeader;

impl Preface for RemoteClientHeader {
    fn limit(&self) -> usize {
        HEADER_MAX
    }

    fn inspect(&self, bytes: &[u8], facts: &mut ConnectionMetadata) -> Verdict {
        match parse(bytes) {
            Ok(ParseResult::Incomplete(total)) => Verdict::NeedBytes(total),
            Ok(ParseResult::Header { length, addresses: Some(addresses) }) => {
                facts.peer = addresses.source;
                Verdict::Continue(length)
            }
            Ok(ParseResult::Header { addresses: None, .. }) | Err(_) => Verdict::Continue(0),
        }
    }
}
