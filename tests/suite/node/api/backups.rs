//! Restoring a backup to a server that already has objects (`spec/management.md`).

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::api::usage::{cluster, serve_on};
use crate::node::kit::Rig;
use crate::node::kit::admin::response;
use crate::node::management_kit::{UNIX, backup, call, managed, node, ok, restore, send};
use pico_core::UnixTime;
use pico_core::host::Address;
use pico_core::internal::records::{Kind, NEVER_EXPIRES, Record, VALUE_MAX};
use pico_core::internal::server::ToControlPlane;
use pico_core::node::Message;
use serde_json::{Value, json};
use std::sync::Arc;

fn add_objects(rig: &mut Rig, label: &str) {
    ok(rig, "PUT /rules/a-api", &json!({ "paths": format!("/{label}") }).to_string());
    ok(rig, "PUT /domains/a.example.org", &json!({ "endpoint": format!("a-{label}") }).to_string());
}

fn onboard(rig: &mut Rig, label: &str) {
    ok(rig, "PUT /tenants/a", &json!({ "metadata": { "label": label } }).to_string());
    ok(rig, "POST /tenants/a/credentials", "");
    add_objects(rig, label);
}

fn merge(from: &mut Rig, to: &mut Rig) -> Value {
    ok(to, "POST /restore", &backup(from)[0].to_string())
}

fn store(rig: &mut Rig, records: Vec<Record>) {
    rig.write_to(Address::Node, Message::ControlPlane(ToControlPlane::Restore(records)));
}

#[test]
fn backup_has_the_changes_that_a_hanging_or_full_disk_has_not_stored() {
    let mut rig = managed(node(0).with_storage());
    let report = |rig: &mut Rig, is_stored| {
        rig.write_to(Address::Node, Message::ControlPlane(ToControlPlane::Stored(is_stored)));
    };
    while rig.batches.pop().is_some() {
        report(&mut rig, true);
    }
    let change = send(&mut rig, "PUT /rules/a", "", r#"{"methods": "GET"}"#);
    let while_hanging = backup(&mut rig);
    report(&mut rig, false);
    assert_eq!(response(&mut rig, change).0, 500);
    for pages in [while_hanging, backup(&mut rig)] {
        let new = &mut node(1);
        restore(new, &pages);
        assert_eq!(ok(new, "GET /rules/a", "")["methods"], json!(["GET"]));
    }
}

#[test]
fn restore_keeps_what_was_created_after_the_backup() {
    // The backup's tenant is created and deleted in turn.
    for (steps, has_tenant) in (1..=4).flat_map(|steps| [(steps, true), (steps, false)]) {
        let (old, new) = (&mut node(0), &mut node(1));
        for step in 0..steps {
            if step % 2 == 0 {
                onboard(old, "old");
            } else {
                ok(old, "DELETE /tenants/a?confirm=true", "");
            }
        }
        new.set_clock(UNIX + 100);
        if has_tenant {
            onboard(new, "new");
            serve_on(new, 1, "a");
        } else {
            add_objects(new, "new");
        }
        for _ in 0..2 {
            let result = merge(old, new);
            assert_eq!(result["superseded"], 2 + usize::from(has_tenant), "{steps}: {result}");
            assert_eq!(result.to_string().contains("tenants_joined"), has_tenant && steps % 2 == 1);
            assert_eq!(ok(new, "GET /rules/a-api", "")["paths"], json!(["/new"]));
            assert_eq!(ok(new, "GET /domains/a.example.org", "")["endpoint"], "a-new");
            assert_eq!(call(new, "GET /tenants/a", "").1["metadata"]["label"] == "new", has_tenant);
            assert_eq!(new.node.usage("a").requests, u64::from(has_tenant));
            let registry = &new.node.snapshot().registry;
            assert_eq!(registry.credentials.iter().count(), usize::from(has_tenant) + steps % 2);
            assert_eq!(registry.tenants.get("a").unwrap().deleted_at >= UNIX, steps > 1);
        }
    }
}

#[test]
fn restored_credentials_stay_suspended_under_a_recreated_tenant() {
    let (old, new) = (&mut node(0), &mut node(1));
    onboard(old, "old");
    ok(old, "PATCH /tenants/a", r#"{"suspended": true}"#);
    new.set_clock(UNIX + 100);
    onboard(new, "new");
    assert!(merge(old, new).to_string().contains("objects_changed"));
    assert_eq!(ok(new, "GET /tenants/a", "")["suspended"], true);
}

#[test]
fn later_backup_names_the_objects_that_it_deletes() {
    let (old, new) = (&mut node(0), &mut node(1));
    onboard(old, "old");
    restore(new, &backup(old));
    ok(old, "DELETE /tenants/a?confirm=true", "");
    let result = merge(old, new);
    assert_eq!(result["warning_codes"][0], "objects_changed");
    assert!(result["warnings"][0].as_str().unwrap().contains("tenant a"), "{result}");
}

#[test]
fn bookkeeping_of_a_new_server_does_not_count_as_a_later_change() {
    let [mut old, mut new] = [0_u8, 1].map(|number| {
        let mut rig = node(number.into());
        let (key, value) = (b"budget/ca"[..].into(), Some([number].into()));
        let (version, expires) = (number.into(), UnixTime::from_unix(UNIX + 9));
        store(&mut rig, vec![Record { kind: Kind::ACME, key, version, expires, value }]);
        rig
    });
    assert_eq!(merge(&mut old, &mut new)["superseded"], 0);
}

#[test]
fn restore_that_fails_halfway_is_audited() {
    let (old, new) = (&mut node(0), &mut node(1));
    let value: Arc<[u8]> = vec![0; VALUE_MAX].into();
    let record = |number: u16| {
        let (key, value) = (number.to_be_bytes().into(), Some(Arc::clone(&value)));
        Record { kind: Kind::ACME, key, version: 1, expires: NEVER_EXPIRES, value }
    };
    ok(old, "PUT /tenants/a", "");
    store(old, vec![record(0)]);
    store(new, (1..2_048).map(record).collect());
    assert_eq!(call(new, "POST /restore", &backup(old)[0].to_string()).0, 409);
    let entry = &ok(new, "GET /status/audit", "")["changes"][0];
    assert!(entry["action"] == "restore" && entry["object"].as_str().unwrap().starts_with("1 "));
}

#[test]
fn restored_records_reach_a_node_that_does_not_pull() {
    let old = &mut node(2);
    ok(old, "PUT /tenants/b", "");
    let mut cluster = cluster();
    cluster.blocks_pulls = true;
    send(&mut cluster.nodes[0], "POST /restore", "", &backup(old)[0].to_string());
    cluster.settle();
    ok(&mut cluster.nodes[1], "GET /tenants/b", "");
}
