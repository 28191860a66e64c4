//! The stages of a connection to a TCP endpoint, and the screening of health checks.

use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::interface::host::ConnectionInfo;
use crate::node::connections::admit::TcpRequest;
use crate::node::connections::client::Client;
use crate::protocols::head::ResponseHead;
use crate::protocols::tcp::call::TransportProtocol;
use crate::routing::EndpointId;

#[derive(Debug)]
pub(super) enum Stage {
    /// The connection may be a load balancer's health check. It waits for data until this time.
    DetectingHealthCheck(Box<TcpRequest>, Instant),
    /// The connection waits for `Connection::start`.
    New(Box<TcpRequest>),
    /// The connection waits for the agent. Holds the response that accepts a WebSocket.
    Connecting(Option<Box<ResponseHead>>),
    /// The agent has connected to the service.
    Established,
    Closed,
}

impl Stage {
    /// Returns the first stage of a connection whose endpoint the driver has determined.
    pub(super) fn direct(
        client: &Client,
        endpoint: EndpointId,
        info: &ConnectionInfo,
        needs_declaration: bool,
    ) -> Self {
        let peer = client.peer.ip().to_canonical();
        let now = client.clock.now();
        // PROXY protocol version 1 has no LOCAL command, so a check names the proxy as its source.
        let may_be_check = info.server_name.is_none()
            && !info.is_udp
            && info.proxy.is_none_or(|proxy| proxy.ip().to_canonical() == peer)
            && client.admission.proxies().is_layer4_proxy(peer);
        let transport = if info.is_udp { TransportProtocol::Udp } else { TransportProtocol::Tcp };
        let request = Box::new(TcpRequest::direct(transport, endpoint, needs_declaration));
        if may_be_check {
            Self::DetectingHealthCheck(request, now + HEALTH_CHECK_TIMEOUT)
        } else {
            Self::New(request)
        }
    }

    /// Returns when a silent connection stops counting as a possible health check.
    pub(super) const fn health_check_deadline(&self) -> Option<Instant> {
        if let Self::DetectingHealthCheck(_, until) = *self { Some(until) } else { None }
    }
}

/// How long a load balancer's connection may be silent before it is forwarded, because the service
/// may speak first. A health check closes at once, and this leaves time for one retransmission of
/// its FIN (at least 200 ms on Linux).
const HEALTH_CHECK_TIMEOUT: Duration = Duration::from_millis(250);
