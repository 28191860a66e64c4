//! The RPC state machine: input dispatch, opening calls, timers and shutdown.

use super::frame::{Kind, Reader, URLS_MAX};
use super::heartbeat::Heartbeat;
use super::hello::{self, Settings};
use super::memory::Accounting;
use super::send::Sender;
use super::send_credit::credit_action;
use super::stream::{PendingEnd, ReceiveWindow, Stage, Stream};
use super::{Action, Identity, Input, Reset, Role, StreamEvent, header_block};
use crate::basics::id::StreamId;
use crate::basics::limits::Limits;
use crate::basics::machine::next_action;
use crate::basics::outbox::Outbox;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::stream_map::StreamMap;
use crate::basics::time::{Instant, Monotonic};
use crate::basics::varint;
use crate::protocols::head::RequestHead;
use crate::protocols::protection::AccessReport;
use crate::protocols::tcp::call::TransportProtocol;

/// The RPC state machine for one side of a tunnel.
///
/// `T` is the type of a call's *tag*: a value of your choice, such as an index into your own table
/// of calls, that is returned with each stream event. Use `()` if the stream ID is enough. The
/// [module documentation](crate::rpc) explains how to drive the machine.
#[derive(Debug)]
pub struct Machine<T> {
    pub(crate) limits: Arc<Limits>,
    pub(super) clock: Monotonic,
    pub(super) state: ConnectionState,
    pub(super) reader: Reader,
    pub(super) sender: Sender,
    pub(super) streams: StreamMap<Box<Stream<T>>>,
    pub(super) actions: VecDeque<Action<T>>,
    /// The settings that the peer announced in its HELLO frame.
    pub(super) peer_settings: Settings,
    pub(super) local_calls: CallCounters,
    pub(super) remote_calls: CallCounters,
    pub(super) heartbeat: Heartbeat,
    pub(super) local_drain: Drain,
    pub(super) is_peer_draining: bool,
    /// The content of the peer's last HEALTH frame, or `true` if it has sent none.
    pub(super) peer_healthy: bool,
    /// The content of the peer's last CONFIG frame, or `true` if it has sent none.
    pub(super) is_peer_config_valid: bool,
    /// The peer's last ACCESS frame, until it is taken.
    pub(super) access_report: Option<Box<AccessReport>>,
    /// The total bytes by which the open streams' receive windows exceed their initial size.
    pub(super) window_growth: usize,
    pub(crate) accounting: Accounting,
    /// When window auto-tuning last triggered an RTT measurement.
    pub(super) rtt_measured_at: Instant,
}

/// The state of the connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ConnectionState {
    /// Waiting for the peer's HELLO, which must arrive before `deadline`.
    AwaitingHello {
        deadline: Instant,
    },
    Open,
    Closed,
}

/// The counters for the calls that one side has opened.
#[derive(Clone, Copy, Debug)]
pub(super) struct CallCounters {
    /// The next stream ID that this side may use. The local side uses exactly this ID, and the peer
    /// may use any higher one too.
    pub(super) next_stream_id: u64,
    /// The number of active calls.
    pub(super) open: usize,
}

/// The progress of a drain that the local side started.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Drain {
    NotStarted,
    Requested,
    /// The peer has acknowledged the drain and opens no more calls.
    Acknowledged,
    Done,
}

impl<T: Copy> Machine<T> {
    /// Creates the state machine for an open WebSocket, and queues the HELLO frame.
    ///
    /// # Panics
    ///
    /// Panics if [`Limits::heartbeat`] is zero, or if [`Limits::window_bytes_max`] exceeds 2 GiB.
    pub fn new(now: Instant, role: Role, me: &Identity, limits: Arc<Limits>) -> Self {
        let local_settings = Settings::local(&limits);
        assert!(
            varint::to_u64(limits.window_bytes_max) <= hello::CREDIT_MAX,
            "window_bytes_max must not exceed 2^31"
        );
        assert!(!limits.heartbeat.is_zero(), "the heartbeat interval must not be zero");
        let mut sender = Sender::new(Arc::clone(&limits));
        sender.send_frame(Kind::Hello, StreamId(0), &hello::encode(me, &limits));
        let (local, remote) = match role {
            Role::Dialer => (1, 2),
            Role::Acceptor => (2, 1),
        };
        Self {
            clock: Monotonic::starting_at(now),
            state: ConnectionState::AwaitingHello { deadline: now + limits.handshake_timeout },
            reader: Reader::new(local_settings.max_header_block_bytes),
            sender,
            streams: StreamMap::default(),
            actions: VecDeque::new(),
            peer_settings: Settings::default(),
            local_calls: CallCounters { next_stream_id: local, open: 0 },
            remote_calls: CallCounters { next_stream_id: remote, open: 0 },
            heartbeat: Heartbeat {
                expires_at: now + limits.heartbeat.saturating_mul(2),
                next_ping: now,
                idle_heartbeats: 1,
                ..Heartbeat::default()
            },
            local_drain: Drain::NotStarted,
            is_peer_draining: false,
            peer_healthy: true,
            is_peer_config_valid: true,
            access_report: None,
            window_growth: 0,
            accounting: Accounting::Off,
            rtt_measured_at: now,
            limits,
        }
    }

    /// Returns the stream ID that the next locally opened call must use.
    pub fn next_stream(&self) -> StreamId {
        StreamId(self.local_calls.next_stream_id)
    }

    /// Returns the number of calls that the peer has opened, derived from its stream IDs.
    pub(crate) const fn calls_accepted(&self) -> u64 {
        self.remote_calls.next_stream_id.saturating_sub(1) / 2
    }

    /// Returns `true` if a call can be opened now: the peer's HELLO has arrived, the peer is not
    /// draining, and the limit on concurrent calls is not reached.
    pub fn may_open(&self) -> bool {
        self.state == ConnectionState::Open && !self.is_peer_draining && !self.is_busy()
    }

    /// Returns `true` if a new call must wait for the peer's HELLO or for another call to finish.
    pub fn is_busy(&self) -> bool {
        match self.state {
            ConnectionState::AwaitingHello { .. } => true,
            ConnectionState::Open => {
                !self.is_peer_draining && self.local_calls.open >= self.max_calls()
            }
            ConnectionState::Closed => false,
        }
    }

    /// Returns the maximum number of concurrent locally opened calls.
    pub(crate) fn max_calls(&self) -> usize {
        self.peer_settings.max_streams.min(self.limits.streams)
    }

    /// Returns this side's and the peer's limit on concurrent calls.
    pub(crate) fn stream_limits(&self) -> (usize, usize) {
        (self.limits.streams, self.peer_settings.max_streams)
    }

    /// Returns `true` if the peer has as many calls open as this side accepts.
    pub(crate) fn is_peer_at_stream_limit(&self) -> bool {
        self.remote_calls.open >= self.limits.streams
    }

    /// Returns `true` if the peer accepts upgrade requests that have a body.
    pub const fn takes_upgrade_body(&self) -> bool {
        self.peer_settings.accepts_upgrade_body
    }

    /// Returns the number of active calls opened by either side.
    pub fn calls(&self) -> usize {
        self.streams.len()
    }

    /// Returns the number of active locally opened calls.
    pub const fn opened(&self) -> usize {
        self.local_calls.open
    }

    /// Returns `true` if frames are ready to be sent as a WebSocket message.
    pub fn has_message(&self) -> bool {
        self.sender.has_message()
    }

    /// Returns the total size in bytes of the messages that are ready to be sent.
    pub fn pending(&self) -> usize {
        self.sender.pending_bytes()
    }

    /// Returns `true` if several streams have queued data.
    pub(crate) fn is_contended(&self) -> bool {
        self.sender.is_contended()
    }

    /// Removes and returns the frames that form the next binary WebSocket message. The result is
    /// empty if no frames are ready.
    pub fn take_message(&mut self) -> Outbox {
        self.sender.take_message()
    }

    /// Returns the next action like `poll`, but without freeing idle buffers.
    pub(crate) fn take_action(&mut self) -> Option<Action<T>> {
        self.actions.pop_front()
    }

    /// Removes a queued [`Action::Closed`] ahead of the other actions, and returns its reason.
    pub(crate) fn take_close_reason(&mut self) -> Option<Reason> {
        let Some(&Action::Closed(reason)) = self.actions.back() else { return None };
        self.actions.pop_back();
        Some(reason)
    }

    /// Assigns a new stream to a [group](super::stream::FairnessGroup), before any data is sent on
    /// it.
    pub(crate) fn set_stream_group(&mut self, id: StreamId, group: Arc<[u8]>) {
        if let Some(stream) = self.streams.get_mut(id) {
            debug_assert!(!stream.has_queued_data(), "the stream is queued in its previous group");
            stream.group = Some(group);
            if stream.outbound == Stage::Ended {
                self.grow_window_early(id);
            }
        }
    }

    /// Resets the heartbeat timeout because bytes of any kind arrived on the connection.
    pub(crate) fn record_activity(&mut self, now: Instant) {
        self.clock.advance(now);
        self.reset_heartbeat_timeout();
    }

    fn open(&mut self, id: StreamId, tag: T, head: &RequestHead, end: bool) {
        assert_eq!(id, self.next_stream(), "calls must be opened in stream ID order");
        let may_open = self.may_open();
        self.local_calls.next_stream_id += 2;
        let fits = head.fields.len() <= self.peer_settings.max_headers;
        let put = |out: &mut _| header_block::put_request(out, head);
        let refusal = if self.is_peer_draining || self.heartbeat.retired {
            Some(Reason::Draining)
        } else if !may_open {
            Some(Reason::StreamLimit)
        } else if fits
            && self.sender.send_header_block(
                Kind::Request,
                id,
                end,
                self.peer_settings.max_header_block_bytes,
                put,
            )
        {
            None
        } else {
            Some(Reason::HeadTooLarge)
        };
        if let Some(reason) = refusal {
            let event = StreamEvent::Reset(Reset { reason, started: false });
            self.actions.push_back(Action::Said { stream: id, tag: Some(tag), word: event });
            return;
        }
        self.local_calls.open += 1;
        let outbound = if end { Stage::Ended } else { Stage::Body };
        self.insert_stream(
            id,
            Some(tag),
            Stage::Head,
            outbound,
            TransportProtocol::from_request(head),
        );
        // On a link, the stream has no account until it gets its group.
        if end && !matches!(self.accounting, Accounting::Link(_)) {
            self.grow_window_early(id);
        }
    }

    /// Registers a new stream, and emits a `Credit` event with its initial send credit.
    pub(super) fn insert_stream(
        &mut self,
        id: StreamId,
        tag: Option<T>,
        inbound: Stage,
        outbound: Stage,
        transport: Option<TransportProtocol>,
    ) {
        let mut stream = Box::new(Stream {
            tag,
            group: None,
            inbound,
            outbound,
            receive_window: ReceiveWindow::new(self.limits.window_bytes),
            receive_growth: None,
            send_growth: None,
            bytes_submitted: 0,
            send_credit: 0,
            withheld_credit: varint::to_u64(self.peer_settings.initial_window),
            send_queue: Outbox::new(),
            pending_end: PendingEnd::None,
            request_message_index: self.sender.current_message_index(),
            interim_responses: 0,
            pending_reset: None,
            transport,
            is_response_declined: false,
        });
        if let Some(credit) =
            credit_action(self.clock.now(), id, &mut stream, &self.limits, &self.accounting)
        {
            self.actions.push_back(credit);
        }
        self.streams.insert(id, stream);
        self.heartbeat.idle_heartbeats = 0;
    }

    /// Emits a `Credit` event for a stream's newly available send credit, unless the local side has
    /// finished sending.
    pub(super) fn emit_send_credit(&mut self, id: StreamId) {
        if let Some(stream) = self.streams.get_mut(id) {
            self.actions.extend(credit_action(
                self.clock.now(),
                id,
                stream,
                &self.limits,
                &self.accounting,
            ));
        }
    }

    /// Sets the connection's write capacity, and frames queued data round-robin until it is used
    /// up.
    pub(crate) fn set_write_capacity(&mut self, capacity: usize) {
        self.sender.set_write_capacity(capacity);
        while let Some(id) = self.sender.next_ready_stream() {
            let stream = self.streams.get_mut(id).expect("removed streams leave the send queue");
            self.sender.send_chunk(id, stream);
            if let Some(reset) = stream.pending_reset
                && !stream.has_queued_data()
                && !stream.has_ended_both_ways()
            {
                self.send_reset(id, reset);
                self.remove_stream(id);
            } else {
                self.emit_send_credit(id);
                self.remove_stream_if_done(id);
            }
        }
    }

    /// Returns `true` if the local side has sent DRAIN.
    pub(crate) fn is_draining(&self) -> bool {
        self.local_drain != Drain::NotStarted
    }

    /// Returns whether the local side has sent DRAIN, and the peer has not acknowledged it yet.
    pub(crate) fn awaits_drain_ack(&self) -> bool {
        self.local_drain == Drain::Requested
    }

    pub(super) fn drain(&mut self) {
        if self.local_drain == Drain::NotStarted {
            self.local_drain = Drain::Requested;
            self.sender.send_frame(Kind::Drain, StreamId(0), &[]);
        }
    }

    fn send_cluster_size(&mut self, count: usize) {
        let mut payload = BytesMut::new();
        varint::put(&mut payload, varint::to_u64(count));
        self.sender.send_frame(Kind::ClusterSize, StreamId(0), &payload);
    }

    fn send_urls(&mut self, urls: &[String]) {
        let mut payload = BytesMut::new();
        for url in urls {
            if payload.len() + varint::SIZE_MAX + url.len() <= URLS_MAX {
                varint::put_length_prefixed(&mut payload, url.as_bytes());
            }
        }
        self.sender.send_frame(Kind::Urls, StreamId(0), &payload);
    }

    /// Removes a stream if both directions have ended and no data is queued.
    pub(super) fn remove_stream_if_done(&mut self, id: StreamId) {
        if self.streams.get(id).is_some_and(|stream| stream.is_done()) {
            self.remove_stream(id);
        }
    }

    /// Removes a stream, makes the bytes by which its receive window grew available to other
    /// streams, and checks whether a drain is done.
    pub(super) fn remove_stream(&mut self, id: StreamId) {
        let Some(stream) = self.streams.remove(id) else { return };
        if stream.is_tcp_or_upgraded() && stream.is_done() {
            // An outstanding ping precedes the last bytes.
            self.heartbeat.pongs_until_delivered = 1 + u8::from(self.awaits_pong());
        }
        self.sender.remove_stream(id, &stream);
        self.window_growth -= stream.receive_window.size() - self.limits.window_bytes;
        if self.is_local_stream(id) {
            self.local_calls.open -= 1;
        } else {
            self.remote_calls.open -= 1;
        }
        self.check_drained();
    }

    pub(super) fn check_drained(&mut self) {
        if self.local_drain == Drain::Acknowledged && self.remote_calls.open == 0 {
            self.local_drain = Drain::Done;
            self.actions.push_back(Action::Drained);
        }
    }

    /// Closes the tunnel: resets every call, then emits `Closed`. Unsent frames are discarded, so a
    /// request reported as not started is guaranteed never to reach the peer.
    pub(super) fn close(&mut self, reason: Reason) {
        self.state = ConnectionState::Closed;
        for (id, stream) in self.streams.take_all() {
            if !stream.is_detached() {
                let started = !self.is_local_stream(id)
                    || self.sender.was_message_taken(stream.request_message_index);
                let event = StreamEvent::Reset(Reset { reason, started });
                self.actions.push_back(Action::Said { stream: id, tag: stream.tag, word: event });
            }
        }
        self.local_calls.open = 0;
        self.remote_calls.open = 0;
        self.sender.clear();
        self.reader.shrink();
        self.actions.push_back(Action::Closed(reason));
    }

    /// Announces whether the local side's service is healthy. Older peers skip this frame.
    pub fn send_health(&mut self, healthy: bool) {
        if self.state != ConnectionState::Closed {
            self.sender.send_frame(Kind::Health, StreamId(0), &[u8::from(healthy)]);
        }
    }

    /// Returns `false` while the peer reports that its service is unhealthy.
    pub const fn is_peer_healthy(&self) -> bool {
        self.peer_healthy
    }

    /// Announces whether the local side's configuration file is valid. Older peers skip this frame.
    pub(crate) fn send_config_state(&mut self, is_valid: bool) {
        if self.state != ConnectionState::Closed {
            self.sender.send_frame(Kind::Config, StreamId(0), &[u8::from(is_valid)]);
        }
    }

    /// Returns `false` while the peer reports that it has rejected its configuration file.
    #[doc(hidden)]
    pub const fn is_peer_config_valid(&self) -> bool {
        self.is_peer_config_valid
    }

    /// Reports who can reach the endpoint. Older peers skip this frame.
    #[doc(hidden)]
    pub fn send_access(&mut self, report: &AccessReport) {
        if self.state != ConnectionState::Closed {
            self.sender.send_frame(Kind::Access, StreamId(0), &report.encode());
        }
    }

    /// Returns the peer's latest access report, once.
    #[doc(hidden)]
    pub const fn take_access(&mut self) -> Option<Box<AccessReport>> {
        self.access_report.take()
    }

    pub(super) fn is_local_stream(&self, id: StreamId) -> bool {
        id.0 % 2 == self.local_calls.next_stream_id % 2
    }
}

impl<T: Copy> crate::Machine for Machine<T> {
    type Input = Input<T>;
    type Action = Action<T>;

    fn handle(&mut self, now: Instant, input: Input<T>) {
        self.clock.advance(now);
        if self.state == ConnectionState::Closed {
            return;
        }
        match input {
            Input::Received(bytes) => self.receive(bytes),
            Input::MessageEnd => self.on_message_end(),
            Input::Open { stream, tag, head, end } => self.open(stream, tag, &head, end),
            Input::Tag { stream, tag } => {
                if let Some(stream) = self.streams.get_mut(stream) {
                    stream.tag = Some(tag);
                }
            }
            Input::Say { stream, word: event } => self.send_event(stream, event),
            Input::Room(capacity) => self.set_write_capacity(capacity),
            Input::Drain => self.drain(),
            Input::Ping
                if self.state == ConnectionState::Open && self.heartbeat.ping_sent_at.is_none() =>
            {
                self.ping();
            }
            Input::Ping => {}
            Input::Nodes(count) => self.send_cluster_size(count),
            Input::Urls(urls) => self.send_urls(&urls),
            Input::Token(token) => {
                self.sender.send_frame(Kind::Token, StreamId(0), token.as_bytes());
            }
            Input::Paused(paused) => {
                self.sender.send_frame(Kind::Paused, StreamId(0), &[u8::from(paused)]);
            }
            Input::Shortcut(entry_node) => {
                let payload = [&entry_node.0.to_be_bytes()[..], &[1]].concat();
                self.sender.send_frame(Kind::Shortcut, StreamId(0), &payload);
            }
            Input::Lost(reason) => self.close(reason),
        }
    }

    fn tick(&mut self, now: Instant) {
        let now = self.clock.advance(now);
        match self.state {
            ConnectionState::AwaitingHello { deadline } if now >= deadline => {
                self.close(Reason::HeartbeatTimeout);
            }
            ConnectionState::Open if self.has_timed_out(now) => {
                self.close(Reason::HeartbeatTimeout);
            }
            ConnectionState::Open if now >= self.heartbeat.expires_at => {
                // This process was suspended, and the peer's bytes may be waiting in the socket.
                // Extend the deadline once.
                self.heartbeat.extended_after_suspend = true;
                self.heartbeat.expires_at = now + self.limits.heartbeat;
                self.send_heartbeat();
            }
            ConnectionState::Open if now >= self.heartbeat.next_ping => self.send_heartbeat(),
            ConnectionState::AwaitingHello { .. }
            | ConnectionState::Open
            | ConnectionState::Closed => {}
        }
    }

    fn poll(&mut self) -> Option<Action<T>> {
        let idle = self.is_idle();
        if idle {
            self.sender.shrink();
        }
        next_action(&mut self.actions, idle)
    }

    fn deadline(&self) -> Option<Instant> {
        match self.state {
            ConnectionState::AwaitingHello { deadline } => Some(deadline),
            ConnectionState::Open => Some(self.heartbeat.next_ping.min(self.heartbeat.expires_at)),
            ConnectionState::Closed => None,
        }
    }
}
