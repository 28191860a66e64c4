//! The queue of membership updates (rumors), each of which is gossiped a limited number of times.

use super::member::State;
use super::wire::Message;
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::basics::time::Instant;

/// Identifies a queued membership update: the node that it is about and, for a suspicion, the node
/// that raised it.
type Key = (InstanceId, Option<InstanceId>);

/// Membership updates (rumors) waiting to be gossiped. The queue holds one update per node. A
/// suspected node has one update for each node that suspects it.
#[derive(Default, Debug)]
pub(super) struct Rumors {
    pub(super) all: BTreeMap<Key, Rumor>,
    /// The send order: fewest transmissions first, then newest first.
    order: BTreeSet<(u64, u64, Key)>,
    serial: u64,
}

#[derive(Debug)]
pub(super) struct Rumor {
    bytes: Vec<u8>,
    transmissions: u64,
    /// Decreases with each new rumor, so that the newest rumor sorts first.
    serial: u64,
    /// When the rumor expires, if it has a time limit.
    expires_at: Option<Instant>,
}

impl Rumors {
    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Queues an update about a node. A full record (`Member`) replaces all queued updates about
    /// that node. Suspicions (`StateUpdate`) that different nodes raised are all kept.
    pub(super) fn enqueue(&mut self, now: Instant, about: InstanceId, message: &Message) {
        let accuser =
            if let Message::StateUpdate(update) = message { Some(update.by) } else { None };
        let dead = matches!(message, Message::Member(update) if update.state == State::Dead);
        let key = (about, accuser);
        match accuser {
            Some(_) => {
                self.remove((about, None));
                self.remove(key);
            }
            None => self.forget(about),
        }
        let mut bytes = BytesMut::new();
        message.put(&mut bytes);
        self.serial += 1;
        let serial = u64::MAX - self.serial;
        let expires_at = dead.then(|| now + DEATH_RUMOR_TTL);
        self.order.insert((0, serial, key));
        self.all.insert(key, Rumor { bytes: bytes.to_vec(), transmissions: 0, serial, expires_at });
        if self.all.len() > RUMORS_MAX
            && let Some((_, _, most_sent)) = self.order.last().copied()
        {
            self.remove(most_sent);
        }
    }

    /// Removes all queued updates about a member.
    pub(super) fn forget(&mut self, about: InstanceId) {
        let keys = self.all.range((about, None)..).map(|(key, _)| *key);
        for key in keys.take_while(|key| key.0 == about).collect::<Vec<_>>() {
            self.remove(key);
        }
    }

    fn remove(&mut self, key: Key) {
        if let Some(rumour) = self.all.remove(&key) {
            self.order.remove(&(rumour.transmissions, rumour.serial, key));
        }
    }

    /// Appends queued membership updates to `out`, up to a total size of `capacity` bytes. Removes
    /// updates that have expired or have reached the transmission limit `times`.
    pub(super) fn piggyback(
        &mut self,
        now: Instant,
        out: &mut BytesMut,
        capacity: usize,
        times: u64,
    ) {
        let end = out.len().saturating_add(capacity);
        let mut sent_keys = Vec::new();
        let mut stale = Vec::new();
        let mut misses = 0;
        for (_, _, key) in &self.order {
            let Some(rumour) = self.all.get(key) else { continue };
            if rumour.expires_at.is_some_and(|until| until <= now) {
                stale.push(*key);
            } else if out.len() + rumour.bytes.len() <= end {
                out.extend_from_slice(&rumour.bytes);
                sent_keys.push(*key);
            } else {
                misses += 1;
                if end - out.len() < RUMOR_BYTES_MIN || misses == SKIPPED_RUMORS_MAX {
                    break;
                }
            }
        }
        for key in stale {
            self.remove(key);
        }
        for key in sent_keys {
            let Some(rumour) = self.all.get_mut(&key) else { continue };
            self.order.remove(&(rumour.transmissions, rumour.serial, key));
            rumour.transmissions += 1;
            if rumour.transmissions < times {
                self.order.insert((rumour.transmissions, rumour.serial, key));
            } else {
                self.all.remove(&key);
            }
        }
    }
}

/// How long a node's death is gossiped. After that time, only nodes in another partition would
/// still lack the update, and they would apply it to a node that may have recovered since.
const DEATH_RUMOR_TTL: Duration = Duration::from_secs(5);
/// The maximum number of queued rumors.
pub(super) const RUMORS_MAX: usize = 16_384;
/// While filling a datagram, stop after this many queued updates did not fit into the remaining
/// space. This avoids scanning the whole queue for each datagram.
const SKIPPED_RUMORS_MAX: u32 = 8;
/// The size in bytes of the smallest membership update: a `StateUpdate` message with a small
/// incarnation number.
const RUMOR_BYTES_MIN: usize = 20;
