//! Decoding and encoding of HTTP/1 body framing (RFC 9112, sections 6 and 7).

use super::framing::BodyFraming;
use super::head::{self, HeadScanner, ParseError, Syntax};
use super::rules::{self, ConnectionOptions};
use crate::basics::limits::Limits;
use crate::basics::outbox::{COPY_MAX, Outbox, take_front};
use crate::basics::prelude::*;
use crate::protocols::head::Fields;
use bytes::{Buf as _, BytesMut};

/// An incremental decoder for a message body.
#[derive(Debug)]
pub(crate) enum Decoder {
    /// A fixed-length body, with the number of bytes remaining.
    Length(u64),
    /// A chunked body.
    Chunked(Box<ChunkedDecoder>),
    /// A body that ends when the peer sends FIN.
    UntilClose,
}

/// The state of the decoder for a chunked body.
#[derive(Debug)]
pub(crate) struct ChunkedDecoder {
    stage: Stage,
    /// The received part of an incomplete line or trailer section.
    partial: BytesMut,
    scanner: HeadScanner,
    /// The fields that the message's `Connection` header lists, to be removed from the trailers.
    connection_options: ConnectionOptions,
    syntax: Syntax,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// Reading a chunk-size line.
    Size,
    /// Reading chunk data, with the number of bytes remaining.
    Payload(u64),
    /// Reading the CRLF after the chunk data.
    PayloadEnd,
    /// Reading the trailer section after the last chunk.
    Trailers,
}

/// The result of one step of a [`Decoder`].
#[derive(Debug)]
pub(crate) enum Decoded {
    /// The decoder needs more input or more flow-control credit.
    Pending,
    /// A piece of the body.
    Data(BytesMut),
    /// The body ended without trailers.
    End,
    /// The body ended with trailers.
    Trailers(Fields),
    /// The body cannot be parsed.
    Invalid(ParseError),
}

impl Decoder {
    /// Creates a decoder for a body with the given framing. `fields` are the message's headers.
    pub(crate) fn new(body: BodyFraming, fields: &Fields, syntax: Syntax) -> Self {
        match body {
            BodyFraming::None => Self::Length(0),
            BodyFraming::Length(length) => Self::Length(length),
            BodyFraming::Chunked => Self::Chunked(Box::new(ChunkedDecoder::new(
                ConnectionOptions::from_headers(fields),
                syntax,
            ))),
            BodyFraming::UntilClose => Self::UntilClose,
        }
    }

    /// Decodes the next item from `input`. Consumes at most `credit` bytes of body data. Framing
    /// bytes, such as chunk-size lines, do not count toward that limit.
    pub(crate) fn next(&mut self, input: &mut BytesMut, credit: usize, limits: &Limits) -> Decoded {
        match self {
            Self::Length(0) => Decoded::End,
            Self::Length(left) => take_payload(input, left, credit),
            Self::Chunked(chunks) => chunks.next(input, credit, limits),
            Self::UntilClose => take_payload(input, &mut u64::MAX.clone(), credit),
        }
    }

    /// Returns whether a FIN is the normal end of this body.
    pub(crate) fn ends_at_close(&self) -> bool {
        matches!(self, Self::UntilClose)
    }
}

impl ChunkedDecoder {
    fn new(connection_options: ConnectionOptions, syntax: Syntax) -> Self {
        Self {
            stage: Stage::Size,
            partial: BytesMut::new(),
            scanner: HeadScanner::default(),
            connection_options,
            syntax,
        }
    }

    fn next(&mut self, input: &mut BytesMut, credit: usize, limits: &Limits) -> Decoded {
        loop {
            let step = match &mut self.stage {
                Stage::Payload(left) => {
                    let found = take_payload(input, left, credit);
                    if *left == 0 {
                        self.stage = Stage::PayloadEnd;
                    }
                    return found;
                }
                Stage::Size => self.read_size_line(input, limits),
                Stage::PayloadEnd => self.read_payload_end(input),
                Stage::Trailers => return self.read_trailers(input, limits),
            };
            match step {
                Ok(Some(stage)) => self.stage = stage,
                Ok(None) => return Decoded::Pending,
                Err(flaw) => return self.fail(input, flaw),
            }
        }
    }

    /// Reports a parse error, and moves the buffered start of the invalid line or trailer section
    /// back into `input`. This makes the unconsumed input independent of how the bytes were split
    /// across reads.
    fn fail(&mut self, input: &mut BytesMut, flaw: ParseError) -> Decoded {
        let mut rest = core::mem::take(&mut self.partial);
        if !rest.is_empty() {
            rest.extend_from_slice(input);
            *input = rest;
        }
        Decoded::Invalid(flaw)
    }

    fn read_size_line(
        &mut self,
        input: &mut BytesMut,
        limits: &Limits,
    ) -> Result<Option<Stage>, ParseError> {
        let bytes_max = limits.chunk_line_bytes.saturating_sub(self.partial.len());
        let within = input.get(..bytes_max).unwrap_or(input);
        let Some(end) = memchr::memchr(b'\n', within) else {
            if input.len() > bytes_max {
                return Err(ParseError::Malformed);
            }
            self.partial.extend_from_slice(input);
            input.clear();
            return Ok(None);
        };
        let line = within.get(..end).unwrap_or(&[]);
        let had = self.partial.len();
        let size = if had == 0 {
            parse_chunk_size(line, self.syntax)
        } else {
            self.partial.extend_from_slice(line);
            parse_chunk_size(&self.partial, self.syntax)
        };
        let Some(size) = size else {
            self.partial.truncate(had);
            return Err(ParseError::Malformed);
        };
        self.partial.clear();
        input.advance(end + 1);
        Ok(Some(if size == 0 { Stage::Trailers } else { Stage::Payload(size) }))
    }

    fn read_payload_end(&mut self, input: &mut BytesMut) -> Result<Option<Stage>, ParseError> {
        let expected: &[u8] = if self.partial.is_empty() { b"\r\n" } else { b"\n" };
        let count = expected.len().min(input.len());
        let come = input.get(..count);
        let due = expected.get(..count);
        if come != due {
            return Err(ParseError::Malformed);
        }
        self.partial.extend_from_slice(come.unwrap_or(&[]));
        input.advance(count);
        if count < expected.len() {
            return Ok(None);
        }
        self.partial.clear();
        Ok(Some(Stage::Size))
    }

    fn read_trailers(&mut self, input: &mut BytesMut, limits: &Limits) -> Decoded {
        if self.partial.is_empty() && input.starts_with(b"\r\n") {
            input.advance(2);
            return Decoded::End;
        }
        let capacity = limits.head_bytes.saturating_add(1).saturating_sub(self.partial.len());
        let had = self.partial.len();
        let more = input.get(..capacity).unwrap_or(input);
        self.partial.extend_from_slice(more);
        let more = more.len();
        let end =
            match self.scanner.find_section_end(&self.partial, limits.head_bytes, Syntax::Strict) {
                Ok(Some(end)) => end,
                Ok(None) => {
                    input.advance(more);
                    return Decoded::Pending;
                }
                Err(flaw) => {
                    self.partial.truncate(had);
                    return self.fail(input, flaw);
                }
            };
        input.advance(end - had);
        let mut section = core::mem::take(&mut self.partial);
        match head::parse_trailers(&mut section, end, limits) {
            Ok(mut fields) => {
                rules::strip_trailers(&mut fields);
                if fields.is_empty() {
                    return Decoded::End;
                }
                self.connection_options.strip(&mut fields);
                Decoded::Trailers(fields)
            }
            Err(flaw) => Decoded::Invalid(flaw),
        }
    }
}

/// Takes up to `credit` bytes of body data from `input`, and subtracts their number from the
/// remaining length `left`.
fn take_payload(input: &mut BytesMut, left: &mut u64, credit: usize) -> Decoded {
    let count = usize::try_from(*left).unwrap_or(usize::MAX).min(credit).min(input.len());
    if count == 0 {
        return Decoded::Pending;
    }
    *left -= u64::try_from(count).expect("`count` is at most `left`, which is a u64");
    Decoded::Data(take_front(input, count))
}

/// Parses the size from a chunk-size line whose LF was removed (RFC 9112, section 7.1). Chunk
/// extensions may contain any byte that is valid in a field value.
fn parse_chunk_size(line: &[u8], syntax: Syntax) -> Option<u64> {
    let mut line = line.strip_suffix(b"\r")?;
    if syntax == Syntax::Lenient {
        let zeros = line.iter().take_while(|byte| **byte == b'0').count();
        let last = line.iter().rposition(|byte| !b" \t".contains(byte))?;
        line = line.get(zeros.saturating_sub(1)..=last)?;
    }
    let digits = line.iter().take_while(|byte| byte.is_ascii_hexdigit()).count();
    let (digits, extensions) = line.split_at_checked(digits)?;
    if digits.is_empty() || digits.len() > SIZE_DIGITS_MAX {
        return None;
    }
    let blank = |byte: &u8| *byte == b' ' || *byte == b'\t';
    let at = extensions.iter().take_while(|byte| blank(byte)).count();
    let extended = extensions.get(at) == Some(&b';');
    let clear = |byte: &u8| *byte == b'\t' || (*byte >= b' ' && *byte != 0x7f);
    if !extensions.is_empty() && !extended || !extensions.iter().all(clear) {
        return None;
    }
    u64::from_str_radix(core::str::from_utf8(digits).ok()?, 16).ok()
}

/// Maximum number of digits in a chunk size, including leading zeros. Such a size cannot overflow
/// 64 bits.
const SIZE_DIGITS_MAX: usize = 15;

/// Adds framing to an outgoing body. The body appears complete to the peer only if it ends as
/// declared.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Encoder {
    /// The message has no body, so all data is discarded.
    NoBody,
    /// A fixed-length body. The last byte is withheld until the caller ends the body. Otherwise a
    /// body that turns out longer than declared would already appear complete to the peer.
    Length {
        /// The number of bytes remaining, excluding the withheld byte.
        remaining: u64,
        /// The last byte of the body, which is withheld until the caller ends the body.
        withheld_byte: Option<u8>,
    },
    /// A body with a declared length of zero. The last byte of the head is withheld until the
    /// caller ends the body, so that a message with unexpected body data does not appear complete.
    Empty,
    /// A chunked body.
    Chunked {
        /// The size of the most recent chunk. Small writes may be merged into that chunk while it
        /// is still queued.
        last_chunk_size: usize,
    },
    /// A body that ends with FIN.
    UntilClose,
}

/// The error for a body whose length differs from the declared length.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct LengthMismatch;

impl Encoder {
    /// Creates an encoder for a body with the given framing.
    pub(crate) fn new(body: BodyFraming) -> Self {
        match body {
            BodyFraming::None => Self::NoBody,
            BodyFraming::Length(remaining) => Self::Length { remaining, withheld_byte: None },
            BodyFraming::Chunked => Self::Chunked { last_chunk_size: 0 },
            BodyFraming::UntilClose => Self::UntilClose,
        }
    }

    /// Like [`new`](Self::new), but if the declared length is zero, withholds the last byte of the
    /// message head until the body ends.
    ///
    /// Call this directly after writing the head to `out`. Do not use it if the peer must receive
    /// the head before the body can end.
    pub(crate) fn after_head(body: BodyFraming, out: &mut Outbox) -> Self {
        let held = body == BodyFraming::Length(0) && out.rewrite_tail(1, BytesMut::truncate);
        if held { Self::Empty } else { Self::new(body) }
    }

    /// Encodes a piece of the body. If `end` is set, this is the last piece, and the caller must
    /// call [`end`](Self::end) next.
    pub(crate) fn encode_data(
        &mut self,
        out: &mut Outbox,
        mut bytes: BytesMut,
        end: bool,
    ) -> Result<(), LengthMismatch> {
        if bytes.is_empty() {
            return Ok(());
        }
        match self {
            Self::NoBody => {}
            Self::Empty => return Err(LengthMismatch),
            Self::UntilClose => out.push(bytes),
            Self::Chunked { last_chunk_size } if coalesce_chunk(out, *last_chunk_size, &bytes) => {
                *last_chunk_size += bytes.len();
            }
            Self::Chunked { last_chunk_size } => {
                *last_chunk_size = bytes.len();
                out.put(ChunkSizeLine::new(bytes.len()).bytes());
                out.push(bytes);
                out.put(b"\r\n");
            }
            Self::Length { remaining, withheld_byte } => {
                let count = u64::try_from(bytes.len()).map_err(|_| LengthMismatch)?;
                *remaining = remaining.checked_sub(count).ok_or(LengthMismatch)?;
                if *remaining == 0 && !end {
                    *withheld_byte = bytes.split_off(bytes.len() - 1).first().copied();
                }
                out.push(bytes);
            }
        }
        Ok(())
    }

    /// Ends the body, or fails if it is shorter than declared.
    pub(crate) fn end(&mut self, out: &mut Outbox) -> Result<(), LengthMismatch> {
        match self {
            Self::NoBody | Self::UntilClose => {}
            Self::Empty => out.put(b"\n"),
            Self::Chunked { .. } => out.put(b"0\r\n\r\n"),
            Self::Length { remaining: 0, withheld_byte } => {
                out.put(withheld_byte.take().as_slice());
            }
            Self::Length { .. } => return Err(LengthMismatch),
        }
        Ok(())
    }

    /// Ends the body with trailers. The trailers are dropped unless the body is chunked.
    pub(crate) fn encode_trailers(
        &mut self,
        out: &mut Outbox,
        fields: &Fields,
    ) -> Result<(), LengthMismatch> {
        if !matches!(self, Self::Chunked { .. }) {
            return self.end(out);
        }
        head::put_section(
            out,
            &[b"0\r\n"],
            fields,
            |name, _| rules::is_allowed_in_trailers(name),
            &[],
        );
        Ok(())
    }

    /// Returns the number of body bytes that the encoder is withholding.
    pub(crate) fn withheld_len(&self) -> usize {
        usize::from(matches!(self, Self::Length { withheld_byte: Some(_), .. }))
    }
}

/// Merges `bytes` into the previous chunk if both are small and none of that chunk has been sent.
/// `last` is the size of the previous chunk. Without merging, a body written byte by byte would
/// queue five bytes of framing per byte.
fn coalesce_chunk(out: &mut Outbox, last: usize, bytes: &[u8]) -> bool {
    let joined = last.saturating_add(bytes.len());
    if last == 0 || joined > COPY_MAX {
        return false;
    }
    let before = ChunkSizeLine::new(last);
    let after = ChunkSizeLine::new(joined);
    let before = before.bytes();
    let after = after.bytes();
    out.rewrite_tail(before.len() + last + 2, |tail, start| {
        tail.truncate(tail.len() - 2);
        if after.len() > before.len() {
            // The chunk size needs another hex digit, so move the chunk's data to make room. This
            // happens at most twice per chunk, because sizes up to `COPY_MAX` have at most three
            // digits.
            tail.extend_from_slice(after.get(before.len()..).unwrap_or_default());
            let chunk = tail.get_mut(start..).unwrap_or_default();
            chunk.copy_within(before.len()..before.len() + last, after.len());
        }
        if let Some(line) = tail.get_mut(start..start + after.len()) {
            line.copy_from_slice(after);
        }
        tail.extend_from_slice(bytes);
        tail.extend_from_slice(b"\r\n");
    })
}

/// A formatted chunk-size line, including its CRLF.
struct ChunkSizeLine {
    text: [u8; 18],
    start: usize,
}

impl ChunkSizeLine {
    fn new(size: usize) -> Self {
        let mut text = *b"0000000000000000\r\n";
        let mut start = 16;
        let mut left = size;
        while left > 0 && start > 0 {
            start -= 1;
            let digit = b"0123456789abcdef".get(left % 16);
            if let (Some(to), Some(digit)) = (text.get_mut(start), digit) {
                *to = *digit;
            }
            left /= 16;
        }
        Self { text, start }
    }

    fn bytes(&self) -> &[u8] {
        self.text.get(self.start..).unwrap_or(&self.text)
    }
}
