//! Replaces credentials with numbered placeholders, and placeholders with their credentials.

mod names;
mod scan;

use super::parts::find_bytes;
use super::route::form_decode;
use names::{is_secret_header, is_secret_parameter};
use pico_core::internal::capture::MASKED_VALUE;
use std::collections::BTreeMap;

/// The credentials that have been masked in one captured request and its response.
pub(super) struct Mask {
    reveal_secrets: bool,
    /// The number of each credential. Equal credentials have the same number.
    placeholder_numbers: BTreeMap<Secret, usize>,
    /// How many more credentials get a placeholder of their own.
    remaining_placeholders: usize,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Secret {
    bytes: Vec<u8>,
    /// Whether the credential is a JSON number, whose placeholder needs quotes.
    is_number: bool,
}

impl Mask {
    /// Creates a mask. With `reveal`, it changes nothing.
    pub(super) const fn new(reveal: bool) -> Self {
        Self {
            reveal_secrets: reveal,
            placeholder_numbers: BTreeMap::new(),
            remaining_placeholders: usize::MAX,
        }
    }

    /// Runs `mask_body` with a limit of [`PLACEHOLDERS_MAX`], and returns whether it reached the
    /// limit. A placeholder can be much larger than its credential, so beyond the limit a single
    /// placeholder stands for the rest of a text.
    pub(super) fn with_placeholder_limit<T>(
        &mut self,
        mask_body: impl FnOnce(&mut Self) -> T,
    ) -> (T, bool) {
        self.remaining_placeholders = PLACEHOLDERS_MAX;
        let result = (mask_body(self), self.is_exhausted());
        self.remaining_placeholders = usize::MAX;
        result
    }

    /// Masks the value of a header or trailer. Cookie names and the authentication scheme remain.
    pub(super) fn mask_header(&mut self, name: &[u8], value: &[u8]) -> Vec<u8> {
        match &*name.to_ascii_lowercase() {
            _ if value == MASKED_VALUE.as_bytes() => value.to_vec(),
            b"cookie" => {
                let cookies = value.split(|byte| *byte == b';');
                cookies.map(|cookie| self.mask_cookie(cookie)).collect::<Vec<_>>().join(&b';')
            }
            b"set-cookie" => {
                let (cookie, attributes) =
                    value.split_at(find_bytes(value, b";").unwrap_or(value.len()));
                [&self.mask_cookie(cookie), attributes].concat()
            }
            b"authorization" | b"proxy-authorization" => {
                let is_scheme = |len: &usize| *len <= 20 && !value[..*len].contains(&b'=');
                let scheme = find_bytes(value, b" ").filter(is_scheme).map_or(0, |len| len + 1);
                [&value[..scheme], &self.mask_value(&value[scheme..])].concat()
            }
            _ if is_secret_header(name) => self.mask_value(value),
            b"referer" | b"location" | b"content-location" | b"x-original-url" => {
                self.mask_url(value)
            }
            _ => self.mask_text(value),
        }
    }

    /// Masks a URL or a request target.
    pub(super) fn mask_url(&mut self, url: &[u8]) -> Vec<u8> {
        let mut masked = Vec::new();
        for (index, part) in url.split(|byte| *byte == b'#').enumerate() {
            masked.extend((index > 0).then_some(b'#'));
            let (path, query) =
                part.split_at(find_bytes(part, b"?").map_or(part.len(), |at| at + 1));
            masked.extend(self.mask_text(path));
            masked.extend(self.mask_form(query));
        }
        masked
    }

    /// Masks a query string or a URL-encoded form, without decoding it.
    pub(super) fn mask_form(&mut self, form: &[u8]) -> Vec<u8> {
        let mut masked = Vec::with_capacity(form.len());
        let mut start = 0;
        for pair in form.split(|byte| *byte == b'&') {
            masked.extend((start > 0).then_some(b'&'));
            if self.is_exhausted() {
                masked.extend(self.mask_value(&form[start..]));
                break;
            }
            masked.extend(self.mask_pair(pair));
            start += pair.len() + 1;
        }
        masked
    }

    /// Masks the decoded value of a form field.
    pub(super) fn mask_form_field(&mut self, name: &[u8], value: &[u8]) -> Vec<u8> {
        if is_secret_parameter(name) { self.mask_value(value) } else { self.mask_text(value) }
    }

    /// Masks the credentials that can be recognized in JSON, XML or any other text.
    pub(super) fn mask_text(&mut self, text: &[u8]) -> Vec<u8> {
        if self.reveal_secrets {
            return text.to_vec();
        }
        let mut masked = Vec::with_capacity(text.len());
        let mut copied = 0;
        for found in scan::find_secrets(text) {
            masked.extend_from_slice(&text[copied..found.range.start]);
            if self.is_exhausted() {
                masked.extend(self.mask_value(&text[found.range.start..]));
                return masked;
            }
            copied = found.range.end;
            let secret = Secret { bytes: text[found.range].to_vec(), is_number: found.is_number };
            masked.extend(self.placeholder(secret));
        }
        masked.extend_from_slice(&text[copied..]);
        masked
    }

    /// Replaces this mask's placeholders with their credentials. Returns `None` if the result would
    /// exceed `limit` bytes.
    pub(super) fn unmask(&self, mut text: &[u8], limit: usize) -> Option<Vec<u8>> {
        let mut restored = Vec::new();
        let mut secrets = None;
        while let Some(at) =
            find_bytes(text, PLACEHOLDER_PREFIX.as_bytes()).filter(|_| restored.len() <= limit)
        {
            let secrets: &BTreeMap<_, _> = secrets.get_or_insert_with(|| {
                self.placeholder_numbers.iter().map(|(secret, n)| (*n, secret)).collect()
            });
            restored.extend_from_slice(&text[..at]);
            text = &text[at + PLACEHOLDER_PREFIX.len()..];
            let (digits, rest) =
                text.split_at(text.iter().take_while(|byte| byte.is_ascii_digit()).count());
            let secret =
                str::from_utf8(digits).ok().and_then(|number| secrets.get(&number.parse().ok()?));
            let Some((secret, rest)) = secret.zip(rest.strip_prefix(b"]")) else {
                restored.extend_from_slice(PLACEHOLDER_PREFIX.as_bytes());
                continue;
            };
            text = rest;
            if secret.is_number && restored.ends_with(b"\"") && text.starts_with(b"\"") {
                restored.pop();
                text = &text[1..];
            }
            restored.extend_from_slice(&secret.bytes);
        }
        restored.extend_from_slice(text);
        (restored.len() <= limit).then_some(restored)
    }

    pub(super) const fn is_exhausted(&self) -> bool {
        self.remaining_placeholders == 0
    }

    pub(super) const fn reveals_secrets(&self) -> bool {
        self.reveal_secrets
    }

    /// Returns the number of different credentials that have been masked.
    pub(super) fn len(&self) -> usize {
        self.placeholder_numbers.len()
    }

    fn mask_pair(&mut self, pair: &[u8]) -> Vec<u8> {
        let (name, Some(value)) = split_pair(pair) else { return self.mask_text(pair) };
        let decoded = form_decode(value);
        if is_secret_parameter(&form_decode(name)) || scan::find_secrets(&decoded).next().is_some()
        {
            [&self.mask_text(name), &b"="[..], &self.mask_value(value)].concat()
        } else {
            self.mask_text(pair)
        }
    }

    fn mask_cookie(&mut self, cookie: &[u8]) -> Vec<u8> {
        let (name, value) = cookie.split_at(find_bytes(cookie, b"=").map_or(0, |at| at + 1));
        [name, &self.mask_value(value)].concat()
    }

    /// Replaces all of `value` with one placeholder.
    pub(super) fn mask_value(&mut self, value: &[u8]) -> Vec<u8> {
        if self.reveal_secrets || value.is_empty() {
            return value.to_vec();
        }
        self.placeholder(Secret { bytes: value.to_vec(), is_number: false })
    }

    fn placeholder(&mut self, secret: Secret) -> Vec<u8> {
        self.remaining_placeholders = self.remaining_placeholders.saturating_sub(1);
        let quote = if secret.is_number { "\"" } else { "" };
        let next = self.placeholder_numbers.len() + 1;
        let number = self.placeholder_numbers.entry(secret).or_insert(next);
        format!("{quote}{PLACEHOLDER_PREFIX}{number}]{quote}").into_bytes()
    }
}

/// Iterates over the names and values of a URL-encoded form, without decoding them.
pub(super) fn form_pairs(form: &[u8]) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
    form.split(|byte| *byte == b'&').filter(|pair| !pair.is_empty()).map(split_pair)
}

fn split_pair(pair: &[u8]) -> (&[u8], Option<&[u8]>) {
    find_bytes(pair, b"=").map_or((pair, None), |at| (&pair[..at], Some(&pair[at + 1..])))
}

/// The maximum number of credentials in one body that are masked individually.
pub(super) const PLACEHOLDERS_MAX: usize = 20_000;
/// The start of a placeholder such as `[masked-1]`, which is also valid in a request target.
const PLACEHOLDER_PREFIX: &str = "[masked-";
