//! `protected-paths` limits a rule's own protection to a part of a site (`spec/access.md`).

use crate::node::connections::inherit::PASSWORD;
use crate::node::deployment::{ANN, BOB, Deployment, OFFICE, STRANGER, listener, status};
use pico_core::endpoints::EndpointPattern;
use pico_core::internal::rules::RuleKeys;
use serde_json::json;

const ADMIN_RULE: &str = r#"{"users": ["bob:secret"], "protected-paths": "/admin/*"}"#;

#[test]
fn only_the_listed_paths_need_the_password() {
    let site = &mut Deployment::new(1);
    site.start(listener("acme-a", ""));
    site.ok("PUT /rules/acme-a", ADMIN_RULE);
    for path in ["admin", "admin/users", "ADMIN;a/", "a/../admin", "/admin"] {
        let line = format!("GET acme-a/{path}");
        assert_eq!([site.visit(&line, ""), site.visit(&line, BOB)], [401, 200], "{path}");
    }
    assert!(site.fetch(STRANGER, "GET acme-a/admin", BOB).contains("private"));
    let response = site.fetch(
        STRANGER,
        "GET acme-a/blog",
        &format!("{BOB}x-original-url: /admin\r\nSCRIPT_NAME: /admin\r\n"),
    );
    assert!(status(&response) == 200 && !response.contains("private"), "{response}");
    let request = site.agents[0].requests.last().unwrap();
    assert!(!request.contains("authorization") && !request.contains("/admin"), "{request}");
}

#[test]
fn key_limits_neither_an_inherited_rule_nor_a_denylist_nor_tcp() {
    let site = &mut Deployment::new(1);
    site.start(listener("acme-a", ""));
    site.start(listener("acme-db", "tcp"));
    site.ok("PUT /rules/acme-*", PASSWORD);
    site.ok("PUT /rules/acme-a", ADMIN_RULE);
    assert_eq!(["", ANN, BOB].map(|user| site.visit("GET acme-a", user)), [401, 200, 401]);
    assert_eq!(["", ANN, BOB].map(|user| site.visit("GET acme-a/admin", user)), [401, 401, 200]);
    site.ok("PATCH /rules/acme-a", r#"{"deny-networks": "203.0.113.5"}"#);
    assert_eq!(site.visit("GET acme-a", ANN), 403);
    site.ok(
        "PUT /rules/acme-db",
        r#"{"access": "public", "networks": "192.0.2.7", "protected-paths": "/a"}"#,
    );
    assert_eq!(site.visit("CONNECT acme-db", ""), 403);
}

#[test]
fn newly_protected_path_ends_only_its_own_calls() {
    let site = &mut Deployment::new(1);
    site.start(listener("acme-a", "public"));
    let waiting = site.open(STRANGER, "GET acme-a/wait", "");
    site.ok("PUT /rules/acme-a", ADMIN_RULE);
    assert_eq!(site.cluster.nodes[0].text(waiting), "");
    site.ok("PATCH /rules/acme-a", r#"{"protected-paths": ["/admin/*", "/wait"]}"#);
    assert_eq!(status(&site.cluster.nodes[0].text(waiting)), 401);
}

#[test]
fn agent_limits_its_password_and_its_allowlist() {
    let keys = json!({"networks": ["10.0.0.1"], "protected-paths": ["/admin"]});
    let mut keys: RuleKeys = serde_json::from_value(keys).unwrap();
    let paths =
        keys.validate(EndpointPattern::parse("a").unwrap(), false, false).unwrap().protected_paths;
    let mut options = listener("acme-a", "password office");
    options.rule.as_mut().unwrap().protected_paths = paths;
    let site = &mut Deployment::new(1);
    site.start(options);
    assert_eq!([site.visit("GET acme-a", ""), site.visit("GET acme-a/Admin/a", BOB)], [200, 403]);
    assert_eq!(
        ["", BOB].map(|user| status(&site.fetch(OFFICE, "GET acme-a/admin", user))),
        [401, 200]
    );
}

#[test]
fn key_without_a_protection_of_its_own_is_refused() {
    let site = &mut Deployment::new(1);
    site.ok("PUT /rules/acme-*", PASSWORD);
    let (status, error) = site.call("PUT /rules/acme-a", r#"{"protected-paths": "/admin"}"#);
    assert_eq!((status, &error["field"]), (400, &json!("protected-paths")));
}
