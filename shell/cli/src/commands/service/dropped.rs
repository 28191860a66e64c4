//! Finds what an installation drops from the service that it replaces.

use super::manager::Service;
use super::record::Record;
use crate::commands::cert::shell_quote_path;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// Names the arguments, variables and headers that the old service has and `new` lacks. The result
/// omits the values of variables, which can be secret.
pub(super) fn describe(
    old: &Record,
    old_environment: &BTreeMap<String, String>,
    new: &Service,
) -> Vec<String> {
    let arguments = old.arguments.iter().filter(|word| !new.record.arguments.contains(word));
    let mut dropped: Vec<_> = arguments.map(|word| shell_quote_path(Path::new(word))).collect();
    // The record has Pico's variables even if the environment is unreadable.
    let variables: BTreeSet<_> = old.variables.iter().chain(old_environment.keys()).collect();
    for name in variables.into_iter().filter(|name| !name.starts_with(INTERNAL_PREFIX)) {
        let kept = header_names(name, new.environment.get(name));
        let lost = &header_names(name, old_environment.get(name)) - &kept;
        if !lost.is_empty() {
            dropped.extend(lost.iter().map(|header| format!("the header {header} in {name}")));
        } else if !new.environment.contains_key(name) {
            dropped.push(name.clone());
        }
    }
    dropped
}

/// Returns the names of the headers in a variable with header rules.
fn header_names(variable: &str, value: Option<&String>) -> BTreeSet<String> {
    let Some(value) =
        value.filter(|_| variable.starts_with("PICO_") && variable.ends_with("_HEADERS"))
    else {
        return BTreeSet::new();
    };
    let rules: Vec<String> = serde_json::from_str(value).unwrap_or_else(|_| vec![value.clone()]);
    let name = |rule: &String| rule.split(':').next().unwrap_or_default().trim().to_lowercase();
    rules.iter().map(name).collect()
}

/// The prefix of the variables that `pico service` itself sets.
const INTERNAL_PREFIX: &str = "PICO_DAEMON_";
