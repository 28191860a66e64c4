//! The fields of a head or a trailer section.

use super::{KnownName, elements};
use crate::prefetch::{self, Prefetch};
use crate::short_bytes::ExtendShort as _;
use alloc::borrow::Cow;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::slice::Iter;

/// The fields of one head or trailer section, in the order in which they came.
///
/// They are cheap to move, and clones share them until one is changed: a request passes many queues,
/// and is kept for a second try that seldom comes.
#[derive(Clone, Default)]
pub struct Fields {
    shared: Arc<Shared>,
    /// The [`Line::bit`] of each. Most fields that are looked for are not there, and this tells so at
    /// once.
    filter: u64,
}

#[derive(Clone, Default)]
struct Shared {
    text: Vec<u8>,
    lines: Vec<Line>,
    /// From where on the text has the lines as a header block does, while they are as they came in one.
    block: Option<u32>,
}

/// Where in the text one field's name and value lie.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Line {
    known: KnownName,
    /// Nowhere, if the table has the name.
    name: Span,
    pub(crate) value: Span,
}

/// A range of a text. Heads are far below 4 GiB; [`Fields`] asserts it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Span {
    start: u32,
    end: u32,
}

#[expect(clippy::inline_always, reason = "so the compiler looks up the names in the code")]
impl Fields {
    /// No fields.
    pub fn new() -> Self {
        Self::default()
    }

    /// No fields, with room for `count` fields of `bytes` bytes in all.
    pub fn with_capacity(count: usize, bytes: usize) -> Self {
        Self::from_text(Vec::with_capacity(bytes), Vec::with_capacity(count))
    }

    /// The fields that lie at `lines` of `text`.
    pub(crate) fn from_text(text: Vec<u8>, lines: Vec<Line>) -> Self {
        Self::from_block(text, lines, None)
    }

    /// The same of a text that is a header block, in which they stand from `start` on.
    #[inline]
    pub(crate) fn from_block(text: Vec<u8>, lines: Vec<Line>, start: Option<usize>) -> Self {
        let filter = lines.iter().fold(0, |all, line| all | line.bit());
        Self { shared: Arc::new(Shared { text, lines, block: start.map(offset) }), filter }
    }

    /// Appends a field. The caller vouches that `name` is a token and `value` holds no line end
    /// or NUL; [`valid_name`](super::valid_name) and [`valid_value`](super::valid_value) tell.
    #[inline(always)]
    pub fn push(&mut self, name: &[u8], value: &[u8]) {
        self.push_parts(name, &[value]);
    }

    /// The same, of a value that is put together.
    #[inline(always)]
    pub(crate) fn push_parts(&mut self, name: &[u8], value: &[&[u8]]) {
        self.push_known(KnownName::of(name), name, value);
    }

    fn push_known(&mut self, known: KnownName, name: &[u8], value: &[&[u8]]) {
        let Shared { text, lines, block } = Arc::make_mut(&mut self.shared);
        *block = None;
        let name = if known.code().is_some() { Span::default() } else { Span::append(text, name) };
        let start = offset(text.len());
        for part in value {
            text.extend_short(part);
        }
        let line = Line { known, name, value: Span { start, end: offset(text.len()) } };
        self.filter |= line.bit();
        lines.push(line);
    }

    /// Appends a field whose value lies in the text already.
    #[inline(always)]
    pub(crate) fn push_at(&mut self, name: &[u8], value: Span) {
        let known = KnownName::of(name);
        let name = if known.code().is_some() { Span::default() } else { self.append(name) };
        self.add(Line { known, name, value });
    }

    /// Puts a field in front of all others. The caller vouches as for [`push`](Self::push).
    pub(crate) fn push_front(&mut self, name: &[u8], value: &[u8]) {
        self.push(name, value);
        self.last_to_front();
    }

    /// Puts the last field in front of all others.
    pub(crate) fn last_to_front(&mut self) {
        self.own().lines.rotate_right(1);
    }

    /// Puts what `change` makes of a name and its value in the value's place.
    pub(crate) fn rewrite(&mut self, change: impl Fn(&[u8], &[u8]) -> Option<Vec<u8>>) {
        let Shared { text, lines, .. } = self.own();
        for line in lines {
            if let Some(new) = change(line.name(text), slice(text, line.value)) {
                line.value = Span::append(text, &new);
            }
        }
    }

    /// Appends a field that lies in the text already.
    pub(crate) fn add(&mut self, line: Line) {
        self.filter |= line.bit();
        self.own().lines.push(line);
    }

    /// How many fields there are.
    pub fn len(&self) -> usize {
        self.shared.lines.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.shared.lines.is_empty()
    }

    /// Bytes of all names and values.
    pub fn size(&self) -> usize {
        self.iter().map(|(name, value)| name.len() + value.len()).sum()
    }

    /// About as many, with those of the first line, and known without counting.
    pub(crate) fn text_len(&self) -> usize {
        self.shared.text.len() + self.len() * NAME_BYTES
    }

    /// What they are in a header block, if they came in one and none has changed or moved.
    pub(crate) fn as_block(&self) -> Option<&[u8]> {
        let Shared { lines, block, .. } = &*self.shared;
        Some(self.at(Span { start: (*block)?, end: lines.last()?.value.end }))
    }

    /// Every field, as name and value.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.lines().map(|(name, line)| (name, self.at(line.value)))
    }

    /// The names that are not known to be [end-to-end](KnownName::is_end_to_end).
    pub(crate) fn names_of_hop(&self) -> impl Iterator<Item = &[u8]> {
        let lines = self.shared.lines.iter().filter(|line| !line.is_end_to_end());
        lines.map(|line| line.name(&self.shared.text))
    }

    /// The value of the first field called `name`, which is given in lower case.
    #[inline(always)]
    pub fn get(&self, name: &str) -> Option<&[u8]> {
        self.all(name).next()
    }

    /// The values of all fields called `name`.
    #[inline(always)]
    pub fn all(&self, name: &str) -> impl Iterator<Item = &[u8]> {
        self.lines_of(name).map(|line| self.at(line.value))
    }

    /// Every name, and where its field lies.
    pub(crate) fn lines(&self) -> impl Iterator<Item = (&[u8], Line)> {
        self.shared.lines.iter().map(|line| (line.name(&self.shared.text), *line))
    }

    /// Where the first field called `name` lies. Its text stays if it is removed.
    #[inline(always)]
    pub(crate) fn line(&self, name: &str) -> Option<Line> {
        self.lines_of(name).next().copied()
    }

    #[inline(always)]
    fn lines_of(&self, name: &str) -> impl Iterator<Item = &Line> {
        let (name, index) = (name.as_bytes(), KnownName::of(name.as_bytes()).index());
        let may_be = self.filter & bit(index, name.len()) != 0;
        let mut rest = may_be.then(|| self.shared.lines.iter());
        core::iter::from_fn(move || self.find(rest.as_mut()?, index, name))
    }

    /// One copy of this for all who ask stays in the processor's cache.
    #[inline(never)]
    fn find<'a>(&self, lines: &mut Iter<'a, Line>, index: u8, name: &[u8]) -> Option<&'a Line> {
        let is = |line: &Line| index != 0 || same_name(self.at(line.name), name);
        lines.find(|line| line.known.index() == index && is(line))
    }

    /// Whether the comma-separated lists in the fields called `name` hold `token`, in any case.
    #[inline(always)]
    pub fn has_token(&self, name: &str, token: &str) -> bool {
        self.all(name).any(|list| elements(list).any(|e| same_name(e, token.as_bytes())))
    }

    /// Keeps the fields for whose name and value `keep` is true.
    pub fn retain(&mut self, mut keep: impl FnMut(&[u8], &[u8]) -> bool) {
        let Shared { text, lines, .. } = self.own();
        lines.retain(|line| keep(line.name(text), slice(text, line.value)));
    }

    /// The same by names alone, of which those stay unasked that are known to be end-to-end.
    pub(crate) fn retain_of_hop(&mut self, keep: impl Fn(&[u8]) -> bool) {
        let keep = |line: &Line, text: &[u8]| line.is_end_to_end() || keep(line.name(text));
        let Shared { text, lines, .. } = &*self.shared;
        let Some(first) = lines.iter().position(|line| !keep(line, text)) else { return };
        if first + 1 == lines.len() {
            // The others stay where they are in a block.
            Arc::make_mut(&mut self.shared).lines.pop();
        } else {
            let Shared { text, lines, .. } = self.own();
            let mut is_first = true;
            let goes = |line: &mut Line| core::mem::take(&mut is_first) || !keep(line, text);
            lines.extract_if(first.., goes).for_each(drop);
        }
    }

    /// Puts `value` in the place of the first field called `name`, or behind all if there is none,
    /// and removes the others of that name. The caller vouches as for [`push`](Self::push).
    pub fn set(&mut self, name: &[u8], value: &[u8]) {
        let mut found = false;
        let value = self.append(value);
        let Shared { text, lines, .. } = self.own();
        lines.retain_mut(|line| {
            if !line.name(text).eq_ignore_ascii_case(name) {
                return true;
            }
            line.value = value;
            !core::mem::replace(&mut found, true)
        });
        if !found {
            self.push_at(name, value);
        }
    }

    /// Appends something to the text that is no field yet.
    pub(crate) fn append(&mut self, bytes: &[u8]) -> Span {
        Span::append(&mut self.own().text, bytes)
    }

    #[inline(never)]
    fn own(&mut self) -> &mut Shared {
        let shared = Arc::make_mut(&mut self.shared);
        shared.block = None;
        shared
    }

    /// What lies there in the text.
    pub(crate) fn at(&self, span: Span) -> &[u8] {
        slice(&self.shared.text, span)
    }
}

impl Prefetch for Fields {
    #[inline]
    fn prefetch(&self, depth: usize) {
        if depth == 0 {
            prefetch::value(&*self.shared);
        }
    }
}

/// Two sections are equal if they hold the same fields in the same order.
impl PartialEq for Fields {
    fn eq(&self, other: &Self) -> bool {
        self.len() == other.len() && self.iter().eq(other.iter())
    }
}

impl Eq for Fields {}

impl core::fmt::Debug for Fields {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_map().entries(self.iter().map(|(n, v)| (shown(n), shown(v)))).finish()
    }
}

/// Text as it is, and anything else escaped.
fn shown(bytes: &[u8]) -> Cow<'_, str> {
    let plain = |b: &u8| matches!(b, b' '..=b'~') && !matches!(b, b'"' | b'\'' | b'\\');
    match core::str::from_utf8(bytes) {
        Ok(text) if bytes.iter().all(plain) => Cow::Borrowed(text),
        Ok(_) | Err(_) => Cow::Owned(alloc::format!("{}", bytes.escape_ascii())),
    }
}

impl Line {
    /// A field of which both parts are slices of `text`.
    #[inline]
    pub(crate) fn of(text: &[u8], name: &[u8], value: &[u8]) -> Self {
        Self {
            known: KnownName::of(name),
            name: Span::of(text, name),
            value: Span::of(text, value),
        }
    }

    /// One of a header block, where a name that has come as its code lies nowhere.
    pub(crate) const fn new(known: KnownName, name: Span, value: Span) -> Self {
        Self { known, name, value }
    }

    /// What header blocks call its name, if they have a word for it.
    pub(crate) fn code(&self) -> Option<u8> {
        self.known.code()
    }

    /// See [`KnownName::is_end_to_end`].
    pub(crate) fn is_end_to_end(&self) -> bool {
        self.known.is_end_to_end()
    }

    fn name<'a>(&self, text: &'a [u8]) -> &'a [u8] {
        self.known.spelling().unwrap_or_else(|| slice(text, self.name))
    }

    /// One of 64 bits, the same for all spellings of its name.
    fn bit(&self) -> u64 {
        bit(self.known.index(), self.name.len())
    }
}

impl Span {
    /// Where `part`, a slice of `text`, lies in it.
    pub(crate) fn of(text: &[u8], part: &[u8]) -> Self {
        if part.is_empty() {
            return Self::default();
        }
        Self::within(text, part)
    }

    /// The same of a part that lies there even if it is empty.
    #[inline]
    pub(crate) fn within(text: &[u8], part: &[u8]) -> Self {
        let start = part.as_ptr().addr() - text.as_ptr().addr();
        Self { start: offset(start), end: offset(start + part.len()) }
    }

    /// Puts `part` behind `text`, and says where that is.
    pub(crate) fn append(text: &mut Vec<u8>, part: &[u8]) -> Self {
        let start = offset(text.len());
        text.extend_short(part);
        Self { start, end: offset(text.len()) }
    }

    fn len(self) -> usize {
        let range = self.range();
        range.end - range.start
    }

    fn range(self) -> core::ops::Range<usize> {
        let at = |at| usize::try_from(at).expect("a pointer is at least 32 bits wide");
        at(self.start)..at(self.end)
    }
}

fn slice(text: &[u8], span: Span) -> &[u8] {
    text.get(span.range()).expect("a span lies within the text that it was cut from")
}

/// Whether two names differ by case at most.
#[inline]
pub(crate) fn same_name(one: &[u8], other: &[u8]) -> bool {
    one.len() == other.len() && same_letters(one, other)
}

/// Compares eight bytes at once, which the standard library does not for names as short as most.
#[inline(never)]
fn same_letters(one: &[u8], other: &[u8]) -> bool {
    let same = |(a, b): (&[u8; 8], &[u8; 8])| same_word(*a, *b);
    if let Some(last) = one.last_chunk().zip(other.last_chunk()) {
        return same(last) && one.as_chunks().0.iter().zip(other.as_chunks().0).all(same);
    }
    let ends = |name: &[u8]| {
        let ends: [[u8; 4]; 2] = [*name.first_chunk()?, *name.last_chunk()?];
        ends.as_flattened().try_into().ok()
    };
    match ends(one).zip(ends(other)) {
        Some((a, b)) => same_word(a, b),
        None => one.eq_ignore_ascii_case(other),
    }
}

/// Whether two words differ in nothing but the bit that says the case of a letter.
fn same_word(one: [u8; 8], other: [u8; 8]) -> bool {
    let each = |byte| u64::from_ne_bytes([byte; 8]);
    let (one, other) = (u64::from_ne_bytes(one), u64::from_ne_bytes(other));
    let lower = one & each(0x7f) | each(0x20);
    // The highest bit of each byte says whether it is so high, and nothing is carried into the next.
    let from = |byte: u8| lower + each(0x80 - byte);
    let letters = from(b'a') & !from(b'z' + 1) & !one & each(0x80);
    (one ^ other) & !(letters >> 2) == 0
}

/// The bit of a name with this index in the table. Most of those that are not there share their length
/// with none that is looked for.
#[inline]
fn bit(index: u8, len: usize) -> u64 {
    1 << (if index == 0 { len.wrapping_add(32) } else { usize::from(index) } % 64)
}

/// Bytes of a usual name.
const NAME_BYTES: usize = 12;

fn offset(at: usize) -> u32 {
    u32::try_from(at).expect("a head is shorter than 4 GiB")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_the_same_if_they_differ_by_case_alone() {
        for (len, at) in [(3, 1), (4, 0), (7, 6), (8, 0), (11, 10), (17, 8)] {
            for [one, other] in (0..=u16::MAX).map(u16::to_be_bytes) {
                let [mut a, mut b] = [*b"Transfer-Encoding", *b"tRANSFER-encoding"];
                (a[at], b[at]) = (one, other);
                assert_eq!(same_name(&a[..len], &b[..len]), one.eq_ignore_ascii_case(&other));
            }
        }
        assert!(!same_name(b"aaaaaaaa", b"aaaaaaaaa"));
    }

    #[test]
    fn a_clone_stays_as_it_was() {
        let mut fields = Fields::new();
        fields.push(b"A", b"1");
        let clone = fields.clone();
        fields.set(b"a", b"2");
        assert_eq!([clone.get("a"), fields.get("a")], [Some(&b"1"[..]), Some(b"2")]);
    }
}
