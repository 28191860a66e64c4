//! Makes UDP flows give way at a worker's limits.

use super::io::Io;
use crate::access::quotas::{Claim, Owner};
use crate::basics::id::ConnId;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::basics::varint::to_usize;
use crate::interface::host::{Event, Port};
use crate::protocols::udp::EvictionQueue;
use crate::routing::EndpointId;

/// The result of checking a new flow against the connection quota of its address.
#[derive(Debug)]
pub(super) enum FlowAdmission {
    Admitted,
    /// The flow is admitted in place of this idle flow, which the worker must end.
    Replaces(ConnId),
    /// The flow exceeds this quota.
    OverQuota(Claim),
}

/// The activity of the connections that stand for UDP flows.
#[derive(Default, Debug)]
pub(super) struct UdpFlows {
    by_tenant: EvictionQueue<ConnId, Arc<str>>,
    /// The flows that count against the quota of their address.
    by_address: EvictionQueue<ConnId, Owner>,
}

impl UdpFlows {
    /// Tracks a new flow, and applies the connection quota of its address.
    ///
    /// Flows count separately from TCP connections. Otherwise, datagrams with a forged source could
    /// lock the real owner of that address out of HTTPS.
    pub(super) fn admit(
        &mut self,
        io: &Io,
        conn: ConnId,
        peer: IpAddr,
        endpoint: &EndpointId,
    ) -> FlowAdmission {
        let now = io.now();
        self.by_tenant.insert(now, conn, io.snapshot.registry.charged_tenant(endpoint).into());
        let Some(claim) =
            io.config.proxies(&io.snapshot.proxies).connection_claim(Port::Proxy, peer)
        else {
            return FlowAdmission::Admitted;
        };
        let most = io.config.quotas.get(claim.quota).unwrap_or(u32::MAX);
        let mut admission = FlowAdmission::Admitted;
        if self.by_address.count_in(&claim.owner) >= to_usize(most.into()) {
            let Some(idle) = self.by_address.candidate_in(now, &claim.owner) else {
                return FlowAdmission::OverQuota(claim);
            };
            self.by_address.remove(idle);
            admission = FlowAdmission::Replaces(idle);
        }
        self.by_address.insert(now, conn, claim.owner);
        admission
    }

    /// Stops tracking a connection, if it is a flow. Returns whether the flow was assured.
    pub(super) fn remove(&mut self, conn: ConnId) -> bool {
        let was_assured = self.by_tenant.is_assured(conn);
        self.by_tenant.remove(conn);
        self.by_address.remove(conn);
        was_assured
    }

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

    pub(super) fn len(&self) -> usize {
        self.by_tenant.flow_count()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_tenant.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::quotas::Quota;
    use crate::node::worker::test_kit::{ADDRESS, at, config, conns, io};

    #[test]
    fn flow_at_the_quota_of_its_address_replaces_only_an_idle_flow() {
        let mut config = config();
        config.quotas.most.insert(Quota::of_port(Port::Proxy).unwrap(), 1);
        let mut io = io(&config);
        let mut flows = UdpFlows::default();
        let [first, second, third] = conns();
        let endpoint = "game".parse().unwrap();
        assert!(matches!(
            flows.admit(&io, first, ADDRESS.ip(), &endpoint),
            FlowAdmission::Admitted
        ));
        // A request after a reply proves that the client is real.
        for event in [Event::Sent(1), Event::Received(BytesMut::new())] {
            flows.observe(at(0), first, &event);
        }
        assert!(matches!(
            flows.admit(&io, second, ADDRESS.ip(), &endpoint),
            FlowAdmission::OverQuota(_)
        ));
        io.clock.advance(at(100));
        let admission = flows.admit(&io, third, ADDRESS.ip(), &endpoint);
        assert!(
            matches!(admission, FlowAdmission::Replaces(idle) if idle == first),
            "{admission:?}"
        );
    }
}
