//! The revocations as the verifier and the workers use them: an index for lookups, and the updates
//! that keep it current.

use super::{Revocation, Revoked, TokenName};
use crate::basics::prelude::*;

/// A set of revocations in which every operation takes logarithmic time.
#[derive(Clone, Debug, Default)]
pub struct Index(BTreeSet<Revocation>);

/// A batch of changes to the revocations that a node enforces.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Update {
    /// The number of this update, counted from 1. Workers acknowledge the update with this number.
    pub serial: u64,
    /// The changes, in order.
    pub changes: Vec<Change>,
}

/// One change to the revocations that a node enforces.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Change {
    /// Enforce this revocation.
    Add(Revocation),
    /// Stop enforcing this revocation.
    Remove(Revocation),
}

impl Index {
    /// Applies one change.
    pub fn apply(&mut self, change: &Change) {
        match change {
            Change::Add(revocation) => self.0.insert(revocation.clone()),
            Change::Remove(revocation) => self.0.remove(revocation),
        };
    }

    /// Returns all revocations.
    pub const fn all(&self) -> &BTreeSet<Revocation> {
        &self.0
    }

    /// Iterates over the names of the revoked endpoints that start with `prefix`.
    pub(crate) fn endpoints_with_prefix(&self, prefix: &str) -> impl Iterator<Item = &TokenName> {
        let first = Revocation::with_duration(Revoked::Endpoint, TokenName::new(prefix), 0, 0);
        let rest =
            self.0.range(first..).take_while(|revocation| revocation.of == Revoked::Endpoint);
        rest.map(|revocation| &revocation.name)
            .take_while(move |name| name.split_issuer().0.starts_with(prefix))
    }

    /// Returns whether a revocation of exactly this kind and name applies to a token that was
    /// issued at `issued`. All times are in Unix seconds.
    pub fn revokes(&self, of: Revoked, name: &TokenName, issued: u64, now: u64) -> bool {
        let earliest = earliest_issue_time(issued, now);
        let latest = self.0.range(Revocation::range_for_name(of, name)).next_back();
        latest.is_some_and(|latest| of == Revoked::Token || earliest <= u64::from(latest.at))
    }
}

impl From<BTreeSet<Revocation>> for Index {
    fn from(all: BTreeSet<Revocation>) -> Self {
        Self(all)
    }
}

/// Returns the earliest time at which a token with the issue time `issued` may have been issued.
pub(crate) const fn earliest_issue_time(issued: u64, now: u64) -> u64 {
    // An issue time in the future proves that the issuer's clock is ahead, but not by how much.
    // Assume the earliest possible time, which fails closed.
    match issued.saturating_sub(now) {
        0..=ROUNDING_SECONDS => issued,
        // The time is 0 until the driver has reported it.
        ahead if ahead <= CLOCK_SKEW || now == 0 => issued.saturating_sub(CLOCK_SKEW),
        _ => 0,
    }
}

/// The largest tolerated difference between the clocks of an issuer and a node, in seconds.
pub const CLOCK_SKEW: u64 = 60;
/// The difference in whole seconds that even well synchronized clocks can show.
const ROUNDING_SECONDS: u64 = 1;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn future_issue_time_does_not_evade_a_revocation() {
        let name = TokenName::new("ci");
        let revocation = |at| Revocation { of: Revoked::Subject, name: name.clone(), at, until: 9 };
        let mut index = Index::from(BTreeSet::from([revocation(500), revocation(1_000)]));
        for (issued, now, revoked) in [
            (0, 1_000, true),
            (1_000, 2_000, true),
            (1_001, 1_001, false),
            (1_030, 1_000, true),
            (1_070, 1_040, false),
            (9_000, 1_040, true),
        ] {
            assert_eq!(index.revokes(Revoked::Subject, &name, issued, now), revoked, "{issued}");
        }
        index.apply(&Change::Remove(revocation(1_000)));
        assert!(!index.revokes(Revoked::Subject, &name, 501, 2_000));
        assert!(index.revokes(Revoked::Subject, &name, 500, 2_000));
    }
}
