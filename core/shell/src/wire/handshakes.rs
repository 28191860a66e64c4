//! Handshakes under way, and what people are told of those that fail.

use super::{Channel, Origin};
use pico_core::Instant;
use pico_core::host::Port;
use pico_core::id::ConnId;
use pico_core::note::{Distrust, Note, TlsError};
use pico_core::throttle::Throttle;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// The handshakes of those whom a driver has accepted, and of whom no machine knows yet.
///
/// By TLS come strangers, and after a restart all of them at once: nobody is given up for another,
/// and who is too many waits to be accepted. Of other nodes there are few, and the keys of a
/// cluster are shown at once: there, the oldest of too many is somebody else.
#[derive(Default, Debug)]
pub struct PendingHandshakes {
    /// Until when each of a node may take, oldest first.
    waiting: VecDeque<(Instant, ConnId)>,
    /// The same by TLS, for each port.
    tls: BTreeMap<Port, VecDeque<(Instant, ConnId)>>,
    /// How often people are told of one that failed.
    told: Throttle,
    /// The same by TLS, for each port and reason.
    told_of_tls: BTreeMap<(Port, TlsError), Throttle>,
}

impl PendingHandshakes {
    /// Somebody has connected.
    pub fn begin(&mut self, now: Instant, conn: ConnId) {
        self.waiting.push_back((now + HANDSHAKE, conn));
    }

    /// Somebody has connected to a port with TLS.
    pub fn begin_tls(&mut self, now: Instant, port: Port, conn: ConnId) {
        self.tls.entry(port).or_default().push_back((now + TLS_HANDSHAKE, conn));
    }

    /// It has finished its handshake, or is gone.
    pub fn forget(&mut self, conn: ConnId) {
        for waiting in self.tls.values_mut().chain([&mut self.waiting]) {
            if let Some(at) = waiting.iter().position(|(_, waiting)| *waiting == conn) {
                waiting.remove(at);
            }
        }
        self.tls.retain(|_, waiting| !waiting.is_empty());
    }

    /// How many are under way by TLS at this port.
    pub fn count(&self, port: Port) -> usize {
        self.tls.get(&port).map_or(0, VecDeque::len)
    }

    /// Somebody who has not finished in time, or is the oldest of too many nodes.
    pub fn late(&mut self, now: Instant) -> Option<ConnId> {
        if self.is_empty() {
            return None;
        }
        let full = self.waiting.len() > HANDSHAKES;
        let due = |(due, conn): &(Instant, ConnId)| (*due <= now).then_some(*conn);
        let node = self.waiting.front().filter(|_| full).map(|(_, conn)| *conn);
        node.or_else(|| self.oldest().find_map(due))
    }

    /// When somebody will be late.
    pub fn deadline(&self) -> Option<Instant> {
        if self.is_empty() { None } else { self.oldest().map(|(due, _)| *due).min() }
    }

    fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.tls.is_empty()
    }

    fn oldest(&self) -> impl Iterator<Item = &(Instant, ConnId)> {
        self.tls.values().chain([&self.waiting]).filter_map(VecDeque::front)
    }

    /// What to tell people of a connection that broke, or is given up for `why`: now and then, who
    /// is not trusted, if that is the reason.
    pub fn distrust(
        &mut self,
        now: Instant,
        channel: &mut Channel,
        why: Option<Distrust>,
    ) -> Option<Note> {
        // Who only connects to a public port, and says nothing, is not worth a word.
        let why = why.filter(|_| !channel.is_tls()).or_else(|| channel.distrust())?;
        if let Distrust::Tls(why) = why {
            // Who has dialled hears why, and says so.
            let Origin::Accepted(port, peer) = channel.origin() else { return None };
            let told = self.told_of_tls.entry((port, why)).or_default();
            let suppressed = told.tell(now, QUIET)?;
            return Some(Note::TlsFailed { port, peer, why, suppressed });
        }
        let suppressed = self.told.tell(now, QUIET)?;
        Some(Note::Untrusted { peer: channel.peer(), why, suppressed })
    }
}

/// How long a handshake may take.
const HANDSHAKE: Duration = Duration::from_secs(5);
/// The same by TLS, where the other may be far away.
const TLS_HANDSHAKE: Duration = Duration::from_secs(10);
/// Handshakes of nodes under way; one more is too many for the oldest.
const HANDSHAKES: usize = 256;
/// How long nothing is told after something was.
const QUIET: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;
    use pico_core::id::{ConnIds, Side};

    #[test]
    fn who_takes_too_long_is_late_and_so_is_the_oldest_of_too_many() {
        let (mut handshakes, mut ids) =
            (PendingHandshakes::default(), ConnIds::new(Side::Accepted));
        let all: Vec<ConnId> = (0..=HANDSHAKES).map(|_| ids.issue()).collect();
        let now = Instant::ZERO;
        handshakes.begin(now, all[0]);
        handshakes.begin(now, all[1]);
        assert_eq!((handshakes.late(now), handshakes.deadline()), (None, Some(now + HANDSHAKE)));
        handshakes.forget(all[0]);
        assert_eq!(handshakes.late(now + HANDSHAKE), Some(all[1]));
        handshakes.forget(all[1]);
        assert_eq!((handshakes.late(now + HANDSHAKE), handshakes.deadline()), (None, None));
        for conn in &all {
            handshakes.begin(now, *conn);
        }
        assert_eq!(handshakes.late(now), Some(all[0]));
        handshakes.forget(all[0]);
        assert_eq!(handshakes.late(now), None);
    }

    #[test]
    fn by_tls_nobody_is_given_up_for_another() {
        let mut handshakes = PendingHandshakes::default();
        let mut ids = ConnIds::new(Side::Accepted);
        let all: Vec<ConnId> = (0..2 * HANDSHAKES).map(|_| ids.issue()).collect();
        let (now, due) = (Instant::ZERO, Instant::ZERO + TLS_HANDSHAKE);
        for conn in &all {
            handshakes.begin_tls(now, Port::Proxy, *conn);
        }
        assert_eq!((handshakes.late(now), handshakes.deadline()), (None, Some(due)));
        handshakes.forget(all[0]);
        assert_eq!(handshakes.late(due), Some(all[1]));
        let counts = [Port::Proxy, Port::Upstream].map(|port| handshakes.count(port));
        assert_eq!(counts, [all.len() - 1, 0]);
    }
}
