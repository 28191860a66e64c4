//! Agent connections as shortcuts: extra tunnels that let an entry node reach an agent without
//! going through the owning node (`spec/shortcuts.md`).

use super::{AgentConnection, ServerHandshake, Stage};
use crate::head::ResponseHead;
use crate::http1::server::Request;
use crate::id::Boot;
use crate::outbox::Outbox;
use crate::rpc;
use crate::server::status::ShortcutKind;
use crate::time::Instant;
use bytes::BytesMut;
use core::net::SocketAddr;

impl AgentConnection {
    /// Offers the agent a shortcut (a direct tunnel) to the entry node `first`, or withdraws the
    /// offer.
    pub(in crate::server) fn offer_shortcut(&mut self, now: Instant, first: Boot, wanted: bool) {
        self.stage.rpc(now, rpc::Input::Shortcut(first, wanted));
    }

    /// Accepts the agent's handshake and releases the socket, so that this node can relay its raw
    /// bytes to another node (a splice).
    ///
    /// Returns the agent's address, the bytes received after the handshake, and the unsent output.
    /// Returns `None` if the agent has already closed its side.
    pub(in crate::server) fn switch_to_raw(
        &mut self,
        now: Instant,
        answer: ResponseHead,
    ) -> Option<(SocketAddr, BytesMut, Outbox)> {
        let ((early, outbox), ended) = self.stage.take_handshake()?.into_raw(now, answer);
        (!ended).then_some((self.peer, early, outbox))
    }

    /// Continues a handshake that started on the gossip port. With `request`, another node asks to
    /// relay an agent's tunnel to this node (a spliced shortcut).
    pub(in crate::server::tunnel) fn take_over_splice(
        &mut self,
        now: Instant,
        handshake: ServerHandshake,
        request: &Request,
    ) {
        (self.stage, self.spliced) = (Stage::Opening(handshake), true);
        self.requested(now, request);
        self.open(now);
    }

    /// Returns the node that this tunnel bypasses, or `None` if it is a regular tunnel and not a
    /// shortcut.
    pub(in crate::server) fn holder(&self) -> Option<Boot> {
        self.registration.as_ref()?.holder
    }

    /// Returns the node that relays this tunnel's bytes, or `None` if the agent is connected
    /// directly.
    pub(in crate::server) fn spliced_by(&self) -> Option<Boot> {
        self.holder().filter(|_| self.spliced)
    }

    /// Returns whether the agent is connected directly or relayed (spliced) through another node.
    /// Meaningful only if the tunnel is a shortcut.
    pub(super) const fn shortcut_kind(&self) -> ShortcutKind {
        if self.spliced { ShortcutKind::Spliced } else { ShortcutKind::Direct }
    }
}
