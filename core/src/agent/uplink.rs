//! A connection to the server: dialled, then shaken hands with, then a tunnel.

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

/// One connection to the server, for one registration.
#[derive(Debug)]
pub(super) struct Uplink {
    /// Whose it is.
    pub(super) registration: usize,
    /// When dialling, or all up to the first round trip, has taken too long.
    pub(super) due: Option<Instant>,
    pub(super) stage: Stage<Dial, CallId>,
    /// Which run of a node it is connected to, if that says so.
    pub(super) boot: Option<Boot>,
    /// Until when it counts as busy with large bodies, if it ever was.
    pub(super) busy: Option<Instant>,
    /// Which of the agent's tokens it has shown.
    token: usize,
    /// What the node calls itself.
    node: String,
    /// Whether our drain is over, and the tunnel to be closed once all is handed on.
    drained: bool,
}

impl Uplink {
    /// A connection that is being dialled until `due`.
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

    /// Whether it has not yet connected.
    pub(super) fn is_dialing(&self) -> bool {
        matches!(self.stage, Stage::Opening(Dial::Connecting(_)))
    }

    /// The tunnel, once there is one.
    pub(super) fn tunnel_mut(&mut self) -> Option<&mut tunnel::Machine<CallId>> {
        if let Stage::Open(tunnel) = &mut self.stage { Some(tunnel) } else { None }
    }
}

/// What one of the children asks for.
enum Step {
    Handshake(HandshakeEvent),
    Tunnel(tunnel::Action<CallId>),
}

impl Agent {
    /// Dials the server for a registration, which has tried `tried` addresses in this attempt.
    /// `None` when there is no other address.
    pub(super) fn dial_server(&mut self, at: usize, first: usize, tried: usize) -> Option<ConnId> {
        let to = self.names.address(self.server, first, tried)?;
        self.registrations.get_mut(at).into_iter().for_each(|one| one.dials(to));
        Some(self.dial_uplink(at, to))
    }

    /// Dials this address of the server for a registration, or for a shortcut of its tunnel.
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

    /// The socket is there: asks for the WebSocket.
    pub(super) fn ask_for_tunnel(&mut self, conn: ConnId) {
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
        uplink.token = self.tokens;
        uplink.stage = Stage::Opening(Dial::Asking(Box::new(handshake)));
        self.mark(conn);
    }

    /// Takes all that the children of `conn` ask for.
    pub(super) fn drain_uplink(&mut self, conn: ConnId) {
        let now = self.clock.now();
        while let Some(uplink) = self.uplink_mut(conn) {
            let at = uplink.registration;
            let step = match &mut uplink.stage {
                Stage::Opening(Dial::Asking(handshake)) => handshake.poll(now).map(Step::Handshake),
                Stage::Open(tunnel) => tunnel.poll().map(Step::Tunnel),
                Stage::Opening(Dial::Connecting(_)) | Stage::Closed => None,
            };
            match step {
                None if self.close_drained(conn) => {}
                None => break,
                Some(Step::Handshake(event)) => self.handshake(conn, event),
                Some(Step::Tunnel(tunnel::Action::Rpc(action))) => {
                    self.called(conn, at, action);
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

    /// The driver has lost the connection.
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
            None => self.not_opened(conn, Why::Fault(fault)),
        }
    }

    /// The time that the agent itself allows has run out.
    pub(super) fn uplink_expired(&mut self, conn: ConnId) {
        let Some(uplink) = self.conns.get_mut(conn).and_then(Conn::uplink_mut) else { return };
        uplink.due = None;
        let at = uplink.registration;
        let left = self.registrations.get(at).is_some_and(|one| one.has_left(conn));
        match &mut uplink.stage {
            Stage::Opening(Dial::Connecting(_)) => {
                self.remove(conn);
                self.undialed(at, conn, Fault::TimedOut.into());
            }
            Stage::Opening(Dial::Asking(_)) => self.not_opened(conn, Why::Fault(Fault::TimedOut)),
            Stage::Open(_) if left => self.leave(conn),
            Stage::Open(_) => self.close_tunnel(conn, Reason::HeartbeatTimeout),
            Stage::Closed => {}
        }
    }

    fn handshake(&mut self, conn: ConnId, event: HandshakeEvent) {
        match event {
            HandshakeEvent::Agreed(head) => self.agreed(conn, &head.fields),
            HandshakeEvent::Refused(refusal) => self.refused(conn, &refusal),
            // It ended before it was answered, and no tunnel with it.
            HandshakeEvent::Failed(Reason::ConnectionLost) => {
                self.not_opened(conn, Why::Reason(Reason::UpstreamLost));
            }
            HandshakeEvent::Failed(reason) => self.not_opened(conn, Why::Reason(reason)),
            HandshakeEvent::Finish => self.actions.push_back(Action::Finish(conn)),
        }
    }

    /// The server opens the tunnel: it is used, unless the listener has one to the same node, or it
    /// is not the shortcut that was asked for.
    fn agreed(&mut self, conn: ConnId, answer: &Fields) {
        let (boot, shortcut) = (node::read_boot(answer), self.shortcut_field(conn));
        let Some(uplink) = self.uplink_mut(conn) else { return };
        uplink.boot = boot;
        let at = uplink.registration;
        let taken = self.is_taken(at, boot);
        let extra = self.registrations.get(at).is_some_and(|one| one.extra);
        if shortcut.map_or(taken && !extra, |asked| ShortcutField::read(answer) != Some(asked)) {
            self.remove(conn);
            let failure = Failure { taken: true, ..Why::Reason(Reason::Closed).into() };
            return self.undialed(at, conn, failure);
        }
        if shortcut.is_some() {
            self.shortcut_opened(conn);
        } else if boot.is_some() && !taken {
            // It has found another node.
            self.registrations.get_mut(at).into_iter().for_each(|one| one.extra = false);
        }
        self.open(conn);
    }

    fn open(&mut self, conn: ConnId) {
        let now = self.clock.now();
        let Some(uplink) = self.conns.get_mut(conn).and_then(Conn::uplink_mut) else { return };
        let Some(Dial::Asking(handshake)) = uplink.stage.take_handshake() else { return };
        self.tunnels += 1;
        let seed = self.seed.fork_at("tunnel", self.tunnels);
        let tunnel = handshake.into_tunnel(now, &self.identity, &seed, Arc::clone(&self.limits));
        uplink.stage = Stage::Open(Box::new(tunnel));
    }

    /// Ends a connection that has not become a tunnel, and its listener's attempt with it. What
    /// was read of a refusal says more than why no more of it was.
    fn not_opened(&mut self, conn: ConnId, why: Why) {
        let Some(uplink) = self.uplink_mut(conn) else { return };
        let at = uplink.registration;
        if let Stage::Opening(Dial::Asking(handshake)) = &mut uplink.stage
            && let HandshakeEvent::Refused(refusal) = handshake.give_up(Reason::Closed)
        {
            return self.refused(conn, &refusal);
        }
        self.remove(conn);
        self.uplink_ended(at, conn, why);
    }

    /// The server does not want this tunnel.
    fn refused(&mut self, conn: ConnId, refusal: &Refusal) {
        let Some(uplink) = self.uplink_mut(conn) else { return };
        let (at, status, token) = (uplink.registration, refusal.status, uplink.token);
        self.remove(conn);
        let failure = Failure { after: refusal.retry_after, ..Why::Status(status).into() };
        if self.shortcut_ended(conn, failure) {
            return;
        }
        let code = refusal.code();
        // What is not a node's word is that of a proxy before it, which may be wrong for a moment.
        let lasts = Refusal::lasts(status) && is_of_node(&code, &refusal.body);
        // Where others did understand us, one that does not may speak TLS by now, and be alone in it.
        let lasts = lasts && !(self.served && code == Reason::BadRequest.told().code);
        // Another token may be taken, and cover more.
        let by_token = self.fresh_tokens && matches!(status, 401 | 403);
        if let Some(registration) = self.registrations.get_mut(at).filter(|_| by_token) {
            registration.refused = Some(token);
        }
        if lasts && !by_token {
            self.rejected(at, conn, status, code);
        } else {
            self.undialed(at, conn, failure);
        }
    }

    /// The RPC machine of a tunnel wants something.
    fn called(&mut self, conn: ConnId, at: usize, action: rpc::Action<CallId>) {
        match action {
            rpc::Action::Ready(peer) => {
                if let Some(uplink) = self.uplink_mut(conn) {
                    uplink.node = peer.id;
                }
                if self.paused {
                    self.tell_rpc(conn, rpc::Input::Paused(true));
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
                    self.said(call, word);
                }
            }
            // It shows that the shortcut stands; of the rest the registration's own tunnel tells.
            rpc::Action::RoundTrip(_) | rpc::Action::Nodes(_) | rpc::Action::Urls(_)
                if self.shortcut_field(conn).is_some() =>
            {
                self.set_due(conn, None);
            }
            rpc::Action::Shortcut(first, wanted) => self.shortcut_offered(conn, first, wanted),
            rpc::Action::RoundTrip(rtt) => {
                if self.came_online(at, conn) {
                    self.set_due(conn, None);
                    self.tell_online(conn, at, rtt);
                }
            }
            rpc::Action::Nodes(nodes) => self.nodes_told(at, nodes),
            rpc::Action::Urls(urls) => {
                if let Some(listener) = self.registrations.get(at).map(|one| one.listener) {
                    self.urls_told(listener, urls);
                }
            }
            rpc::Action::PeerDrains => self.move_away(conn),
            rpc::Action::Drained => {
                if let Some(uplink) = self.uplink_mut(conn) {
                    uplink.drained = true;
                }
            }
            rpc::Action::Token(_) | rpc::Action::Paused(_) | rpc::Action::Closed(_) => {}
        }
    }

    /// Finds another tunnel, and then leaves this one: its node asks for that, or its keys will be
    /// used up.
    pub(super) fn move_away(&mut self, conn: ConnId) {
        if self.shortcut_field(conn).is_some() {
            return self.leave_shortcut(conn);
        }
        self.set_due(conn, None);
        let Some(uplink) = self.uplink_mut(conn) else { return };
        let (at, node) = (uplink.registration, uplink.node.clone());
        self.peer_drains(at, conn, node);
    }

    /// Closes a tunnel that is drained. Only now that the last frames have become messages: what
    /// is not sent when a tunnel is closed never will be.
    fn close_drained(&mut self, conn: ConnId) -> bool {
        let drained = self.uplink_mut(conn).map(|uplink| core::mem::take(&mut uplink.drained));
        if drained == Some(true) {
            self.close_tunnel(conn, Reason::Closed);
        }
        drained == Some(true)
    }

    /// Tells the peer of a tunnel goodbye.
    pub(super) fn close_tunnel(&mut self, conn: ConnId, reason: Reason) {
        let now = self.clock.now();
        if let Some(tunnel) = self.conns.get_mut(conn).and_then(Conn::tunnel_mut) {
            tunnel.handle(now, tunnel::Input::Close(reason));
            self.mark(conn);
        }
    }

    /// Says something to the RPC machine of a tunnel.
    pub(super) fn tell_rpc(&mut self, conn: ConnId, input: rpc::Input<CallId>) {
        let now = self.clock.now();
        if let Some(tunnel) = self.conns.get_mut(conn).and_then(Conn::tunnel_mut) {
            tunnel.handle(now, tunnel::Input::Rpc(input));
            self.mark(conn);
        }
    }

    /// Says something to those of all tunnels.
    pub(super) fn tell_tunnels(&mut self, input: impl Fn() -> rpc::Input<CallId>) {
        let conns: Vec<_> = self.conns.ids().collect();
        for conn in conns {
            self.tell_rpc(conn, input());
        }
    }

    /// Its owner lets no calls through from now on, or does again.
    pub(super) fn pause(&mut self, paused: bool) {
        if core::mem::replace(&mut self.paused, paused) != paused {
            self.tell_tunnels(|| rpc::Input::Paused(paused));
        }
    }

    /// A registration is online: tells people, and sees to the others of its listener.
    fn tell_online(&mut self, conn: ConnId, at: usize, rtt: Duration) {
        let node = self.uplink_mut(conn).map(|uplink| uplink.node.clone()).unwrap_or_default();
        let beside = self.others(at).any(Registration::is_online);
        if self.registrations.get(at).is_some_and(|one| one.extra) && beside {
            // People know that the listener is online there.
            return self.keep_extra(at);
        }
        let (endpoint, service) = self.names_of(at);
        self.registrations.get_mut(at).into_iter().for_each(|one| {
            one.node.clone_from(&node);
            one.extra = false;
        });
        self.served = true;
        let note = if beside {
            Note::TunnelUp { endpoint, service, node, rtt }
        } else {
            Note::Online { endpoint, service, node, rtt }
        };
        self.actions.push_back(Action::Note(note));
        let Some(listener) = self.registrations.get(at).map(|one| one.listener) else { return };
        self.tell_urls(listener);
        for at in self.places(listener) {
            self.leave_later(at);
        }
        self.look_again(listener);
    }

    /// Its listener is online: the tunnels that this registration was asked to leave end soon.
    pub(super) fn leave_later(&mut self, at: usize) {
        let due = self.clock.now() + self.limits.leave_delay;
        let left = self.registrations.get(at).map(Registration::left).unwrap_or_default();
        for conn in left {
            self.set_due(conn, Some(due));
            self.mark(conn);
        }
    }

    /// Has the node stop sending on a tunnel that it asked to leave, if there is another by now.
    fn leave(&mut self, conn: ConnId) {
        let Some(uplink) = self.uplink_mut(conn) else { return };
        let at = uplink.registration;
        let Some(listener) = self.registrations.get(at).map(|one| one.listener) else { return };
        if self.tunnels(listener).any(Registration::is_online) {
            self.tell_rpc(conn, rpc::Input::Drain);
        }
    }

    /// Sets the agent's own time limit for `conn`, in place of any earlier one.
    fn set_due(&mut self, conn: ConnId, due: Option<Instant>) {
        if let Some(uplink) = self.uplink_mut(conn) {
            uplink.due = due;
        }
    }

    pub(super) fn uplink_mut(&mut self, conn: ConnId) -> Option<&mut Uplink> {
        self.conns.get_mut(conn).and_then(Conn::uplink_mut)
    }
}

/// Whether a refusal is a node's: gateways have codes too, and a newer node some that we do not know.
fn is_of_node(code: &str, body: &[u8]) -> bool {
    let known = Reason::ALL.iter().any(|reason| reason.told().code == code);
    let has = |key: &[u8]| memchr::memmem::find(body, key).is_some();
    let is_foreign = has(b"\"message\"") || has(b"\"msg\"");
    !is_foreign && (known || !code.is_empty() && has(b"\"request_id\""))
}
