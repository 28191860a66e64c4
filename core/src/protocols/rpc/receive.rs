//! Handling of frames received from the peer, following the state tables in `spec/rpc.md`.

use super::frame::{Header, Kind, State};
use super::hello::Settings;
use super::machine::{ConnectionState, Drain, Machine};
use super::outgoing::{STOP_SENDING, stage_after_response};
use super::stream::{Stage, Stream};
use super::{Action, Reset, StreamEvent, header_block, hello};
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
            if let Err(reason) = self.read_frame(&mut bytes) {
                return self.close(reason);
            }
        }
    }

    pub(super) fn on_message_end(&mut self) {
        if !self.reader.is_at_frame_boundary() {
            self.close(Reason::BadFrame);
        }
    }

    /// Consumes one frame, or part of one, from the front of `input`.
    fn read_frame(&mut self, input: &mut BytesMut) -> Result<(), Reason> {
        match self.reader.state {
            State::Header => {
                let Some((header, start)) = self.reader.read_header(input)? else { return Ok(()) };
                let taken = self.begin_frame(header, input.get(start..).unwrap_or_default())?;
                input.advance(start + taken);
            }
            State::Payload(header) => {
                if let Some(payload) = self.reader.read_payload(input, header.length) {
                    self.on_frame(header, &payload)?;
                }
            }
            State::Data { stream, remaining, end } => {
                let bytes = split_front(input, remaining);
                let remaining = remaining - bytes.len();
                self.reader.state = if remaining == 0 {
                    State::Header
                } else {
                    State::Data { stream, remaining, end }
                };
                self.on_data(stream, bytes, end && remaining == 0);
            }
            State::Skip { remaining } => {
                let count = remaining.min(input.len());
                input.advance(count);
                self.reader.skip(remaining - count);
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
                return self.on_frame(header, payload).map(|()| length);
            }
            self.reader.state = State::Payload(header);
        } else if self.state != ConnectionState::Open {
            return Err(Reason::ProtocolError);
        } else if kind == Kind::Data && self.accept_data_header(header)? {
            self.reader.state = State::Data { stream, remaining: length, end };
        } else {
            self.reader.skip(length);
        }
        Ok(0)
    }

    fn on_frame(&mut self, header: Header, payload: &[u8]) -> Result<(), Reason> {
        if (self.state == ConnectionState::Open) == (header.kind == Kind::Hello) {
            return Err(Reason::ProtocolError);
        }
        let id = header.stream;
        match header.kind {
            Kind::Hello => self.on_hello(payload),
            Kind::Request => self.on_request(id, payload, header.end),
            Kind::Response => self.on_response(id, payload, header.end),
            Kind::Trailers => self.on_trailers(id, payload),
            Kind::End => self.on_end(id),
            Kind::Reset => self.on_reset(id, payload),
            Kind::Credit => self.on_credit(id, payload),
            Kind::Ping => {
                self.sender.send_frame(Kind::Pong, StreamId(0), payload);
                self.handle_ping();
                Ok(())
            }
            Kind::Pong => {
                self.on_pong(payload);
                Ok(())
            }
            Kind::Drain => self.on_drain(),
            Kind::DrainAck => self.on_drain_ack(),
            Kind::ClusterSize => self.on_cluster_size(payload),
            Kind::Urls => self.on_urls(payload),
            Kind::Access => {
                self.access_report =
                    Some(AccessReport::decode(payload).ok_or(Reason::BadFrame)?.into());
                Ok(())
            }
            Kind::Token => self.on_token(payload),
            Kind::Paused => self.on_paused(payload),
            Kind::Shortcut => self.on_shortcut(payload),
            Kind::Health => parse_bool(payload).map(|healthy| self.peer_healthy = healthy),
            Kind::Config => parse_bool(payload).map(|valid| self.is_peer_config_valid = valid),
            Kind::Data | Kind::Skippable => Ok(()),
        }
    }

    fn on_hello(&mut self, payload: &[u8]) -> Result<(), Reason> {
        let (identity, settings) = hello::decode(payload)?;
        self.peer_settings = settings;
        self.state = ConnectionState::Open;
        self.heartbeat.next_ping = self.clock.now() + self.limits.heartbeat;
        self.actions.push_back(Action::Ready(identity));
        self.ping();
        Ok(())
    }

    fn on_request(&mut self, id: StreamId, payload: &[u8], end: bool) -> Result<(), Reason> {
        let drain_acked = matches!(self.local_drain, Drain::Acknowledged | Drain::Done);
        if self.is_local_stream(id) || id.0 < self.remote_calls.next_stream_id || drain_acked {
            return Err(Reason::ProtocolError);
        }
        let head =
            header_block::decode_request(payload, Settings::local_max_headers(&self.limits))?;
        self.remote_calls.next_stream_id = id.0 + 2;
        if self.heartbeat.retired {
            // The request may be minutes old, and its client may already have received an error.
            self.send_reset(id, Reset { reason: Reason::Draining, started: false });
            return Ok(());
        }
        if self.remote_calls.open >= self.limits.streams {
            // The peer no longer counts calls whose response it has declined toward the stream
            // limit. Remove one such call to make room, or refuse the new call if there is none.
            let Some((oldest, _)) =
                self.streams.iter().find(|(_, stream)| stream.is_response_declined)
            else {
                self.send_reset(id, Reset { reason: Reason::StreamLimit, started: false });
                return Ok(());
            };
            self.end_abandoned_call(oldest);
        }
        self.remote_calls.open += 1;
        let transport = TransportProtocol::from_request(&head);
        self.actions.push_back(Action::Opened { stream: id, head, end });
        self.insert_stream(
            id,
            None,
            if end { Stage::Ended } else { Stage::Body },
            Stage::Head,
            transport,
        );
        Ok(())
    }

    fn on_response(&mut self, id: StreamId, payload: &[u8], end: bool) -> Result<(), Reason> {
        let fields_max = Settings::local_max_headers(&self.limits);
        let Some(stream) = self.find_stream(id)? else { return Ok(()) };
        if stream.inbound != Stage::Head {
            return Err(Reason::ProtocolError);
        }
        let head = header_block::decode_response(payload, fields_max)?;
        stream.inbound = stage_after_response(&head, end).ok_or(Reason::ProtocolError)?;
        if stream.inbound == Stage::Head {
            stream.interim_responses += 1;
            if stream.interim_responses > INTERIM_RESPONSES_MAX {
                self.abort(id, Reason::BadResponse);
                return Ok(());
            }
        }
        self.deliver_event(id, StreamEvent::Response { head, end });
        Ok(())
    }

    /// Validates a DATA frame's header against its stream's state and window, before the payload is
    /// read. Returns `false` if the call has ended and the payload must be skipped.
    fn accept_data_header(&mut self, header: Header) -> Result<bool, Reason> {
        let Some(stream) = self.find_stream(header.stream)? else { return Ok(false) };
        if !matches!(stream.inbound, Stage::Body | Stage::Raw) {
            return Err(Reason::ProtocolError);
        }
        if stream.receive_window.allows(header.length) {
            Ok(true)
        } else {
            Err(Reason::FlowControl)
        }
    }

    fn on_data(&mut self, id: StreamId, mut bytes: BytesMut, end: bool) {
        self.accounting.unshare_if_tight(&mut bytes);
        if let Some(stream) = self.streams.get_mut(id) {
            stream.receive_window.on_received(bytes.len(), self.clock.now());
            if end {
                stream.inbound = Stage::Ended;
            }
            self.deliver_event(id, StreamEvent::Data { bytes, end });
        }
    }

    fn on_trailers(&mut self, id: StreamId, payload: &[u8]) -> Result<(), Reason> {
        let fields_max = Settings::local_max_headers(&self.limits);
        let Some(stream) = self.find_stream(id)? else { return Ok(()) };
        if stream.inbound != Stage::Body {
            return Err(Reason::ProtocolError);
        }
        let fields = header_block::decode_trailers(payload, fields_max)?;
        stream.inbound = Stage::Ended;
        self.deliver_event(id, StreamEvent::Trailers(fields));
        Ok(())
    }

    fn on_end(&mut self, id: StreamId) -> Result<(), Reason> {
        let Some(stream) = self.find_stream(id)? else { return Ok(()) };
        if !matches!(stream.inbound, Stage::Body | Stage::Raw) {
            return Err(Reason::ProtocolError);
        }
        stream.inbound = Stage::Ended;
        self.deliver_event(id, StreamEvent::Data { bytes: BytesMut::new(), end: true });
        Ok(())
    }

    fn on_reset(&mut self, id: StreamId, payload: &[u8]) -> Result<(), Reason> {
        let Some(stream) = self.find_stream(id)? else { return Ok(()) };
        let mut cursor = Cursor::new(payload);
        let started = cursor.read_bool()?;
        let reset = Reset { reason: Reason::from_rpc(cursor.read_varint()?), started };
        cursor.finish()?;
        if reset == STOP_SENDING && stream.has_unconsumed_request() {
            stream.is_response_declined = true;
        } else {
            self.deliver_reset(id, reset);
            self.remove_stream(id);
        }
        Ok(())
    }

    fn on_credit(&mut self, id: StreamId, payload: &[u8]) -> Result<(), Reason> {
        let Some(stream) = self.find_stream(id)? else { return Ok(()) };
        let count = varint::read_whole(payload)?;
        if count == 0 {
            return Err(Reason::BadFrame);
        }
        if stream.outbound == Stage::Ended {
            return Ok(());
        }
        stream.add_credit(count)?;
        self.emit_send_credit(id);
        Ok(())
    }

    fn on_pong(&mut self, payload: &[u8]) {
        if payload == u64::from(self.heartbeat.ping_count).to_be_bytes()
            && let Some(sent) = self.heartbeat.ping_sent_at.take()
        {
            let rtt = self.clock.now().since(sent);
            self.heartbeat.pongs_until_delivered =
                self.heartbeat.pongs_until_delivered.saturating_sub(1);
            self.heartbeat.rtt = Some(rtt);
            self.heartbeat.min_rtt =
                Some(self.heartbeat.min_rtt.map_or(rtt, |least| least.min(rtt)));
            self.actions.push_back(Action::RoundTrip(rtt));
        }
    }

    fn on_drain(&mut self) -> Result<(), Reason> {
        if self.is_peer_draining {
            return Err(Reason::ProtocolError);
        }
        self.is_peer_draining = true;
        self.sender.send_frame(Kind::DrainAck, StreamId(0), &[]);
        self.actions.push_back(Action::PeerDrains);
        Ok(())
    }

    fn on_drain_ack(&mut self) -> Result<(), Reason> {
        if self.local_drain != Drain::Requested {
            return Err(Reason::ProtocolError);
        }
        self.local_drain = Drain::Acknowledged;
        self.check_drained();
        Ok(())
    }

    fn on_cluster_size(&mut self, payload: &[u8]) -> Result<(), Reason> {
        let count = varint::to_usize(varint::read_whole(payload)?);
        self.actions.push_back(Action::Nodes(count));
        Ok(())
    }

    fn on_urls(&mut self, payload: &[u8]) -> Result<(), Reason> {
        let mut cursor = Cursor::new(payload);
        let mut urls = Vec::new();
        while !cursor.is_empty() {
            let url = Some(cursor.read_length_prefixed()?).filter(|url| valid_target(url));
            urls.push(String::from_utf8_lossy(url.ok_or(Reason::BadFrame)?).into_owned());
        }
        self.actions.push_back(Action::Urls(urls));
        Ok(())
    }

    fn on_token(&mut self, payload: &[u8]) -> Result<(), Reason> {
        let token = Some(payload).filter(|token| valid_target(token)).ok_or(Reason::BadFrame)?;
        self.actions.push_back(Action::Token(Token::new(token)));
        Ok(())
    }

    fn on_paused(&mut self, payload: &[u8]) -> Result<(), Reason> {
        self.actions.push_back(Action::Paused(parse_bool(payload)?));
        Ok(())
    }

    fn on_shortcut(&mut self, payload: &[u8]) -> Result<(), Reason> {
        let (instance, rest) = payload.split_first_chunk().ok_or(Reason::BadFrame)?;
        if parse_bool(rest)? {
            self.actions.push_back(Action::Shortcut(InstanceId(u64::from_be_bytes(*instance))));
        }
        Ok(())
    }

    /// Looks up the stream of a received frame. Returns `None` if the call has ended, and an error
    /// if the stream was never opened.
    fn find_stream(&mut self, id: StreamId) -> Result<Option<&mut Stream<T>>, Reason> {
        let calls = if self.is_local_stream(id) { self.local_calls } else { self.remote_calls };
        if id.0 >= calls.next_stream_id {
            return Err(Reason::ProtocolError);
        }
        Ok(self
            .streams
            .get_mut(id)
            .map(|stream| &mut **stream)
            .filter(|stream| !stream.is_response_declined))
    }

    /// Emits a stream event for a call, unless the local side has stopped receiving on that call.
    /// Removes the stream if it is finished.
    #[inline]
    fn deliver_event(&mut self, id: StreamId, event: StreamEvent) {
        if let Some(stream) = self.streams.get(id) {
            if stream.pending_reset.is_none() {
                self.actions.push_back(Action::Said { stream: id, tag: stream.tag, word: event });
            }
            if stream.is_done() {
                self.remove_stream(id);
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
const INTERIM_RESPONSES_MAX: usize = 1000;
