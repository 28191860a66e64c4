//! Outbound links, on which a worker forwards calls to another node. `spec/link.md` specifies the
//! handshake.

use super::silence::{SilenceDetector, Step};
use super::streams::{Streams, refusal_reset};
use crate::basics::id::InstanceId;
use crate::basics::machine::{Machine as _, next_action};
use crate::basics::memory::{Buffer, BufferOwner};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::seed::Seed;
use crate::basics::time::{Instant, Monotonic};
use crate::interface::host::{Event, Fault};
use crate::interface::log_event::DisconnectReason;
use crate::node::connections::admit::EntryChecks;
use crate::node::connections::connection::{Action, Connection, Role, ShutdownStep};
use crate::node::connections::shortcuts;
use crate::node::message::CallId;
use crate::node::model::config::NodeConfig;
use crate::node::model::snapshot::Snapshot;
use crate::protocols::head::{Fields, ResponseHead};
use crate::protocols::rpc::{self, Reset, StreamEvent};
use crate::protocols::tunnel::node::LINK_PATH;
use crate::protocols::tunnel::stage::{DialProgress, Stage};
use crate::protocols::tunnel::{self, ClientHandshake, HandshakeEvent, node};
use crate::routing::RouteKey;
use crate::routing::{HEADER, Target};

/// A link from this worker to another node.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub(in crate::node) struct OutboundLink {
    instance: InstanceId,
    host: String,
    stage: Stage<DialProgress, CallId>,
    /// The deadline for connecting and then for receiving the peer's hello, or `None` once the link
    /// is up.
    open_deadline: Option<Instant>,
    dialed_at: Instant,
    streams: Streams,
    silence: SilenceDetector,
    /// The number of concurrent calls that the link can carry. It is an estimate until the peer's
    /// hello arrives.
    call_capacity: usize,
    /// Whether the link was opened because the others to the node were full. It closes when idle.
    is_overflow: bool,
    actions: VecDeque<Action>,
    clock: Monotonic,
    seed: Seed,
    /// Whether either side is closing the link on purpose.
    is_closing_gracefully: bool,
    /// The error that broke the link, if any.
    error: Option<DisconnectReason>,
    /// Whether `LinkDown` has been reported to the worker.
    has_reported_down: bool,
    /// Whether this node applies the cluster's managed rules to the calls that it forwards.
    pub(in crate::node) enforces_objects: bool,
    /// The tenants, which determine the groups of calls.
    pub(in crate::node) snapshot: Arc<Snapshot>,
    config: Arc<NodeConfig>,
}

impl OutboundLink {
    /// Creates a link to the node with the ID `instance`, which is being dialed at `addr`.
    pub(in crate::node) fn new(
        now: Instant,
        instance: InstanceId,
        addr: SocketAddr,
        seed: Seed,
        config: Arc<NodeConfig>,
        snapshot: Arc<Snapshot>,
    ) -> Self {
        Self {
            instance,
            host: format!("{addr}"),
            stage: Stage::Opening(DialProgress::Connecting(now)),
            open_deadline: Some(now + config.limits.link_timeout),
            dialed_at: now,
            streams: Streams::default(),
            silence: SilenceDetector::default(),
            call_capacity: config.limits.streams.min(super::LINK_STREAMS_MAX),
            is_overflow: false,
            actions: VecDeque::new(),
            clock: Monotonic::starting_at(now),
            seed,
            is_closing_gracefully: false,
            error: None,
            has_reported_down: false,
            enforces_objects: false,
            snapshot,
            config,
        }
    }

    /// Makes this an extra link beside `full`, a link to the same node that has no room.
    pub(in crate::node) fn mark_overflow(&mut self, full: &Self) {
        self.call_capacity = full.call_capacity.max(1);
        self.is_overflow = true;
    }

    /// Gives a link that is still opening time for several retransmissions, because some of its
    /// calls are not retried again.
    pub(in crate::node) fn mark_retry(&mut self) {
        let timeout = self.config.limits.link_timeout.saturating_mul(RETRY_TIMEOUTS);
        self.open_deadline = self.open_deadline.map(|due| due.max(self.dialed_at + timeout));
    }

    /// Returns the instance ID of the peer.
    pub(in crate::node) const fn instance_id(&self) -> InstanceId {
        self.instance
    }

    /// Returns whether the link can carry calls now.
    pub(in crate::node) const fn is_up(&self) -> bool {
        self.stage.is_open() && self.open_deadline.is_none() && !self.has_reported_down
    }

    /// Returns whether a new call needs another link. A link that is closing or draining is not
    /// full: it resets the call, which is then routed again.
    pub(in crate::node) fn is_full(&self) -> bool {
        if self.is_opening() {
            self.streams.queued_count() >= self.call_capacity
        } else {
            matches!(&self.stage, Stage::Open(tunnel) if tunnel.is_busy())
        }
    }

    /// Returns whether the other node has stopped responding on this link.
    pub(in crate::node) const fn is_silent(&self) -> bool {
        self.silence.is_silent()
    }

    /// Tests whether the other node responds, because another link to it has failed or gone silent.
    pub(in crate::node) fn probe_urgently(&mut self, now: Instant) {
        let now = self.clock.advance(now);
        self.detect_silence(now, |silence| silence.probe_urgently(now));
    }

    /// Passes an input to the detector of a link that is up, and performs the resulting step.
    #[inline]
    fn detect_silence(
        &mut self,
        now: Instant,
        input: impl FnOnce(&mut SilenceDetector) -> Option<Step>,
    ) {
        if !self.is_up() {
            return;
        }
        match input(&mut self.silence) {
            Some(Step::Ping) => self.stage.handle_rpc_input(now, rpc::Input::Ping),
            Some(Step::ReportSilent | Step::ReportResponsive) => {
                self.actions.push_back(Action::LinkSilenceChanged(self.instance));
            }
            None => {}
        }
    }

    /// Returns whether a call is in flight on this link, or is waiting for it to open.
    pub(in crate::node) fn has_call(&mut self, call: CallId) -> bool {
        self.streams.contains(call)
    }

    const fn is_opening(&self) -> bool {
        self.open_deadline.is_some()
    }

    /// Handles a stream event from a caller. Requests are queued while the link is opening.
    pub(in crate::node) fn on_caller_event(
        &mut self,
        now: Instant,
        call: CallId,
        event: StreamEvent,
    ) {
        let now = self.clock.advance(now);
        let event = match self.open_deadline {
            Some(due) => self.streams.enqueue(call, event, due, self.call_capacity),
            None => Some(event),
        };
        let Some(event) = event else { return };
        if let Stage::Open(tunnel) = &self.stage {
            if let Some(input) = self.streams.on_caller_event(call, event, tunnel) {
                self.send(now, input);
            }
        } else if matches!(event, StreamEvent::Request { .. }) {
            let reason = if self.is_opening() { Reason::StreamLimit } else { Reason::UpstreamLost };
            self.reset_unstarted(call, reason);
        }
    }

    /// Passes an input to the tunnel, and assigns a new stream to the group of its tenant.
    fn send(&mut self, now: Instant, input: rpc::Input<CallId>) {
        let opened = if let rpc::Input::Open { stream, head, .. } = &input {
            head.fields.get(HEADER).map(|key| (*stream, self.fairness_group(key)))
        } else {
            None
        };
        let is_datagram = matches!(input, rpc::Input::Say { stream, word: StreamEvent::Data { .. } }
            if self.streams.is_udp(stream));
        if matches!(input, rpc::Input::Open { .. }) || is_datagram {
            // Endpoints share the link, so any of them may have another route.
            self.detect_silence(now, |silence| silence.on_call(now, || true));
        }
        self.stage.handle_rpc_input(now, input);
        if let (Some((stream, endpoint)), Stage::Open(tunnel)) = (opened, &mut self.stage) {
            tunnel.set_stream_group(stream, endpoint);
        }
    }

    /// Returns the group of the calls with this encoded routing key.
    fn fairness_group(&self, key: &[u8]) -> Arc<[u8]> {
        let registry = &self.snapshot.registry;
        if registry.tenants.is_empty() && !key.starts_with(b"~") {
            return key.into();
        }
        match str::from_utf8(key).ok().and_then(|text| text.parse::<RouteKey>().ok()) {
            Some(key) => registry.sharing_party(&key.id).as_bytes().into(),
            None => key.into(),
        }
    }

    /// Closes the link on purpose, because it is no longer needed.
    pub(in crate::node) fn close(&mut self, now: Instant, reason: Reason) {
        let now = self.clock.advance(now);
        self.is_closing_gracefully = true;
        match self.stage {
            Stage::Open(_) => self.stage.close(now, reason),
            Stage::Opening(_) => self.fail(reason),
            Stage::Closed => {}
        }
    }

    fn start_handshake(&mut self, now: Instant) {
        let Stage::Opening(DialProgress::Connecting(since)) = self.stage else { return };
        // Connecting took one round trip. Scale the handshake timeout by that time, so that a node
        // on a high-latency link is not mistaken for a dead one.
        let trips = now.since(since).saturating_mul(OPEN_ROUND_TRIPS);
        self.open_deadline = self.open_deadline.max(Some(since + trips));
        let mut more = Fields::with_capacity(1, 32);
        node::push_instance_id(&mut more, self.config.instance_id);
        shortcuts::announce_support(&self.config, &mut more);
        EntryChecks { has_objects: self.enforces_objects, is_strict: true, is_outdated: false }
            .write_headers(&mut more);
        let limits = Arc::clone(&self.config.limits);
        let mut rng = self.seed.fork("key").into_rng();
        let handshake = ClientHandshake::new(now, &mut rng, &self.host, LINK_PATH, &more, limits);
        self.stage = Stage::Opening(DialProgress::Upgrading(Box::new(handshake.for_node_link())));
    }

    /// Processes the next action of the handshake or tunnel. Returns whether there was one.
    fn pump(&mut self) -> bool {
        let now = self.clock.now();
        match &mut self.stage {
            Stage::Opening(DialProgress::Connecting(_)) | Stage::Closed => false,
            Stage::Opening(DialProgress::Upgrading(handshake)) => {
                let Some(event) = handshake.poll(now) else { return false };
                match event {
                    HandshakeEvent::Agreed(head) => self.on_handshake_accepted(now, &head),
                    // The other node refused the link. Keep the reason if that node is overloaded
                    // or draining. Report any other reason as a lost upstream, because the service
                    // is not at fault.
                    HandshakeEvent::Refused(refusal) => {
                        let code = refusal.error_code();
                        let mut known = [Reason::Overloaded, Reason::Draining].into_iter();
                        let reason = known
                            .find(|reason| reason.codes().code == code)
                            .unwrap_or(Reason::UpstreamLost);
                        self.close_with_error(DisconnectReason::Status(refusal.status), reason);
                    }
                    HandshakeEvent::Failed(reason) => {
                        self.close_with_error(
                            DisconnectReason::Reason(reason),
                            Reason::UpstreamLost,
                        );
                    }
                    HandshakeEvent::Finish => self.actions.push_back(Action::SendFin),
                }
                true
            }
            Stage::Open(tunnel) => {
                match tunnel.poll() {
                    Some(tunnel::Action::Rpc(action)) => self.handle_rpc(now, action),
                    Some(tunnel::Action::Finish) => self.actions.push_back(Action::SendFin),
                    Some(tunnel::Action::Closed(reason)) => {
                        self.close_with_error(DisconnectReason::Reason(reason), reason);
                    }
                    None => {
                        return self.start_queued_call(now)
                            || self.close_if_unused(now)
                            || self.report_down();
                    }
                }
                true
            }
        }
    }

    /// Starts one of the calls that waited for the link to open. If the peer allows fewer streams
    /// than expected, returns the call to the worker for another link. Returns whether a call left
    /// the queue.
    fn start_queued_call(&mut self, now: Instant) -> bool {
        let Stage::Open(tunnel) = &self.stage else { return false };
        if let Some(inputs) = self.streams.start_next(tunnel) {
            inputs.for_each(|input| self.send(now, input));
            return true;
        }
        if self.is_opening() {
            return false;
        }
        let Some((call, events)) = self.streams.pop_queued() else { return false };
        if self.call_capacity == 0 {
            // The peer accepts no calls, so another link would not help.
            self.reset_unstarted(call, Reason::StreamLimit);
        } else {
            let target = Target::Node(self.instance);
            self.actions.extend(events.map(|event| Action::ToCallee(target, call, event)));
        }
        true
    }

    /// Closes an extra link that has had no call since the last heartbeat. Returns whether it did
    /// so now.
    fn close_if_unused(&mut self, now: Instant) -> bool {
        let unused = self.is_overflow
            && self.is_up()
            && matches!(&self.stage, Stage::Open(tunnel) if tunnel.is_open() && tunnel.rpc().is_idle());
        if unused {
            self.close(now, Reason::Closed);
        }
        unused
    }

    /// Opens the tunnel after the peer has accepted the handshake. Checks the peer's instance ID
    /// first, because addresses are reassigned and a restarted node has a new ID.
    fn on_handshake_accepted(&mut self, now: Instant, head: &ResponseHead) {
        if node::read_instance_id(&head.fields) != Some(self.instance) {
            return self
                .close_with_error(DisconnectReason::Reason(Reason::NotMine), Reason::NotMine);
        }
        let Some(DialProgress::Upgrading(handshake)) = self.stage.take_handshake() else { return };
        let me = self.config.identity();
        let limits = super::link_limits(&self.config.limits);
        let mut tunnel = handshake.into_tunnel(now, &me, &self.seed, limits);
        tunnel.set_accounting(rpc::Accounting::Link(self.config.memory.clone()));
        self.stage = Stage::Open(Box::new(tunnel));
    }

    fn handle_rpc(&mut self, now: Instant, action: rpc::Action<CallId>) {
        match action {
            rpc::Action::Ready(_) => {
                self.open_deadline = None;
                if let Stage::Open(tunnel) = &self.stage {
                    self.call_capacity = tunnel.rpc().max_calls();
                }
                self.actions.push_back(Action::LinkUp(self.instance));
            }
            rpc::Action::PeerDrains => {
                self.is_closing_gracefully = true;
                self.actions.push_back(Action::LinkDraining(self.instance));
            }
            // Decline calls that the other node starts. This link carries only outgoing calls, so
            // that node must open its own link.
            rpc::Action::Opened { stream, .. } => {
                self.stage.handle_rpc_input(now, refusal_reset(stream));
            }
            rpc::Action::Said { stream, tag: Some(call), word: event } => {
                self.streams.on_callee_event(stream, &event);
                self.actions.push_back(Action::ToCaller(call, event));
            }
            rpc::Action::RoundTrip(rtt) => {
                self.detect_silence(now, |silence| silence.on_round_trip(now, rtt));
            }
            rpc::Action::Said { tag: None, .. }
            | rpc::Action::Drained
            | rpc::Action::Nodes(_)
            | rpc::Action::Urls(_)
            | rpc::Action::Token(_)
            | rpc::Action::Paused(_)
            | rpc::Action::Shortcut(..)
            | rpc::Action::Closed(_) => {}
        }
    }

    /// Resets a call as not started, so that the caller can safely retry it.
    fn reset_unstarted(&mut self, call: CallId, reason: Reason) {
        let reset = Reset { reason, started: false };
        // Insert the reset before a pending `Closed`, which must remain the last action.
        let closed = self.actions.pop_back_if(|last| matches!(last, Action::Closed));
        self.actions.push_back(Action::ToCaller(call, StreamEvent::Reset(reset)));
        self.actions.extend(closed);
    }

    /// Reports `LinkDown` to the worker as soon as the link starts closing. Returns whether it did
    /// so now.
    fn report_down(&mut self) -> bool {
        let (ending, reason) = match &self.stage {
            Stage::Open(tunnel) => (!tunnel.is_open(), tunnel.ending()),
            Stage::Opening(_) => (false, None),
            Stage::Closed => (true, None),
        };
        if !ending || self.has_reported_down {
            return false;
        }
        self.has_reported_down = true;
        self.silence = SilenceDetector::default();
        let why = self.error.or(reason.map(DisconnectReason::Reason));
        let why = why.unwrap_or(DisconnectReason::Reason(Reason::ConnectionLost));
        self.actions.push_back(Action::LinkDown(
            self.instance,
            Some(why).filter(|_| !self.is_closing_gracefully),
        ));
        true
    }

    /// Closes the link because of an error.
    fn close_with_error(&mut self, why: DisconnectReason, reason: Reason) {
        self.error.get_or_insert(why);
        self.fail(reason);
    }

    /// Closes the link, and resets the queued calls as not started.
    fn fail(&mut self, reason: Reason) {
        self.stage = Stage::Closed;
        self.open_deadline = None;
        self.streams.clear();
        self.streams.take_queued().for_each(|call| self.reset_unstarted(call, reason));
        self.report_down();
        self.actions.push_back(Action::Closed);
    }
}

impl Connection for OutboundLink {
    delegate_to_stage!();

    fn on_socket_event(&mut self, now: Instant, event: Event) {
        let now = self.clock.advance(now);
        if let Event::Lost(fault) = event {
            self.error = Some(DisconnectReason::Fault(fault));
            if matches!(self.stage, Stage::Opening(_)) {
                return self.fail(Reason::UpstreamLost);
            }
        } else if let Event::Received(_) = event {
            self.silence.on_received(now);
        }
        self.stage.on_socket_event(now, event);
    }

    fn on_connected(&mut self, now: Instant) {
        let now = self.clock.advance(now);
        self.start_handshake(now);
    }

    fn tick(&mut self, now: Instant) {
        let now = self.clock.advance(now);
        if self.open_deadline.is_some_and(|due| due <= now) {
            let why = if let Stage::Opening(DialProgress::Connecting(_)) = self.stage {
                DisconnectReason::Fault(Fault::TimedOut)
            } else {
                DisconnectReason::Reason(Reason::NodeTimeout)
            };
            return self.close_with_error(why, Reason::UpstreamLost);
        }
        self.stage.tick(now);
        self.detect_silence(now, |silence| silence.tick(now));
    }

    fn poll(&mut self) -> Option<Action> {
        while self.actions.is_empty() && self.pump() {}
        let idle = matches!(&self.stage, Stage::Open(tunnel) if tunnel.rpc().is_idle());
        if idle {
            self.streams.shrink_open();
        }
        next_action(&mut self.actions, idle)
    }

    fn deadline(&self) -> Option<Instant> {
        // Queued calls need no deadline of their own, because they wait only for the link to open.
        let own = self.silence.earliest_deadline(self.open_deadline);
        own.into_iter().chain(self.stage.deadline()).min()
    }

    fn list_buffers(&self, buffers: &mut Vec<Buffer>) {
        self.stage.list_buffers(buffers);
    }

    fn shed_buffer(&mut self, now: Instant, owner: BufferOwner) {
        if let BufferOwner::Stream(stream) = owner {
            self.stage.shed_stream(self.clock.advance(now), stream);
        }
    }

    fn role(&self) -> Role {
        Role::OutboundLink
    }

    fn drain(&mut self, now: Instant, step: ShutdownStep) {
        if step == ShutdownStep::CloseTunnels {
            self.close(now, Reason::Draining);
        }
    }
}

/// The timeout of the first retry, in multiples of `link_timeout`. TCP retransmits a SYN after 1 s
/// and after 3 s.
const RETRY_TIMEOUTS: u32 = 4;
/// The number of round trips that a link may take to open, if that is longer than `link_timeout`.
/// It allows one each for TCP, the key exchange and the hello, three for a TCP retransmission
/// timeout (RFC 6298, section 2.2), and one spare.
const OPEN_ROUND_TRIPS: u32 = 7;
