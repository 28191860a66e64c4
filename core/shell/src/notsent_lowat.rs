//! How much a socket may hold that it has not sent (`TCP_NOTSENT_LOWAT`).
//!
//! That is little as a rule, because whatever is said next waits behind it. But Linux says that a
//! socket can be written only while a third of its send buffer is free, and counts on that third being
//! filled at once. Where megabytes are in flight, one that takes little runs dry, and BBR, which takes
//! that for a sender without data, never finds the speed of the way.

use pico_core::Instant;
use socket2::Socket;
use std::time::Duration;

/// Bytes that a socket holds unsent.
pub(crate) const USUAL: u32 = 128 * 1024;
/// And one that has much in flight: that takes up to eight round trips.
const LARGE: u32 = 2 * 1024 * 1024;
/// Bytes in a round trip from which on it holds that, and below which it does so no longer.
const MUCH: u128 = 768 * 1024;
const LITTLE: u128 = 256 * 1024;

/// The bound of one socket, which follows what it takes.
#[derive(Default)]
pub(crate) struct NotSentLowat {
    /// Bytes that it has taken, and since when.
    taken: u32,
    since: Instant,
    large: bool,
}

impl NotSentLowat {
    /// The socket has taken bytes. Returns its new bound, if it is to have another.
    pub(crate) fn took(
        &mut self,
        now: Instant,
        count: usize,
        round_trip: impl FnOnce() -> Option<Duration>,
    ) -> Option<u32> {
        self.taken = self.taken.saturating_add(u32::try_from(count).unwrap_or(u32::MAX));
        if self.taken < USUAL {
            return None;
        }
        let (round_trip, span) = (round_trip().unwrap_or_default(), now - self.since);
        if span <= round_trip {
            return None;
        }
        let in_flight = u128::from(self.taken) * round_trip.as_nanos() / span.as_nanos();
        let was = self.large;
        *self = Self { taken: 0, since: now, large: in_flight >= if was { LITTLE } else { MUCH } };
        (self.large != was).then_some(if was { USUAL } else { LARGE })
    }
}

/// Bounds it, where the system can.
pub(crate) fn set(socket: &Socket, bytes: u32) {
    #[cfg(any(target_os = "android", target_os = "linux"))]
    let _ = socket.set_tcp_notsent_lowat(bytes);
    let _ = (socket, bytes);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The bounds that a socket is given which takes so many KiB each 10 ms, for a second each.
    fn bounds(round_trip: Option<u64>, rates: &[usize]) -> Vec<u32> {
        let (mut lowat, mut now) = (NotSentLowat::default(), Instant::ZERO);
        let writes = rates.iter().flat_map(|rate| [rate * 1024; 100]);
        let took = |count| {
            now = now + Duration::from_millis(10);
            lowat.took(now, count, || round_trip.map(Duration::from_millis))
        };
        writes.filter_map(took).collect()
    }

    #[test]
    fn a_socket_holds_more_while_much_is_in_flight() {
        assert_eq!(bounds(Some(250), &[64, 16, 64]), [LARGE]);
        assert_eq!(bounds(Some(250), &[64, 4, 4]), [LARGE, USUAL]);
        assert_eq!(bounds(Some(250), &[64, 0, 0, 0, 0, 0, 0, 16]), [LARGE, USUAL]);
    }

    #[test]
    fn one_that_is_slow_or_near_or_no_tunnel_holds_little() {
        assert!(bounds(Some(250), &[16]).is_empty());
        assert!(bounds(Some(20), &[256]).is_empty());
        assert!(bounds(None, &[10_000]).is_empty());
    }
}
