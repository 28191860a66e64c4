//! The cluster-wide queries for traffic and for failed requests (`spec/admin.md`).

mod agent_access;
mod clients;
mod detail;
mod json;
mod list;
mod part;
mod requests;
mod summary;

pub(in crate::node) use agent_access::{AgentAccess, AgentRestrictions};
pub(in crate::node) use clients::ClientsQuery;
pub(in crate::node) use detail::DetailQuery;
pub(in crate::node) use json::millis;
pub(in crate::node) use list::ListQuery;
pub(in crate::node) use part::TrafficPart;
pub(in crate::node) use requests::TracesQuery;
pub(in crate::node) use summary::SummaryQuery;

use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::node::api::query::{Parameters, QueryError};
use crate::proxy::traffic::{STEP_SECONDS, STEPS};
use crate::routing::RouteKey;
use core::cmp::Ordering;

/// Takes the `window` parameter, and returns it as a number of steps.
fn parse_window(parameters: &mut Parameters) -> Result<u64, QueryError> {
    let seconds = parameters.take_number("window", STEP_SECONDS..=STEPS * STEP_SECONDS)?;
    Ok(seconds.unwrap_or(WINDOW_DEFAULT_SECONDS).div_ceil(STEP_SECONDS))
}

/// Takes a parameter whose value must be one of the names in `choices`.
fn parse_choice<T: Clone>(
    parameters: &mut Parameters,
    name: &str,
    choices: &[(&str, T)],
) -> Result<Option<T>, QueryError> {
    let Some(value) = parameters.take(name) else { return Ok(None) };
    if let Some((_, chosen)) = choices.iter().find(|(choice, _)| *choice == value) {
        return Ok(Some(chosen.clone()));
    }
    let names: alloc::vec::Vec<&str> = choices.iter().map(|(choice, _)| *choice).collect();
    let message = format!("parameter {name} must be one of {}", names.join(", "));
    Err(QueryError::new(Reason::InvalidQuery, message))
}

/// Orders routing keys by endpoint ID.
fn compare_by_name(one: &RouteKey, other: &RouteKey) -> Ordering {
    (&one.id, one.protocol).cmp(&(&other.id, other.protocol))
}

/// Returns up to `limit` of the items from position `offset` in the given order. It sorts only
/// those, so the time is linear in the number of items.
fn sorted_page<T>(
    items: &mut [T],
    offset: usize,
    limit: usize,
    order: impl Fn(&T, &T) -> Ordering + Copy,
) -> &[T] {
    let end = offset.saturating_add(limit);
    let items = if end < items.len() { items.select_nth_unstable_by(end, order).0 } else { items };
    if (1..items.len()).contains(&offset) {
        items.select_nth_unstable_by(offset, order);
    }
    let items = items.get_mut(offset..).unwrap_or_default();
    items.sort_unstable_by(order);
    items
}

const WINDOW_DEFAULT_SECONDS: u64 = 300;
