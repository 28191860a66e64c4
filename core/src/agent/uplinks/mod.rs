//! The agent's connections to the server, and the state that it sends on all of them.

mod handshake;
mod uplink;

pub(super) use uplink::Uplink;

use super::calls::CallId;
use super::io::Io;
use super::listeners::ListenerKey;
use super::liveness::Change;
use super::message::BearerToken;
use super::options::{Options, TcpOptions};
use super::tunnels::RegistrationId;
use crate::basics::id::{ConnId, ConnMap, StreamId};
use crate::basics::machine::Machine as _;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::seed::Seed;
use crate::basics::time::Instant;
use crate::interface::host::{Fault, Transport};
use crate::interface::log_event::DisconnectReason;
use crate::protocols::head::Fields;
use crate::protocols::protection::AccessReport;
use crate::protocols::resume::handshake::Secret;
use crate::protocols::tunnel::Refusal;
use crate::protocols::{rpc, tunnel};
use handshake::Handshaker;
use uplink::Progress;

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
    handshaker: Handshaker,
    /// Whether the user has paused the agent, so that it refuses new calls.
    paused: bool,
    /// Whether the agent's configuration file has a change that is invalid.
    has_rejected_config: bool,
    /// The listeners whose service has a health check and is not healthy.
    unhealthy_listeners: BTreeSet<ListenerKey>,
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
            handshaker: Handshaker::new(now, options, seed),
            paused: false,
            has_rejected_config: false,
            unhealthy_listeners: BTreeSet::new(),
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
        &self.handshaker.authority
    }

    pub(super) const fn token_generation(&self) -> usize {
        self.handshaker.token_generation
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
        self.get(conn)?.tunnel()
    }

    /// Returns the name of the node that `conn` leads to, or an empty string if it is not known.
    pub(super) fn node_name(&self, conn: ConnId) -> String {
        self.get(conn).map(|uplink| uplink.node_name.clone()).unwrap_or_default()
    }

    /// Returns the key by which nodes recognize the tunnels of a TCP listener.
    pub(super) fn resumption_key(&self, listener: ListenerKey) -> Secret {
        self.handshaker.resumption_key(listener)
    }

    /// Sets the deadline of a connection, replacing any previous one.
    pub(super) fn set_deadline(&mut self, conn: ConnId, due: Option<Instant>) {
        if let Some(uplink) = self.get_mut(conn) {
            uplink.deadline = due;
        }
    }

    pub(super) fn dial(&mut self, io: &mut Io, at: RegistrationId, to: SocketAddr) -> ConnId {
        let conn = io.allocate_id();
        let deadline = io.dial(conn, to, self.transport);
        self.conns.insert(conn, Uplink::new(io.now(), at, deadline));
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
        more: Fields,
    ) {
        if let Some(uplink) = self.conns.get_mut(conn) {
            uplink.start_handshake(io, &self.handshaker, endpoint, tcp, more);
            io.mark_dirty(conn);
        }
    }

    /// Turns a connection whose handshake was accepted into a tunnel.
    pub(super) fn open_tunnel(&mut self, io: &Io, conn: ConnId) {
        let Some(uplink) = self.conns.get_mut(conn) else { return };
        uplink.open_tunnel(io, &mut self.handshaker);
        let listener = uplink.registration.listener;
        let Some(tunnel) = uplink.tunnel_mut() else { return };
        // Send the state together with HELLO, after which the node starts using the tunnel.
        if self.unhealthy_listeners.contains(&listener) {
            tunnel.send_health(false);
        }
        if self.has_rejected_config {
            tunnel.send_config_state(false);
        }
    }

    /// Resets a stream of a tunnel because memory is short.
    pub(super) fn shed_stream(&mut self, io: &mut Io, conn: ConnId, stream: StreamId) {
        if let Some(uplink) = self.conns.get_mut(conn) {
            uplink.shed_stream(io.now(), stream);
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
        match self.conns.get_mut(conn)?.poll(io, conn, self.paused)? {
            Progress::Event(event) => Some(event),
            Progress::Retired => {
                let is_new = self.retired_tunnels.insert(conn);
                let why = DisconnectReason::Reason(Reason::HeartbeatTimeout);
                is_new.then_some(UplinkEvent::Closed(why))
            }
            Progress::Refused(event) => {
                self.remove(io, conn);
                Some(event)
            }
            Progress::HandshakeFailed(reason) => {
                self.abort_attempt(io, conn, DisconnectReason::Reason(reason))
            }
            Progress::Closed(reason) => {
                let fault = self.remove(io, conn);
                let why = fault.map_or(DisconnectReason::Reason(reason), DisconnectReason::Fault);
                Some(UplinkEvent::Closed(why))
            }
        }
    }

    /// Removes a connection that has not become a tunnel.
    fn abort_attempt(
        &mut self,
        io: &mut Io,
        conn: ConnId,
        why: DisconnectReason,
    ) -> Option<UplinkEvent> {
        let event = self.conns.get_mut(conn)?.abort(why);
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
            uplink.on_negotiating();
        }
    }

    /// Handles the expiry of a connection's deadline.
    pub(super) fn on_timeout(&mut self, io: &mut Io, conn: ConnId) -> Option<UplinkEvent> {
        self.set_deadline(conn, None);
        match self.get(conn)?.attempt_timeout_reason() {
            Some(why) => self.abort_attempt(io, conn, why),
            None => Some(UplinkEvent::Timeout),
        }
    }

    /// Passes an input to `conn`, if it is a tunnel.
    #[inline]
    fn handle_input(&mut self, io: &mut Io, conn: ConnId, input: tunnel::Input<CallId>) {
        if let Some(tunnel) = self.tunnel_mut(conn) {
            tunnel.handle(io.now(), input);
            io.mark_dirty(conn);
        }
    }

    #[inline]
    fn tunnel_mut(&mut self, conn: ConnId) -> Option<&mut tunnel::Machine<CallId>> {
        self.conns.get_mut(conn)?.tunnel_mut()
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
            if let Some(uplink) = self.get_mut(conn) {
                uplink.probe(io, conn);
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
                uplink.mark_stopping(io, conn);
            }
        }
    }

    /// Implements [`Host::retired_tunnels`](crate::host::Host::retired_tunnels).
    pub(super) fn retired_tunnels(&self) -> Vec<(ConnId, Option<Instant>)> {
        let since = |conn| self.get(conn)?.undelivered_since();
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
            if let Some(tunnel) = self.tunnel_mut(conn) {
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
            if let Some(tunnel) = self.tunnel_mut(conn) {
                tunnel.send_health(healthy);
                io.mark_dirty(conn);
            }
        }
    }

    /// Reports the restrictions of a tunnel's listener to the node.
    pub(super) fn send_access_report(&mut self, io: &mut Io, conn: ConnId, report: &AccessReport) {
        if let Some(tunnel) = self.tunnel_mut(conn) {
            tunnel.send_access_report(report);
            io.mark_dirty(conn);
        }
    }

    /// Replaces the token and sends the new one on all tunnels. Returns `false` if the token is
    /// unchanged or invalid.
    pub(super) fn replace_token(&mut self, io: &mut Io, token: BearerToken) -> bool {
        let Some(token) = self.handshaker.replace_token(token) else { return false };
        for conn in self.conns_for_listener(None) {
            self.handle_rpc_input(io, conn, rpc::Input::Token(token.clone()));
        }
        true
    }
}
