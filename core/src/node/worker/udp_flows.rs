//! Makes UDP flows give way at a worker's limits (`spec/udp.md`, "Eviction").

use super::Worker;
use crate::access::quotas::{Limit, Owner};
use crate::basics::id::ConnId;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::basics::varint::to_usize;
use crate::interface::host::{Event, Fault, Port};
use crate::protocols::udp::EvictionQueue;
use crate::routing::EndpointId;

/// The activity of the connections that stand for UDP flows.
#[derive(Default, Debug)]
pub(super) struct UdpFlows {
    by_tenant: EvictionQueue<ConnId, Arc<str>>,
    /// The flows that count against the quota of their address.
    by_address: EvictionQueue<ConnId, Owner>,
}

impl UdpFlows {
    /// Records the datagrams in a socket event, if the connection is a flow.
    pub(super) fn observe(&mut self, now: Instant, conn: ConnId, event: &Event) {
        match event {
            Event::Received(_) => {
                self.by_tenant.record_request(now, conn);
                self.by_address.record_request(now, conn);
            }
            Event::Sent(_) => {
                self.by_tenant.record_reply(now, conn);
                self.by_address.record_reply(now, conn);
            }
            Event::Eof | Event::Truncated | Event::Lost(_) => {}
        }
    }

    /// Returns the flow that makes room at the connection limit, if any.
    pub(super) fn eviction_candidate(&mut self, now: Instant) -> Option<ConnId> {
        self.by_tenant.candidate(now)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_tenant.is_empty()
    }
}

impl Worker {
    /// Tracks a new flow, and applies the connection quota of its address.
    ///
    /// Flows count separately from TCP connections. Otherwise, datagrams with a forged source could
    /// lock the real owner of that address out of HTTPS.
    pub(super) fn admit_udp_flow(
        &mut self,
        conn: ConnId,
        peer: SocketAddr,
        local: Option<SocketAddr>,
        endpoint: &EndpointId,
    ) {
        let now = self.clock.now();
        self.returning_clients.on_flow_opened(now, conn, (peer, local));
        let tenant = self.snapshot.registry.charged_tenant(endpoint);
        self.udp_flows.by_tenant.insert(now, conn, tenant.into());
        let Some(claim) = self.config.connection_claim(Port::Proxy, peer.ip()) else { return };
        let most = self.config.quotas.get(claim.quota).unwrap_or(u32::MAX);
        if self.udp_flows.by_address.count_in(&claim.owner) >= to_usize(most.into()) {
            let Some(idle) = self.udp_flows.by_address.candidate_in(now, &claim.owner) else {
                let entry = self.conns.get_mut(conn);
                if let Some(admission) = entry.and_then(|it| it.connection_mut().admission()) {
                    admission.mark_over_quota();
                }
                return self
                    .report_quota(Limit::Node(claim.quota), Some(endpoint), || claim.owner.text());
            };
            self.evict_udp_flow(idle);
        }
        self.udp_flows.by_address.insert(now, conn, claim.owner);
    }

    /// Stops tracking a connection, if it is a flow.
    pub(super) fn forget_udp_flow(&mut self, conn: ConnId) {
        let was_assured = self.udp_flows.by_tenant.is_assured(conn);
        self.returning_clients.on_flow_closed(self.clock.now(), conn, was_assured);
        self.udp_flows.by_tenant.remove(conn);
        self.udp_flows.by_address.remove(conn);
    }

    /// Ends a flow at once, as the driver does when its own table is full.
    pub(super) fn evict_udp_flow(&mut self, conn: ConnId) {
        self.forget_udp_flow(conn);
        self.on_socket_event(conn, Event::Lost(Fault::Reset));
        self.poll_connection(conn);
    }
}
