//! Checks the lists of a rule's keys in the specification against the table in the code.

use pico_core::internal::rules::{KEYS, RuleKeys};
use pico_support::table;
use serde_json::{Value, json};
use std::collections::BTreeMap;

#[test]
fn openapi_schemas_of_a_rule_have_exactly_the_keys_of_the_table() {
    let document: Value = serde_json::from_str(&table::page("openapi.json")).unwrap();
    let expected: BTreeMap<_, _> = KEYS
        .iter()
        .map(|key| (key.name, if key.placeholder().is_some() { "array" } else { "boolean" }))
        .collect();
    let metadata = [
        "endpoint",
        "overridden",
        "created",
        "updated",
        "etag",
        "warnings",
        "warning_codes",
        "access_changes",
        "access_changes_total",
    ];
    for (schema, others) in
        [("RuleInput", &[][..]), ("RulePatch", &["add-users"]), ("Rule", &metadata)]
    {
        let mut documented = BTreeMap::new();
        let properties = &document["components"]["schemas"][schema]["properties"];
        for (name, property) in properties.as_object().unwrap() {
            if name != "access" && name != "users" && !others.contains(&name.as_str()) {
                // In a patch, the second type is null.
                let kind = property["type"].get(0).unwrap_or(&property["type"]);
                documented.insert(name.as_str(), kind.as_str().unwrap());
            }
        }
        assert_eq!(documented, expected, "{schema}");
    }
}

#[test]
fn specification_lists_every_key_of_the_table() {
    let rows = table::rows(&table::page("access.md"), "key");
    let management = table::page("management.md");
    for name in KEYS.iter().map(|key| key.name) {
        assert!(rows.iter().any(|row| row[0] == name), "add {name} to spec/access.md");
        assert!(management.contains(&format!("`{name}`")), "add {name} to spec/management.md");
    }
}

#[test]
fn every_key_is_stored_under_its_own_name() {
    for key in KEYS {
        let value = if key.placeholder().is_some() { json!(["x"]) } else { json!(true) };
        let stored: RuleKeys = serde_json::from_value(json!({key.name: value})).unwrap();
        let set: Vec<_> =
            KEYS.iter().filter(|key| key.is_set(&stored)).map(|key| key.name).collect();
        assert_eq!(set, [key.name]);
    }
}
