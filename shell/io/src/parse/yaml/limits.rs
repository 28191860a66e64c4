//! Checks the size of a YAML document, without building its tree or expanding its aliases.

use super::Position;
use super::errors::NESTING_MESSAGE;
use serde_saphyr::granit_parser::{self, Event, Parser};
use std::collections::BTreeMap;

/// Fails at the place where a document becomes too large. It may have `expanded_max` values after
/// its aliases are expanded.
///
/// The deserializer's own limits take effect only after it has allocated that many values.
pub(crate) fn check_limits(source: &str, expanded_max: usize) -> Result<(), (Position, String)> {
    let mut size = Size::default();
    let options = granit_parser::options! { emit_comments: false };
    // The deserializer stops at the same syntax error, and reports it.
    for (event, span) in Parser::new_from_str_with_options(source, options).map_while(Result::ok) {
        size.add(&event, expanded_max).map_err(|why| {
            let to_u64 = |number: usize| u64::try_from(number).unwrap_or(u64::MAX);
            let start = span.start;
            (Position { line: to_u64(start.line()), column: to_u64(start.col() + 1) }, why)
        })?;
    }
    Ok(())
}

/// The size of the beginning of a document, in values.
#[derive(Default)]
struct Size {
    /// The keys, values, collections and aliases in the text.
    written: usize,
    /// What the aliases add to `written`.
    added: usize,
    /// The size after expansion, in which a long text counts as several values.
    total: usize,
    /// What the aliases may add in return for the document's own content.
    earned: usize,
    /// The expanded size of each anchor.
    anchors: BTreeMap<usize, usize>,
    /// The anchor of each open collection, and `total` at its start.
    open: Vec<(usize, usize)>,
}

impl Size {
    fn add(&mut self, event: &Event<'_>, expanded_max: usize) -> Result<(), String> {
        if let Event::Scalar(text, _, anchor, _) = event {
            if text.len() > VALUE_MIB_MAX << 20 {
                return Err(format!(
                    "this value is longer than {VALUE_MIB_MAX} MiB; check that this is the right \
                     file, and write a long list with one item per line"
                ));
            }
            let size = 1 + text.len() / BYTES_PER_VALUE;
            self.anchors.insert(*anchor, size);
            self.total += size;
            self.earned += VALUE_BUDGET_PER_BYTE * text.len().min(COUNTED_BYTES_MAX);
        } else if let Event::SequenceStart(_, anchor, _) | Event::MappingStart(_, anchor, _) = event
        {
            self.open.push((*anchor, self.total));
            self.total += 1;
        } else if let Event::Alias(anchor) = event {
            let size = self.anchors.get(anchor).copied().unwrap_or(1);
            self.total += size;
            self.added += size - 1;
        } else {
            if matches!(event, Event::SequenceEnd | Event::MappingEnd)
                && let Some((anchor, start)) = self.open.pop()
            {
                self.anchors.insert(anchor, self.total - start);
            }
            return Ok(());
        }
        self.written += 1;
        self.check(expanded_max)
    }

    fn check(&self, expanded_max: usize) -> Result<(), String> {
        let added_max =
            (BASE_VALUE_BUDGET + self.earned).min(expanded_max.saturating_sub(self.written));
        if self.written > VALUES_MAX {
            Err(format!(
                "the file has more than {VALUES_MAX} keys and values; remove entries, or move \
                 lists of networks to a networks-file or deny-networks-file"
            ))
        } else if self.added > added_max {
            Err(format!(
                "YAML aliases add more than {added_max} values to this file; use fewer aliases, or \
                 move a shared list of networks to a networks-file"
            ))
        } else if self.open.len() > DEPTH_MAX {
            Err(NESTING_MESSAGE.into())
        } else {
            Ok(())
        }
    }
}

/// Maximum number of keys and values that a file spells out, which is enough for 200,000 listeners
/// or rules. Counting several times as many would take over a second.
pub(crate) const VALUES_MAX: usize = 1_000_000;
/// Maximum number of nested collections, as in [`NESTING_MESSAGE`]. It protects the stack.
pub(super) const DEPTH_MAX: usize = 64;
/// Maximum length of a value, which the loaders copy several times. It fits 200,000 networks.
const VALUE_MIB_MAX: usize = 4;
/// The number of values that aliases may add to any document.
const BASE_VALUE_BUDGET: usize = 50_000;
/// The number of further values for each byte of a key or value. It lets every rule of a file refer
/// to a list of several hundred networks.
const VALUE_BUDGET_PER_BYTE: usize = 32;
/// The length of text that counts as one more value.
const BYTES_PER_VALUE: usize = 48;
/// How many bytes of each key or value raise the limit, so that long texts are no padding.
const COUNTED_BYTES_MAX: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_names_the_limit_and_the_place_where_it_is_exceeded() {
        let nested = |depth| "[".repeat(depth) + &"]".repeat(depth);
        let shared = "- &a [x, x, x]\n- *a\n- *a\n";
        assert_eq!(check_limits(&nested(DEPTH_MAX), VALUES_MAX), Ok(()));
        assert_eq!(check_limits(shared, 13), Ok(()));
        for (source, expanded_max, place, limit) in [
            (nested(DEPTH_MAX + 1), VALUES_MAX, "1:65", "64 levels"),
            (shared.into(), 12, "3:3", "more than 5 values"),
            (format!("a: x{}", "x".repeat(VALUE_MIB_MAX << 20)), VALUES_MAX, "1:4", "4 MiB"),
        ] {
            let (position, why) = check_limits(&source, expanded_max).unwrap_err();
            assert!(position.to_string() == place && why.contains(limit), "{position}: {why}");
        }
    }
}
