//! Recovering one deleted tenant from a backup (`spec/management.md`).

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::api::credentials::{PLAIN, call_as, create, online, register, sign};
use crate::node::api::ownership::{PASSWORD, admits, node, warning};
use crate::node::kit::Rig;
use crate::node::management_kit::{UNIX, backup, call, exchange, ok, restore};
use pico_core::internal::management::{decode_page, recovery_pages};
use serde_json::{Value, json};
use std::time::Duration;

const RECOVER: &str = "POST /tenants/acme/restore";
const RESUME: &str = r#"{"suspended": false}"#;

/// Takes a backup, and returns the bodies of the requests that recover `tenant` from it.
pub(crate) fn save(rig: &mut Rig, tenant: &str) -> Vec<Value> {
    let decode = |page| decode_page(&serde_json::from_value(page).unwrap()).unwrap();
    let records: Vec<_> = backup(rig).into_iter().flat_map(decode).collect();
    recovery_pages(&records, tenant).unwrap().iter().map(|page| json!(page)).collect()
}

fn add_objects(rig: &mut Rig) {
    ok(rig, "PUT /rules/acme-wiki", PASSWORD);
    ok(rig, "PUT /domains/a.test", r#"{"endpoint": "acme-wiki"}"#);
    ok(rig, "PUT /ports/100", r#"{"endpoint": "acme-db"}"#);
}

#[test]
fn deleted_tenant_returns_suspended_on_all_nodes_and_alone() {
    let [mut one, mut other] = [0, 1].map(node);
    let rig = &mut one;
    let (token, _) = create(rig, PLAIN);
    add_objects(rig);
    call_as(rig, &token, "PUT /domains/claim.test", r#"{"endpoint": "git"}"#);
    let mut agent = online(rig, "acme", &token);
    rig.ask(0, "GET / HTTP/1.1\r\nhost: acme.pico.test\r\n\r\n");
    let (stream, _) = agent.called(rig);
    agent.respond(rig, stream, &[], true);
    rig.pass(Duration::from_secs(3));
    ok(rig, "PUT /tenants/acme2", "");
    ok(rig, "PUT /rules/acme2", PASSWORD);
    let pages = backup(rig);
    ok(rig, "DELETE /tenants/acme2?confirm=true", "");
    for _ in 0..2 {
        assert_eq!(call(rig, RECOVER, &pages[0].to_string()).0, 409);
        ok(rig, "DELETE /tenants/acme?confirm=true", "");
        exchange(rig, &mut other);
        let response = ok(rig, RECOVER, &pages[0].to_string());
        assert!(warning(&response, "access_restored").unwrap().contains("ann"));
        assert_eq!(register(rig, "acme", &token), 423);
    }
    ok(rig, "PATCH /tenants/acme", RESUME);
    exchange(rig, &mut other);
    for rig in [rig, &mut other] {
        restore(rig, &pages);
        assert_eq!(register(rig, "acme", &token), 101);
        assert_eq!(admits(rig, "acme-wiki"), [false, true]);
        assert_eq!(rig.node.usage("acme").requests, 1);
        assert_eq!(rig.node.snapshot().registry.ports.len(), 1);
        let paths = ["domains/a.test", "domains/claim.test", "tenants/acme2", "rules/acme2"];
        let found = paths.map(|path| call(rig, &format!("GET /{path}"), "").0);
        assert_eq!(found, [200, 200, 404, 404]);
    }
}

#[test]
fn recovery_revives_no_revoked_credential_and_no_signed_token() {
    let rig = &mut node(0);
    let (token, _) = create(rig, "");
    let page = save(rig, "acme")[0].to_string();
    ok(rig, "POST /revocations?endpoint=acme-db", "");
    ok(rig, "DELETE /tenants/acme", "");
    rig.set_clock(UNIX + 100);
    ok(rig, RECOVER, &page);
    ok(rig, "PATCH /tenants/acme", RESUME);
    assert_eq!(["acme", "acme-db"].map(|name| register(rig, name, &token)), [101, 403]);
    sign(rig, &["acme"], UNIX);
    assert_eq!(register(rig, "acme", "signed"), 403);
}

#[test]
fn recovery_takes_nothing_that_was_reassigned() {
    let rig = &mut node(0);
    create(rig, PLAIN);
    add_objects(rig);
    let mut page = save(rig, "acme").remove(0);
    ok(rig, "DELETE /tenants/acme?confirm=true", "");
    ok(rig, "PUT /tenants/bob", "");
    ok(rig, "POST /tenants/bob/credentials", PLAIN);
    ok(rig, "PUT /domains/a.test", r#"{"endpoint": "bob"}"#);
    ok(rig, "PUT /ports/100", r#"{"endpoint": "bob", "force": true}"#);
    ok(rig, "PUT /rules/acme-wiki", r#"{"users": {"bob": "tulip"}}"#);
    assert_eq!(call(rig, RECOVER, &page.to_string()).1["field"], "adopt");
    page["adopt"] = true.into();
    assert_eq!(ok(rig, RECOVER, &page.to_string())["superseded"], 4);
    for path in ["domains/a.test", "ports/100", "rules/acme-wiki"] {
        assert!(ok(rig, &format!("GET /{path}"), "").to_string().contains("bob"));
    }
}

#[test]
fn recovery_reopens_the_rules_that_the_deletion_closed() {
    let rig = &mut node(0);
    ok(rig, "PUT /rules/git", PASSWORD);
    ok(rig, "PUT /tenants/git", r#"{"adopt": true}"#);
    let page = save(rig, "git")[0].to_string();
    assert_eq!(call(&mut node(1), "POST /tenants/git/restore", &page).0, 409);
    for _ in 0..2 {
        ok(rig, "DELETE /tenants/git", "");
        assert_eq!(admits(rig, "git"), [false, false]);
        ok(rig, "POST /tenants/git/restore", &page);
        ok(rig, "PATCH /tenants/git", RESUME);
        assert_eq!(admits(rig, "git"), [false, true]);
    }
}

#[test]
fn large_tenant_exists_only_after_the_last_page() {
    let rig = &mut node(0);
    let paths: Vec<_> = (0..60).map(|number| format!("/{number:0200}")).collect();
    for number in 0..25 {
        ok(rig, &format!("PUT /rules/acme-{number}"), &json!({ "paths": paths }).to_string());
    }
    let pages = save(rig, "acme");
    assert_eq!(pages.len(), 2);
    ok(rig, "DELETE /tenants/acme?confirm=true", "");
    for (page, status) in pages.iter().zip([404, 200]) {
        ok(rig, RECOVER, &page.to_string());
        assert_eq!(call(rig, "GET /tenants/acme", "").0, status);
    }
    assert_eq!(rig.node.snapshot().registry.rules.len(), 25);
}
