//! Updates the metrics of a worker's ports and calls.

use crate::basics::reason::Reason;
use crate::basics::varint::to_u64;
use crate::interface::host::{Event, Port};
use crate::node::connections::connection::Role;
use crate::node::model::counters::{Counters, PortCounters};
use crate::routing::Target;

/// An event that only changes the metrics.
#[derive(Clone, Copy, Debug)]
pub(in crate::node::worker) enum Count {
    Accepted(Port),
    /// A new connection was closed at the connection limit.
    Dropped(Port),
    /// A new connection was closed, because its address is far over its quota.
    DroppedOverQuota(Role),
    /// A connection to another node was dialed.
    Dialed,
    /// A connection to the proxy port has become an agent's, and now counts under the upstream port.
    ClientBecameAgent,
    Closed(Role),
    TunnelOpened,
    LinkOpened,
    LinkLost,
    /// A call was sent to this target.
    CallSent(Target),
    CallRetried,
    /// A call that another node forwarded has ended.
    RelayedCallEnded {
        is_complete: bool,
        stalls: u64,
    },
    /// The earliest expiry of a port's certificates, in Unix seconds.
    CertificateExpiry(Port, u64),
    /// The number of settings whose files failed to reload.
    UnusableFiles(u64),
}

impl Counters {
    #[inline]
    pub(super) fn count(&mut self, count: Count) {
        match count {
            Count::Accepted(port) => self.ports.for_port(port).count_opened(),
            Count::Dropped(port) => self.ports.for_port(port).dropped += 1,
            Count::DroppedOverQuota(role) => {
                self.port(role).dropped += 1;
                self.refused.add(Reason::QuotaExceeded, 1);
            }
            Count::Dialed => self.ports.link.count_opened(),
            Count::ClientBecameAgent => {
                self.ports.proxy.count_closed();
                self.ports.upstream.open += 1;
            }
            Count::Closed(role) => self.port(role).count_closed(),
            Count::TunnelOpened => self.tunnels.opened += 1,
            Count::LinkOpened => self.links.opened += 1,
            Count::LinkLost => self.links.lost += 1,
            Count::CallSent(Target::Node(_)) => self.calls.by_link += 1,
            Count::CallSent(Target::Tunnel { .. }) => self.calls.by_tunnel += 1,
            Count::CallRetried => self.calls.retried += 1,
            Count::RelayedCallEnded { is_complete, stalls } => {
                self.relayed.in_flight = self.relayed.in_flight.saturating_sub(1);
                if is_complete {
                    self.relayed.answered += 1;
                } else {
                    self.relayed.failed += 1;
                }
                self.calls.stalls += stalls;
            }
            Count::CertificateExpiry(port, at) => self.ports.for_port(port).certificate_ends = at,
            Count::UnusableFiles(count) => self.unusable_files = count,
        }
    }

    /// Counts the bytes of a socket event.
    pub(super) fn count_io(&mut self, role: Role, event: &Event) {
        let port = self.port(role);
        match event {
            Event::Received(bytes) => port.received += to_u64(bytes.len()),
            Event::Sent(count) => port.sent += to_u64(*count),
            Event::Eof | Event::Truncated | Event::Lost(_) => {}
        }
    }

    fn port(&mut self, role: Role) -> &mut PortCounters {
        match role {
            Role::Client => &mut self.ports.proxy,
            Role::Agent => &mut self.ports.upstream,
            Role::Operator => &mut self.ports.admin,
            Role::Peer | Role::InboundLink | Role::PeerQuery => &mut self.ports.gossip,
            Role::OutboundLink => &mut self.ports.link,
        }
    }
}

impl PortCounters {
    const fn count_opened(&mut self) {
        self.accepted += 1;
        self.open += 1;
    }

    const fn count_closed(&mut self) {
        self.open = self.open.saturating_sub(1);
    }
}
