//! A helper for writing hosts: any type that implements [`App`] is a [`Host`].
//!
//! For example, this is a complete web server:
//!
//! ```
//! # use pico_core::head::{Fields, ResponseHead};
//! use pico_core::host::{App, Input, Io};
//! use pico_core::http1::server::{self, Action, Machine};
//! use pico_core::id::ConnId;
//!
//! #[derive(Default)]
//! struct Server(Io<Server>);
//!
//! impl App for Server {
//!     type Machine = Machine;
//!     type Own = ();
//!     type Key = ();
//!     type Letter = ();
//!
//!     fn io(&self) -> &Io<Self> {
//!         &self.0
//!     }
//!
//!     fn io_mut(&mut self) -> &mut Io<Self> {
//!         &mut self.0
//!     }
//!
//!     fn react(&mut self, input: Input<()>) {
//!         if let Input::Accepted { conn, .. } = input {
//!             let machine = Machine::new(self.0.clock.now(), Default::default());
//!             self.0.accept(conn, machine, ());
//!         }
//!     }
//!
//!     fn act(&mut self, conn: ConnId, action: Action) {
//!         if let Action::Request(_) = action {
//!             let head = ResponseHead::new(http::StatusCode::NO_CONTENT, b"Fine", Fields::new());
//!             self.0.say(conn, server::Input::Respond { head, end: true });
//!         }
//!     }
//! }
//! # fn is_host(_: impl pico_core::host::Host) {}
//! # is_host(Server::default());
//! ```

use super::{Action, Event, Fault, Host, Input, Interest, Protocol, Transport, close};
use crate::basics::id::{ConnId, ConnIds, ConnMap, Side};
use crate::basics::machine::Machine;
use crate::basics::outbox::Outbox;
use crate::basics::prelude::*;
use crate::basics::time::{Instant, Monotonic};
use crate::basics::timers::{TimerQueue, Timers};
use bytes::Buf as _;
use core::ops::{Deref, DerefMut};

/// A pass-through [`Protocol`]: the [`App`] receives the socket's events unchanged and writes to
/// the outbox directly.
#[derive(Debug, Default)]
pub struct Raw {
    /// The bytes waiting to be written to the connection.
    pub outbox: Outbox,
    event: Option<Event>,
}

impl Raw {
    /// Creates a connection that starts by sending the contents of `outbox`.
    pub fn new(outbox: Outbox) -> Self {
        Self { outbox, event: None }
    }
}

impl Machine for Raw {
    type Input = Event;
    type Action = Event;

    fn handle(&mut self, _now: Instant, event: Event) {
        if let Event::Sent(count) = event {
            self.outbox.advance(count);
        }
        self.event = Some(event);
    }

    fn tick(&mut self, _now: Instant) {}

    fn poll(&mut self) -> Option<Event> {
        self.event.take()
    }

    fn deadline(&self) -> Option<Instant> {
        None
    }
}

impl Protocol for Raw {
    fn outbox(&self) -> &Outbox {
        &self.outbox
    }
}

/// The application logic of a host. Every `App` automatically implements [`Machine`] and [`Host`].
pub trait App: Sized {
    /// The protocol state machine that runs on each connection.
    type Machine: Protocol;
    /// The application's own data for each connection.
    type Own;
    /// The key that identifies each of the application's timers.
    type Key: Copy + Ord;
    /// The message type. See [`Host::Letter`].
    type Letter;

    /// Returns the application's connections, timers and queued actions.
    fn io(&self) -> &Io<Self>;

    /// Returns the application's connections, timers and queued actions mutably.
    fn io_mut(&mut self) -> &mut Io<Self>;

    /// Handles an input that is not an I/O event on an open connection.
    fn react(&mut self, input: Input<Self::Letter>);

    /// Handles an action from a connection's state machine. Half-closing and closing the socket are
    /// handled automatically.
    fn act(&mut self, conn: ConnId, action: <Self::Machine as Machine>::Action);

    /// Handles an expired timer.
    fn fire(&mut self, _key: Self::Key) {}

    /// Called after each input or tick has been fully handled, including the actions that it
    /// caused.
    fn settle(&mut self) {}

    /// Returns the read capacity of `conn`. Override this method if the capacity depends on more
    /// than the connection's own state machine.
    fn room_for(&self, conn: ConnId) -> usize {
        self.io().conns.get(conn).map_or(0, |held| held.machine.read_capacity())
    }

    /// Polls a connection's state machine and handles all its actions. Call this after giving the
    /// machine an input.
    ///
    /// Do not call it from [`act`](Self::act) for the connection whose action is being handled,
    /// because that connection is already being polled.
    fn run(&mut self, conn: ConnId) {
        while let Some(held) = self.io_mut().conns.get_mut(conn)
            && let Some(action) = held.machine.poll()
        {
            if Self::Machine::finishes(&action) {
                self.finish(conn);
            }
            let closes = Self::Machine::closes(&action);
            self.act(conn, action);
            if closes {
                self.close(conn);
            }
        }
        self.tell(conn);
    }

    /// Asks the driver to start writing to or resume reading from an open connection as needed, and
    /// schedules the connection's next deadline.
    fn tell(&mut self, conn: ConnId) {
        let capacity = self.room_for(conn);
        let Io { conns, timer_queue, actions, .. } = self.io_mut();
        let Some(Held { machine, interest: Some(interest), .. }) = conns.get_mut(conn) else {
            return;
        };
        interest.update(conn, Some(machine.outbox()), capacity, actions);
        timer_queue.schedule(conn, machine.deadline());
    }

    /// Half-closes the connection after its queued output. Does nothing if a FIN was already
    /// requested.
    fn finish(&mut self, conn: ConnId) {
        self.tell(conn);
        if let Some(held) = self.io_mut().conns.get_mut(conn)
            && held.is_open()
            && !core::mem::replace(&mut held.finished, true)
        {
            self.io_mut().actions.push_back(Action::Finish(conn));
        }
    }

    /// Closes a connection immediately. If unsent data is discarded, no FIN is sent, so the peer
    /// does not mistake truncated data for complete data.
    fn close(&mut self, conn: ConnId) -> Option<Held<Self>> {
        let held = self.io_mut().forget(conn)?;
        close(conn, held.machine.is_cut(), &mut self.io_mut().actions);
        Some(held)
    }
}

/// The I/O state of an [`App`]: connections, timers, clock and queued actions.
pub struct Io<A: App> {
    /// The application's connections.
    pub conns: ConnMap<Held<A>>,
    /// The application's timers.
    pub timers: Timers<A::Key>,
    /// The current time.
    pub clock: Monotonic,
    /// Actions waiting for the driver to poll them.
    pub actions: VecDeque<Action<A::Letter>>,
    timer_queue: TimerQueue<ConnId>,
    ids: ConnIds,
}

/// A connection owned by an [`App`]. Dereferences to the application's data for the connection.
pub struct Held<A: App> {
    /// The connection's protocol state machine.
    pub machine: A::Machine,
    /// The application's data for the connection.
    pub own: A::Own,
    /// Whether the peer has sent a FIN or the connection has failed.
    pub ended: bool,
    /// The I/O error, if the connection failed.
    pub fault: Option<Fault>,
    finished: bool,
    dialed: bool,
    /// Tracks whether the driver has been asked to read and write. `None` until the connection is
    /// open.
    interest: Option<Interest>,
}

impl<A: App> Io<A> {
    /// Registers an accepted connection.
    pub fn accept(&mut self, conn: ConnId, machine: A::Machine, own: A::Own) {
        self.conns.insert(conn, Held::new(machine, own, false));
    }

    /// Registers an outbound connection without dialing it yet.
    pub fn reserve(&mut self, machine: A::Machine, own: A::Own) -> ConnId {
        let conn = self.ids.issue();
        self.conns.insert(conn, Held::new(machine, own, true));
        conn
    }

    /// Opens a plain TCP connection to `to`.
    pub fn dial(&mut self, to: SocketAddr, machine: A::Machine, own: A::Own) -> ConnId {
        let conn = self.reserve(machine, own);
        self.actions.push_back(Action::Dial { conn, to, wire: Transport::Plain });
        conn
    }

    /// Passes an input to a connection's state machine.
    pub fn say(&mut self, conn: ConnId, input: <A::Machine as Machine>::Input) {
        if let Some(held) = self.conns.get_mut(conn) {
            held.machine.handle(self.clock.now(), input);
        }
    }

    /// Removes a connection that is already closed.
    pub fn forget(&mut self, conn: ConnId) -> Option<Held<A>> {
        let held = self.conns.remove(conn)?;
        self.timer_queue.forget(conn);
        if held.dialed {
            self.ids.release(conn);
        }
        Some(held)
    }
}

impl<A: App> Held<A> {
    fn new(machine: A::Machine, own: A::Own, dialed: bool) -> Self {
        let interest = (!dialed).then(Interest::default);
        Self { machine, own, ended: false, fault: None, finished: false, dialed, interest }
    }

    /// Returns `true` if the connection was accepted or has finished connecting.
    pub fn is_open(&self) -> bool {
        self.interest.is_some()
    }

    /// Returns `true` if a FIN has been sent, or will be once the outbox is empty.
    pub fn is_finished(&self) -> bool {
        self.finished
    }
}

impl<A: App> Machine for A {
    type Input = Input<A::Letter>;
    type Action = Action<A::Letter>;

    fn handle(&mut self, now: Instant, input: Self::Input) {
        self.io_mut().clock.advance(now);
        let (conn, event) = match input {
            Input::Received { conn, bytes } => (conn, Event::Received(bytes)),
            Input::Eof { conn } => (conn, Event::Eof),
            Input::Truncated { conn } => (conn, Event::Truncated),
            Input::Sent { conn, count } => (conn, Event::Sent(count)),
            Input::Lost { conn, fault } => (conn, Event::Lost(fault)),
            Input::Accepted { conn, .. } | Input::Connected { conn, .. } => {
                if let Some(held) = self.io_mut().conns.get_mut(conn) {
                    held.interest = Some(Interest::default());
                }
                self.react(input);
                self.run(conn);
                return self.settle();
            }
            Input::Unreachable { .. }
            | Input::Negotiated { .. }
            | Input::Expiring { .. }
            | Input::Unlistened(_)
            | Input::Resolved { .. }
            | Input::Datagram { .. }
            | Input::Wall(_)
            | Input::Letter(_) => {
                self.react(input);
                return self.settle();
            }
        };
        if let Some(held) = self.io_mut().conns.get_mut(conn) {
            held.ended |= matches!(event, Event::Eof | Event::Truncated | Event::Lost(_));
            if let Event::Lost(fault) = event {
                held.fault = Some(fault);
            }
        }
        self.io_mut().say(conn, event.into());
        self.run(conn);
        self.settle();
    }

    fn tick(&mut self, now: Instant) {
        let now = self.io_mut().clock.advance(now);
        while let Some(conn) = self.io_mut().timer_queue.pop(now) {
            if let Some(held) = self.io_mut().conns.get_mut(conn) {
                held.machine.tick(now);
            }
            self.run(conn);
        }
        while let Some(key) = self.io_mut().timers.pop(now) {
            self.fire(key);
        }
        self.settle();
    }

    fn poll(&mut self) -> Option<Self::Action> {
        self.io_mut().actions.pop_front()
    }

    fn deadline(&self) -> Option<Instant> {
        let Io { timer_queue, timers, .. } = self.io();
        [timer_queue.deadline(), timers.deadline()].into_iter().flatten().min()
    }
}

impl<A: App> Host for A {
    type Letter = A::Letter;

    fn outbox(&self, conn: ConnId) -> Option<&Outbox> {
        self.io().conns.get(conn).map(|held| held.machine.outbox())
    }

    fn read_capacity(&self, conn: ConnId) -> usize {
        self.room_for(conn)
    }
}

impl<A: App> Default for Io<A> {
    fn default() -> Self {
        Self {
            conns: ConnMap::new(),
            timers: Timers::new(),
            clock: Monotonic::default(),
            actions: VecDeque::new(),
            timer_queue: TimerQueue::new(),
            ids: ConnIds::new(Side::Dialed),
        }
    }
}

impl<A: App> fmt::Debug for Io<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Io").field("conns", &self.conns.len()).finish_non_exhaustive()
    }
}

impl<A: App> Deref for Held<A> {
    type Target = A::Own;

    fn deref(&self) -> &A::Own {
        &self.own
    }
}

impl<A: App> DerefMut for Held<A> {
    fn deref_mut(&mut self) -> &mut A::Own {
        &mut self.own
    }
}
