//! HTTP/1.1 on one connection from the agent, which has already validated each request.

use super::Site;
use super::response::{Body, Request, Response};
use crate::driver::in_process::Stream;
use http::StatusCode;
use pico_core::head::Fields;
use std::io::{
    self, BufRead, BufReader, BufWriter, ErrorKind, Read as _, Seek as _, SeekFrom, Write,
};

/// Answers requests from a folder until the agent closes the connection.
pub(super) fn serve(site: &Site, stream: &Stream) -> io::Result<()> {
    let mut reader = BufReader::new(stream);
    while !reader.fill_buf()?.is_empty() {
        let head = read_head(&mut reader)?;
        let (response, is_last) = match parse(&head) {
            Ok(request) => (Response::for_request(&request, site), has_body(&request.fields)),
            Err(status) => (Response::from_status(status), true),
        };
        let mut writer = BufWriter::with_capacity(CHUNK_BYTES, stream);
        write_head(&mut writer, &response, is_last)?;
        if !head.starts_with(b"HEAD ") {
            write_body(&mut writer, response.body)?;
        }
        writer.flush()?;
        if is_last {
            // Closing with unread input would reset the connection, and could lose the response.
            stream.finish();
            return io::copy(&mut reader, &mut io::sink()).map(drop);
        }
    }
    Ok(())
}

/// Reads a request head, or its start if it is too large.
fn read_head(reader: &mut impl BufRead) -> io::Result<Vec<u8>> {
    let mut head = Vec::new();
    let mut reader = reader.take(HEAD_MAX_BYTES);
    while !head.ends_with(b"\r\n\r\n") && reader.read_until(b'\n', &mut head)? > 0 {}
    Ok(head)
}

fn parse(head: &[u8]) -> Result<Request, StatusCode> {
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

fn write_head(writer: &mut impl Write, response: &Response, is_last: bool) -> io::Result<()> {
    write!(writer, "HTTP/1.1 {}\r\n{COMMON_HEADERS}", response.status)?;
    for (name, value) in &response.headers {
        write!(writer, "{name}: {value}\r\n")?;
    }
    match &response.body {
        Body::None => {}
        Body::Text(text) => write!(writer, "content-length: {}\r\n", text.len())?,
        Body::File(_, range) => write!(writer, "content-length: {}\r\n", range.end - range.start)?,
    }
    writer.write_all(if is_last { b"connection: close\r\n\r\n" } else { b"\r\n" })
}

/// Writes a body, and blocks while the client is behind. Fails if a file has become shorter.
fn write_body(writer: &mut impl Write, body: Body) -> io::Result<()> {
    match body {
        Body::None => Ok(()),
        Body::Text(text) => writer.write_all(text.as_bytes()),
        Body::File(mut file, range) => {
            file.seek(SeekFrom::Start(range.start))?;
            let mut rest = file.take(range.end - range.start);
            io::copy(&mut rest, writer)?;
            if rest.limit() == 0 { Ok(()) } else { Err(ErrorKind::UnexpectedEof.into()) }
        }
    }
}

/// `no-cache` makes browsers revalidate, so that a changed file appears on the next visit.
const COMMON_HEADERS: &str = "cache-control: no-cache\r\nx-content-type-options: nosniff\r\n";
const CHUNK_BYTES: usize = 64 << 10;
const HEAD_MAX_BYTES: u64 = 128 << 10;
