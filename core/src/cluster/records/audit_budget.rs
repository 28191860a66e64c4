//! Decides which entries leave the audit log when it is full (`spec/management.md`).

use super::ActorRole;
use super::record::{Kind, Record};
use crate::basics::occupancy::Occupancy;
use crate::basics::prelude::*;
use serde::Deserialize;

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

/// The field of an entry that selects its budget.
#[derive(Deserialize)]
struct Author {
    role: ActorRole,
}

impl AuditBudgets {
    /// Returns the budget of a record, if it is an entry of the audit log.
    pub(super) fn budget_for(&mut self, record: &Record) -> Option<&mut Budget> {
        let is_entry = record.kind == Kind::AUDIT && record.expires.as_unix() == 0;
        let json = record.value.as_ref().filter(|_| is_entry)?;
        let author = serde_json::from_slice::<Author>(json);
        let is_by_tenant = author.is_ok_and(|author| author.role == ActorRole::Tenant);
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
