//! What a worker near its connection limit must know about a tunnel, and its decision on a new one.

use super::{AgentConnection, PendingCheck, Stage};
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::proxy::local_response;
use crate::routing::{RouteKey, TunnelState};

/// The facts that determine whether another node's tunnels can replace a tunnel.
#[derive(Debug)]
pub(in crate::node) struct TunnelProfile {
    pub(in crate::node) key: RouteKey,
    pub(in crate::node) state: TunnelState,
    pub(in crate::node) is_shortcut: bool,
}

impl AgentConnection {
    /// Continues or refuses the registration that waits for the worker's decision on its room.
    pub(in crate::node) fn on_room_checked(&mut self, now: Instant, has_room: bool) {
        let now = self.clock.advance(now);
        let Some(waiting) = self.pending_check.take() else { return };
        let PendingCheck::Quotas(admitted) = *waiting else { return };
        if has_room {
            self.claim_quota(now, admitted);
        } else if let Stage::Opening(handshake) = &mut self.stage {
            // After 429, an agent eventually abandons a move for which no node has room. Without
            // `Retry-After`, its backoff grows to minutes, but only while it has another tunnel.
            let mut reply =
                local_response::error_with_message(Reason::QuotaExceeded, &NO_ROOM_MESSAGE, "");
            reply.0.fields.retain(|name, _| name != b"retry-after");
            handshake.reply(now, reply);
        }
        self.poll_handshake(now);
    }

    /// Returns the profile of the tunnel, or of the registration that waits for a decision.
    pub(in crate::node) fn profile(&self) -> Option<TunnelProfile> {
        if let Some(PendingCheck::Quotas(admitted)) = self.pending_check.as_deref() {
            return Some(TunnelProfile {
                key: admitted.key.clone(),
                state: admitted.origin.state.clone(),
                is_shortcut: admitted.shortcut.is_some(),
            });
        }
        let registration = self.registration.as_ref()?;
        Some(TunnelProfile {
            key: registration.key.clone(),
            state: registration.origin.state.clone(),
            is_shortcut: registration.bypassed_node.is_some(),
        })
    }

    /// Returns whether the tunnel has no call, and has sent the last bytes of its earlier calls.
    pub(in crate::node) fn can_close_without_loss(&self) -> bool {
        matches!(&self.stage, Stage::Open(tunnel)
            if tunnel.calls() == 0 && tunnel.outbox().is_empty() && !tunnel.rpc().has_message())
    }
}

const NO_ROOM_MESSAGE: &str =
    "this node is near its connection limit, and another node already serves the endpoint";
