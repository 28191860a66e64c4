//! Switches a tunnel's socket to BBR while several transfers share its congestion window.
//!
//! Under random loss, CUBIC and Reno give a tunnel the throughput of one connection, however many
//! transfers it carries. BBR ignores such loss, but fills the link's queue and retransmits more,
//! which delays small messages. A single transfer therefore keeps the system's algorithm, as it
//! would on a direct connection. So does a tunnel with much data in flight, where BBR overflows
//! buffers that are smaller than the bandwidth-delay product.

use socket2::Socket;
use std::time::Duration;

/// The congestion control of one socket.
#[derive(Clone, Copy, Default)]
pub(super) enum Congestion {
    #[default]
    System,
    /// BBR has replaced `original`. The last contention was `uncontended_periods` busy periods ago.
    Bbr { original: LossBasedAlgorithm, uncontended_periods: u8 },
    /// The system refuses BBR, or its administrator has chosen another algorithm.
    Fixed,
}

/// An algorithm that slows down for every lost packet.
#[derive(Clone, Copy)]
pub(super) enum LossBasedAlgorithm {
    Cubic,
    Reno,
}

impl Congestion {
    /// Records that several transfers wait for the socket.
    pub(super) fn record_contention(&mut self, socket: &Socket, min_rtt: Option<Duration>) {
        match self {
            Self::System if min_rtt >= Some(BBR_RTT_MIN) => {
                *self = [LossBasedAlgorithm::Cubic, LossBasedAlgorithm::Reno]
                    .into_iter()
                    .find(|original| replace_algorithm(socket, original.name(), b"bbr"))
                    .map_or(Self::Fixed, |original| Self::Bbr { original, uncontended_periods: 0 });
            }
            Self::Bbr { uncontended_periods, .. } => *uncontended_periods = 0,
            Self::System | Self::Fixed => {}
        }
    }

    /// Records a measurement period in which a single transfer filled the socket.
    pub(super) fn record_uncontended_period(&mut self, socket: &Socket) {
        if let Self::Bbr { uncontended_periods, .. } = self {
            *uncontended_periods += 1;
            if *uncontended_periods >= UNCONTENDED_PERIODS {
                self.restore(socket);
            }
        }
    }

    /// Returns to the system's algorithm.
    pub(super) fn restore(&mut self, socket: &Socket) {
        if let Self::Bbr { original, .. } = *self {
            replace_algorithm(socket, b"bbr", original.name());
            *self = Self::System;
        }
    }
}

impl LossBasedAlgorithm {
    const fn name(self) -> &'static [u8] {
        match self {
            Self::Cubic => b"cubic",
            Self::Reno => b"reno",
        }
    }
}

/// Selects the algorithm `new` if the socket uses `old`. Returns whether it did.
fn replace_algorithm(socket: &Socket, old: &[u8], new: &[u8]) -> bool {
    #[cfg(target_os = "linux")]
    if socket.tcp_congestion().is_ok_and(|name| name.split(|byte| *byte == 0).next() == Some(old)) {
        return socket.set_tcp_congestion(new).is_ok();
    }
    let _ = (socket, old, new);
    false
}

/// The RTT from which a tunnel uses BBR. Below it, CUBIC recovers quickly from loss, and BBR's
/// pacing would only cost CPU time.
const BBR_RTT_MIN: Duration = Duration::from_millis(5);
/// About 2 s, so that the last file of a page does not discard BBR's estimates.
const UNCONTENDED_PERIODS: u8 = 20;
