//! Searches captured requests for a text.

use super::body::DecodedBody;
use super::route::form_decode;
use super::store::Entry;
use pico_core::head::Fields;
use pico_core::internal::capture::Start;
use std::cell::Cell;
use std::fmt::Write as _;

/// One search through the stored requests.
#[derive(Debug)]
pub(super) struct Search {
    /// The text, and the forms that it can have in JSON.
    spellings: Vec<String>,
    /// The number of bytes that decoding has produced so far.
    decoded_bytes: Cell<usize>,
}

impl Search {
    pub(super) fn new(text: String) -> Self {
        // The page shows a space after each name, which most JSON lacks.
        let compact = text.replace("\": ", "\":");
        let escaped = [escape_non_ascii(&text), escape_non_ascii(&compact)];
        let mut spellings = vec![text, compact];
        spellings.extend(escaped);
        spellings.sort();
        spellings.dedup();
        Self { spellings, decoded_bytes: Cell::new(0) }
    }

    /// Returns `true` if the text occurs in what the page shows of a request, ignoring ASCII case.
    pub(super) fn matches(&self, entry: &Entry) -> bool {
        let Entry { start, progress, .. } = entry;
        let has = |bytes: &[u8]| self.spellings.iter().any(|text| contains(bytes, text.as_bytes()));
        let in_fields = |fields: &Fields| {
            fields.iter().any(|(name, value)| has(&[name, b": ", value].concat()))
        };
        let response = entry.response().map(|head| &head.fields);
        let trailers = [&progress.request.trailers, &progress.response.trailers];
        let client = start.client.map(|ip| ip.to_string());
        let names =
            [Some(&start.service), start.origin.as_ref(), start.user.as_ref(), client.as_ref()];
        let in_body = |body: DecodedBody<'_>| {
            self.decoded_bytes.update(|count| count + body.bytes.len());
            has(&body.bytes)
                || body.any_decoded_part(|part| {
                    self.decoded_bytes.update(|count| count + part.len());
                    has(part)
                })
        };
        has(&[start.head.method.as_str().as_bytes(), b" ", start.head.target()].concat())
            || urls(start).iter().any(|url| has(url) || has(&form_decode(url)))
            || has(start.endpoint.as_str().as_bytes())
            || names.into_iter().flatten().any(|name| has(name.as_bytes()))
            || in_fields(&start.head.fields)
            || trailers.into_iter().flatten().chain(response).any(in_fields)
            || !self.is_exhausted() && in_body(DecodedBody::of_request(entry))
            || !self.is_exhausted()
                && response.is_some_and(|fields| in_body(DecodedBody::of_response(entry, fields)))
    }

    /// Returns `true` if the search skips the remaining bodies.
    pub(super) fn is_exhausted(&self) -> bool {
        self.decoded_bytes.get() > DECODED_BYTES_MAX
    }
}

/// Returns the URLs of a request: as the client has requested it, and as the service receives it.
fn urls(start: &Start) -> [Vec<u8>; 3] {
    let fields = &start.head.fields;
    let target = start.head.target();
    let scheme = fields.get("x-forwarded-proto").unwrap_or(b"http");
    let with_host = |name: &str| match fields.get(name) {
        Some(host) => [scheme, b"://", host, target].concat(),
        None => target.to_vec(),
    };
    let origin = start.origin.as_deref().unwrap_or_default().trim_end_matches('/');
    [with_host("x-forwarded-host"), with_host("host"), [origin.as_bytes(), target].concat()]
}

fn escape_non_ascii(text: &str) -> String {
    let mut escaped = String::new();
    for unit in text.encode_utf16() {
        if let Some(byte) = u8::try_from(unit).ok().filter(u8::is_ascii) {
            escaped.push(char::from(byte));
        } else {
            let _ = write!(escaped, "\\u{unit:04x}");
        }
    }
    escaped
}

fn contains(bytes: &[u8], text: &[u8]) -> bool {
    let Some(first) = text.first() else { return true };
    let matches = |part: &[u8]| part[0] | 0x20 == first | 0x20 && part.eq_ignore_ascii_case(text);
    bytes.windows(text.len()).any(matches)
}

/// The amount of content that one search reads. Compressed bodies can grow a thousandfold, and
/// would otherwise block the inspector for minutes.
const DECODED_BYTES_MAX: usize = 512 * 1024 * 1024;
