//! Limits how long a stopping tunnel without calls waits for a silent node.

use super::calls::CallId;
use super::liveness::STALL_TIMEOUT;
use crate::basics::pause::PauseDetector;
use crate::basics::time::Instant;
use crate::basics::varint::to_u64;
use crate::protocols::tunnel;
use core::time::Duration;

type Tunnel = tunnel::Machine<CallId>;

/// Detects that a node does not acknowledge a DRAIN, long before the heartbeat times out.
#[derive(Default, Debug)]
pub(super) struct DrainTimeout {
    /// The end of the current wait, once the tunnel is stopping.
    deadline: Option<Instant>,
    /// Whether the tunnel had no calls at the start of the wait.
    was_idle: bool,
    /// The bytes written between the last two pongs, and since the last pong. They can still be
    /// queued ahead of the DRAIN. All earlier bytes preceded a ping that the node has answered.
    unacknowledged_bytes: [u32; 2],
}

impl DrainTimeout {
    /// Starts the wait, or restarts it.
    #[cold]
    pub(super) fn start(&mut self, now: Instant, tunnel: &Tunnel) {
        let written: u64 = self.unacknowledged_bytes.into_iter().map(u64::from).sum();
        let queued = written + to_u64(tunnel.outbox().len());
        let delivery = Duration::from_millis(queued / SLOW_LINK_BYTES_PER_MS);
        let round_trips = tunnel.rpc().latest_rtt().saturating_mul(2);
        // A long heartbeat interval indicates a link with long gaps.
        let silence = STALL_TIMEOUT.max(tunnel.rpc().limits.heartbeat / 4);
        self.deadline = Some(now + silence + round_trips + delivery);
        self.was_idle = tunnel.calls() == 0;
    }

    pub(super) fn on_sent(&mut self, count: usize) {
        let [_, latest] = &mut self.unacknowledged_bytes;
        *latest = latest.saturating_add(count.try_into().unwrap_or(u32::MAX));
    }

    pub(super) const fn on_pong(&mut self) {
        let [_, latest] = self.unacknowledged_bytes;
        self.unacknowledged_bytes = [latest, 0];
    }

    pub(super) fn on_received(&mut self, now: Instant, tunnel: &Tunnel) {
        if self.deadline.is_some() {
            self.start(now, tunnel);
        }
    }

    /// Returns `true` if the tunnel has been idle and silent for a whole wait.
    pub(super) fn tick(&mut self, now: Instant, tunnel: &Tunnel) -> bool {
        let Some(due) = self.deadline.take_if(|due| *due <= now) else { return false };
        if !self.was_idle {
            self.start(now, tunnel);
        } else if PauseDetector::FOR_RESPONSES.was_paused(now, due) {
            // This process was not running, so the response may be waiting in the socket.
            self.deadline = Some(PauseDetector::FOR_RESPONSES.extended_deadline(now));
        }
        self.deadline.is_none()
    }

    pub(super) const fn deadline(&self) -> Option<Instant> {
        self.deadline
    }
}

/// The rate at which queued bytes are assumed to reach the node: 128 kbit/s.
const SLOW_LINK_BYTES_PER_MS: u64 = 16;
