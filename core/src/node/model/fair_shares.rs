//! Divides the slots of a bounded queue among the parties that use it.

use crate::basics::occupancy::Occupancy;
use alloc::collections::BTreeMap;

/// The slots of a queue that each party, identified by a key `K`, holds.
///
/// A party gets another slot only while it holds fewer than remain free (dynamic thresholds;
/// Choudhury and Hahne, 1998). One party can therefore take `EACH` of the `2 * EACH` common slots,
/// and `n` competing parties converge on equal shares that leave one more share free. A reserve of
/// `EACH / 2` further slots serves parties that hold almost none.
///
/// The parties of one tenant count together, so that more endpoints do not get it more slots.
#[derive(Debug)]
pub(in crate::node) struct FairShares<K, const EACH: usize> {
    /// The number of slots of each party that has any.
    slots_by_key: BTreeMap<K, usize>,
    tenants: Occupancy,
    total: usize,
}

impl<K, const EACH: usize> Default for FairShares<K, EACH> {
    fn default() -> Self {
        Self { slots_by_key: BTreeMap::new(), tenants: Occupancy::new(), total: 0 }
    }
}

impl<K: Ord + Clone, const EACH: usize> FairShares<K, EACH> {
    /// Takes a slot for `party`. Returns `false` if the party has used up its share.
    pub(in crate::node) fn acquire(&mut self, party: &K) -> bool {
        self.acquire_for_tenant(party, None)
    }

    /// Like [`Self::acquire`], for a party that can belong to a tenant.
    pub(in crate::node) fn acquire_for_tenant(&mut self, party: &K, tenant: Option<&str>) -> bool {
        let held = self.slots_by_key.get(party).copied().unwrap_or(0);
        let free = (2 * EACH).saturating_sub(self.total);
        let reserved = held < RESERVED_PER_KEY && self.total < 2 * EACH + EACH / 2;
        let together = tenant.map_or(held, |name| self.tenants.amount_of(name));
        let granted = together < free || reserved && together < free + RESERVED_PER_TENANT;
        if granted {
            self.slots_by_key.insert(party.clone(), held + 1);
            self.total += 1;
            if let Some(name) = tenant {
                self.tenants.add(name, 1);
            }
        }
        granted
    }

    /// Returns a slot from [`Self::acquire_for_tenant`].
    pub(in crate::node) fn release_for_tenant(&mut self, party: &K, tenant: Option<&str>) {
        self.release(party);
        if let Some(name) = tenant {
            self.tenants.subtract(name, 1);
        }
    }

    /// Returns a slot that `party` acquired.
    pub(in crate::node) fn release(&mut self, party: &K) {
        let Some(held) = self.slots_by_key.get_mut(party) else {
            return debug_assert!(false, "the party holds no slot");
        };
        *held -= 1;
        self.total -= 1;
        if *held == 0 {
            self.slots_by_key.remove(party);
        }
    }
}

/// A party may use the reserve while it holds fewer slots than this.
const RESERVED_PER_KEY: usize = 4;
/// How far a tenant may exceed its share, so that one of its endpoints does not block the others.
const RESERVED_PER_TENANT: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;

    fn take_all(shares: &mut FairShares<u32, 1_024>, party: u32) -> usize {
        (0..10_000).take_while(|_| shares.acquire(&party)).count()
    }

    #[test]
    fn parties_of_a_tenant_have_one_share() {
        let mut shares = FairShares::default();
        let held = (0..5_000).filter(|party| shares.acquire_for_tenant(party, Some("a"))).count();
        assert_eq!((held, take_all(&mut shares, 5_000)), (1_056, 496));
    }

    #[test]
    fn fair_share_reserves_slots_for_new_parties_and_bounds_the_total() {
        let mut shares = FairShares::default();
        assert_eq!([0, 1, 2].map(|party| take_all(&mut shares, party)), [1_024, 512, 256]);
        for party in 3..=100 {
            assert!(take_all(&mut shares, party) >= RESERVED_PER_KEY);
        }
        (101..1_000).for_each(|party| _ = take_all(&mut shares, party));
        assert_eq!(shares.total, 2_560);
    }

    #[test]
    fn shares_even_out_as_slots_are_released() {
        let mut shares = FairShares::default();
        (0..3).for_each(|party| _ = take_all(&mut shares, party));
        for party in (0..3).cycle().take(6_000) {
            shares.release(&party);
            take_all(&mut shares, party);
        }
        assert!(shares.slots_by_key.values().all(|held| held.abs_diff(512) <= 2), "{shares:?}");
        for (party, held) in shares.slots_by_key.clone() {
            (0..held).for_each(|_| shares.release(&party));
        }
        assert!(shares.slots_by_key.is_empty() && shares.total == 0);
    }
}
