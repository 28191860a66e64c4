//! Heartbeats, RTT measurement, and reducing the memory and wakeups of idle tunnels.

use super::frame::Kind;
use super::hello::Settings;
use super::machine::{ConnectionState, Machine};
use crate::basics::id::StreamId;
use crate::basics::pause::PauseDetector;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::stream_map::StreamMap;
use crate::basics::time::Instant;

/// The heartbeat state of a tunnel.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Heartbeat {
    /// The deadline at which the peer is considered lost unless it sends something.
    pub(super) expires_at: Instant,
    /// Whether the heartbeat deadline has been extended because this process was suspended. This is
    /// allowed only once until more bytes arrive.
    pub(super) extended_after_suspend: bool,
    /// When to send the next ping.
    pub(super) next_ping: Instant,
    /// The number of pings sent (wrapping), which is also the payload of the latest ping.
    pub(super) ping_count: u32,
    /// The latest round-trip time, once a pong has arrived.
    pub(super) rtt: Option<Duration>,
    /// The minimum round-trip time measured so far.
    pub(super) min_rtt: Option<Duration>,
    /// When the outstanding ping was sent, or `None` if no ping is outstanding.
    pub(super) ping_sent_at: Option<Instant>,
    /// The number of heartbeats since a call was last active.
    pub(super) idle_heartbeats: u8,
    /// Whether the tunnel timed out, and stays open only for its TCP connections and WebSockets.
    pub(super) retired: bool,
    /// How many more pongs must arrive to show that the peer has received the last bytes of the
    /// TCP connections that have ended on this side.
    pub(super) pongs_until_delivered: u8,
}

impl<T: Copy> Machine<T> {
    /// Returns `true` if no call has been active since the last heartbeat. An idle tunnel frees its
    /// queues.
    pub(crate) const fn is_idle(&self) -> bool {
        self.heartbeat.idle_heartbeats > 0
    }

    /// Returns the minimum RTT so far, which approximates the path's RTT without queueing delay.
    pub(crate) const fn min_rtt(&self) -> Option<Duration> {
        self.heartbeat.min_rtt
    }

    /// Returns `true` if a ping has been unanswered for a fifth of the heartbeat interval. That is
    /// always the case when the peer's heartbeat timeout expires, if both use the same interval.
    pub(crate) fn is_ping_overdue(&self, now: Instant) -> bool {
        self.heartbeat.ping_sent_at.is_some_and(|at| now.since(at) >= self.limits.heartbeat / 5)
    }

    pub(crate) const fn awaits_pong(&self) -> bool {
        self.heartbeat.ping_sent_at.is_some()
    }

    /// Returns the latest RTT, which includes queueing delay.
    pub(crate) fn latest_rtt(&self) -> Duration {
        self.heartbeat.rtt.unwrap_or_default()
    }

    /// Returns `true` if both sides use the default heartbeat interval.
    pub(crate) fn has_default_heartbeat(&self) -> bool {
        self.peer_settings.uses_default_heartbeat
            && Settings::local(&self.limits).uses_default_heartbeat
    }

    /// Returns `true` if the tunnel carries an established TCP connection or an upgraded call,
    /// or if the end of a TCP connection may still be in transit.
    pub(crate) fn has_tcp_or_upgraded_calls(&self) -> bool {
        self.heartbeat.pongs_until_delivered > 0
            || self.streams.iter().any(|(_, stream)| stream.is_tcp_or_upgraded())
    }

    pub(crate) const fn is_retired(&self) -> bool {
        self.heartbeat.retired
    }

    /// Returns `true` if the tunnel is retired, and has had no call for a whole heartbeat interval.
    pub(crate) const fn is_retired_and_idle(&self) -> bool {
        self.heartbeat.retired
            && self.heartbeat.idle_heartbeats > 1
            && self.heartbeat.pongs_until_delivered == 0
    }

    /// Returns `true` if a tick at `now` would close the tunnel because the peer is silent.
    pub(crate) fn has_timed_out(&self, now: Instant) -> bool {
        let Heartbeat { expires_at, next_ping, extended_after_suspend: extended, .. } =
            self.heartbeat;
        let detector = PauseDetector::new(self.limits.heartbeat / 4);
        let was_paused = detector.was_paused(now, next_ping.min(expires_at));
        self.state == ConnectionState::Open && now >= expires_at && (extended || !was_paused)
    }

    /// Moves the heartbeat deadline for the sessions. All other calls fail, and new calls are
    /// refused from now on.
    pub(crate) fn retire(&mut self, expires_at: Instant) {
        self.heartbeat.expires_at = expires_at;
        if !core::mem::replace(&mut self.heartbeat.retired, true) {
            let others = self.streams.iter().filter(|(_, stream)| !stream.is_tcp_or_upgraded());
            for id in others.map(|(id, _)| id).collect::<Vec<_>>() {
                self.abort(id, Reason::HeartbeatTimeout);
            }
            self.drain();
        }
    }

    /// Resets the heartbeat timeout after receiving bytes from the peer.
    pub(super) fn reset_heartbeat_timeout(&mut self) {
        self.heartbeat.expires_at = self.clock.now() + self.limits.heartbeat.saturating_mul(2);
        self.heartbeat.extended_after_suspend = false;
    }

    /// Schedules the next heartbeat, and sends a ping unless one is outstanding.
    pub(super) fn send_heartbeat(&mut self) {
        self.count_idle_heartbeat();
        let dormant = self.is_dormant() && !self.is_dialer();
        self.schedule_ping(if dormant { 6 } else { 4 });
        if dormant {
            self.heartbeat.next_ping = Instant::from_nanos(
                self.heartbeat.next_ping.as_nanos() / DORMANT_TIMER_STEP * DORMANT_TIMER_STEP,
            );
        }
        if self.heartbeat.ping_sent_at.is_none() {
            self.ping();
        }
    }

    /// Handles a ping from the peer. If this side dialed the tunnel and has no calls, it postpones
    /// its own next ping, because the peer's pings are enough to check liveness.
    pub(super) fn handle_ping(&mut self) {
        if self.is_dialer() && self.streams.is_empty() && self.heartbeat.pongs_until_delivered == 0
        {
            self.count_idle_heartbeat();
            self.schedule_ping(if self.is_dormant() { 7 } else { 5 });
        }
    }

    pub(super) fn ping(&mut self) {
        self.heartbeat.ping_count = self.heartbeat.ping_count.wrapping_add(1);
        self.heartbeat.ping_sent_at = Some(self.clock.now());
        self.sender.send_frame(
            Kind::Ping,
            StreamId(0),
            &u64::from(self.heartbeat.ping_count).to_be_bytes(),
        );
    }

    /// On a tunnel without calls, counts one more idle heartbeat interval and frees the stream map
    /// and the read buffer.
    fn count_idle_heartbeat(&mut self) {
        if self.streams.is_empty() {
            self.heartbeat.idle_heartbeats = self.heartbeat.idle_heartbeats.saturating_add(1);
            self.streams = StreamMap::default();
            self.reader.shrink();
        }
    }

    /// Schedules the next ping after `quarters / 4` times the heartbeat interval.
    fn schedule_ping(&mut self, quarters: u32) {
        self.heartbeat.next_ping =
            self.clock.now() + self.limits.heartbeat.saturating_mul(quarters) / 4;
    }

    /// Returns `true` if pings may be sent less often: the tunnel has long been idle, pongs arrive
    /// promptly, and both sides use the default heartbeat interval.
    fn is_dormant(&self) -> bool {
        let prompt = self.heartbeat.rtt.is_some_and(|rtt| rtt <= self.limits.heartbeat / 20);
        let usual = self.has_default_heartbeat();
        self.heartbeat.idle_heartbeats > DORMANT_AFTER_HEARTBEATS
            && usual
            && prompt
            && self.heartbeat.ping_sent_at.is_none()
    }

    const fn is_dialer(&self) -> bool {
        self.local_calls.next_stream_id % 2 == 1
    }
}

/// The number of idle heartbeats after which a tunnel may ping less often.
const DORMANT_AFTER_HEARTBEATS: u8 = 6;
/// The granularity, in nanoseconds, to which the ping timers of long-idle tunnels are rounded.
/// Waking the process costs more than a ping, so coalescing timers saves CPU time.
const DORMANT_TIMER_STEP: u64 = 100_000_000;
