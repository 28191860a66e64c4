//! The HPACK static and dynamic tables (RFC 7541, section 2.3).

use super::TABLE_BYTES;
use crate::basics::prelude::*;

/// The dynamic table, with the newest entry first.
///
/// All names and values share one buffer, which never holds more than twice the table's maximum
/// size.
#[derive(Debug)]
pub(super) struct Table {
    text: Vec<u8>,
    entries: VecDeque<Entry>,
    size: usize,
    size_max: usize,
}

/// The location of an entry in the table's buffer. The value directly follows the name.
#[derive(Clone, Copy, Debug)]
struct Entry {
    start: usize,
    name_len: usize,
    value_len: usize,
}

/// The overhead in bytes that each entry adds to the table's size (RFC 7541, section 4.1).
pub(super) const ENTRY_OVERHEAD_BYTES: usize = 32;

impl Default for Table {
    fn default() -> Self {
        Self { text: Vec::new(), entries: VecDeque::new(), size: 0, size_max: TABLE_BYTES }
    }
}

impl Table {
    pub(super) fn size_max(&self) -> usize {
        self.size_max
    }

    /// Sets the maximum size of the table and evicts entries that no longer fit.
    pub(super) fn resize(&mut self, size_max: usize) {
        self.size_max = size_max;
        self.evict(0);
    }

    /// Returns the field at `index`. Indexes start at 1, and the static table precedes the dynamic
    /// table.
    pub(super) fn get(&self, index: usize) -> Option<(&[u8], &[u8])> {
        let at = index.checked_sub(1)?;
        match at.checked_sub(STATIC_TABLE.len()) {
            None => STATIC_TABLE.get(at).map(|(name, value)| (name.as_bytes(), value.as_bytes())),
            Some(at) => self.entries.get(at).map(|entry| self.name_and_value(*entry)),
        }
    }

    /// Inserts a field as the newest entry. A field that is larger than the table only empties it
    /// (RFC 7541, section 4.4).
    pub(super) fn insert(&mut self, name: &[u8], value: &[u8]) {
        let entry = Entry { start: 0, name_len: name.len(), value_len: value.len() };
        self.evict(entry.size());
        if entry.size() > self.size_max {
            return;
        }
        self.compact();
        let start = self.text.len();
        self.text.extend_from_slice(name);
        self.text.extend_from_slice(value);
        self.entries.push_front(Entry { start, ..entry });
        self.size += entry.size();
    }

    /// Finds the index of an exact match for the field, or otherwise of an entry with the same
    /// name.
    pub(super) fn find(&self, name: &[u8], value: &[u8]) -> Match {
        let named = |entry: &Entry| entry.name_len == name.len();
        let same = |entry: &Entry| {
            named(entry)
                && entry.value_len == value.len()
                && self.name_and_value(*entry) == (name, value)
        };
        let index = |at| STATIC_TABLE.len() + 1 + at;
        if name.starts_with(b":") {
            let known =
                |(other, said): &(&str, &str)| (other.as_bytes(), said.as_bytes()) == (name, value);
            if let Some(at) = STATIC_TABLE.iter().position(known) {
                return Match::Field(at + 1);
            }
        }
        if let Some(at) = self.entries.iter().position(same) {
            return Match::Field(index(at));
        }
        if let Some(at) = static_name_index(name) {
            return Match::Name(at);
        }
        let like = |entry: &Entry| named(entry) && self.name_and_value(*entry).0 == name;
        self.entries.iter().position(like).map_or(Match::Nothing, |at| Match::Name(index(at)))
    }

    /// Returns the number of bytes in the table's buffer.
    #[cfg(test)]
    pub(super) fn held(&self) -> usize {
        self.text.len()
    }

    /// Evicts the oldest entries until the table has space for a new entry of `more` bytes.
    fn evict(&mut self, more: usize) {
        while self.size.saturating_add(more) > self.size_max {
            let Some(oldest) = self.entries.pop_back() else { break };
            self.size -= oldest.size();
        }
        if self.entries.is_empty() {
            self.text.clear();
        }
    }

    /// Compacts the buffer once the bytes of evicted entries add up to the table's maximum size.
    fn compact(&mut self) {
        let unused = self.entries.back().map_or(0, |oldest| oldest.start);
        if unused >= self.size_max {
            self.text.drain(..unused);
            self.entries.iter_mut().for_each(|entry| entry.start -= unused);
        }
    }

    fn name_and_value(&self, entry: Entry) -> (&[u8], &[u8]) {
        let text = self.text.get(entry.start..).unwrap_or_default();
        let (name, rest) = text.split_at_checked(entry.name_len).unwrap_or_default();
        (name, rest.get(..entry.value_len).unwrap_or_default())
    }
}

/// The result of searching the tables for a field.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Match {
    Field(usize),
    Name(usize),
    Nothing,
}

impl Entry {
    fn size(self) -> usize {
        self.name_len.saturating_add(self.value_len).saturating_add(ENTRY_OVERHEAD_BYTES)
    }
}

/// Returns the first index of `name` in the static table.
fn static_name_index(name: &[u8]) -> Option<usize> {
    if name.starts_with(b":") {
        return STATIC_TABLE
            .iter()
            .position(|(other, _)| other.as_bytes() == name)
            .map(|at| at + 1);
    }
    // The names are sorted, except that a name comes after the names that extend it:
    // `accept-ranges` precedes `accept`.
    let fields = STATIC_TABLE.get(PSEUDO_HEADER_COUNT..).unwrap_or_default();
    let found = fields.binary_search_by(|(other, _)| {
        other.bytes().chain([u8::MAX]).cmp(name.iter().copied().chain([u8::MAX]))
    });
    found.ok().map(|at| PSEUDO_HEADER_COUNT + 1 + at)
}

/// The number of pseudo-header entries at the start of the static table.
const PSEUDO_HEADER_COUNT: usize = 14;

/// The HPACK static table (RFC 7541, appendix A).
static STATIC_TABLE: [(&str, &str); 61] = [
    (":authority", ""),
    (":method", "GET"),
    (":method", "POST"),
    (":path", "/"),
    (":path", "/index.html"),
    (":scheme", "http"),
    (":scheme", "https"),
    (":status", "200"),
    (":status", "204"),
    (":status", "206"),
    (":status", "304"),
    (":status", "400"),
    (":status", "404"),
    (":status", "500"),
    ("accept-charset", ""),
    ("accept-encoding", "gzip, deflate"),
    ("accept-language", ""),
    ("accept-ranges", ""),
    ("accept", ""),
    ("access-control-allow-origin", ""),
    ("age", ""),
    ("allow", ""),
    ("authorization", ""),
    ("cache-control", ""),
    ("content-disposition", ""),
    ("content-encoding", ""),
    ("content-language", ""),
    ("content-length", ""),
    ("content-location", ""),
    ("content-range", ""),
    ("content-type", ""),
    ("cookie", ""),
    ("date", ""),
    ("etag", ""),
    ("expect", ""),
    ("expires", ""),
    ("from", ""),
    ("host", ""),
    ("if-match", ""),
    ("if-modified-since", ""),
    ("if-none-match", ""),
    ("if-range", ""),
    ("if-unmodified-since", ""),
    ("last-modified", ""),
    ("link", ""),
    ("location", ""),
    ("max-forwards", ""),
    ("proxy-authenticate", ""),
    ("proxy-authorization", ""),
    ("range", ""),
    ("referer", ""),
    ("refresh", ""),
    ("retry-after", ""),
    ("server", ""),
    ("set-cookie", ""),
    ("strict-transport-security", ""),
    ("transfer-encoding", ""),
    ("user-agent", ""),
    ("vary", ""),
    ("via", ""),
    ("www-authenticate", ""),
];
