//! Services that run in the agent's own process, and are reached without a socket.
//!
//! The agent dials such a service with an ordinary [`Action::Dial`](crate::host::Action::Dial),
//! whose transport identifies the service and whose address is that of the client. The service sees
//! that address as its peer, so a connection carries the calls of only one client address.

use crate::basics::prelude::*;
use crate::interface::host::Transport;
use crate::protocols::head::RequestHead;
use crate::protocols::http1::rules::client_ip;
use crate::protocols::tcp;
use core::net::{Ipv4Addr, SocketAddr};

/// A service in the agent's own process.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct InProcess {
    /// The index of the service in the driver's configuration.
    pub index: u16,
    /// The name of the service in events.
    pub name: String,
}

impl InProcess {
    /// Returns the index of the in-process service that a transport leads to, if it leads to one.
    /// A driver must never open a socket for such a transport.
    pub fn index_of(transport: Transport) -> Option<usize> {
        let Transport::Profile(number) = transport else { return None };
        usize::try_from(number.checked_sub(FIRST_TRANSPORT_PROFILE)?).ok()
    }

    pub(super) fn transport(&self) -> Transport {
        Transport::Profile(FIRST_TRANSPORT_PROFILE + u32::from(self.index))
    }
}

/// Returns the address of the client that sent a request, as the entry node reports it. The port is
/// known only for TCP calls, and is otherwise 0. An unknown address is `0.0.0.0`.
pub(super) fn client_address(head: &RequestHead) -> SocketAddr {
    if tcp::call::is_tcp_or_udp_request(head) {
        return tcp::call::parse_addresses(head).source;
    }
    let ip = client_ip(&head.fields);
    SocketAddr::new(ip.unwrap_or(Ipv4Addr::UNSPECIFIED.into()), 0)
}

/// The first transport profile that stands for an in-process service.
const FIRST_TRANSPORT_PROFILE: u32 = 1 << 31;
