//! Adaptive limit on the unsent data in a socket's send buffer (`TCP_NOTSENT_LOWAT`).
//!
//! The limit is normally small, because new data has to wait behind unsent data (head-of-line
//! blocking). However, Linux reports a socket as writable only while a third of its send buffer is
//! free, and expects the application to fill that third at once. With megabytes in flight, a socket
//! with a small limit runs out of data to send. BBR then treats the sender as application-limited
//! and never discovers the bandwidth of the path. The limit is therefore raised while much data is
//! in flight. The price is that a tunnel whose throughput then drops below about 100 kB/s can be
//! mistaken for lost, because its pings wait behind the unsent data.

use pico_core::Instant;
use socket2::Socket;
use std::time::Duration;

/// The default limit on unsent bytes per socket.
pub(crate) const DEFAULT_LIMIT: u32 = 128 * 1024;
/// The limit on unsent bytes for a socket with much data in flight. Sending this much takes up to
/// eight round trips.
const LARGE_LIMIT: u32 = 2 * 1024 * 1024;
/// Bytes per round trip at or above which a socket switches to [`LARGE_LIMIT`].
const RAISE_THRESHOLD: u128 = 768 * 1024;
/// Bytes per round trip below which a socket switches back to [`DEFAULT_LIMIT`].
const LOWER_THRESHOLD: u128 = 256 * 1024;

/// Chooses the `TCP_NOTSENT_LOWAT` value of one socket from its throughput and round-trip time.
#[derive(Default)]
pub(crate) struct NotSentLowat {
    /// Bytes written to the socket in the current measurement interval, which started at
    /// `interval_start`.
    written: u32,
    interval_start: Instant,
    is_raised: bool,
}

impl NotSentLowat {
    /// Records a write of `count` bytes. Returns the new limit if it should change.
    pub(crate) fn record_write(
        &mut self,
        now: Instant,
        count: usize,
        round_trip: impl FnOnce() -> Option<Duration>,
    ) -> Option<u32> {
        self.written = self.written.saturating_add(u32::try_from(count).unwrap_or(u32::MAX));
        if self.written < DEFAULT_LIMIT {
            return None;
        }
        let round_trip = round_trip().unwrap_or_default();
        let span = now - self.interval_start;
        if span <= round_trip {
            return None;
        }
        let in_flight = u128::from(self.written) * round_trip.as_nanos() / span.as_nanos();
        let was = self.is_raised;
        *self = Self {
            written: 0,
            interval_start: now,
            is_raised: in_flight >= if was { LOWER_THRESHOLD } else { RAISE_THRESHOLD },
        };
        (self.is_raised != was).then_some(if was { DEFAULT_LIMIT } else { LARGE_LIMIT })
    }

    /// Returns the limit while it is raised because much data is in flight.
    pub(crate) fn raised_limit(&self) -> Option<u32> {
        self.is_raised.then_some(LARGE_LIMIT)
    }
}

/// Sets `TCP_NOTSENT_LOWAT` on platforms that support it.
pub(crate) fn set(socket: &Socket, bytes: u32) {
    #[cfg(any(target_os = "android", target_os = "linux"))]
    let _ = socket.set_tcp_notsent_lowat(bytes);
    let _ = (socket, bytes);
}

/// Returns whether the kernel holds data that it has not sent. Always `false` after the socket's
/// FIN, and on systems other than Linux. This lowers the limit, so call it after the last write.
pub(crate) fn has_unsent(socket: &Socket) -> bool {
    #[cfg(target_os = "linux")]
    if socket.set_tcp_notsent_lowat(1).is_ok() {
        use rustix::event::{PollFd, PollFlags, Timespec, poll};
        return poll(&mut [PollFd::new(socket, PollFlags::OUT)], Some(&Timespec::default()))
            == Ok(0);
    }
    let _ = socket;
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates one second of writes at each rate (in KiB per 10 ms) and returns the limits that
    /// are set.
    fn bounds(round_trip: Option<u64>, rates: &[usize]) -> Vec<u32> {
        let mut lowat = NotSentLowat::default();
        let mut now = Instant::ZERO;
        let writes = rates.iter().flat_map(|rate| [rate * 1024; 100]);
        let record_write = |count| {
            now = now + Duration::from_millis(10);
            lowat.record_write(now, count, || round_trip.map(Duration::from_millis))
        };
        writes.filter_map(record_write).collect()
    }

    #[test]
    fn unsent_data_limit_rises_while_much_data_is_in_flight() {
        assert_eq!(bounds(Some(250), &[64, 16, 64]), [LARGE_LIMIT]);
        assert_eq!(bounds(Some(250), &[64, 4, 4]), [LARGE_LIMIT, DEFAULT_LIMIT]);
        assert_eq!(bounds(Some(250), &[64, 0, 0, 0, 0, 0, 0, 16]), [LARGE_LIMIT, DEFAULT_LIMIT]);
    }

    #[test]
    fn unsent_data_limit_stays_low_on_slow_low_latency_or_non_tunnel_sockets() {
        assert!(bounds(Some(250), &[16]).is_empty());
        assert!(bounds(Some(20), &[256]).is_empty());
        assert!(bounds(None, &[10_000]).is_empty());
    }
}
