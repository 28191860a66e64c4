//! Header blocks: heads and trailer sections on the wire, each complete in itself.

use crate::head::{self, Fields, KnownName, Line, RequestHead, ResponseHead, Span};
use crate::reason::Reason;
use crate::short_bytes::ExtendShort as _;
use crate::varint::{self, Cursor};
use alloc::vec::Vec;
use http::{Method, StatusCode};

/// Stands for a name, or a method, that is not in its table.
const LITERAL: u8 = 0;

/// Room for the values of a few more fields.
const SPARE_BYTES: usize = 64;

/// The methods that have a code, which is their place counted from 1.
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

/// Appends the block of a request.
pub(super) fn put_request(out: &mut Vec<u8>, head: &RequestHead) {
    let place = METHODS.iter().position(|method| *method == head.method);
    if let Some(code) = place.and_then(|place| u8::try_from(place + 1).ok()) {
        out.push(code);
    } else {
        out.push(LITERAL);
        put_text(out, head.method.as_str().as_bytes());
    }
    put_text(out, head.target());
    put_fields(out, &head.fields);
}

/// Appends the block of a response.
pub(super) fn put_response(out: &mut Vec<u8>, head: &ResponseHead) {
    varint::put(out, u64::from(head.status.as_u16()));
    put_text(out, head.phrase());
    put_fields(out, &head.fields);
}

/// Appends the block of a trailer section.
pub(super) fn put_fields(out: &mut Vec<u8>, fields: &Fields) {
    for (name, line) in fields.lines() {
        if let Some(code) = line.code() {
            out.push(code);
        } else {
            out.push(LITERAL);
            put_text(out, name);
        }
        put_text(out, fields.at(line.value));
    }
}

/// The request of a block with at most `fields_max` fields.
pub(super) fn request(block: &[u8], fields_max: usize) -> Result<RequestHead, Reason> {
    let mut cursor = Cursor::new(block);
    let method = match cursor.byte()? {
        LITERAL => Method::from_bytes(cursor.text()?).map_err(|_| Reason::BadFrame)?,
        code => METHODS.get(usize::from(code) - 1).ok_or(Reason::BadFrame)?.clone(),
    };
    let target = valid(cursor.text()?, head::valid_target)?;
    let fields = fields_of(block, cursor, fields_max)?;
    Ok(RequestHead::from_text(method, Span::of(block, target), fields))
}

/// The response of a block with at most `fields_max` fields.
pub(super) fn response(block: &[u8], fields_max: usize) -> Result<ResponseHead, Reason> {
    let mut cursor = Cursor::new(block);
    let status = u16::try_from(cursor.number()?).map_err(|_| Reason::BadFrame)?;
    let status = StatusCode::from_u16(status).map_err(|_| Reason::BadFrame)?;
    let phrase = valid(cursor.text()?, head::valid_phrase)?;
    let fields = fields_of(block, cursor, fields_max)?;
    Ok(ResponseHead::from_text(status, Span::of(block, phrase), fields))
}

/// The trailer section of a block with at most `fields_max` fields.
pub(super) fn trailers(block: &[u8], fields_max: usize) -> Result<Fields, Reason> {
    fields_of(block, Cursor::new(block), fields_max)
}

fn put_text(out: &mut Vec<u8>, text: &[u8]) {
    varint::put(out, varint::wide(text.len()));
    out.extend_short(text);
}

/// The fields that make up the rest of a block, in a copy of it: it may lie in a large buffer.
fn fields_of(block: &[u8], mut cursor: Cursor<'_>, fields_max: usize) -> Result<Fields, Reason> {
    let mut text = Vec::with_capacity(block.len() + SPARE_BYTES);
    text.extend_from_slice(block);
    let mut lines = Vec::with_capacity(fields_max.min(16));
    while !cursor.is_empty() {
        if lines.len() == fields_max {
            return Err(Reason::BadFrame);
        }
        let code = cursor.byte()?;
        if code == LITERAL {
            let name = valid(cursor.text()?, head::valid_name)?;
            lines.push(Line::of(block, name, valid(cursor.text()?, head::valid_value)?));
        } else {
            let known = KnownName::from_code(code).ok_or(Reason::BadFrame)?;
            lines.push(Line::coded(
                known,
                Span::of(block, valid(cursor.text()?, head::valid_value)?),
            ));
        }
    }
    Ok(Fields::from_text(text, lines))
}

fn valid(text: &[u8], rule: impl FnOnce(&[u8]) -> bool) -> Result<&[u8], Reason> {
    if rule(text) { Ok(text) } else { Err(Reason::BadFrame) }
}
