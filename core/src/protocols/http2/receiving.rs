//! Parsing of incoming HTTP/2 frames (RFC 9113, sections 4 to 6).

use super::StreamId;
use super::actions::CommonAction;
use super::connection::{Connection, Side, WINDOW};
use super::ending::{Lifecycle, Timer};
use super::frame::{
    self, ACK, Code, END_HEADERS, END_STREAM, HEAD_BYTES, Head, Kind, MAX_31, PADDED, PAYLOAD_MAX,
    PRIORITY,
};
use super::section::{SHORT_BODY, Section};
use crate::basics::outbox::{cut_off, unpin};
use bytes::{Buf as _, BytesMut};
use core::time::Duration;

/// What the frame parser expects next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Reading {
    /// The client connection preface.
    Preface,
    /// The peer's initial SETTINGS frame.
    Settings,
    Frame,
    /// The payload of a DATA frame.
    Data(Data),
    /// The parser expects no more frames, because the connection is closing. All input is
    /// discarded.
    Discard,
}

/// The unread remainder of a DATA frame.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Data {
    /// The stream that receives the data, or `None` if the data is discarded.
    stream: Option<StreamId>,
    left: usize,
    padding: usize,
    end: bool,
}

/// An incomplete header block that continues in a CONTINUATION frame.
#[derive(Debug)]
pub(super) struct Block {
    stream: StreamId,
    end: bool,
    /// Whether the priority fields of the HEADERS frame made the stream depend on itself, which is
    /// an error.
    self_dependent: bool,
    text: BytesMut,
    frames: usize,
}

/// A decoded head or trailer section for the client or server to handle. If the stream is unknown,
/// the peer is opening it.
#[derive(Debug)]
pub(super) struct Event {
    pub(super) stream: StreamId,
    pub(super) section: Section,
    pub(super) end: bool,
}

/// The outcome of one parsing step.
enum Step {
    /// The parser made progress and can continue.
    More,
    /// The parser needs more input.
    Wait,
    Event(Event),
}

impl<A: CommonAction> Connection<A> {
    /// Buffers received bytes. Afterwards, call [`next_event`](Self::next_event) until it returns
    /// `None`.
    pub(super) fn receive(&mut self, bytes: BytesMut) {
        self.input.unsplit(bytes);
    }

    /// Processes buffered frames until a header block is complete or the input runs out.
    pub(super) fn next_event(&mut self) -> Option<Event> {
        loop {
            if self.is_drained() {
                self.reading = Reading::Discard;
            }
            match self.read() {
                Ok(Step::More) => {}
                Ok(Step::Event(event)) => return Some(event),
                Ok(Step::Wait) => {
                    unpin(&mut self.input);
                    return None;
                }
                Err(code) => self.refuse(code),
            }
        }
    }

    /// Returns whether the connection is waiting for the preface, or for the rest of a frame or
    /// header block. DATA payloads do not count.
    pub(super) fn is_mid_frame(&self) -> bool {
        match self.reading {
            Reading::Preface | Reading::Settings => true,
            Reading::Frame => !self.input.is_empty() || self.block.is_some(),
            Reading::Data(_) | Reading::Discard => false,
        }
    }

    fn read(&mut self) -> Result<Step, Code> {
        match self.reading {
            Reading::Preface => self.read_preface(),
            Reading::Settings | Reading::Frame => self.read_frame(),
            Reading::Data(data) => self.read_data(data),
            Reading::Discard => {
                self.input = BytesMut::new();
                Ok(Step::Wait)
            }
        }
    }

    fn read_preface(&mut self) -> Result<Step, Code> {
        let preface = super::PREFACE;
        let count = self.input.len().min(preface.len());
        if self.input.get(..count) != preface.get(..count) {
            return Err(Code::Protocol);
        }
        if count < preface.len() {
            return Ok(Step::Wait);
        }
        self.input.advance(count);
        self.reading = Reading::Settings;
        Ok(Step::More)
    }

    fn read_frame(&mut self) -> Result<Step, Code> {
        let Some(head) = Head::parse(&self.input) else { return Ok(Step::Wait) };
        if self.reading == Reading::Settings && (head.kind != Kind::Settings || head.has(ACK)) {
            return Err(Code::Protocol);
        }
        if head.len > PAYLOAD_MAX {
            return Err(Code::FrameSize);
        }
        // No other frame may appear between the frames of a header block (RFC 9113, section 4.3).
        let due = self.block.as_ref().map(|block| block.stream);
        let continues = head.kind == Kind::Continuation;
        if due.is_some() != continues || due.is_some_and(|stream| stream != head.stream) {
            return Err(Code::Protocol);
        }
        if head.kind == Kind::Data {
            return self.begin_data(head);
        }
        if self.input.len() < HEAD_BYTES + head.len {
            return Ok(Step::Wait);
        }
        self.input.advance(HEAD_BYTES);
        let payload = self.input.split_to(head.len);
        self.reading = Reading::Frame;
        self.greeted = true;
        self.progress |= !continues;
        match head.kind {
            Kind::Headers => self.headers(head, payload),
            Kind::Continuation => self.continuation(head, &payload),
            Kind::Settings
            | Kind::Ping
            | Kind::WindowUpdate
            | Kind::Reset
            | Kind::Priority
            | Kind::GoAway
            | Kind::PushPromise
            | Kind::Data
            | Kind::Other => self.control(head, &payload).map(|()| Step::More),
        }
    }

    /// Handles the header of a DATA frame. The payload is then passed on as it arrives.
    fn begin_data(&mut self, head: Head) -> Result<Step, Code> {
        let padded = usize::from(head.has(PADDED));
        let Some(rest) = self.input.get(HEAD_BYTES..HEAD_BYTES + padded) else {
            return Ok(Step::Wait);
        };
        let padding = rest.first().map_or(0, |padding| usize::from(*padding));
        let left = head.len.checked_sub(padding + padded).ok_or(Code::Protocol)?;
        if head.stream == 0 {
            return Err(Code::Protocol);
        }
        self.input.advance(HEAD_BYTES + padded);
        self.progress = true;
        self.take_window(head.len)?;
        let end = head.has(END_STREAM);
        if left == 0 && !end {
            self.spend_frame()?;
        }
        let stream = self.data_stream(head, padding + padded)?;
        self.reading = Reading::Data(Data { stream, left, padding, end });
        Ok(Step::More)
    }

    /// Returns the stream that receives a DATA frame's payload, or `None` to discard the payload.
    fn data_stream(&mut self, head: Head, padding: usize) -> Result<Option<StreamId>, Code> {
        let id = head.stream;
        if self.ignored.contains(&id) {
            return Ok(None);
        }
        let Some(stream) = self.live(id) else {
            if self.is_idle_stream(id) {
                return Err(Code::Protocol);
            }
            if self.side == Side::Client {
                return self.ignore_late_frame(id, head.has(END_STREAM)).map(|()| None);
            }
            self.stream_error(id, Code::StreamClosed)?;
            return Ok(None);
        };
        match stream.incoming.begin_frame(head.len, padding) {
            Ok(()) => Ok(Some(id)),
            Err(code) => {
                if code == Code::Protocol {
                    self.report_malformed(id, "the body is longer than content-length");
                }
                self.stream_error(id, code).map(|()| None)
            }
        }
    }

    /// Ignores a frame on a stream that this client has abandoned. The server may not have received
    /// the reset yet.
    fn ignore_late_frame(&mut self, id: StreamId, end: bool) -> Result<(), Code> {
        if end {
            self.pending_resets.forget(id);
        }
        self.spend_frame()
    }

    /// Charges `count` bytes to the connection's receive window. The window is replenished
    /// regardless of the stream's state, so that a stalled stream cannot block the others.
    fn take_window(&mut self, count: usize) -> Result<(), Code> {
        self.window = self.window.checked_sub(count).ok_or(Code::FlowControl)?;
        self.replenish_window();
        Ok(())
    }

    /// Sends `WINDOW_UPDATE` for the connection once more than half of its receive window is used.
    pub(super) fn replenish_window(&mut self) {
        let most = usize::try_from(MAX_31).unwrap_or(usize::MAX);
        let most = self.limits.window_bytes_max.clamp(WINDOW, most);
        let more = most - self.window.min(most);
        if more > most / 2 {
            self.window += more;
            let more = u32::try_from(more).unwrap_or(MAX_31);
            let out = &mut self.sender.outbox;
            frame::put(out, Kind::WindowUpdate, 0, 0, &more.to_be_bytes());
        }
    }

    /// Passes on the available part of a DATA frame's payload, and skips its padding.
    fn read_data(&mut self, mut data: Data) -> Result<Step, Code> {
        if data.left > 0 {
            let count = data.left.min(self.input.len());
            if count == 0 {
                return Ok(Step::Wait);
            }
            data.left -= count;
            self.reading = Reading::Data(data);
            let bytes = cut_off(&mut self.input, count);
            let stream = data.stream.and_then(|id| self.streams.get_mut(&id));
            if let Some(stream) = stream.filter(|stream| stream.incoming.is_open()) {
                stream.read_wait_start = self.clock.now();
                if stream.is_grpc {
                    // A peer that is still sending may postpone reading for as long as it needs.
                    stream.write_wait_start = self.clock.now();
                }
                stream.continue_timeout = Duration::ZERO;
                stream.incoming.arrive(bytes);
            }
        } else {
            let count = data.padding.min(self.input.len());
            self.input.advance(count);
            data.padding -= count;
            self.reading = Reading::Data(data);
            if data.padding > 0 {
                return Ok(Step::Wait);
            }
            self.reading = Reading::Frame;
            return self.end_data(data).map(|()| Step::More);
        }
        data.stream.into_iter().for_each(|id| self.deliver(id));
        Ok(Step::More)
    }

    /// Handles the end of a DATA frame.
    fn end_data(&mut self, data: Data) -> Result<(), Code> {
        let Some(id) = data.stream else { return Ok(()) };
        let Some(stream) = self.streams.get_mut(&id) else { return Ok(()) };
        if data.end
            && stream.incoming.is_open()
            && let Err(code) = stream.incoming.finish(None)
        {
            self.report_malformed(id, SHORT_BODY);
            return self.stream_error(id, code);
        }
        if data.end {
            self.on_receive_end(id);
        }
        self.deliver(id);
        self.grant(id);
        Ok(())
    }

    /// Handles a HEADERS frame.
    fn headers(&mut self, head: Head, mut payload: BytesMut) -> Result<Step, Code> {
        if head.stream == 0 {
            return Err(Code::Protocol);
        }
        let (mut padding, mut self_dependent) = (0, false);
        if head.has(PADDED) {
            padding = usize::from(*payload.first().ok_or(Code::FrameSize)?);
            payload.advance(1);
        }
        if head.has(PRIORITY) {
            // Priorities are deprecated and ignored (RFC 9113, section 5.3), but a stream must not
            // depend on itself (RFC 7540, section 5.3.1).
            let priority = payload.get(..5).ok_or(Code::FrameSize)?;
            self_dependent = frame::number(priority) == head.stream;
            payload.advance(5);
        }
        payload.truncate(payload.len().checked_sub(padding).ok_or(Code::Protocol)?);
        let end = head.has(END_STREAM);
        if head.has(END_HEADERS) {
            return self.section(head.stream, end, self_dependent, &payload);
        }
        unpin(&mut payload);
        self.block =
            Some(Block { stream: head.stream, end, self_dependent, text: payload, frames: 1 });
        Ok(Step::More)
    }

    /// Handles a CONTINUATION frame. Their number and total size are limited to prevent a
    /// CONTINUATION flood (CVE-2024-27316).
    fn continuation(&mut self, head: Head, payload: &[u8]) -> Result<Step, Code> {
        let Some(block) = &mut self.block else { return Err(Code::Protocol) };
        block.text.extend_from_slice(payload);
        block.frames += 1;
        let bytes_max = self.limits.head_bytes.saturating_mul(2).max(PAYLOAD_MAX);
        if block.text.len() > bytes_max || block.frames > FRAMES_MAX {
            return Err(Code::EnhanceYourCalm);
        }
        if !head.has(END_HEADERS) {
            return Ok(Step::More);
        }
        let Some(block) = self.block.take() else { return Err(Code::Protocol) };
        self.progress = true;
        self.section(block.stream, block.end, block.self_dependent, &block.text)
    }

    /// Decodes a complete header block. Blocks of ignored streams are decoded too, because later
    /// blocks depend on the HPACK state. If the stream's priority makes it depend on itself, the
    /// block is marked as malformed.
    fn section(
        &mut self,
        stream: StreamId,
        end: bool,
        self_dependent: bool,
        block: &[u8],
    ) -> Result<Step, Code> {
        let (count, bytes) = self.size_hint;
        let mut section = Section::with_capacity(count + SPARE_FIELDS, bytes + SPARE_BYTES);
        if self_dependent {
            section.mark_malformed("the priority of a stream depends on the stream itself");
        }
        let limits = &self.limits;
        let read = self.decoder.decode(block, |name, value| section.add(name, value, limits));
        read.map_err(|_| Code::Compression)?;
        if self.ignored.contains(&stream) {
            return Ok(Step::More);
        }
        if self.live(stream).is_none() {
            if self.side == Side::Client && !self.is_idle_stream(stream) {
                return self.ignore_late_frame(stream, end).map(|()| Step::More);
            }
            if self.side == Side::Client || stream <= self.last || stream.is_multiple_of(2) {
                return Err(Code::Protocol);
            }
            if self.lifecycle == Lifecycle::Draining {
                // Ignore the new stream without a reset. The final GOAWAY already informs the
                // client that this stream will not be processed.
                self.ignore(stream);
                return Ok(Step::More);
            }
            let (count, bytes) = section.size();
            self.size_hint = (count.min(SIZE_HINT_MAX.0), bytes.min(SIZE_HINT_MAX.1));
            self.last = stream;
            self.timers.clear(Timer::Idle);
        }
        Ok(Step::Event(Event { stream, section, end }))
    }
}

/// Maximum number of frames in one header block.
const FRAMES_MAX: usize = 64;

/// The number of spare fields to preallocate in a head. They cover the headers that a proxy is
/// likely to add, and a head that is larger than the previous one.
const SPARE_FIELDS: usize = 8;
/// The number of spare bytes to preallocate in a head, for added headers and for a head that is
/// larger than the previous one.
const SPARE_BYTES: usize = 384;

/// The upper bounds of the field count and byte size that are remembered from one request head to
/// preallocate the next.
const SIZE_HINT_MAX: (usize, usize) = (100, 4096);
