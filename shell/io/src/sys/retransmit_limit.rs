//! Limits the interval between TCP retransmissions during an outage.
//!
//! TCP doubles the interval after each loss, so a connection can stay silent after an outage for as
//! long as the outage lasted. `TCP_RTO_MAX_MS` ends the doubling. It needs Linux 6.15.
//!
//! The option must not stay set. It also shortens the interval between zero-window probes, so the
//! kernel would give up on a stalled reader after 15 s, and on a closed socket after 3 s.

use pico_core::Instant;
use socket2::Socket;
use std::time::Duration;

/// The retransmission limit of one socket.
#[derive(Default)]
pub(crate) struct RetransmitLimit {
    /// How many more times to check the socket for retransmission timeouts after its last write.
    checks_remaining: u8,
    state: State,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
enum State {
    #[default]
    Unlimited,
    /// The limit has replaced this value of the option.
    Limited { original_millis: u32 },
    /// The limit was lifted, and is not set again before this time.
    Resting { until: Instant },
}

impl RetransmitLimit {
    /// Records a write. Returns `true` if the caller must start calling [`check`](Self::check).
    #[inline]
    pub(crate) fn record_write(&mut self, is_remote_tunnel: impl FnOnce() -> bool) -> bool {
        let is_watched = self.checks_remaining > 0;
        if is_watched || cfg!(target_os = "linux") && is_remote_tunnel() {
            self.checks_remaining = CHECKS_PER_WRITE;
        }
        !is_watched && self.checks_remaining > 0
    }

    /// Sets or lifts the limit. Call this once per second until it returns `false`.
    pub(crate) fn check(&mut self, now: Instant, socket: &Socket) -> bool {
        self.on_timeouts(now, socket, system::consecutive_timeouts(socket))
    }

    fn on_timeouts(&mut self, now: Instant, socket: &Socket, timeouts: u8) -> bool {
        if timeouts == 0 {
            self.lift(now, socket);
            self.checks_remaining = self.checks_remaining.saturating_sub(1);
            return self.checks_remaining > 0;
        }
        let can_limit = match self.state {
            State::Unlimited => true,
            State::Limited { .. } => false,
            State::Resting { until } => until <= now,
        };
        if can_limit
            && timeouts >= OUTAGE_AFTER_TIMEOUTS
            && let Some(original_millis) = system::replace_limit(socket, LIMIT_MILLIS)
        {
            system::set_user_timeout(socket, Some(USER_TIMEOUT));
            self.state = State::Limited { original_millis };
        }
        true
    }

    /// Restores the socket's options. Call this before closing the socket.
    pub(crate) fn lift(&mut self, now: Instant, socket: &Socket) {
        if let State::Limited { original_millis } = self.state {
            system::replace_limit(socket, original_millis);
            system::set_user_timeout(socket, None);
            self.state = State::Resting { until: now + REST };
        }
    }

    /// Sets how long data may stay unacknowledged. `None` restores the usual timeout.
    pub(crate) fn set_user_timeout(&self, socket: &Socket, timeout: Option<Duration>) {
        let usual = matches!(self.state, State::Limited { .. }).then_some(USER_TIMEOUT);
        system::set_user_timeout(socket, timeout.or(usual));
    }
}

#[cfg(any(target_os = "android", target_os = "linux"))]
mod system {
    #![allow(unreachable_pub, reason = "the macro defines public types")]
    use nix::sys::socket::{getsockopt, setsockopt};
    use nix::{getsockopt_impl, libc, setsockopt_impl, sockopt_impl};
    use socket2::Socket;
    use std::time::Duration;

    const TCP_RTO_MAX_MS: libc::c_int = 44;

    // Only the start of `struct tcp_info`: QEMU returns 4 bytes, and `nix` panics on a short result.
    sockopt_impl!(TcpInfo, GetOnly, libc::IPPROTO_TCP, libc::TCP_INFO, [u8; 4]);
    sockopt_impl!(TcpRtoMaxMs, Both, libc::IPPROTO_TCP, TCP_RTO_MAX_MS, u32);

    /// Returns the number of retransmission timeouts since the peer last acknowledged data.
    pub(super) fn consecutive_timeouts(socket: &Socket) -> u8 {
        getsockopt(socket, TcpInfo)
            .map_or(0, |[_state, _ca_state, retransmits, _probes]| retransmits)
    }

    /// Sets the limit and returns its previous value, if the kernel has the option.
    pub(super) fn replace_limit(socket: &Socket, millis: u32) -> Option<u32> {
        let previous = getsockopt(socket, TcpRtoMaxMs).ok()?;
        setsockopt(socket, TcpRtoMaxMs, &millis).ok().map(|()| previous)
    }

    pub(super) fn set_user_timeout(socket: &Socket, timeout: Option<Duration>) {
        let _ = socket.set_tcp_user_timeout(timeout);
    }
}

#[cfg(not(any(target_os = "android", target_os = "linux")))]
mod system {
    use socket2::Socket;
    use std::time::Duration;

    pub(super) const fn consecutive_timeouts(_: &Socket) -> u8 {
        0
    }

    pub(super) const fn replace_limit(_: &Socket, _: u32) -> Option<u32> {
        None
    }

    pub(super) const fn set_user_timeout(_: &Socket, _: Option<Duration>) {}
}

/// The second check comes at least a second after the write, when a lost packet has timed out.
const CHECKS_PER_WRITE: u8 = 2;
/// A single timeout is ordinary packet loss.
const OUTAGE_AFTER_TIMEOUTS: u8 = 2;
/// The lowest limit that Linux accepts.
const LIMIT_MILLIS: u32 = 1_000;
/// A sudden long queue looks like an outage. Without the limit for this long, TCP adapts its
/// timeout to the new round-trip time.
const REST: Duration = Duration::from_secs(20);
/// By default, Linux closes a connection after 15 retransmissions, which take 15 minutes with full
/// backoff but only seconds with the limit.
const USER_TIMEOUT: Duration = Duration::from_mins(15);

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    fn connect() -> (TcpListener, Socket) {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
        let address = listener.local_addr().expect("the socket is bound");
        let stream = TcpStream::connect(address).expect("the listener has a backlog");
        (listener, stream.into())
    }

    #[test]
    fn only_a_remote_tunnel_is_checked_and_only_shortly_after_a_write() {
        let (_listener, socket) = connect();
        let mut limit = RetransmitLimit::default();
        assert!(!limit.record_write(|| false));
        assert!(limit.record_write(|| true) && !limit.record_write(|| true));
        assert!(limit.check(Instant::ZERO, &socket) && !limit.check(Instant::ZERO, &socket));
        assert!(limit.record_write(|| true));
    }

    #[test]
    fn limit_and_user_timeout_apply_only_during_an_outage() {
        let (_listener, socket) = connect();
        let options = || {
            let interval = nix::sys::socket::getsockopt(&socket, system::TcpRtoMaxMs).ok();
            (interval, socket.tcp_user_timeout().unwrap())
        };
        let usual = options();
        // Older kernels have no such option.
        let limited = usual.0.map_or(usual, |_| (Some(LIMIT_MILLIS), Some(USER_TIMEOUT)));
        let mut limit = RetransmitLimit::default();
        for (second, timeouts, expected) in [
            (0, 1, usual),
            (1, 2, limited),
            (2, 3, limited),
            (3, 0, usual),
            (22, 4, usual),
            (23, 4, limited),
        ] {
            limit.record_write(|| true);
            let now = Instant::ZERO + Duration::from_secs(second);
            assert!(limit.on_timeouts(now, &socket, timeouts));
            assert_eq!(options(), expected, "at {second} s");
            limit.set_user_timeout(&socket, None);
            assert_eq!(options(), expected, "at {second} s");
        }
        limit.lift(Instant::ZERO, &socket);
        assert_eq!(options(), usual);
    }
}
