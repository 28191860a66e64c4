//! Adapts the kernel's send queue and congestion control to the link that a socket crosses.
//!
//! All calls of a tunnel share one socket, so they wait behind each other's unsent data and share
//! one congestion window. On any other socket, unsent data only delays a live stream. On systems
//! without the socket options, this has no effect.

use super::congestion::Congestion;
use super::notsent_lowat::{self, DEFAULT_LIMIT, NotSentLowat};
use pico_core::Instant;
use socket2::{SockRef, Socket};
use std::io::{self, ErrorKind, IoSlice};
use std::net::IpAddr;
use std::time::Duration;

/// The tuning state of one socket.
#[derive(Default)]
pub struct SendTuning {
    lowat: NotSentLowat,
    /// The bytes written since the last check of whether the socket is a remote tunnel.
    bytes_since_check: u32,
    has_blocked: bool,
    /// Present if the socket is a tunnel to another machine, or has blocked.
    queue_limit: Option<Box<SendQueueLimit>>,
    congestion: Congestion,
}

/// Limits the unsent data in the kernel to what the link sends in a target time.
struct SendQueueLimit {
    is_remote_tunnel: bool,
    limit: u32,
    /// The start of the current measurement period.
    period_start: Instant,
    /// The bytes written in this period.
    written: u32,
    /// Whether a write blocked in this period. If none did, the link may be faster than measured.
    blocked: bool,
    /// The bytes written since the last write with `MSG_EOR`.
    bytes_since_eor: usize,
}

impl SendTuning {
    /// Records a write of `count` bytes to `peer`, and adjusts the socket's options. `min_rtt`
    /// returns `None` unless the socket is a tunnel, and `is_contended` whether several transfers
    /// wait for the socket.
    pub fn record_write<'a>(
        &mut self,
        now: Instant,
        count: usize,
        peer: IpAddr,
        socket: impl Fn() -> SockRef<'a>,
        min_rtt: impl Fn() -> Option<Duration>,
        is_contended: impl FnOnce() -> bool,
    ) {
        let before = self.limit();
        self.lowat.record_write(now, count, &min_rtt);
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        if let Some(queue) = self.queue_limit.as_mut().filter(|queue| queue.is_remote_tunnel) {
            if self.lowat.raised_limit().is_some() {
                self.congestion.restore(&socket());
            } else if queue.blocked && is_contended() {
                self.congestion.record_contention(&socket(), min_rtt());
            } else if queue.blocked && now - queue.period_start >= MEASUREMENT_PERIOD {
                self.congestion.record_uncontended_period(&socket());
            }
            queue.record_write(now, count);
        } else if self.is_check_due(count)
            && !peer.to_canonical().is_loopback()
            && min_rtt().is_some()
        {
            self.queue_limit = Some(Box::new(SendQueueLimit::new(now, true)));
        } else if let Some(queue) = &mut self.queue_limit {
            queue.record_write(now, count);
        } else if self.has_blocked {
            self.queue_limit = Some(Box::new(SendQueueLimit::new(now, false)));
        }
        if self.limit() != before {
            notsent_lowat::set(&socket(), self.limit());
        }
    }

    /// Records that the socket accepted no data.
    pub fn record_blocked(&mut self) {
        self.has_blocked = true;
        if let Some(queue) = &mut self.queue_limit {
            queue.blocked = true;
        }
    }

    /// Writes `slices` with `MSG_EOR` if the limit requires it. Returns `None` if the caller must
    /// write them as usual, which includes waiting for a socket that is full.
    ///
    /// Linux checks `TCP_NOTSENT_LOWAT` only when it starts a new buffer, and otherwise appends up
    /// to 64 KiB to the last one. `MSG_EOR` ends the buffer. Small writes still share a buffer, so
    /// that they can share a packet.
    pub fn write<'a>(
        &mut self,
        socket: impl FnOnce() -> SockRef<'a>,
        slices: &[IoSlice<'_>],
    ) -> Option<io::Result<usize>> {
        let queue = self.queue_limit.as_mut().filter(|queue| queue.limit < DEFAULT_LIMIT)?;
        let count = slices.iter().map(|slice| slice.len()).sum();
        queue.bytes_since_eor = queue.bytes_since_eor.saturating_add(count);
        if queue.bytes_since_eor < EOR_INTERVAL_BYTES {
            return None;
        }
        let sent = send_with_eor(&socket(), slices);
        match &sent {
            Ok(_) => queue.bytes_since_eor = 0,
            Err(error)
                if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Unsupported) =>
            {
                return None;
            }
            Err(_) => {}
        }
        Some(sent)
    }

    /// Returns the socket's `TCP_NOTSENT_LOWAT` value.
    fn limit(&self) -> u32 {
        let usual = self.queue_limit.as_ref().map_or(DEFAULT_LIMIT, |queue| queue.limit);
        self.lowat.raised_limit().unwrap_or(usual)
    }

    const fn is_check_due(&mut self, count: u32) -> bool {
        self.bytes_since_check = self.bytes_since_check.saturating_add(count);
        let is_due = self.bytes_since_check >= TUNNEL_CHECK_INTERVAL_BYTES;
        if is_due {
            self.bytes_since_check = 0;
        }
        is_due
    }
}

impl SendQueueLimit {
    const fn new(now: Instant, is_remote_tunnel: bool) -> Self {
        Self {
            is_remote_tunnel,
            limit: if is_remote_tunnel { LIMIT_INITIAL } else { DEFAULT_LIMIT },
            period_start: now,
            written: 0,
            blocked: false,
            bytes_since_eor: 0,
        }
    }

    /// Raises the limit immediately, to keep up with slow start. Lowers it by at most half per
    /// period, because a period can include a pause.
    fn record_write(&mut self, now: Instant, count: u32) {
        let span = now - self.period_start;
        if span >= MEASUREMENT_PERIOD {
            if self.blocked {
                self.limit = self.measured_limit(span).max(self.limit / 2);
            }
            self.period_start = now;
            self.written = 0;
            self.blocked = false;
        }
        self.written = self.written.saturating_add(count);
        if self.limit < DEFAULT_LIMIT {
            self.limit = self.limit.max(self.measured_limit(MEASUREMENT_PERIOD));
        }
    }

    /// Returns the limit for a link that needs `span` for this period's bytes.
    fn measured_limit(&self, span: Duration) -> u32 {
        let target = if self.is_remote_tunnel { TUNNEL_QUEUE_TIME } else { QUEUE_TIME };
        let least = if self.is_remote_tunnel { LIMIT_STEP } else { LIMIT_MIN };
        let bytes = u128::from(self.written) * target.as_millis() / span.as_millis();
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        (bytes - bytes % LIMIT_STEP).clamp(least, DEFAULT_LIMIT)
    }
}

#[cfg(any(target_os = "android", target_os = "linux"))]
fn send_with_eor(socket: &Socket, slices: &[IoSlice<'_>]) -> io::Result<usize> {
    use rustix::net::SendFlags;
    let flags = SendFlags::EOR | SendFlags::NOSIGNAL;
    socket.send_vectored_with_flags(slices, flags.bits().cast_signed())
}

#[cfg(not(any(target_os = "android", target_os = "linux")))]
fn send_with_eor(_: &Socket, _: &[IoSlice<'_>]) -> io::Result<usize> {
    Err(ErrorKind::Unsupported.into())
}

/// The time that a tunnel's unsent data should last. Linux wakes the writer at half of it.
const TUNNEL_QUEUE_TIME: Duration = Duration::from_millis(20);
/// The same for any other socket. There can be thousands of those, so they wake less often.
const QUEUE_TIME: Duration = Duration::from_millis(100);
/// The minimum limit on the unsent bytes of such a socket.
const LIMIT_MIN: u32 = 16 * 1024;
/// The minimum length of a throughput measurement period.
const MEASUREMENT_PERIOD: Duration = Duration::from_millis(100);
/// A tunnel's limit on unsent bytes before the first measurement.
const LIMIT_INITIAL: u32 = 16 * 1024;
/// A tunnel's minimum limit on unsent bytes. Measurements are rounded to it, which saves system calls.
const LIMIT_STEP: u32 = 4 * 1024;
/// The minimum number of bytes from one `MSG_EOR` to the next.
const EOR_INTERVAL_BYTES: usize = 4 * 1024;
/// The number of bytes between checks of whether a socket has become a tunnel.
const TUNNEL_CHECK_INTERVAL_BYTES: u32 = 4 * 1024;
