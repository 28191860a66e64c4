//! A driver's listening sockets, and the decision when to accept on them.

use super::RETRY_DELAY;
use super::scheduler::Scheduler;
use crate::driver::acceptor::Acceptor;
use crate::driver::connection::{Socket, classify_error, is_transient_accept_error};
use crate::driver::connection_balancer::BalancerHandle;
use crate::driver::connection_table::ConnectionTable;
use crate::driver::reached_limits::ReachedLimits;
use crate::driver::ready::Token;
use crate::log;
use crate::sys::platform::Platform;
use crate::transport::stream::{Stop, TransportFactory};
use pico_core::Instant;
use pico_core::host::{Input, Port};
use pico_core::internal::ResourceLimit;
use pico_core::throttle::Throttle;
use std::mem;
use std::net::SocketAddr;
use std::task::Poll;
use std::time::Duration;

/// The listeners of one driver.
pub(super) struct Listeners<P: Platform> {
    /// Indexed by [`Token::Accept`]. `None` once closed.
    acceptors: Vec<Option<Acceptor<P>>>,
    /// The connection balancer, which decides whether this worker accepts on shared ports.
    balancer: Option<BalancerHandle>,
    /// The connection balancer's latest decision on whether this worker accepts.
    is_accepting: bool,
    /// Set after `accept` failed, usually for lack of file descriptors. Accepting resumes at this
    /// time, or earlier if a connection closes.
    retry_at: Option<Instant>,
    /// Rate limit for logging `accept` failures.
    error_throttle: Throttle,
    /// Ports whose listeners are closed but that still have handshakes in progress.
    closed_ports: Vec<Port>,
}

/// The driver's occupancy, as it concerns one port.
#[derive(Clone, Copy)]
struct Occupancy {
    connections: usize,
    handshakes: usize,
    /// Whether the port has no capacity for another handshake.
    is_at_handshake_limit: bool,
}

impl<P: Platform> Listeners<P> {
    pub(super) fn new(acceptors: Vec<Acceptor<P>>, balancer: Option<BalancerHandle>) -> Self {
        let acceptors = acceptors.into_iter().map(Some).collect();
        let error_throttle = Throttle::default();
        Self {
            acceptors,
            balancer,
            is_accepting: true,
            retry_at: None,
            error_throttle,
            closed_ports: Vec::new(),
        }
    }

    /// Starts an event loop turn. If the worker should shed load, returns the start of the latest
    /// load measurement.
    pub(super) fn begin_turn<L>(
        &mut self,
        now: Instant,
        queues: &mut Scheduler<L>,
    ) -> Option<Instant> {
        if self.retry_at.take_if(|at| *at <= now).is_some() {
            self.wake_all(queues);
        }
        self.balancer.as_mut()?.sample_load(now)
    }

    /// Returns when a failed `accept` is retried.
    pub(super) const fn deadline(&self) -> Option<Instant> {
        self.retry_at
    }

    /// Returns the port of the listener at `index`, unless the listener is closed.
    pub(super) fn port(&self, index: usize) -> Option<Port> {
        Some(self.acceptors.get(index)?.as_ref()?.port)
    }

    /// Accepts connections on the listener at `index` until one of them needs no handshake. The
    /// others are reported when their handshakes complete.
    pub(super) fn accept<L>(
        &mut self,
        now: Instant,
        index: usize,
        transports: &mut TransportFactory,
        table: &mut ConnectionTable<P>,
        reached_limits: &mut ReachedLimits,
        queues: &mut Scheduler<L>,
    ) -> Result<Input<L>, Stop> {
        let port = self.port(index).ok_or(Stop::Pending)?;
        loop {
            let connections = table.len();
            let handshakes = table.handshakes.count(port);
            let is_at_handshake_limit = transports.is_full(handshakes, connections);
            if is_at_handshake_limit {
                reached_limits.add(ResourceLimit::Handshakes, None);
            }
            let occupancy = Occupancy { connections, handshakes, is_at_handshake_limit };
            let (stream, peer) = self.accept_one(now, index, occupancy, reached_limits, queues)?;
            let channel = transports.accept_at(index, port, peer);
            let is_known = channel.is_known();
            let conn = table.add_accepted(now, Socket::Open(stream), channel, queues);
            if is_known {
                return Ok(Input::Accepted { conn, port, peer });
            }
        }
    }

    fn accept_one<L>(
        &mut self,
        now: Instant,
        index: usize,
        occupancy: Occupancy,
        reached_limits: &mut ReachedLimits,
        queues: &mut Scheduler<L>,
    ) -> Result<(P::Stream, SocketAddr), Stop> {
        while self.retry_at.is_none()
            && self.should_accept(now, index, occupancy, queues)
            && let Some(slot) = self.acceptors.get_mut(index)
            && let Some(acceptor) = slot
        {
            if !acceptor.consume_accept_budget(queues.turn()) {
                return Err(Stop::Later);
            }
            match acceptor.poll_accept() {
                Poll::Pending if acceptor.closing => {
                    let port = acceptor.port;
                    *slot = None;
                    // Fixed ports are additional listeners of the proxy port.
                    if self.acceptors_on(port).next().is_none() {
                        self.closed_ports.push(port);
                        self.handshake_ended(port, occupancy.handshakes, queues);
                    }
                }
                Poll::Pending => break,
                Poll::Ready(Ok(accepted)) => return Ok(accepted),
                Poll::Ready(Err(error)) if is_transient_accept_error(&error) => {}
                Poll::Ready(Err(error)) => {
                    self.retry_at = Some(now + RETRY_DELAY);
                    let fault = classify_error(&error);
                    if self.error_throttle.admit(now, LOG_INTERVAL).is_some() {
                        log::accept_failed(fault);
                    }
                    reached_limits.add_fault(fault);
                }
            }
        }
        Err(Stop::Pending)
    }

    /// Returns whether this worker should accept connections on the listener at `index`. That
    /// requires room for another handshake and, on a port shared between workers, the approval of
    /// the connection balancer. A worker listens on all of its shared ports or on none.
    fn should_accept<L>(
        &mut self,
        now: Instant,
        index: usize,
        occupancy: Occupancy,
        queues: &mut Scheduler<L>,
    ) -> bool {
        let Some(Some(acceptor)) = self.acceptors.get_mut(index) else { return false };
        acceptor.paused = occupancy.is_at_handshake_limit && !acceptor.closing;
        let has_capacity = !acceptor.paused;
        let Some(handle) = self.balancer.as_ref().filter(|_| acceptor.is_shared()) else {
            return has_capacity;
        };
        let full = self.acceptors.iter().flatten().any(|one| one.is_shared() && one.paused);
        let accepts = handle.should_accept(now, occupancy.connections, full);
        match (mem::replace(&mut self.is_accepting, accepts), accepts) {
            (false, true) => self.wake_all(queues),
            (true, false) => self.acceptors.iter_mut().flatten().for_each(Acceptor::deregister),
            (false, false) | (true, true) => {}
        }
        accepts && has_capacity
    }

    /// Resumes accepting on a port that now has `left` handshakes in progress. Reports a closed
    /// port once it has none.
    pub(super) fn handshake_ended<L>(
        &mut self,
        port: Port,
        left: usize,
        queues: &mut Scheduler<L>,
    ) {
        for port in self.closed_ports.extract_if(.., |closed| *closed == port && left == 0) {
            queues.push_input(Input::Unlistened(port));
        }
        for (index, acceptor) in self.acceptors_on(port) {
            if mem::take(&mut acceptor.paused) {
                queues.wake(Token::Accept(index));
            }
        }
    }

    /// Records that a connection has closed and freed its file descriptor.
    pub(super) fn connection_closed<L>(&mut self, left: usize, queues: &mut Scheduler<L>) {
        self.balancer.iter().for_each(|handle| handle.set_connections(left));
        if self.retry_at.take().is_some() {
            self.wake_all(queues);
        }
    }

    /// Schedules all listeners for polling.
    pub(super) fn wake_all<L>(&self, queues: &mut Scheduler<L>) {
        (0..self.acceptors.len()).for_each(|index| queues.wake(Token::Accept(index)));
    }

    pub(super) fn keep_for_successor(&mut self, port: Port) {
        self.acceptors_on(port).for_each(|(_, acceptor)| acceptor.keep_for_successor());
    }

    /// Closes a port's listeners after accepting the connections in their backlogs.
    pub(super) fn close_port<L>(&mut self, now: Instant, port: Port, queues: &mut Scheduler<L>) {
        self.balancer.iter().for_each(|handle| handle.drain(now));
        if self.acceptors_on(port).next().is_none() {
            queues.push_input(Input::Unlistened(port));
        }
        for (index, acceptor) in self.acceptors_on(port) {
            acceptor.closing = true;
            queues.wake(Token::Accept(index));
        }
    }

    fn acceptors_on(&mut self, port: Port) -> impl Iterator<Item = (usize, &mut Acceptor<P>)> {
        let all = self.acceptors.iter_mut().enumerate();
        all.filter_map(move |(at, one)| Some((at, one.as_mut().filter(|one| one.port == port)?)))
    }
}

/// Minimum interval between log lines about `accept` failures.
pub(super) const LOG_INTERVAL: Duration = Duration::from_mins(1);
