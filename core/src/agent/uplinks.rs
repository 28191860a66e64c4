//! Connections to the server: dialing, the WebSocket handshake, and the resulting tunnel.

use super::calls::CallId;
use super::drain_timeout::DrainTimeout;
use super::io::{Connection, Io, next_deadline};
use super::listeners::ListenerKey;
use super::liveness::{Change, Liveness};
use super::message::BearerToken;
use super::options::{Options, TcpOptions};
use super::settings::authority;
use super::tunnels::RegistrationId;
use crate::access::auth;
use crate::basics::id::StreamId;
use crate::basics::id::{ConnId, ConnMap, InstanceId};
use crate::basics::machine::Machine as _;
use crate::basics::memory::Account;
use crate::basics::outbox::Outbox;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::seed::Seed;
use crate::basics::time::Instant;
use crate::interface::host::{Action, Event, Fault, Transport};
use crate::interface::log_event::DisconnectReason;
use crate::protocols::head::Fields;
use crate::protocols::protection::AccessReport;
use crate::protocols::resume::handshake::{DurationHeaderName, Secret};
use crate::protocols::tcp::{PRIVATE_REGISTRATION_SUFFIX, REGISTRATION_SUFFIX, tunnel_limits};
use crate::protocols::tunnel::outage_grace::OutageGrace;
use crate::protocols::tunnel::stage::{DialProgress, Stage};
use crate::protocols::tunnel::{ClientHandshake, HandshakeEvent, Refusal, node};
use crate::protocols::{rpc, tunnel};

/// The connections to the server. This type runs their protocols, but does not decide when to open
/// or close one.
#[derive(Debug)]
pub(super) struct Uplinks {
    conns: ConnMap<Uplink>,
    /// The number of connections of each listener that has any.
    conns_per_listener: BTreeMap<ListenerKey, usize>,
    /// The tunnels that have outlived a heartbeat timeout.
    retired_tunnels: BTreeSet<ConnId>,
    /// The transport for connections to the server.
    transport: Transport,
    prefix: String,
    authority: String,
    identity: rpc::Identity,
    token: Option<BearerToken>,
    /// The generation of the current token: how many times the token has been replaced.
    token_generation: usize,
    /// Whether the user has paused the agent, so that it refuses new calls.
    paused: bool,
    /// Whether the agent's configuration file has a change that is invalid.
    has_rejected_config: bool,
    /// The listeners whose service has a health check and is not healthy.
    unhealthy_listeners: BTreeSet<ListenerKey>,
    seed: Seed,
    started: Instant,
    /// The number of tunnels opened so far, used to derive a separate random seed for each tunnel.
    opened_count: u64,
}

/// A connection to the server that is, or will become, one of a listener's tunnels.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub(super) struct Uplink {
    /// The registration for which the connection was dialed.
    registration: RegistrationId,
    /// The deadline for connecting, for the handshake and first ping, or for draining a tunnel that
    /// has been replaced.
    deadline: Option<Instant>,
    stage: Stage<DialProgress, CallId>,
    /// Whether TCP has connected, so that the attempt now waits for TLS or a proxy.
    is_negotiating: bool,
    /// The instance ID of the connected node, if the node sent one.
    pub(super) node_instance: Option<InstanceId>,
    /// The time until which the tunnel counts as busy with large bodies, or `None` if it never was.
    pub(super) busy_until: Option<Instant>,
    /// The generation of the token that was presented in the handshake.
    token_generation: usize,
    /// Whether the connection registers a TCP endpoint.
    tcp: bool,
    /// The memory account of the endpoint that the connection registers.
    account: Account,
    /// The name of the connected node.
    node_name: String,
    /// Whether the tunnel has finished draining at the agent's request. It is then closed once its
    /// last frames are queued.
    drained: bool,
    liveness: Liveness,
    outage_grace: OutageGrace,
    /// Whether the listener is being removed, or the agent is shutting down.
    pub(super) stopping: bool,
    drain_timeout: DrainTimeout,
    /// The cluster size that the node last reported.
    pub(super) cluster_size: usize,
    /// If the tunnel must be replaced although it works, the number of calls that it had accepted
    /// by then.
    calls_at_replacement_request: Option<u64>,
}

/// A change of a connection to the server.
pub(super) enum UplinkEvent {
    /// The server accepted the handshake with these headers. The receiver must call
    /// [`Uplinks::open_tunnel`] or [`Uplinks::remove`].
    Accepted(Fields),
    /// The node has reported who can reach the endpoint.
    AccessReported(Box<AccessReport>),
    /// An action of the tunnel's RPC state machine.
    Rpc(rpc::Action<CallId>),
    /// The tunnel must be replaced, because its node requested that or its encryption keys are near
    /// their usage limit.
    ReplacementNeeded,
    /// The node has stopped responding, or responds again.
    Liveness(Change),
    /// The deadline of an open tunnel has expired.
    Timeout,
    /// The connection could not be established, and has been removed.
    Unreachable(Fault),
    /// The server refused the handshake, in which the agent presented the token of this generation.
    /// The connection has been removed.
    Refused(Box<Refusal>, usize),
    /// An established connection has closed, and has been removed. A retired tunnel also reports
    /// this event, although it stays open for its sessions.
    Closed(DisconnectReason),
}

impl Uplinks {
    pub(super) fn new(now: Instant, options: &Options, seed: Seed) -> Self {
        Self {
            conns: ConnMap::new(),
            conns_per_listener: BTreeMap::new(),
            retired_tunnels: BTreeSet::new(),
            transport: options.proxy.as_ref().map_or(options.transport, |proxy| proxy.wire),
            prefix: options.server.prefix.trim_end_matches('/').into(),
            authority: options.authority.clone().unwrap_or_else(|| {
                authority(&options.server.host, options.server.port, options.transport)
            }),
            identity: options.identity.clone(),
            token: options.token.clone(),
            token_generation: 0,
            paused: false,
            has_rejected_config: false,
            unhealthy_listeners: BTreeSet::new(),
            seed,
            started: now,
            opened_count: 0,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.conns.is_empty()
    }

    /// Returns `true` if a listener has any connection to the server.
    pub(super) fn has_connection(&self, listener: ListenerKey) -> bool {
        self.conns_per_listener.contains_key(&listener)
    }

    /// Returns the server's host and port.
    pub(super) fn authority(&self) -> &str {
        &self.authority
    }

    pub(super) const fn token_generation(&self) -> usize {
        self.token_generation
    }

    pub(super) const fn is_paused(&self) -> bool {
        self.paused
    }

    /// Returns `false` if a listener's service has a health check and is not healthy.
    pub(super) fn is_healthy(&self, listener: ListenerKey) -> bool {
        !self.unhealthy_listeners.contains(&listener)
    }

    /// Returns the number of listeners whose service is not healthy.
    pub(super) fn unhealthy_count(&self) -> usize {
        self.unhealthy_listeners.len()
    }

    pub(super) fn get(&self, conn: ConnId) -> Option<&Uplink> {
        self.conns.get(conn)
    }

    pub(super) fn get_mut(&mut self, conn: ConnId) -> Option<&mut Uplink> {
        self.conns.get_mut(conn)
    }

    /// Returns the registration for which `conn` was dialed.
    pub(super) fn registration(&self, conn: ConnId) -> Option<RegistrationId> {
        self.get(conn).map(|uplink| uplink.registration)
    }

    /// Returns the tunnel state machine of `conn`, once the handshake has completed.
    pub(super) fn tunnel(&self, conn: ConnId) -> Option<&tunnel::Machine<CallId>> {
        if let Stage::Open(tunnel) = &self.get(conn)?.stage { Some(tunnel) } else { None }
    }

    /// Returns the name of the node that `conn` leads to, or an empty string if it is not known.
    pub(super) fn node_name(&self, conn: ConnId) -> String {
        self.get(conn).map(|uplink| uplink.node_name.clone()).unwrap_or_default()
    }

    /// Returns the key by which nodes recognize the tunnels of a TCP listener.
    pub(super) fn resumption_key(&self, listener: ListenerKey) -> Secret {
        Secret::generate(&mut self.seed.fork_at("resumption", listener.number()).into_rng())
    }

    /// Sets the deadline of a connection, replacing any previous one.
    pub(super) fn set_deadline(&mut self, conn: ConnId, due: Option<Instant>) {
        if let Some(uplink) = self.get_mut(conn) {
            uplink.deadline = due;
        }
    }

    pub(super) fn dial(&mut self, io: &mut Io, at: RegistrationId, to: SocketAddr) -> ConnId {
        let conn = io.allocate_id();
        let uplink = Uplink {
            registration: at,
            deadline: Some(io.dial(conn, to, self.transport)),
            stage: Stage::Opening(DialProgress::Connecting(io.now())),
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
        };
        self.conns.insert(conn, uplink);
        *self.conns_per_listener.entry(at.listener).or_default() += 1;
        conn
    }

    /// Starts the WebSocket handshake for `endpoint` on a newly established connection, with the
    /// additional headers `more`.
    pub(super) fn start_handshake(
        &mut self,
        io: &mut Io,
        conn: ConnId,
        endpoint: &str,
        tcp: Option<TcpOptions>,
        mut more: Fields,
    ) {
        if let Some(at) = tcp.filter(|tcp| !tcp.udp).and(self.registration(conn)) {
            self.resumption_key(at.listener).write_header(&mut more);
            DurationHeaderName::Uptime.write(io.now().since(self.started), &mut more);
        }
        let Some(uplink) = self.conns.get_mut(conn) else { return };
        uplink.tcp = tcp.is_some();
        uplink.account = Account::for_party(endpoint.as_bytes());
        let suffix = match tcp {
            None => "",
            Some(TcpOptions { udp: true, .. }) => crate::protocols::udp::REGISTRATION_SUFFIX,
            Some(TcpOptions { private: true, .. }) => PRIVATE_REGISTRATION_SUFFIX,
            Some(_) => REGISTRATION_SUFFIX,
        };
        let target = format!("{}/pico/v1/listener/{endpoint}{suffix}", self.prefix);
        if let Some(BearerToken(token)) = &self.token {
            more.push_front(b"Authorization", format!("Bearer {token}").as_bytes());
        }
        let now = io.now();
        let limits = Arc::clone(&io.limits);
        let handshake =
            ClientHandshake::new(now, &mut io.rng, &self.authority, &target, &more, limits);
        uplink.deadline = Some(now + io.limits.handshake_timeout);
        uplink.token_generation = self.token_generation;
        uplink.stage = Stage::Opening(DialProgress::Upgrading(Box::new(handshake)));
        io.mark_dirty(conn);
    }

    /// Turns a connection whose handshake was accepted into a tunnel.
    pub(super) fn open_tunnel(&mut self, io: &Io, conn: ConnId) {
        let Some(uplink) = self.conns.get_mut(conn) else { return };
        let Some(DialProgress::Upgrading(handshake)) = uplink.stage.take_handshake() else {
            return debug_assert!(false, "{conn:?} has no handshake to complete");
        };
        self.opened_count += 1;
        let seed = self.seed.fork_at("tunnel", self.opened_count);
        let limits =
            if uplink.tcp { Arc::new(tunnel_limits(&io.limits)) } else { Arc::clone(&io.limits) };
        let mut tunnel = handshake.into_tunnel(io.now(), &self.identity, &seed, limits);
        tunnel.set_accounting(rpc::Accounting::Tunnel(io.memory.clone(), uplink.account));
        // Send the state together with HELLO, after which the node starts using the tunnel.
        if self.unhealthy_listeners.contains(&uplink.registration.listener) {
            tunnel.send_health(false);
        }
        if self.has_rejected_config {
            tunnel.send_config_state(false);
        }
        uplink.stage = Stage::Open(Box::new(tunnel));
    }

    /// Resets a stream of a tunnel because memory is short.
    pub(super) fn shed_stream(&mut self, io: &mut Io, conn: ConnId, stream: StreamId) {
        if let Some(uplink) = self.conns.get_mut(conn) {
            uplink.stage.shed_stream(io.now(), stream);
            io.mark_dirty(conn);
        }
    }

    /// Closes a connection immediately. Returns the I/O error if its socket had already failed.
    pub(super) fn remove(&mut self, io: &mut Io, conn: ConnId) -> Option<Fault> {
        let listener = self.conns.remove(conn)?.registration.listener;
        self.retired_tunnels.remove(&conn);
        match self.conns_per_listener.get_mut(&listener) {
            Some(count) if *count > 1 => *count -= 1,
            _ => _ = self.conns_per_listener.remove(&listener),
        }
        io.close(conn, false, false)
    }

    /// Returns the next event of a connection.
    #[inline]
    pub(super) fn poll(&mut self, io: &mut Io, conn: ConnId) -> Option<UplinkEvent> {
        loop {
            let uplink = self.conns.get_mut(conn)?;
            let Stage::Open(tunnel) = &mut uplink.stage else {
                return self.poll_handshake(io, conn);
            };
            match tunnel.poll() {
                // Close a drained tunnel only after the last RPC frames have become WebSocket
                // messages, because closing discards any that have not.
                None if core::mem::take(&mut uplink.drained) => {
                    self.close(io, conn, Reason::Closed);
                }
                None if tunnel.rpc().is_retired() => {
                    let why = DisconnectReason::Reason(Reason::HeartbeatTimeout);
                    uplink.deadline = None;
                    return self.retired_tunnels.insert(conn).then_some(UplinkEvent::Closed(why));
                }
                None => {
                    let access = tunnel.take_access().map(UplinkEvent::AccessReported);
                    return access.or_else(|| uplink.liveness.poll().map(UplinkEvent::Liveness));
                }
                Some(tunnel::Action::Rpc(rpc::Action::RoundTrip(rtt))) => {
                    uplink.outage_grace.on_round_trip(io.now(), rtt);
                    uplink.drain_timeout.on_pong();
                    return Some(UplinkEvent::Rpc(rpc::Action::RoundTrip(rtt)));
                }
                Some(tunnel::Action::Rpc(rpc::Action::Nodes(nodes))) => {
                    uplink.cluster_size = nodes;
                    if !tunnel.rpc().is_retired() {
                        return Some(UplinkEvent::Rpc(rpc::Action::Nodes(nodes)));
                    }
                }
                Some(tunnel::Action::Rpc(rpc::Action::Ready(peer))) => {
                    uplink.node_name = peer.id;
                    if self.paused {
                        self.handle_rpc_input(io, conn, rpc::Input::Paused(true));
                    }
                }
                Some(tunnel::Action::Rpc(rpc::Action::Drained)) => uplink.drained = true,
                Some(tunnel::Action::Rpc(rpc::Action::PeerDrains)) => {
                    return Some(UplinkEvent::ReplacementNeeded);
                }
                Some(tunnel::Action::Rpc(action)) => return Some(UplinkEvent::Rpc(action)),
                Some(tunnel::Action::Finish) => io.push_action(Action::Finish(conn)),
                Some(tunnel::Action::Closed(reason)) => {
                    let why = self
                        .remove(io, conn)
                        .map_or(DisconnectReason::Reason(reason), DisconnectReason::Fault);
                    return Some(UplinkEvent::Closed(why));
                }
            }
        }
    }

    fn poll_handshake(&mut self, io: &mut Io, conn: ConnId) -> Option<UplinkEvent> {
        let uplink = self.conns.get_mut(conn)?;
        let Stage::Opening(DialProgress::Upgrading(handshake)) = &mut uplink.stage else {
            return None;
        };
        loop {
            let reason = match handshake.poll(io.now())? {
                HandshakeEvent::Agreed(head) => {
                    uplink.node_instance = node::read_instance_id(&head.fields);
                    return Some(UplinkEvent::Accepted(head.fields));
                }
                HandshakeEvent::Refused(refusal) => {
                    let event = UplinkEvent::Refused(Box::new(refusal), uplink.token_generation);
                    self.remove(io, conn);
                    return Some(event);
                }
                HandshakeEvent::Finish => {
                    io.push_action(Action::Finish(conn));
                    continue;
                }
                // The connection closed during the handshake, before a tunnel existed.
                HandshakeEvent::Failed(Reason::ConnectionLost) => Reason::UpstreamLost,
                HandshakeEvent::Failed(reason) => reason,
            };
            return self.abort_attempt(io, conn, DisconnectReason::Reason(reason));
        }
    }

    /// Removes a connection that has not become a tunnel. If part of an HTTP error response has
    /// arrived, that response is reported instead of `why`, because it is more informative.
    fn abort_attempt(
        &mut self,
        io: &mut Io,
        conn: ConnId,
        why: DisconnectReason,
    ) -> Option<UplinkEvent> {
        let uplink = self.conns.get_mut(conn)?;
        let event = match (&mut uplink.stage, why) {
            (Stage::Opening(DialProgress::Connecting(_)), DisconnectReason::Fault(fault)) => {
                UplinkEvent::Unreachable(fault)
            }
            (Stage::Opening(DialProgress::Upgrading(handshake)), _) => {
                if let HandshakeEvent::Refused(refusal) = handshake.abort(Reason::Closed) {
                    UplinkEvent::Refused(Box::new(refusal), uplink.token_generation)
                } else {
                    UplinkEvent::Closed(why)
                }
            }
            _ => UplinkEvent::Closed(why),
        };
        self.remove(io, conn);
        Some(event)
    }

    /// Handles a failed dial or an I/O error.
    pub(super) fn on_lost(
        &mut self,
        io: &mut Io,
        conn: ConnId,
        fault: Fault,
    ) -> Option<UplinkEvent> {
        // A node resets a tunnel that has stalled. Report the stall, which is the cause.
        let stalled =
            self.tunnel(conn).is_some_and(|tunnel| tunnel.rpc().is_ping_overdue(io.now()));
        io.set_lost(conn, if stalled && fault == Fault::Reset { Fault::TimedOut } else { fault });
        if self.tunnel(conn).is_none() {
            return self.abort_attempt(io, conn, DisconnectReason::Fault(fault));
        }
        self.handle_input(io, conn, tunnel::Input::Lost);
        None
    }

    /// Records that the handshake of TLS or a proxy has begun, if `conn` is an uplink.
    pub(super) fn on_negotiating(&mut self, conn: ConnId) {
        if let Some(uplink) = self.conns.get_mut(conn) {
            uplink.is_negotiating = true;
        }
    }

    /// Handles the expiry of a connection's deadline.
    pub(super) fn on_timeout(&mut self, io: &mut Io, conn: ConnId) -> Option<UplinkEvent> {
        self.set_deadline(conn, None);
        let uplink = self.get(conn)?;
        let stage = match &uplink.stage {
            Stage::Open(_) => return Some(UplinkEvent::Timeout),
            Stage::Opening(DialProgress::Upgrading(_)) => Some(DisconnectReason::HandshakeTimeout),
            Stage::Opening(DialProgress::Connecting(_)) => {
                uplink.is_negotiating.then_some(DisconnectReason::TlsTimeout)
            }
            Stage::Closed => None,
        };
        let why = stage.unwrap_or(DisconnectReason::Fault(Fault::TimedOut));
        self.abort_attempt(io, conn, why)
    }

    /// Passes an input to `conn`, if it is a tunnel.
    #[inline]
    fn handle_input(&mut self, io: &mut Io, conn: ConnId, input: tunnel::Input<CallId>) {
        if let Some(Uplink { stage: Stage::Open(tunnel), .. }) = self.conns.get_mut(conn) {
            tunnel.handle(io.now(), input);
            io.mark_dirty(conn);
        }
    }

    /// Passes an input to a tunnel's RPC state machine.
    pub(super) fn handle_rpc_input(
        &mut self,
        io: &mut Io,
        conn: ConnId,
        input: rpc::Input<CallId>,
    ) {
        self.handle_input(io, conn, tunnel::Input::Rpc(input));
    }

    /// Starts the WebSocket close handshake on a tunnel, which aborts its calls.
    pub(super) fn close(&mut self, io: &mut Io, conn: ConnId, reason: Reason) {
        self.handle_input(io, conn, tunnel::Input::Close(reason));
    }

    /// Closes the tunnels of one listener, or of all listeners.
    pub(super) fn close_all(&mut self, io: &mut Io, listener: Option<ListenerKey>, reason: Reason) {
        for conn in self.conns_for_listener(listener) {
            self.close(io, conn, reason);
        }
    }

    /// Returns the connections of one listener, or of all listeners.
    pub(super) fn conns_for_listener(&self, listener: Option<ListenerKey>) -> Vec<ConnId> {
        let is_own =
            |uplink: &Uplink| listener.is_none_or(|key| uplink.registration.listener == key);
        self.conns.iter().filter_map(|(conn, uplink)| is_own(uplink).then_some(conn)).collect()
    }

    /// Pings the node of every tunnel after sleep or a route change.
    pub(super) fn probe_all(&mut self, io: &mut Io) {
        for conn in self.conns_for_listener(None) {
            if let Some(Uplink { stage: Stage::Open(tunnel), liveness, .. }) = self.get_mut(conn) {
                liveness.on_network_changed(io.now(), tunnel);
                io.mark_dirty(conn);
            }
        }
    }

    /// Lets the silent tunnels of these listeners close, so that they do not delay a shutdown.
    pub(super) fn mark_stopping(&mut self, io: &mut Io, listeners: &[ListenerKey]) {
        let listeners: BTreeSet<_> = listeners.iter().collect();
        for conn in self.conns_for_listener(None) {
            if let Some(uplink) = self.get_mut(conn)
                && listeners.contains(&uplink.registration.listener)
            {
                uplink.stopping = true;
                if let Stage::Open(tunnel) = &uplink.stage {
                    uplink.drain_timeout.start(io.now(), tunnel);
                    io.mark_dirty(conn);
                }
            }
        }
    }

    /// Implements [`Host::retired_tunnels`](crate::host::Host::retired_tunnels).
    pub(super) fn retired_tunnels(&self) -> Vec<(ConnId, Option<Instant>)> {
        let since = |conn| self.get(conn)?.outage_grace.undelivered_since();
        self.retired_tunnels.iter().map(|conn| (*conn, since(*conn))).collect()
    }

    /// Pauses or resumes the agent, and notifies the connected nodes of the change.
    pub(super) fn set_paused(&mut self, io: &mut Io, paused: bool) {
        if core::mem::replace(&mut self.paused, paused) != paused {
            for conn in self.conns_for_listener(None) {
                self.handle_rpc_input(io, conn, rpc::Input::Paused(paused));
            }
        }
    }

    /// Tells all connected nodes whether the agent has rejected its changed configuration file.
    pub(super) fn set_config_rejected(&mut self, io: &mut Io, is_rejected: bool) {
        self.has_rejected_config = is_rejected;
        for conn in self.conns_for_listener(None) {
            if let Some(Uplink { stage: Stage::Open(tunnel), .. }) = self.conns.get_mut(conn) {
                tunnel.send_config_state(!is_rejected);
                io.mark_dirty(conn);
            }
        }
    }

    /// Sets the health of a listener's service, and notifies the connected nodes of a change.
    pub(super) fn set_healthy(&mut self, io: &mut Io, listener: ListenerKey, healthy: bool) {
        let changed = if healthy {
            self.unhealthy_listeners.remove(&listener)
        } else {
            self.unhealthy_listeners.insert(listener)
        };
        if !changed || !self.has_connection(listener) {
            return;
        }
        for conn in self.conns_for_listener(Some(listener)) {
            if let Some(Uplink { stage: Stage::Open(tunnel), .. }) = self.conns.get_mut(conn) {
                tunnel.send_health(healthy);
                io.mark_dirty(conn);
            }
        }
    }

    /// Reports the restrictions of a tunnel's listener to the node.
    pub(super) fn send_access_report(&mut self, io: &mut Io, conn: ConnId, report: &AccessReport) {
        if let Some(Uplink { stage: Stage::Open(tunnel), .. }) = self.conns.get_mut(conn) {
            tunnel.send_access_report(report);
            io.mark_dirty(conn);
        }
    }

    /// Replaces the token and sends the new one on all tunnels. Returns `false` if the token is
    /// unchanged or invalid.
    pub(super) fn replace_token(&mut self, io: &mut Io, token: BearerToken) -> bool {
        let is_valid = token.is_well_formed() && token.0.len() <= auth::TOKEN_MAX;
        if !is_valid || self.token.as_ref() == Some(&token) {
            return false;
        }
        for conn in self.conns_for_listener(None) {
            self.handle_rpc_input(
                io,
                conn,
                rpc::Input::Token(auth::Token::new(token.0.as_bytes())),
            );
        }
        self.token = Some(token);
        self.token_generation += 1;
        true
    }
}

impl Uplink {
    /// Records that the tunnel must be replaced although it works.
    pub(super) fn require_replacement(&mut self) {
        if let Stage::Open(tunnel) = &self.stage {
            self.calls_at_replacement_request.get_or_insert(tunnel.rpc().calls_accepted());
        }
    }

    pub(super) const fn needs_replacement(&self) -> bool {
        self.calls_at_replacement_request.is_some()
    }

    /// Returns `true` if the node is known to send new calls on this tunnel.
    pub(super) fn receives_calls(&self) -> bool {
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
