//! Requests to the management API (`spec/management.md`).

use super::{access_changes, arg_value};
use crate::commands::admin::{Session, error_body, error_code};
use clap::ArgMatches;
use http::Method;
use pico_core::internal::api::management::Warnings;
use pico_io::folder::target::percent_encode;
use pico_io::log;
use serde::Deserialize;
use serde_json::{Value, json};
use std::io;

/// Sends a request without a condition. A null `body` is omitted.
pub(in crate::commands) fn send_unconditional(
    session: &mut Session,
    method: Method,
    target: &str,
    body: &Value,
) -> io::Result<Value> {
    send(session, method, target, None, body)
}

pub(in crate::commands) fn get(session: &mut Session, target: &str) -> io::Result<Value> {
    send_unconditional(session, Method::GET, target, &Value::Null)
}

/// Returns an object, or `None` if it does not exist.
pub(in crate::commands) fn get_if_exists(
    session: &mut Session,
    target: &str,
) -> io::Result<Option<Value>> {
    match get(session, target) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// Sends a PATCH, and warns if the object already had the requested values.
pub(super) fn update(session: &mut Session, target: &str, body: &Value) -> io::Result<Value> {
    let before = get_if_exists(session, target)?;
    send_unconditional(session, Method::PATCH, target, body)
        .inspect(|after| warn_if_unchanged(before.as_ref(), after))
}

pub(super) fn warn_if_unchanged(before: Option<&Value>, after: &Value) {
    if before.is_some_and(|before| before["etag"] == after["etag"]) {
        warn("nothing changed, because these settings were already in effect");
    }
}

/// Replaces the version `etag` of an object. Without a tag, the object must not exist.
pub(super) fn replace_if_match(
    session: &mut Session,
    target: &str,
    etag: Option<&str>,
    body: &Value,
) -> io::Result<Value> {
    let etag = etag.map(|tag| format!("\"{tag}\""));
    let condition = etag.as_deref().map_or(("If-None-Match", "*"), |tag| ("If-Match", tag));
    send(session, Method::PUT, target, Some(condition), body)
}

/// Creates a tenant, or changes only the given fields of an existing one. Returns the tenant, and
/// whether it is new.
pub(in crate::commands) fn ensure_tenant(
    session: &mut Session,
    name: &str,
    fields: &Value,
) -> io::Result<(Value, bool)> {
    let target = format!("/tenants/{name}");
    match replace_if_match(session, &target, None, fields) {
        Err(error) if error_code(&error) == Some("precondition_failed") => {
            Ok((send_unconditional(session, Method::PATCH, &target, fields)?, false))
        }
        result => Ok((result?, true)),
    }
}

/// Fetches up to `--limit` items of a list, and returns them as one page. The items are under
/// `key`, and the flags in `filters` become query parameters.
pub(in crate::commands) fn fetch_pages(
    session: &mut Session,
    (path, key): (&str, &str),
    filters: &[&str],
    matches: &ArgMatches,
) -> io::Result<Value> {
    let parameter = |name: &str, value: &str| format!("&{name}={}", percent_encode(value));
    let query: String = filters
        .iter()
        .filter_map(|name| Some(parameter(name, arg_value(matches, name)?)))
        .collect();
    let limit = matches.try_get_one::<usize>("limit").ok().flatten().copied().unwrap_or(usize::MAX);
    let mut coverage = None;
    let mut items = Vec::new();
    let mut after = String::new();
    let mut notes = Warnings::default();
    loop {
        let size = PAGE_ITEMS.min(limit - items.len());
        let page = get(session, &format!("{path}?limit={size}{query}{after}"))?;
        items.extend(parse::<Vec<Value>>(&page[key])?);
        for (at, warning) in warnings(&page).enumerate() {
            notes.add(page["warning_codes"][at].as_str().unwrap_or_default(), [warning]);
        }
        // Pages of usage can come from different nodes, and the least complete one counts.
        let own = page["complete"].as_bool().zip(page["final_before"].as_str().map(String::from));
        coverage = own.into_iter().chain(coverage).reduce(|a, b| (a.0 && b.0, a.1.min(b.1)));
        let Some(next) = page["next"].as_str().filter(|_| items.len() < limit) else {
            let mut all = json!(notes);
            all["next"] = page["next"].clone();
            all[key] = items.into();
            if let Some((is_complete, final_before)) = coverage {
                all["complete"] = json!(is_complete);
                all["final_before"] = json!(final_before);
            }
            return Ok(all);
        };
        after = parameter("after", next);
    }
}

pub(in crate::commands) fn parse<'a, T: Deserialize<'a>>(json: &'a Value) -> io::Result<T> {
    T::deserialize(json).map_err(|_| io::Error::other(UNEXPECTED_RESPONSE_MESSAGE))
}

/// Adds the warnings of a response that `all` does not contain yet.
pub(super) fn collect_warnings(all: &mut Vec<String>, response: &Value) {
    for warning in warnings(response) {
        if !all.iter().any(|known| known == warning) {
            all.push(warning.into());
        }
    }
}

pub(in crate::commands) fn warnings(response: &Value) -> impl Iterator<Item = &str> {
    response["warnings"].as_array().into_iter().flatten().filter_map(Value::as_str)
}

pub(in crate::commands) fn warn(warning: &str) {
    log::write_stderr(&format!("warning: {}", log::escape(warning)));
}

/// Sends a request with an optional header, and asks for a confirmation if the node requires one.
pub(in crate::commands) fn send(
    session: &mut Session,
    method: Method,
    target: &str,
    header: Option<(&str, &str)>,
    body: &Value,
) -> io::Result<Value> {
    let body = (!body.is_null()).then(|| body.to_string());
    let mut result = session.send(method.clone(), target, header, body.clone());
    if let Err(error) = &result
        && error_code(error) == Some("confirmation_required")
    {
        access_changes::confirm(&error_body(error).unwrap_or_default(), session.is_confirmed)?;
        let separator = if target.contains('?') { '&' } else { '?' };
        result = session.send(method, &format!("{target}{separator}confirm=true"), header, body);
    }
    let json = serde_json::from_str(&result?).ok().filter(Value::is_object);
    json.ok_or_else(|| io::Error::other(UNEXPECTED_RESPONSE_MESSAGE))
}

/// The number of items per request.
const PAGE_ITEMS: usize = 100;

const UNEXPECTED_RESPONSE_MESSAGE: &str =
    "unexpected response; check that --url points to an admin port";
