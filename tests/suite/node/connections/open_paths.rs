//! `open-paths` exempts paths from an allowlist, which `public-paths` does not (`spec/access.md`).
#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::deployment::{Deployment, OFFICE, STRANGER, listener, status};
use pico_core::agent::ListenerOptions;
use pico_core::endpoints::PathPattern;
use pico_core::log_event::Restriction;
use serde_json::{Value, json};

fn office_with_hook(is_open: bool) -> ListenerOptions {
    let mut listener = listener("acme-a", "office");
    let rule = listener.rule.as_mut().unwrap();
    rule.public_paths = PathPattern::parse("/hook/*").into_iter().collect();
    rule.open_paths = PathPattern::parse("/hook/*").filter(|_| is_open).into_iter().collect();
    listener
}

/// Returns whether strangers reach the webhook, after checking that all reports agree.
fn is_hook_public(site: &mut Deployment) -> bool {
    let is_public = site.visit("POST acme-a/hook/1", "x-original-url: /admin\r\n") == 200;
    assert!(site.agents[0].requests.iter().all(|request| !request.contains("/admin")));
    for path in ["", "hook", "hook/../admin", "hook/%2e%2e/admin", "admin?/hook/1"] {
        assert_eq!(site.visit(&format!("GET acme-a/{path}"), ""), 403, "{path}");
    }
    let row = site.ok("GET /status/traffic/endpoints/acme-a", "");
    assert_eq!(row["access"].as_array().unwrap().contains(&json!("public_paths")), is_public);
    let access = &site.agents[0].access;
    let by_server = access.restrictions.contains(&Restriction::PublicPaths);
    assert_eq!(by_server || !access.public_paths.is_empty(), is_public);
    is_public
}

#[test]
fn rule_opens_a_path_to_other_networks_or_warns() {
    const WIDER_LIST: &str = r#"{"networks": "192.0.0.0/8"}"#;
    for (mut rule, wider, warning) in [
        (json!({"open-paths": "/hook/*"}), None, None),
        (json!({"open-paths": "/hook/*", "users": ["ann:x"]}), None, None),
        (json!({"open-paths": "/hook/*"}), Some(r#"{"users": ["ann:x"]}"#), None),
        (json!({"open-paths": "/hook/*"}), Some(WIDER_LIST), Some("open")),
        (json!({"public-paths": "/hook/*"}), None, Some("public")),
        (json!({"public-paths": "/hook/*", "users": ["ann:x"]}), None, Some("public")),
    ] {
        let site = &mut Deployment::new(1);
        site.start(listener("acme-a", ""));
        if let Some(wider) = wider {
            site.ok("PUT /rules/acme-*", wider);
        }
        rule["networks"] = "192.0.2.0/24".into();
        let saved = site.ok("PUT /rules/acme-a", &rule.to_string());
        let codes = warning.map_or(Value::Null, |key| json!([format!("{key}_paths_restricted")]));
        assert_eq!(saved["warning_codes"], codes, "{rule}");
        assert_eq!(is_hook_public(site), warning.is_none(), "{rule}");
        let explained = site.ok("GET /status/access?url=https://acme-a.example.com/hook/1", "");
        assert_eq!(explained["addresses"][0]["audience"] == "anyone", warning.is_none(), "{rule}");
    }
}

#[test]
fn path_is_public_only_if_both_the_agent_and_the_server_exempt_it() {
    for (is_open, rule, expected) in [
        (true, "{}", true),
        (false, "{}", false),
        (true, r#"{"networks": "192.0.2.0/24"}"#, false),
        (false, r#"{"networks": "192.0.2.0/24", "open-paths": "/hook/*"}"#, false),
        (true, r#"{"networks": "192.0.2.0/24", "open-paths": "/hook/*"}"#, true),
    ] {
        let site = &mut Deployment::new(1);
        site.start(office_with_hook(is_open));
        site.ok("PUT /rules/acme-a", rule);
        assert_eq!(is_hook_public(site), expected, "{is_open} {rule}");
        assert_eq!(status(&site.fetch(OFFICE, "GET acme-a", "")), 200);
    }
}

#[test]
fn open_path_lifts_neither_a_denylist_nor_the_allowlist_of_tcp() {
    let site = &mut Deployment::new(1);
    site.start(listener("acme-a", ""));
    site.start(listener("acme-a", "tcp"));
    let rule = r#"{"access": "public", "networks": "192.0.2.0/24", "open-paths": "/*"}"#;
    site.ok("PUT /rules/acme-a", rule);
    assert_eq!([site.visit("GET acme-a", ""), site.visit("CONNECT acme-a", "")], [200, 403]);
    site.ok("PATCH /rules/acme-a", r#"{"deny-networks": "203.0.113.5"}"#);
    assert_eq!(site.visit("GET acme-a", ""), 403);
}

#[test]
fn call_on_an_open_path_lasts_as_long_as_the_exemption() {
    let site = &mut Deployment::new(1);
    site.start(listener("acme-a", ""));
    site.ok("PUT /rules/acme-a", r#"{"networks": "192.0.2.0/24", "open-paths": "/wait"}"#);
    let client = site.open(STRANGER, "GET acme-a/wait", "");
    site.ok("PATCH /rules/acme-a", r#"{"networks": "192.0.2.7"}"#);
    assert_eq!(site.cluster.nodes[0].text(client), "");
    site.ok("PATCH /rules/acme-a", r#"{"open-paths": null}"#);
    assert_eq!(status(&site.cluster.nodes[0].text(client)), 403);
}
