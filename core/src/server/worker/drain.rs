//! The steps of a worker's graceful shutdown.

use super::Worker;
use super::connections::Entry;
use crate::basics::id::ConnId;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::basics::varint::{to_u64, to_usize};
use crate::interface::host::{Action, Port};
use crate::server::connection::{Role, Step};
use crate::server::message::ToNode;
use crate::server::tunnel::agent::AgentConnection;

/// The shutdown state of a worker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Lifecycle {
    Serving,
    /// New requests are still accepted, so that load balancers have time to deregister the node.
    /// The first field is the end of this delay, which each request postpones. The second field is
    /// the limit for that. The state also lasts while agents are moving to other nodes.
    Lingering(Instant, Instant),
    /// Clients are finishing their requests in flight.
    Draining,
    /// All clients and forwarding nodes have finished, and the control plane has been notified.
    Quiet,
    /// Tunnels are closing. Any that remain at the deadline are dropped.
    Closing(Instant),
    /// The tunnels are closed. Other nodes still send sync requests until they learn that this node
    /// has left.
    TunnelsClosed,
    /// The cluster has learned that this node has left. Connections that remain at the deadline are
    /// dropped.
    Leaving(Instant),
    Over,
}

impl Worker {
    /// Runs the closure `act` on every connection, and schedules each connection for polling.
    pub(super) fn each(&mut self, mut act: impl FnMut(&mut Entry, Instant)) {
        let now = self.clock.now();
        let ids: Vec<ConnId> = self.conns.ids().collect();
        for conn in ids {
            if let Some(entry) = self.conns.get_mut(conn) {
                entry.update_registry(&self.snapshot);
                act(entry, now);
            }
            self.conns.touch(conn);
        }
    }

    /// Notifies every connection that a shutdown step has started.
    fn each_step(&mut self, step: Step) {
        self.each(|entry, now| entry.connection_mut().drain(now, step));
    }

    /// Notifies a new connection of the current shutdown step, if any.
    pub(super) fn sync_drain_step(&mut self, conn: ConnId) {
        let step = match self.lifecycle {
            Lifecycle::Serving => return,
            Lifecycle::Lingering(..) => Step::Announce,
            Lifecycle::Draining
            | Lifecycle::Quiet
            | Lifecycle::Closing(_)
            | Lifecycle::TunnelsClosed
            | Lifecycle::Leaving(_)
            | Lifecycle::Over => Step::Finish,
        };
        if let Some(entry) = self.conns.get_mut(conn) {
            entry.connection_mut().drain(self.clock.now(), step);
        }
    }

    /// Starts the first shutdown step: agents are asked to reconnect elsewhere, and clients are
    /// served as before.
    pub(super) fn linger(&mut self) {
        if self.lifecycle != Lifecycle::Serving {
            return;
        }
        let now = self.clock.now();
        let delay = self.config.drain_delay;
        let last = now + delay.max(self.config.grace_period / 2);
        self.lifecycle = Lifecycle::Lingering(now + delay, last);
        self.send_to_node(ToNode::Draining(self.loads.total()));
        self.each_step(Step::Announce);
    }

    /// Extends the drain delay after a client request, which shows that the load balancer still
    /// routes to this node.
    pub(super) fn extend_drain_delay(&mut self) {
        if let Lifecycle::Lingering(until, last) = &mut self.lifecycle {
            *until = (*until).max((self.clock.now() + self.config.drain_delay).min(*last));
        }
    }

    /// Suspends or resumes the timeout of the first shutdown step.
    pub(super) fn await_agents(&mut self, waits: bool) {
        self.awaits_agents = waits;
        if let Lifecycle::Lingering(until, _) = &mut self.lifecycle {
            *until = (*until).max(self.clock.now());
        }
    }

    /// Asks `count` random agents to reconnect elsewhere. Skips shortcuts and agents that were
    /// already asked.
    pub(super) fn shed(&mut self, count: u64) {
        if self.lifecycle != Lifecycle::Serving {
            return;
        }
        let can_move = |agent: &AgentConnection| agent.can_move() && agent.holder().is_none();
        let movable = self.conns.ids().filter(|conn| self.conns.agent(*conn).is_some_and(can_move));
        let mut movable: Vec<ConnId> = movable.collect();
        let mut idle = Vec::new();
        for _ in 0..count.min(to_u64(movable.len())) {
            let conn =
                movable.swap_remove(to_usize(self.rebalance_rng.below(to_u64(movable.len()))));
            // Repeated requests would leave a busy agent with too many draining tunnels.
            idle.extend(self.conns.agent(conn).and_then(AgentConnection::key_if_idle).cloned());
            self.ask_to_move(conn);
        }
        if !idle.is_empty() {
            self.send_to_node(ToNode::AskedToMove(idle));
        }
    }

    /// Asks the agent of a tunnel to reconnect elsewhere, unless it was already asked.
    pub(super) fn ask_to_move(&mut self, conn: ConnId) {
        if self.conns.agent(conn).is_some_and(AgentConnection::can_move) {
            self.with_agent(conn, AgentConnection::ask_to_move);
        }
    }

    pub(super) fn ask_all_to_move(&mut self) {
        for conn in self.conns.ids().collect::<Vec<_>>() {
            self.ask_to_move(conn);
        }
    }

    pub(super) fn defer_moves(&mut self) {
        for conn in self.conns.ids().collect::<Vec<_>>() {
            self.with_agent(conn, |agent, _| agent.defer_move());
        }
    }

    /// Starts the second shutdown step: clients and other nodes finish their calls in flight.
    fn drain(&mut self) {
        self.lifecycle = Lifecycle::Draining;
        self.unlisten(&[Port::Proxy, Port::Upstream]);
        self.each_step(Step::Finish);
    }

    /// Stops listening on `ports` and on the redirect port.
    fn unlisten(&mut self, ports: &[Port]) {
        if ports.contains(&Port::Proxy) {
            self.public_ports.stop();
            self.report_ports();
        }
        let redirect = self.config.https_port.map(|_| Port::Redirect);
        let ports = ports.iter().copied().chain(redirect);
        self.actions.extend(ports.map(Action::Unlisten));
    }

    /// Starts the third shutdown step: closes the tunnels, which no worker's clients need anymore.
    /// The gossip port stays open, because the node is a cluster member until it has left.
    pub(super) fn close_all(&mut self) {
        if matches!(
            self.lifecycle,
            Lifecycle::Closing(_)
                | Lifecycle::TunnelsClosed
                | Lifecycle::Leaving(_)
                | Lifecycle::Over
        ) {
            return;
        }
        self.lifecycle = Lifecycle::Closing(self.clock.now() + self.config.limits.linger_timeout);
        self.unlisten(&[Port::Proxy, Port::Upstream, Port::Admin]);
        self.report_final_traffic();
        // This node relays spliced tunnels without parsing them, so it cannot count their calls.
        // Assume one interrupted call for each, because an idle one would already have been closed.
        let splices = self.conns.iter().filter(|(_, one)| one.connection().role() == Role::Splice);
        self.send_to_node(ToNode::Closed(self.loads.total() + to_u64(splices.count())));
        self.each_step(Step::Close);
    }

    /// Starts the last shutdown step, once the cluster has learned that the node has left.
    pub(super) fn leave(&mut self) {
        if matches!(self.lifecycle, Lifecycle::Leaving(_) | Lifecycle::Over) {
            return;
        }
        self.close_all();
        self.lifecycle = Lifecycle::Leaving(self.clock.now() + self.config.limits.linger_timeout);
        self.actions.push_back(Action::Unlisten(Port::Gossip));
        self.each_step(Step::Leave);
    }

    /// Advances the shutdown when the connections that it waits for have closed.
    pub(super) fn advance_shutdown(&mut self) {
        let is_idle = self.callers == 0 && self.remainders.is_empty() && !self.listening;
        if self.lifecycle == Lifecycle::Draining && is_idle {
            self.lifecycle = Lifecycle::Quiet;
            self.send_to_node(ToNode::Idle(self.id));
        } else if matches!(self.lifecycle, Lifecycle::Leaving(_)) && self.conns.is_empty() {
            self.lifecycle = Lifecycle::Over;
            self.actions.push_back(Action::Done);
        }
    }

    pub(super) fn due(&self) -> Option<Instant> {
        match self.lifecycle {
            Lifecycle::Lingering(..) if self.awaits_agents => None,
            Lifecycle::Lingering(until, _)
            | Lifecycle::Closing(until)
            | Lifecycle::Leaving(until) => Some(until),
            Lifecycle::Serving
            | Lifecycle::Draining
            | Lifecycle::Quiet
            | Lifecycle::TunnelsClosed
            | Lifecycle::Over => None,
        }
    }

    /// Advances the shutdown when the current step times out.
    pub(super) fn tick_shutdown(&mut self, now: Instant) {
        if self.due().is_none_or(|until| until > now) {
            return;
        }
        if let Lifecycle::Lingering(..) = self.lifecycle {
            self.drain();
        } else if let Lifecycle::Closing(_) = self.lifecycle {
            self.lifecycle = Lifecycle::TunnelsClosed;
            self.drop_all(|role| !matches!(role, Role::Peer | Role::Consultation));
        } else {
            self.drop_all(|_| true);
            self.advance_shutdown();
        }
    }

    /// Drops the remaining connections whose role satisfies the predicate `late`.
    fn drop_all(&mut self, late: impl Fn(Role) -> bool) {
        let late = self.conns.iter().filter(|(_, entry)| late(entry.connection().role()));
        let late: Vec<ConnId> = late.map(|(conn, _)| conn).collect();
        for conn in late {
            self.remove(conn);
        }
    }
}
