//! Measures how far the aliases of a YAML document expand, without expanding them.

use serde_saphyr::granit_parser::{self, Event, Parser};
use std::collections::BTreeMap;

/// Returns the line of the alias at which a document becomes too large, if it does. Aliases may add
/// a number of values that is proportional to the document's own content, up to `values_max`.
///
/// The deserializer's own limits take effect only after it has allocated that many values.
pub(super) fn find_excessive_alias(source: &str, values_max: usize) -> Option<u64> {
    if !source.contains('&') || !source.contains('*') {
        return None;
    }
    // The expanded size of each anchor, and the anchor and start of each open collection.
    let mut sizes = BTreeMap::new();
    let mut open = Vec::new();
    let mut total = 0_usize;
    let mut added = 0_usize;
    let mut allowed = BASE_VALUE_BUDGET;
    let options = granit_parser::options! { emit_comments: false };
    // The deserializer stops at the same syntax error, and reports it.
    for (event, span) in Parser::new_from_str_with_options(source, options).map_while(Result::ok) {
        if let Event::Scalar(text, _, anchor, _) = &event {
            let size = 1 + text.len() / BYTES_PER_VALUE;
            sizes.insert(*anchor, size);
            total += size;
            allowed =
                allowed.saturating_add(VALUE_BUDGET_PER_BYTE * text.len().min(COUNTED_BYTES_MAX));
        } else if let Event::SequenceStart(_, anchor, _) | Event::MappingStart(_, anchor, _) = event
        {
            open.push((anchor, total));
            total += 1;
        } else if let Event::SequenceEnd | Event::MappingEnd = event {
            sizes.extend(open.pop().map(|(anchor, start)| (anchor, total - start)));
        } else if let Event::Alias(anchor) = event {
            let size = sizes.get(&anchor).copied().unwrap_or(1);
            total += size;
            // The alias itself is written in the document.
            added += size - 1;
            if added > allowed.min(values_max) {
                return Some(u64::try_from(span.start.line()).unwrap_or(u64::MAX));
            }
        }
    }
    None
}

/// The number of values that aliases may add to any document.
const BASE_VALUE_BUDGET: usize = 50_000;
/// The number of further values for each byte of a key or value. It lets every rule of a file refer
/// to a list of several hundred networks.
const VALUE_BUDGET_PER_BYTE: usize = 32;
/// The length of text that counts as one more value.
const BYTES_PER_VALUE: usize = 48;
/// How many bytes of each key or value raise the limit, so that long texts are no padding.
const COUNTED_BYTES_MAX: usize = 16;
