//! The routes of the management API, and the merging of objects.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::kit::admin::response;
use crate::node::kit::{Cluster, Rig};
use crate::node::management_kit::{UNIX, backup, call, exchange, managed, node, ok, restore, send};
use pico_core::host::Address;
use pico_core::id::WorkerId;
use pico_core::internal::records::Kind;
use pico_core::internal::server::ToControlPlane;
use pico_core::node::Message;
use serde_json::{Value, json};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// Creates a tenant with a rule and a credential, and returns the credential's path.
fn onboard(rig: &mut Rig) -> String {
    ok(rig, "PUT /tenants/acme", "");
    ok(rig, "PUT /rules/acme-api", r#"{"users": ["ann:1", "bob:2", "cy:3"]}"#);
    let credential = ok(rig, "POST /tenants/acme/credentials", "");
    format!("/tenants/acme/credentials/{}", credential["id"].as_str().unwrap())
}

/// Returns two nodes with the same objects. The second node's clock is a year ahead.
fn partitioned() -> (Rig, Rig, String) {
    let (mut one, mut other) = (node(0), node(1));
    let credential = onboard(&mut one);
    exchange(&mut one, &mut other);
    other.set_clock(UNIX + 365 * 86_400);
    (one, other, credential)
}

fn column(page: &Value, list: &str, field: &str) -> Value {
    page[list].as_array().unwrap().iter().map(|item| item[field].clone()).collect()
}

#[test]
fn objects_can_be_created_patched_and_put_back_unchanged() {
    let rig = &mut node(0);
    let tenant = r#"{"limits": {"requests": 5, "tunnels": 2}, "metadata": {"plan": "free"}}"#;
    assert_eq!([(); 2].map(|()| call(rig, "PUT /tenants/acme", tenant).0), [201, 200]);
    let patched =
        ok(rig, "PATCH /tenants/acme", r#"{"suspended": true, "limits": {"tunnels": null}}"#);
    assert_eq!(patched["limits"], json!({"requests": 5}));
    assert_eq!(patched["metadata"]["plan"], "free");
    assert_eq!(ok(rig, "PUT /tenants/acme", tenant)["suspended"], true);
    ok(rig, "PUT /rules/acme-*", r#"{"users": {"ann": "pw"}, "methods": "get"}"#);
    let rule = ok(rig, "PATCH /rules/ACME-%2A", r#"{"methods": null, "paths": ["/a"]}"#);
    assert_eq!(
        json!([rule["users"], rule["methods"], rule["paths"]]),
        json!([["ann"], null, ["/a"]])
    );
    for path in ["/tenants/acme", "/rules/acme-*"] {
        let object = ok(rig, &format!("GET {path}"), "");
        assert_eq!(ok(rig, &format!("PUT {path}"), &object.to_string())["etag"], object["etag"]);
    }
}

#[test]
fn invalid_input_names_the_field_and_changes_nothing() {
    let rig = &mut node(0);
    onboard(rig);
    let before = rig.node.records().summary();
    let nested = format!(r#"{{"metadata": {{"a": {}{}}}}}"#, "[".repeat(125), "]".repeat(125));
    for (line, body, field) in [
        ("PUT /tenants/acme-corp", "", "name"),
        ("PUT /tenants/acme", "[", "body"),
        ("PUT /tenants/acme", &nested, "metadata"),
        ("PUT /tenants/acme", r#"{"suspended": "yes"}"#, "suspended"),
        ("PUT /tenants/acme", r#"{"limits": {"requests": 0}}"#, "limits.requests"),
        ("PUT /tenants/acme", r#"{"limits": {"rps": 1}}"#, "limits.rps"),
        ("POST /tenants/acme/credentials", r#"{"endpoints": ["acme*"]}"#, "endpoints"),
        ("POST /tenants/acme/credentials", r#"{"expires": 5}"#, "expires"),
        ("GET /rules?limit=0", "", "limit"),
        ("PUT /rules/*", "{}", "endpoint"),
        ("PUT /rules/acme-api", "", "body"),
        ("PUT /rules/acme-api", r#"{"networks": []}"#, "networks"),
        ("PUT /rules/acme-api", r#"{"networks": null}"#, "networks"),
        ("PUT /rules/acme-api", r#"{"networks-file": "a"}"#, "networks-file"),
        ("PUT /rules/acme-api", r#"{"deny-networks-file": "a"}"#, "deny-networks-file"),
        ("PUT /rules/acme-api", r#"{"users-file": "a"}"#, "users-file"),
        ("PUT /rules/acme-api", r#"{"networks": ["10.0.0.1/8"]}"#, "networks"),
        ("PATCH /rules/acme-api", r#"{"network": null}"#, "network"),
        ("PUT /rules/acme-api", r#"{"access": "token"}"#, "access"),
        ("PUT /rules/acme-api", r#"{"users": ["dan"]}"#, "users"),
        ("PUT /rules/acme-api", r#"{"access": "login"}"#, "allow"),
        ("PUT /rules/acme-api", r#"{"access": "login", "allow": []}"#, "allow"),
        ("PUT /rules/acme-api", r#"{"access": "public", "allow": "a@x.org"}"#, "allow"),
        ("PUT /rules/acme-api", r#"{"allow": "*"}"#, "allow"),
        ("PUT /rules/acme-api", r#"{"public-paths": "hook"}"#, "public-paths"),
        ("PATCH /rules/acme-api", r#"{"passthrough": true}"#, "passthrough"),
    ] {
        let (status, json) = call(rig, line, body);
        let named = json["field"].as_str();
        assert_eq!((status, named), (400, Some(field)), "{line} {body}");
    }
    assert_eq!(rig.node.records().summary(), before);
}

#[test]
fn list_that_exceeds_a_rule_is_referred_to_a_file() {
    let rig = &mut node(0);
    for (count, expected) in [(900, 201), (1_500, 400), (5_000, 400)] {
        let networks = (0..count).map(|at| format!("10.{}.{}.0/24", at / 256, at % 256));
        let body = serde_json::json!({ "networks": networks.collect::<Vec<_>>() }).to_string();
        let (status, reply) = call(rig, "PUT /rules/shop", &body);
        let has_advice = ["16 KiB", "networks-file"].map(|text| reply.to_string().contains(text));
        assert_eq!((status, has_advice), (expected, [expected == 400; 2]), "{reply}");
    }
}

#[test]
fn rule_for_a_name_with_a_final_dot_is_refused() {
    let (status, error) = call(&mut node(0), "PUT /rules/shop.", r#"{"networks": "10.0.0.0/8"}"#);
    assert!(status == 400 && error["field"] == "endpoint", "{error}");
}

#[test]
fn domains_are_filtered_by_endpoint() {
    let rig = &mut node(0);
    ok(rig, "PUT /domains/a.example.org", r#"{"endpoint": "shop"}"#);
    ok(rig, "PUT /domains/b.example.org", r#"{"endpoint": "shop-api"}"#);
    let page = ok(rig, "GET /domains?endpoint=Shop", "");
    assert_eq!(column(&page, "domains", "name"), json!(["a.example.org"]));
}

#[test]
fn conditions_and_idempotency_keys_prevent_repeated_changes() {
    let rig = &mut node(0);
    let matching = format!("if-match: {}\r\n", ok(rig, "PUT /tenants/acme", "")["etag"]);
    for (line, header, body, expected) in [
        ("POST /tenants/acme/credentials", "idempotency-key: k\r\n", "", [201, 409]),
        ("PUT /tenants/acme", &matching, r#"{"suspended": true}"#, [200, 412]),
        ("PUT /tenants/bob", "if-none-match: *\r\n", "", [201, 412]),
        ("DELETE /tenants/bob", "", "", [200, 200]),
        ("DELETE /tenants/cy", "", "", [404, 404]),
    ] {
        for status in expected {
            let at = send(rig, line, header, body);
            assert_eq!(response(rig, at).0, status, "{line}");
        }
    }
}

#[test]
fn lists_are_paged_and_filtered_by_tenant() {
    let rig = &mut node(0);
    for endpoint in ["a", "a-1", "a-2", "a-3", "a.b", "ab-1"] {
        ok(rig, &format!("PUT /rules/{endpoint}"), "{}");
    }
    ok(rig, "DELETE /rules/a-2", "");
    let mut page = |query| {
        let page = ok(rig, &format!("GET /rules?limit=2&{query}"), "");
        json!([column(&page, "rules", "endpoint"), page["next"]])
    };
    assert_eq!(page("tenant=a"), json!([["a", "a-1"], "a-1"]));
    assert_eq!(page("tenant=a&after=a-1"), json!([["a-3"], null]));
    assert_eq!(page("after=a-3"), json!([["a.b", "ab-1"], null]));
}

#[test]
fn lists_are_filtered_by_prefix_state_and_metadata() {
    let rig = &mut node(0);
    for (name, suspended) in [("a", true), ("b1", true), ("b2", false), ("b3", true), ("b4", false)]
    {
        let tenant = json!({ "suspended": suspended, "metadata": { "id": format!("cus_{name}") } });
        ok(rig, &format!("PUT /tenants/{name}"), &tenant.to_string());
        let credential = json!({ "lifetime": suspended.then_some(1) });
        ok(rig, &format!("POST /tenants/{name}/credentials"), &credential.to_string());
        ok(rig, &format!("PUT /rules/{name}"), "{}");
        ok(rig, &format!("PUT /domains/{name}.test"), &json!({ "endpoint": name }).to_string());
    }
    rig.set_clock(UNIX + 1);
    for (list, query, field, expected) in [
        ("tenants", "prefix=B&state=suspended", "name", &["b1", "b3"][..]),
        ("tenants", "metadata=id=cus_b2", "name", &["b2"]),
        ("credentials", "state=expired", "tenant", &["a", "b1", "b3"]),
        ("credentials", "state=active&tenant=b2", "tenant", &["b2"]),
        ("rules", "state=active&prefix=b3", "endpoint", &["b3"]),
        ("domains", "state=active&prefix=a.", "endpoint", &["a"]),
    ] {
        let mut next = json!("");
        for name in expected {
            let line = format!("GET /{list}?{query}&limit=1&after={}", next.as_str().unwrap());
            let mut page = ok(rig, &line, "");
            assert_eq!(column(&page, list, field), json!([name]), "{line}");
            next = page["next"].take();
        }
        assert!(next.is_null(), "{query}");
    }
    assert_eq!(call(rig, "GET /tenants?state=expired", "").1["field"], "state");
}

#[test]
fn request_warns_about_what_it_replaces_without_naming_it() {
    let rig = &mut node(0);
    onboard(rig);
    let (rule, domain) = ("PATCH /rules/acme-api", "PUT /domains/a.test");
    for (line, body, code, users) in [
        ("PUT /tenants/bob", "", "", "null"),
        ("PUT /tenants/bob", "", "already_exists", "null"),
        ("PATCH /tenants/bob", r#"{"metadata": {"a": 18446744073709551615}}"#, "", "null"),
        ("PATCH /tenants/bob", r#"{"metadata": {"a": [1e20]}}"#, "number_rounded", "null"),
        (domain, r#"{"endpoint": "acme"}"#, "", "null"),
        (domain, r#"{"endpoint": "acme-api"}"#, "", "null"),
        (domain, r#"{"endpoint": "bob-api"}"#, "domain_moved", "null"),
        ("PUT /domains/b.test", r#"{"endpoint": "acm-api"}"#, "unknown_tenant", "null"),
        ("PUT /rules/acm-api", r#"{"paths": "/a"}"#, "unknown_tenant", "null"),
        ("PUT /rules/acm-api", r#"{"methods": "GET"}"#, "keys_removed", "null"),
        (rule, r#"{"users": {"bob": null}}"#, "", r#"["ann","cy"]"#),
        (rule, r#"{"add-users": {"di": "4"}}"#, "", r#"["ann","cy","di"]"#),
        (rule, r#"{"users": {"ed": "5"}}"#, "users_removed", r#"["ed"]"#),
        (rule, r#"{"users": null}"#, "keys_removed", "null"),
    ] {
        let json = ok(rig, &format!("{line}?confirm=true"), body);
        let codes = [code].into_iter().filter(|it| !it.is_empty());
        let mut received = json["warning_codes"].as_array().cloned().unwrap_or_default();
        received.retain(|code| code != "access_widened" && code != "credentials_changed");
        assert_eq!(received, codes.collect::<Vec<_>>(), "{line} {body}");
        assert_eq!(json["users"].to_string(), users);
    }
    ok(rig, rule, r#"{"add-users": ["ann:1"]}"#);
    assert_eq!(call(rig, rule, r#"{"users": {"ann": null}}"#).0, 400, "the last user");
}

#[test]
fn patch_accepts_a_weak_tag_and_applies_nested_nulls() {
    let rig = &mut node(0);
    let weak = format!("if-match: W/{}\r\n", ok(rig, "PUT /tenants/acme", "")["etag"]);
    let at = send(rig, "PATCH /tenants/acme", &weak, r#"{"metadata": {"a": {"b": null, "c": 1}}}"#);
    assert_eq!(response(rig, at).1["metadata"], json!({"a": {"c": 1}}));
}

#[test]
fn records_contain_no_token_and_no_password() {
    let rig = &mut node(0);
    onboard(rig);
    ok(rig, "PUT /rules/acme", r#"{"users": {"ann": "correct horse"}}"#);
    let credential = ok(rig, "POST /tenants/acme/credentials", "");
    let secret = credential["token"].as_str().unwrap().rsplit('.').next().unwrap();
    for record in (0..16).filter_map(Kind::new).flat_map(|kind| rig.node.records().iter(kind)) {
        let value = String::from_utf8_lossy(record.value.as_deref().unwrap());
        assert!(!value.contains(secret) && !value.contains("horse"), "{value}");
    }
}

#[test]
fn change_is_confirmed_only_when_it_is_enforced_and_stored() {
    let rig = &mut managed(node(0).with_storage());
    let store = |rig: &mut Rig, success| {
        rig.write_to(Address::Node, Message::ControlPlane(ToControlPlane::Stored(success)));
    };
    // Finish the writes of the startup, so that the change's own write starts at once.
    while rig.batches.pop().is_some() {
        store(rig, true);
    }
    let at = send(rig, "PUT /rules/a", "", "{}");
    assert_eq!(rig.batches.len(), 1);
    assert_eq!(rig.text(at), "");
    store(rig, false);
    assert_eq!(response(rig, at).0, 500);

    rig.deaf.insert(1);
    let at = send(rig, "PUT /rules/b", "", "{}");
    store(rig, true);
    assert_eq!(rig.text(at), "");
    rig.deaf.clear();
    for message in std::mem::take(&mut rig.unheard) {
        rig.write_to(Address::Worker(WorkerId(1)), message);
    }
    assert_eq!(response(rig, at).0, 201);
}

#[test]
fn creation_fails_while_a_node_would_not_enforce_the_object() {
    let mut cluster = Cluster::with_clocks(&[0, 0], |_| {});
    let at = send(&mut cluster.nodes[0], "PUT /tenants/acme", "", "");
    cluster.pass(SECOND * 3);
    let (status, json) = response(&mut cluster.nodes[0], at);
    assert_eq!((status, &json["code"]), (409, &json!("unsupported_node")));
    assert_eq!(cluster.request(0, "GET /tenants/acme").0, 404);
}

#[test]
fn concurrent_changes_keep_the_restrictions_of_both_sides() {
    let (mut one, mut other, credential) = partitioned();
    ok(&mut one, "PATCH /tenants/acme", r#"{"suspended": true}"#);
    ok(&mut one, "PUT /rules/acme-api", r#"{"users": ["ann", "bob"]}"#);
    ok(&mut one, &format!("DELETE {credential}"), "");
    ok(&mut other, "PATCH /tenants/acme", r#"{"limits": {"tunnels": 3}}"#);
    ok(&mut other, "PUT /rules/acme-api", r#"{"users": ["ann", "cy"], "paths": "/a"}"#);
    ok(&mut other, &format!("PATCH {credential}"), r#"{"description": "laptop"}"#);
    exchange(&mut one, &mut other);
    for rig in [&mut one, &mut other] {
        let (tenant, rule) = (ok(rig, "GET /tenants/acme", ""), ok(rig, "GET /rules/acme-api", ""));
        assert_eq!(json!([tenant["suspended"], tenant["limits"]["tunnels"]]), json!([true, 3]));
        assert_eq!(json!([rule["users"], rule["paths"]]), json!([["ann"], ["/a"]]));
        assert!(rig.node.snapshot().registry.credentials.is_empty());
    }
    // A later change replaces the result, although its node's clock is behind.
    ok(&mut one, "PATCH /tenants/acme", r#"{"suspended": false}"#);
    exchange(&mut one, &mut other);
    assert_eq!(ok(&mut other, "GET /tenants/acme", "")["suspended"], false);
}

#[test]
fn concurrent_denylists_are_joined() {
    let (mut one, mut other, _) = partitioned();
    ok(&mut one, "PUT /rules/acme-api?confirm=true", r#"{"deny-networks": "192.0.2.0/24"}"#);
    ok(&mut other, "PUT /rules/acme-api?confirm=true", r#"{"deny-networks": "10.0.0.0/8"}"#);
    exchange(&mut one, &mut other);
    let rule = ok(&mut one, "GET /rules/acme-api", "");
    assert_eq!(rule["deny-networks"], json!(["10.0.0.0/8", "192.0.2.0/24"]));
}

#[test]
fn rule_that_leaves_an_endpoint_open_has_a_warning() {
    let rig = &mut node(0);
    let wide = r#"{"users": ["ann:pw"], "networks": "10.0.0.0/8"}"#;
    for (name, rule, expected) in [
        ("acme-*", wide, Some("does not apply to acme")),
        ("acme", wide, None),
        ("acme-*", wide, None),
        (
            "acme-a",
            r#"{"methods": "GET", "inherit": false}"#,
            Some("drops its password and networks"),
        ),
        ("acme-a", r#"{"users": ["bob:pw"], "inherit": false}"#, Some("drops its networks")),
        ("acme-a", wide, None),
    ] {
        let warnings =
            ok(rig, &format!("PUT /rules/{name}?confirm=true"), rule)["warnings"].to_string();
        assert_eq!(warnings.contains("the rule for"), expected.is_some(), "{warnings}");
        assert!(expected.is_none_or(|it| warnings.contains(it)), "{warnings}");
    }
}

#[test]
fn removal_on_a_node_that_missed_the_grant_is_not_lost() {
    let (mut one, mut other, _) = partitioned();
    ok(&mut one, "PATCH /tenants/acme", r#"{"suspended": true}"#);
    ok(&mut one, "PUT /rules/acme-api", r#"{"users": ["ann"]}"#);
    exchange(&mut one, &mut other);
    ok(&mut other, "PATCH /tenants/acme", r#"{"suspended": false}"#);
    ok(&mut other, "PUT /rules/acme-api", r#"{"users": ["ann", "dan:4"]}"#);
    ok(&mut one, "PATCH /tenants/acme", r#"{"suspended": true}"#);
    ok(&mut one, "PUT /rules/acme-api", r#"{"users": ["ann"]}"#);
    exchange(&mut one, &mut other);
    for rig in [&mut one, &mut other] {
        assert_eq!(ok(rig, "GET /tenants/acme", "")["suspended"], true);
        assert_eq!(ok(rig, "GET /rules/acme-api", "")["users"], json!(["ann"]));
    }
}

#[test]
fn disjoint_concurrent_allowlists_admit_nobody() {
    let (mut one, mut other) = (node(0), node(1));
    ok(&mut one, "PUT /rules/db", r#"{"networks": "10.0.0.0/8"}"#);
    ok(&mut other, "PUT /rules/db", r#"{"networks": "192.0.2.0/24"}"#);
    exchange(&mut one, &mut other);
    let rule = ok(&mut one, "GET /rules/db", "");
    assert_eq!(json!([rule["access"], rule["users"]]), json!(["basic", null]));
    assert_eq!(rule["warnings"].as_array().unwrap().len(), 1);
}

#[test]
fn concurrent_login_rules_keep_only_the_common_accounts_and_exemptions() {
    let (mut one, mut other) = (node(0), node(1));
    ok(&mut one, "PUT /rules/a", r#"{"allow": ["a@x.org", "b@x.org"], "public-paths": "/hook"}"#);
    ok(&mut other, "PUT /rules/a", r#"{"allow": ["b@x.org", "c@x.org"], "cors-preflight": true}"#);
    ok(&mut one, "PUT /rules/b", r#"{"allow": "a@x.org"}"#);
    ok(&mut other, "PUT /rules/b", r#"{"access": "public"}"#);
    ok(&mut one, "PUT /rules/c", r#"{"allow": "a@x.org"}"#);
    ok(&mut other, "PUT /rules/c", r#"{"allow": "b@x.org"}"#);
    exchange(&mut one, &mut other);
    for rig in [&mut one, &mut other] {
        let keys = ["a", "b", "c"].map(|name| {
            let rule = ok(rig, &format!("GET /rules/{name}"), "");
            json!([rule["access"], rule["allow"], rule["public-paths"], rule["cors-preflight"]])
        });
        assert_eq!(keys[0], json!(["login", ["b@x.org"], null, null]));
        assert_eq!(keys[1], json!(["login", ["a@x.org"], null, null]));
        assert_eq!(keys[2], json!(["basic", null, null, null]));
    }
}

#[test]
fn concurrent_rules_keep_only_the_common_open_paths() {
    let (mut one, mut other) = (node(0), node(1));
    for (rig, paths) in [(&mut one, ["/a", "/b"]), (&mut other, ["/b", "/c"])] {
        let rule = json!({"access": "public", "networks": "10.0.0.1", "open-paths": paths});
        ok(rig, "PUT /rules/a", &rule.to_string());
    }
    exchange(&mut one, &mut other);
    assert_eq!(ok(&mut one, "GET /rules/a", "")["open-paths"], json!(["/b"]));
}

#[test]
fn concurrent_change_does_not_restore_a_deleted_exception_to_a_pattern() {
    let (mut one, mut other, _) = partitioned();
    ok(&mut one, "PUT /rules/acme-*", r#"{"networks": "10.0.0.0/8"}"#);
    ok(&mut one, "PUT /rules/acme-web", r#"{"access": "public"}"#);
    exchange(&mut one, &mut other);
    ok(&mut one, "DELETE /rules/acme-web", "");
    ok(&mut other, "PATCH /rules/acme-web", r#"{"methods": "GET"}"#);
    exchange(&mut one, &mut other);
    for rig in [&mut one, &mut other] {
        let rule = ok(rig, "GET /rules/acme-web", "");
        assert_eq!(json!([rule["access"], rule["users"]]), json!(["basic", null]));
    }
}

#[test]
fn new_tenant_inherits_nothing_from_a_deleted_tenant_with_its_name() {
    let (mut one, mut other, _) = partitioned();
    ok(&mut one, "DELETE /tenants/acme?confirm=true", "");
    ok(&mut one, "PUT /tenants/acme", "");
    ok(&mut one, "PUT /rules/acme-web", r#"{"paths": "/new"}"#);
    ok(&mut other, "PUT /rules/acme-web", r#"{"paths": "/old"}"#);
    ok(&mut other, "PUT /rules/acme", "{}");
    ok(&mut other, "POST /tenants/acme/credentials", "");
    exchange(&mut one, &mut other);
    for rig in [&mut one, &mut other] {
        assert_eq!(column(&ok(rig, "GET /rules", ""), "rules", "paths"), json!([["/new"]]));
        assert!(rig.node.snapshot().registry.credentials.is_empty());
    }
}

#[test]
fn deletion_of_a_tenant_does_not_conflict_with_the_rules_of_its_successor() {
    let (mut one, mut other, _) = partitioned();
    ok(&mut one, "DELETE /tenants/acme?confirm=true", "");
    ok(&mut other, "DELETE /tenants/acme?confirm=true", "");
    ok(&mut other, "PUT /tenants/acme", "");
    ok(&mut other, "PUT /rules/acme-api", r#"{"users": ["dan:4"]}"#);
    exchange(&mut one, &mut other);
    for rig in [&mut one, &mut other] {
        assert_eq!(ok(rig, "GET /rules/acme-api", "")["users"], json!(["dan"]));
    }
}

#[test]
fn backup_fills_an_empty_node_and_undoes_no_deletion() {
    let (rig, empty) = (&mut node(0), &mut node(1));
    let credential = onboard(rig);
    let large = json!({"paths": "/a".repeat(7_000)}).to_string();
    (0..20).for_each(|number| _ = ok(rig, &format!("PUT /rules/r{number}"), &large));
    let mut pages = backup(rig);
    assert_eq!(pages.len(), 2);
    ok(rig, &format!("DELETE {credential}"), "");
    restore(rig, &pages);
    restore(empty, &pages);
    assert_eq!(ok(empty, "GET /rules", ""), ok(rig, "GET /rules", ""));
    assert_eq!(call(rig, &format!("GET {credential}"), "").0, 404);
    assert_eq!(call(empty, &format!("GET {credential}"), "").0, 200);
    pages[1]["checksum"] = json!("0");
    assert_eq!(call(empty, "POST /restore", &pages[1].to_string()).0, 400);
}

#[test]
fn audit_log_lists_changes_in_order_although_the_clock_steps_back() {
    let rig = &mut node(0);
    ok(rig, "PUT /tenants/acme", "");
    rig.set_clock(UNIX - 60);
    for _ in 0..2 {
        ok(rig, "PATCH /tenants/acme", r#"{"suspended": true}"#);
    }
    ok(rig, "POST /revocations?subject=bob", "");
    let log = ok(rig, "GET /status/audit", "");
    assert_eq!(column(&log, "changes", "action"), json!(["revoke", "update", "create"]));
    let update = ["actor", "object", "fields"].map(|field| &log["changes"][1][field]);
    assert_eq!(json!(update), json!(["ann", "tenant acme", ["suspended"]]));
}
