//! Formats the output of `pico status certificates`.

use super::units::format_omitted_count;
use super::view::{FetchPage, parse_response};
use super::{PAGE_ROWS_MAX, missing};
use crate::commands::table::{Table, wrap_indented};
use pico_core::internal::api::Envelope;
use pico_core::internal::certificates::{Entry, Page, Row};
use pico_io::log;
use pico_io::log::units::format_seconds;
use pico_io::sys::clock::Clock;
use std::fmt::Write as _;
use std::io;

/// Formats up to `limit` names as a table, followed by the errors.
pub(super) fn format_certificates(
    fetch: FetchPage<'_>,
    limit: usize,
    width: Option<usize>,
) -> io::Result<String> {
    let heads = &["NAME", "STATE", "EXPIRES", "NEXT ORDER", "SOURCE", "PORTS", "NODES"];
    let mut table = Table::new(heads).with_optional_columns(&["PORTS", "NODES", "SOURCE"]);
    let mut notes = Vec::new();
    let mut left = limit;
    let mut after = None;
    loop {
        let text = fetch(Some(left.min(PAGE_ROWS_MAX)), after.as_deref())?;
        let Envelope::<Page> { time, missing, fields: page, .. } = parse_response(&text)?;
        notes.extend(missing::warning(&missing));
        for entry in page.certificates {
            notes.extend(describe_error(&entry.row));
            table.add_row(cells(entry, time));
        }
        left = left.saturating_sub(PAGE_ROWS_MAX);
        after = page.next.as_deref().map(percent_encode);
        if left == 0 || after.is_none() {
            break;
        }
    }
    if after.is_some() {
        notes.push(format!("showing the first {limit} names; use --limit to show more"));
    }
    let mut text = table.render(width);
    if table.len() == 0 {
        text.push_str("none\n");
    }
    notes.dedup();
    for note in notes {
        _ = writeln!(
            text,
            "\n{}",
            wrap_indented(&log::escape(&note), 2, width.unwrap_or(usize::MAX))
        );
    }
    Ok(text)
}

fn cells(Entry { row, nodes, nodes_total }: Entry, now: u64) -> [String; 7] {
    let next = match (row.ordering_node, row.next_attempt) {
        (Some(node), _) => format!("now, on {node}"),
        (None, Some(at)) if at > now => format!("in {}", format_seconds(at - now)),
        (None, Some(_)) => "due".into(),
        (None, None) => String::new(),
    };
    let unnamed = format_omitted_count(nodes_total.saturating_sub(nodes.len()));
    [
        row.name + &format_omitted_count(row.names.len().saturating_sub(1)),
        row.state,
        row.not_after.and_then(Clock::utc).unwrap_or_default(),
        next,
        row.file.unwrap_or_else(|| format!("ACME {}", row.challenge.unwrap_or_default())),
        row.ports.join(", "),
        Vec::from_iter(nodes).join(", ") + &unnamed,
    ]
}

fn describe_error(row: &Row) -> Option<String> {
    let count = if row.failures > 1 { format!(" {} times", row.failures) } else { String::new() };
    Some(format!("{} failed{count}: {}", row.name, row.last_error.as_ref()?))
}

/// Percent-encodes a cursor, which can be the path of a file.
fn percent_encode(cursor: &str) -> String {
    percent_encoding::utf8_percent_encode(cursor, percent_encoding::NON_ALPHANUMERIC).to_string()
}
