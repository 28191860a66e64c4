//! How streams and connections end, in good time or by the clock.
//!
//! Of a stream: [`reset`](Connection::reset) tells the peer, [`fail`](Connection::fail) the parent.
//! Of the connection, from the mildest to the hardest: [`drain`](Connection::drain) finishes what
//! is under way, [`refuse`](Connection::refuse) says what the peer did wrong, and
//! [`lose`](Connection::lose) says nothing any more.

use super::StreamId;
use super::actions::Common;
use super::connection::{Connection, Moved, Side};
use super::frame::{self, Code, Kind, MAX_31};
use super::receiving::Reading;
use super::stream::{Late, Progress, Stream};
use crate::reason::Reason;
use crate::time::Instant;
use crate::timers::Agenda;
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::BytesMut;
use core::time::Duration;

/// What the connection as a whole is at.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Life {
    Open,
    /// The peer was told that we will go, and may not know yet.
    Warned,
    /// Nothing new is begun.
    Leaving,
    /// All is said, FIN goes out behind it.
    Closing(Reason),
    Closed,
}

/// What is waited for, each for a bounded time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Timer {
    /// The rest of a frame, or of a header block.
    Frame,
    /// Any stream.
    Idle,
    /// The peer, to take some of what waits.
    Write,
    /// The peer, to hear that we will go.
    Warned,
    /// Anything to move, after the peer's FIN.
    HalfClose,
    /// The peer's FIN, after ours.
    Linger,
    /// The server, to say anything after a request.
    Silence,
}

impl<A: Common> Connection<A> {
    /// Tells the peer that a stream is over. What it sends there before it has heard is ignored.
    pub(super) fn reset(&mut self, id: StreamId, code: Code) {
        self.sender.reset(id, code);
        self.ignore(id);
        self.stop_lingering(id);
        if self.side == Side::Client && !self.pending_resets.spend(self.clock.now()) {
            // Some servers would end the connection for this, and others' requests with it.
            self.drain();
        }
    }

    /// Tells the server of requests that were given up, as many as it may hear of now.
    pub(super) fn put_resets(&mut self) {
        while let Some(id) = self.pending_resets.next() {
            self.reset(id, Code::Cancel);
            if self.pending_resets.is_full() {
                self.set(&[]);
            }
        }
    }

    /// What still comes on a stream is for nobody.
    pub(super) fn ignore(&mut self, id: StreamId) {
        if self.ignored.contains(&id) {
            return;
        }
        if self.ignored.len() >= IGNORED_MIN.max(self.limits.client_streams.saturating_mul(2)) {
            self.ignored.pop_front();
        }
        self.ignored.push_back(id);
    }

    /// Tells the parent that an exchange comes to nothing, unless all of it is on its way.
    pub(super) fn fail(&mut self, id: StreamId, reason: Reason, started: bool) {
        if self.live(id).is_some() {
            self.give_up(id, reason, started);
        }
    }

    fn give_up(&mut self, id: StreamId, reason: Reason, started: bool) {
        let Some(stream) = self.forget(id) else { return };
        if self.side == Side::Server {
            self.canceled.insert(id);
        }
        let heard = stream.answered || stream.interim > 0;
        self.actions.push_back(A::failed(id, reason, started || heard));
    }

    /// Does so for all on which something is missing.
    fn fail_all(&mut self, reason: Reason, missing: impl Fn(&Stream) -> bool) {
        let all: Vec<StreamId> = self.streams.keys().copied().collect();
        for id in all {
            self.stop_lingering(id);
        }
        // What waits in the outbox still goes out, unless all is over.
        let (dropped, sealed) = (self.is_closed(), self.sender.sealed());
        let missing = self.streams.iter().filter(|(_, stream)| missing(stream));
        let missing = missing.map(|(id, stream)| {
            (*id, !dropped || stream.progress != Progress::Unsent || sealed.contains(id))
        });
        let missing: Vec<(StreamId, bool)> = missing.collect();
        for (id, started) in missing {
            self.give_up(id, reason, started);
        }
    }

    /// The peer has broken the rules of the connection: it hears how, and nothing else.
    pub(super) fn refuse(&mut self, code: Code) {
        self.put_goaway(self.last, code);
        let reason = self.blame(code);
        self.fail_all(reason, |stream| !stream.is_over());
        self.finish(reason);
    }

    /// What is told of a peer that has made us say this.
    pub(super) fn blame(&self, code: Code) -> Reason {
        match self.side {
            Side::Client => Reason::BadResponse,
            Side::Server => code.reason(),
        }
    }

    /// Says which of the peer's streams will have been looked at. Servers open none.
    fn put_goaway(&mut self, last: StreamId, code: Code) {
        let last = if self.side == Side::Server { last } else { 0 };
        let payload = [last.to_be_bytes(), code.number().to_be_bytes()];
        frame::put(&mut self.sender.outbox, Kind::GoAway, 0, 0, payload.as_flattened());
    }

    /// Nothing more will be said: FIN goes out behind what waits, and the connection lingers until
    /// the peer has heard it.
    fn finish(&mut self, reason: Reason) {
        if !matches!(self.life, Life::Closing(_) | Life::Closed) {
            self.life = Life::Closing(reason);
            self.reading = Reading::Discard;
            self.block = None;
            self.actions.push_back(A::FINISH);
        }
    }

    /// Takes nothing new. The peer may have begun something that has yet to arrive, so it hears at
    /// first that we will go, and which streams were too late once it has answered that (section
    /// 6.8).
    pub(super) fn drain(&mut self) {
        if self.life != Life::Open {
            return;
        }
        if self.side == Side::Client {
            // A server that heard of it now might drop what it has yet to answer.
            self.life = Life::Leaving;
            return;
        }
        self.life = Life::Warned;
        self.put_goaway(MAX_31, Code::NoError);
        frame::put(&mut self.sender.outbox, Kind::Ping, 0, 0, &LEAVING);
        self.timers.set(Timer::Warned, self.clock.now() + self.limits.linger_timeout);
    }

    /// The peer has heard that we will go.
    pub(super) fn leave(&mut self) {
        if self.life == Life::Warned {
            self.life = Life::Leaving;
            self.timers.clear(Timer::Warned);
            self.put_goaway(self.last, Code::NoError);
        }
    }

    /// The peer sent its FIN.
    pub(super) fn end_input(&mut self) {
        self.eof = true;
        // What is answered before its end is whole all the same.
        let missing = |stream: &Stream| !stream.incoming.has_ended() && !stream.is_over();
        let unsent = self.streams.values().any(|stream| stream.progress == Progress::Unsent);
        if self.side == Side::Client && unsent && self.streams.values().all(missing) {
            // A request that stays here can be made elsewhere.
            return self.lose(Reason::ConnectionLost);
        }
        self.fail_all(self.gone(), missing);
    }

    /// The server looks at no streams above this one, and takes no new ones.
    pub(super) fn end_requests(&mut self, last: StreamId) {
        let late = self.streams.range(last.saturating_add(1)..).map(|(id, _)| *id);
        for id in late.collect::<Vec<StreamId>>() {
            self.stop_lingering(id);
            self.fail(id, Reason::ConnectionLost, false);
        }
        if matches!(self.life, Life::Open | Life::Warned) {
            self.life = Life::Leaving;
        }
    }

    /// Whether we leave, and there is nothing left that the peer could say. Asked before each frame:
    /// what comes of the next must not depend on how it came.
    pub(super) fn has_said_all(&self) -> bool {
        self.life == Life::Leaving && self.streams.values().all(Stream::is_told)
    }

    /// What is told of what a peer has left behind: a client has given its request up.
    pub(super) fn gone(&self) -> Reason {
        match self.side {
            Side::Client => Reason::ConnectionLost,
            Side::Server => Reason::Canceled,
        }
    }

    /// The connection is broken, or might as well be.
    pub(super) fn lose(&mut self, reason: Reason) {
        let told = if reason == Reason::ConnectionLost { self.gone() } else { reason };
        self.close(reason, told);
    }

    /// Ends the connection at once. The streams that are left fail for what is `told`.
    fn close(&mut self, reason: Reason, told: Reason) {
        if self.life == Life::Closed {
            return;
        }
        self.life = Life::Closed;
        self.fail_all(told, |_| true);
        self.reading = Reading::Discard;
        self.input = BytesMut::new();
        self.timers.clear_all();
        self.agenda = Agenda::new();
        self.lost = self.sender.clear();
        if self.lost > 0 {
            // What is cut must not look complete.
            self.actions.retain(|action| *action != A::FINISH);
        }
        self.actions.push_back(A::closed(reason));
    }

    /// Sends what can go, closes if all is said, and sets the timers right.
    pub(super) fn settle(&mut self, moved: Moved) {
        self.pump();
        let quiet = self.streams.is_empty() && self.sender.outbox.is_empty();
        match self.life {
            Life::Closed => return,
            Life::Leaving if self.streams.is_empty() => {
                if self.side == Side::Client && !self.eof {
                    self.put_goaway(0, Code::NoError);
                }
                self.finish(Reason::Closed);
            }
            Life::Open | Life::Warned | Life::Leaving if self.eof && quiet => {
                self.finish(Reason::Closed);
            }
            Life::Open | Life::Warned | Life::Leaving | Life::Closing(_) => {}
        }
        if let Life::Closing(reason) = self.life
            && self.sender.outbox.is_empty()
        {
            if self.eof {
                return self.close(reason, self.gone());
            }
            let now = self.clock.now();
            let last = *self.discard_until.get_or_insert(now + self.limits.discard_timeout);
            let linger = now + self.limits.linger_timeout;
            if moved == Moved::In || self.timers.get(Timer::Linger).is_none() {
                self.timers.set(Timer::Linger, last.min(linger));
            }
        }
        self.set_timers(moved);
    }

    fn set_timers(&mut self, moved: Moved) {
        let limits = Arc::clone(&self.limits);
        let waits = !self.sender.outbox.is_empty();
        self.time(Timer::Write, waits, moved == Moved::Out, limits.write_timeout);
        let progress = core::mem::take(&mut self.progress);
        // Where others wait for it too, a network may stand still for longer.
        let alone = self.streams.is_empty();
        let rest = match self.side {
            _ if alone => limits.head_timeout,
            Side::Client => limits.stall_timeout,
            Side::Server => limits.body_timeout,
        };
        // The last of them may have ended since the wait began.
        let sooner = self.timers.get(Timer::Frame).is_some_and(|at| at > self.clock.now() + rest);
        self.time(Timer::Frame, self.is_amid_frame(), progress || sooner, rest);
        let open = !matches!(self.life, Life::Closing(_));
        // How long a client keeps a connection that it does not use is for its parent to say.
        let serves = self.side == Side::Server;
        let idle = open && serves && self.streams.is_empty();
        self.time(Timer::Idle, idle, false, limits.idle_timeout);
        let half = open && serves && self.eof && !waits;
        let any = matches!(moved, Moved::Out | Moved::Said);
        self.time(Timer::HalfClose, half, any, limits.half_close_timeout);
    }

    /// Lets `timer` run while `waiting`, from the last time that something `moved`.
    fn time(&mut self, timer: Timer, waiting: bool, moved: bool, span: Duration) {
        if !waiting {
            self.timers.clear(timer);
        } else if moved || self.timers.get(timer).is_none() {
            self.timers.set(timer, self.clock.now() + span);
        }
    }

    /// Notes by when the peer has to go on with a stream.
    pub(super) fn watch(&mut self, id: StreamId) {
        let stream = self.streams.get(&id);
        let late = stream.and_then(|stream| stream.deadline(&self.limits));
        self.agenda.want(id, late.map(|(at, _)| at));
    }

    /// A stream on which the peer is late, and with what.
    pub(super) fn next_late(&mut self) -> Option<(StreamId, Late)> {
        let now = self.clock.now();
        while let Some(id) = self.agenda.pop(now) {
            let Some(stream) = self.streams.get_mut(&id) else { continue };
            let lingers = self.side == Side::Client && stream.lingers.is_some();
            if self.sender.is_ready(id) || lingers && self.sender.holds(id) {
                // It is held up by others or by the socket, and not by a window or its parent.
                stream.waits_out = now;
            }
            match stream.deadline(&self.limits) {
                Some((at, late)) if at <= now => return Some((id, late)),
                _ => self.watch(id),
            }
        }
        None
    }

    /// Fires what is due of the connection as a whole, and says whether anything was.
    pub(super) fn fire(&mut self) -> bool {
        let Some(timer) = self.timers.pop(self.clock.now()) else { return false };
        match timer {
            Timer::Frame => {
                let serves = self.side == Side::Server;
                let reason = if serves { Reason::HeadTimeout } else { Reason::UpstreamTimeout };
                self.put_goaway(self.last, Code::NoError);
                self.fail_all(reason, |stream| !stream.is_over());
                self.finish(reason);
            }
            Timer::Idle => {
                self.put_goaway(self.last, Code::NoError);
                self.finish(Reason::IdleTimeout);
            }
            Timer::Write => self.lose(Reason::WriteTimeout),
            Timer::Warned => self.leave(),
            Timer::Silence => self.doubt(),
            Timer::HalfClose => self.lose(Reason::ConnectionLost),
            Timer::Linger => {
                let reason =
                    if let Life::Closing(reason) = self.life { reason } else { Reason::Closed };
                self.close(reason, self.gone());
            }
        }
        true
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        [self.timers.deadline(), self.agenda.deadline()].into_iter().flatten().min()
    }
}

/// What the PING says by which the peer shows that it knows that we will go.
pub(super) const LEAVING: [u8; 8] = *b"leaving\0";

/// Streams that we have reset of which we still know, at least. A peer hears of a reset long before it
/// has opened so many more.
const IGNORED_MIN: usize = 256;
