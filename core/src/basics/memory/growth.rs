//! Reservations for flow-control credit beyond the initial windows.

use super::{Account, MemoryBudget, Pressure, Relaxed, replace_amount};
use crate::basics::varint::{to_u64, to_usize};

/// The bytes by which one window exceeds its initial size. They return to the budget on drop.
#[derive(Debug)]
pub(crate) struct Growth {
    budget: MemoryBudget,
    account: Account,
    bytes: usize,
}

impl Growth {
    pub(crate) fn new(budget: &MemoryBudget, account: Account) -> Self {
        Self { budget: budget.clone(), account, bytes: 0 }
    }

    /// Records the window's current growth.
    pub(crate) fn set(&mut self, bytes: usize) {
        replace_amount(&self.budget.0.total.growth, self.bytes, bytes);
        replace_amount(&self.budget.usage(self.account).growth, self.bytes, bytes);
        self.bytes = bytes;
    }

    /// Returns the growth that the window may have now. The result falls when other windows grow,
    /// and can be less than the current growth.
    ///
    /// A tenant's share is as large as the rest of the budget that it leaves free (dynamic
    /// thresholds; Choudhury and Hahne, 1998). A lone window gets half of the share. The fraction
    /// falls with the remaining share, so that a few stalled calls leave room for many others.
    pub(crate) fn allowance(&self) -> usize {
        let budget = &self.budget;
        let free_growth = budget.growth_bytes_max().saturating_sub(budget.growth_bytes());
        let free_buffers =
            budget.threshold(Pressure::Severe).saturating_sub(budget.buffered_bytes());
        let own_growth = budget.usage(self.account).growth.load(Relaxed);
        let share = free_growth.min(free_buffers).midpoint(own_growth);
        let held_by_others = budget.held_by(self.account).saturating_sub(self.bytes);
        let remaining = to_u64(share.saturating_sub(held_by_others));
        to_usize(remaining.saturating_mul(remaining).checked_div(to_u64(share)).unwrap_or(0) / 2)
    }
}

impl Drop for Growth {
    fn drop(&mut self) {
        self.set(0);
    }
}

impl MemoryBudget {
    /// Returns `true` if both the process and the account use less than the fraction `1 / parts` of
    /// what they may use, so that windows can grow ahead of their need.
    pub(crate) fn is_used_below(&self, account: Account, parts: usize) -> bool {
        let most = self.growth_bytes_max() / parts;
        self.growth_bytes() < most
            && self.held_by(account) < most / 2
            && self.buffered_bytes() < self.buffered_bytes_max() / parts
    }

    /// Returns the bytes that an account holds. Its buffered data mostly lies within its windows,
    /// but also outlives them, as when a response has arrived and its client does not read it.
    fn held_by(&self, account: Account) -> usize {
        let usage = self.usage(account);
        usage.growth.load(Relaxed).max(usage.buffered.load(Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::basics::prelude::*;

    const MIB: usize = 1 << 20;

    fn grow_fully(budget: &MemoryBudget, tenant: &str) -> Growth {
        let mut growth = Growth::new(budget, Account::for_party(tenant.as_bytes()));
        growth.set(growth.allowance());
        growth
    }

    #[test]
    fn lone_window_reaches_16_mib_under_a_limit_of_256_mib() {
        let budget = MemoryBudget::new(256 * MIB);
        let growth = grow_fully(&budget, "video");
        assert_eq!(growth.bytes, 16 * MIB);
        assert_eq!(growth.allowance(), 16 * MIB, "its own growth must not reduce the allowance");
        drop(growth);
        assert_eq!(budget.growth_bytes(), 0);
    }

    #[test]
    fn one_tenant_leaves_half_of_the_growth_for_others() {
        let budget = MemoryBudget::new(256 * MIB);
        let held: Vec<_> = (0..1000).map(|_| grow_fully(&budget, "alice")).collect();
        assert!(held[15].bytes > 128 * 1024, "later windows of the tenant still grow");
        assert!(budget.growth_bytes() <= 32 * MIB);
        assert!(grow_fully(&budget, "bob").bytes >= 8 * MIB);
    }

    #[test]
    fn growth_of_many_tenants_stays_within_the_budget() {
        let budget = MemoryBudget::new(256 * MIB);
        let _held: Vec<_> = (0..5000).map(|at| grow_fully(&budget, &format!("t{at}"))).collect();
        assert!(budget.growth_bytes() <= budget.growth_bytes_max());
    }

    #[test]
    fn data_that_has_outlived_its_window_counts_against_the_tenant() {
        let budget = MemoryBudget::new(256 * MIB);
        budget.recharge_buffered(Some(Account::for_party(b"alice")), 0, 32 * MIB);
        assert_eq!(grow_fully(&budget, "alice").bytes, 0);
        assert_eq!(grow_fully(&budget, "bob").bytes, 16 * MIB);
    }
}
