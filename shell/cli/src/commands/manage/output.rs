//! Prints the responses of the management API, as text or as JSON.

use super::requests::{self, get_if_exists, parse, send_unconditional, warn, warnings};
use crate::commands::admin::Session;
use crate::commands::table::{Table, format_key_values, terminal_width};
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
    const ITEMS_FIELD: &str;
    const COLUMNS: &[&str];
    /// The columns to omit on a narrow terminal.
    const OPTIONAL_COLUMNS: &[&str];

    fn cells(&self) -> Vec<String>;
}

/// Prints `text`, or the response itself with `--json`, and then the response's warnings.
pub(super) fn print(matches: &ArgMatches, response: &Value, text: &str) -> Result<(), Failure> {
    let json = matches.get_flag("json").then(|| format!("{response:#}"));
    log::write_stdout(json.as_deref().unwrap_or(text))?;
    super::access_changes::print_with_warnings(response);
    Ok(())
}

/// Prints one object.
pub(super) fn print_object<T: Row>(matches: &ArgMatches, response: &Value) -> Result<(), Failure> {
    print(matches, response, &format_details(&parse::<T>(response)?))
}

/// Fetches and prints a list. `--prefix`, `--state` and `filters` become query parameters.
pub(super) fn print_list<T: Row>(
    session: &mut Session,
    path: &str,
    filters: &[&str],
    matches: &ArgMatches,
) -> Result<(), Failure> {
    let page = requests::fetch_pages(
        session,
        (path, T::ITEMS_FIELD),
        &[filters, &["prefix", "state"]].concat(),
        matches,
    )?;
    print(matches, &page, &format_table::<T>(&page)?)?;
    for item in page[T::ITEMS_FIELD].as_array().into_iter().flatten() {
        for warning in warnings(item) {
            warn(&format!("{}: {warning}", parse::<T>(item)?.cells()[0]));
        }
    }
    Ok(())
}

/// Deletes the object at `target`, which `what` describes, and prints the response.
pub(super) fn delete_object(
    session: &mut Session,
    target: &str,
    what: &str,
    matches: &ArgMatches,
) -> Result<(), Failure> {
    let existed = get_if_exists(session, target)?.is_some();
    let response = send_unconditional(session, Method::DELETE, target, &Value::Null)?;
    if !existed {
        warn(&format!("nothing changed, because {what} was already deleted"));
    }
    let outcome = if existed { "Deleted" } else { "Did not find" };
    print(matches, &response, &format!("{outcome} {}.", log::escape(what)))
}

pub(super) fn format_table<T: Row>(page: &Value) -> io::Result<String> {
    let mut table = Table::new(T::COLUMNS).with_optional_columns(T::OPTIONAL_COLUMNS);
    for item in parse::<Vec<T>>(&page[T::ITEMS_FIELD])? {
        table.add_row(item.cells());
    }
    let more = if page["next"].is_null() { "" } else { "Raise --limit to see more." };
    Ok(if table.len() == 0 {
        format!("No {}.", T::ITEMS_FIELD)
    } else {
        table.render(terminal_width()) + more
    })
}

pub(super) fn format_details<T: Row>(object: &T) -> String {
    let names: Vec<_> =
        T::COLUMNS.iter().map(|column| column.trim_end_matches('>').to_lowercase()).collect();
    let lines = names.iter().map(String::as_str).zip(object.cells());
    format_key_values(
        &lines.filter(|(_, value)| !value.is_empty()).collect::<Vec<_>>(),
        terminal_width(),
    )
}

/// Formats a time in Unix seconds.
pub(super) fn format_time(unix: impl Into<Option<u64>>) -> String {
    unix.into().and_then(Clock::utc).unwrap_or_else(|| "never".into())
}
