//! Splits captured bodies into their parts: multipart sections, gRPC messages and WebSocket
//! messages. The input can end anywhere, so the last part can be incomplete.

use super::decompress::{DECOMPRESSED_MAX, decompress};
use flate2::{Decompress, FlushDecompress};
use std::ops::Range;

/// A section of a multipart body.
pub(super) struct MultipartSection<'a> {
    pub(super) name: Option<&'a [u8]>,
    pub(super) filename: Option<&'a [u8]>,
    pub(super) content_type: Option<&'a [u8]>,
    /// The position of the content in the body.
    pub(super) content_range: Range<usize>,
}

/// A gRPC or WebSocket message.
pub(super) struct Message {
    pub(super) kind: &'static str,
    pub(super) bytes: Vec<u8>,
    /// The position in the body at which the message ends.
    pub(super) end: usize,
    /// Whether parsing can start at `end`, which is not within a fragmented message.
    pub(super) is_boundary: bool,
    /// Whether later WebSocket messages can refer to `bytes`.
    pub(super) is_inflated: bool,
}

impl Message {
    const fn new(kind: &'static str, bytes: Vec<u8>, end: usize) -> Self {
        Self { kind, bytes, end, is_boundary: true, is_inflated: false }
    }
}

/// Iterates over the sections of a multipart body (RFC 2046, section 5.1.1).
pub(super) fn multipart_sections<'a>(
    body: &'a [u8],
    boundary: &[u8],
) -> impl Iterator<Item = MultipartSection<'a>> {
    let delimiter = [b"\r\n--", boundary].concat();
    let mut next = find_bytes(body, &delimiter[2..]).map(|at| at + delimiter.len() - 2);
    std::iter::from_fn(move || {
        let start = next.take().filter(|at| !body[*at..].starts_with(b"--"))?;
        let end = find_bytes(&body[start..], &delimiter).map(|len| start + len);
        next = end.map(|end| end + delimiter.len());
        let end = end.unwrap_or(body.len());
        let head_len = find_bytes(&body[start..end], b"\r\n\r\n").unwrap_or(end - start);
        let header = |wanted: &[u8]| {
            body[start..start + head_len].split(|byte| *byte == b'\n').find_map(|line| {
                let (name, value) = line.split_at_checked(wanted.len())?;
                name.eq_ignore_ascii_case(wanted).then(|| value.trim_ascii())
            })
        };
        let disposition = header(b"content-disposition:").unwrap_or_default();
        Some(MultipartSection {
            name: header_parameter(disposition, "name"),
            filename: header_parameter(disposition, "filename"),
            content_type: header(b"content-type:"),
            content_range: (start + head_len + 4).min(end)..end,
        })
    })
}

/// Returns a parameter of a header such as `Content-Type`, without its quotes.
pub(super) fn header_parameter<'a>(header: &'a [u8], wanted: &str) -> Option<&'a [u8]> {
    let mut quoted = false;
    let parameters = header.split(|byte| {
        quoted ^= *byte == b'"';
        *byte == b';' && !quoted
    });
    parameters.skip(1).find_map(|parameter| {
        let (name, value) = parameter.trim_ascii().split_at_checked(wanted.len())?;
        let value =
            value.strip_prefix(b"=").filter(|_| name.eq_ignore_ascii_case(wanted.as_bytes()))?;
        Some(value.strip_prefix(b"\"").and_then(|rest| rest.strip_suffix(b"\"")).unwrap_or(value))
    })
}

/// Iterates over length-prefixed gRPC messages. `encoding` is the value of `grpc-encoding`, or
/// `None` to leave the messages compressed.
pub(super) fn grpc_messages(
    mut body: &[u8],
    mut encoding: Option<&[u8]>,
) -> impl Iterator<Item = Message> {
    let body_len = body.len();
    let mut budget = decompression_budget(body);
    std::iter::from_fn(move || {
        let ([flags, len @ ..], rest) = body.split_first_chunk::<5>()?;
        let bytes;
        (bytes, body) = split_at_most(rest, u32::from_be_bytes(*len).into());
        let end = body_len - body.len();
        // gRPC-Web sends the trailers as a message.
        let kind = if flags & 0x80 == 0 { "message" } else { "trailers" };
        if flags & 1 == 0 {
            return Some(Message::new(kind, bytes.to_vec(), end));
        }
        let mut plain = Vec::new();
        let limit = budget.min(DECOMPRESSED_MAX);
        if encoding.is_some_and(|name| decompress(name, bytes, &mut plain, limit).is_ok()) {
            budget -= plain.len();
            return Some(Message::new(kind, plain, end));
        }
        // A decoder can fill a window of several MiB before it fails, so only one may fail.
        encoding = None;
        Some(Message::new("compressed", bytes.to_vec(), end))
    })
}

/// Iterates over the messages in one direction of a WebSocket (RFC 6455, section 5.2), and
/// decompresses those that use `permessage-deflate` (RFC 7692). `window` is the end of the
/// decompressed messages before `stream`.
pub(super) fn websocket_messages<'a>(
    mut stream: &'a [u8],
    window: &[u8],
) -> impl Iterator<Item = Message> + use<'a> {
    let stream_len = stream.len();
    let mut inflater = inflater_after(window);
    let mut budget = decompression_budget(stream);
    // The first byte of the first frame of a fragmented message, and its payload so far.
    let mut partial: Option<(u8, Vec<u8>)> = None;
    std::iter::from_fn(move || {
        let mut is_boundary = false;
        while !is_boundary && let Some((flags, payload)) = next_frame(&mut stream) {
            if flags & CONTROL_FRAME_BIT != 0 {
                let message = Message::new(opcode_name(flags), payload, stream_len - stream.len());
                return Some(Message { is_boundary: partial.is_none(), ..message });
            }
            partial.get_or_insert((flags, Vec::new())).1.extend(payload);
            is_boundary = flags & FIN_BIT != 0;
        }
        let (flags, bytes) = partial.take()?;
        let mut message = Message::new(opcode_name(flags), bytes, stream_len - stream.len());
        message.is_boundary = is_boundary;
        if flags & COMPRESSED_BIT != 0 {
            message.bytes.extend([0, 0, 0xff, 0xff]);
            if let Some(bytes) = inflate(&mut inflater, &message.bytes, &mut budget) {
                message.bytes = bytes;
                message.is_inflated = true;
            } else {
                message.kind = "compressed";
            }
        }
        Some(message)
    })
}

/// Returns how many bytes all messages of a body may decompress to. Similar JSON messages shrink
/// about tenfold, and the newest ones must still be readable.
fn decompression_budget(body: &[u8]) -> usize {
    DECOMPRESSED_MAX.max(body.len().saturating_mul(32))
}

/// Returns a decompressor that has already produced `window`.
fn inflater_after(window: &[u8]) -> Decompress {
    let mut inflater = Decompress::new(false);
    if let Ok(len @ 1..) = u16::try_from(window.len()) {
        let stored_block = [&[0][..], &len.to_le_bytes(), &(!len).to_le_bytes(), window].concat();
        let mut budget = window.len();
        inflate(&mut inflater, &stored_block, &mut budget);
    }
    inflater
}

/// Removes a frame from `stream`, and returns its first byte and its unmasked payload.
fn next_frame(stream: &mut &[u8]) -> Option<(u8, Vec<u8>)> {
    let (&[flags, second], rest) = stream.split_first_chunk()?;
    let (len, rest) = match second & 0x7f {
        126 => {
            rest.split_first_chunk().map(|(len, rest)| (u16::from_be_bytes(*len).into(), rest))?
        }
        127 => rest.split_first_chunk().map(|(len, rest)| (u64::from_be_bytes(*len), rest))?,
        len => (len.into(), rest),
    };
    let (key, rest) = if second & 0x80 == 0 { (&[0; 4], rest) } else { rest.split_first_chunk()? };
    let payload;
    (payload, *stream) = split_at_most(rest, len);
    Some((flags, payload.iter().zip(key.iter().cycle()).map(|(byte, key)| byte ^ key).collect()))
}

/// Decompresses a message, and subtracts the output from `budget`.
fn inflate(inflater: &mut Decompress, mut input: &[u8], budget: &mut usize) -> Option<Vec<u8>> {
    let mut output = Vec::new();
    loop {
        let mut piece = Vec::with_capacity(4096);
        let before = inflater.total_in();
        inflater.decompress_vec(input, &mut piece, FlushDecompress::Sync).ok()?;
        let consumed = inflater.total_in() - before;
        input = split_at_most(input, consumed).1;
        *budget = budget.checked_sub(piece.len())?;
        if output.len() > DECOMPRESSED_MAX {
            return None;
        } else if piece.is_empty() && consumed == 0 {
            return Some(output);
        }
        output.extend(piece);
    }
}

const fn opcode_name(flags: u8) -> &'static str {
    match flags & 0x0f {
        1 => "text",
        2 => "binary",
        8 => "close",
        9 => "ping",
        10 => "pong",
        _ => "invalid",
    }
}

fn split_at_most(bytes: &[u8], len: u64) -> (&[u8], &[u8]) {
    bytes.split_at(usize::try_from(len).unwrap_or(usize::MAX).min(bytes.len()))
}

/// Returns the position of the first occurrence of `part`, which must not be empty.
pub(super) fn find_bytes(bytes: &[u8], part: &[u8]) -> Option<usize> {
    bytes.windows(part.len()).position(|window| window == part)
}

const FIN_BIT: u8 = 0x80;
const COMPRESSED_BIT: u8 = 0x40;
const CONTROL_FRAME_BIT: u8 = 0x08;
