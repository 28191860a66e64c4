//! The interface that an async runtime implements: sockets, timers, DNS lookups, signals and
//! threads.
//!
//! A runtime only moves bytes and reports readiness. Socket options, retries, budgets and the
//! interpretation of errors belong to the shell. `docs/crates.md` explains how to write
//! and test a runtime.

use bytes::BytesMut;
use std::future::Future;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::task::{Context, Poll};
use std::time::Instant;

pub use socket2::SockRef;

/// An async runtime in which each thread runs one future.
///
/// Every socket, timer and signal handler is created on the thread, and inside the future, that
/// uses it. Several threads call [`block_on`](Self::block_on) concurrently, and can listen on
/// duplicates of one socket.
#[doc(alias = "Runtime")]
pub trait Platform: Sized + 'static {
    /// The runtime's name, as printed by `--version`.
    const NAME: &'static str;
    /// A TCP connection.
    type Stream: Stream;
    /// A TCP listener.
    type Listener: Listener<Stream = Self::Stream>;
    /// A UDP socket.
    type Datagrams: Datagrams;
    /// A resettable timer.
    type Timer: Timer;
    /// A listener for the process's shutdown signals.
    type Signals: Signals;

    /// Runs a future to completion on the current thread, without cooperative-scheduling budgets
    /// that would interrupt its turns.
    ///
    /// An unfinished DNS lookup or any other background thread must not prevent this function from
    /// returning or the process from exiting.
    fn block_on<F: Future>(future: F) -> io::Result<F::Output>;

    /// Registers a bound, listening, non-blocking socket with this thread's executor.
    fn listener(bound: std::net::TcpListener) -> io::Result<Self::Listener>;

    /// Registers a connected, non-blocking socket.
    fn stream(accepted: std::net::TcpStream) -> io::Result<Self::Stream>;

    /// Registers a bound, non-blocking socket.
    fn datagrams(bound: std::net::UdpSocket) -> io::Result<Self::Datagrams>;

    /// Opens a TCP connection. Dropping the future cancels the attempt.
    fn connect(to: SocketAddr) -> impl Future<Output = io::Result<Self::Stream>> + 'static;

    /// Resolves a host name without blocking the thread. Dropping the future cancels the lookup.
    fn resolve(
        host: String,
        port: u16,
    ) -> impl Future<Output = io::Result<Vec<SocketAddr>>> + 'static;

    /// Creates a timer without a deadline.
    fn timer() -> Self::Timer;

    /// Installs handlers for the shutdown signals.
    fn signals() -> io::Result<Self::Signals>;
}

/// A non-blocking TCP connection.
///
/// A method that returns `Pending` must register the waker in `cx`. Reads and writes have separate
/// wakers, and each direction always passes the same one. A spurious wakeup is harmless, but a
/// missed wakeup stalls the connection for good. Dropping the stream must close the socket
/// immediately.
pub trait Stream: Unpin {
    /// Returns the underlying socket, for setting socket options.
    fn socket(&self) -> SockRef<'_>;

    /// Appends received data to `buffer` and returns the number of bytes, or 0 at end of stream
    /// (FIN).
    ///
    /// Reads at most [`READ_MAX`] bytes, and preferably no more than the spare capacity of
    /// `buffer`, which is at least one byte.
    fn poll_read(&mut self, cx: &mut Context<'_>, buffer: &mut BytesMut)
    -> Poll<io::Result<usize>>;

    /// Performs a vectored write of `pieces` and returns the number of bytes written.
    ///
    /// A single piece should be written with `send`, even if it is empty. The shell waits for a
    /// connecting socket in this way, whereas an empty `writev` would return immediately.
    fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>>;
}

/// A non-blocking TCP listener.
pub trait Listener: Unpin {
    /// The type of the accepted connections.
    type Stream;

    /// Accepts the next connection and returns it with the peer's address.
    fn poll_accept(&mut self, cx: &mut Context<'_>)
    -> Poll<io::Result<(Self::Stream, SocketAddr)>>;
}

/// A non-blocking UDP socket.
///
/// The shell sends directly on the underlying socket, and drops any datagram that the OS does not
/// accept immediately.
///
/// Gossip needs only [`poll_receive`](Self::poll_receive). UDP endpoints also need the other two
/// methods. Without them, a node with `proxy.udp` and an agent with a UDP listener fail to start,
/// and a public UDP port is reported as failed.
#[doc(alias = "UdpSocket")]
pub trait Datagrams: Unpin {
    /// Receives the next datagram into `buffer`, truncating it if necessary. Returns the number of
    /// bytes stored and the sender's address.
    fn poll_receive(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<(usize, SocketAddr)>>;

    /// Calls `read` with the socket once it is readable, and again after each `WouldBlock`. After
    /// `Pending`, the waker of the most recent call must be woken.
    fn poll_read_with(
        &mut self,
        _cx: &mut Context<'_>,
        _read: &mut dyn FnMut(SockRef<'_>) -> io::Result<usize>,
    ) -> Poll<io::Result<usize>> {
        Poll::Ready(Err(io::ErrorKind::Unsupported.into()))
    }

    /// Returns the underlying socket, for sending.
    fn socket(&self) -> Option<SockRef<'_>> {
        None
    }
}

/// A resettable one-shot timer.
pub trait Timer: Unpin {
    /// Sets the deadline, replacing any previous one.
    fn set(&mut self, at: Instant);

    /// Returns `Ready` once the deadline has passed, and never earlier.
    ///
    /// The shell does not call this before the first [`set`](Self::set), or between a `Ready`
    /// result and the next `set`.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()>;
}

/// A listener for shutdown signals: SIGTERM, SIGINT and SIGHUP, or the platform's equivalents.
///
/// Each SIGTERM and SIGINT is a shutdown request. SIGHUP is one only if it is the first signal. A
/// later SIGHUP must neither count nor kill the process, because a closing terminal sends it several
/// times, and systemd may send it after SIGTERM. If [`ignores_hangup`] returns `true`, the runtime
/// must not handle SIGHUP at all.
pub trait Signals: Unpin {
    /// Returns `Ready` once for each shutdown request that the process receives.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()>;
}

/// Returns whether the runtime must leave SIGHUP alone.
///
/// This is the case if the shell uses SIGHUP to reload files, or if the process was started with
/// SIGHUP ignored, as under `nohup`.
pub fn ignores_hangup() -> bool {
    #[cfg(unix)]
    if crate::sys::hangup::is_installed() {
        return true;
    }
    // SIGHUP is signal 1.
    ignores_signal(1)
}

/// Returns whether the process ignores the signal with this number. Always `false` on Windows.
pub fn ignores_signal(signal: i32) -> bool {
    #[cfg(unix)]
    if !cfg!(target_os = "linux") {
        return super::signal_probe::is_signal_ignored(signal);
    }
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let ignored = ignored.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    ignored.is_some_and(|mask| (mask >> (signal - 1)) & 1 == 1)
}

/// Maximum number of bytes returned by one socket read.
pub const READ_MAX: usize = 64 * 1024;
