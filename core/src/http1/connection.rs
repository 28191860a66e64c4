//! What both sides of a connection do alike: bodies in and out, raw bytes after a 101, credit,
//! time-outs, and the end.
//!
//! [`client`](super::client) and [`server`](super::server) keep a [`Connection`] and decide what
//! depends on heads.

use super::body::{Decoder, Encoder, Found, Mismatch};
use super::framing::Body;
use super::head::{Flaw, Start, Syntax};
use crate::head::Fields;
use crate::host::Event;
use crate::limits::Limits;
use crate::machine::next_action;
use crate::outbox::{COPY_MAX, Outbox, cut_off};
use crate::reason::Reason;
use crate::time::{Instant, Monotonic};
use crate::timers::Timers;
use alloc::collections::VecDeque;
use alloc::sync::Arc;
use bytes::{Buf as _, BytesMut};
use core::time::Duration;

/// One end of a connection, whose machine asks for `A`.
#[derive(Debug)]
pub(super) struct Connection<A> {
    pub(super) limits: Arc<Limits>,
    pub(super) clock: Monotonic,
    pub(super) timers: Timers<Timer>,
    /// What has come and is not yet taken.
    pub(super) input: BytesMut,
    pub(super) outbox: Outbox,
    pub(super) actions: VecDeque<A>,
    pub(super) reading: Reading,
    pub(super) writing: Writing,
    /// Whether the peer has sent its FIN.
    pub(super) eof: bool,
    /// Body bytes that the parent still welcomes.
    pub(super) credit: usize,
    /// Payload bytes that the parent gave and has not heard of again.
    pub(super) untaken: usize,
    /// Bytes that still waited when it was closed.
    lost: usize,
}

/// What comes from the peer.
#[derive(Debug)]
pub(super) enum Reading {
    /// Nothing is due: a client without an exchange.
    Idle,
    /// A message's head.
    Head(Start),
    /// Nothing before a server's parent has said whether the upgrade is granted.
    Offer,
    /// A message's body.
    Body(Decoder),
    /// The message is complete.
    Done,
    /// Raw bytes after a 101.
    Raw,
    /// FIN after raw bytes.
    RawDone,
    /// Nothing of interest: what is read is thrown away.
    Discard,
    /// The connection is over.
    Closed,
}

/// What goes to the peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Writing {
    /// There is no exchange.
    Idle,
    /// Nothing yet: a server's final response has not begun, or a client does not know whether
    /// the upgrade is granted.
    Awaiting,
    /// A message's body.
    Body(Encoder),
    /// The message is complete; some of it may wait in the outbox.
    Done,
    /// Raw bytes after a 101.
    Raw,
    /// FIN after raw bytes.
    RawDone,
}

/// What is waited for, each for a bounded time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Timer {
    /// The peer's next head, or its first byte.
    Head,
    /// More of the peer's body.
    Body,
    /// The peer, to take some of what waits.
    Write,
    /// Anything to move, after the peer's FIN.
    HalfClose,
    /// The end of a request that is answered; a server waits for the FIN too.
    Linger,
}

/// Which way something moved in this step.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Moved {
    /// The peer sent something.
    In,
    /// The peer's socket took something.
    Out,
    /// The parent said something of the message that goes out.
    Said,
    Neither,
}

/// Why a body cannot be read to its end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Broken {
    /// Its framing is wrong.
    Flawed(Flaw),
    /// FIN came in the middle.
    Short,
}

/// The actions that both machines have.
pub(super) trait Common: PartialEq {
    /// Send FIN when the outbox is empty.
    const FINISH: Self;

    fn data(bytes: BytesMut, end: bool) -> Self;
    fn trailers(fields: Fields) -> Self;
    fn taken(count: usize) -> Self;
    fn closed(reason: Reason) -> Self;

    /// The bytes of a piece of a body, and whether it is the last.
    fn as_data(&mut self) -> Option<(&mut BytesMut, &mut bool)>;
}

macro_rules! common {
    ($side:ident, $truncated:ident) => {
        impl From<Event> for super::$side::Input {
            fn from(event: Event) -> Self {
                match event {
                    Event::Received(bytes) => Self::Received(bytes),
                    Event::Eof => Self::Eof,
                    Event::Truncated => Self::$truncated,
                    Event::Sent(count) => Self::Sent(count),
                    Event::Lost(_) => Self::Lost,
                }
            }
        }

        impl crate::host::Protocol for super::$side::Machine {
            fn finishes(action: &Self::Action) -> bool {
                *action == Self::Action::Finish
            }

            fn closes(action: &Self::Action) -> bool {
                matches!(action, Self::Action::Closed(_))
            }

            fn outbox(&self) -> &Outbox {
                self.outbox()
            }

            fn room(&self) -> usize {
                self.room()
            }

            fn is_cut(&self) -> bool {
                self.was_cut() || !self.outbox().is_empty()
            }
        }

        impl Common for super::$side::Action {
            const FINISH: Self = Self::Finish;

            fn data(bytes: BytesMut, end: bool) -> Self {
                Self::Data { bytes, end }
            }

            fn trailers(fields: Fields) -> Self {
                Self::Trailers(fields)
            }

            fn taken(count: usize) -> Self {
                Self::Taken(count)
            }

            fn closed(reason: Reason) -> Self {
                Self::Closed(reason)
            }

            fn as_data(&mut self) -> Option<(&mut BytesMut, &mut bool)> {
                if let Self::Data { bytes, end } = self { Some((bytes, end)) } else { None }
            }
        }
    };
}

// Of a response that only FIN ends, nobody knows whether it is whole.
common!(client, Lost);
common!(server, Truncated);

impl<A: Common> Connection<A> {
    pub(super) fn new(now: Instant, limits: Arc<Limits>, reading: Reading) -> Self {
        let mut clock = Monotonic::default();
        clock.advance(now);
        Self {
            limits,
            clock,
            timers: Timers::new(),
            input: BytesMut::new(),
            outbox: Outbox::new(),
            actions: VecDeque::new(),
            reading,
            writing: Writing::Idle,
            eof: false,
            credit: 0,
            untaken: 0,
            lost: 0,
        }
    }

    /// Takes some of the body that is due, and says whether there may be more.
    pub(super) fn read_body(&mut self) -> Result<bool, Broken> {
        let Reading::Body(decoder) = &mut self.reading else { return Ok(false) };
        match decoder.next(&mut self.input, self.credit, &self.limits) {
            Found::Data(bytes) => {
                self.credit = self.credit.saturating_sub(bytes.len());
                self.deliver(bytes, false);
                return Ok(true);
            }
            Found::Trailers(fields) => {
                self.reading = Reading::Done;
                self.actions.push_back(A::trailers(fields));
            }
            Found::Bad(flaw) => return Err(Broken::Flawed(flaw)),
            Found::Nothing if !self.eof || !self.input.is_empty() => {}
            Found::Nothing if !decoder.ends_at_close() => return Err(Broken::Short),
            Found::End | Found::Nothing => {
                self.reading = Reading::Done;
                self.deliver(BytesMut::new(), true);
            }
        }
        Ok(false)
    }

    /// Takes some of the raw bytes, and says whether there may be more.
    pub(super) fn read_raw(&mut self) -> bool {
        let count = self.input.len().min(self.credit);
        if count > 0 {
            self.credit -= count;
            let bytes = cut_off(&mut self.input, count);
            self.deliver(bytes, false);
            return true;
        }
        if self.input.is_empty() && self.eof {
            self.reading = Reading::RawDone;
            self.deliver(BytesMut::new(), true);
        }
        false
    }

    /// The socket took so many bytes.
    pub(super) fn sent(&mut self, count: usize) -> Moved {
        let count = count.min(self.outbox.len());
        self.outbox.advance(count);
        if count == 0 { Moved::Neither } else { Moved::Out }
    }

    /// Takes some of the body that goes out, or raw bytes. Says whether that completes a message.
    pub(super) fn write(&mut self, bytes: BytesMut, end: bool) -> Result<bool, Mismatch> {
        match &mut self.writing {
            Writing::Body(encoder) => {
                self.untaken = self.untaken.saturating_add(bytes.len());
                encoder.data(&mut self.outbox, bytes, end)?;
                return if end { self.write_end(None) } else { Ok(false) };
            }
            Writing::Raw => {
                self.untaken = self.untaken.saturating_add(bytes.len());
                self.outbox.push(bytes);
                if end {
                    self.writing = Writing::RawDone;
                    self.actions.push_back(A::FINISH);
                }
            }
            Writing::Idle | Writing::Awaiting | Writing::Done | Writing::RawDone => {}
        }
        Ok(false)
    }

    /// Ends the body that goes out, if there is one, and says whether there was.
    pub(super) fn write_end(&mut self, trailers: Option<&Fields>) -> Result<bool, Mismatch> {
        let Writing::Body(encoder) = &mut self.writing else { return Ok(false) };
        match trailers {
            Some(fields) => encoder.trailers(&mut self.outbox, fields)?,
            None => encoder.end(&mut self.outbox)?,
        }
        self.writing = Writing::Done;
        Ok(true)
    }

    /// Says how much of what the parent gave has gone to the socket: all but what can still be in
    /// the outbox.
    pub(super) fn report_taken(&mut self) {
        if self.is_closed() {
            return;
        }
        let held = if let Writing::Body(encoder) = &self.writing { encoder.held() } else { 0 };
        let left = self.untaken.min(self.outbox.len().saturating_add(held));
        let taken = self.untaken - left;
        self.untaken = left;
        if taken > 0 {
            self.actions.push_back(A::taken(taken));
        }
    }

    /// Ends the connection at once. What waits is lost, and the peer sees a reset unless our FIN
    /// went out before.
    pub(super) fn close(&mut self, reason: Reason) {
        if self.is_closed() {
            return;
        }
        self.lost = self.outbox.len();
        if self.lost > 0 {
            // What is cut must not look complete.
            self.actions.retain(|action| *action != A::FINISH);
        }
        self.reading = Reading::Closed;
        self.writing = Writing::Idle;
        self.input = BytesMut::new();
        self.outbox = Outbox::new();
        self.timers.clear_all();
        self.actions.push_back(A::closed(reason));
    }

    /// Ends a connection on which nothing waits and nobody will ask any more (RFC 9112, section
    /// 9.5). Without a FIN it would be reset, which destroys what the peer has not read yet.
    pub(super) fn close_by_fin(&mut self, reason: Reason) {
        self.actions.push_back(A::FINISH);
        self.close(reason);
    }

    /// Lets `timer` run while `waiting`, from the last time that something `moved`.
    pub(super) fn time(&mut self, timer: Timer, waiting: bool, moved: bool, span: Duration) {
        if !waiting {
            self.timers.clear(timer);
        } else if moved || self.timers.get(timer).is_none() {
            self.timers.set(timer, self.clock.now() + span);
        }
    }

    pub(super) fn poll(&mut self) -> Option<A> {
        let grown = self.actions.capacity() > ACTIONS_KEPT;
        next_action(&mut self.actions, grown)
    }

    /// How many bytes would be taken now.
    pub(super) fn room(&self) -> usize {
        let bound = self.limits.head_bytes.max(1);
        match self.reading {
            _ if self.eof => 0,
            Reading::Head(_) => bound.saturating_sub(self.input.len()).max(1),
            Reading::Idle | Reading::Offer | Reading::Done => {
                bound.saturating_sub(self.input.len())
            }
            Reading::Body(_) | Reading::Raw if self.input.is_empty() => bound,
            Reading::Discard => bound,
            Reading::Body(_) | Reading::Raw | Reading::RawDone | Reading::Closed => 0,
        }
    }

    /// Whether it is the peer's turn to send some of its body.
    pub(super) fn wants_body(&self) -> bool {
        matches!(self.reading, Reading::Body(_)) && self.credit > 0 && !self.eof
    }

    pub(super) fn is_closed(&self) -> bool {
        matches!(self.reading, Reading::Closed)
    }

    /// Whether it was closed before all was written that had been said.
    pub(super) fn was_cut(&self) -> bool {
        self.lost > 0
    }

    /// Queues a piece of the body, joined to the one before it if that saves an action.
    fn deliver(&mut self, more: BytesMut, last: bool) {
        if let Some((bytes, end)) = self.actions.back_mut().and_then(A::as_data)
            && !*end
            && (more.is_empty() || bytes.len() + more.len() <= JOINED_MAX)
        {
            bytes.extend_from_slice(&more);
            *end = last;
            return;
        }
        self.actions.push_back(A::data(more, last));
    }
}

impl Reading {
    /// What follows a head whose message has this body.
    pub(super) fn behind_head(body: Body, fields: &Fields, syntax: Syntax) -> Self {
        if body.is_empty() { Self::Done } else { Self::Body(Decoder::new(body, fields, syntax)) }
    }
}

/// Up to this size pieces of a body are joined: one copy of a few pages costs less than one more
/// action that each layer above handles.
const JOINED_MAX: usize = 4 * COPY_MAX;

/// A queue of actions that grew beyond this is let go when it is empty.
const ACTIONS_KEPT: usize = 8;
