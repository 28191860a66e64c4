//! Replaced listeners, which keep serving until their successors are online (make before break).

use super::io::{Io, Timer};
use super::listeners::{ListenerKey, Listeners};
use super::message::ListenerId;
use super::tunnels::Tunnels;
use crate::basics::prelude::*;
use crate::basics::time::Instant;

/// The listeners that have been replaced, but that do not drain yet, by the ID of their successor.
/// The successor can itself be replaced or removed meanwhile.
#[derive(Default, Debug)]
pub(super) struct Handovers(BTreeMap<ListenerId, Vec<Handover>>);

#[derive(Debug)]
struct Handover {
    predecessor: ListenerKey,
    /// The latest time at which the listener starts draining.
    drain_deadline: Instant,
}

impl Handovers {
    pub(super) fn begin(&mut self, io: &mut Io, predecessor: ListenerKey, successor: ListenerId) {
        self.0
            .entry(successor)
            .or_default()
            .push(Handover { predecessor, drain_deadline: io.now() + SUCCESSOR_WAIT_MAX });
        io.timers.schedule(Timer::Handovers, Some(io.now() + CHECK_INTERVAL));
    }

    /// Iterates over the listeners that still serve in place of the listener `id`.
    pub(super) fn predecessors(&self, id: ListenerId) -> impl Iterator<Item = ListenerKey> {
        self.0.get(&id).into_iter().flatten().map(|handover| handover.predecessor)
    }

    /// Removes and returns the listeners that must start draining now.
    pub(super) fn take_due_to_drain(
        &mut self,
        io: &mut Io,
        listeners: &Listeners,
        tunnels: &Tunnels,
    ) -> Vec<ListenerKey> {
        let now = io.now();
        let mut due = Vec::new();
        let is_due = |successor, handover: &mut Handover| {
            let Some(successor) = listeners.key_of(successor) else { return true };
            if tunnels.is_online(successor) {
                handover.drain_deadline = handover.drain_deadline.min(now + OVERLAP);
            }
            handover.drain_deadline <= now || !tunnels.is_serving(handover.predecessor)
        };
        self.0.retain(|id, all| {
            due.extend(
                all.extract_if(.., |handover| is_due(*id, handover))
                    .map(|handover| handover.predecessor),
            );
            !all.is_empty()
        });
        io.timers.schedule(Timer::Handovers, (!self.0.is_empty()).then(|| now + CHECK_INTERVAL));
        due
    }

    /// Returns one listener of each handover, so that the status can count the pair as one listener
    /// that is online if either is.
    pub(super) fn duplicate_listeners(
        &self,
        listeners: &Listeners,
        tunnels: &Tunnels,
    ) -> impl Iterator<Item = ListenerKey> {
        self.0.iter().flat_map(|(id, all)| {
            let offline = listeners.key_of(*id).filter(|key| !tunnels.is_online(*key));
            all.iter().map(move |handover| offline.unwrap_or(handover.predecessor))
        })
    }
}

/// How long both listeners are online, so that gossip can spread the successor's route.
const OVERLAP: Duration = Duration::from_secs(1);
/// How long a listener waits for its successor, which may need the tunnel quota that it holds.
const SUCCESSOR_WAIT_MAX: Duration = Duration::from_secs(10);
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
