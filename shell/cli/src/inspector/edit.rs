//! Builds a replay from a captured request and the user's edits.

use super::json;
use super::mask::Mask;
use super::reply::Error;
use super::store::Entry;
use data_encoding::BASE64;
use flate2::Compression;
use flate2::read::{GzEncoder, ZlibEncoder};
use http::Method;
use pico_core::head::{Fields, RequestHead, elements, valid_name, valid_target, valid_value};
use pico_core::internal::capture::{Replay, ReplayIds};
use serde::Deserialize;
use std::io::Read as _;

/// The parts of a request to replace. Placeholders in them stand for the original credentials.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Edits {
    method: Option<String>,
    target: Option<String>,
    headers: Option<Vec<(String, String)>>,
    body: Option<String>,
    body_base64: Option<String>,
    /// Whether `body` gets the encoding that the headers name, instead of losing that header.
    #[serde(default)]
    compress: bool,
}

/// Returns the replay of `entry` with `edits`, which is empty or a JSON object.
pub(super) fn build_replay(
    entry: &Entry,
    ids: ReplayIds,
    edits: &[u8],
    body_max: usize,
) -> Result<Replay, Error> {
    if let Some(why) = entry.not_replayable_reason() {
        return Err(Error::not_replayable(why));
    }
    let edits: Edits = match edits.trim_ascii() {
        [] => Edits::default(),
        json => serde_json::from_slice(json)
            .map_err(|why| Error::bad_request(format!("the edits are invalid: {why}")))?,
    };
    let mut mask = Mask::new(false);
    json::detail_without_response(entry, &mut mask);
    let original = &entry.start.head;
    let captured = &entry.progress.request;
    let method = edits.method.as_deref().map_or(Ok(original.method.clone()), edited_method)?;
    let target = edits.target.as_deref().map(|text| edited_target(text, &mask)).transpose()?;
    let mut fields = match &edits.headers {
        Some(list) => edited_headers(list, &original.fields, &mask)?,
        None => original.fields.clone(),
    };
    let mut body = edited_body(&edits, &mask, body_max)?.unwrap_or_else(|| captured.bytes.clone());
    if edits.body.is_some() && edits.compress {
        body = compress(body, &fields)?;
    }
    let had_length = fields.get("content-length").is_some();
    let is_gone = |name: &[u8]| {
        name.eq_ignore_ascii_case(b"content-length") && captured.trailers.is_some()
            || name.eq_ignore_ascii_case(b"content-encoding")
                && edits.body.is_some()
                && !edits.compress
    };
    fields.retain(|name, _| !is_gone(name));
    // HTTP/2 needs no length, and HTTP/1 can send trailers only without one.
    if captured.trailers.is_none() && (had_length || !body.is_empty() && !entry.start.http2) {
        fields.set(b"Content-Length", body.len().to_string().as_bytes());
    }
    Ok(Replay {
        ids,
        endpoint: entry.start.endpoint.clone(),
        service: entry.start.service.clone(),
        head: RequestHead::new(method, target.as_deref().unwrap_or(original.target()), fields),
        body,
        trailers: captured.trailers.clone(),
    })
}

fn edited_method(text: &str) -> Result<Method, Error> {
    let method = text.parse().ok().filter(|method| *method != Method::CONNECT && text.len() <= 64);
    method.ok_or_else(|| Error::bad_request("method: expected an HTTP method other than CONNECT"))
}

/// Accepts only a path, because a service that is a proxy would follow an absolute URL.
fn edited_target(text: &str, mask: &Mask) -> Result<Vec<u8>, Error> {
    let is_valid = |target: &Vec<u8>| {
        target.starts_with(b"/") && valid_target(target) && !target.contains(&b'#')
    };
    mask.unmask(text.as_bytes(), HEAD_MAX).filter(is_valid).ok_or_else(|| {
        Error::bad_request(
            "target: expected a path that starts with /; percent-encode spaces, # and non-ASCII \
             characters",
        )
    })
}

fn edited_headers(
    list: &[(String, String)],
    original: &Fields,
    mask: &Mask,
) -> Result<Fields, Error> {
    // The API replaces invalid UTF-8, so an unchanged value can differ from its text.
    let inexact = original.iter().filter(|(_, value)| str::from_utf8(value).is_err());
    let mut inexact: Vec<_> = inexact.collect();
    let mut fields = Fields::new();
    let mut capacity = HEAD_MAX;
    for (name, value) in list {
        let wrong = |why| Error::bad_request(format!("headers: {name:?} {why}"));
        if !valid_name(name.as_bytes()) {
            return Err(wrong("is not a valid header name"));
        }
        let value = mask.unmask(value.as_bytes().trim_ascii(), capacity);
        let value = value.map(|value| {
            let is_same = |(other, bytes): &(&[u8], &[u8])| {
                *other == name.as_bytes()
                    && json::to_string_lossy(bytes) == json::to_string_lossy(&value)
            };
            let position = inexact.iter().position(is_same);
            position.map_or(value, |at| inexact.remove(at).1.to_vec())
        });
        let value = value.filter(|value| name.len() + value.len() < capacity);
        let value = value.ok_or_else(|| wrong("makes the headers too large"))?;
        if !valid_value(&value) {
            return Err(wrong("has a control character in its value"));
        }
        capacity -= name.len() + value.len();
        fields.push(name.as_bytes(), &value);
    }
    Ok(fields)
}

fn edited_body(edits: &Edits, mask: &Mask, limit: usize) -> Result<Option<Vec<u8>>, Error> {
    let body = match (&edits.body, &edits.body_base64) {
        (None, None) => return Ok(None),
        (Some(_), Some(_)) => return Err(Error::bad_request("set body or body_base64, not both")),
        (Some(text), None) => mask.unmask(text.as_bytes(), limit),
        (None, Some(text)) => {
            let wrong = |why| Error::bad_request(format!("body_base64: {why}"));
            Some(BASE64.decode(text.as_bytes()).map_err(wrong)?)
                .filter(|bytes| bytes.len() <= limit)
        }
    };
    body.map(Some).ok_or_else(|| Error::bad_request("the body exceeds inspector.limit.body"))
}

/// Applies the content encodings that `fields` name.
fn compress(mut body: Vec<u8>, fields: &Fields) -> Result<Vec<u8>, Error> {
    for encoding in fields.all("content-encoding").flat_map(elements) {
        let mut output = Vec::new();
        let result = match &*encoding.to_ascii_lowercase() {
            b"identity" => continue,
            b"gzip" | b"x-gzip" => {
                GzEncoder::new(&*body, Compression::default()).read_to_end(&mut output)
            }
            b"deflate" => ZlibEncoder::new(&*body, Compression::default()).read_to_end(&mut output),
            _ => return Err(Error::bad_request(UNSUPPORTED_ENCODING)),
        };
        result.expect("compressing in memory cannot fail");
        body = output;
    }
    Ok(body)
}

const UNSUPPORTED_ENCODING: &str = "an edited body can be compressed only with gzip or deflate; \
    name one of those in Content-Encoding, or remove that header";
/// The maximum size of an edited target, and of all edited headers.
const HEAD_MAX: usize = 256 * 1024;
