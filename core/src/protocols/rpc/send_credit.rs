//! Send-side flow control: how much of the peer's credit the local side may use.
//!
//! Everything that is sent against credit may have to be buffered locally, and a peer can grant
//! more than is safe to buffer. Queued data also delays a live stream, so the limit follows the
//! stream's throughput.

use super::memory::Accounting;
use super::stream::{Stage, Stream};
use super::{Action, StreamEvent};
use crate::basics::id::StreamId;
use crate::basics::limits::Limits;
use crate::basics::memory::Growth;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::basics::varint::{to_u64, to_usize};
use crate::protocols::tcp::call::TransportProtocol;
use crate::protocols::udp;

/// How far a stream's send credit and queued data may exceed one initial window.
#[derive(Debug)]
pub(super) struct SendGrowth {
    reservation: Growth,
    period_start: Instant,
    /// The number of bytes that had left the stream's queue when the previous period began, and when
    /// the current one did.
    sent_before: [u64; 2],
}

impl SendGrowth {
    /// Returns the bytes that have left the queue in this period and the previous one. `sent` is
    /// their total so far.
    fn recently_sent(&mut self, now: Instant, sent: u64) -> usize {
        let [_, current] = self.sent_before;
        let span = now.since(self.period_start);
        if span >= THROUGHPUT_PERIOD {
            // After a longer gap, the bytes of the last period are no longer recent.
            let previous = if span < 2 * THROUGHPUT_PERIOD { current } else { sent };
            self.sent_before = [previous, sent];
            self.period_start = now;
        }
        to_usize(sent.saturating_sub(self.sent_before[0]))
    }
}

/// Returns the `Credit` event for a stream's new send credit, or `None` if there is no new credit
/// or the local side has finished sending.
#[inline]
pub(super) fn credit_action<T: Copy>(
    now: Instant,
    id: StreamId,
    stream: &mut Stream<T>,
    limits: &Limits,
    accounting: &Accounting,
) -> Option<Action<T>> {
    let credit = if stream.outbound == Stage::Ended || stream.pending_reset.is_some() {
        None
    } else {
        let most = commitment_max(now, stream, limits, accounting);
        stream.release_credit(most)
    };
    let commitment = stream.send_commitment();
    if let Some(growth) = &mut stream.send_growth {
        growth.reservation.set(commitment.saturating_sub(limits.window_bytes));
    }
    Some(Action::Said { stream: id, tag: stream.tag, word: StreamEvent::Credit(credit?) })
}

/// Returns the limit on a stream's send credit plus its queued data.
#[inline]
fn commitment_max<T>(
    now: Instant,
    stream: &mut Stream<T>,
    limits: &Limits,
    accounting: &Accounting,
) -> usize {
    if stream.transport == Some(TransportProtocol::Udp) {
        return udp::BACKLOG_BYTES;
    }
    let granted = to_u64(stream.send_commitment()).saturating_add(stream.withheld_credit);
    if granted <= to_u64(limits.window_bytes) {
        return limits.window_bytes;
    }
    grown_commitment_max(now, stream, limits, accounting)
}

#[inline(never)]
fn grown_commitment_max<T>(
    now: Instant,
    stream: &mut Stream<T>,
    limits: &Limits,
    accounting: &Accounting,
) -> usize {
    let most = limits.window_bytes_max.max(COMMITMENT_MAX);
    if matches!(accounting, Accounting::Off) {
        return most;
    }
    let sent = stream.bytes_submitted.saturating_sub(to_u64(stream.send_queue.len()));
    // An idle event stream needs no reservation.
    if sent > 0 && stream.send_growth.is_none() {
        stream.send_growth = accounting.new_growth(stream).map(|reservation| {
            Box::new(SendGrowth { reservation, period_start: now, sent_before: [0; 2] })
        });
    }
    let growth = stream.send_growth.as_mut().map_or(0, |growth| {
        growth.recently_sent(now, sent).min(READ_AHEAD_MAX).min(growth.reservation.allowance())
    });
    limits.window_bytes.saturating_add(growth).min(most)
}

/// The cap on a stream's send credit plus its queued data. `window_bytes_max` applies instead if it
/// is higher.
const COMMITMENT_MAX: usize = 16 * 1024 * 1024;
/// How much of a body may wait for the connection, in addition to one initial window. It is
/// twice what the fastest tunnel writes at once.
const READ_AHEAD_MAX: usize = 1024 * 1024;
/// The data that waits for the connection lasts for one or two of these periods.
const THROUGHPUT_PERIOD: Duration = Duration::from_millis(50);
