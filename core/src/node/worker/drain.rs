//! The steps of a worker's graceful shutdown.

use super::Worker;
use super::connections::Entry;
use super::single_drain;
use crate::basics::id::ConnId;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::basics::varint::{to_u64, to_usize};
use crate::interface::host::{Action, Port};
use crate::node::connections::connection::{Role, ShutdownStep};
use crate::node::connections::tunnel::agent::AgentConnection;
use crate::node::message::ToControlPlane;

/// The shutdown state of a worker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Lifecycle {
    Serving,
    /// New requests are still accepted, so that load balancers have time to deregister the node.
    /// The first field is the end of this delay, which each request postpones. The second field is
    /// the limit for that. The state also lasts while agents are moving to other nodes.
    DrainDelay(Instant, Instant),
    /// Clients are finishing their requests in flight.
    Draining,
    /// All clients and forwarding nodes have finished, and the control plane has been notified.
    Drained,
    /// Tunnels are closing. Any that remain at the deadline are dropped.
    Closing(Instant),
    /// The tunnels are closed. Other nodes still send sync requests until they learn that this node
    /// has left.
    TunnelsClosed,
    /// The cluster has learned that this node has left. Connections that remain at the deadline are
    /// dropped.
    Leaving(Instant),
    Stopped,
}

impl Worker {
    /// Runs the closure `act` on every connection, and schedules each connection for polling.
    pub(super) fn for_each_connection(&mut self, mut act: impl FnMut(&mut Entry, Instant)) {
        let now = self.clock.now();
        let ids: Vec<ConnId> = self.conns.ids().collect();
        for conn in ids {
            if let Some(entry) = self.conns.get_mut(conn) {
                entry.update_registry(&self.snapshot);
                act(entry, now);
            }
            self.conns.mark_dirty(conn);
        }
    }

    /// Notifies every connection that a shutdown step has started.
    fn broadcast_shutdown_step(&mut self, step: ShutdownStep) {
        let notify = self.shutdown_notifier();
        self.for_each_connection(|entry, now| notify(entry, now, step));
    }

    fn shutdown_notifier(&self) -> fn(&mut Entry, Instant, ShutdownStep) {
        if self.single_drain.is_some() {
            single_drain::notify
        } else {
            |entry, now, step| entry.connection_mut().drain(now, step)
        }
    }

    /// Returns when the connections that start to close now are dropped.
    fn close_deadline(&self) -> Instant {
        let linger = self.config.limits.linger_timeout;
        self.clock.now() + self.single_drain.map_or(linger, |_| single_drain::CLOSE_TIMEOUT)
    }

    /// Notifies a new connection of the current shutdown step, if any.
    pub(super) fn sync_drain_step(&mut self, conn: ConnId) {
        let step = match self.lifecycle {
            Lifecycle::Serving => return,
            Lifecycle::DrainDelay(..) => ShutdownStep::Announce,
            Lifecycle::Draining
            | Lifecycle::Drained
            | Lifecycle::Closing(_)
            | Lifecycle::TunnelsClosed
            | Lifecycle::Leaving(_)
            | Lifecycle::Stopped => ShutdownStep::FinishCalls,
        };
        let notify = self.shutdown_notifier();
        if let Some(entry) = self.conns.get_mut(conn) {
            entry.last_io = self.clock.now();
            notify(entry, self.clock.now(), step);
        }
    }

    /// Starts the first shutdown step: agents are asked to reconnect elsewhere, and clients are
    /// served as before.
    pub(super) fn start_drain_delay(&mut self) {
        if self.lifecycle != Lifecycle::Serving {
            return;
        }
        let now = self.clock.now();
        let delay = self.config.drain_delay;
        let last = now + delay.max(self.config.grace_period / 2);
        self.lifecycle = Lifecycle::DrainDelay(now + delay, last);
        self.send_to_control_plane(ToControlPlane::Draining(self.loads.total()));
        self.broadcast_shutdown_step(ShutdownStep::Announce);
    }

    /// Extends the drain delay after a client request, which shows that the load balancer still
    /// routes to this node.
    pub(super) fn extend_drain_delay(&mut self) {
        if let Lifecycle::DrainDelay(until, last) = &mut self.lifecycle {
            *until = (*until).max((self.clock.now() + self.config.drain_delay).min(*last));
        }
    }

    /// Suspends or resumes the timeout of the first shutdown step.
    pub(super) fn set_awaiting_agents(&mut self, waits: bool) {
        self.awaits_agents = waits;
        if let Lifecycle::DrainDelay(until, _) = &mut self.lifecycle {
            *until = (*until).max(self.clock.now());
        }
    }

    /// Asks `count` random agents to reconnect elsewhere. Skips shortcuts and agents that were
    /// already asked.
    pub(super) fn shed_agents(&mut self, count: u64) {
        if self.lifecycle != Lifecycle::Serving {
            return;
        }
        let can_move =
            |agent: &AgentConnection| agent.can_move() && agent.bypassed_node().is_none();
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
            self.send_to_control_plane(ToControlPlane::AskedToMove(idle));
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
    pub(super) fn drain(&mut self) {
        self.lifecycle = Lifecycle::Draining;
        self.stop_listening(&[Port::Proxy, Port::Upstream]);
        self.broadcast_shutdown_step(ShutdownStep::FinishCalls);
    }

    /// Stops listening on `ports` and on the redirect port.
    fn stop_listening(&mut self, ports: &[Port]) {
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
                | Lifecycle::Stopped
        ) {
            return;
        }
        self.lifecycle = Lifecycle::Closing(self.close_deadline());
        self.stop_listening(&[Port::Proxy, Port::Upstream, Port::Admin]);
        self.report_final_traffic();
        // This node relays spliced tunnels without parsing them, so it cannot count their calls.
        // Assume one interrupted call for each, because an idle one would already have been closed.
        let splices = self.conns.iter().filter(|(_, one)| one.connection().role() == Role::Splice);
        self.send_to_control_plane(ToControlPlane::Closed(
            self.loads.total() + to_u64(splices.count()),
        ));
        self.broadcast_shutdown_step(ShutdownStep::CloseTunnels);
    }

    /// Starts the last shutdown step, once the cluster has learned that the node has left.
    pub(super) fn start_final_shutdown(&mut self) {
        if matches!(self.lifecycle, Lifecycle::Leaving(_) | Lifecycle::Stopped) {
            return;
        }
        self.close_all();
        self.lifecycle = Lifecycle::Leaving(self.close_deadline());
        self.actions.push_back(Action::Unlisten(Port::Gossip));
        self.broadcast_shutdown_step(ShutdownStep::Leave);
    }

    /// Advances the shutdown when the connections that it waits for have closed.
    pub(super) fn advance_shutdown(&mut self) {
        let is_idle = self.caller_count == 0 && self.unsent_bodies.is_empty() && !self.listening;
        if self.lifecycle == Lifecycle::Draining && is_idle {
            self.finish_drain();
        } else if matches!(self.lifecycle, Lifecycle::Leaving(_)) && self.conns.is_empty() {
            self.lifecycle = Lifecycle::Stopped;
            self.actions.push_back(Action::Done);
        }
    }

    fn finish_drain(&mut self) {
        self.lifecycle = Lifecycle::Drained;
        self.send_to_control_plane(ToControlPlane::WorkerIdle(self.id));
    }

    pub(super) fn shutdown_deadline(&self) -> Option<Instant> {
        match self.lifecycle {
            Lifecycle::DrainDelay(..) if self.awaits_agents || self.single_drain.is_some() => None,
            Lifecycle::DrainDelay(until, _)
            | Lifecycle::Closing(until)
            | Lifecycle::Leaving(until) => Some(until),
            Lifecycle::Draining => self.single_drain.map(|drain| drain.next_check),
            Lifecycle::Serving
            | Lifecycle::Drained
            | Lifecycle::TunnelsClosed
            | Lifecycle::Stopped => None,
        }
    }

    /// Advances the shutdown when the current step times out.
    pub(super) fn tick_shutdown(&mut self, now: Instant) {
        if self.shutdown_deadline().is_none_or(|until| until > now) {
            return;
        }
        if let Lifecycle::DrainDelay(..) = self.lifecycle {
            self.drain();
        } else if self.lifecycle == Lifecycle::Draining {
            if self.has_finished_requests(now) {
                self.finish_drain();
            }
        } else if let Lifecycle::Closing(_) = self.lifecycle {
            self.lifecycle = Lifecycle::TunnelsClosed;
            self.drop_connections_if(|role| !matches!(role, Role::Peer | Role::PeerQuery));
        } else {
            self.drop_connections_if(|_| true);
            self.advance_shutdown();
        }
    }

    /// Drops the remaining connections whose role satisfies the predicate `late`.
    fn drop_connections_if(&mut self, late: impl Fn(Role) -> bool) {
        let late = self.conns.iter().filter(|(_, entry)| late(entry.connection().role()));
        let late: Vec<ConnId> = late.map(|(conn, _)| conn).collect();
        for conn in late {
            self.remove_connection(conn);
        }
    }
}
