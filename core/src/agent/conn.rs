//! One connection of an agent, whoever is at its other end.

use super::call::CallId;
use super::service::ServiceConnection;
use super::shared::SharedConnection;
use super::uplink::Uplink;
use crate::host::{Action, Event, Fault, Interest, Wire};
use crate::id::ConnId;
use crate::machine::Machine as _;
use crate::outbox::Outbox;
use crate::prefetch::Prefetch;
use crate::rpc::Word;
use crate::time::Instant;
use crate::{http1, http2, tunnel};
use alloc::boxed::Box;
use alloc::collections::VecDeque;

/// A connection and what its driver was told of it.
#[derive(Debug)]
pub(super) struct Conn {
    /// What the driver knows of it.
    told: Interest,
    /// Whether it stands in the list of those to be drained.
    pub(super) queued: bool,
    /// The earliest wake-up that the agenda holds for it.
    pub(super) wanted: Option<Instant>,
    /// Why it broke, once it did: then the driver has dropped it already.
    pub(super) lost: Option<Fault>,
    /// Whether it is connected as soon as its socket is.
    plain: bool,
    /// What it is for.
    pub(super) kind: Kind,
}

/// What a connection is for.
#[derive(Debug)]
pub(super) enum Kind {
    /// To the server: a tunnel, or to become one.
    Uplink(Uplink),
    /// To a local service, by HTTP/1.
    Service(Box<ServiceConnection>),
    /// To a local service, by HTTP/2.
    Shared(Box<SharedConnection>),
}

impl Conn {
    /// A connection that is being dialled.
    pub(super) fn new(kind: Kind, wire: Wire) -> Self {
        let plain = wire == Wire::Plain;
        Self { told: Interest::default(), queued: false, wanted: None, lost: None, plain, kind }
    }

    /// Whether it is connected as soon as its socket is.
    pub(super) const fn is_plain(&self) -> bool {
        self.plain
    }

    /// Whether it is not connected yet.
    pub(super) fn is_dialing(&self) -> bool {
        match &self.kind {
            Kind::Uplink(uplink) => uplink.is_dialing(),
            Kind::Service(service) => service.http.is_none(),
            Kind::Shared(shared) => shared.http.is_none(),
        }
    }

    /// The call for which it is being dialled to a service, which is told no more of it.
    pub(super) fn take_dialer(&mut self) -> Option<CallId> {
        match &mut self.kind {
            Kind::Uplink(_) => None,
            Kind::Service(service) => service.call.take(),
            Kind::Shared(shared) => shared.dialer.take(),
        }
    }

    /// Passes on a word of a call that is on it: if it carries several, of that on this stream.
    pub(super) fn say(&mut self, now: Instant, stream: http2::StreamId, word: Word) {
        match &mut self.kind {
            Kind::Uplink(_) => {}
            Kind::Service(service) => service.say(now, word),
            Kind::Shared(shared) => shared.say(now, stream, word),
        }
    }

    /// Passes on what the socket did.
    pub(super) fn feed(&mut self, now: Instant, event: Event) {
        match &mut self.kind {
            Kind::Uplink(uplink) => uplink.stage.event(now, event),
            Kind::Service(service) => service.feed(now, event),
            Kind::Shared(shared) => shared.feed(now, event),
        }
    }

    /// Tells the driver what has changed. Call it after each input too: the driver may look at
    /// the room before it takes our actions.
    pub(super) fn tell<L>(&mut self, conn: ConnId, actions: &mut VecDeque<Action<L>>) {
        let mut told = self.told;
        told.tell(conn, self.outbox(), self.room(), actions);
        self.told = told;
    }

    /// Lets the child fire what is due.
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

    /// What waits to be written.
    pub(super) fn outbox(&self) -> Option<&Outbox> {
        match &self.kind {
            Kind::Uplink(uplink) => uplink.stage.outbox(),
            Kind::Service(service) => service.http.as_ref().map(http1::client::Machine::outbox),
            Kind::Shared(shared) => shared.http.as_ref().map(http2::client::Machine::outbox),
        }
    }

    /// Whether it was closed before all was written that had been said.
    pub(super) fn was_cut(&self) -> bool {
        match &self.kind {
            // The frames of a tunnel say themselves where they end.
            Kind::Uplink(_) => false,
            Kind::Service(service) => {
                service.http.as_ref().is_some_and(http1::client::Machine::was_cut)
            }
            Kind::Shared(shared) => {
                shared.http.as_ref().is_some_and(http2::client::Machine::was_cut)
            }
        }
    }

    /// Whether it is to a service, and nothing is under way on it.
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

    /// How many bytes would be taken now.
    pub(super) fn room(&self) -> usize {
        match &self.kind {
            Kind::Uplink(uplink) => uplink.stage.room(),
            Kind::Service(service) => service.http.as_ref().map_or(0, http1::client::Machine::room),
            Kind::Shared(shared) => shared.http.as_ref().map_or(0, http2::client::Machine::room),
        }
    }

    /// Whether it is to a service that has yet to end a response by HTTP/1.
    pub(super) fn awaits_rest(&self) -> bool {
        let Kind::Service(service) = &self.kind else { return false };
        service.http.as_ref().is_some_and(http1::client::Machine::awaits_response)
    }

    /// The time limit that the agent itself has set on it.
    pub(super) fn due(&self) -> Option<Instant> {
        match &self.kind {
            Kind::Uplink(uplink) => uplink.due,
            Kind::Service(service) => service.due,
            Kind::Shared(shared) => shared.due,
        }
    }

    /// When it wants to be woken, by the agent's limit or its child's.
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

    /// The connection to the server that this is, if so.
    pub(super) fn uplink(&self) -> Option<&Uplink> {
        match &self.kind {
            Kind::Uplink(uplink) => Some(uplink),
            Kind::Service(_) | Kind::Shared(_) => None,
        }
    }

    /// The same, to change it.
    pub(super) fn uplink_mut(&mut self) -> Option<&mut Uplink> {
        match &mut self.kind {
            Kind::Uplink(uplink) => Some(uplink),
            Kind::Service(_) | Kind::Shared(_) => None,
        }
    }

    /// The call on it, if it is to a service by HTTP/1.
    pub(super) fn call(&self) -> Option<CallId> {
        if let Kind::Service(service) = &self.kind { service.call } else { None }
    }

    /// The connection to a service by HTTP/1 that this is, if so.
    pub(super) fn service_mut(&mut self) -> Option<&mut ServiceConnection> {
        if let Kind::Service(service) = &mut self.kind { Some(service) } else { None }
    }

    /// The connection to a service by HTTP/2 that this is, if so.
    pub(super) fn shared(&self) -> Option<&SharedConnection> {
        if let Kind::Shared(shared) = &self.kind { Some(shared) } else { None }
    }

    /// The same, to change it.
    pub(super) fn shared_mut(&mut self) -> Option<&mut SharedConnection> {
        if let Kind::Shared(shared) = &mut self.kind { Some(shared) } else { None }
    }

    /// The tunnel that this is, if so.
    pub(super) fn tunnel_mut(&mut self) -> Option<&mut tunnel::Machine<CallId>> {
        self.uplink_mut().and_then(Uplink::tunnel_mut)
    }
}

impl Prefetch for Conn {
    #[inline]
    fn prefetch(&self, depth: usize) {
        // Others carry many calls each, and stay in the cache.
        if let Kind::Service(service) = &self.kind {
            service.prefetch(depth);
        }
    }
}

/// The end of time, which is when a time-out that is switched off would be due.
const NEVER: Instant = Instant::from_nanos(u64::MAX);
