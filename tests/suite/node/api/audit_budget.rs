//! Which entries a full audit log keeps (`spec/management.md`).

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use pico_core::UnixTime;
use pico_core::id::InstanceId;
use pico_core::internal::api::management::AuditEntry;
use pico_core::internal::records::{Kind, Machine, Options};

/// Stores entries, each with its position, role and tenant. Returns the positions that remain.
fn kept<'a>(entries: impl Iterator<Item = (usize, (&'a str, String))>) -> Vec<usize> {
    let mut options = Options::new(InstanceId(1));
    options.max_bytes_per_kind = 256 << 10;
    let mut records = Machine::new(options);
    for (position, (role, tenant)) in entries {
        let role = serde_json::from_value(role.into()).unwrap();
        let value = serde_json::to_vec(&AuditEntry { role, ..AuditEntry::default() }).unwrap();
        let key = format!("{position:04}/{tenant}");
        records.put(Kind::AUDIT, key.as_bytes(), &value, UnixTime::from_unix(0)).unwrap();
    }
    records.iter(Kind::AUDIT).map(|it| it.key_text().get(..4).unwrap().parse().unwrap()).collect()
}

#[test]
fn flood_displaces_only_the_entries_of_its_tenant_in_any_order_of_arrival() {
    for (role, other) in [("tenant", "operator"), ("operator", "tenant")] {
        let mut all = vec![(role, "b"), (other, "a"), ("operator", "")];
        all.resize(500, (role, "a"));
        let all = all.into_iter().map(|(role, tenant)| (role, tenant.to_owned())).enumerate();
        let left = kept(all.clone());
        assert!(
            left.starts_with(&[0, 1, 2]) && left[3] > 400 && left.ends_with(&[499]),
            "{left:?}"
        );
        assert_eq!(kept(all.rev()), left);
    }
}

#[test]
fn many_tenants_lose_their_oldest_entries_and_displace_none_of_an_operator() {
    let role = |at| if at == 0 { "operator" } else { "tenant" };
    let left = kept((0..500).map(|at| (at, (role(at), format!("t{at}")))));
    assert!(left[0] == 0 && left[1] > 400 && left.ends_with(&[499]), "{left:?}");
}
