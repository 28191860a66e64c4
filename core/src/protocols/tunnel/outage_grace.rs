//! Holds the sessions of an agent's tunnel through a network outage (`spec/rpc.md`).
//!
//! A request can be retried on another tunnel, but a TCP connection or WebSocket cannot. At a
//! timeout, a tunnel that carries such sessions is therefore *retired* instead of closed.

use super::{Input, Machine};
use crate::basics::limits::Limits;
use crate::basics::machine::Machine as _;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use core::time::Duration;

/// Decides how long one side of a tunnel waits for a silent peer.
#[derive(Default, Debug)]
pub(crate) struct OutageGrace {
    /// When the last answered ping was sent. The peer has received everything written before.
    last_acked_ping_at: Instant,
    /// When to stop waiting for the peer. A heartbeat or write timeout sets it; a pong clears it.
    expires_at: Option<Instant>,
}

impl OutageGrace {
    /// Records a pong, which shows that both directions work.
    pub(crate) fn on_round_trip(&mut self, now: Instant, rtt: Duration) {
        let last_acked_ping_at = Instant::ZERO + now.since(Instant::ZERO).saturating_sub(rtt);
        *self = Self { last_acked_ping_at, expires_at: None };
    }

    /// Postpones the timeouts of a silent tunnel that has sessions, unless the local side
    /// `is_stopping`. Call this before each tick of the tunnel. Returns `true` if the tunnel has
    /// just been retired.
    pub(crate) fn tick<T: Copy>(
        &mut self,
        now: Instant,
        tunnel: &mut Machine<T>,
        is_stopping: bool,
    ) -> bool {
        let was_retired = tunnel.rpc.is_retired();
        // An operator who lowers the write timeout expects it to close the tunnel on time.
        let extends_writes =
            tunnel.rpc.limits.tunnel_write_timeout >= Limits::default().tunnel_write_timeout;
        // If only the outgoing direction fails, data still arrives and the heartbeat does not time
        // out. The write timeout detects such an outage instead.
        let is_blocked =
            extends_writes && tunnel.ws.has_write_timed_out(now) && tunnel.rpc.is_ping_overdue(now);
        if tunnel.rpc.is_retired_and_idle() {
            tunnel.handle(now, Input::Close(Reason::Closed));
        } else if (tunnel.rpc.has_timed_out(now) || is_blocked)
            && !is_stopping
            && tunnel.rpc.has_default_heartbeat()
            && tunnel.rpc.has_tcp_or_upgraded_calls()
            && now < *self.expires_at.get_or_insert(now + GRACE_MAX)
        {
            tunnel.rpc.retire(now + CHECK_INTERVAL);
        }
        // Writes can resume long after reads, because each direction has its own backoff.
        if extends_writes && self.expires_at.is_some_and(|until| now < until) {
            tunnel.ws.restart_write_timeout(now);
        }
        tunnel.rpc.is_retired() && !was_retired
    }

    /// During an outage, returns the earliest time at which undelivered data can have been written.
    pub(crate) fn undelivered_since(&self) -> Option<Instant> {
        self.expires_at.map(|_| self.last_acked_ping_at)
    }
}

/// How long sessions are held after the first timeout. TCP doubles its retransmission timeout,
/// so a connection can stay silent for 180 s because of an outage of 90 s.
const GRACE_MAX: Duration = Duration::from_secs(190);
/// How often a silent tunnel checks that it still has a reason to stay open.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
