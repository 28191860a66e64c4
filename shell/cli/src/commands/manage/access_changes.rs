//! Shows how a request changes who can reach the public addresses (`spec/management.md`).

use super::requests::{parse, warn, warnings};
use crate::commands::confirmation;
use pico_core::internal::api::management::AccessChange;
use pico_io::log;
use serde_json::Value;
use std::io;

/// Prints the changes of access in a response, and then its other warnings.
pub(super) fn print_with_warnings(response: &Value) {
    let changes = listed_changes(response);
    for change in &changes {
        if change.warning_code.is_some() {
            warn(&change.to_string());
        } else {
            log::write_stderr(&format!("access: {}", log::escape(&change.to_string())));
        }
    }
    print_remainder(response, changes.len());
    for (at, warning) in warnings(response).enumerate() {
        let code = response["warning_codes"][at].as_str();
        if code.is_none() || !changes.iter().any(|change| change.warning_code.as_deref() == code) {
            warn(warning);
        }
    }
}

/// Shows why a node has refused a request, and fails unless the user confirms the request.
pub(super) fn confirm(refusal: &Value, is_confirmed: bool) -> io::Result<()> {
    if is_confirmed {
        return Ok(());
    }
    let changes = listed_changes(refusal);
    if !changes.is_empty() {
        log::write_stderr("This change widens access as a side effect:");
    }
    for change in &changes {
        log::write_stderr(&format!("  {}", log::escape(&change.to_string())));
    }
    print_remainder(refusal, changes.len());
    warnings(refusal).for_each(warn);
    confirmation::ask()
}

fn listed_changes(response: &Value) -> Vec<AccessChange> {
    parse(&response["access_changes"]).unwrap_or_default()
}

fn print_remainder(response: &Value, listed: usize) {
    let total: usize = parse(&response["access_changes_total"]).unwrap_or_default();
    if total > listed {
        log::write_stderr(&format!("  and {} more addresses", total - listed));
    }
}
