//! The driver: the event loop that connects a state machine to sockets, DNS lookups, messages and a
//! timer.
//!
//! One future per state machine owns all of its sockets. Each event source has its own waker, which
//! adds the source to a shared ready list and wakes the future once per batch.
//!
//! One iteration of the event loop is called a *turn*. A turn takes the ready list, passes all
//! available input to the state machine, performs the resulting actions, and then writes each
//! non-empty outbox to its socket once. As a result, the number of system calls per request falls
//! as concurrency rises.

mod acceptor;
mod client_certificates;
pub mod connection;
mod connection_balancer;
mod connection_table;
mod datagrams;
mod delayed_resets;
mod disconnects;
pub mod in_process;
pub mod mail;
mod network_watch;
pub mod process;
mod reached_limits;
mod read_buffer;
pub mod ready;
pub mod resolver;
mod retransmissions;
pub mod sockets;
pub mod srv;
pub mod stop_request;
pub mod udp;

use crate::log;
use crate::sys::clock::Clock;
use crate::sys::platform::{Platform, Timer as _};
use crate::transport::stream::TransportFactory;
use acceptor::Acceptor;
use datagrams::Datagrams;
use mail::Mailboxes;
use pico_core::host::{Address, Host, Port};
use pico_core::log_event::LogEvent;
use pico_core::{Instant, drive};
use ready::{SourceWaker, Token};
use sockets::Sockets;
use std::future::Future;
use std::io;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

/// The driver configuration: the clock, mailboxes, sockets and transports of one state machine.
pub struct DriverConfig<L> {
    /// The clock shared by all state machines of the process.
    pub clock: Clock,
    /// The mailboxes of all state machines of the process.
    pub mailboxes: Mailboxes<L>,
    /// The address of this state machine's own mailbox.
    pub me: Address,
    /// Bound, non-blocking listening sockets, each with the port that it serves.
    pub ports: Vec<(Port, TcpListener)>,
    /// A bound, non-blocking UDP socket, if the state machine uses datagrams.
    pub datagrams: Option<UdpSocket>,
    /// The factory for the transports (plain, TLS or Noise) of this driver's connections.
    pub transports: TransportFactory,
    /// The callback that receives the state machine's events.
    pub log_sink: LogSink,
}

/// An event handler: the callback that receives a state machine's events, for example to log them.
pub type LogSink = Arc<dyn Fn(LogEvent) + Send + Sync>;

impl<L> DriverConfig<L> {
    /// Creates a configuration without listeners or encryption that discards all events.
    pub fn plain(clock: Clock, mailboxes: &Mailboxes<L>, me: Address) -> Self {
        let mailboxes = mailboxes.clone();
        let log_sink = Arc::new(|_| ());
        let transports = TransportFactory::plain();
        Self { clock, mailboxes, me, ports: Vec::new(), datagrams: None, transports, log_sink }
    }
}

/// A future that runs a state machine and performs its I/O. It completes when the state machine
/// reports that it is done.
pub struct Driver<P: Platform, H: Host> {
    host: H,
    sockets: Sockets<P, H::Letter>,
    timer: DeadlineTimer<P>,
    clock: Clock,
    sources: Vec<Arc<SourceWaker>>,
}

/// The driver's single runtime timer, which covers all of its deadlines.
pub(crate) struct DeadlineTimer<P: Platform> {
    timer: P::Timer,
    deadline: Option<Instant>,
    waker: Waker,
}

impl<P: Platform, H: Host> Driver<P, H> {
    /// Creates a driver for `host`. Call this inside [`Platform::block_on`], on the thread that
    /// will poll the driver.
    pub fn new(host: H, driver_config: DriverConfig<H::Letter>) -> io::Result<Self> {
        let DriverConfig { clock, mailboxes, me, ports, datagrams, transports, log_sink } =
            driver_config;
        let ready = match mailboxes.mailbox(me) {
            Some(mailbox) => Arc::clone(&mailbox.ready),
            None => {
                return Err(io::Error::other(
                    "cannot start the driver: its address has no mailbox",
                ));
            }
        };
        let mut acceptors = Vec::new();
        for (index, (port, bound)) in ports.into_iter().enumerate() {
            acceptors.push(Acceptor::open(Token::Accept(index), port, bound, &ready)?);
        }
        let datagrams = datagrams.map(|bound| Datagrams::open(bound, &ready)).transpose()?;
        let timer = DeadlineTimer::new(ready.waker(Token::Timer));
        let udp_ports =
            mailboxes.mailbox(me).map(mail::Mailbox::take_udp_ports).unwrap_or_default();
        let mut sockets =
            Sockets::new(ready, mailboxes, me, acceptors, datagrams, transports, log_sink);
        udp_ports.into_iter().try_for_each(|port| sockets.udp.ports.open(port))?;
        Ok(Self { host, sockets, timer, clock, sources: Vec::new() })
    }

    /// Returns the state machine, for example to read its final state.
    pub fn host(&self) -> &H {
        &self.host
    }

    /// Returns the state machine between turns, to take output that the driver does not handle.
    pub fn host_mut(&mut self) -> &mut H {
        &mut self.host
    }

    /// Passes an in-process connection to the state machine, as if it had been accepted on the proxy
    /// port.
    pub(crate) fn accept_in_process(&mut self, end: in_process::DriverEnd, peer: SocketAddr) {
        self.sockets.accept_in_process(end, peer);
    }

    fn run_once(&mut self, task: &Waker) -> Poll<()> {
        self.sockets.ready.take_ready(task, &mut self.sources);
        for token in self.sources.drain(..).map(|source| source.take_token()) {
            if token == Token::Timer {
                self.timer.poll();
            }
            self.sockets.scheduler.wake(token);
        }
        if self.sockets.scheduler.is_idle() {
            return Poll::Pending;
        }
        let now = self.clock.now();
        self.sockets.begin_turn(now, &self.host);
        let deadline = drive(&mut self.host, now, &mut self.sockets);
        while let Some(change) = self.host.poll_port_change() {
            self.sockets.change_public_port(&self.host, change);
        }
        self.sockets.release_held(&self.host);
        self.sockets.udp.publish_drops();
        self.sockets.report_limits(&self.host);
        log::flush();
        if self.sockets.done {
            return Poll::Ready(());
        }
        self.sockets.limit_retransmit_backoff(&self.host);
        let deadline = deadline.into_iter().chain(self.sockets.next_deadline()).min();
        if !self.timer.set(deadline, self.clock) {
            self.sockets.scheduler.wake(Token::Timer);
        }
        if self.sockets.scheduler.end_turn() {
            task.wake_by_ref();
        }
        Poll::Pending
    }
}

impl<P: Platform, H: Host> Unpin for Driver<P, H> {}

impl<P: Platform, H: Host> Future for Driver<P, H> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        self.run_once(cx.waker())
    }
}

impl<P: Platform, H: Host> Drop for Driver<P, H> {
    fn drop(&mut self) {
        // A program that embeds Pico may unwind. The other state machines depend on this one: a node
        // without a worker would remain a member, and one without its control plane could not drain.
        if std::thread::panicking() {
            self.sockets.messages.mailboxes.abort();
        }
        self.sockets.messages.close();
        self.sockets.ready.take_ready(Waker::noop(), &mut self.sources);
    }
}

impl<P: Platform> DeadlineTimer<P> {
    pub(crate) fn new(waker: Waker) -> Self {
        Self { timer: P::timer(), deadline: None, waker }
    }

    /// Polls the timer and clears the stored deadline if the timer has fired.
    pub(crate) fn poll(&mut self) {
        if self.deadline.is_some()
            && self.timer.poll(&mut Context::from_waker(&self.waker)).is_ready()
        {
            self.deadline = None;
        }
    }

    /// Ensures that the timer fires no later than `deadline`. Returns `false` if the deadline has
    /// already passed.
    ///
    /// An earlier deadline is left in place: an early tick is harmless and costs less than
    /// resetting the timer.
    pub(crate) fn set(&mut self, deadline: Option<Instant>, clock: Clock) -> bool {
        let Some(deadline) = deadline else { return true };
        if self.deadline.is_some_and(|set| set <= deadline) {
            return true;
        }
        self.timer.set(clock.system(deadline));
        self.deadline = Some(deadline);
        self.poll();
        self.deadline.is_some()
    }
}
