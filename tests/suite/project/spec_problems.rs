//! Checks that `spec/problems.md`, `openapi.json`, the alerts and the dashboard match [`Kind`].

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use pico_core::internal::api::problems::{Class, Kind, Problem, Severity};
use pico_support::table;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The kinds that no shipped alert selects by name.
const WITHOUT_ALERT: &[Kind] = &[
    // These soon end, or turn into a kind that has an alert.
    Kind::NodeSuspect,
    Kind::NodeNotReady,
    // This kind has no metric.
    Kind::ConfigDiffers,
    // These follow from the operator's own changes.
    Kind::PlainNamesShared,
    Kind::ProtectionNotEnforced,
    Kind::OldKey,
    // These are left to the owners of endpoints, unless they fail many requests.
    Kind::AccessDiffers,
    Kind::OpenStandby,
    Kind::Blocked,
    Kind::RuleOverridden,
    Kind::RuleGap,
    Kind::Offline,
    Kind::Failing,
    Kind::Unhealthy,
    Kind::Slow,
    Kind::Degraded,
    Kind::Refused,
    Kind::TokenExpiring,
    Kind::Outdated,
];

/// Returns all kinds by name. Serde lists the variants of an enum when it rejects an unknown one.
fn kinds() -> BTreeMap<String, Kind> {
    let error = serde_json::from_value::<Kind>(json!("")).unwrap_err().to_string();
    let (_, names) = error.split_once("expected one of").unwrap();
    let kinds = quoted(names, '`').map(|name| serde_json::from_value(json!(name)).unwrap());
    kinds.map(|kind: Kind| (kind.to_string(), kind)).collect()
}

fn quoted(text: &str, quote: char) -> impl Iterator<Item = &str> {
    text.split(quote).skip(1).step_by(2)
}

/// Returns the kinds that the queries in a file of `docs/deploy/monitoring` select.
fn queried_kinds(file: &str) -> BTreeSet<String> {
    let text = table::page(&format!("../docs/deploy/monitoring/{file}")).replace('\\', "");
    let labels = text.split("pico_problem").skip(1).filter_map(|rest| {
        let rest = rest.trim_start_matches(|sign: char| sign.is_ascii_lowercase() || sign == '_');
        Some(rest.strip_prefix('{')?.split_once('}')?.0)
    });
    let values = labels.filter_map(|labels| quoted(labels.split_once("kind")?.1, '"').next());
    values.flat_map(|value| value.split('|')).map(String::from).collect()
}

#[test]
fn kinds_and_severities_match_the_spec_table() {
    let mut written = BTreeMap::new();
    for row in table::rows(&table::page("problems.md"), "kind") {
        // Any other cell describes when the check raises a warning to an error.
        let severity = if row[1] == "error" { Severity::Error } else { Severity::Warning };
        for name in row[0].split(", ") {
            written.insert(name.trim_matches('`').to_owned(), severity.clone());
        }
    }
    for (name, kind) in kinds() {
        assert_eq!(written.remove(&name), Some(kind.row().severity), "the row of {name}");
    }
    assert!(written.is_empty(), "unknown kinds: {written:?}");
}

#[test]
fn openapi_has_the_same_severities_and_accepts_any_kind() {
    let api: Value = serde_json::from_str(&table::page("openapi.json")).unwrap();
    let schema = &api["components"]["schemas"]["Problems"];
    let fields = &schema["properties"]["problems"]["items"]["properties"];
    let severities = [Severity::Error, Severity::Warning];
    assert_eq!(fields["severity"]["enum"], json!(severities));
    assert_eq!(json!(severities), json!(severities.each_ref().map(Severity::name)));
    assert_eq!(fields["kind"]["type"], "string");
    assert_eq!(fields["kind"]["enum"], Value::Null);
}

#[test]
fn each_kind_has_an_alert_or_is_exempt() {
    let mut alerted = queried_kinds("alerts.yaml");
    for (name, kind) in kinds() {
        let is_exempt = WITHOUT_ALERT.contains(&kind);
        assert_ne!(alerted.remove(&name), is_exempt, "{name} needs an alert or an exemption");
    }
    assert!(alerted.is_empty(), "unknown kinds: {alerted:?}");
}

#[test]
fn dashboards_name_only_existing_kinds() {
    let script = table::page("../shell/io/src/admin/page/attention.js");
    let keys = script.lines().filter_map(|line| line.trim().split_once(": href("));
    let mut named: BTreeSet<_> = keys.map(|(name, _)| name.to_owned()).collect();
    assert!(!named.is_empty());
    named.extend(queried_kinds("dashboard.json"));
    let kinds = kinds();
    named.retain(|name| !kinds.contains_key(name));
    assert!(named.is_empty(), "unknown kinds: {named:?}");
}

#[test]
fn kind_and_severity_of_a_newer_node_are_kept() {
    let sent = json!({ "kind": "disk_slow", "severity": "notice" });
    let problem: Problem = serde_json::from_value(sent.clone()).unwrap();
    assert_eq!(problem.known_kind(), None);
    assert_eq!(problem.class(), Class::Condition);
    let passed_on = json!(problem);
    assert_eq!(passed_on["kind"], sent["kind"]);
    assert_eq!(passed_on["severity"], sent["severity"]);
}
