//! Heads as bytes: finding their end, parsing them, writing them (RFC 9112, sections 2 to 5).

use super::framing::Body;
use crate::head::{Fields, Line, RequestHead, ResponseHead, Span};
use crate::limits::Limits;
use crate::outbox::{COPY_MAX, Outbox};
use crate::reason::Reason;
use crate::short_bytes::ExtendShort as _;
use crate::varint::narrow;
use alloc::vec::Vec;
use bytes::{Buf as _, BytesMut};
use core::mem::MaybeUninit;
use data_encoding::HEXUPPER;
use http::{Method, StatusCode, Version};
use httparse::Header;

/// A search for the empty line that ends a section of lines. It remembers how far it has come,
/// so that no byte is looked at twice however the section arrives.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Search {
    /// Where the line under way begins.
    line: usize,
    /// How far its end has been looked for.
    seen: usize,
    /// Whether a line goes on with the next.
    folded: bool,
}

/// How closely a message has to keep to its grammar.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Syntax {
    /// A request, which others may read before and behind us.
    Strict,
    /// A response, which nobody reads behind us as it came. Lines of its head may end at LF alone
    /// (RFC 9112, section 2.2), and zeros and blanks may pad a chunk's size.
    Lenient,
}

impl Search {
    /// Looks on in `text`, of which the part seen before is unchanged, and says where the section
    /// ends, the empty line included.
    ///
    /// Which error is found depends only on the bytes, not on how they were cut.
    pub(crate) fn find(
        &mut self,
        text: &[u8],
        bytes_max: usize,
        syntax: Syntax,
    ) -> Result<Option<usize>, Flaw> {
        let within = text.get(..bytes_max).unwrap_or(text);
        while let Some(distance) = memchr::memchr(b'\n', within.get(self.seen..).unwrap_or(&[])) {
            let end = self.seen + distance;
            let line = within.get(self.line..end).unwrap_or(&[]);
            let bare = line.last() != Some(&b'\r');
            if bare && syntax == Syntax::Strict {
                return Err(Flaw::Malformed);
            }
            self.folded |= matches!(line, [b' ' | b'\t', ..]);
            self.line = end + 1;
            self.seen = self.line;
            if line.len() == usize::from(!bare) {
                return Ok(Some(self.line));
            }
        }
        self.seen = within.len();
        if text.len() > bytes_max { Err(Flaw::TooLarge) } else { Ok(None) }
    }

    /// Whether nothing was looked at yet. Most heads come whole, and the parser finds their end itself.
    pub(crate) fn is_new(self) -> bool {
        self.seen == 0
    }

    /// Whether a line that was found goes on with the next (RFC 9112, section 5.2).
    pub(crate) fn is_folded(self) -> bool {
        self.folded
    }

    /// Whether the end of the first line was not found yet.
    pub(crate) fn is_in_first_line(self) -> bool {
        self.line == 0
    }
}

/// Why a section of lines cannot be taken.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Flaw {
    /// It breaks the grammar.
    Malformed,
    /// It has too many bytes or fields.
    TooLarge,
}

impl Flaw {
    /// How a client hears of it.
    pub(crate) fn reason(self) -> Reason {
        match self {
            Self::Malformed => Reason::BadRequest,
            Self::TooLarge => Reason::HeadTooLarge,
        }
    }
}

impl From<httparse::Error> for Flaw {
    fn from(error: httparse::Error) -> Self {
        if error == httparse::Error::TooManyHeaders { Self::TooLarge } else { Self::Malformed }
    }
}

/// How far the head of a message has come.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Start {
    pub(crate) search: Search,
    /// Whether an empty line in front of it was dropped.
    skipped: bool,
    /// Whether any of it is there, as far as a server has looked.
    pub(crate) begun: bool,
}

impl Start {
    /// Drops one empty line in front of a start line (RFC 9112, section 2.2) and says whether
    /// anything of a head is there. A lone CR is nothing yet.
    pub(crate) fn skip_empty_line(&mut self, input: &mut BytesMut) -> bool {
        if !self.skipped && input.starts_with(b"\r\n") {
            input.advance(2);
            self.skipped = true;
        }
        match &input[..] {
            [] => false,
            [b'\r'] => self.skipped,
            [_, ..] => true,
        }
    }
}

/// Cuts a request head of at most `bytes_max` off `input` and parses it. One that is refused stays.
pub(crate) fn parse_request(
    input: &mut BytesMut,
    bytes_max: usize,
    limits: &Limits,
) -> Result<(RequestHead, Version), Flaw> {
    let text = head_within(input, bytes_max)?;
    let (len, method, target, version, lines) = with_headers(limits, |headers| {
        let mut request = httparse::Request::new(&mut []);
        let status = request.parse_with_uninit_headers(text, headers)?;
        let (httparse::Status::Complete(len), Some(method), Some(target), Some(minor)) =
            (status, request.method, request.path, request.version)
        else {
            return Err(Flaw::Malformed);
        };
        // The parser takes a CR only before an LF, but an LF without one too.
        let returns = memchr::memchr_iter(b'\r', text.get(..len).unwrap_or_default()).count();
        if returns != request.headers.len() + 2 {
            return Err(Flaw::Malformed);
        }
        // Some send what is not ASCII as it is. It is UTF-8, or was refused before.
        if !target.bytes().all(|b| b.is_ascii_graphic() || !b.is_ascii()) {
            return Err(Flaw::Malformed);
        }
        let method = Method::from_bytes(method.as_bytes()).map_err(|_| Flaw::Malformed)?;
        let target = Span::of(text, target.as_bytes());
        Ok((len, method, target, version(minor), lines_of(text, request.headers)))
    })?;
    let fields = Fields::from_text(cut(input, len), lines);
    let mut head = RequestHead::from_text(method, target, fields);
    if !head.target().is_ascii() {
        head.set_target(&escape(head.target()));
    }
    Ok((head, version))
}

/// A target in which everything beyond ASCII is escaped (RFC 3987, section 3.1).
pub(crate) fn escape(target: &[u8]) -> Vec<u8> {
    let mut escaped = Vec::with_capacity(target.len() * 2);
    for byte in target {
        if byte.is_ascii() {
            escaped.push(*byte);
        } else {
            escaped.push(b'%');
            escaped.extend_from_slice(HEXUPPER.encode(&[*byte]).as_bytes());
        }
    }
    escaped
}

/// Cuts a response head of at most `bytes_max` off `input` and parses it, as browsers read it: blanks
/// before a colon are dropped. If it is `folded` it has just so many, and such lines are one. One that
/// is refused stays.
pub(crate) fn parse_response(
    input: &mut BytesMut,
    bytes_max: usize,
    folded: bool,
    limits: &Limits,
) -> Result<(ResponseHead, Version), Flaw> {
    let text = head_within(input, bytes_max)?;
    if folded {
        let mut whole = unfold(text);
        let whole_len = whole.len();
        let parsed = parse_response(&mut whole, whole_len, false, limits)?;
        input.advance(bytes_max);
        return Ok(parsed);
    }
    let (len, status, phrase, version, lines) = with_headers(limits, |headers| {
        let mut response = httparse::Response::new(&mut []);
        let parsed = generous().parse_response_with_uninit_headers(&mut response, text, headers)?;
        let (httparse::Status::Complete(len), Some(code), Some(minor)) =
            (parsed, response.code, response.version)
        else {
            return Err(Flaw::Malformed);
        };
        let status = StatusCode::from_u16(code).map_err(|_| Flaw::Malformed)?;
        let phrase = Span::of(text, response.reason.unwrap_or_default().as_bytes());
        Ok((len, status, phrase, version(minor), lines_of(text, response.headers)))
    })?;
    let fields = Fields::from_text(cut(input, len), lines);
    Ok((ResponseHead::from_text(status, phrase, fields), version))
}

/// Where a head has to lie. The parser would pass over any number of empty lines in front of it.
fn head_within(input: &[u8], bytes_max: usize) -> Result<&[u8], Flaw> {
    match input.get(..bytes_max).unwrap_or(input) {
        [b'\r' | b'\n', ..] => Err(Flaw::Malformed),
        text => Ok(text),
    }
}

/// What is taken in a response beyond its grammar.
pub(super) fn generous() -> httparse::ParserConfig {
    let mut config = httparse::ParserConfig::default();
    config.allow_spaces_after_header_name_in_responses(true);
    config.allow_multiple_spaces_in_response_status_delimiters(true);
    config
}

/// The lines of a head, where each that goes on with the next is one line with it.
fn unfold(text: &[u8]) -> BytesMut {
    let mut whole = BytesMut::with_capacity(text.len());
    for (at, line) in text.split_inclusive(|b| *b == b'\n').enumerate() {
        let blanks = line.iter().take_while(|b| b" \t".contains(b)).count();
        // Behind the first line there is none to go on with.
        if at > 1 && blanks > 0 {
            // One line's end and no more: a CR before it is no part of any.
            let end = if whole.ends_with(b"\r\n") { 2 } else { 1 };
            whole.truncate(whole.len().saturating_sub(end));
            whole.extend_from_slice(b" ");
            whole.extend_from_slice(line.get(blanks..).unwrap_or_default());
        } else {
            whole.extend_from_slice(line);
        }
    }
    whole
}

/// Cuts a trailer section of `len` bytes off `input` and parses it.
pub(crate) fn parse_trailers(
    input: &mut BytesMut,
    len: usize,
    limits: &Limits,
) -> Result<Fields, Flaw> {
    let text = input.get(..len).ok_or(Flaw::Malformed)?;
    let mut headers = alloc::vec![httparse::EMPTY_HEADER; limits.head_fields];
    let lines = match httparse::parse_headers(text, &mut headers)? {
        httparse::Status::Complete((end, headers)) if end == len => lines_of(text, headers),
        httparse::Status::Complete(_) | httparse::Status::Partial => return Err(Flaw::Malformed),
    };
    Ok(Fields::from_text(cut(input, len), lines))
}

/// Writes a request head; `extra` are fields of this hop, put behind those that are end-to-end and
/// those that `keep` lets pass.
pub(crate) fn put_request(
    out: &mut Outbox,
    head: &RequestHead,
    keep: impl Fn(&[u8]) -> bool,
    extra: &[&[u8]],
) {
    let line: [&[u8]; 4] = [head.method.as_str().as_bytes(), b" ", head.target(), b" HTTP/1.1\r\n"];
    put_section(out, &line, &head.fields, |name, line| line.is_end_to_end() || keep(name), extra);
}

/// Writes a response head, as [`put_request`] does.
pub(crate) fn put_response(
    out: &mut Outbox,
    head: &ResponseHead,
    keep: impl Fn(&[u8]) -> bool,
    extra: &[&[u8]],
) {
    let line: [&[u8]; 5] =
        [b"HTTP/1.1 ", head.status.as_str().as_bytes(), b" ", head.phrase(), b"\r\n"];
    put_section(out, &line, &head.fields, |name, line| line.is_end_to_end() || keep(name), extra);
}

/// Writes the parts of the `first` line, the fields that `keep` lets pass, whole lines of `extra`,
/// and the empty line.
pub(crate) fn put_section(
    out: &mut Outbox,
    first: &[&[u8]],
    fields: &Fields,
    keep: impl Fn(&[u8], &Line) -> bool,
    extra: &[&[u8]],
) {
    out.write(size(fields), |text| {
        for part in first {
            text.extend_short(part);
        }
        for (name, line) in fields.lines().filter(|(name, line)| keep(name, line)) {
            text.extend_short(name);
            text.extend_from_slice(b": ");
            text.extend_short(fields.at(line.value));
            text.extend_from_slice(b"\r\n");
        }
        for line in extra.iter().filter(|line| !line.is_empty()) {
            text.extend_from_slice(line);
        }
        text.extend_from_slice(b"\r\n");
    });
}

/// Makes room for a head with these fields, and for what is copied behind it of this body.
pub(super) fn reserve(out: &mut Outbox, fields: &Fields, body: Body) {
    let copied = match body {
        Body::None => 0,
        Body::Length(length) => narrow(length).min(COPY_MAX),
        Body::Chunked | Body::UntilClose => COPY_MAX,
    };
    out.reserve(size(fields) + copied);
}

/// Bytes of a section with these fields, or a few more.
fn size(fields: &Fields) -> usize {
    fields.text_len() + b": \r\n".len() * fields.len() + EXTRA_BYTES
}

/// Lends room for as many fields as the limits allow: on the stack, if it is the usual number.
fn with_headers<'b, T>(
    limits: &Limits,
    parse: impl Fn(&mut [MaybeUninit<Header<'b>>]) -> Result<T, Flaw>,
) -> Result<T, Flaw> {
    let mut few = [const { MaybeUninit::uninit() }; STACK_FIELDS];
    let count = STACK_FIELDS.min(limits.head_fields);
    match parse(few.get_mut(..count).unwrap_or_default()) {
        Err(Flaw::TooLarge) if limits.head_fields > count => {}
        parsed => return parsed,
    }
    let mut many = Vec::new();
    many.resize_with(limits.head_fields, MaybeUninit::uninit);
    parse(&mut many)
}

fn lines_of(text: &[u8], headers: &[Header<'_>]) -> Vec<Line> {
    let mut lines = Vec::with_capacity(headers.len() + SPARE_FIELDS);
    lines.extend(headers.iter().map(|header| Line::of(text, header.name.as_bytes(), header.value)));
    lines
}

/// Takes a section out of the buffer, as a copy with room for a few more fields: no buffer of a
/// whole read lives as long as a request.
fn cut(input: &mut BytesMut, len: usize) -> Vec<u8> {
    let mut text = Vec::with_capacity(len + SPARE_BYTES);
    text.extend_from_slice(input.get(..len).unwrap_or(&[]));
    input.advance(len);
    text
}

fn version(minor: u8) -> Version {
    if minor == 0 { Version::HTTP_10 } else { Version::HTTP_11 }
}

/// What an intermediary will probably add to a head: `Via`, `X-Forwarded-For`, `-Proto` and
/// `-Host`, and a request's ID.
const SPARE_BYTES: usize = 192;
const SPARE_FIELDS: usize = 6;

/// What each hop writes itself: the version, a date, how a body is framed.
const EXTRA_BYTES: usize = 64;

/// More than most heads have.
const STACK_FIELDS: usize = 100;
