//! The usage of tenants by day, stored in replicated records (`spec/objects.md`).

mod ledger;
mod page;
mod watermark;

pub(crate) use ledger::Ledger;
pub(super) use page::reconcile;
pub(crate) use watermark::Watermark;

use super::{Registry, owner_epoch};
use crate::basics::prelude::*;
use crate::basics::unix_time::UnixTime;
use crate::cluster::records::{self, Kind, Record};
use crate::proxy::traffic::Totals;
use page::Page;

/// Returns a tenant's usage by date (`YYYY-MM-DD`), between two inclusive bounds.
pub(crate) fn by_day(
    records: &records::Machine,
    registry: &Registry,
    tenant: &str,
    (from, to): (&str, &str),
) -> BTreeMap<String, Totals> {
    let mut days = BTreeMap::<String, Totals>::new();
    let Some(state) = registry.tenant(tenant) else { return days };
    let prefix = page_key_prefix(tenant, state.epoch);
    let start = format!("{prefix}{from:.7}");
    for record in records.iter_prefix(Kind::USAGE, prefix, &start) {
        let Some(month) = record.key_text().split('/').nth(2).filter(|month| *month <= to) else {
            break;
        };
        for (day, totals) in Page::decode(record).unwrap_or_default().by_day() {
            days.entry(format!("{month}-{day:02}")).or_default().add(totals);
        }
    }
    days.retain(|date, _| (from..=to).contains(&date.as_str()));
    days
}

/// Returns the first month (`YYYY-MM`) that is still retained at the time `unix_time`.
pub(crate) fn oldest_retained_month(unix_time: UnixTime) -> String {
    let (year, month, _) = unix_time.date();
    let months = year * 12 + month - 1 - RETENTION_MONTHS;
    format!("{:04}-{:02}", months / 12, months % 12 + 1)
}

/// Erases the usage of a deleted tenant, after a change to the record of a tenant or of its usage.
pub(crate) fn erase_deleted_tenant(
    changed: &Record,
    registry: &Registry,
    records: &mut records::Machine,
) {
    let is_void = |record: &&Record| {
        let mut parts = record.key_text().split('/');
        let current = owner_epoch(registry, parts.next().unwrap_or_default());
        parts.next().and_then(|part| part.parse::<u32>().ok()).is_some_and(|own| own < current)
    };
    let void: Vec<Record> = if changed.kind == Kind::USAGE {
        Some(changed).filter(is_void).into_iter().cloned().collect()
    } else if changed.kind == Kind::TENANT && owner_epoch(registry, changed.key_text()) > 0 {
        let all = records.iter_prefix(Kind::USAGE, format!("{}/", changed.key_text()), "");
        all.filter(is_void).cloned().collect()
    } else {
        return;
    };
    for record in void {
        // The epoch hides a copy that returns, so the tombstone can be evicted at any time.
        _ = records.delete_until(Kind::USAGE, &record.key, UnixTime::from_unix(0));
    }
}

/// Returns copies of a tenant's pages for another epoch.
pub(crate) fn copy_pages_to_epoch(
    records: &records::Machine,
    tenant: &str,
    from: u32,
    to: u32,
) -> Vec<Record> {
    let pages = records.iter_prefix(Kind::USAGE, page_key_prefix(tenant, from), "");
    pages.filter_map(|page| copy_page_to_epoch(page, tenant, from, to)).collect()
}

/// Returns a copy for another epoch, if the record is one of a tenant's pages in the epoch `from`.
pub(crate) fn copy_page_to_epoch(
    page: &Record,
    tenant: &str,
    from: u32,
    to: u32,
) -> Option<Record> {
    let rest = page.key_text().strip_prefix(&page_key_prefix(tenant, from))?;
    let key = page_key_prefix(tenant, to) + rest;
    page.value.is_some().then(|| Record { key: key.into_bytes().into(), ..page.clone() })
}

/// Returns the start of the keys of a tenant's pages.
fn page_key_prefix(tenant: &str, epoch: u32) -> String {
    format!("{tenant}/{epoch}/")
}

pub(crate) const DAY_SECONDS: u64 = 86_400;
/// The number of months that are retained before the current one.
const RETENTION_MONTHS: u64 = 13;
