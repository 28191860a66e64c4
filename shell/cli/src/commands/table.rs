//! Plain text tables for terminal output.

use console::{Alignment, Term, measure_text_width, pad_str};
use pico_io::log::escape;
use std::io::{self, IsTerminal as _};

/// A table with a heading for each column and one cell per column in each row.
pub(crate) struct Table {
    headings: &'static [&'static str],
    optional_columns: &'static [&'static str],
    rows: Vec<Vec<String>>,
    /// Whether the last column is prose, which must not be truncated.
    has_prose_column: bool,
}

impl Table {
    /// Creates an empty table. A heading that ends in `>` marks a right-aligned numeric column.
    pub(crate) const fn new(headings: &'static [&'static str]) -> Self {
        Self { headings, optional_columns: &[], rows: Vec::new(), has_prose_column: false }
    }

    /// Sets the columns to omit, in order, when the terminal is too narrow.
    pub(crate) fn with_optional_columns(self, optional_columns: &'static [&'static str]) -> Self {
        Self { optional_columns, ..self }
    }

    /// Marks the last column as prose. Optional columns make way for it, and the terminal wraps
    /// what still does not fit.
    pub(crate) fn with_prose_column(self) -> Self {
        Self { has_prose_column: true, ..self }
    }

    /// Adds a row, and escapes its cells.
    pub(crate) fn add_row(&mut self, cells: impl IntoIterator<Item = String>) {
        self.rows.push(cells.into_iter().map(|cell| escape(&cell).into()).collect());
    }

    /// Returns the number of rows.
    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    /// Renders the table. To fit within `width`, optional columns are omitted and then the widest
    /// cells are truncated.
    pub(crate) fn render(&self, width: Option<usize>) -> String {
        let mut columns: Vec<Column> =
            self.headings.iter().enumerate().map(|of| self.layout_column(of)).collect();
        if let Some(most) = width {
            let is_empty = |spare: &&&str| {
                columns.iter().any(|column| column.title == **spare && column.is_empty)
            };
            let (empty, full): (Vec<&&str>, Vec<&&str>) =
                self.optional_columns.iter().partition(is_empty);
            let legible = if self.has_prose_column { PROSE_WIDTH } else { LEGIBLE_WIDTH };
            for least in empty.into_iter().chain(full) {
                if line_width(&columns, legible) > most {
                    columns.retain(|column| column.title != *least);
                }
            }
            while !self.has_prose_column
                && line_width(&columns, usize::MAX) > most
                && let Some(widest) = columns.iter_mut().max_by_key(|column| column.width)
                && widest.width > 1
            {
                widest.width -= 1;
            }
        }
        let heads =
            self.headings.iter().map(|head| strip_alignment_marker(head).to_owned()).collect();
        [&heads].into_iter().chain(&self.rows).map(|row| format_row(row, &columns)).collect()
    }

    fn layout_column(&self, (index, head): (usize, &&'static str)) -> Column {
        let title = strip_alignment_marker(head);
        let cells = || self.rows.iter().filter_map(move |row| row.get(index));
        let is_empty = cells().all(String::is_empty);
        let width = cells().map(|cell| measure_text_width(cell)).fold(title.len(), usize::max);
        let alignment = if head.ends_with('>') { Alignment::Right } else { Alignment::Left };
        Column { index, title, is_empty, width, alignment }
    }
}

/// The layout of a visible column.
struct Column {
    /// The column's index among all columns, including omitted ones.
    index: usize,
    title: &'static str,
    /// Whether all cells in the column are empty.
    is_empty: bool,
    width: usize,
    alignment: Alignment,
}

/// Returns the width of a line if each column is limited to `most` characters.
fn line_width(columns: &[Column], most: usize) -> usize {
    let all: usize = columns.iter().map(|column| column.width.min(most) + COLUMN_GAP.len()).sum();
    all.saturating_sub(COLUMN_GAP.len())
}

fn format_row(cells: &[String], columns: &[Column]) -> String {
    let cells = columns.iter().map(|column| {
        let cell = cells.get(column.index).map(String::as_str).unwrap_or_default();
        pad_str(cell, column.width, column.alignment, Some("…"))
    });
    cells.collect::<Vec<_>>().join(COLUMN_GAP).trim_end().to_owned() + "\n"
}

/// Returns the terminal's width, or `None` if standard output is not a terminal.
pub(crate) fn terminal_width() -> Option<usize> {
    let columns = || usize::from(Term::stdout().size().1).max(MIN_WIDTH);
    io::stdout().is_terminal().then(columns)
}

fn strip_alignment_marker(head: &str) -> &str {
    head.trim_end_matches('>')
}

/// Formats name-value pairs, one per line, wrapping the values at `width`.
pub(crate) fn format_key_values(lines: &[(&str, String)], width: Option<usize>) -> String {
    let line = |(name, value): &(&str, String)| {
        let line = format!("{name:<0$}{1}", NAME_WIDTH, escape(value));
        wrap_indented(&line, NAME_WIDTH, width.unwrap_or(usize::MAX)) + "\n"
    };
    lines.iter().map(line).collect()
}

/// Wraps a line at `most` columns and indents the continuation lines by `indent`.
pub(crate) fn wrap_indented(line: &str, indent: usize, most: usize) -> String {
    let mut text = String::new();
    let mut end = 0;
    for (number, word) in line.split(' ').enumerate() {
        let width = measure_text_width(word);
        if end > indent && end + 1 + width > most {
            text.truncate(text.trim_end().len());
            text = text + "\n" + &" ".repeat(indent);
            end = indent;
        } else if number > 0 {
            text.push(' ');
            end += 1;
        }
        text += word;
        end += width;
    }
    text
}

const COLUMN_GAP: &str = "  ";
/// Optional columns are omitted before any column is truncated to less than this width.
const LEGIBLE_WIDTH: usize = 20;
/// The same width in a table with prose.
const PROSE_WIDTH: usize = 32;
/// Minimum layout width, even on a narrower terminal.
const MIN_WIDTH: usize = 40;
/// Width of the name column in [`format_key_values`].
const NAME_WIDTH: usize = 13;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_aligned_with_numbers_on_the_right() {
        let mut table = Table::new(&["NAME", "COUNT>", "WHERE"]);
        for row in [["a", "7", "here"], ["longer", "1200", ""]] {
            table.add_row(row.map(str::to_owned));
        }
        assert_eq!(
            table.render(None),
            "NAME    COUNT  WHERE\na           7  here\nlonger   1200\n"
        );
    }

    #[test]
    fn widest_column_is_truncated_to_fit_the_terminal() {
        let mut table = Table::new(&["NAME", "COUNT>"]);
        table.add_row(["x".repeat(100), "7".into()]);
        let text = table.render(Some(40));
        assert!(text.lines().all(|line| line.chars().count() <= 40), "{text}");
        assert!(text.contains("x…      7"), "{text}");
        assert!(table.render(None).contains(&"x".repeat(100)));
    }

    #[test]
    fn optional_columns_are_dropped_in_order_to_fit_the_terminal() {
        let heads = &["NAME", "TUNNEL", "FROM", "FOR>"];
        let mut table = Table::new(heads).with_optional_columns(&["TUNNEL", "FROM"]);
        table.add_row(["shop", "7f3a9c2e51d04b68", "192.0.2.7:51234", "12s"].map(str::to_owned));
        let first = |width| table.render(Some(width)).lines().next().map(str::to_owned);
        assert_eq!(first(80).unwrap(), "NAME  TUNNEL            FROM             FOR");
        assert_eq!(first(43).unwrap(), "NAME  FROM             FOR");
        assert_eq!(first(20).unwrap(), "NAME  FOR");
        // An empty optional column is omitted first.
        let mut table = Table::new(heads).with_optional_columns(&["TUNNEL", "FROM"]);
        table.add_row(["shop", "7f3a9c2e51d04b68", "", "12s"].map(str::to_owned));
        assert_eq!(
            table.render(Some(30)),
            "NAME  TUNNEL            FOR\nshop  7f3a9c2e51d04b68  12s\n"
        );
        for width in 9..80 {
            let text = table.render(Some(width));
            assert!(text.lines().all(|line| measure_text_width(line) <= width), "{width}: {text}");
        }
    }

    #[test]
    fn long_value_wraps_with_a_hanging_indent() {
        let lines = [("sent", "12 datagrams, 3400 bytes".to_owned()), ("run", "1".to_owned())];
        assert_eq!(
            format_key_values(&lines, None),
            "sent         12 datagrams, 3400 bytes\nrun          1\n"
        );
        let narrow = "sent         12 datagrams,\n             3400 bytes\nrun          1\n";
        assert_eq!(format_key_values(&lines, Some(30)), narrow);
    }

    #[test]
    fn cells_and_values_are_escaped() {
        let mut table = Table::new(&["NAME"]);
        table.add_row(["a\x1b[2J\nb".into()]);
        assert_eq!(table.render(None), "NAME\na\\u001b[2J\\nb\n");
        assert_eq!(format_key_values(&[("node", "a\nb".into())], None), "node         a\\nb\n");
    }
}
