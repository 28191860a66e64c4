//! The part of a worker that tracks its readiness and orders its graceful shutdown.
//!
//! Each transition returns the [`Step`]s that the worker then performs. A new drain step is an entry
//! in one of those lists, or a new [`Phase`] if the shutdown must wait for the step.

mod single_drain;
mod survey;
#[cfg(test)]
mod tests;

pub(super) use survey::Survey;

use super::connections::{Entry, Kind};
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::interface::host::Port;
use crate::node::connections::connection::ShutdownStep;
use crate::node::message::{Activity, SURVEY_INTERVAL};
use crate::node::model::config::NodeConfig;
use crate::proxy::drain::keeps_serving;
use single_drain::SingleDrain;

/// The state of a worker, from its start to the end of its shutdown.
#[derive(Debug)]
pub(super) struct Lifecycle {
    phase: Phase,
    readiness: Readiness,
    /// Whether the proxy port may still deliver new connections.
    is_listening: bool,
    /// Whether the drain delay must continue, because agents are still moving.
    awaits_agents: bool,
    /// When the grace period ends, once the shutdown has started.
    grace_end: Instant,
    /// Present once the node shuts down as a single server.
    single_drain: Option<SingleDrain>,
    /// Whether the node had a serving peer when it closed its ports. It can become the last node later.
    has_closed_ports_as_member: bool,
    config: Arc<NodeConfig>,
}

/// The shutdown state of a worker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    Serving,
    /// New requests are still accepted, so that load balancers have time to deregister the node.
    /// Each request postpones the end of this delay, up to `limit`. The phase also lasts while
    /// agents are moving to other nodes.
    DrainDelay {
        until: Instant,
        limit: Instant,
    },
    /// The drain delay of a cluster's member ended at `since`, but earlier calls delay its exit.
    /// The ports stay open meanwhile, for clients that know no other node.
    AwaitingCalls {
        since: Instant,
        next_check: Instant,
    },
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

/// What the control plane has reported about the node's readiness.
#[derive(Clone, Copy, Debug)]
enum Readiness {
    /// The node has not been ready yet, and new connections wait for that until this time.
    Starting(Instant),
    NotReady,
    Ready,
}

/// Work that the shutdown requires of the worker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Step {
    /// Report the number of calls in flight at the start of the shutdown.
    ReportDraining,
    /// Stop listening on these ports, on the public ports and on the redirect port.
    CloseListeners(&'static [Port]),
    /// Stop listening on the gossip port.
    CloseGossipListener,
    /// Pass this step to every connection, with [`Lifecycle::notify`].
    Notify(ShutdownStep),
    /// Report that no clients or forwarding nodes remain.
    ReportIdle,
    /// Report the last usage before the control plane stops.
    ReportTraffic,
    /// Report the number of calls that closing the tunnels interrupts.
    ReportInterrupted,
    /// Drop all connections except the queries of other nodes.
    DropAllButQueries,
    DropAll,
    /// Tell the driver that the worker has finished.
    Done,
}

impl Lifecycle {
    pub(super) fn new(now: Instant, config: Arc<NodeConfig>) -> Self {
        let can_serve_at_once = config.starts_single() && !config.starts_pending() && !config.acme;
        let readiness = if can_serve_at_once {
            Readiness::NotReady
        } else {
            Readiness::Starting(now + CONNECTION_HOLD_MAX)
        };
        Self {
            phase: Phase::Serving,
            readiness,
            is_listening: true,
            awaits_agents: false,
            grace_end: Instant::ZERO,
            single_drain: None,
            has_closed_ports_as_member: false,
            config,
        }
    }

    /// Records the node's readiness, which ends the hold of new connections.
    pub(super) fn set_ready(&mut self, is_ready: bool) {
        self.readiness = if is_ready { Readiness::Ready } else { Readiness::NotReady };
    }

    /// Records that a port delivers no more connections.
    pub(super) fn on_listener_closed(&mut self, port: Port) {
        self.is_listening &= port != Port::Proxy;
    }

    /// Starts the first shutdown step: agents are asked to reconnect elsewhere, and clients are
    /// served as before. A worker that has drained as a single server returns to this step.
    pub(super) fn start_drain_delay(&mut self, now: Instant) -> Vec<Step> {
        if self.single_drain.take().is_some()
            && let Phase::DrainDelay { until, .. } = &mut self.phase
        {
            *until = (*until).max(now);
            return vec![Step::Notify(ShutdownStep::Announce)];
        }
        if self.phase != Phase::Serving {
            return Vec::new();
        }
        self.grace_end = now + self.config.grace_period;
        let delay = self.config.drain_delay;
        let limit = now + delay.max(self.config.grace_period / 2);
        self.phase = Phase::DrainDelay { until: now + delay, limit };
        vec![Step::ReportDraining, Step::Notify(ShutdownStep::Announce)]
    }

    /// Starts or continues the shutdown as a single server, whose agents have nowhere to move.
    pub(super) fn start_single_drain(&mut self, now: Instant) -> Vec<Step> {
        if let Phase::AwaitingCalls { since, .. } = self.phase {
            self.phase = Phase::DrainDelay { until: since, limit: since };
        }
        let has_closed_ports = matches!(self.phase, Phase::Draining | Phase::Drained);
        if !has_closed_ports && !matches!(self.phase, Phase::Serving | Phase::DrainDelay { .. }) {
            return Vec::new();
        }
        let steps = self.start_drain_delay(now);
        self.single_drain = Some(SingleDrain::new(now, self.config.grace_period));
        if !self.config.is_drain_delay_set && !has_closed_ports {
            let until = now + single_drain::DRAIN_DELAY;
            self.phase = Phase::DrainDelay { until, limit: until };
        }
        steps
    }

    /// Extends the drain delay after a client request, which shows that the load balancer still
    /// routes to this node.
    pub(super) fn extend_drain_delay(&mut self, now: Instant) {
        if let Phase::DrainDelay { until, limit } = &mut self.phase {
            *until = (*until).max((now + self.config.drain_delay).min(*limit));
        }
    }

    /// Suspends or resumes the timeout of the first shutdown step.
    pub(super) fn set_awaiting_agents(&mut self, now: Instant, waits: bool) {
        self.awaits_agents = waits;
        if let Phase::DrainDelay { until, .. } = &mut self.phase {
            *until = (*until).max(now);
        }
    }

    /// Starts the second shutdown step of a single server, when the control plane expects that step
    /// to be short.
    pub(super) fn close_single_ports(&mut self, now: Instant) -> Vec<Step> {
        let Some(drain) = &mut self.single_drain else { return Vec::new() };
        if !matches!(self.phase, Phase::DrainDelay { .. }) {
            return Vec::new();
        }
        drain.on_ports_closed(now);
        self.drain()
    }

    /// Starts the third shutdown step: closes the tunnels, which no worker's clients need anymore.
    /// The gossip port stays open, because the node is a cluster member until it has left.
    pub(super) fn close_all(&mut self, now: Instant) -> Vec<Step> {
        match self.phase {
            Phase::Serving
            | Phase::DrainDelay { .. }
            | Phase::AwaitingCalls { .. }
            | Phase::Draining
            | Phase::Drained => {}
            Phase::Closing(_) | Phase::TunnelsClosed | Phase::Leaving(_) | Phase::Stopped => {
                return Vec::new();
            }
        }
        self.phase = Phase::Closing(self.close_deadline(now));
        vec![
            Step::CloseListeners(&[Port::Proxy, Port::Upstream, Port::Admin]),
            Step::ReportTraffic,
            Step::ReportInterrupted,
            Step::Notify(ShutdownStep::CloseTunnels),
        ]
    }

    /// Starts the last shutdown step, once the cluster has learned that the node has left.
    pub(super) fn leave(&mut self, now: Instant) -> Vec<Step> {
        if matches!(self.phase, Phase::Leaving(_) | Phase::Stopped) {
            return Vec::new();
        }
        let mut steps = self.close_all(now);
        self.phase = Phase::Leaving(self.close_deadline(now));
        steps.extend([Step::CloseGossipListener, Step::Notify(ShutdownStep::Leave)]);
        steps
    }

    /// Advances the shutdown when the connections that it waits for have closed.
    #[inline]
    pub(super) fn advance(&mut self, has_callers: bool, has_connections: bool) -> Option<Step> {
        if self.phase == Phase::Draining && !has_callers && !self.is_listening {
            self.phase = Phase::Drained;
            Some(Step::ReportIdle)
        } else if matches!(self.phase, Phase::Leaving(_)) && !has_connections {
            self.phase = Phase::Stopped;
            Some(Step::Done)
        } else {
            None
        }
    }

    /// Ends the hold of new connections, or advances the shutdown, when its time is up.
    pub(super) fn tick(&mut self, now: Instant, survey: impl FnOnce() -> Survey) -> Vec<Step> {
        if self.deadline().is_none_or(|until| until > now) {
            return Vec::new();
        }
        match self.phase {
            Phase::DrainDelay { .. } => self.await_calls(now, now, survey()),
            Phase::AwaitingCalls { since, .. } => self.await_calls(now, since, survey()),
            Phase::Draining => {
                let linger = self.config.limits.linger_timeout;
                if let Some(drain) = &mut self.single_drain
                    && drain.has_finished_requests(now, &survey(), self.is_listening, linger)
                {
                    self.phase = Phase::Drained;
                    return vec![Step::ReportIdle];
                }
                Vec::new()
            }
            Phase::Closing(_) => {
                self.phase = Phase::TunnelsClosed;
                vec![Step::DropAllButQueries]
            }
            Phase::Leaving(_) => {
                self.phase = Phase::Stopped;
                vec![Step::DropAll, Step::Done]
            }
            Phase::Serving => {
                self.readiness = Readiness::NotReady;
                Vec::new()
            }
            Phase::Drained | Phase::TunnelsClosed | Phase::Stopped => Vec::new(),
        }
    }

    /// Passes a shutdown step to a connection.
    pub(super) fn notify(&self, entry: &mut Entry, now: Instant, step: ShutdownStep) {
        if self.keeps_udp_ports() && matches!(&entry.kind, Kind::Tcp(flow) if flow.is_udp()) {
            return;
        }
        if self.is_single() {
            single_drain::notify(entry, now, step);
        } else {
            entry.connection_mut().drain(now, step);
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        match self.phase {
            Phase::DrainDelay { .. } if self.awaits_agents || self.is_single() => None,
            Phase::DrainDelay { until, .. } | Phase::Closing(until) | Phase::Leaving(until) => {
                Some(until)
            }
            Phase::AwaitingCalls { next_check, .. } => Some(next_check),
            Phase::Draining => self.single_drain.as_ref().map(SingleDrain::next_check),
            Phase::Serving => match self.readiness {
                Readiness::Starting(until) => Some(until),
                Readiness::NotReady | Readiness::Ready => None,
            },
            Phase::Drained | Phase::TunnelsClosed | Phase::Stopped => None,
        }
    }

    /// Returns the shutdown step of which a new connection must be notified, if any.
    pub(super) const fn current_step(&self) -> Option<ShutdownStep> {
        match self.phase {
            Phase::Serving => None,
            Phase::DrainDelay { .. } | Phase::AwaitingCalls { .. } => Some(ShutdownStep::Announce),
            Phase::Draining
            | Phase::Drained
            | Phase::Closing(_)
            | Phase::TunnelsClosed
            | Phase::Leaving(_)
            | Phase::Stopped => Some(ShutdownStep::FinishCalls),
        }
    }

    /// Returns what keeps the ports of a draining single server open.
    pub(super) fn activity(&self, now: Instant, survey: &Survey) -> Activity {
        let is_in_drain_delay =
            matches!(self.phase, Phase::DrainDelay { until, .. } if until > now);
        Activity { is_in_drain_delay, oldest_request: survey.oldest_request() }
    }

    /// Returns whether new connections of clients and agents wait for the node to become ready.
    pub(super) const fn holds_connections(&self) -> bool {
        matches!(self.readiness, Readiness::Starting(_)) && self.is_serving()
    }

    pub(super) const fn is_ready(&self) -> bool {
        matches!(self.readiness, Readiness::Ready)
    }

    /// Returns `true` until the shutdown starts.
    pub(super) const fn is_serving(&self) -> bool {
        matches!(self.phase, Phase::Serving)
    }

    pub(super) const fn is_stopped(&self) -> bool {
        matches!(self.phase, Phase::Stopped)
    }

    /// Returns whether the node shuts down as a single server.
    pub(super) const fn is_single(&self) -> bool {
        self.single_drain.is_some()
    }

    /// Returns whether UDP flows continue although the proxy port is closed. Their clients cannot
    /// move to another node. A single server closes all ports together, just before it exits.
    pub(super) const fn keeps_udp_ports(&self) -> bool {
        matches!(self.phase, Phase::Draining | Phase::Drained) && self.has_closed_ports_as_member
    }

    /// Keeps serving while the node could not exit anyway, because of a call from before `since`.
    fn await_calls(&mut self, now: Instant, since: Instant, survey: Survey) -> Vec<Step> {
        if !keeps_serving(now.since(since), self.grace_end.since(now), survey.calls.into_iter()) {
            return self.drain();
        }
        self.phase = Phase::AwaitingCalls { since, next_check: now + SURVEY_INTERVAL };
        Vec::new()
    }

    /// Starts the second shutdown step: clients and other nodes finish their calls in flight.
    fn drain(&mut self) -> Vec<Step> {
        self.has_closed_ports_as_member = !self.is_single();
        self.phase = Phase::Draining;
        vec![
            Step::CloseListeners(&[Port::Proxy, Port::Upstream]),
            Step::Notify(ShutdownStep::FinishCalls),
        ]
    }

    /// Returns when the connections that start to close now are dropped.
    fn close_deadline(&self, now: Instant) -> Instant {
        now + if self.is_single() {
            single_drain::CLOSE_TIMEOUT
        } else {
            self.config.limits.linger_timeout
        }
    }
}

/// How long after its start a node that is not ready lets new connections wait, before it refuses
/// their requests. A restarted node joins within a few round trips, and a new cluster within 3 s.
/// Agents and many TLS clients abandon a handshake after 10 s, and would then not see the error.
const CONNECTION_HOLD_MAX: Duration = Duration::from_secs(8);
