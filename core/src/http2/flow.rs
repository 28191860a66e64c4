//! The two halves of a stream: what comes on it, within what was granted, and what goes out.

use super::frame::{Code, MAX_31, PAYLOAD_MAX};
use crate::head::Fields;
use crate::outbox::{COPY_MAX, enqueue, split_front, unpin};
use alloc::boxed::Box;
use alloc::collections::VecDeque;
use bytes::BytesMut;

/// How a body ends, and how far that has come.
#[derive(Debug)]
pub(super) enum End {
    /// Its head has yet to come, or to go out.
    Before,
    /// Not yet.
    Open,
    Plain,
    Trailers(Box<Fields>),
    /// That it has ended was passed on.
    Told,
}

/// A body that comes from the peer.
#[derive(Debug)]
pub(super) struct Incoming {
    /// What came ahead of the parent's credit.
    held: BytesMut,
    /// Bytes that the parent still welcomes.
    credit: usize,
    /// Bytes that the peer may still send.
    window: usize,
    /// Bytes that are still to come, if the head says how many.
    lacking: Option<u64>,
    end: End,
    /// Whether nothing is passed on yet, because nobody has said what it will mean.
    paused: bool,
    /// Whether nobody wants what still comes.
    dropped: bool,
    /// Whether its end is not passed on yet, nor the last byte of an announced length.
    holds_end: bool,
}

/// A piece of a body, or its end.
#[derive(Debug)]
pub(super) enum Piece {
    Data(BytesMut, bool),
    Trailers(Fields),
}

impl Incoming {
    /// A body of which the peer may send `window` bytes at first, all of it by the time that
    /// `lacking` have come.
    pub(super) fn new(window: usize, lacking: Option<u64>, end: bool) -> Self {
        let end = if end { End::Told } else { End::Open };
        Self {
            held: BytesMut::new(),
            credit: 0,
            window,
            lacking,
            end,
            paused: false,
            dropped: false,
            holds_end: false,
        }
    }

    /// A response's body, whose head has yet to come.
    pub(super) fn expected(window: usize) -> Self {
        Self { end: End::Before, ..Self::new(window, None, false) }
    }

    /// The head has come: it says how long the body is. If it says `end`, there is none.
    pub(super) fn begin(&mut self, lacking: Option<u64>, end: bool) -> Result<(), Code> {
        if end && lacking.is_some_and(|lacking| lacking > 0) {
            return Err(Code::Protocol);
        }
        self.lacking = lacking;
        self.end = if end { End::Told } else { End::Open };
        Ok(())
    }

    /// Holds everything back, or passes it on from now on.
    pub(super) fn pause(&mut self, paused: bool) {
        self.paused = paused;
    }

    /// Holds its end back, or passes that on from now on.
    pub(super) fn hold_end(&mut self, held: bool) {
        self.holds_end = held;
    }

    pub(super) fn holds_end(&self) -> bool {
        self.holds_end
    }

    /// Passes nothing on any more, whatever still comes.
    pub(super) fn discard(&mut self) {
        self.held = BytesMut::new();
        self.dropped = true;
    }

    /// A frame of `count` bytes has begun, of which all but `padding` are the body's.
    pub(super) fn begin_frame(&mut self, count: usize, padding: usize) -> Result<(), Code> {
        if !self.is_open() {
            return Err(if self.has_ended() { Code::StreamClosed } else { Code::Protocol });
        }
        self.window = self.window.checked_sub(count).ok_or(Code::FlowControl)?;
        if let Some(lacking) = &mut self.lacking {
            let data = u64::try_from(count.saturating_sub(padding)).unwrap_or(u64::MAX);
            *lacking = lacking.checked_sub(data).ok_or(Code::Protocol)?;
        }
        Ok(())
    }

    /// Some of the body has come. What has to wait is copied: it must not pin the buffer of a whole
    /// read, or more would be held than the window says.
    pub(super) fn arrive(&mut self, bytes: BytesMut) {
        if self.dropped {
            return;
        }
        if self.held.is_empty() && bytes.len() <= self.allowed() {
            self.held = bytes;
        } else {
            self.held.extend_from_slice(&bytes);
        }
    }

    /// The body is complete.
    pub(super) fn finish(&mut self, trailers: Option<Fields>) -> Result<(), Code> {
        if !self.is_open() {
            return Err(Code::StreamClosed);
        }
        if self.lacking.is_some_and(|lacking| lacking > 0) {
            return Err(Code::Protocol);
        }
        self.end = trailers.map_or(End::Plain, |fields| End::Trailers(Box::new(fields)));
        Ok(())
    }

    /// The parent would take `more` bytes. Says whether it was out of credit.
    pub(super) fn credit(&mut self, more: usize) -> bool {
        let before = self.credit;
        self.credit = before.saturating_add(more);
        before == 0
    }

    /// What can be passed on, within credit.
    pub(super) fn take(&mut self) -> Option<Piece> {
        let last = usize::from(self.holds_end && self.lacking == Some(0));
        let count = self.held.len().saturating_sub(last).min(self.allowed());
        if self.paused || self.dropped || count == 0 && !self.held.is_empty() {
            return None;
        }
        self.credit -= count;
        let bytes = split_front(&mut self.held, count);
        if self.holds_end {
            unpin(&mut self.held);
        }
        if !self.held.is_empty() || self.holds_end {
            return (count > 0).then_some(Piece::Data(bytes, false));
        }
        match core::mem::replace(&mut self.end, End::Told) {
            End::Plain => Some(Piece::Data(bytes, true)),
            end @ End::Trailers(_) if !bytes.is_empty() => {
                self.end = end;
                Some(Piece::Data(bytes, false))
            }
            End::Trailers(fields) => Some(Piece::Trailers(*fields)),
            end @ (End::Before | End::Open | End::Told) => {
                self.end = end;
                (!bytes.is_empty()).then_some(Piece::Data(bytes, false))
            }
        }
    }

    /// How many more bytes the peer is to hear that it may send: as many as the parent welcomes,
    /// and always `least`, of which the part that is held here is taken off.
    pub(super) fn grant(&mut self, least: usize) -> u32 {
        if !self.is_open() || self.dropped {
            return 0;
        }
        let most = usize::try_from(MAX_31).unwrap_or(usize::MAX);
        let wanted = self.credit.clamp(least, most.max(least)).saturating_sub(self.held.len());
        let more = wanted.saturating_sub(self.window);
        if more < least / 2 {
            return 0;
        }
        self.window += more;
        u32::try_from(more).unwrap_or(MAX_31)
    }

    /// Lets the peer send whatever it has, and says how much more that is.
    pub(super) fn open_wide(&mut self) -> u32 {
        // Half of what is allowed: the peer may have yet to add what our settings say.
        let more = (MAX_31 / 2).saturating_sub(u32::try_from(self.window).unwrap_or(MAX_31));
        self.window += usize::try_from(more).unwrap_or_default();
        more
    }

    /// Whether its head has yet to come.
    pub(super) fn is_expected(&self) -> bool {
        matches!(self.end, End::Before)
    }

    /// Whether the peer has ended it.
    pub(super) fn has_ended(&self) -> bool {
        !matches!(self.end, End::Before | End::Open)
    }

    /// Whether the peer may say some of it.
    pub(super) fn is_open(&self) -> bool {
        matches!(self.end, End::Open)
    }

    /// Whether it is the peer's turn to send some of it.
    pub(super) fn is_wanted(&self) -> bool {
        self.is_open() && self.allowed() > 0
    }

    fn allowed(&self) -> usize {
        if self.paused || self.dropped { 0 } else { self.credit }
    }

    /// Whether all of it was passed on that will be.
    pub(super) fn is_told(&self) -> bool {
        self.dropped || matches!(self.end, End::Told)
    }
}

/// A body that goes to the peer.
#[derive(Debug)]
pub(super) struct Outgoing {
    queue: VecDeque<BytesMut>,
    /// Bytes in the queue.
    queued: usize,
    /// Bytes that the peer takes; below zero if it has changed its mind (RFC 9113, section 6.9.2).
    pub(super) window: i64,
    /// Bytes that are still to be said, if the head says how many.
    lacking: Option<u64>,
    end: End,
    /// Whether no data goes out, whatever is said: the message has no body.
    pub(super) bodiless: bool,
}

/// Another length than the head has announced.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Mismatch;

impl Outgoing {
    /// A body of which the peer takes `window` bytes at first.
    pub(super) fn new(window: i64) -> Self {
        Self {
            queue: VecDeque::new(),
            queued: 0,
            window,
            lacking: None,
            end: End::Before,
            bodiless: false,
        }
    }

    /// The head goes out, and says how long the body is. If it says `end`, there is none.
    pub(super) fn begin(&mut self, lacking: Option<u64>, end: bool) -> Result<(), Mismatch> {
        if end && lacking.is_some_and(|lacking| lacking > 0) {
            return Err(Mismatch);
        }
        self.lacking = lacking;
        self.end = if end { End::Told } else { End::Open };
        Ok(())
    }

    /// Takes some of the body.
    pub(super) fn write(&mut self, bytes: BytesMut) -> Result<(), Mismatch> {
        if !self.is_open() || bytes.is_empty() || self.bodiless {
            return Ok(());
        }
        if let Some(lacking) = &mut self.lacking {
            let count = u64::try_from(bytes.len()).unwrap_or(u64::MAX);
            *lacking = lacking.checked_sub(count).ok_or(Mismatch)?;
        }
        self.queued = self.queued.saturating_add(bytes.len());
        match self.queue.back_mut() {
            Some(last) if last.len() + bytes.len() <= COPY_MAX => last.extend_from_slice(&bytes),
            _ => enqueue(&mut self.queue, bytes),
        }
        Ok(())
    }

    /// Ends the body.
    pub(super) fn finish(&mut self, trailers: Option<Fields>) -> Result<(), Mismatch> {
        if !self.is_open() {
            return Ok(());
        }
        if self.lacking.is_some_and(|lacking| lacking > 0) {
            return Err(Mismatch);
        }
        self.end = trailers.map_or(End::Plain, |fields| End::Trailers(Box::new(fields)));
        Ok(())
    }

    /// Bytes that the next frame of data may have, and whether it is the last of the stream, if
    /// there is one: it may say nothing but the end. Trailers wait until all data is gone.
    pub(super) fn ready(&self, window: i64) -> Option<(usize, bool)> {
        let window = usize::try_from(self.window.min(window)).unwrap_or_default();
        let count = self.queued.min(window).min(PAYLOAD_MAX);
        let last = count == self.queued && matches!(self.end, End::Plain);
        (count > 0 || last).then_some((count, last))
    }

    /// Takes so many bytes off, piece by piece, for a frame that is [`ready`](Self::ready).
    pub(super) fn take(&mut self, count: usize, mut put: impl FnMut(BytesMut)) {
        let mut left = count;
        while left > 0
            && let Some(mut piece) = self.queue.pop_front()
        {
            if piece.len() > left {
                let rest = piece.split_off(left);
                self.queue.push_front(rest);
            }
            left = left.saturating_sub(piece.len());
            put(piece);
        }
        self.queued = self.queued.saturating_sub(count);
        self.window -= i64::try_from(count).unwrap_or(i64::MAX);
        if self.queued == 0 && matches!(self.end, End::Plain) {
            self.end = End::Told;
        }
    }

    /// Takes the trailers, once all data is gone.
    pub(super) fn take_trailers(&mut self) -> Option<Fields> {
        if self.queued > 0 || !matches!(self.end, End::Trailers(_)) {
            return None;
        }
        match core::mem::replace(&mut self.end, End::Told) {
            End::Trailers(fields) => Some(*fields),
            End::Before | End::Open | End::Plain | End::Told => None,
        }
    }

    /// Nobody wants it any more.
    pub(super) fn discard(&mut self) {
        self.queue = VecDeque::new();
        self.queued = 0;
        self.end = End::Told;
    }

    /// Whether the parent has not ended it.
    pub(super) fn is_open(&self) -> bool {
        matches!(self.end, End::Open)
    }

    /// Whether all of it is on its way.
    pub(super) fn is_told(&self) -> bool {
        matches!(self.end, End::Told)
    }

    /// Whether some of it waits.
    pub(super) fn waits(&self) -> bool {
        self.queued > 0 || matches!(self.end, End::Plain | End::Trailers(_))
    }
}
