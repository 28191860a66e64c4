//! The HTTP/1.1 syntax of requests and responses. The agent has already validated each request.

use super::download::Download;
use super::response::{Body, Request, Response};
use bytes::BytesMut;
use http::StatusCode;
use pico_core::head::Fields;
use std::fmt::{self, Write as _};
use std::io;

/// How a response is sent.
#[derive(Clone, Copy)]
pub(super) struct Framing {
    /// Whether the body is omitted, because the method is HEAD.
    is_head: bool,
    /// Whether the connection closes after the response.
    pub(super) is_last: bool,
}

/// The next bytes of a response, and what follows them.
pub(super) struct Chunk {
    pub(super) bytes: BytesMut,
    pub(super) rest: Option<Download>,
}

/// Parses a request head, or the start of one that is too large.
pub(super) fn parse(head: &[u8]) -> (Result<Request, StatusCode>, Framing) {
    let request = parse_request(head);
    // A body is never parsed, so the start of the next request would be unknown.
    let is_last = request.as_ref().ok().is_none_or(|request| has_body(&request.fields));
    (request, Framing { is_head: head.starts_with(b"HEAD "), is_last })
}

/// Returns the head of a response and the start of its body. Blocks while the disk is busy.
///
/// A text is returned whole, so that the agent holds it and charges it to the memory budget.
pub(super) fn encode(response: Response, framing: Framing) -> io::Result<Chunk> {
    let body_len = match &response.body {
        Body::None => None,
        Body::Text(text) => Some(text.len() as u64),
        Body::File(_, range) => Some(range.end - range.start),
        Body::Listing(listing, id) => return encode(Response::for_listing(listing, id), framing),
    };
    let mut bytes = BytesMut::with_capacity(INITIAL_CAPACITY);
    write_head(&mut bytes, &response, body_len, framing).map_err(io::Error::other)?;
    let mut rest = None;
    match response.body {
        _ if framing.is_head => {}
        Body::None | Body::Listing(..) => {}
        Body::Text(text) => bytes.extend_from_slice(text.as_bytes()),
        Body::File(file, range) => {
            let download = rest.insert(Download::new(file, range));
            download.read(&mut bytes, FIRST_READ_BYTES)?;
        }
    }
    Ok(Chunk { bytes, rest })
}

fn parse_request(head: &[u8]) -> Result<Request, StatusCode> {
    let mut headers = vec![httparse::EMPTY_HEADER; head.split(|byte| *byte == b'\n').count()];
    let mut parsed = httparse::Request::new(&mut headers);
    if parsed.parse(head).map_err(|_| StatusCode::BAD_REQUEST)?.is_partial() {
        return Err(StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE);
    }
    let mut fields = Fields::new();
    for header in parsed.headers {
        fields.push(header.name.as_bytes(), header.value);
    }
    let method = parsed.method.unwrap_or_default();
    let target = parsed.path.unwrap_or_default();
    Ok(Request { method: method.into(), target: target.into(), fields })
}

fn has_body(fields: &Fields) -> bool {
    fields.get("transfer-encoding").is_some()
        || fields.all("content-length").any(|length| length != b"0")
}

fn write_head(
    output: &mut BytesMut,
    response: &Response,
    body_len: Option<u64>,
    framing: Framing,
) -> fmt::Result {
    write!(output, "HTTP/1.1 {}\r\n{COMMON_HEADERS}", response.status)?;
    for (name, value) in &response.headers {
        write!(output, "{name}: {value}\r\n")?;
    }
    if let Some(len) = body_len {
        write!(output, "content-length: {len}\r\n")?;
    }
    output.write_str(if framing.is_last { "connection: close\r\n\r\n" } else { "\r\n" })
}

/// `no-cache` makes browsers revalidate, so that a changed file appears on the next visit.
const COMMON_HEADERS: &str = "cache-control: no-cache\r\nx-content-type-options: nosniff\r\n";
/// Enough for the head of a response with a file.
const INITIAL_CAPACITY: usize = 512;
/// How much of a file is read together with its lookup, before the call's flow-control credit is
/// known. Most files of a web page are smaller, and so need only one job.
const FIRST_READ_BYTES: usize = 32 << 10;
