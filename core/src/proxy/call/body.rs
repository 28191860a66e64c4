//! Buffers a body between two connections, enforcing flow control and keeping a copy for retries.

use crate::basics::outbox::{COPY_MAX, enqueue_body_chunk, split_front};
use crate::basics::prelude::*;
use crate::protocols::head::Fields;
use crate::protocols::rpc::StreamEvent;

/// A request or response body passing through a call.
///
/// The body is read from a *sender* and written to a *receiver*, which grants flow-control credit.
#[derive(Debug)]
pub(crate) struct Body {
    /// Body chunks that cannot be forwarded until the receiver grants more flow-control credit.
    queue: VecDeque<BytesMut>,
    /// The flow-control credit that the body's receiver has granted and that is still unused, in
    /// bytes.
    available_credit: usize,
    /// The total flow-control credit that the receiver has granted in the current attempt, in
    /// bytes.
    receiver_credit_total: usize,
    /// The total flow-control credit passed on to the sender, in bytes, including before any retry.
    sender_credit_total: usize,
    end: End,
    end_sent: bool,
    /// A copy of all data passed to the receiver, kept while a retry is possible.
    replay_buffer: Option<BytesMut>,
    /// The maximum size of that copy, in bytes.
    replay_max: usize,
    /// The number of times that credit ran out before the end of the body.
    stalls: u64,
}

/// Whether the sender has finished the body, and if so whether with trailers.
#[derive(Debug)]
enum End {
    Open,
    WithoutTrailers,
    Trailers(Box<Fields>),
}

impl Body {
    /// Creates a body, which is empty and complete if `end` is set. Up to `replay` bytes are kept
    /// for retries.
    pub(crate) fn new(end: bool, replay: Option<usize>) -> Self {
        Self {
            queue: VecDeque::new(),
            available_credit: 0,
            receiver_credit_total: 0,
            sender_credit_total: 0,
            end: if end { End::WithoutTrailers } else { End::Open },
            end_sent: end,
            replay_buffer: replay.map(|_| BytesMut::new()),
            replay_max: replay.unwrap_or_default(),
            stalls: 0,
        }
    }

    /// Adds `more` bytes of credit from the receiver. Returns the additional credit to grant the
    /// sender.
    pub(crate) fn add_credit(&mut self, more: usize) -> usize {
        self.available_credit = self.available_credit.saturating_add(more);
        self.receiver_credit_total = self.receiver_credit_total.saturating_add(more);
        let extra = self.receiver_credit_total.saturating_sub(self.sender_credit_total);
        self.sender_credit_total = self.sender_credit_total.saturating_add(extra);
        extra
    }

    /// Queues a chunk from the sender.
    pub(crate) fn push(&mut self, bytes: BytesMut, end: bool) {
        if end {
            self.end = End::WithoutTrailers;
        }
        if bytes.is_empty() {
            return;
        }
        match self.queue.back_mut() {
            // Coalesce small chunks, whose overhead would otherwise exceed their contents.
            Some(last) if last.len() + bytes.len() <= COALESCED_MAX => {
                last.extend_from_slice(&bytes);
            }
            Some(_) | None => enqueue_body_chunk(&mut self.queue, bytes),
        }
    }

    /// Equivalent to [`push`](Self::push) followed by [`next_event`](Self::next_event), with a fast
    /// path for the common case in which the chunk does not need to be queued.
    #[inline]
    pub(crate) fn forward(&mut self, bytes: BytesMut, end: bool) -> Option<StreamEvent> {
        if self.queue.is_empty() && (1..=self.available_credit).contains(&bytes.len()) {
            if end {
                self.end = End::WithoutTrailers;
            }
            return Some(self.consume_credit(bytes));
        }
        self.push(bytes, end);
        self.next_event()
    }

    /// Ends the body with trailers from the sender.
    pub(crate) fn push_trailers(&mut self, fields: Fields) {
        self.end = End::Trailers(Box::new(fields));
    }

    /// Discards the replay buffer, once a retry is no longer possible.
    pub(crate) fn discard_replay(&mut self) {
        self.replay_buffer = None;
    }

    /// Returns `true` if the body can be resent from the start. That is possible if the replay
    /// buffer holds a copy, or if nothing has been sent yet because the receiver has granted no
    /// credit.
    pub(crate) fn can_replay(&self) -> bool {
        self.receiver_credit_total == 0 || self.replay_buffer.is_some()
    }

    /// Returns `true` if the sender has finished the body.
    pub(crate) fn has_ended(&self) -> bool {
        !matches!(self.end, End::Open)
    }

    /// Returns `true` if the sender has finished the body, and has sent no trailers.
    pub(super) const fn has_ended_without_trailers(&self) -> bool {
        matches!(self.end, End::WithoutTrailers)
    }

    /// Returns `true` if the receiver has unused credit and is waiting for the sender.
    pub(crate) fn awaits_sender(&self) -> bool {
        self.available_credit > 0 && self.queue.is_empty()
    }

    /// Returns the number of bytes that wait for credit.
    pub(crate) fn queued_bytes(&self) -> usize {
        self.queue.iter().map(BytesMut::len).sum()
    }

    /// Returns the number of bytes that wait for credit or are kept for a retry.
    pub(super) fn buffered_bytes(&self) -> usize {
        self.queued_bytes() + self.replay_buffer.as_ref().map_or(0, BytesMut::len)
    }

    /// Returns the number of times that credit ran out before the end of the body.
    pub(crate) fn stalls(&self) -> u64 {
        self.stalls
    }

    /// Returns `true` if the whole body, including its end, has been passed to the receiver.
    pub(crate) fn is_finished(&self) -> bool {
        self.end_sent
    }

    /// Rewinds the body for a retry with a new receiver. Returns `true` if the body is empty.
    pub(crate) fn rewind(&mut self) -> bool {
        if let Some(mut sent) = self.replay_buffer.as_mut().map(core::mem::take) {
            self.queue.drain(..).for_each(|unsent| sent.unsplit(unsent));
            self.queue.extend((!sent.is_empty()).then_some(sent));
        }
        self.available_credit = 0;
        self.receiver_credit_total = 0;
        self.end_sent = self.queue.is_empty() && matches!(self.end, End::WithoutTrailers);
        self.end_sent
    }

    /// Returns the next body chunk or end-of-body event for the receiver. A chunk is limited to the
    /// receiver's flow-control credit.
    pub(crate) fn next_event(&mut self) -> Option<StreamEvent> {
        if let Some(piece) = self.queue.front_mut() {
            let fits = piece.len().min(self.available_credit);
            if fits == 0 {
                return None;
            }
            let bytes = split_front(piece, fits);
            if piece.is_empty() {
                self.queue.pop_front();
            }
            return Some(self.consume_credit(bytes));
        }
        if self.end_sent {
            return None;
        }
        let event = match &mut self.end {
            End::Open => return None,
            End::WithoutTrailers => StreamEvent::Data { bytes: BytesMut::new(), end: true },
            End::Trailers(fields) => StreamEvent::Trailers((**fields).clone()),
        };
        self.end_sent = true;
        Some(event)
    }

    /// Deducts `bytes` from the receiver's credit and wraps them in a data event.
    fn consume_credit(&mut self, bytes: BytesMut) -> StreamEvent {
        self.available_credit -= bytes.len();
        self.replay_buffer.take_if(|sent| sent.len() + bytes.len() > self.replay_max);
        if let Some(sent) = &mut self.replay_buffer {
            sent.extend_from_slice(&bytes);
        }
        let end = self.queue.is_empty() && matches!(self.end, End::WithoutTrailers);
        self.end_sent = end;
        self.stalls += u64::from(self.available_credit == 0 && !end);
        StreamEvent::Data { bytes, end }
    }
}

/// Queued chunks are coalesced up to this size, in bytes.
const COALESCED_MAX: usize = 4 * COPY_MAX;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tiny_body_chunks_are_coalesced_to_bound_memory() {
        let mut body = Body::new(false, Some(1 << 16));
        for _ in 0..1 << 16 {
            body.push(BytesMut::from(&b"x"[..]), false);
        }
        let held = |queue: &VecDeque<BytesMut>| queue.iter().map(BytesMut::capacity).sum::<usize>();
        assert!(body.queue.len() <= 17 && held(&body.queue) <= 1 << 18);
        body.push(BytesMut::new(), true);
        assert!(!body.rewind());
        body.add_credit(1 << 20);
        let Some(StreamEvent::Data { bytes, end: true }) = body.next_event() else {
            panic!("no end")
        };
        assert_eq!(bytes.len(), 1 << 16);
        assert!(body.next_event().is_none() && body.is_finished());
        assert!(body.replay_buffer.as_ref().is_some_and(|held| held.capacity() <= 1 << 17));
    }

    #[test]
    fn only_forwarded_data_counts_against_the_replay_limit() {
        let mut body = Body::new(false, Some(4));
        body.push(BytesMut::from(&b"abcdefgh"[..]), true);
        for _ in 0..2 {
            body.add_credit(4);
            assert_eq!(
                body.next_event(),
                Some(StreamEvent::Data { bytes: b"abcd"[..].into(), end: false })
            );
            assert!(body.can_replay() && !body.rewind());
        }
        body.add_credit(5);
        assert!(body.next_event().is_some() && !body.can_replay());
    }

    #[test]
    fn small_queued_chunk_does_not_pin_the_read_buffer() {
        for credit in 0..=3 {
            let mut body = Body::new(false, None);
            let mut read = BytesMut::with_capacity(1 << 16);
            read.extend_from_slice(b"abc");
            body.add_credit(credit);
            body.forward(read.split(), false);
            assert!(read.try_reclaim(1 << 16), "with a credit of {credit}");
        }
    }

    #[test]
    fn passing_a_chunk_directly_is_equivalent_to_queueing_it() {
        for seed in 0..200 {
            let mut rng = crate::Seed::from_u64(seed).into_rng();
            let mut few = || crate::basics::varint::to_usize(rng.below(4));
            let [mut one, mut other] = [(); 2].map(|()| Body::new(false, (seed < 50).then_some(4)));
            for byte in 0..=5 {
                let credit = few();
                let piece = BytesMut::from(&[byte; 3][..few()]);
                assert_eq!(one.add_credit(credit), other.add_credit(credit));
                other.push(piece.clone(), byte == 5);
                assert_eq!(one.forward(piece, byte == 5), other.next_event());
                assert_eq!(alloc::format!("{one:?}"), alloc::format!("{other:?}"));
            }
        }
    }

    #[test]
    fn retry_replays_the_sent_body_followed_by_the_rest() {
        let mut body = Body::new(false, Some(100));
        body.add_credit(2);
        body.push(BytesMut::from(&b"hello"[..]), false);
        let Some(StreamEvent::Data { bytes, end: false }) = body.next_event() else {
            panic!("no chunk")
        };
        assert_eq!(bytes, b"he"[..]);
        assert!(body.can_replay() && !body.rewind());
        body.push(BytesMut::from(&b"!"[..]), true);
        for _ in 0..2 {
            body.add_credit(100);
            let Some(StreamEvent::Data { bytes, end: true }) = body.next_event() else {
                panic!("no end")
            };
            assert_eq!(bytes, b"hello!"[..]);
            assert!(body.can_replay() && !body.rewind());
        }
    }
}
