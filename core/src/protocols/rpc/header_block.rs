//! Encoding of header blocks: request heads, response heads and trailers. Each block is
//! self-contained, with no compression state shared between blocks.

use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::varint::{self, Cursor, put_length_prefixed};
use crate::protocols::head::{self, Fields, KnownName, Line, RequestHead, ResponseHead, Span};
use http::{Method, StatusCode};

/// The code for a header name or method that is not in the static table and follows as a literal.
const LITERAL_CODE: u8 = 0;

/// Spare capacity in a decoded block's buffer, so that a few headers can be added without
/// reallocating.
const SPARE_BYTES: usize = 64;

/// The static table of methods. A method's code is its index plus one.
static METHODS: [Method; 9] = [
    Method::GET,
    Method::HEAD,
    Method::POST,
    Method::PUT,
    Method::DELETE,
    Method::CONNECT,
    Method::OPTIONS,
    Method::TRACE,
    Method::PATCH,
];

/// Appends the header block of a request.
pub(super) fn put_request(out: &mut Vec<u8>, head: &RequestHead) {
    let index = METHODS.iter().position(|method| *method == head.method);
    if let Some(code) = index.and_then(|index| u8::try_from(index + 1).ok()) {
        out.push(code);
    } else {
        out.push(LITERAL_CODE);
        put_length_prefixed(out, head.method.as_str().as_bytes());
    }
    put_length_prefixed(out, head.target());
    put_fields(out, &head.fields);
}

/// Appends the header block of a response.
pub(super) fn put_response(out: &mut Vec<u8>, head: &ResponseHead) {
    varint::put(out, u64::from(head.status.as_u16()));
    put_length_prefixed(out, head.phrase());
    put_fields(out, &head.fields);
}

/// Appends encoded header fields, which on their own form the header block of a trailer section.
pub(super) fn put_fields(out: &mut Vec<u8>, fields: &Fields) {
    if let Some(block) = fields.as_rpc_block() {
        return out.extend_from_slice(block);
    }
    for (name, line) in fields.lines() {
        if let Some(code) = line.static_table_code() {
            out.push(code);
        } else {
            out.push(LITERAL_CODE);
            put_length_prefixed(out, name);
        }
        put_length_prefixed(out, fields.bytes_at(line.value));
    }
}

/// Decodes a request's header block, which may have at most `fields_max` headers.
pub(super) fn decode_request(block: &[u8], fields_max: usize) -> Result<RequestHead, Reason> {
    let mut cursor = Cursor::new(block);
    let method = match cursor.read_u8()? {
        LITERAL_CODE => {
            Method::from_bytes(cursor.read_length_prefixed()?).map_err(|_| Reason::BadFrame)?
        }
        code => METHODS.get(usize::from(code) - 1).ok_or(Reason::BadFrame)?.clone(),
    };
    let target = validate(cursor.read_length_prefixed()?, head::valid_target)?;
    let fields = decode_fields(block, cursor, fields_max)?;
    Ok(RequestHead::from_text(method, Span::locate(block, target), fields))
}

/// Decodes a response's header block, which may have at most `fields_max` headers.
pub(super) fn decode_response(block: &[u8], fields_max: usize) -> Result<ResponseHead, Reason> {
    let mut cursor = Cursor::new(block);
    let status = u16::try_from(cursor.read_varint()?).map_err(|_| Reason::BadFrame)?;
    let status = StatusCode::from_u16(status).map_err(|_| Reason::BadFrame)?;
    let phrase = validate(cursor.read_length_prefixed()?, head::is_valid_phrase)?;
    let fields = decode_fields(block, cursor, fields_max)?;
    Ok(ResponseHead::from_text(status, Span::locate(block, phrase), fields))
}

/// Decodes a block of at most `fields_max` trailers.
pub(super) fn decode_trailers(block: &[u8], fields_max: usize) -> Result<Fields, Reason> {
    decode_fields(block, Cursor::new(block), fields_max)
}

/// Decodes the headers in the rest of a block. Copies the block, so that the result does not keep a
/// large read buffer alive.
fn decode_fields(
    block: &[u8],
    mut cursor: Cursor<'_>,
    fields_max: usize,
) -> Result<Fields, Reason> {
    let mut text = Vec::with_capacity(block.len() + SPARE_BYTES);
    text.extend_from_slice(block);
    let mut lines = Vec::with_capacity(fields_max.min(16));
    let mut start = Some(block.len() - cursor.len());
    while let Ok(code) = cursor.read_u8() {
        let (known, name) = if code == LITERAL_CODE {
            let name = cursor.read_length_prefixed()?;
            let known = KnownName::lookup(name);
            if known == KnownName::default() {
                validate(name, head::valid_name)?;
            } else if known.code().is_some() {
                // The peer spelled out a header name that is in the static table. Do not reuse the
                // received encoding when these headers are forwarded.
                start = None;
            }
            (known, Span::locate_within(block, name))
        } else {
            (KnownName::from_code(code).ok_or(Reason::BadFrame)?, Span::default())
        };
        let value = cursor.read_length_prefixed()?;
        if lines.len() == fields_max || !head::valid_value(value) {
            return Err(Reason::BadFrame);
        }
        lines.push(Line::new(known, name, Span::locate_within(block, value)));
    }
    Ok(Fields::from_rpc_block(text, lines, start))
}

fn validate(text: &[u8], rule: impl FnOnce(&[u8]) -> bool) -> Result<&[u8], Reason> {
    if rule(text) { Ok(text) } else { Err(Reason::BadFrame) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encoded(fields: &Fields) -> Vec<u8> {
        let mut block = Vec::new();
        put_fields(&mut block, fields);
        block
    }

    #[test]
    fn decoded_headers_encode_like_new_headers_after_any_edit() {
        let changes: [fn(&mut Fields); 9] = [
            |_| (),
            |fields| fields.push(b"Via", b"1.1 a"),
            |fields| fields.push_with_value_span(b"Via", Span::default()),
            |fields| fields.push_front(b"Via", b"1.1 b"),
            |fields| fields.set(b"host", b"b"),
            |fields| fields.rewrite_values(|_, _| Some(b"c".into())),
            |fields| fields.retain(|name, _| name != b"Host"),
            |fields| fields.retain_by_name(|name| name != b"x-pico-endpoint"),
            |fields| fields.retain_by_name(|name| name != b"X-Empty"),
        ];
        let all = [("Host", "a"), ("X-Empty", ""), ("x-pico-endpoint", "web")];
        for skipped in 0..=all.len() {
            for pair in changes.iter().flat_map(|one| changes.map(|other| [*one, other])) {
                let mut made = Fields::new();
                for (name, value) in &all[skipped..] {
                    made.push(name.as_bytes(), value.as_bytes());
                }
                let block = encoded(&made);
                let mut came = decode_trailers(&block, all.len()).unwrap();
                let kept = came.clone();
                for change in pair {
                    change(&mut made);
                    change(&mut came);
                    assert_eq!(encoded(&came), encoded(&made), "{made:?}");
                }
                assert_eq!(encoded(&kept), block);
            }
        }
    }

    #[test]
    fn a_request_that_a_node_relays_is_not_encoded_again() {
        let mut head = decode_request(b"\x01\x01/\x81\x01a\x18\x03web", 2).unwrap();
        head.fields.retain_by_name(|name| name != b"x-pico-endpoint");
        assert_eq!(head.fields.as_rpc_block(), Some(&b"\x81\x01a"[..]));
    }

    #[test]
    fn literal_known_header_name_is_re_encoded_as_its_code() {
        assert_eq!(encoded(&decode_trailers(b"\0\x04Host\x01a", 1).unwrap()), b"\x81\x01a");
    }
}
