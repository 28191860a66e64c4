//! A common wrapper for an agent's connections, both to the server and to services.

use super::call::CallId;
use super::service::ServiceConnection;
use super::shared::SharedConnection;
use super::uplink::Uplink;
use crate::host::{Action, Event, Fault, Interest, Wire};
use crate::id::ConnId;
use crate::machine::Machine as _;
use crate::outbox::Outbox;
use crate::rpc::Word;
use crate::time::Instant;
use crate::{http1, http2, tunnel};
use alloc::boxed::Box;
use alloc::collections::VecDeque;

/// One of the agent's connections, with its scheduling and I/O state.
#[derive(Debug)]
pub(super) struct Conn {
    /// Tracks whether the driver was last asked to read from and write to the socket.
    interest: Interest,
    /// Whether the connection is in the agent's queue of connections to poll.
    pub(super) queued: bool,
    /// The earliest deadline scheduled for the connection in the agent's timer queue.
    pub(super) wanted: Option<Instant>,
    /// The I/O error, if the connection failed. The driver has then already closed the socket.
    pub(super) lost: Option<Fault>,
    /// Whether the connection is plain TCP, and so is ready without a TLS or proxy handshake.
    plain: bool,
    /// The connection's role and protocol state.
    pub(super) kind: Kind,
}

/// The role of a connection, with its protocol state.
#[derive(Debug)]
pub(super) enum Kind {
    /// A connection to the server, which is or will become a tunnel.
    Uplink(Uplink),
    /// An HTTP/1 connection to a local service.
    Service(Box<ServiceConnection>),
    /// An HTTP/2 connection to a local service.
    Shared(Box<SharedConnection>),
}

impl Conn {
    /// Creates the state for a connection that is being dialed.
    pub(super) fn new(kind: Kind, wire: Wire) -> Self {
        let plain = wire == Wire::Plain;
        Self { interest: Interest::default(), queued: false, wanted: None, lost: None, plain, kind }
    }

    /// Returns `true` if the connection is plain TCP, and so is ready without a TLS or proxy
    /// handshake.
    pub(super) const fn is_plain(&self) -> bool {
        self.plain
    }

    /// Returns `true` if the connection is not established yet.
    pub(super) fn is_dialing(&self) -> bool {
        match &self.kind {
            Kind::Uplink(uplink) => uplink.is_dialing(),
            Kind::Service(service) => service.http.is_none(),
            Kind::Shared(shared) => shared.http.is_none(),
        }
    }

    /// Returns the call for which this service connection is being dialed, and detaches that call
    /// from the connection.
    pub(super) fn take_dialer(&mut self) -> Option<CallId> {
        match &mut self.kind {
            Kind::Uplink(_) => None,
            Kind::Service(service) => service.call.take(),
            Kind::Shared(shared) => shared.dialer.take(),
        }
    }

    /// Forwards a call's stream event to the service. `stream` identifies the call on an HTTP/2
    /// connection.
    pub(super) fn forward(&mut self, now: Instant, stream: http2::StreamId, word: Word) {
        match &mut self.kind {
            Kind::Uplink(_) => {}
            Kind::Service(service) => service.forward(now, word),
            Kind::Shared(shared) => shared.forward(now, stream, word),
        }
    }

    /// Passes a socket event to the connection's state machine.
    pub(super) fn feed(&mut self, now: Instant, event: Event) {
        match &mut self.kind {
            Kind::Uplink(uplink) => uplink.stage.event(now, event),
            Kind::Service(service) => service.feed(now, event),
            Kind::Shared(shared) => shared.feed(now, event),
        }
    }

    /// Asks the driver to start writing or to resume reading, if either has become possible. Call
    /// this after each input too, because the driver may check the read capacity before it polls
    /// for actions.
    pub(super) fn sync_interest<L>(&mut self, conn: ConnId, actions: &mut VecDeque<Action<L>>) {
        let mut interest = self.interest;
        interest.tell(conn, self.outbox(), self.room(), actions);
        self.interest = interest;
    }

    /// Fires the expired timers of the connection's state machine.
    pub(super) fn tick(&mut self, now: Instant) {
        match &mut self.kind {
            Kind::Uplink(uplink) => uplink.stage.tick(now),
            Kind::Service(service) => {
                if let Some(http) = &mut service.http {
                    http.tick(now);
                }
            }
            Kind::Shared(shared) => {
                if let Some(http) = &mut shared.http {
                    http.tick(now);
                }
            }
        }
    }

    /// Returns the bytes waiting to be written to the connection.
    pub(super) fn outbox(&self) -> Option<&Outbox> {
        match &self.kind {
            Kind::Uplink(uplink) => uplink.stage.outbox(),
            Kind::Service(service) => service.http.as_ref().map(http1::client::Machine::outbox),
            Kind::Shared(shared) => shared.http.as_ref().map(http2::client::Machine::outbox),
        }
    }

    /// Returns `true` if the connection was closed with output still unsent.
    pub(super) fn was_cut(&self) -> bool {
        match &self.kind {
            // Tunnel frames are self-delimiting, so the peer detects truncation by itself.
            Kind::Uplink(_) => false,
            Kind::Service(service) => {
                service.http.as_ref().is_some_and(http1::client::Machine::was_cut)
            }
            Kind::Shared(shared) => {
                shared.http.as_ref().is_some_and(http2::client::Machine::was_cut)
            }
        }
    }

    /// Returns `true` for a service connection with no calls in flight.
    pub(super) fn is_idle(&self) -> bool {
        match &self.kind {
            Kind::Uplink(_) => false,
            Kind::Service(service) => {
                service.http.as_ref().is_some_and(http1::client::Machine::is_idle)
            }
            Kind::Shared(shared) => {
                shared.http.as_ref().is_some_and(|http| http.is_idle() && !http.is_leaving())
            }
        }
    }

    /// Returns how many bytes the connection can accept from its socket now.
    pub(super) fn room(&self) -> usize {
        match &self.kind {
            Kind::Uplink(uplink) => uplink.stage.room(),
            Kind::Service(service) => service.http.as_ref().map_or(0, http1::client::Machine::room),
            Kind::Shared(shared) => shared.http.as_ref().map_or(0, http2::client::Machine::room),
        }
    }

    /// Returns `true` for an HTTP/1 service connection that is waiting for the rest of a response.
    pub(super) fn awaits_rest(&self) -> bool {
        let Kind::Service(service) = &self.kind else { return false };
        service.http.as_ref().is_some_and(http1::client::Machine::awaits_response)
    }

    /// Returns the deadline that the agent has set for the connection, such as its connect or idle
    /// timeout.
    pub(super) fn due(&self) -> Option<Instant> {
        match &self.kind {
            Kind::Uplink(uplink) => uplink.due,
            Kind::Service(service) => service.due,
            Kind::Shared(shared) => shared.due,
        }
    }

    /// Returns the earlier of the agent's deadline for the connection and its state machine's
    /// deadline.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let child = match &self.kind {
            Kind::Uplink(uplink) => uplink.stage.deadline(),
            Kind::Service(service) => {
                service.http.as_ref().and_then(http1::client::Machine::deadline)
            }
            Kind::Shared(shared) => shared.http.as_ref().and_then(http2::client::Machine::deadline),
        };
        let child = child.filter(|at| *at < NEVER);
        child.into_iter().chain(self.due()).min()
    }

    /// Returns the state of the handshake or tunnel, if this is a connection to the server.
    pub(super) fn uplink(&self) -> Option<&Uplink> {
        match &self.kind {
            Kind::Uplink(uplink) => Some(uplink),
            Kind::Service(_) | Kind::Shared(_) => None,
        }
    }

    /// Returns the state of the handshake or tunnel mutably, if this is a connection to the server.
    pub(super) fn uplink_mut(&mut self) -> Option<&mut Uplink> {
        match &mut self.kind {
            Kind::Uplink(uplink) => Some(uplink),
            Kind::Service(_) | Kind::Shared(_) => None,
        }
    }

    /// Returns the HTTP/1 state, if this is an HTTP/1 service connection.
    pub(super) fn service_mut(&mut self) -> Option<&mut ServiceConnection> {
        if let Kind::Service(service) = &mut self.kind { Some(service) } else { None }
    }

    /// Returns the HTTP/2 state, if this is an HTTP/2 service connection.
    pub(super) fn shared(&self) -> Option<&SharedConnection> {
        if let Kind::Shared(shared) = &self.kind { Some(shared) } else { None }
    }

    /// Returns the HTTP/2 state mutably, if this is an HTTP/2 service connection.
    pub(super) fn shared_mut(&mut self) -> Option<&mut SharedConnection> {
        if let Kind::Shared(shared) = &mut self.kind { Some(shared) } else { None }
    }

    /// Returns the tunnel state machine, if this connection is an open tunnel.
    pub(super) fn tunnel_mut(&mut self) -> Option<&mut tunnel::Machine<CallId>> {
        self.uplink_mut().and_then(Uplink::tunnel_mut)
    }
}

/// The maximum instant, which is the deadline of a disabled timeout.
const NEVER: Instant = Instant::from_nanos(u64::MAX);
