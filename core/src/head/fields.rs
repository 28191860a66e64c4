//! The fields of a head or a trailer section.

use super::elements;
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
    /// The [`name_bit`] of each. Most fields that are looked for are not there, and this tells so at
    /// once.
    filter: u64,
}

#[derive(Clone, Default)]
struct Shared {
    text: Vec<u8>,
    lines: Vec<Line>,
}

/// Where in the text one field's name and value lie.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Line {
    pub(crate) name: Span,
    pub(crate) value: Span,
}

/// A range of a text. Heads are far below 4 GiB; [`Fields`] asserts it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Span {
    start: u32,
    end: u32,
}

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
        let filter = lines.iter().fold(0, |all, line| all | name_bit(slice(&text, line.name)));
        Self { shared: Arc::new(Shared { text, lines }), filter }
    }

    /// Appends a field. The caller vouches that `name` is a token and `value` holds no line end
    /// or NUL; [`valid_name`](super::valid_name) and [`valid_value`](super::valid_value) tell.
    pub fn push(&mut self, name: &[u8], value: &[u8]) {
        self.filter |= name_bit(name);
        let Shared { text, lines } = self.own();
        lines.push(Line { name: Span::append(text, name), value: Span::append(text, value) });
    }

    /// Puts a field in front of all others. The caller vouches as for [`push`](Self::push).
    pub(crate) fn push_front(&mut self, name: &[u8], value: &[u8]) {
        self.push(name, value);
        self.own().lines.rotate_right(1);
    }

    /// Puts a field that lies in the text already in front of all others.
    pub(crate) fn add_front(&mut self, line: Line) {
        self.filter |= name_bit(self.at(line.name));
        self.own().lines.insert(0, line);
    }

    /// Puts what `change` makes of a name and its value in the value's place.
    pub(crate) fn rewrite(&mut self, change: impl Fn(&[u8], &[u8]) -> Option<Vec<u8>>) {
        let Shared { text, lines } = self.own();
        for line in lines {
            if let Some(new) = change(slice(text, line.name), slice(text, line.value)) {
                line.value = Span::append(text, &new);
            }
        }
    }

    /// Appends a field that lies in the text already.
    pub(crate) fn add(&mut self, line: Line) {
        self.filter |= name_bit(self.at(line.name));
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
        self.shared.lines.iter().map(|line| line.name.len() + line.value.len()).sum()
    }

    /// About as many, with those of the first line, and known without counting.
    pub(crate) fn text_len(&self) -> usize {
        self.shared.text.len()
    }

    /// Every field, as name and value.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.shared.lines.iter().map(|line| (self.at(line.name), self.at(line.value)))
    }

    /// The value of the first field called `name`, which is given in lower case.
    #[inline]
    pub fn get(&self, name: &str) -> Option<&[u8]> {
        self.all(name).next()
    }

    /// The values of all fields called `name`.
    #[inline]
    pub fn all(&self, name: &str) -> impl Iterator<Item = &[u8]> {
        self.lines_of(name).map(|line| self.at(line.value))
    }

    /// Every name, and where its field lies.
    pub(crate) fn lines(&self) -> impl Iterator<Item = (&[u8], Line)> {
        self.shared.lines.iter().map(|line| (self.at(line.name), *line))
    }

    /// Where the first field called `name` lies. Its text stays if it is removed.
    pub(crate) fn line(&self, name: &str) -> Option<Line> {
        self.lines_of(name).next().copied()
    }

    #[inline]
    fn lines_of(&self, name: &str) -> impl Iterator<Item = &Line> {
        let may_be = self.filter & name_bit(name.as_bytes()) != 0;
        let mut rest = may_be.then(|| self.shared.lines.iter());
        core::iter::from_fn(move || self.find(rest.as_mut()?, name.as_bytes()))
    }

    /// One copy of this for all who ask stays in the processor's cache.
    #[inline(never)]
    fn find<'a>(&self, lines: &mut Iter<'a, Line>, name: &[u8]) -> Option<&'a Line> {
        lines.find(|line| line.name.len() == name.len() && same_name(self.at(line.name), name))
    }

    /// Whether the comma-separated lists in the fields called `name` hold `token`, in any case.
    #[inline]
    pub fn has_token(&self, name: &str, token: &str) -> bool {
        self.all(name).any(|list| elements(list).any(|e| same_name(e, token.as_bytes())))
    }

    /// Keeps the fields for whose name and value `keep` is true.
    pub fn retain(&mut self, mut keep: impl FnMut(&[u8], &[u8]) -> bool) {
        let Shared { text, lines } = self.own();
        lines.retain(|line| keep(slice(text, line.name), slice(text, line.value)));
    }

    /// Puts `value` in the place of the first field called `name`, or behind all if there is none,
    /// and removes the others of that name. The caller vouches as for [`push`](Self::push).
    pub fn set(&mut self, name: &[u8], value: &[u8]) {
        let mut found = false;
        let value = self.append(value);
        let Shared { text, lines } = self.own();
        lines.retain_mut(|line| {
            if !slice(text, line.name).eq_ignore_ascii_case(name) {
                return true;
            }
            line.value = value;
            !core::mem::replace(&mut found, true)
        });
        if !found {
            let name = self.append(name);
            self.add(Line { name, value });
        }
    }

    /// Appends something to the text that is no field yet.
    pub(crate) fn append(&mut self, bytes: &[u8]) -> Span {
        Span::append(&mut self.own().text, bytes)
    }

    #[inline(never)]
    fn own(&mut self) -> &mut Shared {
        Arc::make_mut(&mut self.shared)
    }

    /// What lies there in the text.
    pub(crate) fn at(&self, span: Span) -> &[u8] {
        slice(&self.shared.text, span)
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

impl Span {
    /// Where `part`, a slice of `text`, lies in it.
    pub(crate) fn of(text: &[u8], part: &[u8]) -> Self {
        if part.is_empty() {
            return Self::default();
        }
        let start = offset(part.as_ptr().addr() - text.as_ptr().addr());
        Self { start, end: start + offset(part.len()) }
    }

    /// Puts `part` behind `text`, and says where that is.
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

/// One of 64 bits, the same for all spellings of a name.
#[inline]
fn name_bit(name: &[u8]) -> u64 {
    let last = usize::from(name.last().map_or(0, |last| last & 0x1f));
    1 << (name.len().wrapping_add(last * 7) % 64)
}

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
