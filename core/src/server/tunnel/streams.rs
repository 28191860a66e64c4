//! The calls that go out by one tunnel, each a stream of it, and those that wait for that.

use crate::http1::{framing, rules};
use crate::id::StreamId;
use crate::reason::Reason;
use crate::rpc::{self, Reset, Word};
use crate::seed::splitmix64;
use crate::server::letter::CallId;
use crate::stream_map::StreamMap;
use crate::time::Instant;
use crate::tunnel;
use crate::varint::wide;
use alloc::collections::VecDeque;
use core::time::Duration;
use hashbrown::HashTable;

/// The calls that go out by one tunnel, until each has ended.
#[derive(Default, Debug)]
pub(super) struct Streams {
    /// Those under way, which mostly end in this order too.
    open: StreamMap<Open>,
    /// Their streams, by a hash of the call. Only ever looked up, so its order decides nothing.
    by_call: HashTable<StreamId>,
    /// The last stream that was put there. Those behind it follow when a call is next looked for: most
    /// callers say nothing but their request.
    indexed: StreamId,
    /// Calls that the tunnel has yet to take, the oldest first.
    waiting: VecDeque<Waiting>,
}

/// A call that waits for the tunnel.
#[derive(Debug)]
struct Waiting {
    call: CallId,
    until: Instant,
    request: Word,
    /// What ends the request, if that was said: nothing else is, without credit.
    tail: Option<Word>,
}

/// A call under way.
#[derive(Clone, Copy, Debug)]
struct Open {
    call: CallId,
    /// Whether the caller has said all.
    asked: bool,
    /// Whether the callee has.
    said: bool,
    /// Bytes of the body that are still to come, if nothing may follow them: the callee does not
    /// know of upgrades with a body, and was asked for none.
    left: Option<u64>,
}

impl Streams {
    /// Has a call wait until then, and keeps its further words with it. Gives back a word that has
    /// nothing to wait for: its call is under way; or four times `most` wait already.
    pub(super) fn wait(
        &mut self,
        call: CallId,
        word: Word,
        until: Instant,
        most: usize,
    ) -> Option<Word> {
        if self.find(call).is_some() {
            return Some(word);
        }
        match word {
            Word::Request { .. } if self.waiting.len() / 4 >= most => return Some(word),
            Word::Request { .. } => {
                self.waiting.push_back(Waiting { call, until, request: word, tail: None });
            }
            Word::Reset(_) => {
                let place = self.waiting.iter().position(|waiting| waiting.call == call);
                place.and_then(|place| self.waiting.remove(place));
                self.shrink();
            }
            Word::Data { .. } | Word::Trailers(_) => {
                let mut waiting = self.waiting.iter_mut();
                if let Some(waiting) = waiting.find(|waiting| waiting.call == call) {
                    waiting.tail = Some(word);
                }
            }
            Word::Response { .. } | Word::Credit(_) => {}
        }
        None
    }

    /// None of the calls that wait does so for longer than this.
    pub(super) fn hasten(&mut self, until: Instant) {
        self.waiting.iter_mut().for_each(|waiting| waiting.until = waiting.until.min(until));
    }

    /// Whether a call waits.
    pub(super) fn is_awaited(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// What to tell the tunnel for the call that has waited for longest, if that is taken now.
    pub(super) fn next(
        &mut self,
        tunnel: &tunnel::Machine<CallId>,
    ) -> Option<impl Iterator<Item = rpc::Input<CallId>> + use<>> {
        let Waiting { call, request, tail, .. } =
            self.waiting.pop_front_if(|_| !tunnel.is_busy())?;
        self.shrink();
        let request = self.ask(call, request, tunnel);
        let tail = tail.and_then(|word| self.ask(call, word, tunnel));
        Some(request.into_iter().chain(tail))
    }

    /// When the first call will have waited for too long.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.waiting.front().map(|waiting| waiting.until)
    }

    /// A call that has waited for too long.
    pub(super) fn late(&mut self, now: Instant) -> Option<CallId> {
        let late = self.waiting.pop_front_if(|waiting| waiting.until <= now)?;
        self.shrink();
        Some(late.call)
    }

    /// Gives up the calls that wait, and returns them.
    pub(super) fn give_up(&mut self) -> impl Iterator<Item = CallId> + use<> {
        core::mem::take(&mut self.waiting).into_iter().map(|waiting| waiting.call)
    }

    /// Gives back what a crowd took, once nobody waits.
    fn shrink(&mut self) {
        if self.waiting.is_empty() {
            self.waiting = VecDeque::new();
        }
    }

    /// What to tell the tunnel when a caller says a word. Nothing, if the call is over, or its
    /// caller has nothing more to say.
    pub(super) fn ask(
        &mut self,
        call: CallId,
        mut word: Word,
        tunnel: &tunnel::Machine<CallId>,
    ) -> Option<rpc::Input<CallId>> {
        if let Word::Request { mut head, end } = word {
            let stream = tunnel.next_stream();
            let offers = !end && head.fields.get("upgrade").is_some();
            let plain = offers && !tunnel.takes_upgrade_body();
            let left = plain.then(|| framing::offered_body(&head.fields)).filter(|n| *n > 0);
            if left.is_some() {
                head.fields.retain(|name, _| !rules::is(name, b"upgrade"));
            }
            // One that is being closed refuses all calls, by the same number.
            if tunnel.is_open() {
                self.open.insert(stream, Open { call, asked: end, said: false, left });
            }
            return Some(rpc::Input::Open { stream, tag: call, head, end });
        }
        let stream = self.find(call)?;
        if let Some(Open { left: Some(left), .. }) = self.open.get_mut(stream)
            && let Word::Data { bytes, end } = &mut word
        {
            if *left == 0 {
                return None;
            }
            *left = left.saturating_sub(wide(bytes.len()));
            *end = *left == 0;
        }
        self.ended(stream, &word, |open| open.asked = true);
        Some(rpc::Input::Say { stream, word })
    }

    /// A callee has said this.
    pub(super) fn said(&mut self, stream: StreamId, word: &Word) {
        self.ended(stream, word, |open| open.said = true);
    }

    /// Notes if a word ends one direction of a call, or all of it, and forgets it when nothing is left.
    fn ended(&mut self, stream: StreamId, word: &Word, mark: impl Fn(&mut Open)) {
        if ends(word)
            && let Some(open) = self.open.get_mut(stream)
        {
            mark(open);
            if matches!(word, Word::Reset(_)) || (open.asked && open.said) {
                if stream <= self.indexed
                    && let Ok(entry) =
                        self.by_call.find_entry(hash(open.call), |one| *one == stream)
                {
                    entry.remove();
                }
                self.open.remove(stream);
            }
        }
    }

    /// Gives back what calls took, if none is under way.
    pub(super) fn shrink_open(&mut self) {
        if self.open.is_empty() {
            self.clear();
        }
    }

    /// All that were made are over.
    pub(super) fn clear(&mut self) {
        self.open = StreamMap::new();
        self.by_call = HashTable::new();
    }

    /// The stream of a call, if it is under way.
    fn find(&mut self, call: CallId) -> Option<StreamId> {
        let rehash = |stream: &StreamId| self.open.get(*stream).map_or(0, |open| hash(open.call));
        for (stream, open) in self.open.behind(self.indexed) {
            self.by_call.insert_unique(hash(open.call), stream, rehash);
        }
        self.indexed = self.indexed.max(self.open.last());
        let is = |stream: &StreamId| self.open.get(*stream).is_some_and(|open| open.call == call);
        self.by_call.find(hash(call), is).copied()
    }
}

/// The same in every run. Who makes calls collide has them searched one by one, and a tunnel has no more
/// than its limit.
fn hash(CallId { worker, conn, serial }: CallId) -> u64 {
    let numbers = [worker.0.into(), conn.number(), serial];
    numbers.into_iter().fold(0, |hash, number| splitmix64(hash ^ number))
}

/// What to tell a tunnel whose peer calls although it is there to be called.
pub(super) const fn decline(stream: StreamId) -> rpc::Input<CallId> {
    let reset = Reset { reason: Reason::NotImplemented, started: false };
    rpc::Input::Say { stream, word: Word::Reset(reset) }
}

/// How long a call waits for a tunnel that has as many as it may: where another could serve it too,
/// not for long.
pub(super) const fn patience(others: bool) -> Duration {
    if others { Duration::from_millis(100) } else { Duration::from_secs(5) }
}

/// Whether a word is the last of its direction.
fn ends(word: &Word) -> bool {
    match word {
        Word::Request { end, .. } | Word::Response { end, .. } | Word::Data { end, .. } => *end,
        Word::Trailers(_) | Word::Reset(_) => true,
        Word::Credit(_) => false,
    }
}
