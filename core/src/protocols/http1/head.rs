//! Parsing and serialization of HTTP/1 message heads (RFC 9112, sections 2 to 5).

use super::framing::BodyFraming;
use crate::basics::limits::Limits;
use crate::basics::outbox::{COPY_MAX, Outbox};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::varint::to_usize;
use crate::protocols::head::{Fields, Line, RequestHead, ResponseHead, Span};
use bytes::{Buf as _, BytesMut};
use core::mem::MaybeUninit;
use data_encoding::HEXUPPER;
use http::{Method, StatusCode, Version};
use httparse::Header;

/// An incremental search for the empty line that ends a head or trailer section. The search resumes
/// where it stopped, so each byte is scanned once, however the input is split.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct HeadScanner {
    /// The offset at which the current line starts.
    line_start: usize,
    /// The offset up to which the input has been scanned.
    scanned: usize,
    /// Whether the section uses obsolete line folding.
    folded: bool,
}

/// How strictly a message must follow the grammar.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Syntax {
    /// Strict parsing, for requests. Proxies before Pico and services after it parse the same
    /// request, and must not interpret it differently.
    Strict,
    /// Lenient parsing, for responses, which Pico never forwards in their original form. Lines in
    /// the head may end with a bare LF (RFC 9112, section 2.2), and chunk sizes may be padded with
    /// zeros and whitespace.
    Lenient,
}

impl HeadScanner {
    /// Continues the search and returns the length of the section, including the empty line, once
    /// it is complete. The part of `text` that was already scanned must be unchanged.
    ///
    /// The reported error depends only on the bytes, not on how they were split across reads.
    pub(crate) fn find_section_end(
        &mut self,
        text: &[u8],
        bytes_max: usize,
        syntax: Syntax,
    ) -> Result<Option<usize>, ParseError> {
        let within = text.get(..bytes_max).unwrap_or(text);
        while let Some(distance) = memchr::memchr(b'\n', within.get(self.scanned..).unwrap_or(&[]))
        {
            let end = self.scanned + distance;
            let line = within.get(self.line_start..end).unwrap_or(&[]);
            let bare = line.last() != Some(&b'\r');
            if bare && syntax == Syntax::Strict {
                return Err(ParseError::Malformed);
            }
            self.folded |= matches!(line, [b' ' | b'\t', ..]);
            self.line_start = end + 1;
            self.scanned = self.line_start;
            if line.len() == usize::from(!bare) {
                return Ok(Some(self.line_start));
            }
        }
        self.scanned = within.len();
        if text.len() > bytes_max { Err(ParseError::TooLarge) } else { Ok(None) }
    }

    /// Returns whether no input has been scanned yet. If so, callers try to parse the head directly
    /// and skip this search, because most heads arrive in one read.
    pub(crate) fn is_at_start(self) -> bool {
        self.scanned == 0
    }

    /// Returns whether the search has found obsolete line folding (RFC 9112, section 5.2).
    pub(crate) fn is_folded(self) -> bool {
        self.folded
    }

    /// Returns whether the search has yet to find the end of the first line.
    pub(crate) fn is_in_first_line(self) -> bool {
        self.line_start == 0
    }
}

/// The reason why a head, trailer section or chunk line was rejected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ParseError {
    /// The input violates the grammar.
    Malformed,
    /// The section has too many bytes or fields.
    TooLarge,
}

impl ParseError {
    /// Returns the error that is reported to the client.
    pub(crate) fn reason(self) -> Reason {
        match self {
            Self::Malformed => Reason::BadRequest,
            Self::TooLarge => Reason::HeadTooLarge,
        }
    }
}

impl From<httparse::Error> for ParseError {
    fn from(error: httparse::Error) -> Self {
        if error == httparse::Error::TooManyHeaders { Self::TooLarge } else { Self::Malformed }
    }
}

/// The parser's progress through a message head.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct HeadProgress {
    pub(crate) scanner: HeadScanner,
    /// Whether an empty line before the start line was skipped.
    has_skipped_empty_line: bool,
    /// Whether part of the head has arrived. Only the server sets this flag.
    pub(crate) has_started: bool,
}

impl HeadProgress {
    /// Skips one empty line before the start line (RFC 9112, section 2.2). Returns whether any byte
    /// of the head has arrived. A lone CR does not count, because it may be the start of the empty
    /// line.
    pub(crate) fn skip_empty_line(&mut self, input: &mut BytesMut) -> bool {
        if !self.has_skipped_empty_line && input.starts_with(b"\r\n") {
            input.advance(2);
            self.has_skipped_empty_line = true;
        }
        match &input[..] {
            [] => false,
            [b'\r'] => self.has_skipped_empty_line,
            [_, ..] => true,
        }
    }
}

/// Parses a request head of at most `bytes_max` bytes and removes it from `input`. On error,
/// `input` is unchanged.
pub(crate) fn parse_request(
    input: &mut BytesMut,
    bytes_max: usize,
    limits: &Limits,
) -> Result<(RequestHead, Version), ParseError> {
    let text = limit_head_input(input, bytes_max)?;
    let (len, method, target, version, lines) = with_header_slots(limits, |headers| {
        let mut request = httparse::Request::new(&mut []);
        let status = request.parse_with_uninit_headers(text, headers)?;
        let (httparse::Status::Complete(len), Some(method), Some(target), Some(minor)) =
            (status, request.method, request.path, request.version)
        else {
            return Err(ParseError::Malformed);
        };
        // `httparse` rejects a bare CR but accepts a bare LF, so count the CRs to detect one.
        let returns = memchr::memchr_iter(b'\r', text.get(..len).unwrap_or_default()).count();
        if returns != request.headers.len() + 2 {
            return Err(ParseError::Malformed);
        }
        // Some clients send non-ASCII targets unescaped. `httparse` has already rejected invalid
        // UTF-8.
        if !target.bytes().all(|b| b.is_ascii_graphic() || !b.is_ascii()) {
            return Err(ParseError::Malformed);
        }
        let method = Method::from_bytes(method.as_bytes()).map_err(|_| ParseError::Malformed)?;
        let target = Span::locate(text, target.as_bytes());
        Ok((len, method, target, version(minor), locate_fields(text, request.headers)))
    })?;
    let fields = Fields::from_text(split_off_head(input, len), lines);
    let mut head = RequestHead::from_text(method, target, fields);
    if !head.target().is_ascii() {
        head.set_target(&percent_encode_non_ascii(head.target()));
    }
    Ok((head, version))
}

/// Percent-encodes all non-ASCII bytes of a request target (RFC 3987, section 3.1).
pub(crate) fn percent_encode_non_ascii(target: &[u8]) -> Vec<u8> {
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

/// Parses a response head of at most `bytes_max` bytes and removes it from `input`. On error,
/// `input` is unchanged.
///
/// Like browsers, the parser ignores whitespace before a colon. If `folded` is set, the head must
/// be exactly `bytes_max` bytes long, and its folded lines are joined.
pub(crate) fn parse_response(
    input: &mut BytesMut,
    bytes_max: usize,
    folded: bool,
    limits: &Limits,
) -> Result<(ResponseHead, Version), ParseError> {
    let text = limit_head_input(input, bytes_max)?;
    if folded {
        let mut whole = unfold(text);
        let whole_len = whole.len();
        let parsed = parse_response(&mut whole, whole_len, false, limits)?;
        input.advance(bytes_max);
        return Ok(parsed);
    }
    let (len, status, phrase, version, lines) = with_header_slots(limits, |headers| {
        let mut response = httparse::Response::new(&mut []);
        let parsed =
            lenient_config().parse_response_with_uninit_headers(&mut response, text, headers)?;
        let (httparse::Status::Complete(len), Some(code), Some(minor)) =
            (parsed, response.code, response.version)
        else {
            return Err(ParseError::Malformed);
        };
        let status = StatusCode::from_u16(code).map_err(|_| ParseError::Malformed)?;
        let phrase = Span::locate(text, response.reason.unwrap_or_default().as_bytes());
        Ok((len, status, phrase, version(minor), locate_fields(text, response.headers)))
    })?;
    let fields = Fields::from_text(split_off_head(input, len), lines);
    Ok((ResponseHead::from_text(status, phrase, fields), version))
}

/// Returns the first `bytes_max` bytes of `input`, within which the head must end. Rejects a
/// leading empty line, because `httparse` would skip any number of them.
fn limit_head_input(input: &[u8], bytes_max: usize) -> Result<&[u8], ParseError> {
    match input.get(..bytes_max).unwrap_or(input) {
        [b'\r' | b'\n', ..] => Err(ParseError::Malformed),
        text => Ok(text),
    }
}

/// Returns the lenient parser configuration for responses.
pub(super) fn lenient_config() -> httparse::ParserConfig {
    let mut config = httparse::ParserConfig::default();
    config.allow_spaces_after_header_name_in_responses(true);
    config.allow_multiple_spaces_in_response_status_delimiters(true);
    config
}

/// Copies a head, replacing each obsolete line fold with one space.
fn unfold(text: &[u8]) -> BytesMut {
    let mut whole = BytesMut::with_capacity(text.len());
    for (at, line) in text.split_inclusive(|b| *b == b'\n').enumerate() {
        let blanks = line.iter().take_while(|b| b" \t".contains(b)).count();
        // The first header line cannot be a continuation of the status line.
        if at > 1 && blanks > 0 {
            // Remove exactly one line ending. A stray CR before it must remain, so that it is
            // rejected.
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

/// Removes a trailer section of `len` bytes from `input` and parses it.
pub(crate) fn parse_trailers(
    input: &mut BytesMut,
    len: usize,
    limits: &Limits,
) -> Result<Fields, ParseError> {
    let text = input.get(..len).ok_or(ParseError::Malformed)?;
    let mut headers = alloc::vec![httparse::EMPTY_HEADER; limits.head_fields];
    let lines = match httparse::parse_headers(text, &mut headers)? {
        httparse::Status::Complete((end, headers)) if end == len => locate_fields(text, headers),
        httparse::Status::Complete(_) | httparse::Status::Partial => {
            return Err(ParseError::Malformed);
        }
    };
    Ok(Fields::from_text(split_off_head(input, len), lines))
}

/// Writes a request head. Known end-to-end fields are always written, and other fields only if
/// `keep` accepts their name. `extra` holds preformatted header lines that this hop adds.
pub(crate) fn put_request(
    out: &mut Outbox,
    head: &RequestHead,
    keep: impl Fn(&[u8]) -> bool,
    extra: &[&[u8]],
) {
    let line: [&[u8]; 4] = [head.method.as_str().as_bytes(), b" ", head.target(), b" HTTP/1.1\r\n"];
    put_section(out, &line, &head.fields, |name, line| line.is_end_to_end() || keep(name), extra);
}

/// Writes a response head. The arguments are the same as for [`put_request`].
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

/// Writes a head or trailer section. It consists of the first line (given in parts), the fields
/// that `keep` accepts, the preformatted header lines in `extra`, and an empty line.
pub(crate) fn put_section(
    out: &mut Outbox,
    first: &[&[u8]],
    fields: &Fields,
    keep: impl Fn(&[u8], &Line) -> bool,
    extra: &[&[u8]],
) {
    out.write(estimate_encoded_size(fields), |text| {
        for part in first {
            text.extend_from_slice(part);
        }
        for (name, line) in fields.lines().filter(|(name, line)| keep(name, line)) {
            text.extend_from_slice(name);
            text.extend_from_slice(b": ");
            text.extend_from_slice(fields.bytes_at(line.value));
            text.extend_from_slice(b"\r\n");
        }
        for line in extra.iter().filter(|line| !line.is_empty()) {
            text.extend_from_slice(line);
        }
        text.extend_from_slice(b"\r\n");
    });
}

/// Reserves outbox space for a message head with the given fields, and for the start of the body,
/// which may be copied into the same buffer.
pub(super) fn reserve(out: &mut Outbox, fields: &Fields, body: BodyFraming) {
    let copied = match body {
        BodyFraming::None => 0,
        BodyFraming::Length(length) => to_usize(length).min(COPY_MAX),
        BodyFraming::Chunked | BodyFraming::UntilClose => COPY_MAX,
    };
    out.reserve(estimate_encoded_size(fields) + copied);
}

/// Returns a slight overestimate of the serialized size of a section with these fields.
fn estimate_encoded_size(fields: &Fields) -> usize {
    fields.estimated_text_len() + b": \r\n".len() * fields.len() + ENCODING_OVERHEAD_BYTES
}

/// Calls `parse` with space for as many headers as the limits allow. Tries a stack array first, and
/// allocates only if the head has more headers.
fn with_header_slots<'b, T>(
    limits: &Limits,
    parse: impl Fn(&mut [MaybeUninit<Header<'b>>]) -> Result<T, ParseError>,
) -> Result<T, ParseError> {
    let mut few = [const { MaybeUninit::uninit() }; STACK_FIELDS];
    let count = STACK_FIELDS.min(limits.head_fields);
    match parse(few.get_mut(..count).unwrap_or_default()) {
        Err(ParseError::TooLarge) if limits.head_fields > count => {}
        parsed => return parsed,
    }
    let mut many = Vec::new();
    many.resize_with(limits.head_fields, MaybeUninit::uninit);
    parse(&mut many)
}

fn locate_fields(text: &[u8], headers: &[Header<'_>]) -> Vec<Line> {
    let mut lines = Vec::with_capacity(headers.len() + SPARE_FIELDS);
    lines.extend(
        headers.iter().map(|header| Line::locate(text, header.name.as_bytes(), header.value)),
    );
    lines
}

/// Moves `len` bytes from `input` into a new buffer with spare capacity for a few more fields.
/// Copying avoids keeping the whole read buffer alive for the duration of the request.
fn split_off_head(input: &mut BytesMut, len: usize) -> Vec<u8> {
    let mut text = Vec::with_capacity(len + SPARE_BYTES);
    text.extend_from_slice(input.get(..len).unwrap_or(&[]));
    input.advance(len);
    text
}

fn version(minor: u8) -> Version {
    if minor == 0 { Version::HTTP_10 } else { Version::HTTP_11 }
}

/// Spare buffer capacity in bytes for the headers that a proxy is likely to add: `Via`,
/// `X-Forwarded-For`, `X-Forwarded-Proto`, `X-Forwarded-Host` and `X-Request-Id`.
const SPARE_BYTES: usize = 192;
/// The number of spare fields to preallocate for the headers that a proxy is likely to add.
const SPARE_FIELDS: usize = 6;

/// The estimated size in bytes of the text that serialization adds to a head: the HTTP version,
/// `Date` and the framing header.
const ENCODING_OVERHEAD_BYTES: usize = 64;

/// The number of headers that are parsed without a heap allocation. Most heads have fewer.
const STACK_FIELDS: usize = 100;
