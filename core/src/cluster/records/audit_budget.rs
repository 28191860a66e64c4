//! Decides which entries leave the audit log when it is full (`spec/management.md`).

use super::record::{Kind, Record};
use crate::basics::occupancy::Occupancy;
use crate::basics::prelude::*;

/// Separate budgets for the changes that operators have made, and those that tenants have made.
#[derive(Default, Debug)]
pub(super) struct AuditBudgets {
    operators: Budget,
    tenants: Budget,
}

/// The entries that share a budget. Their keys sort by age.
#[derive(Default, Debug)]
pub(super) struct Budget {
    by_age: BTreeSet<Arc<[u8]>>,
    by_tenant: BTreeSet<(String, Arc<[u8]>)>,
    costs: Occupancy,
    total: usize,
}

impl AuditBudgets {
    /// Returns the budget of a record, if it is an entry of the audit log.
    pub(super) fn budget_for(&mut self, record: &Record) -> Option<&mut Budget> {
        let is_entry = record.kind == Kind::AUDIT && record.expires.as_unix() == 0;
        let json = record.value.as_ref().filter(|_| is_entry)?;
        // JSON escapes the quotes within a string, so no other field can contain this text.
        let is_by_tenant = memchr::memmem::find(json, br#""role":"tenant""#).is_some();
        Some(if is_by_tenant { &mut self.tenants } else { &mut self.operators })
    }
}

impl Budget {
    pub(super) fn insert(&mut self, entry: &Record) {
        self.by_age.insert(Arc::clone(&entry.key));
        self.by_tenant.insert((tenant(entry).into(), Arc::clone(&entry.key)));
        self.costs.add(tenant(entry), entry.cost());
        self.total += entry.cost();
    }

    pub(super) fn remove(&mut self, entry: &Record) {
        self.by_age.remove(&entry.key);
        self.by_tenant.remove(&(tenant(entry).into(), Arc::clone(&entry.key)));
        self.costs.subtract(tenant(entry), entry.cost());
        self.total -= entry.cost();
    }

    /// Returns the key to evict if `new` does not fit within `limit`. It can be that of `new`.
    pub(super) fn eviction_candidate(&mut self, new: &Record, limit: usize) -> Option<Arc<[u8]>> {
        if self.total + new.cost() <= limit {
            return None;
        }
        self.insert(new);
        let largest = self.costs.largest_above(limit / TENANT_SHARE_DIVISOR);
        let start = largest.map(|name| (String::from(name), Arc::<[u8]>::default()));
        let oldest = start.and_then(|start| self.by_tenant.range(start..).next());
        let victim = oldest.map(|(_, key)| key).or_else(|| self.by_age.first()).cloned();
        self.remove(new);
        victim
    }
}

fn tenant(entry: &Record) -> &str {
    entry.key_text().rsplit('/').next().unwrap_or_default()
}

/// A tenant with more than this fraction of a full budget displaces only its own entries. Equal
/// shares would instead keep the oldest entries of idle tenants at the expense of recent changes.
const TENANT_SHARE_DIVISOR: usize = 16;
