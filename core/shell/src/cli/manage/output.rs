//! Prints the responses of the management API, as text or as JSON.

use super::requests::{self, call, find, parse, warn, warnings};
use crate::cli::admin::Session;
use crate::cli::table::{Table, entries, width};
use clap::ArgMatches;
use http::Method;
use pico_io::log;
use pico_io::run::Failure;
use pico_io::sys::clock::Clock;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::io;

/// An object that can be shown as a row of a table, or alone with one field per line.
pub(super) trait Row: DeserializeOwned {
    /// The field of a page that holds the objects.
    const KEY: &str;
    const COLUMNS: &[&str];
    /// The columns to omit on a narrow terminal.
    const OPTIONAL: &[&str];

    fn cells(&self) -> Vec<String>;
}

/// Prints `text`, or the response itself with `--json`, and then the response's warnings.
pub(super) fn print(matches: &ArgMatches, response: &Value, text: &str) -> Result<(), Failure> {
    let json = matches.get_flag("json").then(|| format!("{response:#}"));
    log::write_stdout(json.as_deref().unwrap_or(text))?;
    warnings(response).for_each(warn);
    Ok(())
}

/// Prints one object.
pub(super) fn show<T: Row>(matches: &ArgMatches, response: &Value) -> Result<(), Failure> {
    print(matches, response, &details(&parse::<T>(response)?))
}

/// Fetches and prints a list. `--prefix`, `--state` and `filters` become query parameters.
pub(super) fn list<T: Row>(
    session: &mut Session,
    path: &str,
    filters: &[&str],
    matches: &ArgMatches,
) -> Result<(), Failure> {
    let page = requests::fetch_pages(
        session,
        (path, T::KEY),
        &[filters, &["prefix", "state"]].concat(),
        matches,
    )?;
    print(matches, &page, &table::<T>(&page)?)?;
    for item in page[T::KEY].as_array().into_iter().flatten() {
        for warning in warnings(item) {
            warn(&format!("{}: {warning}", parse::<T>(item)?.cells()[0]));
        }
    }
    Ok(())
}

/// Deletes the object at `target`, which `what` describes.
pub(super) fn delete(
    session: &mut Session,
    target: &str,
    what: &str,
    matches: &ArgMatches,
) -> Result<(), Failure> {
    let existed = find(session, target)?.is_some();
    let response = call(session, Method::DELETE, target, &Value::Null)?;
    if !existed {
        warn(&format!("nothing changed, because {what} was already deleted"));
    }
    print(matches, &response, &format!("Deleted {}.", log::escape(what)))
}

pub(super) fn table<T: Row>(page: &Value) -> io::Result<String> {
    let mut table = Table::new(T::COLUMNS).with_optional_columns(T::OPTIONAL);
    for item in parse::<Vec<T>>(&page[T::KEY])? {
        table.add_row(item.cells());
    }
    let more = if page["next"].is_null() { "" } else { "Raise --limit to see more." };
    Ok(if table.len() == 0 { format!("No {}.", T::KEY) } else { table.text(width()) + more })
}

pub(super) fn details<T: Row>(object: &T) -> String {
    let names: Vec<_> =
        T::COLUMNS.iter().map(|it| it.trim_end_matches('>').to_lowercase()).collect();
    let lines = names.iter().map(String::as_str).zip(object.cells());
    entries(&lines.filter(|(_, value)| !value.is_empty()).collect::<Vec<_>>(), width())
}

/// Formats a time in Unix seconds.
pub(super) fn time(unix: impl Into<Option<u64>>) -> String {
    unix.into().and_then(Clock::utc).unwrap_or_else(|| "never".into())
}
