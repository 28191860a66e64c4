//! Handling of frames received from the peer, following the state tables in `spec/rpc.md`.

use super::frame::{Header, Kind, State};
use super::machine::{ConnectionState, Drain, Machine};
use super::outgoing::{STOP_SENDING, stage_after};
use super::stream::{Stage, Stream};
use super::{Action, Reset, StreamEvent, block, hello};
use crate::basics::id::{InstanceId, StreamId};
use crate::basics::outbox::split_front;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::varint::{self, Cursor};
use crate::protocols::bearer::Token;
use crate::protocols::head::valid_target;
use crate::protocols::protection::AccessReport;
use crate::protocols::tcp::call::TransportProtocol;
use bytes::{Buf as _, BytesMut};

impl<T: Copy> Machine<T> {
    pub(super) fn receive(&mut self, mut bytes: BytesMut) {
        if !bytes.is_empty() {
            self.reset_heartbeat_timeout();
        }
        while !bytes.is_empty() {
            if let Err(reason) = self.read(&mut bytes) {
                return self.close(reason);
            }
        }
    }

    pub(super) fn message_end(&mut self) {
        if !self.reader.between_frames() {
            self.close(Reason::BadFrame);
        }
    }

    /// Consumes one frame, or part of one, from the front of `input`.
    fn read(&mut self, input: &mut BytesMut) -> Result<(), Reason> {
        match self.reader.state {
            State::Header => {
                let Some((header, start)) = self.reader.header(input)? else { return Ok(()) };
                let taken = self.begin_frame(header, input.get(start..).unwrap_or_default())?;
                input.advance(start + taken);
            }
            State::Payload(header) => {
                if let Some(payload) = self.reader.payload(input, header.length) {
                    self.frame(header, &payload)?;
                }
            }
            State::Data { stream, left, end } => {
                let bytes = split_front(input, left);
                let left = left - bytes.len();
                self.reader.state =
                    if left == 0 { State::Header } else { State::Data { stream, left, end } };
                self.data(stream, bytes, end && left == 0);
            }
            State::Skip { left } => {
                let count = left.min(input.len());
                input.advance(count);
                self.reader.skip(left - count);
            }
        }
        Ok(())
    }

    /// Handles a parsed frame header. `rest` holds the received bytes after it. If they contain the
    /// whole payload of a frame other than DATA, the payload is processed without copying. Returns
    /// the number of bytes consumed from `rest`.
    fn begin_frame(&mut self, header: Header, rest: &[u8]) -> Result<usize, Reason> {
        let Header { kind, stream, length, end } = header;
        if !matches!(kind, Kind::Data | Kind::Skippable) {
            if let Some(payload) = rest.get(..length) {
                return self.frame(header, payload).map(|()| length);
            }
            self.reader.state = State::Payload(header);
        } else if self.state != ConnectionState::Open {
            return Err(Reason::ProtocolError);
        } else if kind == Kind::Data && self.accept_data(header)? {
            self.reader.state = State::Data { stream, left: length, end };
        } else {
            self.reader.skip(length);
        }
        Ok(0)
    }

    fn frame(&mut self, header: Header, payload: &[u8]) -> Result<(), Reason> {
        if (self.state == ConnectionState::Open) == (header.kind == Kind::Hello) {
            return Err(Reason::ProtocolError);
        }
        let id = header.stream;
        match header.kind {
            Kind::Hello => self.hello(payload),
            Kind::Request => self.request(id, payload, header.end),
            Kind::Response => self.response(id, payload, header.end),
            Kind::Trailers => self.trailers(id, payload),
            Kind::End => self.end(id),
            Kind::Reset => self.reset(id, payload),
            Kind::Credit => self.credit(id, payload),
            Kind::Ping => {
                self.sender.frame(Kind::Pong, StreamId(0), payload);
                self.handle_ping();
                Ok(())
            }
            Kind::Pong => {
                self.pong(payload);
                Ok(())
            }
            Kind::Drain => self.peer_drain(),
            Kind::DrainAck => self.drain_ack(),
            Kind::Nodes => self.nodes(payload),
            Kind::Urls => self.urls(payload),
            Kind::Access => {
                self.access = Some(AccessReport::decode(payload).ok_or(Reason::BadFrame)?.into());
                Ok(())
            }
            Kind::Token => self.token(payload),
            Kind::Paused => self.paused(payload),
            Kind::Shortcut => self.shortcut(payload),
            Kind::Health => parse_bool(payload).map(|healthy| self.peer_healthy = healthy),
            Kind::Data | Kind::Skippable => Ok(()),
        }
    }

    fn hello(&mut self, payload: &[u8]) -> Result<(), Reason> {
        let (identity, settings) = hello::decode(payload)?;
        self.theirs = settings;
        self.state = ConnectionState::Open;
        self.heartbeat.next_ping = self.clock.now() + self.limits.heartbeat;
        self.actions.push_back(Action::Ready(identity));
        self.ping();
        Ok(())
    }

    fn request(&mut self, id: StreamId, payload: &[u8], end: bool) -> Result<(), Reason> {
        let drain_acked = matches!(self.our_drain, Drain::Acknowledged | Drain::Done);
        if self.is_local(id) || id.0 < self.remote.next || drain_acked {
            return Err(Reason::ProtocolError);
        }
        let head = block::request(payload, self.ours.fields)?;
        self.remote.next = id.0 + 2;
        if self.heartbeat.retired {
            // The request may be minutes old, and its client may already have received an error.
            self.send_reset(id, Reset { reason: Reason::Draining, started: false });
            return Ok(());
        }
        if self.remote.open >= self.limits.streams {
            // The peer no longer counts calls whose response it has declined toward the stream
            // limit. Remove one such call to make room, or refuse the new call if there is none.
            let Some((oldest, _)) = self.streams.iter().find(|(_, stream)| stream.abandoned) else {
                self.send_reset(id, Reset { reason: Reason::StreamLimit, started: false });
                return Ok(());
            };
            self.end_abandoned(oldest);
        }
        self.remote.open += 1;
        let transport = TransportProtocol::of(&head);
        self.actions.push_back(Action::Opened { stream: id, head, end });
        self.insert(id, None, if end { Stage::Ended } else { Stage::Body }, Stage::Head, transport);
        Ok(())
    }

    fn response(&mut self, id: StreamId, payload: &[u8], end: bool) -> Result<(), Reason> {
        let fields_max = self.ours.fields;
        let Some(stream) = self.find(id)? else { return Ok(()) };
        if stream.inbound != Stage::Head {
            return Err(Reason::ProtocolError);
        }
        let head = block::response(payload, fields_max)?;
        stream.inbound = stage_after(&head, end).ok_or(Reason::ProtocolError)?;
        if stream.inbound == Stage::Head {
            stream.interim_responses += 1;
            if stream.interim_responses > INTERIMS_MAX {
                self.abort(id, Reason::BadResponse);
                return Ok(());
            }
        }
        self.deliver(id, StreamEvent::Response { head, end });
        Ok(())
    }

    /// Validates a DATA frame's header against its stream's state and window, before the payload is
    /// read. Returns `false` if the call has ended and the payload must be skipped.
    fn accept_data(&mut self, header: Header) -> Result<bool, Reason> {
        let Some(stream) = self.find(header.stream)? else { return Ok(false) };
        if !matches!(stream.inbound, Stage::Body | Stage::Raw) {
            return Err(Reason::ProtocolError);
        }
        if stream.window.allows(header.length) { Ok(true) } else { Err(Reason::FlowControl) }
    }

    fn data(&mut self, id: StreamId, bytes: BytesMut, end: bool) {
        if let Some(stream) = self.streams.get_mut(id) {
            stream.window.received(bytes.len(), self.clock.now());
            if end {
                stream.inbound = Stage::Ended;
            }
            self.deliver(id, StreamEvent::Data { bytes, end });
        }
    }

    fn trailers(&mut self, id: StreamId, payload: &[u8]) -> Result<(), Reason> {
        let fields_max = self.ours.fields;
        let Some(stream) = self.find(id)? else { return Ok(()) };
        if stream.inbound != Stage::Body {
            return Err(Reason::ProtocolError);
        }
        let fields = block::trailers(payload, fields_max)?;
        stream.inbound = Stage::Ended;
        self.deliver(id, StreamEvent::Trailers(fields));
        Ok(())
    }

    fn end(&mut self, id: StreamId) -> Result<(), Reason> {
        let Some(stream) = self.find(id)? else { return Ok(()) };
        if !matches!(stream.inbound, Stage::Body | Stage::Raw) {
            return Err(Reason::ProtocolError);
        }
        stream.inbound = Stage::Ended;
        self.deliver(id, StreamEvent::Data { bytes: BytesMut::new(), end: true });
        Ok(())
    }

    fn reset(&mut self, id: StreamId, payload: &[u8]) -> Result<(), Reason> {
        let Some(stream) = self.find(id)? else { return Ok(()) };
        let mut cursor = Cursor::new(payload);
        let started = cursor.flag()?;
        let reset = Reset { reason: Reason::from_rpc(cursor.number()?), started };
        cursor.finish()?;
        if reset == STOP_SENDING && stream.is_undelivered() {
            stream.abandoned = true;
        } else {
            self.deliver_reset(id, reset);
            self.remove(id);
        }
        Ok(())
    }

    fn credit(&mut self, id: StreamId, payload: &[u8]) -> Result<(), Reason> {
        let Some(stream) = self.find(id)? else { return Ok(()) };
        let count = varint::read_whole(payload)?;
        if count == 0 {
            return Err(Reason::BadFrame);
        }
        if stream.outbound == Stage::Ended {
            return Ok(());
        }
        stream.granted(count)?;
        self.release_credit(id);
        Ok(())
    }

    fn pong(&mut self, payload: &[u8]) {
        if payload == u64::from(self.heartbeat.pings).to_be_bytes()
            && let Some(sent) = self.heartbeat.ping_sent_at.take()
        {
            let rtt = self.clock.now().since(sent);
            self.heartbeat.pongs_needed = self.heartbeat.pongs_needed.saturating_sub(1);
            self.heartbeat.rtt = Some(rtt);
            self.heartbeat.min_rtt =
                Some(self.heartbeat.min_rtt.map_or(rtt, |least| least.min(rtt)));
            self.actions.push_back(Action::RoundTrip(rtt));
        }
    }

    fn peer_drain(&mut self) -> Result<(), Reason> {
        if self.peer_drains {
            return Err(Reason::ProtocolError);
        }
        self.peer_drains = true;
        self.sender.frame(Kind::DrainAck, StreamId(0), &[]);
        self.actions.push_back(Action::PeerDrains);
        Ok(())
    }

    fn drain_ack(&mut self) -> Result<(), Reason> {
        if self.our_drain != Drain::Asked {
            return Err(Reason::ProtocolError);
        }
        self.our_drain = Drain::Acknowledged;
        self.check_drained();
        Ok(())
    }

    fn nodes(&mut self, payload: &[u8]) -> Result<(), Reason> {
        let count = varint::narrow(varint::read_whole(payload)?);
        self.actions.push_back(Action::Nodes(count));
        Ok(())
    }

    fn urls(&mut self, payload: &[u8]) -> Result<(), Reason> {
        let (mut cursor, mut urls) = (Cursor::new(payload), Vec::new());
        while !cursor.is_empty() {
            let url = Some(cursor.text()?).filter(|url| valid_target(url));
            urls.push(String::from_utf8_lossy(url.ok_or(Reason::BadFrame)?).into_owned());
        }
        self.actions.push_back(Action::Urls(urls));
        Ok(())
    }

    fn token(&mut self, payload: &[u8]) -> Result<(), Reason> {
        let token = Some(payload).filter(|token| valid_target(token)).ok_or(Reason::BadFrame)?;
        self.actions.push_back(Action::Token(Token::new(token)));
        Ok(())
    }

    fn paused(&mut self, payload: &[u8]) -> Result<(), Reason> {
        self.actions.push_back(Action::Paused(parse_bool(payload)?));
        Ok(())
    }

    fn shortcut(&mut self, payload: &[u8]) -> Result<(), Reason> {
        let (instance, rest) = payload.split_first_chunk().ok_or(Reason::BadFrame)?;
        self.actions.push_back(Action::Shortcut(
            InstanceId(u64::from_be_bytes(*instance)),
            parse_bool(rest)?,
        ));
        Ok(())
    }

    /// Looks up the stream of a received frame. Returns `None` if the call has ended, and an error
    /// if the stream was never opened.
    fn find(&mut self, id: StreamId) -> Result<Option<&mut Stream<T>>, Reason> {
        let calls = if self.is_local(id) { self.local } else { self.remote };
        if id.0 >= calls.next {
            return Err(Reason::ProtocolError);
        }
        Ok(self.streams.get_mut(id).map(|stream| &mut **stream).filter(|stream| !stream.abandoned))
    }

    /// Emits a stream event for a call, unless the local side has stopped receiving on that call.
    /// Removes the stream if it is finished.
    #[inline]
    fn deliver(&mut self, id: StreamId, event: StreamEvent) {
        if let Some(stream) = self.streams.get(id) {
            if stream.pending_reset.is_none() {
                self.actions.push_back(Action::Said { stream: id, tag: stream.tag, word: event });
            }
            if stream.is_done() {
                self.remove(id);
            }
        }
    }
}

/// Decodes a one-byte boolean.
const fn parse_bool(bytes: &[u8]) -> Result<bool, Reason> {
    match bytes {
        [0] => Ok(false),
        [1] => Ok(true),
        [..] => Err(Reason::BadFrame),
    }
}

/// The maximum number of interim (1xx) responses per call. Flow control does not limit them.
const INTERIMS_MAX: usize = 1000;
