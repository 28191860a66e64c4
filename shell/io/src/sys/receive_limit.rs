//! Limits the unread data in a socket's receive buffer while its consumer is the bottleneck.
//!
//! Linux grows a receive buffer to megabytes, even if the application reads slowly. The sender of a
//! live stream then sees no backpressure, and its data waits in that buffer for many seconds. Like
//! RFC 8289, this module acts only on a standing queue, so that a transfer that the network
//! limits keeps the kernel's auto-tuning. It needs Linux 5.15, and has no effect elsewhere.

use pico_core::Instant;
use socket2::{SockRef, Socket};
use std::time::Duration;

/// The tuning state of one socket's receive buffer.
#[derive(Default)]
pub struct ReceiveLimit {
    /// The start of the current measurement period.
    period_start: Instant,
    /// The bytes read in this period.
    read: u32,
    state: State,
}

#[derive(Clone, Copy, Default)]
enum State {
    /// The kernel tunes the buffer.
    #[default]
    Automatic,
    /// The same, but the last period has ended with a queue.
    Queued,
    /// The buffer is fixed to hold `bytes` of data. The kernel had tuned it to `automatic_size`.
    Fixed { bytes: u32, automatic_size: u32 },
}

impl ReceiveLimit {
    /// Records a read of `count` bytes, and adjusts the socket's receive buffer.
    #[inline]
    pub fn record_read<'a>(
        &mut self,
        now: Instant,
        count: usize,
        socket: impl FnOnce() -> SockRef<'a>,
    ) {
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        self.read = self.read.saturating_add(count);
        if self.read >= PERIOD_BYTES_MIN && now - self.period_start >= PERIOD {
            self.end_period(now, count, &socket());
        }
    }

    /// Chooses the buffer's size from the period's throughput, and from the data that was waiting
    /// when the last `count` bytes were read.
    #[cold]
    fn end_period(&mut self, now: Instant, count: u32, socket: &Socket) {
        let span = now - core::mem::replace(&mut self.period_start, now);
        let read = core::mem::take(&mut self.read);
        let needed = u128::from(read) * PERIOD.as_millis() / span.as_millis();
        let needed = u32::try_from(needed).unwrap_or(u32::MAX).max(SIZE_MIN);
        if needed > SIZE_MAX {
            return self.restore(socket);
        }
        let waiting = system::unread_bytes(socket).saturating_add(count);
        match self.state {
            State::Automatic if waiting > 2 * needed => self.state = State::Queued,
            State::Queued if waiting > 2 * needed => {
                if let Some(automatic_size) = system::automatic_size(socket) {
                    system::set_size(socket, needed);
                    self.state = State::Fixed { bytes: needed, automatic_size };
                }
            }
            // A buffer that is nearly empty may be limiting the sender.
            State::Fixed { bytes, automatic_size } if waiting > system::size(socket) / 8 => {
                // The kernel drops what no longer fits, so the size ignores small decreases.
                if !(bytes / 2..=bytes).contains(&needed) {
                    system::set_size(socket, needed);
                    self.state = State::Fixed { bytes: needed, automatic_size };
                }
            }
            State::Automatic | State::Queued | State::Fixed { .. } => self.restore(socket),
        }
    }

    /// Returns the buffer to the kernel's auto-tuning.
    fn restore(&mut self, socket: &Socket) {
        if let State::Fixed { automatic_size, .. } = core::mem::take(&mut self.state) {
            system::restore(socket, automatic_size);
        }
    }
}

#[cfg(any(target_os = "android", target_os = "linux"))]
mod system {
    #![allow(unreachable_pub, reason = "the macro defines public types")]
    use nix::sys::socket::{getsockopt, setsockopt};
    use nix::{getsockopt_impl, libc, setsockopt_impl, sockopt_impl};
    use socket2::Socket;

    const SO_BUF_LOCK: libc::c_int = 72;
    /// The bit of `SO_BUF_LOCK` that turns off the auto-tuning of the receive buffer.
    const RECEIVE_LOCK: u32 = 2;

    sockopt_impl!(BufLock, Both, libc::SOL_SOCKET, SO_BUF_LOCK, u32);
    sockopt_impl!(RcvLowat, SetOnly, libc::SOL_SOCKET, libc::SO_RCVLOWAT, u32);

    pub(super) fn unread_bytes(socket: &Socket) -> u32 {
        rustix::io::ioctl_fionread(socket).map_or(0, |count| count.try_into().unwrap_or(u32::MAX))
    }

    /// Returns the size of the receive buffer, which includes the kernel's overhead.
    pub(super) fn size(socket: &Socket) -> u32 {
        socket.recv_buffer_size().map_or(0, |size| size.try_into().unwrap_or(u32::MAX))
    }

    /// Returns the size of the receive buffer, if the kernel tunes that size and can resume doing so.
    pub(super) fn automatic_size(socket: &Socket) -> Option<u32> {
        let locks = getsockopt(socket, BufLock).ok()?;
        (locks & RECEIVE_LOCK == 0).then(|| size(socket))
    }

    /// Makes room for at least `bytes` of data. The kernel doubles the value for its overhead.
    pub(super) fn set_size(socket: &Socket, bytes: u32) {
        let _ = socket.set_recv_buffer_size(bytes.try_into().unwrap_or(usize::MAX));
    }

    /// Turns auto-tuning back on, from about the earlier size.
    ///
    /// Auto-tuning grows a buffer only when the throughput exceeds its previous maximum, which a
    /// small buffer prevents. `SO_RCVBUF` is capped by `rmem_max`, whereas the kernel grows the buffer
    /// to fit any `SO_RCVLOWAT`.
    pub(super) fn restore(socket: &Socket, size: u32) {
        let locks = getsockopt(socket, BufLock).unwrap_or(0);
        let _ = setsockopt(socket, BufLock, &(locks & !RECEIVE_LOCK));
        let _ = setsockopt(socket, RcvLowat, &(size / 2));
        let _ = setsockopt(socket, RcvLowat, &1);
    }
}

#[cfg(not(any(target_os = "android", target_os = "linux")))]
mod system {
    use socket2::Socket;

    pub(super) const fn unread_bytes(_: &Socket) -> u32 {
        0
    }

    pub(super) const fn size(_: &Socket) -> u32 {
        0
    }

    pub(super) const fn automatic_size(_: &Socket) -> Option<u32> {
        None
    }

    pub(super) const fn set_size(_: &Socket, _: u32) {}

    pub(super) const fn restore(_: &Socket, _: u32) {}
}

/// The shortest measurement period. A fixed buffer holds the data of one such period, which keeps a
/// sender busy at round trips up to this long.
const PERIOD: Duration = Duration::from_millis(250);
/// The fewest bytes in a period, so that small requests cause no system call.
const PERIOD_BYTES_MIN: u32 = 32 * 1024;
/// The smallest fixed size, which is the kernel's initial size and one segment on loopback.
const SIZE_MIN: u32 = 64 * 1024;
/// The largest fixed size. A faster consumer empties the kernel's usual maximum of 6 MiB in 1.5 s.
const SIZE_MAX: u32 = 1024 * 1024;

/// The sockets are real and on loopback, while the time and the throughput are simulated.
#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;
    use std::io::{Read as _, Write as _};
    use std::net::{TcpListener, TcpStream};

    const QUEUED_BYTES: u32 = 3 * SIZE_MIN;

    struct Receiver {
        socket: Socket,
        _sender: TcpStream,
        automatic_size: u32,
        limit: ReceiveLimit,
        now: Instant,
    }

    impl Receiver {
        /// Creates a socket with a grown buffer and unread data, unless the kernel is too old.
        fn with_queue() -> Option<Self> {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let mut sender = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            let socket = Socket::from(listener.accept().unwrap().0);
            system::restore(&socket, 2 * SIZE_MAX);
            let automatic_size = system::automatic_size(&socket)?;
            sender.write_all(&vec![0; QUEUED_BYTES.try_into().unwrap()]).unwrap();
            while system::unread_bytes(&socket) < QUEUED_BYTES {
                std::thread::yield_now();
            }
            let limit = ReceiveLimit::default();
            Some(Self { socket, _sender: sender, automatic_size, limit, now: Instant::ZERO })
        }

        /// Records a second of reads at `kib` KiB per second, and returns the size of the buffer.
        fn run(&mut self, kib: usize) -> u32 {
            for _ in 0..128 {
                self.now = self.now + Duration::from_millis(8);
                self.limit.record_read(self.now, kib * 8, || SockRef::from(&self.socket));
            }
            system::size(&self.socket)
        }

        fn is_restored(&self) -> bool {
            system::automatic_size(&self.socket).is_some_and(|size| size >= self.automatic_size / 2)
        }
    }

    #[test]
    fn buffer_is_fixed_while_a_queue_stands() {
        let Some(mut receiver) = Receiver::with_queue() else { return };
        assert_eq!(receiver.run(200), 2 * SIZE_MIN);
        receiver.socket.read_exact(&mut vec![0; QUEUED_BYTES.try_into().unwrap()]).unwrap();
        receiver.run(200);
        assert!(receiver.is_restored());
    }

    #[test]
    fn buffer_is_restored_when_the_consumer_becomes_fast() {
        let Some(mut receiver) = Receiver::with_queue() else { return };
        assert_eq!(receiver.run(200), 2 * SIZE_MIN);
        receiver.run(8_000);
        assert!(receiver.is_restored());
    }

    #[test]
    fn queue_that_the_consumer_soon_takes_leaves_the_buffer_alone() {
        let Some(mut receiver) = Receiver::with_queue() else { return };
        assert_eq!(receiver.run(2_000), receiver.automatic_size);
    }
}
