//! Parsing of incoming HTTP/2 frames (RFC 9113, sections 4 to 6).

use super::StreamId;
use super::actions::CommonAction;
use super::connection::{Connection, INITIAL_WINDOW, Side};
use super::ending::{Lifecycle, Timer};
use super::frame::{
    self, ACK, END_HEADERS, END_STREAM, ErrorCode, FrameHeader, HEADER_BYTES, Kind, PADDED,
    PAYLOAD_MAX, PRIORITY, U31_MAX,
};
use super::section::{SHORT_BODY_CAUSE, Section};
use crate::basics::outbox::{release_read_buffer, take_front};
use bytes::{Buf as _, BytesMut};
use core::time::Duration;

/// What the frame parser expects next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ReadState {
    /// The client connection preface.
    Preface,
    /// The peer's initial SETTINGS frame.
    Settings,
    Frame,
    /// The payload of a DATA frame.
    Data(PartialDataFrame),
    /// The parser expects no more frames, because the connection is closing. All input is
    /// discarded.
    Discard,
}

/// The unread remainder of a DATA frame.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct PartialDataFrame {
    /// The stream that receives the data, or `None` if the data is discarded.
    stream: Option<StreamId>,
    remaining: usize,
    padding: usize,
    end: bool,
}

/// An incomplete header block that continues in a CONTINUATION frame.
#[derive(Debug)]
pub(super) struct PartialHeaderBlock {
    stream: StreamId,
    end: bool,
    /// Whether the priority fields of the HEADERS frame made the stream depend on itself, which is
    /// an error.
    self_dependent: bool,
    text: BytesMut,
    frame_count: usize,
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
    Continue,
    /// The parser needs more input.
    NeedInput,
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
                self.read_state = ReadState::Discard;
            }
            match self.read() {
                Ok(Step::Continue) => {}
                Ok(Step::Event(event)) => return Some(event),
                Ok(Step::NeedInput) => {
                    release_read_buffer(&mut self.input);
                    return None;
                }
                Err(code) => self.on_connection_error(code),
            }
        }
    }

    /// Returns whether the connection is waiting for the preface, or for the rest of a frame or
    /// header block. DATA payloads do not count.
    pub(super) fn is_mid_frame(&self) -> bool {
        match self.read_state {
            ReadState::Preface | ReadState::Settings => true,
            ReadState::Frame => !self.input.is_empty() || self.partial_header_block.is_some(),
            ReadState::Data(_) | ReadState::Discard => false,
        }
    }

    fn read(&mut self) -> Result<Step, ErrorCode> {
        match self.read_state {
            ReadState::Preface => self.read_preface(),
            ReadState::Settings | ReadState::Frame => self.read_frame(),
            ReadState::Data(data) => self.read_data(data),
            ReadState::Discard => {
                self.input = BytesMut::new();
                Ok(Step::NeedInput)
            }
        }
    }

    fn read_preface(&mut self) -> Result<Step, ErrorCode> {
        let preface = super::PREFACE;
        let count = self.input.len().min(preface.len());
        if self.input.get(..count) != preface.get(..count) {
            return Err(ErrorCode::Protocol);
        }
        if count < preface.len() {
            return Ok(Step::NeedInput);
        }
        self.input.advance(count);
        self.read_state = ReadState::Settings;
        Ok(Step::Continue)
    }

    fn read_frame(&mut self) -> Result<Step, ErrorCode> {
        let Some(head) = FrameHeader::parse(&self.input) else { return Ok(Step::NeedInput) };
        if self.read_state == ReadState::Settings
            && (head.kind != Kind::Settings || head.has_flag(ACK))
        {
            return Err(ErrorCode::Protocol);
        }
        if head.len > PAYLOAD_MAX {
            return Err(ErrorCode::FrameSize);
        }
        // No other frame may appear between the frames of a header block (RFC 9113, section 4.3).
        let due = self.partial_header_block.as_ref().map(|block| block.stream);
        let continues = head.kind == Kind::Continuation;
        if due.is_some() != continues || due.is_some_and(|stream| stream != head.stream) {
            return Err(ErrorCode::Protocol);
        }
        if head.kind == Kind::Data {
            return self.begin_data_frame(head);
        }
        if self.input.len() < HEADER_BYTES + head.len {
            return Ok(Step::NeedInput);
        }
        self.input.advance(HEADER_BYTES);
        let payload = self.input.split_to(head.len);
        self.read_state = ReadState::Frame;
        self.has_received_frame = true;
        self.has_progressed |= !continues;
        match head.kind {
            Kind::Headers => self.on_headers(head, payload),
            Kind::Continuation => self.on_continuation(head, &payload),
            Kind::Settings
            | Kind::Ping
            | Kind::WindowUpdate
            | Kind::Reset
            | Kind::Priority
            | Kind::GoAway
            | Kind::PushPromise
            | Kind::Data
            | Kind::Other => self.on_control_frame(head, &payload).map(|()| Step::Continue),
        }
    }

    /// Handles the header of a DATA frame. The payload is then passed on as it arrives.
    fn begin_data_frame(&mut self, head: FrameHeader) -> Result<Step, ErrorCode> {
        let padded = usize::from(head.has_flag(PADDED));
        let Some(rest) = self.input.get(HEADER_BYTES..HEADER_BYTES + padded) else {
            return Ok(Step::NeedInput);
        };
        let padding = rest.first().map_or(0, |padding| usize::from(*padding));
        let remaining = head.len.checked_sub(padding + padded).ok_or(ErrorCode::Protocol)?;
        if head.stream == 0 {
            return Err(ErrorCode::Protocol);
        }
        self.input.advance(HEADER_BYTES + padded);
        self.has_progressed = true;
        self.consume_window(head.len)?;
        let end = head.has_flag(END_STREAM);
        if remaining == 0 && !end {
            self.charge_frame_budget()?;
        }
        let stream = self.stream_for_data_frame(head, padding + padded)?;
        self.read_state = ReadState::Data(PartialDataFrame { stream, remaining, padding, end });
        Ok(Step::Continue)
    }

    /// Returns the stream that receives a DATA frame's payload, or `None` to discard the payload.
    fn stream_for_data_frame(
        &mut self,
        head: FrameHeader,
        padding: usize,
    ) -> Result<Option<StreamId>, ErrorCode> {
        let id = head.stream;
        if self.recently_reset.contains(&id) {
            return Ok(None);
        }
        let Some(stream) = self.live_stream(id) else {
            if self.is_idle_stream(id) {
                return Err(ErrorCode::Protocol);
            }
            if self.side == Side::Client {
                return self.ignore_late_frame(id, head.has_flag(END_STREAM)).map(|()| None);
            }
            self.on_stream_error(id, ErrorCode::StreamClosed)?;
            return Ok(None);
        };
        match stream.incoming.begin_frame(head.len, padding) {
            Ok(()) => Ok(Some(id)),
            Err(code) => {
                if code == ErrorCode::Protocol {
                    self.report_malformed(id, "the body is longer than content-length");
                }
                self.on_stream_error(id, code).map(|()| None)
            }
        }
    }

    /// Ignores a frame on a stream that this client has abandoned. The server may not have received
    /// the reset yet.
    fn ignore_late_frame(&mut self, id: StreamId, end: bool) -> Result<(), ErrorCode> {
        if end {
            self.pending_resets.forget(id);
        }
        self.charge_frame_budget()
    }

    /// Charges `count` bytes to the connection's receive window. The window is replenished
    /// regardless of the stream's state, so that a stalled stream cannot block the others.
    fn consume_window(&mut self, count: usize) -> Result<(), ErrorCode> {
        self.receive_window =
            self.receive_window.checked_sub(count).ok_or(ErrorCode::FlowControl)?;
        self.replenish_window();
        Ok(())
    }

    /// Sends `WINDOW_UPDATE` for the connection once more than half of its receive window is used.
    pub(super) fn replenish_window(&mut self) {
        let most = usize::try_from(U31_MAX).unwrap_or(usize::MAX);
        let most = self.limits.window_bytes_max.clamp(INITIAL_WINDOW, most);
        let more = most - self.receive_window.min(most);
        if more > most / 2 {
            self.receive_window += more;
            let more = u32::try_from(more).unwrap_or(U31_MAX);
            let out = &mut self.sender.outbox;
            frame::put(out, Kind::WindowUpdate, 0, 0, &more.to_be_bytes());
        }
    }

    /// Passes on the available part of a DATA frame's payload, and skips its padding.
    fn read_data(&mut self, mut data: PartialDataFrame) -> Result<Step, ErrorCode> {
        if data.remaining > 0 {
            let count = data.remaining.min(self.input.len());
            if count == 0 {
                return Ok(Step::NeedInput);
            }
            data.remaining -= count;
            self.read_state = ReadState::Data(data);
            let bytes = take_front(&mut self.input, count);
            let stream = data.stream.and_then(|id| self.streams.get_mut(&id));
            if let Some(stream) = stream.filter(|stream| stream.incoming.is_open()) {
                stream.read_wait_start = self.clock.now();
                if stream.is_grpc {
                    // A peer that is still sending may postpone reading for as long as it needs.
                    stream.write_wait_start = self.clock.now();
                }
                stream.continue_timeout = Duration::ZERO;
                stream.incoming.push_data(bytes);
            }
        } else {
            let count = data.padding.min(self.input.len());
            self.input.advance(count);
            data.padding -= count;
            self.read_state = ReadState::Data(data);
            if data.padding > 0 {
                return Ok(Step::NeedInput);
            }
            self.read_state = ReadState::Frame;
            return self.end_data_frame(data).map(|()| Step::Continue);
        }
        data.stream.into_iter().for_each(|id| self.deliver_body(id));
        Ok(Step::Continue)
    }

    /// Handles the end of a DATA frame.
    fn end_data_frame(&mut self, data: PartialDataFrame) -> Result<(), ErrorCode> {
        let Some(id) = data.stream else { return Ok(()) };
        let Some(stream) = self.streams.get_mut(&id) else { return Ok(()) };
        if data.end
            && stream.incoming.is_open()
            && let Err(code) = stream.incoming.finish(None)
        {
            self.report_malformed(id, SHORT_BODY_CAUSE);
            return self.on_stream_error(id, code);
        }
        if data.end {
            self.on_receive_end(id);
        }
        self.deliver_body(id);
        self.send_window_update(id);
        Ok(())
    }

    /// Handles a HEADERS frame.
    fn on_headers(&mut self, head: FrameHeader, mut payload: BytesMut) -> Result<Step, ErrorCode> {
        if head.stream == 0 {
            return Err(ErrorCode::Protocol);
        }
        let mut padding = 0;
        let mut self_dependent = false;
        if head.has_flag(PADDED) {
            padding = usize::from(*payload.first().ok_or(ErrorCode::FrameSize)?);
            payload.advance(1);
        }
        if head.has_flag(PRIORITY) {
            // Priorities are deprecated and ignored (RFC 9113, section 5.3), but a stream must not
            // depend on itself (RFC 7540, section 5.3.1).
            let priority = payload.get(..5).ok_or(ErrorCode::FrameSize)?;
            self_dependent = frame::read_u31(priority) == head.stream;
            payload.advance(5);
        }
        payload.truncate(payload.len().checked_sub(padding).ok_or(ErrorCode::Protocol)?);
        let end = head.has_flag(END_STREAM);
        if head.has_flag(END_HEADERS) {
            return self.decode_header_block(head.stream, end, self_dependent, &payload);
        }
        release_read_buffer(&mut payload);
        self.partial_header_block = Some(PartialHeaderBlock {
            stream: head.stream,
            end,
            self_dependent,
            text: payload,
            frame_count: 1,
        });
        Ok(Step::Continue)
    }

    /// Handles a CONTINUATION frame. Their number and total size are limited to prevent a
    /// CONTINUATION flood (CVE-2024-27316).
    fn on_continuation(&mut self, head: FrameHeader, payload: &[u8]) -> Result<Step, ErrorCode> {
        let Some(block) = &mut self.partial_header_block else { return Err(ErrorCode::Protocol) };
        block.text.extend_from_slice(payload);
        block.frame_count += 1;
        let bytes_max = self.limits.head_bytes.saturating_mul(2).max(PAYLOAD_MAX);
        if block.text.len() > bytes_max || block.frame_count > HEADER_BLOCK_FRAMES_MAX {
            return Err(ErrorCode::EnhanceYourCalm);
        }
        if !head.has_flag(END_HEADERS) {
            return Ok(Step::Continue);
        }
        let Some(block) = self.partial_header_block.take() else { return Err(ErrorCode::Protocol) };
        self.has_progressed = true;
        self.decode_header_block(block.stream, block.end, block.self_dependent, &block.text)
    }

    /// Decodes a complete header block. Blocks of ignored streams are decoded too, because later
    /// blocks depend on the HPACK state. If the stream's priority makes it depend on itself, the
    /// block is marked as malformed.
    fn decode_header_block(
        &mut self,
        stream: StreamId,
        end: bool,
        self_dependent: bool,
        block: &[u8],
    ) -> Result<Step, ErrorCode> {
        let (count, bytes) = self.head_size_hint;
        let mut section = Section::with_capacity(count + SPARE_FIELDS, bytes + SPARE_BYTES);
        if self_dependent {
            section.mark_malformed("the priority of a stream depends on the stream itself");
        }
        let limits = &self.limits;
        let read = self.decoder.decode(block, |name, value| section.add(name, value, limits));
        read.map_err(|_| ErrorCode::Compression)?;
        if self.recently_reset.contains(&stream) {
            return Ok(Step::Continue);
        }
        if self.live_stream(stream).is_none() {
            if self.side == Side::Client && !self.is_idle_stream(stream) {
                return self.ignore_late_frame(stream, end).map(|()| Step::Continue);
            }
            if self.side == Side::Client
                || stream <= self.last_stream_id
                || stream.is_multiple_of(2)
            {
                return Err(ErrorCode::Protocol);
            }
            if self.lifecycle == Lifecycle::Draining {
                // Ignore the new stream without a reset. The final GOAWAY already informs the
                // client that this stream will not be processed.
                self.ignore_stream(stream);
                return Ok(Step::Continue);
            }
            let (count, bytes) = section.field_count_and_size();
            self.head_size_hint = (count.min(SIZE_HINT_MAX.0), bytes.min(SIZE_HINT_MAX.1));
            self.last_stream_id = stream;
            self.timers.clear(Timer::Idle);
        }
        Ok(Step::Event(Event { stream, section, end }))
    }
}

/// Maximum number of frames in one header block.
const HEADER_BLOCK_FRAMES_MAX: usize = 64;

/// The number of spare fields to preallocate in a head. They cover the headers that a proxy is
/// likely to add, and a head that is larger than the previous one.
const SPARE_FIELDS: usize = 8;
/// The number of spare bytes to preallocate in a head, for added headers and for a head that is
/// larger than the previous one.
const SPARE_BYTES: usize = 384;

/// The upper bounds of the field count and byte size that are remembered from one request head to
/// preallocate the next.
const SIZE_HINT_MAX: (usize, usize) = (100, 4096);
