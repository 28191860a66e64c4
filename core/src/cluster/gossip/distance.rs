//! Estimates the network distance to other members from the round trips of probes.

use super::members::Members;
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;

/// The round-trip time to a member without queueing delay.
///
/// The smoothed round-trip time does not serve for routing: one pause of a neighbor would make it
/// seem distant for dozens of probes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Distance {
    /// Follows a lower sample at once, and a higher one slowly.
    floor: Duration,
    /// Follows `floor` with hysteresis, so that jitter does not change the routing.
    reported: Duration,
}

impl Distance {
    /// Adds a sample, and returns whether the reported distance has changed.
    fn update(&mut self, rtt: Duration) -> bool {
        self.floor = rtt.min(self.floor + self.floor / 4 + RISE_MIN);
        let has_changed = self.floor.abs_diff(self.reported) > CHANGE_MIN.max(self.reported / 4);
        if has_changed {
            self.reported = self.floor;
        }
        has_changed
    }
}

impl Members {
    /// Records the round trip of a direct ping.
    pub(super) fn record_distance(&mut self, member: InstanceId, rtt: Duration) {
        let Some(known) = self.entries.get_mut(member) else { return };
        if let Some(distance) = &mut known.distance {
            self.has_distance_changes |= distance.update(rtt);
        } else {
            known.distance = Some(Distance { floor: rtt, reported: rtt });
            self.has_distance_changes = true;
        }
    }

    /// Returns the distances to the members, if any has changed since the last call.
    pub(super) fn take_distances(&mut self) -> Option<BTreeMap<InstanceId, Duration>> {
        if !core::mem::take(&mut self.has_distance_changes) {
            return None;
        }
        // A member that was declared dead keeps its distance if it returns.
        let members = self.by_name();
        Some(members.filter_map(|one| Some((one.member.boot, one.distance?.reported))).collect())
    }
}

/// How much one sample can raise the estimate, in addition to a quarter.
const RISE_MIN: Duration = Duration::from_millis(1);
/// The smallest change that is reported.
const CHANGE_MIN: Duration = Duration::from_millis(5);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distance_ignores_a_pause_and_follows_a_longer_path() {
        let near = Duration::from_millis(1);
        let far = Duration::from_millis(150);
        let mut distance = Distance { floor: near, reported: near };
        for rtt in [Duration::from_secs(5), Duration::from_secs(4), near] {
            assert!(!distance.update(rtt));
        }
        (0..20).for_each(|_| _ = distance.update(far));
        assert!(distance.reported >= far * 4 / 5, "{distance:?}");
        assert!(distance.update(near));
        assert_eq!(distance.reported, near);
    }
}
