//! Observes a node's table of UDP flows from the outside: the datagrams that enter and leave it, and
//! the flows that it opens, evicts and refuses.

use core::net::SocketAddr;
use core::time::Duration;
use pico_core::Instant;
use pico_core::id::ConnId;
use std::collections::BTreeMap;

/// What the simulator has seen of one flow.
#[derive(Clone, Debug)]
pub struct ObservedFlow {
    /// The client's address.
    pub client: SocketAddr,
    /// The address of the node's port.
    pub port: SocketAddr,
    /// The tenant who owns the port.
    pub tenant: String,
    /// When the first datagram arrived.
    pub opened: Instant,
    /// The time of the latest datagram in either direction.
    pub last_datagram: Instant,
    /// Whether the service has replied.
    pub is_answered: bool,
    /// Whether the client has sent a datagram after a reply.
    pub is_assured: bool,
}

/// A moment at which a table has evicted a flow or refused a new one.
#[derive(Clone, Debug)]
pub struct FlowDecision {
    /// The time of the decision.
    pub at: Instant,
    /// The flow that needed room.
    pub newcomer: ObservedFlow,
    /// All flows of the table before the decision.
    pub flows: Vec<ObservedFlow>,
    /// The evicted flow, or `None` if the new flow was refused.
    pub evicted: Option<ObservedFlow>,
}

/// The observations of one table.
#[derive(Default)]
pub(super) struct FlowLog {
    open: BTreeMap<ConnId, ObservedFlow>,
    /// When the latest flow of each client at each port ended.
    closed: BTreeMap<(SocketAddr, SocketAddr), Instant>,
    /// The decisions that the driver has not collected yet.
    pub(super) decisions: Vec<FlowDecision>,
}

impl FlowLog {
    /// Records a client's datagram, which `newcomer` describes as if it started a flow. The table
    /// has responded by evicting flows, and possibly by opening one.
    pub(super) fn on_request(
        &mut self,
        newcomer: ObservedFlow,
        evicted: &[ConnId],
        opened: Option<ConnId>,
    ) {
        let now = newcomer.opened;
        for conn in evicted {
            self.record_decision(&newcomer, Some(self.open[conn].clone()));
            self.on_close(now, *conn);
        }
        let key = (newcomer.client, newcomer.port);
        if let Some(conn) = opened {
            self.open.insert(conn, newcomer);
        } else if let Some(flow) = self.open.values_mut().find(|it| (it.client, it.port) == key) {
            flow.last_datagram = now;
            flow.is_assured = flow.is_answered;
        } else if self.closed.get(&key).is_none_or(|at| now.since(*at) >= COOLDOWN) {
            self.record_decision(&newcomer, None);
        }
    }

    pub(super) fn on_reply(&mut self, now: Instant, conn: ConnId) {
        if let Some(flow) = self.open.get_mut(&conn) {
            flow.last_datagram = now;
            flow.is_answered = true;
        }
    }

    pub(super) fn on_close(&mut self, now: Instant, conn: ConnId) {
        if let Some(flow) = self.open.remove(&conn) {
            self.closed.insert((flow.client, flow.port), now);
        }
    }

    fn record_decision(&mut self, newcomer: &ObservedFlow, evicted: Option<ObservedFlow>) {
        self.decisions.push(FlowDecision {
            at: newcomer.opened,
            newcomer: newcomer.clone(),
            flows: self.open.values().cloned().collect(),
            evicted,
        });
    }
}

/// How long a client's datagrams can be dropped after its flow has failed.
const COOLDOWN: Duration = Duration::from_millis(500);
