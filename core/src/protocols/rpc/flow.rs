//! Receive-side flow control: window auto-tuning and granting credit.

use super::frame::Kind;
use super::machine::Machine;
use super::stream::{FairnessGroup, Stage};
use crate::basics::id::StreamId;
use crate::basics::prelude::*;
use crate::basics::varint;

impl<T: Copy> Machine<T> {
    /// Enlarges a stream's receive window as soon as a request without a body is sent on a
    /// high-latency link, so that the response does not stall waiting for credit. Applies only
    /// while less than a quarter of the budgets for window growth is in use, so that silent streams
    /// cannot starve active ones.
    pub(super) fn grow_window_early(&mut self, id: StreamId) {
        if self.is_high_latency() && self.is_growth_below_fraction(id, 4) {
            self.grow_window(id, self.limits.window_bytes, usize::MAX);
            self.grant_credit(id);
        }
    }

    /// Records that the consumer took `count` bytes, auto-tunes the window, and grants more credit.
    pub(super) fn on_consumed(&mut self, id: StreamId, count: usize) {
        // On a high-latency link, measure the consumption rate after a quarter of a window instead
        // of a whole one, so that the window grows in time. In TCP slow start, the first window
        // takes many round trips and the next only a few, and packet loss delays credit by several
        // more.
        let early = self.is_high_latency() && self.is_growth_below_fraction(id, 2);
        let Some(stream) = self.streams.get_mut(id) else { return };
        let size = stream.receive_window.size();
        let enough = if early { size / 4 } else { size };
        let rtt = self.heartbeat.rtt.unwrap_or_default();
        let useful = stream.receive_window.useful_size(self.clock.now(), count, rtt);
        let sample = stream.receive_window.on_consumed(count, enough, self.clock.now());
        if stream.is_response_declined && !stream.has_unconsumed_request() {
            return self.end_abandoned_call(id);
        }
        if stream.inbound == Stage::Ended {
            return;
        }
        let grown = size - self.limits.window_bytes;
        if grown > 0 {
            let allowance =
                stream.receive_growth.as_ref().map_or(grown, |growth| growth.allowance());
            let allowed = allowance.min(useful.saturating_sub(self.limits.window_bytes));
            // Withhold at most half of the credit, so that the sender keeps making progress.
            let shrunk = stream.receive_window.shrink(grown.saturating_sub(allowed).min(count / 2));
            if let Some(growth) = &mut stream.receive_growth {
                growth.set(grown - shrunk);
            }
            self.window_growth -= shrunk;
        }
        let most = rtt.saturating_mul(WINDOW_GROWTH_RTTS);
        if let Some((taken, _)) = sample.filter(|(_, span)| *span <= most) {
            self.grow_window(id, taken, useful);
        }
        self.grant_credit(id);
        if sample.is_some_and(|(_, span)| span > most) {
            self.remeasure_rtt();
        }
    }

    /// Grows a stream's receive window after `taken` bytes were consumed quickly. The window must
    /// grow faster than TCP's congestion window, or TCP would mistake the flow-control limit for
    /// the path's capacity and be slow to recover.
    fn grow_window(&mut self, id: StreamId, taken: usize, useful_size: usize) {
        let spare_budget = self.remaining_window_budget();
        let plenty = self.is_growth_below_fraction(id, 2);
        let Some(stream) = self.streams.get(id) else { return };
        let size = stream.receive_window.size();
        let wanted = taken.min(size).saturating_mul(if plenty { 3 } else { 1 });
        let size_max = self.limits.window_bytes_max.min(useful_size);
        let more = wanted.min(size_max.saturating_sub(size)).min(spare_budget);
        let mut more = self.cap_growth_to_group_share(&stream.group, more);
        let Some(stream) = self.streams.get_mut(id).filter(|_| more > 0) else { return };
        if stream.receive_growth.is_none() {
            stream.receive_growth = self.accounting.new_growth(stream).map(Box::new);
        }
        if let Some(growth) = &mut stream.receive_growth {
            let grown = size - self.limits.window_bytes;
            more = more.min(growth.allowance().saturating_sub(grown));
            growth.set(grown + more);
        }
        stream.receive_window.grow(more);
        self.window_growth += more;
    }

    /// Limits the growth `more` so that a group never holds more of a link's `tunnel_bytes` than
    /// remains spare (dynamic thresholds; Choudhury and Hahne, 1998). The window of a stalled
    /// stream cannot shrink, so one group could otherwise keep all of it.
    fn cap_growth_to_group_share(&self, group: &FairnessGroup, more: usize) -> usize {
        let spare = self.remaining_window_budget();
        // Skip the scan if the limit would hold even if all growth so far were this group's.
        if group.is_none() || more <= spare.saturating_sub(self.window_growth) / 2 {
            return more;
        }
        let members = self.streams.iter().filter(|(_, stream)| stream.group == *group);
        let held = members
            .map(|(_, stream)| stream.receive_window.size() - self.limits.window_bytes)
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
        self.limits.tunnel_bytes - self.window_growth
    }

    /// Returns `true` if the tunnel, the process and the account of a stream each use less than the
    /// fraction `1 / parts` of the growth that they are allowed.
    fn is_growth_below_fraction(&self, id: StreamId, parts: usize) -> bool {
        let charged = self.streams.get(id).and_then(|stream| self.accounting.of(stream));
        self.window_growth < self.limits.tunnel_bytes / parts
            && charged.is_none_or(|(budget, account)| budget.is_used_below(account, parts))
    }
}

/// The RTT from which a connection counts as a high-latency link.
const HIGH_LATENCY_RTT: Duration = Duration::from_millis(10);
/// A receive window is enlarged if it is consumed within this many round trips, because it may be
/// limiting the sender. One round trip would be enough in theory. The margin covers head-of-line
/// blocking after packet loss, and windows that have just grown.
const WINDOW_GROWTH_RTTS: u32 = 4;
/// The minimum interval between the RTT measurements that window auto-tuning triggers.
const RTT_REMEASURE_INTERVAL: Duration = Duration::from_millis(100);
