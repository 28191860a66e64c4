//! The calls that go out by one tunnel, each a stream of it, and those that wait for that.

use crate::http1::{framing, rules};
use crate::id::StreamId;
use crate::reason::Reason;
use crate::rpc::{self, Reset, Word};
use crate::seed::splitmix64;
use crate::server::letter::CallId;
use crate::time::Instant;
use crate::tunnel;
use crate::varint::wide;
use alloc::collections::VecDeque;
use core::time::Duration;
use hashbrown::HashTable;

/// The calls that go out by one tunnel, until each has ended.
#[derive(Default, Debug)]
pub(super) struct Streams {
    /// Only ever looked up, so its order decides nothing.
    open: HashTable<Open>,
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
    stream: StreamId,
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
        if let Word::Data { bytes, end } = &mut word
            && let Some(Open { left: Some(left), .. }) = self.find(call)
        {
            if *left == 0 {
                return None;
            }
            *left = left.saturating_sub(wide(bytes.len()));
            *end = *left == 0;
        }
        match word {
            Word::Request { mut head, end } => {
                let next = tunnel.next_stream();
                let offers = !end && head.fields.get("upgrade").is_some();
                let plain = offers && !tunnel.takes_upgrade_body();
                let left = plain.then(|| framing::offered_body(&head.fields)).filter(|n| *n > 0);
                if left.is_some() {
                    head.fields.retain(|name, _| !rules::is(name, b"upgrade"));
                }
                let open = Open { call, stream: next, asked: end, said: false, left };
                self.open.entry(hash(call), is(call), |open| hash(open.call)).insert(open);
                Some(rpc::Input::Open { stream: next, tag: call, head, end })
            }
            Word::Response { .. }
            | Word::Data { .. }
            | Word::Trailers(_)
            | Word::Reset(_)
            | Word::Credit(_) => {
                let stream = self.find(call)?.stream;
                if ends(&word) {
                    self.ended(call, |open| open.asked = true, matches!(word, Word::Reset(_)));
                }
                Some(rpc::Input::Say { stream, word })
            }
        }
    }

    /// A callee has said this.
    pub(super) fn said(&mut self, call: CallId, word: &Word) {
        if ends(word) {
            self.ended(call, |open| open.said = true, matches!(word, Word::Reset(_)));
        }
    }

    /// One direction of a call has ended, or all of it: forgets it when nothing is left.
    fn ended(&mut self, call: CallId, mark: impl Fn(&mut Open), all: bool) {
        let Ok(mut entry) = self.open.find_entry(hash(call), is(call)) else { return };
        let open = entry.get_mut();
        mark(open);
        if all || (open.asked && open.said) {
            entry.remove();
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
        self.open = HashTable::new();
    }

    fn find(&mut self, call: CallId) -> Option<&mut Open> {
        self.open.find_mut(hash(call), is(call))
    }
}

fn is(call: CallId) -> impl Fn(&Open) -> bool {
    move |open| open.call == call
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
