//! Send-side flow control: how much of the peer's credit the local side may use.
//!
//! Everything that is sent against credit may have to be buffered locally, and a peer can grant
//! more than is safe to buffer.

use super::memory::Accounting;
use super::stream::{Stage, Stream};
use super::{Action, StreamEvent};
use crate::basics::id::StreamId;
use crate::basics::limits::Limits;
use crate::basics::varint::{to_u64, to_usize};
use crate::protocols::tcp::call::TransportProtocol;
use crate::protocols::udp;

/// Returns the `Credit` event for a stream's new send credit, or `None` if there is no new credit
/// or the local side has finished sending.
#[inline]
pub(super) fn credit_action<T: Copy>(
    id: StreamId,
    stream: &mut Stream<T>,
    limits: &Limits,
    accounting: &Accounting,
) -> Option<Action<T>> {
    let credit = if stream.outbound == Stage::Ended || stream.pending_reset.is_some() {
        None
    } else {
        let most = commitment_max(stream, limits, accounting);
        stream.release_credit(most)
    };
    let commitment = stream.send_commitment();
    if let Some(growth) = &mut stream.send_growth {
        growth.set(commitment.saturating_sub(limits.window_bytes));
    }
    Some(Action::Said { stream: id, tag: stream.tag, word: StreamEvent::Credit(credit?) })
}

/// Returns the limit on a stream's send credit plus its queued data.
#[inline]
fn commitment_max<T>(stream: &mut Stream<T>, limits: &Limits, accounting: &Accounting) -> usize {
    if stream.transport == Some(TransportProtocol::Udp) {
        return udp::BACKLOG_BYTES;
    }
    let granted = to_u64(stream.send_commitment()).saturating_add(stream.withheld_credit);
    if granted <= to_u64(limits.window_bytes) {
        return limits.window_bytes;
    }
    grown_commitment_max(stream, limits, accounting)
}

#[inline(never)]
fn grown_commitment_max<T>(
    stream: &mut Stream<T>,
    limits: &Limits,
    accounting: &Accounting,
) -> usize {
    let most = limits.window_bytes_max.max(COMMITMENT_MAX);
    if matches!(accounting, Accounting::Off) {
        return most;
    }
    // A response comes from a nearby service or from another tunnel's window, so it needs little
    // credit, and an idle event stream needs none. A request can come from a distant HTTP/2 client.
    let wanted = if stream.is_inbound_call {
        to_usize(stream.bytes_submitted).min(RESPONSE_READ_AHEAD_MAX)
    } else {
        most
    };
    if wanted > 0 && stream.send_growth.is_none() {
        stream.send_growth = accounting.new_growth(stream);
    }
    let growth = stream.send_growth.as_ref().map_or(0, |growth| growth.allowance().min(wanted));
    limits.window_bytes.saturating_add(growth).min(most)
}

/// The cap on a stream's send credit plus its queued data. `window_bytes_max` applies instead if it
/// is higher.
const COMMITMENT_MAX: usize = 16 * 1024 * 1024;
/// How much of a response may wait for the connection, in addition to one initial window. It is
/// twice what the fastest tunnel writes at once.
const RESPONSE_READ_AHEAD_MAX: usize = 1024 * 1024;
