//! One connection to the server: dialing, the WebSocket handshake, and the resulting tunnel.

use super::UplinkEvent;
use super::handshake::Handshaker;
use crate::agent::calls::CallId;
use crate::agent::drain_timeout::DrainTimeout;
use crate::agent::io::{Connection, Io, next_deadline};
use crate::agent::liveness::Liveness;
use crate::agent::options::TcpOptions;
use crate::agent::tunnels::RegistrationId;
use crate::basics::id::{ConnId, InstanceId, StreamId};
use crate::basics::machine::Machine as _;
use crate::basics::memory::Account;
use crate::basics::outbox::Outbox;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::interface::host::{Action, Event, Fault};
use crate::interface::log_event::DisconnectReason;
use crate::protocols::head::Fields;
use crate::protocols::tcp::tunnel_limits;
use crate::protocols::tunnel::outage_grace::OutageGrace;
use crate::protocols::tunnel::stage::{DialProgress, Stage};
use crate::protocols::tunnel::{HandshakeEvent, node};
use crate::protocols::{rpc, tunnel};

/// A connection to the server that is, or will become, one of a listener's tunnels.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub(in crate::agent) struct Uplink {
    /// The registration for which the connection was dialed.
    pub(super) registration: RegistrationId,
    /// The deadline for connecting, for the handshake and first ping, or for draining a tunnel that
    /// has been replaced.
    pub(super) deadline: Option<Instant>,
    stage: Stage<DialProgress, CallId>,
    /// Whether TCP has connected, so that the attempt now waits for TLS or a proxy.
    is_negotiating: bool,
    /// The instance ID of the connected node, if the node sent one.
    pub(in crate::agent) node_instance: Option<InstanceId>,
    /// The time until which the tunnel counts as busy with large bodies, or `None` if it never was.
    pub(in crate::agent) busy_until: Option<Instant>,
    /// The generation of the token that was presented in the handshake.
    token_generation: usize,
    /// Whether the connection registers a TCP endpoint.
    tcp: bool,
    /// The memory account of the endpoint that the connection registers.
    account: Account,
    /// The name of the connected node.
    pub(super) node_name: String,
    /// Whether the tunnel has finished draining at the agent's request. It is then closed once its
    /// last frames are queued.
    drained: bool,
    liveness: Liveness,
    outage_grace: OutageGrace,
    /// Whether the listener is being removed, or the agent is shutting down.
    pub(in crate::agent) stopping: bool,
    drain_timeout: DrainTimeout,
    /// The cluster size that the node last reported.
    pub(in crate::agent) cluster_size: usize,
    /// If the tunnel must be replaced although it works, the number of calls that it had accepted
    /// by then.
    calls_at_replacement_request: Option<u64>,
}

/// The result of polling a connection. After the last three, the connection must be removed.
pub(super) enum Progress {
    Event(UplinkEvent),
    /// The tunnel has outlived a heartbeat timeout. Every further poll repeats this.
    Retired,
    Refused(UplinkEvent),
    HandshakeFailed(Reason),
    Closed(Reason),
}

impl Uplink {
    pub(super) fn new(now: Instant, at: RegistrationId, deadline: Instant) -> Self {
        Self {
            registration: at,
            deadline: Some(deadline),
            stage: Stage::Opening(DialProgress::Connecting(now)),
            is_negotiating: false,
            node_instance: None,
            busy_until: None,
            token_generation: 0,
            tcp: false,
            account: Account::default(),
            node_name: String::new(),
            drained: false,
            liveness: Liveness::default(),
            outage_grace: OutageGrace::default(),
            stopping: false,
            drain_timeout: DrainTimeout::default(),
            cluster_size: 1,
            calls_at_replacement_request: None,
        }
    }

    pub(super) const fn on_negotiating(&mut self) {
        self.is_negotiating = true;
    }

    pub(super) fn start_handshake(
        &mut self,
        io: &mut Io,
        handshaker: &Handshaker,
        endpoint: &str,
        tcp: Option<TcpOptions>,
        more: Fields,
    ) {
        let handshake = handshaker.start(io, self.registration.listener, endpoint, tcp, more);
        self.tcp = tcp.is_some();
        self.account = Account::for_party(endpoint.as_bytes());
        self.deadline = Some(io.now() + io.limits.handshake_timeout);
        self.token_generation = handshaker.token_generation;
        self.stage = Stage::Opening(DialProgress::Upgrading(Box::new(handshake)));
    }

    pub(super) fn open_tunnel(&mut self, io: &Io, handshaker: &mut Handshaker) {
        let Some(DialProgress::Upgrading(handshake)) = self.stage.take_handshake() else {
            return debug_assert!(false, "{:?} has no handshake to complete", self.registration);
        };
        let limits =
            if self.tcp { Arc::new(tunnel_limits(&io.limits)) } else { Arc::clone(&io.limits) };
        let mut tunnel = handshaker.finish(io.now(), *handshake, limits);
        tunnel.set_accounting(rpc::Accounting::Tunnel(io.memory.clone(), self.account));
        self.stage = Stage::Open(Box::new(tunnel));
    }

    #[inline]
    pub(super) fn poll(&mut self, io: &mut Io, conn: ConnId, is_paused: bool) -> Option<Progress> {
        let Stage::Open(tunnel) = &mut self.stage else { return self.poll_handshake(io, conn) };
        let event = loop {
            match tunnel.poll() {
                // Close a drained tunnel only after the last RPC frames have become WebSocket
                // messages, because closing discards any that have not.
                None if self.drained => {
                    self.drained = false;
                    tunnel.handle(io.now(), tunnel::Input::Close(Reason::Closed));
                    io.mark_dirty(conn);
                }
                None if tunnel.rpc().is_retired() => {
                    self.deadline = None;
                    return Some(Progress::Retired);
                }
                None => match tunnel.take_access() {
                    Some(report) => break UplinkEvent::AccessReported(report),
                    None => break UplinkEvent::Liveness(self.liveness.poll()?),
                },
                Some(tunnel::Action::Rpc(rpc::Action::RoundTrip(rtt))) => {
                    self.outage_grace.on_round_trip(io.now(), rtt);
                    self.drain_timeout.on_pong();
                    break UplinkEvent::Rpc(rpc::Action::RoundTrip(rtt));
                }
                Some(tunnel::Action::Rpc(rpc::Action::Nodes(nodes))) => {
                    self.cluster_size = nodes;
                    if !tunnel.rpc().is_retired() {
                        break UplinkEvent::Rpc(rpc::Action::Nodes(nodes));
                    }
                }
                Some(tunnel::Action::Rpc(rpc::Action::Ready(peer))) => {
                    self.node_name = peer.id;
                    if is_paused {
                        tunnel.handle(io.now(), tunnel::Input::Rpc(rpc::Input::Paused(true)));
                        io.mark_dirty(conn);
                    }
                }
                Some(tunnel::Action::Rpc(rpc::Action::Drained)) => self.drained = true,
                Some(tunnel::Action::Rpc(rpc::Action::PeerDrains)) => {
                    break UplinkEvent::ReplacementNeeded;
                }
                Some(tunnel::Action::Rpc(action)) => break UplinkEvent::Rpc(action),
                Some(tunnel::Action::Finish) => io.push_action(Action::Finish(conn)),
                Some(tunnel::Action::Closed(reason)) => return Some(Progress::Closed(reason)),
            }
        };
        Some(Progress::Event(event))
    }

    fn poll_handshake(&mut self, io: &mut Io, conn: ConnId) -> Option<Progress> {
        let Stage::Opening(DialProgress::Upgrading(handshake)) = &mut self.stage else {
            return None;
        };
        loop {
            match handshake.poll(io.now())? {
                HandshakeEvent::Agreed(head) => {
                    self.node_instance = node::read_instance_id(&head.fields);
                    return Some(Progress::Event(UplinkEvent::Accepted(head.fields)));
                }
                HandshakeEvent::Refused(refusal) => {
                    let event = UplinkEvent::Refused(Box::new(refusal), self.token_generation);
                    return Some(Progress::Refused(event));
                }
                HandshakeEvent::Finish => io.push_action(Action::Finish(conn)),
                // The connection closed during the handshake, before a tunnel existed.
                HandshakeEvent::Failed(Reason::ConnectionLost) => {
                    return Some(Progress::HandshakeFailed(Reason::UpstreamLost));
                }
                HandshakeEvent::Failed(reason) => return Some(Progress::HandshakeFailed(reason)),
            }
        }
    }

    /// Ends a connection that has not become a tunnel. If part of an HTTP error response has
    /// arrived, that response is reported instead of `why`, because it is more informative.
    pub(super) fn abort(&mut self, why: DisconnectReason) -> UplinkEvent {
        if self.is_dialing()
            && let DisconnectReason::Fault(fault) = why
        {
            return UplinkEvent::Unreachable(fault);
        }
        if let Stage::Opening(DialProgress::Upgrading(handshake)) = &mut self.stage
            && let HandshakeEvent::Refused(refusal) = handshake.abort(Reason::Closed)
        {
            return UplinkEvent::Refused(Box::new(refusal), self.token_generation);
        }
        UplinkEvent::Closed(why)
    }

    pub(super) fn shed_stream(&mut self, now: Instant, stream: StreamId) {
        self.stage.shed_stream(now, stream);
    }

    /// Pings the node, if the tunnel is open.
    pub(super) fn probe(&mut self, io: &mut Io, conn: ConnId) {
        if let Stage::Open(tunnel) = &mut self.stage {
            self.liveness.on_network_changed(io.now(), tunnel);
            io.mark_dirty(conn);
        }
    }

    pub(super) fn mark_stopping(&mut self, io: &mut Io, conn: ConnId) {
        self.stopping = true;
        if let Stage::Open(tunnel) = &self.stage {
            self.drain_timeout.start(io.now(), tunnel);
            io.mark_dirty(conn);
        }
    }

    pub(super) fn tunnel_mut(&mut self) -> Option<&mut tunnel::Machine<CallId>> {
        if let Stage::Open(tunnel) = &mut self.stage { Some(tunnel) } else { None }
    }

    pub(super) fn tunnel(&self) -> Option<&tunnel::Machine<CallId>> {
        if let Stage::Open(tunnel) = &self.stage { Some(tunnel) } else { None }
    }

    /// Returns which step the deadline has interrupted, or `None` if the tunnel is open.
    pub(super) fn attempt_timeout_reason(&self) -> Option<DisconnectReason> {
        match self.stage {
            Stage::Open(_) => None,
            Stage::Opening(DialProgress::Upgrading(_)) => Some(DisconnectReason::HandshakeTimeout),
            Stage::Opening(DialProgress::Connecting(_)) if self.is_negotiating => {
                Some(DisconnectReason::TlsTimeout)
            }
            Stage::Opening(DialProgress::Connecting(_)) | Stage::Closed => {
                Some(DisconnectReason::Fault(Fault::TimedOut))
            }
        }
    }

    pub(super) fn undelivered_since(&self) -> Option<Instant> {
        self.outage_grace.undelivered_since()
    }

    /// Records that the tunnel must be replaced although it works.
    pub(in crate::agent) fn require_replacement(&mut self) {
        if let Stage::Open(tunnel) = &self.stage {
            self.calls_at_replacement_request.get_or_insert(tunnel.rpc().calls_accepted());
        }
    }

    pub(in crate::agent) const fn needs_replacement(&self) -> bool {
        self.calls_at_replacement_request.is_some()
    }

    /// Returns `true` if the node is known to send new calls on this tunnel.
    pub(in crate::agent) fn receives_calls(&self) -> bool {
        let Stage::Open(tunnel) = &self.stage else { return false };
        let rpc = tunnel.rpc();
        // A node also sends DRAIN when it retires a tunnel. Only a later call rules that out.
        let may_be_retired = rpc.has_tcp_or_upgraded_calls()
            && self.calls_at_replacement_request == Some(rpc.calls_accepted());
        tunnel.is_open() && !rpc.is_draining() && !self.liveness.is_stalled() && !may_be_retired
    }
}

impl Connection for Uplink {
    fn on_socket_event(&mut self, now: Instant, event: Event) {
        let is_data = matches!(&event, Event::Received(bytes) if !bytes.is_empty());
        if let Event::Sent(count) = event {
            self.drain_timeout.on_sent(count);
        }
        self.stage.on_socket_event(now, event);
        if is_data && let Stage::Open(tunnel) = &self.stage {
            self.liveness.on_received(now, tunnel);
            self.drain_timeout.on_received(now, tunnel);
        }
    }

    fn tick(&mut self, now: Instant) -> bool {
        if let Stage::Open(tunnel) = &mut self.stage {
            self.outage_grace.tick(now, tunnel, self.stopping);
            tunnel.tick(now);
            self.liveness.tick(now, tunnel);
            if self.drain_timeout.tick(now, tunnel) {
                tunnel.handle(now, tunnel::Input::Close(Reason::HeartbeatTimeout));
            }
        } else {
            self.stage.tick(now);
        }
        self.deadline.is_some_and(|due| due <= now)
    }

    fn deadline(&self) -> Option<Instant> {
        let silence = next_deadline(self.liveness.deadline(), self.drain_timeout.deadline());
        next_deadline(next_deadline(self.deadline, self.stage.deadline()), silence)
    }

    fn outbox(&self) -> Option<&Outbox> {
        self.stage.outbox()
    }

    fn read_capacity(&self) -> usize {
        self.stage.read_capacity()
    }

    fn is_dialing(&self) -> bool {
        matches!(self.stage, Stage::Opening(DialProgress::Connecting(_)))
    }
}
