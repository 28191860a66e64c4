//! What the callee says of a call, on its way to the caller.

use super::{Action, Body, Call, Caller, Response, Stage, length, passes};
use crate::head::ResponseHead;
use crate::reason::Reason;
use crate::rpc::Word;
use crate::time::Instant;
use crate::varint::wide;
use alloc::collections::VecDeque;
use bytes::BytesMut;
use http::StatusCode;

impl Call {
    /// The callee says a word. A caller that is `full`, because more waits for it than should, goes
    /// without interim responses, which no credit bounds; but not without its first 100.
    pub(crate) fn answered(
        &mut self,
        now: Instant,
        word: Word,
        full: bool,
        out: &mut VecDeque<Action>,
    ) {
        let Stage::Live(place) = self.stage else { return };
        let came = wide(length(&word));
        self.record.bytes_out = self.record.bytes_out.saturating_add(came);
        self.moved(came, out);
        match word {
            Word::Credit(more) => {
                let extra = self.upload.credit(more);
                if self.caller == Caller::Node {
                    // It has begun there, and is not tried again.
                    self.again = None;
                }
                if extra > 0 && self.caller != Caller::Node {
                    out.push_back(Action::Tell(Word::Credit(extra)));
                }
                self.send(now, place, out);
            }
            Word::Response { head, end } => self.respond(now, head, end, full, out),
            Word::Data { bytes, end } if self.caller == Caller::Node => {
                if let Some(word) = self.download.pass(bytes, end) {
                    self.relay(word, out);
                }
                self.deliver(out);
            }
            Word::Data { bytes, end } => {
                out.push_back(Action::Tell(Word::Data { bytes, end }));
                if end {
                    self.response_ended(out);
                }
            }
            Word::Trailers(fields) if self.caller == Caller::Node => {
                self.download.trailers(fields);
                self.deliver(out);
            }
            Word::Trailers(_) => {
                out.push_back(Action::Tell(word));
                self.response_ended(out);
            }
            Word::Reset(reset) => self.failed(now, place, reset, out),
            // A callee does not call: the RPC machine refuses such a frame.
            Word::Request { .. } => {}
        }
    }

    /// Sends on what another node would take of the response's body.
    pub(super) fn deliver(&mut self, out: &mut VecDeque<Action>) {
        while let Some(word) = self.download.next() {
            self.relay(word, out);
        }
        if self.download.is_over() {
            self.response_ended(out);
        }
    }

    /// Tells another node some of the body, and lets the callee send as much more.
    #[inline]
    fn relay(&self, word: Word, out: &mut VecDeque<Action>) {
        let taken = length(&word);
        out.push_back(Action::Tell(word));
        if let Stage::Live(place) = self.stage
            && taken > 0
            && !self.download.has_ended()
        {
            out.push_back(Action::Say(place, Word::Credit(taken)));
        }
    }

    fn respond(
        &mut self,
        now: Instant,
        head: ResponseHead,
        end: bool,
        full: bool,
        out: &mut VecDeque<Action>,
    ) {
        let switching = head.status == StatusCode::SWITCHING_PROTOCOLS;
        let for_client = self.caller != Caller::Node;
        // By HTTP/2 any success would say that the upgrade is granted (RFC 8441, section 5).
        let seems_granted = self.upgrade && self.record.http2 && head.status.is_success();
        if for_client && (switching && !self.upgrade || seems_granted) {
            self.cancel(Reason::ProtocolError, out);
            return self.fail(Reason::BadResponse, out);
        }
        self.again = None;
        self.upload.settle();
        if head.status.is_informational() && !switching {
            self.response = Response::Interim;
            if passes(head.status, &mut self.continued, full) {
                out.push_back(Action::Tell(Word::Response { head, end: false }));
            }
            return;
        }
        self.response = Response::Begun;
        self.due = None;
        self.record.respond(now, head.status);
        out.push_back(Action::Tell(Word::Response { head, end }));
        if self.is_refused_offer() {
            // What was meant for the new protocol has nowhere to go.
            self.upload.push(BytesMut::new(), true);
            if let Stage::Live(place) = self.stage {
                self.send(now, place, out);
            }
        }
        if end {
            self.download = Body::new(true, None);
            self.response_ended(out);
        }
    }

    /// The caller was told all of the response. If a client has not said all of its request,
    /// nobody wants the rest.
    fn response_ended(&mut self, out: &mut VecDeque<Action>) {
        self.response = Response::Ended;
        if !self.settle(out) && self.caller != Caller::Node && !self.is_raw() {
            self.cancel(Reason::Closed, out);
        }
    }
}
