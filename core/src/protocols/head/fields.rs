//! A list of HTTP header or trailer fields.

use super::{KnownName, elements};
use crate::basics::prelude::*;
use alloc::borrow::Cow;
use core::slice::Iter;

/// The header fields or trailer fields of one message, in their original order.
///
/// The list is cheap to move, and clones are copy-on-write. This matters because a request passes
/// through many queues, and a copy is kept for a retry that is rarely needed.
#[derive(Clone, Default)]
#[doc(alias = "Headers")]
pub struct Fields {
    shared: Arc<FieldStorage>,
    /// A Bloom filter of the field names: the union of every field's [`Line::bloom_bit`]. Most
    /// lookups are for absent fields, which the filter detects without a scan.
    bloom_filter: u64,
}

#[derive(Clone, Default)]
struct FieldStorage {
    text: Vec<u8>,
    lines: Vec<Line>,
    /// The offset in `text` at which the fields' RPC encoding starts, if the fields were decoded
    /// from an RPC header block. `None` if they have another origin or were modified.
    rpc_block_offset: Option<u32>,
}

/// The location of one field's name and value in the buffer of a [`Fields`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Line {
    known_name: KnownName,
    /// The location of the name. Unused if the name has a code in the static table.
    name: Span,
    pub(crate) value: Span,
}

/// A byte range in a buffer. The offsets have 32 bits because heads are far smaller than 4 GiB,
/// which [`Fields`] asserts.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Span {
    start: u32,
    end: u32,
}

#[expect(clippy::inline_always, reason = "lets the compiler resolve constant names")]
impl Fields {
    /// Creates an empty field list.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates an empty field list with capacity for `count` fields and `bytes` bytes in total.
    pub fn with_capacity(count: usize, bytes: usize) -> Self {
        Self::from_text(Vec::with_capacity(bytes), Vec::with_capacity(count))
    }

    /// Creates a field list from a buffer and the locations of the fields in it.
    pub(crate) fn from_text(text: Vec<u8>, lines: Vec<Line>) -> Self {
        Self::from_rpc_block(text, lines, None)
    }

    /// Like [`from_text`](Self::from_text), but the buffer is a header block of the RPC protocol.
    /// `start` is the offset of the first field in that block.
    #[inline]
    pub(crate) fn from_rpc_block(text: Vec<u8>, lines: Vec<Line>, start: Option<usize>) -> Self {
        let bloom_filter = lines.iter().fold(0, |all, line| all | line.bloom_bit());
        Self {
            shared: Arc::new(FieldStorage { text, lines, rpc_block_offset: start.map(offset) }),
            bloom_filter,
        }
    }

    /// Appends a field.
    ///
    /// The caller must ensure that `name` is a token and that `value` contains no CR, LF or NUL.
    /// Use [`valid_name`](super::valid_name) and [`valid_value`](super::valid_value) to check.
    #[inline(always)]
    pub fn push(&mut self, name: &[u8], value: &[u8]) {
        self.push_parts(name, &[value]);
    }

    /// Like [`push`](Self::push), but concatenates the value from several parts.
    #[inline(always)]
    pub(crate) fn push_parts(&mut self, name: &[u8], value: &[&[u8]]) {
        self.push_known(KnownName::lookup(name), name, value);
    }

    fn push_known(&mut self, known_name: KnownName, name: &[u8], value: &[&[u8]]) {
        let FieldStorage { text, lines, rpc_block_offset } = Arc::make_mut(&mut self.shared);
        *rpc_block_offset = None;
        let name =
            if known_name.code().is_some() { Span::default() } else { Span::append(text, name) };
        let start = offset(text.len());
        for part in value {
            text.extend_from_slice(part);
        }
        let line = Line { known_name, name, value: Span { start, end: offset(text.len()) } };
        self.bloom_filter |= line.bloom_bit();
        lines.push(line);
    }

    /// Appends a field whose value is already in the buffer.
    #[inline(always)]
    pub(crate) fn push_with_value_span(&mut self, name: &[u8], value: Span) {
        let known_name = KnownName::lookup(name);
        let name =
            if known_name.code().is_some() { Span::default() } else { self.append_to_buffer(name) };
        self.push_line(Line { known_name, name, value });
    }

    /// Inserts a field at the front. Has the same requirements as [`push`](Self::push).
    pub(crate) fn push_front(&mut self, name: &[u8], value: &[u8]) {
        self.push(name, value);
        self.move_last_to_front();
    }

    /// Moves the last field to the front.
    pub(crate) fn move_last_to_front(&mut self) {
        self.make_mut().lines.rotate_right(1);
    }

    /// Calls `change` with each field's name and value, and replaces the value if it returns
    /// `Some`.
    pub(crate) fn rewrite_values(&mut self, change: impl Fn(&[u8], &[u8]) -> Option<Vec<u8>>) {
        let FieldStorage { text, lines, .. } = self.make_mut();
        for line in lines {
            if let Some(new) = change(line.name(text), slice(text, line.value)) {
                line.value = Span::append(text, &new);
            }
        }
    }

    /// Changes lowercase names to their conventional spelling in HTTP/1, such as `Content-Type`.
    pub(crate) fn capitalize_names(&mut self) {
        let FieldStorage { text, lines, .. } = self.make_mut();
        for line in lines {
            if let Some(known) = line.known_name.capitalized() {
                line.known_name = known;
            } else if let Some(name) = text.get_mut(line.name.range()) {
                capitalize(name);
            }
        }
    }

    /// Appends a field whose name and value are already in the buffer.
    pub(crate) fn push_line(&mut self, line: Line) {
        self.bloom_filter |= line.bloom_bit();
        self.make_mut().lines.push(line);
    }

    /// Returns the number of fields.
    pub fn len(&self) -> usize {
        self.shared.lines.len()
    }

    /// Returns whether the list has no fields.
    pub fn is_empty(&self) -> bool {
        self.shared.lines.is_empty()
    }

    /// Returns the total length of all names and values, in bytes.
    pub fn size(&self) -> usize {
        self.iter().map(|(name, value)| name.len() + value.len()).sum()
    }

    /// Estimates the total length of the fields and the message's start line in constant time,
    /// unlike [`size`](Self::size), which visits every field.
    pub(crate) fn estimated_text_len(&self) -> usize {
        self.shared.text.len() + self.len() * TYPICAL_NAME_BYTES
    }

    /// Returns the RPC header block that the fields were decoded from, so that it can be forwarded
    /// without encoding it again. Returns `None` if there is no such block, or if a field was
    /// changed or moved.
    pub(crate) fn as_rpc_block(&self) -> Option<&[u8]> {
        let FieldStorage { lines, rpc_block_offset, .. } = &*self.shared;
        Some(self.bytes_at(Span { start: (*rpc_block_offset)?, end: lines.last()?.value.end }))
    }

    /// Iterates over all fields as pairs of name and value.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.lines().map(|(name, line)| (name, self.bytes_at(line.value)))
    }

    /// Iterates over the field names that are not known to be
    /// [end-to-end](KnownName::is_end_to_end).
    pub(crate) fn names_not_end_to_end(&self) -> impl Iterator<Item = &[u8]> {
        let lines = self.shared.lines.iter().filter(|line| !line.is_end_to_end());
        lines.map(|line| line.name(&self.shared.text))
    }

    /// Returns the value of the first field called `name`, which must be given in lowercase.
    #[inline(always)]
    pub fn get(&self, name: &str) -> Option<&[u8]> {
        self.all(name).next()
    }

    /// Returns the value of the field called `name`, or `None` if it is missing or repeated.
    #[inline(always)]
    pub(crate) fn single_value(&self, name: &str) -> Option<&[u8]> {
        let mut values = self.all(name);
        values.next().filter(|_| values.next().is_none())
    }

    /// Iterates over the values of all fields called `name`.
    #[inline(always)]
    pub fn all(&self, name: &str) -> impl Iterator<Item = &[u8]> {
        self.lines_named(name).map(|line| self.bytes_at(line.value))
    }

    /// Iterates over all fields, yielding each field's name and its location in the buffer.
    pub(crate) fn lines(&self) -> impl Iterator<Item = (&[u8], Line)> {
        self.shared.lines.iter().map(|line| (line.name(&self.shared.text), *line))
    }

    /// Returns the location in the buffer of the first field called `name`. The location remains
    /// valid after the field is removed.
    #[inline(always)]
    pub(crate) fn find_line(&self, name: &str) -> Option<Line> {
        self.lines_named(name).next().copied()
    }

    #[inline(always)]
    fn lines_named(&self, name: &str) -> impl Iterator<Item = &Line> {
        let name = name.as_bytes();
        let index = KnownName::lookup(name).index();
        let may_be = self.bloom_filter & bloom_bit(index, name.len()) != 0;
        let mut rest = may_be.then(|| self.shared.lines.iter());
        core::iter::from_fn(move || self.find(rest.as_mut()?, index, name))
    }

    /// Advances the iterator `lines` to the next field with the given name. Never inlined, so that
    /// all callers share one copy in the CPU's instruction cache.
    #[inline(never)]
    fn find<'a>(&self, lines: &mut Iter<'a, Line>, index: u8, name: &[u8]) -> Option<&'a Line> {
        let is = |line: &Line| index != 0 || same_name(self.bytes_at(line.name), name);
        lines.find(|line| line.known_name.index() == index && is(line))
    }

    /// Returns whether any field called `name` has `token` in its comma-separated list, ignoring
    /// case.
    #[inline(always)]
    pub fn has_token(&self, name: &str, token: &str) -> bool {
        self.all(name).any(|list| elements(list).any(|e| same_name(e, token.as_bytes())))
    }

    /// Keeps only the fields for which `keep(name, value)` returns `true`.
    pub fn retain(&mut self, mut keep: impl FnMut(&[u8], &[u8]) -> bool) {
        let FieldStorage { text, lines, .. } = self.make_mut();
        lines.retain(|line| keep(line.name(text), slice(text, line.value)));
    }

    /// Like [`retain`](Self::retain), but filters by name only. Fields that the static table marks
    /// as end-to-end are always kept, without calling `keep`.
    pub(crate) fn retain_by_name(&mut self, keep: impl Fn(&[u8]) -> bool) {
        let keep = |line: &Line, text: &[u8]| line.is_end_to_end() || keep(line.name(text));
        let FieldStorage { text, lines, .. } = &*self.shared;
        let Some(first) = lines.iter().position(|line| !keep(line, text)) else { return };
        if first + 1 == lines.len() {
            // Only the last field is removed, so the stored RPC encoding of the other fields
            // remains valid and can still be forwarded.
            Arc::make_mut(&mut self.shared).lines.pop();
        } else {
            let FieldStorage { text, lines, .. } = self.make_mut();
            let mut is_first = true;
            let goes = |line: &mut Line| core::mem::take(&mut is_first) || !keep(line, text);
            lines.extract_if(first.., goes).for_each(drop);
        }
    }

    /// Sets the value of the first field called `name` and removes all others with that name.
    /// Appends a field if there is none. Has the same requirements as [`push`](Self::push).
    pub fn set(&mut self, name: &[u8], value: &[u8]) {
        let mut found = false;
        let value = self.append_to_buffer(value);
        let FieldStorage { text, lines, .. } = self.make_mut();
        lines.retain_mut(|line| {
            if !line.name(text).eq_ignore_ascii_case(name) {
                return true;
            }
            line.value = value;
            !core::mem::replace(&mut found, true)
        });
        if !found {
            self.push_with_value_span(name, value);
        }
    }

    /// Appends bytes to the buffer without adding a field, and returns their location.
    pub(crate) fn append_to_buffer(&mut self, bytes: &[u8]) -> Span {
        Span::append(&mut self.make_mut().text, bytes)
    }

    #[inline(never)]
    fn make_mut(&mut self) -> &mut FieldStorage {
        let shared = Arc::make_mut(&mut self.shared);
        shared.rpc_block_offset = None;
        shared
    }

    /// Returns the bytes at `span` in the buffer.
    pub(crate) fn bytes_at(&self, span: Span) -> &[u8] {
        slice(&self.shared.text, span)
    }
}

/// Two field lists are equal if they contain the same fields in the same order.
impl PartialEq for Fields {
    fn eq(&self, other: &Self) -> bool {
        self.len() == other.len() && self.iter().eq(other.iter())
    }
}

impl Eq for Fields {}

impl core::fmt::Debug for Fields {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_map()
            .entries(self.iter().map(|(n, v)| (escape_for_debug(n), escape_for_debug(v))))
            .finish()
    }
}

/// Capitalizes each word of a name that is not in the static table.
fn capitalize(name: &mut [u8]) {
    const IRREGULAR: [&[u8]; 2] = [b"Content-MD5", b"SOAPAction"];
    if let Some(usual) = IRREGULAR.iter().find(|usual| same_name(usual, name)) {
        return name.copy_from_slice(usual);
    }
    let initials = name.split_mut(|byte| *byte == b'-').filter_map(|word| word.first_mut());
    initials.for_each(u8::make_ascii_uppercase);
}

/// Formats bytes for `Debug`, escaping quotes, backslashes and non-printable bytes.
fn escape_for_debug(bytes: &[u8]) -> Cow<'_, str> {
    let plain = |b: &u8| matches!(b, b' '..=b'~') && !matches!(b, b'"' | b'\'' | b'\\');
    match core::str::from_utf8(bytes) {
        Ok(text) if bytes.iter().all(plain) => Cow::Borrowed(text),
        Ok(_) | Err(_) => Cow::Owned(alloc::format!("{}", bytes.escape_ascii())),
    }
}

impl Line {
    /// Locates a field whose name and value are both subslices of `text`.
    #[inline]
    pub(crate) fn locate(text: &[u8], name: &[u8], value: &[u8]) -> Self {
        Self {
            known_name: KnownName::lookup(name),
            name: Span::locate(text, name),
            value: Span::locate(text, value),
        }
    }

    /// Creates the location of a field in an RPC header block. `name` is empty if the name was sent
    /// as a static table code.
    pub(crate) const fn new(known_name: KnownName, name: Span, value: Span) -> Self {
        Self { known_name, name, value }
    }

    /// Returns the static table code of the field's name, if it has one.
    pub(crate) fn static_table_code(&self) -> Option<u8> {
        self.known_name.code()
    }

    /// Returns whether the field is known to need no processing by a proxy. See
    /// [`KnownName::is_end_to_end`].
    pub(crate) fn is_end_to_end(&self) -> bool {
        self.known_name.is_end_to_end()
    }

    fn name<'a>(&self, text: &'a [u8]) -> &'a [u8] {
        self.known_name.spelling().unwrap_or_else(|| slice(text, self.name))
    }

    /// Returns the field's bit in the 64-bit Bloom filter of field names. The bit does not depend
    /// on the name's case.
    fn bloom_bit(&self) -> u64 {
        bloom_bit(self.known_name.index(), self.name.len())
    }
}

impl Span {
    /// Returns the location of `part` in `text`. `part` must be a subslice of `text`, or empty.
    pub(crate) fn locate(text: &[u8], part: &[u8]) -> Self {
        if part.is_empty() {
            return Self::default();
        }
        Self::locate_within(text, part)
    }

    /// Like [`locate`](Self::locate), but `part` must point into `text` even if it is empty.
    #[inline]
    pub(crate) fn locate_within(text: &[u8], part: &[u8]) -> Self {
        let start = part.as_ptr().addr() - text.as_ptr().addr();
        Self { start: offset(start), end: offset(start + part.len()) }
    }

    /// Appends `part` to `text` and returns its location.
    pub(crate) fn append(text: &mut Vec<u8>, part: &[u8]) -> Self {
        let start = offset(text.len());
        text.extend_from_slice(part);
        Self { start, end: offset(text.len()) }
    }

    fn len(self) -> usize {
        let range = self.range();
        range.end - range.start
    }

    fn range(self) -> core::ops::Range<usize> {
        let at = |at| usize::try_from(at).expect("usize has at least 32 bits");
        at(self.start)..at(self.end)
    }
}

fn slice(text: &[u8], span: Span) -> &[u8] {
    text.get(span.range()).expect("span is within the bounds of its buffer")
}

/// Returns whether two names are equal, ignoring ASCII case.
#[inline]
pub(crate) fn same_name(one: &[u8], other: &[u8]) -> bool {
    one.len() == other.len() && eq_ignore_case(one, other)
}

/// Compares equal-length names case-insensitively, eight bytes at a time. The standard library does
/// not do that for strings as short as typical field names.
#[inline(never)]
fn eq_ignore_case(one: &[u8], other: &[u8]) -> bool {
    let same = |(a, b): (&[u8; 8], &[u8; 8])| word_eq_ignore_case(*a, *b);
    if let Some(last) = one.last_chunk().zip(other.last_chunk()) {
        return same(last) && one.as_chunks().0.iter().zip(other.as_chunks().0).all(same);
    }
    let ends = |name: &[u8]| {
        let ends: [[u8; 4]; 2] = [*name.first_chunk()?, *name.last_chunk()?];
        ends.as_flattened().try_into().ok()
    };
    match ends(one).zip(ends(other)) {
        Some((a, b)) => word_eq_ignore_case(a, b),
        None => one.eq_ignore_ascii_case(other),
    }
}

/// Compares eight bytes, ignoring the case of ASCII letters (SWAR: SIMD within a register).
fn word_eq_ignore_case(one: [u8; 8], other: [u8; 8]) -> bool {
    let each = |byte| u64::from_ne_bytes([byte; 8]);
    let one = u64::from_ne_bytes(one);
    let other = u64::from_ne_bytes(other);
    let lower = one & each(0x7f) | each(0x20);
    // Sets the top bit of each byte that is at least `byte`. No carry crosses a byte boundary.
    let from = |byte: u8| lower + each(0x80 - byte);
    let letters = from(b'a') & !from(b'z' + 1) & !one & each(0x80);
    (one ^ other) & !(letters >> 2) == 0
}

/// Returns a field name's bit in the Bloom filter. A name in the static table uses its table index.
/// Any other name uses its length, which rarely equals the length of a name that is looked up.
#[inline]
fn bloom_bit(index: u8, len: usize) -> u64 {
    1 << (if index == 0 { len.wrapping_add(32) } else { usize::from(index) } % 64)
}

/// The assumed length of a typical field name in bytes, for estimating the size of a field list.
const TYPICAL_NAME_BYTES: usize = 12;

fn offset(at: usize) -> u32 {
    u32::try_from(at).expect("message head is smaller than 4 GiB")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn header_names_compare_case_insensitively() {
        for (len, at) in [(3, 1), (4, 0), (7, 6), (8, 0), (11, 10), (17, 8)] {
            for [one, other] in (0..=u16::MAX).map(u16::to_be_bytes) {
                let [mut a, mut b] = [*b"Transfer-Encoding", *b"tRANSFER-encoding"];
                a[at] = one;
                b[at] = other;
                assert_eq!(same_name(&a[..len], &b[..len]), one.eq_ignore_ascii_case(&other));
            }
        }
        assert!(!same_name(b"aaaaaaaa", b"aaaaaaaaa"));
    }

    #[test]
    fn changing_headers_does_not_affect_a_clone() {
        let mut fields = Fields::new();
        fields.push(b"A", b"1");
        let clone = fields.clone();
        fields.set(b"a", b"2");
        assert_eq!([clone.get("a"), fields.get("a")], [Some(&b"1"[..]), Some(b"2")]);
    }
}
