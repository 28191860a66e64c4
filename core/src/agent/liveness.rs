//! Detects that a tunnel has stalled, long before its heartbeat times out.

use super::calls::CallId;
use crate::basics::machine::Machine as _;
use crate::basics::pause::PauseDetector;
use crate::basics::time::Instant;
use crate::protocols::{rpc, tunnel};
use core::time::Duration;

type Tunnel = tunnel::Machine<CallId>;

/// Watches for a response to the pings of one tunnel. An idle tunnel needs no timer or extra ping.
#[derive(Default, Debug)]
pub(super) struct Liveness {
    timer: Option<(Instant, TimeoutAction)>,
    /// The number of calls that the tunnel had accepted when data last arrived.
    calls_at_last_receive: u64,
    /// The number of extra pings that may still follow the last call.
    extra_pings_remaining: u8,
    is_stalled: bool,
    pending_change: Option<Change>,
}

/// What happens if no data arrives before the timer fires.
#[derive(Clone, Copy, Debug)]
enum TimeoutAction {
    Probe,
    Report(Change),
}

/// A change of a tunnel's liveness.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Change {
    /// A ping is unanswered, which congestion can also cause.
    Stalled,
    /// A ping is unanswered after sleep or a route change.
    StalledOnNewNetwork,
    /// Data has arrived after one of the other changes.
    Recovered,
}

impl Liveness {
    /// Records that the tunnel has received data.
    pub(super) fn on_received(&mut self, now: Instant, tunnel: &Tunnel) {
        let calls = tunnel.rpc().calls_accepted();
        if calls != self.calls_at_last_receive && tunnel.rpc().has_default_heartbeat() {
            self.calls_at_last_receive = calls;
            self.extra_pings_remaining = EXTRA_PINGS;
        }
        if matches!(self.timer, Some((_, TimeoutAction::Report(Change::StalledOnNewNetwork))))
            && tunnel.rpc().awaits_pong()
        {
            // The data may have been in the socket since before the network changed.
            self.await_pong(now, tunnel);
        } else {
            self.timer =
                (self.extra_pings_remaining > 0).then(|| (now + PROBE_DELAY, TimeoutAction::Probe));
        }
        if core::mem::take(&mut self.is_stalled) {
            self.pending_change = Some(Change::Recovered);
        }
    }

    /// Pings the node after sleep or a route change.
    pub(super) fn on_network_changed(&mut self, now: Instant, tunnel: &mut Tunnel) {
        tunnel.handle(now, tunnel::Input::Rpc(rpc::Input::Ping));
        self.await_pong(now, tunnel);
    }

    #[cold]
    fn await_pong(&mut self, now: Instant, tunnel: &Tunnel) {
        let rtt = tunnel.rpc().min_rtt().unwrap_or_default();
        let due = now + NETWORK_CHANGE_TIMEOUT + rtt.saturating_mul(2);
        self.timer = Some((due, TimeoutAction::Report(Change::StalledOnNewNetwork)));
    }

    /// Fires the timer. Call this after each tick of the tunnel, which may have sent a ping.
    pub(super) fn tick(&mut self, now: Instant, tunnel: &mut Tunnel) {
        let mut is_in_use = tunnel.calls() > 0;
        match self.timer.take_if(|(due, _)| *due <= now) {
            Some((_, TimeoutAction::Probe)) => {
                self.extra_pings_remaining -= 1;
                is_in_use = true;
                tunnel.handle(now, tunnel::Input::Rpc(rpc::Input::Ping));
            }
            // This process was not running, so the response may be waiting in the socket.
            Some((due, step)) if PauseDetector::FOR_RESPONSES.was_paused(now, due) => {
                self.timer = Some((PauseDetector::FOR_RESPONSES.extended_deadline(now), step));
            }
            Some((_, TimeoutAction::Report(change))) => {
                self.is_stalled = true;
                self.pending_change = Some(change);
            }
            None => {}
        }
        let rpc = tunnel.rpc();
        if is_in_use && rpc.awaits_pong() && rpc.has_default_heartbeat() && !self.is_stalled {
            let due = now + STALL_TIMEOUT + rpc.latest_rtt().saturating_mul(2);
            self.timer.get_or_insert((due, TimeoutAction::Report(Change::Stalled)));
        }
    }

    pub(super) const fn poll(&mut self) -> Option<Change> {
        self.pending_change.take()
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.timer.map(|(due, _)| due)
    }

    pub(super) const fn is_stalled(&self) -> bool {
        self.is_stalled
    }
}

/// The number of extra pings after a call. If a NAT gets a new address, the agent sees only that
/// calls stop arriving.
const EXTRA_PINGS: u8 = 2;
/// The silence that precedes each extra ping.
const PROBE_DELAY: Duration = Duration::from_millis(1_500);
/// How long a ping may take beyond two round trips. It allows for three TCP retransmissions.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_millis(2_500);
/// The same limit after sleep or a route change.
const NETWORK_CHANGE_TIMEOUT: Duration = Duration::from_millis(500);
