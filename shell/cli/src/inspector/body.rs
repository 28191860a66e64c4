//! Interprets a captured body: decompresses it, detects its format and masks its credentials.

use super::decompress::{self, DECOMPRESSED_MAX, decompress, may_decompress};
use super::json::{micros_since, to_string_lossy};
use super::mask::{Mask, PLACEHOLDERS_MAX, form_pairs};
use super::parts::{self, Message, MultipartSection};
use super::reply::serialized_len;
use super::route::form_decode;
use super::store::Entry;
use super::stream::Discarded;
use data_encoding::BASE64;
use pico_core::Instant;
use pico_core::head::{Fields, elements};
use pico_core::internal::capture::Body;
use serde_json::{Value, json};
use std::borrow::Cow;
use std::collections::VecDeque;
use strum::IntoStaticStr;

/// A captured body without its content encoding.
pub(super) struct DecodedBody<'a> {
    body: &'a Body,
    discarded: &'a Discarded,
    /// When the request arrived.
    started_at: Instant,
    is_complete: bool,
    pub(super) bytes: Cow<'a, [u8]>,
    /// Why `bytes` is not the whole decompressed body, if it is not.
    decompress_error: Option<decompress::Error>,
    format: Format<'a>,
}

#[derive(Clone, Copy, IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
enum Format<'a> {
    Json,
    Form,
    Text,
    Binary,
    Multipart { boundary: &'a [u8] },
    Grpc { encoding: &'a [u8] },
    WebSocket,
}

impl<'a> DecodedBody<'a> {
    pub(super) fn of_request(entry: &'a Entry) -> Self {
        let body = &entry.progress.request;
        let fields = &entry.start.head.fields;
        Self::new(entry, body, &entry.discarded_request, fields, entry.is_request_complete())
    }

    pub(super) fn of_response(entry: &'a Entry, fields: &'a Fields) -> Self {
        let body = &entry.progress.response;
        Self::new(entry, body, &entry.discarded_response, fields, body.ended_at.is_some())
    }

    fn new(
        entry: &Entry,
        body: &'a Body,
        discarded: &'a Discarded,
        fields: &'a Fields,
        is_complete: bool,
    ) -> Self {
        let started_at = entry.start.time;
        // The frames after an upgrade have no content encoding.
        if entry.is_upgraded() && fields.has_token("upgrade", "websocket") {
            let bytes = Cow::Borrowed(&body.bytes[..]);
            let format = Format::WebSocket;
            return Self {
                body,
                discarded,
                started_at,
                is_complete,
                bytes,
                decompress_error: None,
                format,
            };
        }
        let (bytes, error) = decode(&body.bytes, fields);
        let format = Format::detect(&bytes, fields);
        Self { body, discarded, started_at, is_complete, bytes, decompress_error: error, format }
    }

    /// Returns the body object of the API.
    pub(super) fn to_json(&self, mask: &mut Mask) -> Value {
        let is_text = matches!(self.format, Format::Json | Format::Form | Format::Text);
        let is_exact = self.decompress_error.is_none() && str::from_utf8(&self.bytes).is_ok();
        let mut value = json!({
            "size": self.body.forwarded_bytes,
            "captured": self.body.bytes.len(),
            "discarded": self.discarded.bytes,
            "truncated": self.body.truncated,
            "complete": self.is_complete,
            "decompressed": matches!(self.bytes, Cow::Owned(_)).then_some(self.bytes.len()),
            "warning": self.decompress_error.map(|error| error.to_string()),
            "format": self.format.name(),
            "editable": is_text && is_exact,
        });
        let mut capacity = SHOWN_BYTES_MAX.max(self.body.bytes.len().saturating_mul(6));
        if is_text {
            let (mut shown, is_exhausted) =
                mask.with_placeholder_limit(|mask| to_string_lossy(&self.masked(mask)));
            if is_exhausted {
                value["warning"] = too_many_credentials();
            }
            let mut len = serialized_len(&shown);
            while len > capacity {
                shown.truncate(shown.floor_char_boundary(shown.len() / 2));
                len = serialized_len(&shown);
                value["warning"] = "only the beginning of the text is shown".into();
                value["editable"] = false.into();
            }
            capacity -= len;
            value["text"] = shown.into();
        } else if matches!(self.format, Format::Binary) {
            value["base64"] = BASE64.encode(&self.bytes).into();
        }
        if let (Some((parts, omission)), is_exhausted) =
            mask.with_placeholder_limit(|mask| self.parts_json(mask, capacity))
        {
            if let Some(omission) = omission {
                value["warning"] = omission.into();
            } else if is_exhausted {
                value["warning"] = too_many_credentials();
            }
            value["parts"] = parts.into();
        }
        if mask.reveals_secrets() {
            value["raw_base64"] = BASE64.encode(&self.body.bytes).into();
        }
        value
    }

    /// Returns the content with its credentials masked.
    pub(super) fn masked(&self, mask: &mut Mask) -> Vec<u8> {
        match self.format {
            Format::Json | Format::Text => mask.mask_text(&self.bytes),
            Format::Form => mask.mask_form(&self.bytes),
            Format::Multipart { boundary } => {
                let mut masked = Vec::new();
                let mut copied = 0;
                for section in parts::multipart_sections(&self.bytes, boundary) {
                    masked.extend_from_slice(&self.bytes[copied..section.content_range.start]);
                    if mask.is_exhausted() {
                        masked.extend(mask.mask_value(&self.bytes[section.content_range.start..]));
                        return masked;
                    }
                    masked.extend(self.masked_section(&section, mask));
                    copied = section.content_range.end;
                }
                masked.extend_from_slice(&self.bytes[copied..]);
                masked
            }
            Format::Binary | Format::Grpc { .. } | Format::WebSocket => self.bytes.to_vec(),
        }
    }

    fn masked_section(&self, section: &MultipartSection<'_>, mask: &mut Mask) -> Vec<u8> {
        let name = section.name.unwrap_or_default();
        let content = &self.bytes[section.content_range.clone()];
        if looks_like_text(content) {
            mask.mask_form_field(name, content)
        } else {
            content.to_vec()
        }
    }

    /// Describes up to [`PARTS_MAX`] parts in `capacity` bytes of JSON, if the format has parts.
    /// The text says which parts are missing.
    fn parts_json(
        &self,
        mask: &mut Mask,
        mut capacity: usize,
    ) -> Option<(Vec<Value>, Option<String>)> {
        let bytes = &*self.bytes;
        let parts: Box<dyn Iterator<Item = Value>> = match self.format {
            Format::Json | Format::Text | Format::Binary => return None,
            Format::Form => Box::new(form_pairs(bytes).map(|(name, value)| {
                let name = form_decode(name);
                let value = form_decode(value.unwrap_or_default());
                part_json(&mask.mask_text(&name), value.len(), &mask.mask_form_field(&name, &value))
            })),
            Format::Multipart { boundary } => {
                Box::new(parts::multipart_sections(bytes, boundary).map(|section| {
                    let content = self.masked_section(&section, mask);
                    let mut value = part_json(
                        section.name.unwrap_or_default(),
                        section.content_range.len(),
                        &content,
                    );
                    value["filename"] = section.filename.map(to_string_lossy).into();
                    value["content_type"] = section.content_type.map(to_string_lossy).into();
                    value
                }))
            }
            Format::Grpc { .. } | Format::WebSocket => {
                return Some(self.messages_json(mask, capacity));
            }
        };
        let mut shown = Vec::new();
        for part in parts {
            let len = serialized_len(&part);
            if len > capacity || shown.len() == PARTS_MAX {
                let omission = format!("only the first {} parts are shown", shown.len());
                return Some((shown, Some(omission)));
            }
            capacity -= len;
            shown.push(part);
        }
        Some((shown, None))
    }

    /// Like [`Self::parts_json`], but keeps the newest messages.
    fn messages_json(&self, mask: &mut Mask, capacity: usize) -> (Vec<Value>, Option<String>) {
        let mut omitted = self.discarded.messages;
        // Describing a message costs much more than splitting it off.
        let mut newest = VecDeque::new();
        let mut len = 0;
        for message in self.messages() {
            len += message.bytes.len();
            newest.push_back(message);
            while (newest.len() > PARTS_MAX || len > capacity / 2)
                && let Some(oldest) = newest.pop_front()
            {
                len -= oldest.bytes.len();
                omitted += 1;
            }
        }
        let mut shown = VecDeque::new();
        let mut len = 0;
        for message in newest {
            let mut value = message_json(&message, mask);
            let time = self.discarded.arrival_time(self.body, message.end);
            value["time_us"] = time.map(|time| micros_since(self.started_at, time)).into();
            len += serialized_len(&value);
            shown.push_back(value);
            while len > capacity
                && let Some(oldest) = shown.pop_front()
            {
                len -= serialized_len(&oldest);
                omitted += 1;
            }
        }
        (shown.into(), (omitted > 0).then(|| format!("the oldest {omitted} messages are omitted")))
    }

    /// Iterates over the messages of a gRPC or WebSocket body.
    fn messages(&self) -> Box<dyn Iterator<Item = Message> + '_> {
        let bytes = &*self.bytes;
        if let Format::Grpc { encoding } = self.format {
            let encoding = may_decompress(bytes, self.body.bytes.len()).then_some(encoding);
            Box::new(parts::grpc_messages(bytes, encoding))
        } else {
            Box::new(parts::websocket_messages(bytes, &self.discarded.window))
        }
    }

    /// Returns whether `test` accepts a part whose content differs from its bytes in the body.
    pub(super) fn any_decoded_part(&self, test: impl Fn(&[u8]) -> bool) -> bool {
        match self.format {
            Format::Form => test(&form_decode(&self.bytes)),
            Format::Grpc { .. } | Format::WebSocket => {
                self.messages().any(|message| test(&message.bytes))
            }
            Format::Json | Format::Text | Format::Binary | Format::Multipart { .. } => false,
        }
    }
}

impl<'a> Format<'a> {
    fn detect(bytes: &[u8], fields: &'a Fields) -> Self {
        let header = fields.get("content-type").unwrap_or_default();
        let kind = header.split(|byte| *byte == b';').next().unwrap_or_default();
        let kind = kind.trim_ascii().to_ascii_lowercase();
        let boundary = parts::header_parameter(header, "boundary")
            .filter(|boundary| (1..=200).contains(&boundary.len()));
        if let Some(boundary) = boundary.filter(|_| kind.starts_with(b"multipart/"))
            && parts::multipart_sections(bytes, boundary).next().is_some()
        {
            Self::Multipart { boundary }
        } else if kind.starts_with(b"application/grpc") && !looks_like_text(bytes) {
            Self::Grpc { encoding: fields.get("grpc-encoding").unwrap_or_default() }
        } else if !looks_like_text(bytes) {
            Self::Binary
        } else if looks_like_json(bytes) {
            // Check this first, because curl sends JSON as a form unless it is told otherwise.
            Self::Json
        } else if kind == b"application/x-www-form-urlencoded" {
            Self::Form
        } else {
            Self::Text
        }
    }

    fn name(self) -> &'static str {
        self.into()
    }
}

/// Removes the content encodings, last first. The result is borrowed if nothing was decompressed.
fn decode<'a>(bytes: &'a [u8], fields: &Fields) -> (Cow<'a, [u8]>, Option<decompress::Error>) {
    let encodings = fields.all("content-encoding").flat_map(elements);
    let encodings: Vec<_> =
        encodings.filter(|encoding| !encoding.eq_ignore_ascii_case(b"identity")).collect();
    let captured = bytes.len();
    let mut bytes = Cow::Borrowed(bytes);
    let mut first_error = None;
    if encodings.len() > ENCODINGS_MAX {
        return (bytes, Some(decompress::Error::Unsupported));
    }
    for encoding in encodings.into_iter().rev() {
        if bytes.is_empty() {
            break;
        }
        if !may_decompress(&bytes, captured) {
            return (bytes, Some(decompress::Error::Nested));
        }
        let mut output = Vec::new();
        let error = decompress(encoding, &bytes, &mut output, DECOMPRESSED_MAX).err();
        first_error = first_error.or(error);
        if error.is_some() && output.is_empty() {
            break;
        }
        bytes = Cow::Owned(output);
    }
    (bytes, first_error)
}

fn too_many_credentials() -> Value {
    format!("after {PLACEHOLDERS_MAX} credentials, the rest is masked as a whole").into()
}

fn message_json(Message { kind, bytes, .. }: &Message, mask: &mut Mask) -> Value {
    // A close frame starts with a status code (RFC 6455, section 5.5.1).
    let close = bytes.split_first_chunk().filter(|_| *kind == "close");
    let content = close.map_or(&bytes[..], |(_, reason)| reason);
    let content = if looks_like_text(content) {
        Cow::Owned(mask.mask_text(content))
    } else {
        Cow::from(content)
    };
    let mut value = part_json(kind.as_bytes(), bytes.len(), &content);
    if let Some((code, _)) = close {
        value["close_code"] = u16::from_be_bytes(*code).into();
    }
    value
}

/// Describes a part whose content had `size` bytes before it was masked.
fn part_json(name: &[u8], size: usize, content: &[u8]) -> Value {
    if looks_like_text(content) {
        let format = if looks_like_json(content) { "json" } else { "text" };
        json!({
            "name": to_string_lossy(name),
            "size": size,
            "format": format,
            "text": to_string_lossy(content),
        })
    } else {
        json!({
            "name": to_string_lossy(name),
            "size": size,
            "format": "binary",
            "base64": BASE64.encode(content),
        })
    }
}

/// Returns `true` unless the bytes contain control characters that text does not have, or more
/// invalid UTF-8 than a truncated character or another encoding of mostly ASCII text explains.
fn looks_like_text(bytes: &[u8]) -> bool {
    let is_binary = |byte: &u8| *byte < 0x20 && !b"\t\n\r\x0c\x1b".contains(byte);
    let invalid = || bytes.utf8_chunks().map(|chunk| chunk.invalid().len()).sum::<usize>();
    !bytes.iter().any(is_binary) && invalid() <= bytes.len() / 8
}

/// Returns `true` for a JSON object or array, or the beginning of one, or a sequence of them.
fn looks_like_json(bytes: &[u8]) -> bool {
    let mut values =
        serde_json::Deserializer::from_slice(bytes).into_iter::<serde::de::IgnoredAny>();
    matches!(bytes.trim_ascii_start().first(), Some(b'{' | b'['))
        && values.find_map(Result::err).is_none_or(|error| error.is_eof())
}

/// The maximum size of the text and the parts of a small body, in bytes of JSON. A form appears as
/// both, and JSON needs up to six bytes for one.
const SHOWN_BYTES_MAX: usize = DECOMPRESSED_MAX * 9 / 4;
/// The maximum number of parts that are shown of one body.
const PARTS_MAX: usize = 1000;
/// The maximum number of content encodings of one body that are removed.
const ENCODINGS_MAX: usize = 3;
