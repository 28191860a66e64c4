//! Presents the flows of UDP endpoints as connections (`spec/udp.md`).

mod ports;
mod service;
mod support;

pub use ports::UdpPort;
pub(super) use ports::{FlowChange, Ports};
pub(super) use service::ServiceSocket;
pub(crate) use support::check_support;

use super::reached_limits::ReachedLimits;
use super::ready::ReadyQueue;
use crate::sys::platform::Platform;
use pico_core::Instant;
use pico_core::internal::ResourceLimit;
use pico_core::internal::udp::{DropCounts, DropReason};
use std::collections::VecDeque;
use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Waker;

/// The state that all flows of a driver share.
pub(crate) struct Udp<P: Platform> {
    pub(super) now: Instant,
    pub(super) ports: Ports<P>,
    pub(super) reached_limits: ReachedLimits,
    /// The datagrams that the sockets to services have dropped in this turn.
    drops: DropCounts,
    /// The space for one batch of datagrams. It is allocated on first use.
    buffer: Vec<u8>,
    /// The readers of sockets to services that must look for an ICMP error, with the times to do so.
    error_checks: VecDeque<(Instant, Waker)>,
}

impl<P: Platform> Udp<P> {
    pub(super) fn new(ready: &Arc<ReadyQueue>) -> Self {
        let ports = Ports::new(ready);
        let drops = DropCounts::default();
        Self {
            now: Instant::ZERO,
            ports,
            reached_limits: ReachedLimits::default(),
            drops,
            buffer: Vec::new(),
            error_checks: VecDeque::new(),
        }
    }

    pub(super) fn wake_due_error_checks(&mut self) {
        while let Some((_, reader)) = self.error_checks.pop_front_if(|(at, _)| *at <= self.now) {
            reader.wake();
        }
    }

    /// Returns when the next check for an ICMP error is due.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.error_checks.front().map(|(at, _)| *at)
    }

    /// Adds the datagrams that this turn has dropped to the process's counters.
    pub(super) fn publish_drops(&mut self) {
        for own in [&mut self.drops].into_iter().chain(self.ports.drops()) {
            if *own != DropCounts::default() {
                if own.get(DropReason::Congestion) > 0 {
                    self.reached_limits.add(ResourceLimit::UdpQueue, None);
                }
                for (total, count) in DROPPED.iter().zip(mem::take(own).0) {
                    total.fetch_add(count, Ordering::Relaxed);
                }
            }
        }
    }
}

/// Iterates over the number of datagrams that the process has dropped, by cause.
pub(crate) fn drop_counts() -> impl Iterator<Item = (&'static str, u64)> {
    DropReason::NAMES.into_iter().zip(DROPPED.iter().map(|count| count.load(Ordering::Relaxed)))
}

/// Returns space for `count` datagrams. The system maps only the pages that datagrams reach.
fn batch_buffer(buffer: &mut Vec<u8>, count: usize) -> &mut [u8] {
    if buffer.len() < count * DATAGRAM_BYTES {
        *buffer = vec![0; count * DATAGRAM_BYTES];
    }
    buffer
}

static DROPPED: [AtomicU64; DropReason::NAMES.len()] =
    [const { AtomicU64::new(0) }; DropReason::NAMES.len()];

/// The space for the largest datagram.
const DATAGRAM_BYTES: usize = 1 << 16;
/// The number of datagrams that one socket receives per turn, so that a flood cannot starve others.
const DATAGRAMS_PER_TURN: usize = 256;
