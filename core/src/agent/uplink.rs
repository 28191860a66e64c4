//! Connections to the server: dialing, the WebSocket handshake, and the resulting tunnel.

use super::Agent;
use super::call::CallId;
use super::conn::{Conn, Kind};
use super::failure::Failure;
use super::registration::Registration;
use crate::head::Fields;
use crate::host::{Action, Fault};
use crate::id::{Boot, ConnId};
use crate::machine::Machine as _;
use crate::note::{Note, Why};
use crate::reason::Reason;
use crate::time::Instant;
use crate::tunnel::shortcut::ShortcutField;
use crate::tunnel::stage::{Dial, Stage};
use crate::tunnel::{ClientHandshake, HandshakeEvent, Refusal, node};
use crate::{rpc, tunnel};
use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

/// A connection to the server that is, or will become, one of a listener's tunnels.
#[derive(Debug)]
pub(super) struct Uplink {
    /// The index of the registration that owns the connection.
    pub(super) registration: usize,
    /// The deadline for connecting, for the handshake and first ping, or for draining a tunnel that
    /// has been replaced.
    pub(super) due: Option<Instant>,
    pub(super) stage: Stage<Dial, CallId>,
    /// The instance ID of the connected node, if the node sent one.
    pub(super) boot: Option<Boot>,
    /// The time until which the tunnel counts as busy with large bodies, or `None` if it never was.
    pub(super) busy: Option<Instant>,
    /// Identifies the token that was presented in the handshake, by how many times the token had
    /// been replaced.
    token: usize,
    /// The name of the connected node.
    node: String,
    /// Whether the tunnel has finished draining at the agent's request. It is then closed once its
    /// last frames are queued.
    drained: bool,
}

impl Uplink {
    /// Creates an uplink that is being dialed, with the connect deadline `due`.
    pub(super) fn new(now: Instant, registration: usize, due: Instant) -> Self {
        let stage = Stage::Opening(Dial::Connecting(now));
        let node = String::new();
        Self {
            registration,
            due: Some(due),
            stage,
            boot: None,
            busy: None,
            token: 0,
            node,
            drained: false,
        }
    }

    /// Returns `true` if the connection is not established yet.
    pub(super) fn is_dialing(&self) -> bool {
        matches!(self.stage, Stage::Opening(Dial::Connecting(_)))
    }

    /// Returns the tunnel state machine, once the handshake has completed.
    pub(super) fn tunnel_mut(&mut self) -> Option<&mut tunnel::Machine<CallId>> {
        if let Stage::Open(tunnel) = &mut self.stage { Some(tunnel) } else { None }
    }
}

/// An action from the handshake or tunnel state machine of a connection to the server.
enum Step {
    Handshake(HandshakeEvent),
    Tunnel(tunnel::Action<CallId>),
}

impl Agent {
    /// Dials the next server address for a registration. `tried` is the number of addresses already
    /// tried in this attempt. Returns `None` if no address is left.
    pub(super) fn dial_server(&mut self, at: usize, first: usize, tried: usize) -> Option<ConnId> {
        let to = self.names.address(self.server, first, tried)?;
        self.registrations.get_mut(at).into_iter().for_each(|one| one.dials(to));
        Some(self.dial_uplink(at, to))
    }

    /// Dials the server address `to`, for either a regular tunnel or a shortcut (a direct tunnel to
    /// an entry node).
    pub(super) fn dial_uplink(&mut self, at: usize, to: SocketAddr) -> ConnId {
        let due = self.clock.now() + self.limits.dial_timeout;
        let conn = self.ids.issue();
        let uplink = Uplink::new(self.clock.now(), at, due);
        let wire = self.wire;
        self.conns.insert(conn, Conn::new(Kind::Uplink(uplink), wire));
        self.uplinks += 1;
        self.actions.push_back(Action::Dial { conn, to, wire });
        self.mark(conn);
        conn
    }

    /// Starts the WebSocket handshake on a newly established connection.
    pub(super) fn start_handshake(&mut self, conn: ConnId) {
        let (now, shortcut) = (self.clock.now(), self.shortcut_field(conn));
        let Some(uplink) = self.conns.get_mut(conn).and_then(Conn::uplink_mut) else { return };
        let Some(registration) = self.registrations.get(uplink.registration) else { return };
        let Some(listener) = self.listeners.get(registration.listener) else { return };
        let target = format!("{}/pico/v1/listener/{}", self.prefix, listener.endpoint);
        let mut more = Fields::new();
        if let Some(token) = &self.token {
            more.push(b"Authorization", format!("Bearer {token}").as_bytes());
        }
        if let Some(shortcut) = shortcut {
            shortcut.push(&mut more);
        }
        let limits = Arc::clone(&self.limits);
        let handshake =
            ClientHandshake::new(now, &mut self.dice, &self.authority, &target, &more, limits);
        uplink.due = Some(now + self.limits.handshake_timeout);
        uplink.token = self.token_generation;
        uplink.stage = Stage::Opening(Dial::Upgrading(Box::new(handshake)));
        self.mark(conn);
    }

    /// Polls the handshake or tunnel state machine of `conn` and handles all its actions.
    pub(super) fn drain_uplink(&mut self, conn: ConnId) {
        let now = self.clock.now();
        while let Some(uplink) = self.uplink_mut(conn) {
            let at = uplink.registration;
            let step = match &mut uplink.stage {
                Stage::Opening(Dial::Upgrading(handshake)) => {
                    handshake.poll(now).map(Step::Handshake)
                }
                Stage::Open(tunnel) => tunnel.poll().map(Step::Tunnel),
                Stage::Opening(Dial::Connecting(_)) | Stage::Closed => None,
            };
            match step {
                None if self.close_drained(conn) => {}
                None => break,
                Some(Step::Handshake(event)) => self.handshake(conn, event),
                Some(Step::Tunnel(tunnel::Action::Rpc(action))) => {
                    self.handle_rpc_action(conn, at, action);
                }
                Some(Step::Tunnel(tunnel::Action::Finish)) => {
                    self.actions.push_back(Action::Finish(conn));
                }
                Some(Step::Tunnel(tunnel::Action::Closed(reason))) => {
                    let fault = self.conns.get(conn).and_then(|conn| conn.lost);
                    self.remove(conn);
                    let why = fault.map_or(Why::Reason(reason), Why::Fault);
                    self.uplink_ended(at, conn, why);
                }
            }
        }
        self.untagged.clear();
    }

    /// Handles an I/O error on a connection to the server.
    pub(super) fn uplink_lost(&mut self, conn: ConnId, fault: Fault) {
        let now = self.clock.now();
        self.drain_uplink(conn);
        let Some(held) = self.conns.get_mut(conn) else { return };
        held.lost = Some(fault);
        match held.tunnel_mut() {
            Some(tunnel) => {
                tunnel.handle(now, tunnel::Input::Lost);
                self.mark(conn);
            }
            None => self.fail_handshake(conn, Why::Fault(fault)),
        }
    }

    /// Handles the deadline of a connection to the server: fails a connection attempt that timed
    /// out, or starts draining a tunnel that has been replaced.
    pub(super) fn uplink_expired(&mut self, conn: ConnId) {
        let Some(uplink) = self.conns.get_mut(conn).and_then(Conn::uplink_mut) else { return };
        uplink.due = None;
        let at = uplink.registration;
        let left = self.registrations.get(at).is_some_and(|one| one.is_draining(conn));
        match &mut uplink.stage {
            Stage::Opening(Dial::Connecting(_)) => {
                self.remove(conn);
                self.on_dial_failed(at, conn, Fault::TimedOut.into());
            }
            Stage::Opening(Dial::Upgrading(_)) => {
                self.fail_handshake(conn, Why::Fault(Fault::TimedOut));
            }
            Stage::Open(_) if left => self.leave(conn),
            Stage::Open(_) => self.close_tunnel(conn, Reason::HeartbeatTimeout),
            Stage::Closed => {}
        }
    }

    fn handshake(&mut self, conn: ConnId, event: HandshakeEvent) {
        match event {
            HandshakeEvent::Agreed(head) => self.on_handshake_accepted(conn, &head.fields),
            HandshakeEvent::Refused(refusal) => self.refused(conn, &refusal),
            // The connection closed during the handshake, before a tunnel existed.
            HandshakeEvent::Failed(Reason::ConnectionLost) => {
                self.fail_handshake(conn, Why::Reason(Reason::UpstreamLost));
            }
            HandshakeEvent::Failed(reason) => self.fail_handshake(conn, Why::Reason(reason)),
            HandshakeEvent::Finish => self.actions.push_back(Action::Finish(conn)),
        }
    }

    /// Handles a successful WebSocket handshake. Closes the connection instead of opening a tunnel
    /// if the listener already has a tunnel to this node, or if the requested shortcut was not
    /// granted.
    fn on_handshake_accepted(&mut self, conn: ConnId, answer: &Fields) {
        let (boot, shortcut) = (node::read_boot(answer), self.shortcut_field(conn));
        let Some(uplink) = self.uplink_mut(conn) else { return };
        uplink.boot = boot;
        let at = uplink.registration;
        let taken = self.has_tunnel_to(at, boot);
        let extra = self.registrations.get(at).is_some_and(|one| one.extra);
        if shortcut.map_or(taken && !extra, |asked| ShortcutField::read(answer) != Some(asked)) {
            self.remove(conn);
            let failure = Failure { wrong_node: true, ..Why::Reason(Reason::Closed).into() };
            return self.on_dial_failed(at, conn, failure);
        }
        if shortcut.is_some() {
            self.shortcut_opened(conn);
        } else if boot.is_some() && !taken {
            // If a second tunnel meant for the same node reached a new node instead, keep it as a
            // regular tunnel.
            self.registrations.get_mut(at).into_iter().for_each(|one| one.extra = false);
        }
        self.open(conn);
    }

    fn open(&mut self, conn: ConnId) {
        let now = self.clock.now();
        let Some(uplink) = self.conns.get_mut(conn).and_then(Conn::uplink_mut) else { return };
        let Some(Dial::Upgrading(handshake)) = uplink.stage.take_handshake() else { return };
        self.tunnels += 1;
        let seed = self.seed.fork_at("tunnel", self.tunnels);
        let tunnel = handshake.into_tunnel(now, &self.identity, &seed, Arc::clone(&self.limits));
        uplink.stage = Stage::Open(Box::new(tunnel));
    }

    /// Closes a connection whose handshake did not complete, and fails the attempt. If part of an
    /// HTTP error response has arrived, that response is reported instead of the error `why`,
    /// because it is more informative.
    fn fail_handshake(&mut self, conn: ConnId, why: Why) {
        let Some(uplink) = self.uplink_mut(conn) else { return };
        let at = uplink.registration;
        if let Stage::Opening(Dial::Upgrading(handshake)) = &mut uplink.stage
            && let HandshakeEvent::Refused(refusal) = handshake.give_up(Reason::Closed)
        {
            return self.refused(conn, &refusal);
        }
        self.remove(conn);
        self.uplink_ended(at, conn, why);
    }

    /// Handles an HTTP error response to the WebSocket handshake.
    fn refused(&mut self, conn: ConnId, refusal: &Refusal) {
        let Some(uplink) = self.uplink_mut(conn) else { return };
        let (at, status, token) = (uplink.registration, refusal.status, uplink.token);
        self.remove(conn);
        let failure = Failure { retry_after: refusal.retry_after, ..Why::Status(status).into() };
        if self.shortcut_ended(conn, failure) {
            return;
        }
        let code = refusal.code();
        // A rejection is permanent only if it comes from a Pico node. One from a proxy in front of
        // the node may be transient.
        let lasts = Refusal::lasts(status) && is_from_node(&code, &refusal.body);
        // If the agent has been online before, `bad_request` is not permanent: this one node may
        // have switched to TLS.
        let lasts = lasts && !(self.ever_online && code == Reason::BadRequest.told().code);
        // If the token can be replaced, a later token may be accepted or grant more endpoints.
        let by_token = self.fresh_tokens && matches!(status, 401 | 403);
        if let Some(registration) = self.registrations.get_mut(at).filter(|_| by_token) {
            registration.refused = Some(token);
        }
        if lasts && !by_token {
            self.rejected(at, conn, status, code);
        } else {
            self.on_dial_failed(at, conn, failure);
        }
    }

    /// Handles an action from a tunnel's RPC state machine.
    fn handle_rpc_action(&mut self, conn: ConnId, at: usize, action: rpc::Action<CallId>) {
        match action {
            rpc::Action::Ready(peer) => {
                if let Some(uplink) = self.uplink_mut(conn) {
                    uplink.node = peer.id;
                }
                if self.paused {
                    self.feed_rpc(conn, rpc::Input::Paused(true));
                }
            }
            rpc::Action::Opened { stream, head, end } => {
                if let Some(listener) = self.registrations.get(at).map(|one| one.listener) {
                    self.begin_call(conn, listener, stream, head, end);
                }
            }
            rpc::Action::Said { stream, tag, word } => {
                let recent = || self.untagged.iter().rev().find(|(s, _)| *s == stream);
                if let Some(call) = tag.or_else(|| recent().map(|(_, call)| *call)) {
                    self.handle_stream_event(call, word);
                }
            }
            // On a shortcut (a direct tunnel to an entry node), a pong, cluster size or URL list
            // only confirms that the connection works. The agent takes those values from its
            // regular tunnel.
            rpc::Action::RoundTrip(_) | rpc::Action::Nodes(_) | rpc::Action::Urls(_)
                if self.shortcut_field(conn).is_some() =>
            {
                self.set_due(conn, None);
            }
            rpc::Action::Shortcut(first, wanted) => self.shortcut_offered(conn, first, wanted),
            rpc::Action::RoundTrip(rtt) => {
                if self.mark_online(at, conn) {
                    self.set_due(conn, None);
                    self.report_online(conn, at, rtt);
                }
            }
            rpc::Action::Nodes(nodes) => self.on_cluster_size(at, nodes),
            rpc::Action::Urls(urls) => {
                if let Some(listener) = self.registrations.get(at).map(|one| one.listener) {
                    self.on_public_urls(listener, urls);
                }
            }
            rpc::Action::PeerDrains => self.replace_tunnel(conn),
            rpc::Action::Drained => {
                if let Some(uplink) = self.uplink_mut(conn) {
                    uplink.drained = true;
                }
            }
            rpc::Action::Token(_) | rpc::Action::Paused(_) | rpc::Action::Closed(_) => {}
        }
    }

    /// Opens a replacement tunnel and then drains this one, because its node requested that or its
    /// encryption keys are near their usage limit.
    pub(super) fn replace_tunnel(&mut self, conn: ConnId) {
        if self.shortcut_field(conn).is_some() {
            return self.leave_shortcut(conn);
        }
        self.set_due(conn, None);
        let Some(uplink) = self.uplink_mut(conn) else { return };
        let (at, node) = (uplink.registration, uplink.node.clone());
        self.on_peer_drain(at, conn, node);
    }

    /// Closes the tunnel if it has drained, and returns whether it did. Call this only after the
    /// last RPC frames have become WebSocket messages, because closing discards any that have not.
    fn close_drained(&mut self, conn: ConnId) -> bool {
        let drained = self.uplink_mut(conn).map(|uplink| core::mem::take(&mut uplink.drained));
        if drained == Some(true) {
            self.close_tunnel(conn, Reason::Closed);
        }
        drained == Some(true)
    }

    /// Starts the WebSocket close handshake on a tunnel.
    pub(super) fn close_tunnel(&mut self, conn: ConnId, reason: Reason) {
        let now = self.clock.now();
        if let Some(tunnel) = self.conns.get_mut(conn).and_then(Conn::tunnel_mut) {
            tunnel.handle(now, tunnel::Input::Close(reason));
            self.mark(conn);
        }
    }

    /// Passes an input to a tunnel's RPC state machine.
    pub(super) fn feed_rpc(&mut self, conn: ConnId, input: rpc::Input<CallId>) {
        let now = self.clock.now();
        if let Some(tunnel) = self.conns.get_mut(conn).and_then(Conn::tunnel_mut) {
            tunnel.handle(now, tunnel::Input::Rpc(input));
            self.mark(conn);
        }
    }

    /// Passes an input to the RPC state machine of every tunnel.
    pub(super) fn feed_all_tunnels(&mut self, input: impl Fn() -> rpc::Input<CallId>) {
        let conns: Vec<_> = self.conns.ids().collect();
        for conn in conns {
            self.feed_rpc(conn, input());
        }
    }

    /// Pauses or resumes the agent, and notifies the connected nodes of the change.
    pub(super) fn pause(&mut self, paused: bool) {
        if core::mem::replace(&mut self.paused, paused) != paused {
            self.feed_all_tunnels(|| rpc::Input::Paused(paused));
        }
    }

    /// Reports that a registration came online, and updates the listener's other registrations.
    fn report_online(&mut self, conn: ConnId, at: usize, rtt: Duration) {
        let node = self.uplink_mut(conn).map(|uplink| uplink.node.clone()).unwrap_or_default();
        let other_online = self.others(at).any(Registration::is_online);
        if self.registrations.get(at).is_some_and(|one| one.extra) && other_online {
            // Do not report an extra tunnel to the user, because the listener already has a tunnel
            // to this node.
            return self.review_extra(at);
        }
        let (endpoint, service) = self.display_names(at);
        self.registrations.get_mut(at).into_iter().for_each(|one| {
            one.node.clone_from(&node);
            one.extra = false;
        });
        self.ever_online = true;
        let note = if other_online {
            Note::TunnelUp { endpoint, service, node, rtt }
        } else {
            Note::Online { endpoint, service, node, rtt }
        };
        self.actions.push_back(Action::Note(note));
        let Some(listener) = self.registrations.get(at).map(|one| one.listener) else { return };
        self.report_urls(listener);
        for at in self.indexes_of(listener) {
            self.schedule_drain(at);
        }
        self.restart_waiting(listener);
    }

    /// Schedules a registration's replaced tunnels to drain after `leave_delay`, now that the
    /// listener is online again.
    pub(super) fn schedule_drain(&mut self, at: usize) {
        let due = self.clock.now() + self.limits.leave_delay;
        let left = self.registrations.get(at).map(Registration::draining).unwrap_or_default();
        for conn in left {
            self.set_due(conn, Some(due));
            self.mark(conn);
        }
    }

    /// Drains a replaced tunnel, provided that the listener has another online tunnel.
    fn leave(&mut self, conn: ConnId) {
        let Some(uplink) = self.uplink_mut(conn) else { return };
        let at = uplink.registration;
        let Some(listener) = self.registrations.get(at).map(|one| one.listener) else { return };
        if self.tunnels(listener).any(Registration::is_online) {
            self.feed_rpc(conn, rpc::Input::Drain);
        }
    }

    /// Sets the deadline of a connection to the server, replacing any previous one.
    fn set_due(&mut self, conn: ConnId, due: Option<Instant>) {
        if let Some(uplink) = self.uplink_mut(conn) {
            uplink.due = due;
        }
    }

    pub(super) fn uplink_mut(&mut self, conn: ConnId) -> Option<&mut Uplink> {
        self.conns.get_mut(conn).and_then(Conn::uplink_mut)
    }
}

/// Returns `true` if an error response came from a Pico node. The error code alone does not settle
/// that: API gateways also send codes, and a newer node can send unknown ones.
fn is_from_node(code: &str, body: &[u8]) -> bool {
    let known = Reason::ALL.iter().any(|reason| reason.told().code == code);
    let has = |key: &[u8]| memchr::memmem::find(body, key).is_some();
    let is_foreign = has(b"\"message\"") || has(b"\"msg\"");
    !is_foreign && (known || !code.is_empty() && has(b"\"request_id\""))
}
