//! Signs of life, and what a tunnel saves while nothing else goes by it.

use super::frame::Kind;
use super::machine::Machine;
use crate::id::StreamId;
use crate::stream_map::StreamMap;
use crate::time::Instant;
use core::time::Duration;

/// Signs of life.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pulse {
    /// When the peer counts as lost if nothing comes.
    pub(super) silence: Instant,
    /// Whether the peer was given more time, since something came last, for what we slept through.
    pub(super) excused: bool,
    /// When to send the next ping.
    pub(super) beat: Instant,
    /// Pings sent so far; the number of the last one is its token.
    pub(super) pings: u64,
    /// The round-trip time, once a pong has come.
    pub(super) rtt: Option<Duration>,
    /// The shortest of them.
    pub(super) min_rtt: Option<Duration>,
    /// When the last ping was sent, if its pong is still to come.
    pub(super) waiting: Option<Instant>,
    /// Heartbeats since a call was under way.
    pub(super) idle: u8,
}

impl<T: Copy> Machine<T> {
    /// Whether no call was under way since the last heartbeat, or ever: queues are not worth their
    /// memory then.
    pub(crate) const fn is_idle(&self) -> bool {
        self.pulse.idle > 0
    }

    /// The shortest round trip so far: one that has waited behind nothing.
    pub(crate) const fn min_rtt(&self) -> Option<Duration> {
        self.pulse.min_rtt
    }

    /// Notes a sign of life.
    pub(super) fn heard(&mut self) {
        self.pulse.silence = self.clock.now() + self.limits.heartbeat.saturating_mul(2);
        self.pulse.excused = false;
    }

    /// Sends a ping, unless one is unanswered.
    pub(super) fn beat(&mut self) {
        self.count_idle();
        let rests = self.is_at_rest() && !self.is_dialer();
        self.beat_in(if rests { 6 } else { 4 });
        if rests {
            self.pulse.beat =
                Instant::from_nanos(self.pulse.beat.as_nanos() / REST_STEP * REST_STEP);
        }
        if self.pulse.waiting.is_none() {
            self.ping();
        }
    }

    /// The peer has pinged. While nothing is under way one side's pings are enough, and that is the
    /// acceptor's.
    pub(super) fn pinged(&mut self) {
        if self.is_dialer() && self.streams.is_empty() {
            self.count_idle();
            self.beat_in(if self.is_at_rest() { 7 } else { 5 });
        }
    }

    pub(super) fn ping(&mut self) {
        self.pulse.pings += 1;
        self.pulse.waiting = Some(self.clock.now());
        self.sender.frame(Kind::Ping, StreamId(0), &self.pulse.pings.to_be_bytes());
    }

    /// Counts a heartbeat without calls, and gives back the memory that they took.
    fn count_idle(&mut self) {
        if self.streams.is_empty() {
            self.pulse.idle = self.pulse.idle.saturating_add(1);
            self.streams = StreamMap::new();
            self.reader.shrink();
        }
    }

    /// Sets the next ping, in so many quarters of a heartbeat.
    fn beat_in(&mut self, quarters: u32) {
        self.pulse.beat = self.clock.now() + self.limits.heartbeat.saturating_mul(quarters) / 4;
    }

    /// Whether it has long been idle, and pings are answered so soon that they may be sent later.
    fn is_at_rest(&self) -> bool {
        let prompt = self.pulse.rtt.is_some_and(|rtt| rtt <= self.limits.heartbeat / 20);
        let usual = self.ours.usual_heartbeat && self.theirs.usual_heartbeat;
        self.pulse.idle > REST_AFTER && usual && prompt && self.pulse.waiting.is_none()
    }

    const fn is_dialer(&self) -> bool {
        self.local.next % 2 == 1
    }
}

/// Heartbeats without a call after which a tunnel is at rest.
const REST_AFTER: u8 = 6;
/// Nanoseconds, at whose multiples tunnels at rest are pinged: to wake a process costs more than a ping,
/// so all that are due within them share a turn.
const REST_STEP: u64 = 100_000_000;
