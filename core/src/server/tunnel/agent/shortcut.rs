//! What an agent's connection has to do with shortcuts (`spec/shortcuts.md`).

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
    /// Tells the agent whether it should have a shortcut to this node.
    pub(in crate::server) fn offer_shortcut(&mut self, now: Instant, first: Boot, wanted: bool) {
        self.stage.rpc(now, rpc::Input::Shortcut(first, wanted));
    }

    /// Answers the handshake, and leaves the connection to a splice, unless it has ended. Returns where the
    /// agent is, what else it has sent, and what is to be sent to it.
    pub(in crate::server) fn switch_to_raw(
        &mut self,
        now: Instant,
        answer: ResponseHead,
    ) -> Option<(SocketAddr, BytesMut, Outbox)> {
        let ((early, outbox), ended) = self.stage.take_handshake()?.into_raw(now, answer);
        (!ended).then_some((self.peer, early, outbox))
    }

    /// Its handshake has begun as another node's, which asks so.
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

    /// The node for whose tunnel it stands in, if it is a shortcut.
    pub(in crate::server) fn holder(&self) -> Option<Boot> {
        self.registration.as_ref()?.holder
    }

    /// The node through which it runs, if it does.
    pub(in crate::server) fn spliced_by(&self) -> Option<Boot> {
        self.holder().filter(|_| self.spliced)
    }

    /// Which way it takes, as a shortcut.
    pub(super) const fn shortcut_kind(&self) -> ShortcutKind {
        if self.spliced { ShortcutKind::Spliced } else { ShortcutKind::Direct }
    }
}
