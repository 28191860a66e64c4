//! A call: one request and its response on their way through a node.
//!
//! A [`Call`] knows neither HTTP/1 nor sockets. Its connection tells it what the caller says
//! ([`asked`](Call::asked)), where it goes ([`placed`](Call::placed)) and what the callee says
//! ([`answered`](Call::answered)). What is to be done then is appended to a list that the
//! connection keeps for all its calls, be it one or a thousand.

mod body;
mod record;
mod response;
mod retry;

pub(crate) use body::Body;
pub(crate) use record::{Outcome, Record, path, text};

use crate::head::RequestHead;
use crate::http1::framing;
use crate::id::Boot;
use crate::prefetch::Prefetch;
use crate::reason::Reason;
use crate::routing::{EndpointId, Place, Tried};
use crate::rpc::{Reset, Word};
use crate::time::Instant;
use crate::varint::wide;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;
use http::StatusCode;
use retry::{Failed, reason_for_client};

/// One request and what becomes of it.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(crate) struct Call {
    caller: Caller,
    stage: Stage,
    /// The node for which its place stands in, if that is a shortcut.
    holder: Option<Boot>,
    /// The request, while it may be sent once more.
    again: Option<(EndpointId, RequestHead)>,
    /// How often it was because it had been refused.
    refusals: u8,
    /// Whether it was because it had been lost.
    was_lost: bool,
    /// Where it would be refused again: by agents that cannot reach their service or are paused, and by
    /// those who serve its endpoint no more.
    refused_at: Vec<Tried>,
    /// The request's body.
    upload: Body,
    /// The response's, if the caller takes it by credit.
    download: Body,
    /// Whether any of the request may have reached a service.
    started: bool,
    /// Bytes of its bodies that went by its place since it was last said that this is busy.
    moved: u64,
    response: Response,
    /// Whether the caller was told to go on with its body: some wait for that.
    continued: bool,
    /// Whether the request asks for an upgrade.
    upgrade: bool,
    /// Bytes that the body of such a request still lacks. What follows them is of the new protocol.
    lacking: u64,
    /// The callee has answered in full and wants no more, which is said behind the answer.
    stop_sending: Option<Reset>,
    /// When the response's head must have come, unless it is the caller's turn then.
    due: Option<Instant>,
    /// What is told and counted of it.
    pub(crate) record: Record,
}

/// Who calls.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Caller {
    /// A client. This node answers for the call: it tries again what may run twice, ends what the
    /// callee did not want, and waits for so long for a response.
    Client(Duration),
    /// Another node, which answers for the call itself. It takes the response by credit.
    Node,
}

/// What a call asks for, in this order.
#[derive(Debug)]
pub(crate) enum Action {
    /// Look for a place that serves the endpoint, and say it by [`Call::placed`].
    Seek {
        /// Whose.
        endpoint: EndpointId,
        /// Where the call has failed before.
        tried: Option<Tried>,
        /// The request.
        head: RequestHead,
        /// Whether no body follows.
        end: bool,
    },
    /// Say this to the callee at that place.
    Say(Place, Word),
    /// The call is over at that place.
    Leave(Place),
    /// The agent at that place cannot reach its service, or is paused: others are better for a while.
    Avoid(Place),
    /// So much of a body has gone by this place that others wait behind it.
    Busy(Place),
    /// Say this to the caller. `Credit` is how many more bytes it may send; `Reset` says that the
    /// response was cut, or for another node why there is none.
    Tell(Word),
    /// Answer the client in the service's stead, and say how by [`Call::refused`].
    Refuse(Reason),
    /// Another node's call is over, and was answered in full or not. A client's is over when its
    /// connection has sent all.
    Over(bool),
}

/// Where a call goes, and its request as it goes there, which is kept for a second try.
#[derive(Debug)]
pub(crate) struct Placement {
    pub(crate) place: Place,
    /// The node for which that stands in, if it is a shortcut.
    pub(crate) holder: Option<Boot>,
    pub(crate) endpoint: EndpointId,
    pub(crate) head: RequestHead,
}

/// Where a call stands at its callee.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// A place is being looked for, after the call failed at another.
    Seeking(Option<Failed>),
    /// It is under way there.
    Live(Place),
    /// It is over, or never was.
    Over,
}

/// How far a response is, as its reader sees it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Response {
    /// Nothing was sent.
    None,
    /// An interim response was.
    Interim,
    /// The final head was.
    Begun,
    /// Everything was.
    Ended,
}

impl Call {
    /// A request whose head has just come, without a body if that is its `end`. Of a client's, up
    /// to `replay_bytes` of the body are held for a second try.
    pub(crate) fn new(
        caller: Caller,
        end: bool,
        upgrade: bool,
        replay_bytes: usize,
        record: Record,
    ) -> Self {
        let replay = matches!(caller, Caller::Client(_)).then_some(replay_bytes);
        Self {
            caller,
            stage: Stage::Over,
            holder: None,
            again: None,
            refusals: 0,
            was_lost: false,
            refused_at: Vec::new(),
            upload: Body::new(end, replay),
            download: Body::new(false, None),
            started: false,
            moved: 0,
            response: Response::None,
            continued: false,
            upgrade,
            lacking: 0,
            stop_sending: None,
            due: None,
            record,
        }
    }

    /// Sends the request on its way.
    pub(crate) fn begin(
        &mut self,
        now: Instant,
        endpoint: EndpointId,
        head: RequestHead,
        end: bool,
        out: &mut VecDeque<Action>,
    ) {
        if self.upgrade {
            self.lacking = framing::offered_body(&head.fields).saturating_sub(self.record.bytes_in);
        }
        self.stage = Stage::Seeking(None);
        self.await_response(now);
        out.push_back(Action::Seek { endpoint, tried: None, head, end });
    }

    /// Where the call goes, or why it goes nowhere. Returns whether it goes there: its caller may have
    /// left while a place was being looked for.
    pub(crate) fn placed(
        &mut self,
        now: Instant,
        found: Result<Placement, Reason>,
        out: &mut VecDeque<Action>,
    ) -> bool {
        let Stage::Seeking(failed) = self.stage else { return false };
        let goes = found.is_ok();
        match found {
            Ok(Placement { place, holder, endpoint, head }) => {
                self.holder = holder;
                self.again = Some((endpoint, head));
                self.stage = Stage::Live(place);
                self.record.place = Some(place);
                self.send(now, place, out);
            }
            Err(nobody) => {
                self.stage = Stage::Over;
                let first = failed.map(|failed| failed.reset);
                if self.caller == Caller::Node {
                    let reset = first.unwrap_or(Reset { reason: nobody, started: false });
                    out.extend([Action::Tell(Word::Reset(reset)), Action::Over(false)]);
                } else {
                    let told = first.map(|reset| reason_for_client(reset.reason, self.started));
                    let told = told.filter(|reason| *reason != Reason::NoUpstream);
                    self.fail(told.unwrap_or(nobody), out);
                }
            }
        }
        goes
    }

    /// The caller says a word.
    pub(crate) fn asked(&mut self, now: Instant, word: Word, out: &mut VecDeque<Action>) {
        match word {
            Word::Data { .. } | Word::Trailers(_)
                if self.stop_sending.is_some() || self.upload.has_ended() =>
            {
                return;
            }
            Word::Data { bytes, end } => {
                let record = &mut self.record;
                let taken = wide(bytes.len());
                record.bytes_in = record.bytes_in.saturating_add(taken);
                self.lacking = self.lacking.saturating_sub(taken);
                self.upload.push(bytes, end || self.is_refused_offer());
                self.moved(taken, out);
            }
            Word::Trailers(fields) => self.upload.trailers(fields),
            Word::Credit(more) => {
                self.download.credit(more);
                return self.deliver(out);
            }
            Word::Reset(_) => {
                if let Stage::Live(place) = self.stage {
                    out.push_back(Action::Say(place, word));
                }
                self.leave(out);
                return out.push_back(Action::Over(self.download.is_over()));
            }
            // A caller does not answer, and calls by opening.
            Word::Request { .. } | Word::Response { .. } => return,
        }
        if let Stage::Live(place) = self.stage {
            self.send(now, place, out);
        }
    }

    /// The client's socket took bytes of the response's body: the callee may send as many more.
    pub(crate) fn took(&mut self, count: usize, out: &mut VecDeque<Action>) {
        if let Stage::Live(place) = self.stage
            && self.response < Response::Ended
        {
            out.push_back(Action::Say(place, Word::Credit(count)));
        }
    }

    /// The client was answered here and by no service: with this status and body, to say why or
    /// because the request goes no further.
    pub(crate) fn refused(
        &mut self,
        now: Instant,
        status: StatusCode,
        body: usize,
        reason: Option<Reason>,
    ) {
        self.response = Response::Ended;
        self.due = None;
        self.record.respond(now, status);
        self.record.reason = reason;
        self.record.bytes_out = wide(body);
    }

    /// Ends the call at its callee, if it is under way, and says why.
    pub(crate) fn cancel(&mut self, reason: Reason, out: &mut VecDeque<Action>) {
        if let Stage::Live(place) = self.stage {
            let word = Word::Reset(Reset { reason, started: true });
            out.push_back(Action::Say(place, word));
        }
        self.leave(out);
    }

    /// The client is gone. A body that it has sent in full still goes to the service: some do not wait
    /// for the answer. By HTTP/2 they would not be told from those who cancel.
    pub(crate) fn abandon(&mut self, out: &mut VecDeque<Action>) {
        let uploaded = self.record.bytes_in > 0 && self.upload.is_over() && !self.upgrade;
        let delivers = uploaded && !self.record.http2 && self.response <= Response::Interim;
        self.cancel(if delivers { Reason::Closed } else { Reason::Canceled }, out);
    }

    /// Fails a client's call that has had no response in time: the service is late, unless all
    /// waits for the client, who `owes` some of the body; its next piece begins the wait anew.
    pub(crate) fn tick(&mut self, now: Instant, owes: bool, out: &mut VecDeque<Action>) {
        if self.due.take_if(|due| *due <= now).is_some() && !(owes && self.upload.is_ahead()) {
            self.cancel(Reason::UpstreamTimeout, out);
            self.fail(Reason::UpstreamTimeout, out);
        }
    }

    /// When it wants to be ticked. Another node's calls have no such time.
    pub(crate) const fn deadline(&self) -> Option<Instant> {
        self.due
    }

    /// Where it was refused, and would be again.
    pub(crate) fn refused_at(&self) -> &[Tried] {
        &self.refused_at
    }

    /// How far the response is.
    pub(crate) const fn response(&self) -> Response {
        self.response
    }

    /// Times that a body had used up its credit.
    pub(crate) fn stalls(&self) -> u64 {
        self.upload.stalls() + self.download.stalls()
    }

    /// Sends on what the callee would take of the request's body.
    fn send(&mut self, now: Instant, place: Place, out: &mut VecDeque<Action>) {
        let mut moved = false;
        while let Some(word) = self.upload.next() {
            let taken = length(&word);
            out.push_back(Action::Say(place, word));
            if taken > 0 && self.caller == Caller::Node {
                out.push_back(Action::Tell(Word::Credit(taken)));
            }
            moved = true;
        }
        if !self.settle(out) && moved {
            self.await_response(now);
        }
    }

    /// Starts the wait for the response's head, from the last request byte that went on.
    fn await_response(&mut self, now: Instant) {
        if let Caller::Client(patience) = self.caller
            && self.response <= Response::Interim
        {
            self.due = Some(now + patience);
        }
    }

    /// Ends the call at its callee if both sides have said all. Returns whether it is over.
    fn settle(&mut self, out: &mut VecDeque<Action>) -> bool {
        if self.response < Response::Ended
            || !(self.upload.is_over() || self.stop_sending.is_some())
        {
            return false;
        }
        if let Some(reset) = self.stop_sending {
            out.push_back(Action::Tell(Word::Reset(reset)));
        }
        self.leave(out);
        if self.caller == Caller::Node {
            out.push_back(Action::Over(true));
        }
        true
    }

    /// Tells the client that its request failed: by an answer if none has begun, else by a
    /// response that is visibly cut.
    fn fail(&mut self, reason: Reason, out: &mut VecDeque<Action>) {
        if self.response <= Response::Interim {
            return out.push_back(Action::Refuse(reason));
        }
        self.record.reason = Some(reason);
        out.push_back(Action::Tell(Word::Reset(Reset { reason, started: true })));
    }

    /// A piece of a body goes by its place.
    fn moved(&mut self, count: u64, out: &mut VecDeque<Action>) {
        self.moved = self.moved.saturating_add(count);
        if let Stage::Live(place) = self.stage
            && self.moved >= BUSY_BYTES
        {
            self.moved = 0;
            out.push_back(Action::Busy(place));
        }
    }

    /// The call is over at its callee, if it was there.
    fn leave(&mut self, out: &mut VecDeque<Action>) {
        if let Stage::Live(place) = core::mem::replace(&mut self.stage, Stage::Over) {
            out.push_back(Action::Leave(place));
        }
    }

    /// Whether the request has offered an upgrade that was refused, and all of its body is there.
    fn is_refused_offer(&self) -> bool {
        let refused = self.response >= Response::Begun && !self.is_raw();
        self.upgrade && refused && self.lacking == 0
    }

    /// Whether it was upgraded: each direction ends for itself.
    fn is_raw(&self) -> bool {
        self.upgrade && self.record.status == 101
    }
}

impl Prefetch for Call {
    #[inline]
    fn prefetch(&self, depth: usize) {
        if let Some((_, head)) = &self.again {
            head.fields.prefetch(depth);
        }
    }
}

/// Whether an interim response goes on to a reader who may be `full`: no credit bounds them. The
/// first 100 does in any case, because some wait for it before they send a body; `continued` says
/// whether it has.
pub(crate) fn passes(status: StatusCode, continued: &mut bool, full: bool) -> bool {
    let needed = status == StatusCode::CONTINUE && !core::mem::replace(continued, true);
    needed || !full
}

/// How many bytes of a body a word carries.
fn length(word: &Word) -> usize {
    if let Word::Data { bytes, .. } = word { bytes.len() } else { 0 }
}

/// Bytes of a call's bodies with which a connection is busy for longer than others should wait.
pub(crate) const BUSY_BYTES: u64 = 1 << 20;
/// For how long it counts as busy then.
pub(crate) const BUSY: Duration = Duration::from_secs(10);
