//! Replaced listeners, which keep serving until their successors are online (make before break).

use super::io::{Io, Timer};
use super::listeners::{ListenerKey, Listeners};
use super::message::ListenerId;
use super::tunnels::Tunnels;
use crate::time::Instant;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

/// The listeners that have been replaced, but that do not drain yet.
#[derive(Default, Debug)]
pub(super) struct Handovers(BTreeMap<ListenerKey, Handover>);

#[derive(Debug)]
struct Handover {
    /// The ID of the successor, which can itself be replaced or removed meanwhile.
    successor: ListenerId,
    /// The latest time at which the listener starts draining.
    until: Instant,
}

impl Handovers {
    pub(super) fn begin(&mut self, io: &mut Io, old: ListenerKey, successor: ListenerId) {
        self.0.insert(old, Handover { successor, until: io.now() + WAIT_MAX });
        io.timers.want(Timer::Handovers, Some(io.now() + CHECK_INTERVAL));
    }

    /// Removes and returns the listeners that must start draining now.
    pub(super) fn take_due(
        &mut self,
        io: &mut Io,
        listeners: &Listeners,
        tunnels: &Tunnels,
    ) -> Vec<ListenerKey> {
        let now = io.now();
        let due = self.0.extract_if(.., |old, handover| {
            let Some(successor) = listeners.key_of(handover.successor) else { return true };
            if tunnels.is_online(successor) {
                handover.until = handover.until.min(now + OVERLAP);
            }
            handover.until <= now || !tunnels.is_online(*old)
        });
        let due = due.map(|(old, _)| old).collect();
        io.timers.want(Timer::Handovers, (!self.0.is_empty()).then(|| now + CHECK_INTERVAL));
        due
    }

    /// Returns one listener of each handover, so that the status can count the pair as one listener
    /// that is online if either is.
    pub(super) fn redundant(
        &self,
        listeners: &Listeners,
        tunnels: &Tunnels,
    ) -> impl Iterator<Item = ListenerKey> {
        self.0.iter().map(|(old, handover)| {
            let successor = listeners.key_of(handover.successor);
            successor.filter(|key| !tunnels.is_online(*key)).unwrap_or(*old)
        })
    }
}

/// How long both listeners are online, so that gossip can spread the successor's route.
const OVERLAP: Duration = Duration::from_secs(1);
/// How long a listener waits for its successor, which may need the tunnel quota that it holds.
const WAIT_MAX: Duration = Duration::from_secs(10);
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
