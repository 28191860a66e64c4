//! A body between two connections: within the credit of the one that takes it, and held for a
//! second try while that is allowed.

use crate::head::Fields;
use crate::outbox::{COPY_MAX, enqueue, split_front};
use crate::rpc::Word;
use alloc::boxed::Box;
use alloc::collections::VecDeque;
use bytes::BytesMut;

/// A body on its way into a call, or out of one.
///
/// The *sender* is read from; the *taker* is written to and says how much it would take.
#[derive(Debug)]
pub(crate) struct Body {
    /// Pieces that wait for credit.
    queue: VecDeque<BytesMut>,
    /// Bytes that the taker would still take.
    allowed: usize,
    /// Bytes that the taker of this attempt has asked for in all.
    asked: usize,
    /// Bytes that the sender's side was allowed to read in all, over all attempts.
    granted: usize,
    end: End,
    said_end: bool,
    /// What was pushed so far, while it may be wanted again.
    replay: Option<BytesMut>,
    replay_left: usize,
    /// Times that the credit was used up before the body was over.
    stalls: u64,
}

/// How far the sender's side of the body is.
#[derive(Debug)]
enum End {
    Open,
    Plain,
    Trailers(Box<Fields>),
}

impl Body {
    /// A body: none if `end`. Up to `replay` bytes of what was sent are held for a second try.
    pub(crate) fn new(end: bool, replay: Option<usize>) -> Self {
        Self {
            queue: VecDeque::new(),
            allowed: 0,
            asked: 0,
            granted: 0,
            end: if end { End::Plain } else { End::Open },
            said_end: end,
            replay: replay.map(|_| BytesMut::new()),
            replay_left: replay.unwrap_or_default(),
            stalls: 0,
        }
    }

    /// The taker would take `more` bytes. Returns how many more the sender's side may read.
    pub(crate) fn credit(&mut self, more: usize) -> usize {
        self.allowed = self.allowed.saturating_add(more);
        self.asked = self.asked.saturating_add(more);
        let extra = self.asked.saturating_sub(self.granted);
        self.granted = self.granted.saturating_add(extra);
        extra
    }

    /// The sender's side read a piece.
    pub(crate) fn push(&mut self, bytes: BytesMut, end: bool) {
        if end {
            self.end = End::Plain;
        }
        if bytes.is_empty() {
            return;
        }
        match self.replay_left.checked_sub(bytes.len()) {
            Some(left) if self.replay.is_some() => {
                self.replay_left = left;
                self.replay.iter_mut().for_each(|held| held.extend_from_slice(&bytes));
            }
            Some(_) | None => self.settle(),
        }
        match self.queue.back_mut() {
            // Many small pieces would weigh more than what they hold.
            Some(last) if last.len() + bytes.len() <= JOINED_MAX => {
                last.extend_from_slice(&bytes);
            }
            Some(_) | None => enqueue(&mut self.queue, bytes),
        }
    }

    /// Does what [`push`](Self::push) and then [`next`](Self::next) do. Most pieces need not wait.
    #[inline]
    pub(crate) fn pass(&mut self, bytes: BytesMut, end: bool) -> Option<Word> {
        if self.queue.is_empty()
            && self.replay.is_none()
            && (1..=self.allowed).contains(&bytes.len())
        {
            if end {
                self.end = End::Plain;
            }
            return Some(self.spend(bytes));
        }
        self.push(bytes, end);
        self.next()
    }

    /// The sender's side read the trailer section.
    pub(crate) fn trailers(&mut self, fields: Fields) {
        self.end = End::Trailers(Box::new(fields));
    }

    /// There will be no second try: forgets what is held for one.
    pub(crate) fn settle(&mut self) {
        self.replay = None;
    }

    /// Whether all of the body so far can be sent to another taker: it is held, or the last one has
    /// asked for nothing.
    pub(crate) fn is_whole(&self) -> bool {
        self.asked == 0 || self.replay.is_some()
    }

    /// Whether the sender has said all of it.
    pub(crate) fn has_ended(&self) -> bool {
        !matches!(self.end, End::Open)
    }

    /// Whether the taker would take more than there is.
    pub(crate) fn is_ahead(&self) -> bool {
        self.allowed > 0 && self.queue.is_empty()
    }

    /// Times that the credit was used up before the body was over.
    pub(crate) fn stalls(&self) -> u64 {
        self.stalls
    }

    /// Whether the taker was told all of it.
    pub(crate) fn is_over(&self) -> bool {
        self.said_end
    }

    /// Starts over, for another taker. Returns whether the new request has no body.
    pub(crate) fn restart(&mut self) -> bool {
        if let Some(held) = &self.replay {
            self.queue.clear();
            self.queue.extend((!held.is_empty()).then(|| held.clone()));
        }
        self.allowed = 0;
        self.asked = 0;
        self.said_end = self.queue.is_empty() && matches!(self.end, End::Plain);
        self.said_end
    }

    /// The next word that the taker may be told.
    pub(crate) fn next(&mut self) -> Option<Word> {
        if let Some(piece) = self.queue.front_mut() {
            let fits = piece.len().min(self.allowed);
            if fits == 0 {
                return None;
            }
            let bytes = split_front(piece, fits);
            if piece.is_empty() {
                self.queue.pop_front();
            }
            return Some(self.spend(bytes));
        }
        if self.said_end {
            return None;
        }
        let word = match &mut self.end {
            End::Open => return None,
            End::Plain => Word::Data { bytes: BytesMut::new(), end: true },
            End::Trailers(fields) => Word::Trailers((**fields).clone()),
        };
        self.said_end = true;
        Some(word)
    }

    /// Spends credit on the next bytes.
    fn spend(&mut self, bytes: BytesMut) -> Word {
        self.allowed -= bytes.len();
        let end = self.queue.is_empty() && matches!(self.end, End::Plain);
        self.said_end = end;
        self.stalls += u64::from(self.allowed == 0 && !end);
        Word::Data { bytes, end }
    }
}

/// Waiting pieces are joined up to this size.
const JOINED_MAX: usize = 4 * COPY_MAX;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tiny_pieces_are_held_as_what_they_say_and_not_as_pieces() {
        let mut body = Body::new(false, Some(1 << 16));
        for _ in 0..1 << 16 {
            body.push(BytesMut::from(&b"x"[..]), false);
        }
        let held = |queue: &VecDeque<BytesMut>| queue.iter().map(BytesMut::capacity).sum::<usize>();
        assert!(body.queue.len() <= 17 && held(&body.queue) <= 1 << 18);
        assert!(body.replay.as_ref().is_some_and(|held| held.capacity() <= 1 << 17));
        body.push(BytesMut::new(), true);
        assert!(!body.restart());
        body.credit(1 << 20);
        let Some(Word::Data { bytes, end: true }) = body.next() else { panic!("all at once") };
        assert_eq!(bytes.len(), 1 << 16);
        assert!(body.next().is_none() && body.is_over());
    }

    #[test]
    fn a_short_piece_that_waits_does_not_hold_what_was_read_with_it() {
        for credit in 0..=3 {
            let (mut body, mut read) = (Body::new(false, None), BytesMut::with_capacity(1 << 16));
            read.extend_from_slice(b"abc");
            body.credit(credit);
            body.pass(read.split(), false);
            assert!(read.try_reclaim(1 << 16), "with a credit of {credit}");
        }
    }

    #[test]
    fn a_piece_passes_as_if_it_had_waited() {
        for seed in 0..200 {
            let mut dice = crate::Seed::from_u64(seed).roll();
            let mut few = || crate::varint::narrow(dice.below(4));
            let [mut one, mut other] = [(); 2].map(|()| Body::new(false, (seed < 50).then_some(4)));
            for byte in 0..=5 {
                let (credit, piece) = (few(), BytesMut::from(&[byte; 3][..few()]));
                assert_eq!(one.credit(credit), other.credit(credit));
                other.push(piece.clone(), byte == 5);
                assert_eq!(one.pass(piece, byte == 5), other.next());
                assert_eq!(alloc::format!("{one:?}"), alloc::format!("{other:?}"));
            }
        }
    }

    #[test]
    fn each_try_says_what_those_before_had_said_and_the_rest() {
        let mut body = Body::new(false, Some(100));
        body.credit(2);
        body.push(BytesMut::from(&b"hello"[..]), false);
        let Some(Word::Data { bytes, end: false }) = body.next() else { panic!("some") };
        assert_eq!(bytes, b"he"[..]);
        assert!(body.is_whole() && !body.restart());
        body.push(BytesMut::from(&b"!"[..]), true);
        for _ in 0..2 {
            body.credit(100);
            let Some(Word::Data { bytes, end: true }) = body.next() else { panic!("all") };
            assert_eq!(bytes, b"hello!"[..]);
            assert!(body.is_whole() && !body.restart());
        }
    }
}
