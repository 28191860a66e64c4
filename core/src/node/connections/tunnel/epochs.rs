//! Keeps forwarded calls away from the tunnels that a tenant's deletion closes (`spec/link.md`).
//!
//! A deletion removes the tenant's rules and closes its tunnels. An entry node that has the deletion
//! would otherwise send unchecked clients to a node that lacks it, and so still has the tunnels.

use crate::basics::prelude::*;
use crate::cluster::management::{Registry, owner_epoch, owning_tenant};
use crate::protocols::head::RequestHead;
use crate::routing::HEADER;

/// Names the deletions that a call's owning node must have. Most calls have none.
pub(in crate::node) fn add_to_call(registry: &Registry, head: &mut RequestHead) {
    if registry.tenants.is_empty() {
        return;
    }
    // Only a call that resumes a connection names its endpoint in the target instead.
    let key = head.fields.get(HEADER).unwrap_or(head.target());
    let key = str::from_utf8(key).unwrap_or_default();
    let name = key.strip_prefix("~tcp~").or(key.strip_prefix("~udp~")).unwrap_or(key);
    let mut values = Vec::new();
    for tenant in [Some(owning_tenant(name)), registry.plain_name_user(name)].into_iter().flatten()
    {
        let epoch = owner_epoch(registry, tenant);
        if epoch > 0 {
            values.push(format!("{tenant} {epoch}"));
        }
    }
    for value in values {
        head.fields.push(EPOCH_HEADER.as_bytes(), value.as_bytes());
    }
}

/// Returns whether this node lacks a deletion that the entry node of a call has.
pub(super) fn is_behind(registry: &Registry, head: &RequestHead) -> bool {
    let has_deletion = |value: &[u8]| {
        let (tenant, epoch) = str::from_utf8(value).ok()?.split_once(' ')?;
        Some(owner_epoch(registry, tenant) >= epoch.parse().ok()?)
    };
    head.fields.all(EPOCH_HEADER).any(|value| has_deletion(value) != Some(true))
}

const EPOCH_HEADER: &str = "x-pico-epoch";
