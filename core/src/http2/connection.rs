//! What both sides of a connection do alike: bodies in and out, credit, and turns.
//!
//! [`client`](super::client) and [`server`](super::server) keep a [`Connection`] and decide what
//! depends on heads.

use super::StreamId;
use super::actions::{Common, push_data, push_taken};
use super::budget::Budget;
use super::ending::{Life, Timer};
use super::flow::{Incoming, Mismatch, Outgoing, Piece};
use super::frame::{self, Code, Kind};
use super::hpack::Decoder;
use super::pending_resets::PendingResets;
use super::receiving::{Block, Reading};
use super::section::{Flaw, Section};
use super::sending::Sender;
use super::settings;
use super::silence::Silence;
use super::stream::{Progress, Stream, Upgrade};
use crate::head::Fields;
use crate::http1::rules;
use crate::limits::Limits;
use crate::machine::next_action;
use crate::reason::Reason;
use crate::time::{Instant, Monotonic};
use crate::timers::{Agenda, Timers};
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;
use bytes::BytesMut;

/// One end of a connection, whose machine asks for `A`.
#[derive(Debug)]
pub(super) struct Connection<A> {
    pub(super) limits: Arc<Limits>,
    pub(super) clock: Monotonic,
    pub(super) side: Side,
    pub(super) timers: Timers<Timer>,
    /// When the peer will have been waited for too long on which stream.
    pub(super) agenda: Agenda<StreamId>,
    pub(super) input: BytesMut,
    pub(super) reading: Reading,
    /// Whether the peer has said anything in HTTP/2.
    pub(super) greeted: bool,
    pub(super) silence: Silence,
    /// The header block that has begun and is not complete.
    pub(super) block: Option<Block>,
    pub(super) decoder: Decoder,
    /// Fields and bytes of the last head: the next one is probably like it.
    pub(super) extent: (usize, usize),
    /// How often the peer was told settings that it has not acknowledged.
    pub(super) unacknowledged: u32,
    pub(super) pending_resets: PendingResets,
    /// Whether something has come to its end since timers were set.
    pub(super) progress: bool,
    pub(super) sender: Sender,
    pub(super) streams: BTreeMap<StreamId, Stream>,
    /// Streams that were canceled and have not been let go by the parent.
    pub(super) canceled: BTreeSet<StreamId>,
    /// Streams that we have reset, on which the peer may have gone on meanwhile.
    pub(super) ignored: VecDeque<StreamId>,
    /// The last stream that was opened.
    pub(super) last: StreamId,
    /// Bytes that the peer may send on all streams together.
    pub(super) window: usize,
    /// Streams that the peer takes at once.
    pub(super) streams_max: u32,
    pub(super) resets: Budget,
    pub(super) frames: Budget,
    pub(super) actions: VecDeque<A>,
    pub(super) life: Life,
    pub(super) eof: bool,
    /// How long the peer may go on sending after all was said to it.
    pub(super) discard_until: Option<Instant>,
    /// Bytes that still waited when it was closed.
    pub(super) lost: usize,
}

/// Who we are.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Side {
    Client,
    Server,
}

/// Which way something moved in this step.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Moved {
    In,
    Out,
    /// The parent said something.
    Said,
    Neither,
}

impl<A: Common> Connection<A> {
    pub(super) fn new(now: Instant, limits: Arc<Limits>, side: Side) -> Self {
        let reading = if side == Side::Server { Reading::Preface } else { Reading::Settings };
        let mut clock = Monotonic::default();
        let now = clock.advance(now);
        let mut conn = Self {
            limits,
            clock,
            side,
            timers: Timers::new(),
            agenda: Agenda::new(),
            input: BytesMut::new(),
            reading,
            greeted: false,
            silence: Silence::None,
            block: None,
            decoder: Decoder::new(),
            extent: (0, 0),
            unacknowledged: 0,
            pending_resets: PendingResets::new(now),
            progress: false,
            sender: Sender::new(),
            streams: BTreeMap::new(),
            canceled: BTreeSet::new(),
            ignored: VecDeque::new(),
            last: 0,
            window: WINDOW,
            streams_max: STREAMS_MAX,
            resets: Budget::of_resets(now),
            frames: Budget::of_frames(now),
            actions: VecDeque::new(),
            life: Life::Open,
            eof: false,
            discard_until: None,
            lost: 0,
        };
        conn.timers.set(Timer::Frame, now + conn.limits.head_timeout);
        conn
    }

    /// Bytes that the peer may always send ahead on one stream.
    pub(super) fn stream_window(&self) -> usize {
        // Not less than what it may send before it has heard of another.
        self.limits.window_bytes.max(WINDOW)
    }

    /// Tells the peer settings, which it acknowledges when it has read all that came before.
    pub(super) fn set(&mut self, settings: &[(u16, usize)]) {
        settings::put(&mut self.sender.outbox, settings);
        self.unacknowledged += 1;
    }

    /// Opens a stream in both directions.
    pub(super) fn open(&mut self, id: StreamId, incoming: Incoming) -> &mut Stream {
        self.last = id;
        let outgoing = Outgoing::new(self.sender.stream_window);
        let stream = Stream::new(self.clock.now(), incoming, outgoing);
        self.timers.clear(Timer::Idle);
        self.streams.entry(id).insert_entry(stream).into_mut()
    }

    /// Passes on what has come on a stream and is welcome.
    pub(super) fn deliver(&mut self, id: StreamId) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        while let Some(piece) = stream.incoming.take() {
            match piece {
                Piece::Data(bytes, end) => push_data(&mut self.actions, id, bytes, end),
                Piece::Trailers(fields) => self.actions.push_back(A::trailers(id, fields)),
            }
        }
        self.check_over(id);
    }

    /// Has the peer send more on a stream, if it may. To be asked between frames: what a peer hears
    /// must not depend on how its bytes were cut.
    pub(super) fn grant(&mut self, id: StreamId) {
        let least = self.stream_window();
        let more = self.streams.get_mut(&id).map_or(0, |stream| stream.incoming.grant(least));
        if more > 0 {
            let out = &mut self.sender.outbox;
            frame::put(out, Kind::WindowUpdate, 0, id, &more.to_be_bytes());
        }
    }

    /// The parent welcomes so many more bytes.
    pub(super) fn credit(&mut self, id: StreamId, more: usize) {
        let now = self.clock.now();
        let Some(stream) = self.streams.get_mut(&id) else { return };
        if stream.incoming.credit(more) {
            stream.waits_in = now;
        }
        self.deliver(id);
        self.grant(id);
    }

    /// The parent says some of a body.
    pub(super) fn write(&mut self, id: StreamId, bytes: BytesMut, end: bool) {
        let now = self.clock.now();
        let Some(stream) = self.streams.get_mut(&id).filter(|stream| stream.outgoing.is_open())
        else {
            return;
        };
        if !stream.outgoing.waits() {
            stream.waits_out = now;
        }
        if stream.lingers.is_some() && now >= stream.waits_in + self.limits.linger_timeout / 2 {
            // Who goes on for longer than was on its way does not wait for the end of the answer.
            stream.lingers = Some(self.limits.discard_timeout);
        }
        if stream.outgoing.bodiless && !bytes.is_empty() {
            push_taken(&mut self.actions, id, bytes.len());
        }
        let written = stream.outgoing.write(bytes);
        let written =
            written.and_then(|()| if end { stream.outgoing.finish(None) } else { Ok(()) });
        self.wrote(id, written);
    }

    /// The parent ends a body with a trailer section.
    pub(super) fn write_trailers(&mut self, id: StreamId, mut fields: Fields) {
        let now = self.clock.now();
        let Some(stream) = self.streams.get_mut(&id).filter(|stream| stream.outgoing.is_open())
        else {
            return;
        };
        if !stream.outgoing.waits() {
            stream.waits_out = now;
        }
        match self.side {
            Side::Client => rules::strip_trailers(&mut fields),
            Side::Server => rules::strip_response_trailers(&mut fields),
        }
        let trailers = Some(fields).filter(|fields| !fields.is_empty());
        let written = stream.outgoing.finish(trailers);
        self.wrote(id, written);
    }

    /// A body that is not as long as was announced does not end well.
    fn wrote(&mut self, id: StreamId, written: Result<(), Mismatch>) {
        if written.is_ok() {
            return self.sender.wake(id);
        }
        self.reset(id, Code::Internal);
        self.fail(id, Reason::BadResponse, true);
    }

    /// A stream on which either may still say something.
    pub(super) fn live(&mut self, id: StreamId) -> Option<&mut Stream> {
        self.streams.get_mut(&id).filter(|stream| !stream.is_over())
    }

    /// Sends what can go, stream by stream.
    pub(super) fn pump(&mut self) {
        while self.sender.outbox.len() < self.limits.outbox_bytes
            && let Some(id) = self.sender.next_turn()
        {
            let now = self.clock.now();
            let Some(stream) = self.streams.get_mut(&id) else {
                self.sender.rest(id);
                continue;
            };
            let last = if let Some((len, last)) = self.sender.put_data(id, &mut stream.outgoing) {
                // Nothing is earned by a window that was made as small.
                if len >= SMALL || !stream.outgoing.waits() {
                    self.frames.earn(2);
                }
                last
            } else if let Some(fields) = stream.outgoing.take_trailers() {
                self.sender.begin();
                fields.iter().for_each(|(name, value)| self.sender.field(name, value));
                self.sender.put_block(id, true);
                true
            } else {
                self.sender.rest(id);
                if stream.lingers.is_some() {
                    // Its parent is waited for now, and not as long as its peer was.
                    self.watch(id);
                }
                continue;
            };
            stream.waits_out = now;
            self.sender.turn = id;
            if last {
                self.sender.rest(id);
                self.said_all(id);
            }
        }
    }

    /// A trailer section has come, which ends a body.
    pub(super) fn take_trailers(
        &mut self,
        id: StreamId,
        section: Section,
        end: bool,
    ) -> Result<(), Flaw> {
        let side = self.side;
        let Some(stream) = self.live(id) else { return Ok(()) };
        if !stream.incoming.is_open() {
            return Err(Flaw::Late);
        }
        let fields = section.into_trailers(side)?;
        if !end || stream.upgrade != Upgrade::No {
            return Err(Flaw::Malformed);
        }
        let ended = stream.incoming.finish(Some(fields).filter(|fields| !fields.is_empty()));
        ended.map_err(|_| Flaw::Malformed)?;
        self.heard_all(id);
        Ok(())
    }

    /// The socket took so many bytes.
    pub(super) fn sent(&mut self, count: usize) -> Moved {
        let moved = self.sender.sent(count);
        while let Some(mark) = self.sender.next_gone() {
            let Some(stream) = self.streams.get_mut(&mark.stream) else { continue };
            stream.progress = stream.progress.max(Progress::Begun);
            if mark.last {
                (stream.progress, stream.waits_in) = (Progress::Gone, self.clock.now());
            }
            if mark.taken > 0 {
                push_taken(&mut self.actions, mark.stream, mark.taken);
                if self.side == Side::Client && stream.lingers.is_some() {
                    // Only now can its parent go on.
                    stream.waits_out = self.clock.now();
                }
            }
            self.check_over(mark.stream);
            if mark.last && self.side == Side::Client {
                self.watch(mark.stream);
            }
        }
        if moved { Moved::Out } else { Moved::Neither }
    }

    /// Ends a stream on which both have said all, and all has gone out.
    fn check_over(&mut self, id: StreamId) {
        let over = |stream: &Stream| stream.progress == Progress::Gone && stream.is_told();
        if self.streams.get(&id).is_some_and(over) {
            if self.forget(id).is_some_and(|stream| !stream.refused) {
                self.resets.earn(1);
            }
            self.actions.push_back(A::finished(id));
        }
    }

    /// Nothing more is said of a stream, to anybody.
    pub(super) fn forget(&mut self, id: StreamId) -> Option<Stream> {
        let stream = self.streams.remove(&id)?;
        self.agenda.forget(id);
        self.sender.rest(id);
        Some(stream)
    }

    pub(super) fn poll(&mut self) -> Option<A> {
        let grown = self.actions.capacity() > ACTIONS_KEPT;
        next_action(&mut self.actions, grown)
    }

    /// How many bytes would be taken now: none while the peer takes too few of the answers that it
    /// provokes. Bodies do not fill the outbox that far.
    pub(super) fn room(&self) -> usize {
        let full = self.sender.outbox.len() > self.limits.outbox_bytes.saturating_mul(2);
        let over = self.eof || self.life == Life::Closed;
        if full || over { 0 } else { READ_MAX }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.streams.is_empty() && !self.is_amid_frame() && self.sender.outbox.is_empty()
    }

    pub(super) fn is_closed(&self) -> bool {
        self.life == Life::Closed
    }

    /// Whether it was closed before all was written that had been said.
    pub(super) fn was_cut(&self) -> bool {
        self.lost > 0
    }
}

/// The window of a connection, and the least of a stream, before anybody has said another.
pub(super) const WINDOW: usize = 65_535;

/// What a peer takes that has not said how many, as far as one can expect (RFC 9113, section
/// 6.5.2).
const STREAMS_MAX: u32 = 100;

/// A window that grows by less is hardly worth a frame.
pub(super) const SMALL: usize = 256;

/// A queue of actions that grew beyond this is let go when it is empty.
const ACTIONS_KEPT: usize = 32;

/// What is read at once.
const READ_MAX: usize = 64 * 1024;
