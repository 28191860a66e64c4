//! Reports how a request changes access, and refuses its side effects and mistyped names
//! (`spec/management.md`).

use super::{Error, Output, Transaction};
use crate::basics::prelude::*;
use crate::cluster::management::Registry;
use crate::node::api::admin::Caller;
use crate::node::api::audience::{AccessChanges, Comparison, EffectiveAccess};
use crate::node::model::snapshot::Snapshot;
use crate::routing::TenantFilter;
use serde_json::{Value, json};

/// Fails if the objects would admit more clients after `change` than after `stated`, or as
/// [`check_doubts`] does, unless the caller has confirmed that. Call this before the first write.
///
/// Both functions edit a copy of the objects. `stated` applies only the grants that the request
/// states. A request that never calls this function counts as stating all of its effects.
pub(super) fn check(
    tx: &mut Transaction<'_>,
    stated: impl FnOnce(&mut Registry),
    change: impl FnOnce(&mut Registry),
) -> Result<(), Error> {
    let before = tx.registry();
    let mut baseline = before.clone();
    stated(&mut baseline);
    if !tx.command.is_confirmed {
        let mut after = before.clone();
        change(&mut after);
        let changes = compare(tx.node.access, &tx.request.caller, [before, &baseline, &after]);
        if let Some(first) = changes.listed.first().filter(|_| changes.has_side_effects) {
            // One confirmation accepts the doubts too, so the refusal must list them.
            let cause = format!("this request would widen access: {first}");
            let mut warnings = tx.doubts.clone();
            // The changes do not name the networks that a denylist loses.
            let all = changes.warnings.codes.iter().zip(&changes.warnings.texts);
            for (code, text) in all.filter(|(code, _)| *code == "networks_unbanned") {
                warnings.add(code, [text]);
            }
            let error = Error::confirmation_required(&cause, &warnings);
            return Err(error.with_fields(to_fields(&changes)));
        }
    }
    check_doubts(tx)?;
    tx.stated_objects = Some(baseline);
    Ok(())
}

/// Fails if a person has sent a request that looks mistaken, and has not confirmed it.
pub(super) fn check_doubts(tx: &Transaction<'_>) -> Result<(), Error> {
    match tx.doubts.texts.first() {
        Some(first) if tx.command.checks_names && !tx.command.is_confirmed => {
            Err(Error::confirmation_required(first, &tx.doubts))
        }
        Some(_) | None => Ok(()),
    }
}

/// Adds to the response of a request how the objects in `access` have changed it.
pub(in crate::node) fn report(
    output: &mut Output,
    access: EffectiveAccess<'_>,
    caller: &Caller,
    before: &Registry,
    after: &Registry,
) {
    let stated = output.stated_objects.take();
    let changes = compare(access, caller, [before, stated.as_deref().unwrap_or(after), after]);
    if changes.total > 0 {
        output.fields.extend(to_fields(&changes).map(|(key, value)| (key.into(), value)));
    }
    output.add_new_warnings(&changes.warnings);
}

/// Compares the objects before a request, those that it states, and those after it.
fn compare(access: EffectiveAccess<'_>, caller: &Caller, objects: [&Registry; 3]) -> AccessChanges {
    let [before, stated, after] = objects.map(|registry| {
        let mut snapshot = Snapshot::clone(access.snapshot);
        snapshot.set_registry(Arc::new(registry.clone()));
        snapshot
    });
    let has_plain_names = caller.principal().is_some_and(|holder| holder.covers_plain_names);
    let mut visible = caller.tenant().map_or(TenantFilter::ALL, TenantFilter::for_tenant);
    if has_plain_names {
        visible = visible.with_plain_names(&*before.registry);
    }
    let after = EffectiveAccess { snapshot: &after, ..access };
    Comparison { after, before: &before, stated: &stated, visible }.of_objects()
}

fn to_fields(changes: &AccessChanges) -> [(&'static str, Value); 2] {
    [("access_changes", json!(changes.listed)), ("access_changes_total", json!(changes.total))]
}
