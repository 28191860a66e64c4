//! Receive-side flow control: window auto-tuning and granting credit.

use super::frame::Kind;
use super::machine::Machine;
use super::stream::{FairnessGroup, Stage};
use crate::basics::id::StreamId;
use crate::basics::limits::Limits;
use crate::basics::varint;
use core::time::Duration;

impl<T: Copy> Machine<T> {
    /// Enlarges a stream's receive window as soon as a request without a body is sent on a
    /// high-latency link, so that the response does not stall waiting for credit. Applies only
    /// while the tunnel has used less than a quarter of its budget for window growth, so that
    /// silent streams cannot starve active ones.
    pub(super) fn grow_window_early(&mut self, id: StreamId) {
        if self.is_high_latency() && self.is_growth_below_fraction(4) {
            self.grow_window(id, self.local_settings.initial_window);
            self.grant_credit(id);
        }
    }

    /// Records that the consumer took `count` bytes, auto-tunes the window, and grants more credit.
    pub(super) fn on_consumed(&mut self, id: StreamId, count: usize) {
        // On a high-latency link, measure the consumption rate after a quarter of a window instead
        // of a whole one, so that the window grows in time. In TCP slow start, the first window
        // takes many round trips and the next only a few, and packet loss delays credit by several
        // more.
        let early = self.is_high_latency() && self.is_growth_below_fraction(2);
        let Some(stream) = self.streams.get_mut(id) else { return };
        let size = stream.receive_window.size();
        let enough = if early { size / 4 } else { size };
        let sample = stream.receive_window.on_consumed(count, enough, self.clock.now());
        if stream.is_response_declined && !stream.has_unconsumed_request() {
            return self.end_abandoned_call(id);
        }
        if stream.inbound == Stage::Ended {
            return;
        }
        let most = self.heartbeat.rtt.unwrap_or_default().saturating_mul(WINDOW_GROWTH_RTTS);
        if let Some((taken, _)) = sample.filter(|(_, span)| *span <= most) {
            self.grow_window(id, taken);
        }
        self.grant_credit(id);
        if sample.is_some_and(|(_, span)| span > most) {
            self.remeasure_rtt();
        }
    }

    /// Grows a stream's receive window after `taken` bytes were consumed quickly. The window must
    /// grow faster than TCP's congestion window, or TCP would mistake the flow-control limit for
    /// the path's capacity and be slow to recover.
    fn grow_window(&mut self, id: StreamId, taken: usize) {
        let (spare_budget, plenty) =
            (self.remaining_window_budget(), self.is_growth_below_fraction(2));
        let Some(stream) = self.streams.get(id) else { return };
        let size = stream.receive_window.size();
        let wanted = taken.min(size).saturating_mul(if plenty { 3 } else { 1 });
        let more = wanted.min(self.limits.window_bytes_max.saturating_sub(size)).min(spare_budget);
        let more = self.cap_growth_to_group_share(&stream.group, more);
        if let Some(stream) = self.streams.get_mut(id) {
            stream.receive_window.grow(more);
            self.window_growth += more;
        }
    }

    /// Limits the growth `more` so that a group never holds more of the growth budget than remains
    /// spare (dynamic thresholds; Choudhury and Hahne, 1998). Windows never shrink, so the stalled
    /// streams of one group could otherwise keep the whole budget.
    fn cap_growth_to_group_share(&self, group: &FairnessGroup, more: usize) -> usize {
        let spare = self.remaining_window_budget();
        // Skip the scan if the limit would hold even if all growth so far were this group's.
        if group.is_none() || more <= spare.saturating_sub(self.window_growth) / 2 {
            return more;
        }
        let members = self.streams.iter().filter(|(_, stream)| stream.group == *group);
        let held = members
            .map(|(_, stream)| stream.receive_window.size() - self.local_settings.initial_window)
            .sum();
        more.min(spare.saturating_sub(held) / 2)
    }

    fn grant_credit(&mut self, id: StreamId) {
        if let Some(grant) =
            self.streams.get_mut(id).and_then(|stream| stream.receive_window.take_credit())
        {
            self.sender.send_header_block(Kind::Credit, id, false, usize::MAX, |out| {
                varint::put(out, varint::to_u64(grant));
            });
        }
    }

    /// Measures the RTT again during a bulk transfer. Under load, credit and data queue behind the
    /// bytes in flight, so the RTT is higher than the last ping showed.
    fn remeasure_rtt(&mut self) {
        let now = self.clock.now();
        if self.heartbeat.ping_sent_at.is_none()
            && now.since(self.rtt_measured_at) >= RTT_REMEASURE_INTERVAL
        {
            self.rtt_measured_at = now;
            self.ping();
        }
    }

    /// Returns `true` on a high-latency link. Uses the minimum RTT, because a nearby peer under
    /// load also responds slowly.
    pub(crate) fn is_high_latency(&self) -> bool {
        self.min_rtt().is_some_and(|rtt| rtt >= HIGH_LATENCY_RTT)
    }

    /// Returns the total bytes by which the tunnel's receive windows may still grow beyond their
    /// initial sizes.
    fn remaining_window_budget(&self) -> usize {
        self.limits.tunnel_bytes - total_initial_window_bytes(&self.limits) - self.window_growth
    }

    /// Returns `true` if the tunnel's receive windows have grown by less than the fraction `1 /
    /// parts` of the total growth allowed.
    fn is_growth_below_fraction(&self, parts: usize) -> bool {
        self.window_growth < (self.window_growth + self.remaining_window_budget()) / parts
    }
}

/// Returns the sum of all initial receive windows if both sides open the maximum number of streams.
pub(super) fn total_initial_window_bytes(limits: &Limits) -> usize {
    limits.window_bytes.saturating_mul(limits.streams).saturating_mul(2)
}

/// The RTT from which a connection counts as a high-latency link.
const HIGH_LATENCY_RTT: Duration = Duration::from_millis(10);
/// A receive window is enlarged if it is consumed within this many round trips, because it may be
/// limiting the sender. One round trip would be enough in theory. The margin covers head-of-line
/// blocking after packet loss, and windows that have just grown.
const WINDOW_GROWTH_RTTS: u32 = 4;
/// The minimum interval between the RTT measurements that window auto-tuning triggers.
const RTT_REMEASURE_INTERVAL: Duration = Duration::from_millis(100);
