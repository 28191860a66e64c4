//! The list of revocations that a node enforces.

use crate::access::auth::index::{Change, Index};
use crate::access::auth::{Revocation, Revoked, TokenName};
use crate::basics::prelude::*;

/// The active and the expired revocations. Only the removal of an address scans the list.
///
/// Expired revocations are kept until their space is needed, so that they apply again once a wrong
/// clock is corrected.
#[derive(Debug, Default)]
pub(super) struct List {
    active: Index,
    expired: Index,
    /// All revocations, by expiry time. The revocation is always `Some`. `None` serves as the bound
    /// of a range.
    by_expiry: BTreeSet<(u64, Option<Revocation>)>,
    /// The wall-clock time, in Unix seconds.
    now: u64,
}

impl List {
    /// Returns the number of unexpired revocations.
    pub(super) fn len(&self) -> usize {
        self.active.all().len()
    }

    /// Returns the unexpired revocations.
    pub(super) const fn active(&self) -> &Index {
        &self.active
    }

    /// Returns the wall-clock time, in Unix seconds.
    pub(super) const fn now(&self) -> u64 {
        self.now
    }

    pub(super) fn is_expired(&self, revocation: &Revocation) -> bool {
        revocation.expires_at() <= self.now
    }

    pub(super) fn contains(&self, revocation: &Revocation) -> bool {
        self.active.all().contains(revocation)
    }

    /// Sets the wall-clock time. Returns the revocations that have expired as a result or, if the
    /// clock went back, have become active again.
    pub(super) fn set_time(&mut self, now: u64) -> Vec<Revocation> {
        let before = core::mem::replace(&mut self.now, now);
        let range = (before.min(now) + 1, None)..(before.max(now) + 1, None);
        let moved: Vec<_> = self.by_expiry.range(range).filter_map(|one| one.1.clone()).collect();
        for revocation in &moved {
            self.remove(revocation);
            self.insert(revocation);
        }
        moved
    }

    /// Adds a revocation, which may have expired. Returns `false` if it is already in the list.
    pub(super) fn insert(&mut self, revocation: &Revocation) -> bool {
        let set = if self.is_expired(revocation) { &mut self.expired } else { &mut self.active };
        set.apply(&Change::Add(revocation.clone()));
        self.by_expiry.insert((revocation.expires_at(), Some(revocation.clone())))
    }

    /// Removes a revocation. Returns `false` if it is not in the list.
    pub(super) fn remove(&mut self, revocation: &Revocation) -> bool {
        let change = Change::Remove(revocation.clone());
        self.active.apply(&change);
        self.expired.apply(&change);
        self.by_expiry.remove(&(revocation.expires_at(), Some(revocation.clone())))
    }

    /// Returns the revocation that expired first, if the list is over its limit.
    pub(super) fn eviction_candidate(&self) -> Option<Revocation> {
        let first = self.by_expiry.first().filter(|_| self.by_expiry.len() > REVOCATIONS_MAX)?;
        first.1.clone().filter(|first| self.is_expired(first))
    }

    /// Returns all revocations of this kind and name, including expired ones. The letter case of an
    /// address does not count.
    pub(super) fn find_by_name(&self, of: Revoked, name: &TokenName) -> Vec<Revocation> {
        let sets = [self.expired.all(), self.active.all()].into_iter();
        if of == Revoked::Subject && name.text().contains('@') {
            let folded = name.normalized();
            sets.flatten()
                .filter(|other| other.of == of && other.name.normalized() == folded)
                .cloned()
                .collect()
        } else {
            sets.flat_map(|set| set.range(Revocation::range_for_name(of, name))).cloned().collect()
        }
    }
}

/// The number of unexpired revocations at which operators cannot add more. This many records fit
/// within the size limit of their kind, even with the longest keys.
pub const REVOCATIONS_MAX: usize = 131_072;
/// The number of unexpired revocations from which a node warns that the list is filling up.
pub(super) const CAPACITY_WARNING_THRESHOLD: usize = REVOCATIONS_MAX / 5 * 4;
