//! Opens and uses the links to other nodes, and passes their state to the router.

use super::connections::Kind;
use super::reporter::Count;
use super::{Worker, tunnels};
use crate::basics::id::{ConnId, InstanceId};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::interface::host::Action;
use crate::interface::log_event::DisconnectReason;
use crate::node::connections::tunnel::epochs;
use crate::node::connections::tunnel::outbound::OutboundLink;
use crate::node::message::{CallId, ToControlPlane};
use crate::protocols::rpc::{Reset, StreamEvent};
use crate::routing::Peers;

impl Worker {
    /// Applies a new peer list from the control plane, and closes links to nodes that are no longer
    /// in it.
    pub(super) fn update_peers(&mut self, peers: Arc<Peers>) {
        let gone = self.links.on_new_peers(&peers);
        let before = tunnels::node_count(self.router.peers());
        let node_count = tunnels::node_count(&peers);
        self.router.nodes_mut().set_peers(peers);
        if node_count != before {
            for (_, conn) in self.tunnels.serving() {
                tunnels::send_node_count(&self.io, &mut self.conns, conn, node_count);
            }
        }
        for conn in gone {
            let now = self.io.now();
            self.conns.with_link(conn, |link| link.close(now, Reason::Closed));
        }
    }

    /// Avoids a node whose link has failed or gone silent on some worker. If this worker has links
    /// to the node that are up, it tests those instead.
    pub(super) fn avoid_node(&mut self, instance: InstanceId) {
        let now = self.io.now();
        if !self.links.any(&self.conns, instance, OutboundLink::is_up) {
            self.router.nodes_mut().start_backoff(instance, now, &self.io.config.limits);
        }
        for conn in self.links.to(instance) {
            self.conns.with_link(*conn, |link| link.probe_urgently(now));
        }
    }

    /// Sends a caller's stream event to another node, dialing a link if a new call needs one.
    pub(super) fn send_over_link(
        &mut self,
        instance: InstanceId,
        call: CallId,
        mut event: StreamEvent,
    ) {
        let begins = matches!(event, StreamEvent::Request { .. });
        let link = if begins {
            let is_any_silent = self.router.nodes().is_silent(instance);
            self.links
                .with_capacity(&self.conns, instance, is_any_silent)
                .or_else(|| self.dial_link(instance))
        } else {
            self.links.for_call(&mut self.conns, instance, call)
        };
        match link {
            Some(conn) => {
                let now = self.io.now();
                let may_be_retry =
                    begins && self.router.nodes().has_new_failure(now, &self.io.config.limits);
                if let StreamEvent::Request { head, .. } = &mut event {
                    epochs::add_to_call(&self.io.snapshot.registry, head);
                }
                self.conns.with_link(conn, |link| {
                    if may_be_retry {
                        link.mark_retry();
                    }
                    link.on_caller_event(now, call, event);
                });
            }
            None if begins => {
                let reset = Reset { reason: Reason::UpstreamLost, started: false };
                self.send_to_caller(call, StreamEvent::Reset(reset));
            }
            // Drop the event: the link that carried this call has closed, and a reset is already on
            // its way to the caller.
            None => {}
        }
    }

    pub(super) fn on_link_up(&mut self, instance: InstanceId) {
        self.router.nodes_mut().mark_up(instance, self.io.now());
        self.reporter.count(Count::LinkOpened);
        let event = self.links.log_up(instance, self.router.peers());
        self.io.actions.extend(event.map(Action::Note));
    }

    /// Reports that the first link to a node has gone silent, or that the last one has recovered.
    pub(super) fn on_link_silence_changed(&mut self, node: InstanceId) {
        if let Some(is_silent) = self.update_silence(node) {
            self.io.send_to_control_plane(ToControlPlane::LinkSilence { node, is_silent });
            self.release_clients_if_cut_off();
        }
    }

    /// Tests all links, because this node has lost contact with the others.
    pub(super) fn on_cut_off(&mut self) {
        let now = self.io.now();
        for node in self.router.peers().keys() {
            for conn in self.links.to(*node) {
                self.conns.with_link(*conn, |link| link.probe_urgently(now));
            }
        }
        self.release_clients_if_cut_off();
    }

    /// Asks HTTP/2 clients to reconnect once the links confirm that this node is cut off, so that a
    /// load balancer can choose another node. Other clients are released by their next response.
    fn release_clients_if_cut_off(&mut self) {
        let has_silent_link =
            self.router.peers().keys().any(|node| self.router.nodes().is_silent(*node));
        if self.io.snapshot.is_cut_off && has_silent_link {
            self.conns.for_each(&self.io, |entry, now| {
                if matches!(entry.kind, Kind::Http2(_)) {
                    entry.connection_mut().request_reconnect(now);
                }
            });
        }
    }

    pub(super) fn on_link_down(
        &mut self,
        instance: InstanceId,
        conn: ConnId,
        why: Option<DisconnectReason>,
    ) {
        self.links.remove(instance, conn);
        self.update_silence(instance);
        let mut starts_backoff = false;
        if why.is_some() {
            self.reporter.count(Count::LinkLost);
            let limits = &self.io.config.limits;
            starts_backoff = self.router.nodes_mut().start_backoff(instance, self.io.now(), limits);
        }
        if starts_backoff {
            self.io.send_to_control_plane(ToControlPlane::LinkLost(instance));
        }
        let event = self.links.log_down(instance, self.router.peers(), why, starts_backoff);
        self.io.actions.extend(event.map(Action::Note));
    }

    /// Dials another node if it is a known peer.
    fn dial_link(&mut self, instance: InstanceId) -> Option<ConnId> {
        let to = self.router.peers().get(&instance)?.addr;
        self.reporter.count(Count::Dialed);
        let conn = self.links.dial(&mut self.io, to);
        let seed = self.io.seed.fork_at("link", conn.number());
        let now = self.io.now();
        let config = Arc::clone(&self.io.config);
        let mut link =
            OutboundLink::new(now, instance, to, seed, config, Arc::clone(&self.io.snapshot));
        link.enforces_objects = self.io.config.shares_objects();
        if let Some(full) = self.links.oldest(&self.conns, instance) {
            link.mark_overflow(full);
        }
        self.conns.insert(conn, Kind::Outbound(Box::new(link)));
        self.links.add(instance, conn);
        Some(conn)
    }

    /// Records whether a link to `node` is silent, and returns that fact if it is new.
    fn update_silence(&mut self, node: InstanceId) -> Option<bool> {
        let is_silent = self.links.any(&self.conns, node, OutboundLink::is_silent);
        self.router.nodes_mut().set_silent(node, is_silent).then_some(is_silent)
    }
}
