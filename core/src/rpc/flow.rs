//! Flow control of what is received: when windows grow, and credit is granted.

use super::frame::Kind;
use super::machine::Machine;
use super::stream::Stage;
use crate::id::StreamId;
use crate::limits::Limits;
use crate::varint;
use core::time::Duration;

impl<T: Copy> Machine<T> {
    /// A whole request has gone. Over a long way its response need not wait for its first credit.
    /// Those that stay silent leave others room to grow fast.
    pub(super) fn grant_ahead(&mut self, id: StreamId) {
        if self.is_far() && self.has_grown_below(4) {
            self.grow(id, self.ours.window);
            self.grant(id);
        }
    }

    /// Notes that the consumer took bytes, and grants more.
    pub(super) fn taken(&mut self, id: StreamId, count: usize) {
        // TCP that begins slowly takes many round trips for one window and few for the next, and
        // credit that waits behind lost packets comes several late.
        let early = self.is_far() && self.has_grown_below(2);
        let Some(stream) = self.streams.get_mut(id) else { return };
        let size = stream.window.size();
        let enough = if early { size / 4 } else { size };
        let sample = stream.window.taken(count, enough, self.clock.now());
        if stream.abandoned && !stream.is_undelivered() {
            return self.end_abandoned(id);
        }
        if stream.inbound == Stage::Ended {
            return;
        }
        let most = self.pulse.rtt.unwrap_or_default().saturating_mul(FAST);
        if let Some((taken, _)) = sample.filter(|(_, span)| *span <= most) {
            self.grow(id, taken);
        }
        self.grant(id);
        if sample.is_some_and(|(_, span)| span > most) {
            self.measure_again();
        }
    }

    /// So many bytes were taken fast. A window grows faster than that of TCP, which would take our
    /// pace for that of the way, and be slow to learn better.
    fn grow(&mut self, id: StreamId, taken: usize) {
        let (spare, plenty) = (self.spare(), self.has_grown_below(2));
        let Some(stream) = self.streams.get_mut(id) else { return };
        let size = stream.window.size();
        let wanted = taken.min(size).saturating_mul(if plenty { 3 } else { 1 });
        let more = wanted.min(self.limits.window_bytes_max.saturating_sub(size)).min(spare);
        stream.window.grow(more);
        self.grown += more;
    }

    fn grant(&mut self, id: StreamId) {
        if let Some(grant) = self.streams.get_mut(id).and_then(|stream| stream.window.grant()) {
            self.sender.block(Kind::Credit, id, false, usize::MAX, |out| {
                varint::put(out, varint::wide(grant));
            });
        }
    }

    /// Measures the round trip while there is much to carry: credit and data wait behind what is
    /// on its way, and take longer then than the last ping did.
    fn measure_again(&mut self) {
        let now = self.clock.now();
        if self.pulse.waiting.is_none() && now.since(self.measured) >= REMEASURE {
            self.measured = now;
            self.ping();
        }
    }

    /// By the shortest round trip: a near peer that is busy answers late too.
    fn is_far(&self) -> bool {
        self.min_rtt().is_some_and(|rtt| rtt >= FAR)
    }

    /// Bytes by which windows may still grow.
    fn spare(&self) -> usize {
        self.limits.tunnel_bytes - first_windows(&self.limits) - self.grown
    }

    /// Whether they have grown by less than one of so many parts of what they may.
    fn has_grown_below(&self, parts: usize) -> bool {
        self.grown < (self.grown + self.spare()) / parts
    }
}

/// What the peer may send on new streams without another word, if each side opens all it may.
pub(super) fn first_windows(limits: &Limits) -> usize {
    limits.window_bytes.saturating_mul(limits.streams).saturating_mul(2)
}

/// A round trip from which on a way is long.
pub(crate) const FAR: Duration = Duration::from_millis(10);
/// Round trips within which a whole window is taken if it may be what holds the peer back. It would
/// be one, but for lost packets, behind which everything waits, and for a window that has just grown.
const FAST: u32 = 4;
/// How long a round-trip time that looks too short for a window is believed.
const REMEASURE: Duration = Duration::from_millis(100);
