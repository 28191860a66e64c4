//! Every change and every report states who can reach an address (`spec/management.md`).
#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::connections::inherit::{PASSWORD, warns};
use crate::node::deployment::{ANN, Deployment, OFFICE, listener};
use serde_json::{Value, json};

fn changes(response: &Value) -> Vec<String> {
    let text = |change: &Value, key: &str| change[key].as_str().unwrap().to_owned();
    let line = |one| {
        format!("{}: {} -> {}", text(one, "address"), text(one, "before"), text(one, "after"))
    };
    response["access_changes"].as_array().into_iter().flatten().map(line).collect()
}

/// Returns the first affected resource of the problem with this reason.
fn problem(site: &mut Deployment, reason: &str) -> Value {
    let list = site.ok("GET /status/problems", "");
    let mut problems = list["problems"].as_array().unwrap().iter();
    problems
        .find(|problem| problem["reason"] == reason)
        .map(|problem| problem["affected"][0].clone())
        .unwrap_or_default()
}

#[test]
fn moving_a_protected_domain_is_reported_and_needs_confirmation() {
    let site = &mut Deployment::new(2);
    site.start(listener("acme-shop", ""));
    site.start(listener("acme-store", "public"));
    site.ok("PUT /rules/acme-shop", PASSWORD);
    let added = site.ok("PUT /domains/www.acme.org", r#"{"endpoint": "acme-shop"}"#);
    assert_eq!(changes(&added), ["www.acme.org: nobody -> password"]);
    let body = r#"{"endpoint": "acme-store"}"#;
    let (status, refusal) = site.call("PUT /domains/www.acme.org", body);
    assert_eq!(changes(&refusal), ["www.acme.org: password -> anyone"]);
    assert_eq!((status, &refusal["code"]), (409, &json!("confirmation_required")));
    assert_eq!(site.visit("GET www.acme.org", ""), 401);
    let moved = site.ok("PUT /domains/www.acme.org?confirm=true", body);
    assert!(warns(&moved, "credentials_changed"));
    assert_eq!(site.visit("GET www.acme.org", ""), 200);
}

#[test]
fn only_a_stated_grant_needs_no_confirmation() {
    let old = r#"{"users": ["ann:secret"], "networks": "192.0.2.0/24", "methods": "GET"}"#;
    for (patch, is_stated) in [
        (r#"{"add-users": ["bob:secret"]}"#, true),
        (r#"{"users": null, "access": "public"}"#, true),
        (r#"{"networks": "192.0.0.0/16", "methods": ["GET", "PUT"], "public-paths": "/a"}"#, true),
        (r#"{"protected-paths": "/admin"}"#, true),
        (r#"{"users": null}"#, false),
        (r#"{"networks": null, "public-paths": "/a"}"#, false),
        (r#"{"methods": null}"#, false),
        (r#"{"inherit": false}"#, false),
    ] {
        let site = &mut Deployment::new(1);
        site.start(listener("acme-a", "public"));
        site.ok("PUT /rules/acme-*", r#"{"paths": "/a*"}"#);
        site.ok("PUT /rules/acme-a", old);
        let (status, response) = site.call("PATCH /rules/acme-a", patch);
        assert_eq!(
            (status, changes(&response).len()),
            (if is_stated { 200 } else { 409 }, 1),
            "{patch}: {response}"
        );
    }
}

#[test]
fn deleted_rule_closes_an_undeclared_site_and_may_open_an_offline_one() {
    let site = &mut Deployment::new(1);
    site.start(listener("acme-a", ""));
    let agent = site.start(listener("acme-b", "public"));
    site.ok("PUT /rules/acme-a", PASSWORD);
    assert!(warns(&site.ok("PUT /rules/acme-b", PASSWORD), "public_agent"));
    assert_eq!(problem(site, "public_agent")["name"], "acme-b");
    let deleted = site.ok("DELETE /rules/acme-a", "");
    assert_eq!(changes(&deleted), ["acme-a.example.com: password -> nobody"]);
    assert!(warns(&deleted, "access_closed"));
    assert_eq!(problem(site, "undeclared")["name"], "acme-a");
    site.stop(agent);
    assert_eq!(site.call("DELETE /rules/acme-b", "").0, 409);
}

#[test]
fn long_list_of_changes_is_counted() {
    let site = &mut Deployment::new(1);
    site.ok("PUT /rules/acme-a", PASSWORD);
    for number in 0..60 {
        site.ok(&format!("PUT /domains/d{number}.acme.org"), r#"{"endpoint": "acme-a"}"#);
    }
    let deleted = site.ok("DELETE /rules/acme-a?confirm=true", "");
    assert_eq!((changes(&deleted).len(), &deleted["access_changes_total"]), (50, &json!(61)));
}

#[test]
fn reload_logs_what_it_opens() {
    let site = &mut Deployment::new(1);
    site.start(listener("acme-a", "public"));
    let wide = "{endpoint: acme-*, users-file: users}";
    site.set_file(0, &format!("[{wide}]"));
    let logged =
        site.set_file(0, &format!("[{{endpoint: acme-a, methods: GET, inherit: false}}, {wide}]"));
    assert_eq!(logged, ["acme-a.example.com: password -> some requests"]);
}

#[test]
fn reports_show_the_most_open_node() {
    let site = &mut Deployment::new(2);
    site.start(listener("acme-a", "public"));
    site.set_file(0, "[{endpoint: acme-a, users-file: users, public-paths: /hook}]");
    let row = site.ok("GET /status/traffic/endpoints/acme-a", "");
    assert_eq!((&row["access"], &row["audience"]), (&json!([]), &json!("anyone")));
    let explained = site.ok("GET /status/access?url=https://acme-a.example.com", "");
    let [open, protected] = [0, 1].map(|at| &explained["addresses"][at]);
    assert_eq!((&open["audience"], &open["nodes"]), (&json!("anyone"), &json!(["n1"])));
    assert_eq!(protected["conditions"][0]["source"], "rule acme-a in the endpoints file");
    let hook = site.ok("GET /status/access?url=https://acme-a.example.com/hook", "");
    assert_eq!([0, 1].map(|at| &hook["addresses"][at]["audience"]), ["anyone"; 2], "{hook}");
}

#[test]
fn rule_that_protects_nothing_is_reported_with_the_likely_endpoint() {
    for name in ["acme-wiki.example.com", "www.acme.org", "acme-wkii", "wiki", "acem-*"] {
        let site = &mut Deployment::new(1);
        site.start(listener("acme-wiki", "public"));
        site.ok("PUT /domains/www.acme.org", r#"{"endpoint": "acme-wiki"}"#);
        site.set_file(0, &format!("[{{endpoint: {name}, users-file: users}}]"));
        assert_eq!(problem(site, "unknown_endpoint")["possible_endpoint"], "acme-wiki", "{name}");
    }
    let site = &mut Deployment::new(1);
    site.start(listener("acme-wiki", "public"));
    assert!(warns(&site.ok("PUT /rules/acme-wik", PASSWORD), "unknown_endpoint"));
    site.ok("PUT /rules/acme-wiki", PASSWORD);
    assert!(problem(site, "unknown_endpoint").is_null());
}

#[test]
fn allowlisted_proxy_that_is_not_trusted_is_reported() {
    let site = &mut Deployment::new(1);
    site.start(listener("acme-a", "public"));
    site.ok("PUT /rules/acme-*", r#"{"networks": "192.0.2.7"}"#);
    site.fetch(OFFICE, "GET acme-a", ANN);
    site.fetch(OFFICE, "GET acme-invented", "x-forwarded-for: 203.0.113.5\r\n");
    assert!(problem(site, "untrusted_proxy").is_null());
    site.fetch(OFFICE, "GET acme-a", "x-forwarded-for: 203.0.113.5\r\n");
    assert_eq!(problem(site, "untrusted_proxy")["name"], "acme-a");
}

#[test]
fn exemptions_that_replace_inherited_ones_are_reported() {
    let site = &mut Deployment::new(1);
    site.ok("PUT /rules/acme-*", r#"{"users": ["ann:secret"], "public-paths": "/hooks/*"}"#);
    assert!(warns(&site.ok("PUT /rules/acme-a", r#"{"cors-preflight": true}"#), "rule_gap"));
    assert_eq!(problem(site, "exemptions_replaced")["name"], "acme-a");
    assert!(!warns(&site.ok("PATCH /rules/acme-a", r#"{"public-paths": "/hooks/*"}"#), "rule_gap"));
}

#[test]
fn lifting_a_ban_needs_confirmation() {
    for name in ["acme-a", "acme-*"] {
        let site = &mut Deployment::new(1);
        site.start(listener("acme-a", "public"));
        let mut deny = |networks: &str| {
            let body = json!({ "deny-networks": networks }).to_string();
            site.call(&format!("PUT /rules/{name}"), &body).0
        };
        assert_eq!(deny("192.0.2.7"), 201);
        assert_eq!(deny("198.51.100.7"), 409);
        assert_eq!(deny("192.0.2.7, 198.51.100.7"), 200);
        assert_eq!(deny("192.0.2.0/24, 198.51.100.7"), 200);
        assert_eq!(deny("192.0.2.0/25, 198.51.100.7"), 409);
        let body = r#"{"deny-networks": "192.0.2.0/24"}"#;
        let (status, refusal) = site.call(&format!("PUT /rules/{name}"), body);
        assert!(
            status == 409 && refusal["warnings"].to_string().contains("198.51.100.7"),
            "{refusal}"
        );
    }
}

#[test]
fn dropping_a_protected_path_needs_confirmation() {
    let site = &mut Deployment::new(1);
    site.ok("PUT /rules/acme-a", r#"{"users": ["ann:secret"], "protected-paths": "/a"}"#);
    site.ok("PATCH /rules/acme-a", r#"{"protected-paths": ["/a", "/b"]}"#);
    assert_eq!(site.call("PATCH /rules/acme-a", r#"{"protected-paths": "/b"}"#).0, 409);
}
