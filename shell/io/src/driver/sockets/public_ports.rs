//! A worker's public TCP ports, which open and close at run time (`spec/management.md`).
//!
//! Unlike the other listeners, each belongs to one worker, and no connection pays for their number.

use super::RETRY_DELAY;
use super::listeners::LOG_INTERVAL;
use super::scheduler::Scheduler;
use crate::driver::acceptor::Acceptor;
use crate::driver::connection::{Socket, classify_error, is_transient_accept_error};
use crate::driver::connection_table::ConnectionTable;
use crate::driver::reached_limits::ReachedLimits;
use crate::driver::ready::{ReadyQueue, Token};
use crate::log;
use crate::sys::listen;
use crate::sys::platform::Platform;
use crate::transport::stream::{Channel, Stop};
use pico_core::Instant;
use pico_core::host::Port;
use pico_core::routing::EndpointId;
use pico_core::throttle::Throttle;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Poll;
use std::{io, mem};

/// The listeners of the public ports, by number.
pub(super) struct PublicPorts<P: Platform> {
    open: BTreeMap<u16, Listener<P>>,
    /// The ports on which `accept` has failed, usually for lack of file descriptors.
    stalled: BTreeSet<u16>,
    retry_at: Option<Instant>,
    /// Rate limit for logging those failures.
    error_throttle: Throttle,
}

struct Listener<P: Platform> {
    acceptor: Acceptor<P>,
    endpoint: EndpointId,
}

impl<P: Platform> PublicPorts<P> {
    pub(super) fn new() -> Self {
        Self {
            open: BTreeMap::new(),
            stalled: BTreeSet::new(),
            retry_at: None,
            error_throttle: Throttle::default(),
        }
    }

    pub(super) fn open(
        &mut self,
        address: SocketAddr,
        endpoint: EndpointId,
        ready: &Arc<ReadyQueue>,
    ) -> io::Result<()> {
        let token = Token::PublicPort(address.port());
        let acceptor = Acceptor::open(token, Port::Proxy, listen::bind(address)?, ready)?;
        self.open.insert(address.port(), Listener { acceptor, endpoint });
        ready.waker(token).wake();
        Ok(())
    }

    /// Closes a port, and resets the connections in its backlog.
    pub(super) fn close(&mut self, number: u16) {
        self.open.remove(&number);
    }

    pub(super) fn keep_for_successor(&self) {
        self.open.values().for_each(|listener| listener.acceptor.keep_for_successor());
    }

    /// Closes all ports after accepting the connections in their backlogs.
    pub(super) fn drain<L>(
        &mut self,
        now: Instant,
        table: &mut ConnectionTable<P>,
        queues: &mut Scheduler<L>,
    ) {
        for mut listener in mem::take(&mut self.open).into_values() {
            listener.acceptor.closing = true;
            for _ in 0..DRAIN_ACCEPTS_MAX {
                let Ok(Some((stream, channel))) = listener.accept() else { break };
                table.add_accepted(now, Socket::Open(stream), channel, queues);
            }
        }
    }

    /// Accepts the connections of a port. Their preface reports them when they are read.
    pub(super) fn accept<L>(
        &mut self,
        now: Instant,
        number: u16,
        table: &mut ConnectionTable<P>,
        reached_limits: &mut ReachedLimits,
        queues: &mut Scheduler<L>,
    ) -> Stop {
        let Some(listener) = self.open.get_mut(&number) else { return Stop::Pending };
        while listener.acceptor.consume_accept_budget(queues.turn()) {
            match listener.accept() {
                Ok(Some((stream, channel))) => {
                    table.add_accepted(now, Socket::Open(stream), channel, queues);
                }
                Ok(None) => return Stop::Pending,
                Err(error) if is_transient_accept_error(&error) => {}
                Err(error) => {
                    let fault = classify_error(&error);
                    if self.error_throttle.admit(now, LOG_INTERVAL).is_some() {
                        log::accept_failed(fault);
                    }
                    self.stalled.insert(number);
                    self.retry_at.get_or_insert(now + RETRY_DELAY);
                    reached_limits.add_fault(fault);
                    return Stop::Pending;
                }
            }
        }
        Stop::Later
    }

    /// Starts an event loop turn.
    pub(super) fn begin_turn<L>(&mut self, now: Instant, queues: &mut Scheduler<L>) {
        if self.retry_at.take_if(|at| *at <= now).is_some() {
            for number in mem::take(&mut self.stalled) {
                queues.wake(Token::PublicPort(number));
            }
        }
    }

    pub(super) const fn deadline(&self) -> Option<Instant> {
        self.retry_at
    }
}

impl<P: Platform> Listener<P> {
    fn accept(&mut self) -> io::Result<Option<(P::Stream, Channel)>> {
        let Poll::Ready((stream, peer)) = self.acceptor.poll_accept()? else { return Ok(None) };
        Ok(Some((stream, Channel::for_public_port(self.endpoint.clone(), peer))))
    }
}

/// The number of connections that a closing port still accepts, so that a flood cannot keep it open.
const DRAIN_ACCEPTS_MAX: usize = 4_096;
