//! Finds credentials in text of any format, in one pass.
//!
//! The scanner does not parse the text, because a body can be truncated or can embed one format in
//! another, such as JSON in an event stream or in a JSON string.

use super::names::{is_secret, is_secret_object, is_secret_parameter, may_be_count};
use crate::inspector::parts::find_bytes;
use pico_core::internal::invite::invite_offsets;
use std::ops::Range;

/// The position of a credential.
pub(super) struct SecretSpan {
    pub(super) range: Range<usize>,
    /// Whether the credential is a JSON number.
    pub(super) is_number: bool,
}

struct Scanner<'a> {
    text: &'a [u8],
    position: usize,
    /// The nesting depth within a JSON object or array whose values are all credentials.
    secret_nesting_depth: usize,
    /// The quote of the strings in that object or array.
    nested_quote: &'static [u8],
}

/// Iterates over the credentials in `text`, in order. They do not overlap and are not empty.
pub(super) fn find_secrets(text: &[u8]) -> impl Iterator<Item = SecretSpan> {
    let mut scanner = Scanner { text, position: 0, secret_nesting_depth: 0, nested_quote: b"\"" };
    std::iter::from_fn(move || {
        while scanner.position < text.len() {
            let found = if scanner.secret_nesting_depth > 0 {
                scanner.scan_nested_value()
            } else {
                scanner.step()
            };
            if let Some(found) = found.filter(|found| !found.range.is_empty()) {
                return Some(found);
            }
        }
        None
    })
}

impl Scanner<'_> {
    /// Consumes at least one byte, and returns the credential that it introduces, if any.
    fn step(&mut self) -> Option<SecretSpan> {
        if self.eat(b"<") {
            return self.scan_xml_element();
        }
        if self.eat(b"://") || self.eat(br":\/\/") {
            return self.scan_url_password();
        }
        let mut before = self.position.checked_sub(1).map(|at| self.text[at]);
        let mut word = self.take_while(is_word_byte);
        let mut name = &self.text[word.clone()];
        if name.is_empty() {
            self.position += 1;
            return None;
        }
        // In `\nBearer` the first letter belongs to an escape, but in `\token` it may not.
        if before == Some(b'\\') && token_offset(name).is_none() {
            let escape = escape_len(name);
            if is_secret(&name[escape..]) || !is_secret(name) {
                before = name.starts_with(b"u0026").then_some(b'&');
                word.start += escape;
                name = &name[escape..];
            }
        }
        // A name can end with brackets, as in `user[password]`.
        self.take_while(|byte| byte == b'[' || byte == b']');
        if let Some(offset) = token_offset(name) {
            Some(string_span(word.start + offset..word.end))
        } else if self.eat(b"=") {
            let in_query = matches!(before, Some(b'?' | b'&' | b'#'));
            let is_secret = if in_query { is_secret_parameter(name) } else { is_secret(name) };
            is_secret.then(|| self.scan_assigned_value())
        } else if name == b"Bearer" && self.eat(b" ") {
            let token = self.take_while(|byte| is_word_byte(byte) || b"+/=~".contains(&byte));
            Some(string_span(token)).filter(|token| !self.is_ordinary_word(&token.range))
        } else {
            self.scan_json_member(name, word.start)
        }
    }

    /// Continues after a word that may be the name of a JSON member.
    fn scan_json_member(&mut self, name: &[u8], name_start: usize) -> Option<SecretSpan> {
        let Some(quote) = self.consume_quote() else { return self.scan_setting(name, name_start) };
        self.take_while(|byte| byte.is_ascii_whitespace());
        if !self.eat(b":") || !is_secret(name) {
            return None;
        }
        self.take_while(|byte| byte.is_ascii_whitespace());
        if let Some(quote) = self.consume_quote() {
            return Some(string_span(self.scan_quoted(quote)));
        }
        if self.eat(b"[") || is_secret_object(name) && self.eat(b"{") {
            self.secret_nesting_depth = 1;
            self.nested_quote = quote;
            return None;
        }
        Some(number_span(self.scan_number(), quote)).filter(|_| !may_be_count(name))
    }

    /// Continues after an unquoted name, as in GraphQL, YAML or TOML, and returns its value.
    fn scan_setting(&mut self, name: &[u8], name_start: usize) -> Option<SecretSpan> {
        let start = self.position;
        if (self.eat(b":") || self.eat(b" =")) && is_secret(name) {
            let spaces = self.take_while(|byte| byte == b' ' || byte == b'\t');
            if let Some(quote) = self.consume_quote() {
                // In a JSON string that ends with `name:`, the quote does not start a value.
                if self.text.get(self.position).is_some_and(|next| !b",:}]\r\n".contains(next)) {
                    return Some(string_span(self.scan_quoted(quote)));
                }
            } else if !spaces.is_empty()
                || matches!(self.text.get(self.position), Some(b'\r' | b'\n'))
            {
                let range = self.scan_unquoted(name_start);
                let value = &self.text[range.clone()];
                let is_count = may_be_count(name) && value.iter().all(u8::is_ascii_digit);
                if !(is_count || matches!(value, b"" | b"null" | b"true" | b"false")) {
                    return Some(string_span(range));
                }
            }
        }
        self.position = start;
        None
    }

    /// Consumes a value without quotes, whose end depends on what precedes its name. The result is
    /// empty if the name is part of a sentence.
    fn scan_unquoted(&mut self, name_start: usize) -> Range<usize> {
        let start = self.position;
        let before = &self.text[..name_start];
        let indentation = before.iter().rev().take_while(|byte| b" \t-".contains(byte)).count();
        match &before[..name_start - indentation] {
            [] | [.., b'\n'] => self.skip_yaml_value(indentation),
            [.., b'{' | b','] if self.eat(b"[") => {
                self.take_while(|byte| byte != b']');
                self.eat(b"]");
            }
            [.., b'{' | b','] => drop(self.take_while(|byte| !b",{}\"\\\r\n".contains(&byte))),
            // The text is in a JSON string.
            [.., b'"'] | [.., b'\\', b'n'] => {
                self.take_while(|byte| !b"\"\\\r\n".contains(&byte));
            }
            _ => {}
        }
        let value = &self.text[start..self.position];
        let start = start + (value.len() - value.trim_ascii_start().len());
        start..start + value.trim_ascii().len()
    }

    /// Consumes the rest of a line, and the lines that belong to a name with this indentation.
    fn skip_yaml_value(&mut self, indentation: usize) {
        let first = self.take_while(|byte| byte != b'\n');
        // The items of a list can have the same indentation as its name.
        let may_be_list = self.text[first].trim_ascii().is_empty();
        loop {
            let end = self.position;
            self.take_while(|byte| byte.is_ascii_whitespace());
            let skipped = self.text[end..self.position].iter().rev();
            let depth = skipped.take_while(|byte| **byte != b'\n').count();
            let is_item = may_be_list && depth == indentation && self.eat(b"- ");
            if self.position == self.text.len() || depth <= indentation && !is_item {
                self.position = end;
                return;
            }
            self.take_while(|byte| byte != b'\n');
        }
    }

    /// Consumes at least one byte within an object or array, and returns it if it starts a value.
    fn scan_nested_value(&mut self) -> Option<SecretSpan> {
        if let Some(quote) = self.consume_quote() {
            if self.nested_quote == b"\\\"" && quote == b"\"" {
                // The string that contains the JSON has ended.
                self.secret_nesting_depth = 0;
                return None;
            }
            let range = self.scan_quoted(quote);
            self.take_while(|byte| byte.is_ascii_whitespace());
            return (!self.eat(b":")).then(|| string_span(range));
        }
        match self.text[self.position] {
            b'-' | b'0'..=b'9' => {
                return Some(number_span(self.scan_number(), self.nested_quote));
            }
            b'{' | b'[' => self.secret_nesting_depth += 1,
            b'}' | b']' => self.secret_nesting_depth -= 1,
            _ => {}
        }
        self.position += 1;
        None
    }

    /// Consumes the value after `name=`.
    fn scan_assigned_value(&mut self) -> SecretSpan {
        // In a JSON string that ends with `name=`, the quote does not start a value.
        let ends_string =
            matches!(self.text[self.position..], [b'"', b',' | b'}' | b']' | b'\n', ..]);
        match if ends_string { None } else { self.consume_quote() } {
            Some(quote) => string_span(self.scan_quoted(quote)),
            None => {
                string_span(self.take_while(|byte| byte > b' ' && !b"&;\"'<>\\".contains(&byte)))
            }
        }
    }

    /// Continues after `<`, and returns the content of an XML element that holds a credential.
    fn scan_xml_element(&mut self) -> Option<SecretSpan> {
        let start = self.position;
        let tag = self.take_while(|byte| is_word_byte(byte) || byte == b':');
        if !is_secret(&self.text[tag]) {
            self.position = start;
            return None;
        }
        self.take_while(|byte| byte != b'>' && byte != b'<');
        self.eat(b">").then_some(())?;
        self.take_while(|byte| byte.is_ascii_whitespace());
        let end = if self.eat(b"<![CDATA[") { b']' } else { b'<' };
        Some(string_span(self.take_while(|byte| byte != end)))
    }

    /// Continues after `://`, and returns the password in a URL's authority.
    fn scan_url_password(&mut self) -> Option<SecretSpan> {
        let start = self.position;
        let authority = self.take_while(|byte| byte > b' ' && !b"/?#\"'<>\\".contains(&byte));
        let authority = &self.text[authority];
        self.position = start;
        let end = authority.iter().rposition(|byte| *byte == b'@')?;
        let user = find_bytes(&authority[..end], b":")?;
        self.position += end;
        Some(string_span(start + user + 1..start + end))
    }

    /// Consumes a quote. `\"` is the quote of JSON within a JSON string.
    fn consume_quote(&mut self) -> Option<&'static [u8]> {
        [&b"\""[..], b"\\\"", b"'"].into_iter().find(|quote| self.eat(quote))
    }

    /// Consumes the rest of a string, and returns the position of its content.
    fn scan_quoted(&mut self, quote: &[u8]) -> Range<usize> {
        let start = self.position;
        let is_nested = quote.len() > 1;
        let escape: &[u8] = if is_nested { b"\\\\" } else { b"\\" };
        loop {
            let end = self.position;
            if end == self.text.len() || self.eat(quote) || is_nested && self.eat(b"\"") {
                return start..end;
            }
            if self.eat(escape) && is_nested {
                self.eat(b"\\");
            }
            self.position = (self.position + 1).min(self.text.len());
        }
    }

    fn scan_number(&mut self) -> Range<usize> {
        let is_number = matches!(self.text.get(self.position), Some(b'-' | b'0'..=b'9'));
        self.take_while(|byte| is_number && (byte.is_ascii_digit() || b"+-.eE".contains(&byte)))
    }

    /// Returns `true` for an ordinary word, as in "Bearer authentication".
    fn is_ordinary_word(&self, word: &Range<usize>) -> bool {
        word.len() < 16 && self.text[word.clone()].iter().all(u8::is_ascii_alphabetic)
    }

    fn eat(&mut self, expected: &[u8]) -> bool {
        let is_next = self.text[self.position..].starts_with(expected);
        self.position += if is_next { expected.len() } else { 0 };
        is_next
    }

    fn take_while(&mut self, accept: impl Fn(u8) -> bool) -> Range<usize> {
        let start = self.position;
        self.position += self.text[start..].iter().take_while(|byte| accept(**byte)).count();
        start..self.position
    }
}

/// Returns where a JWT, an invite or an API key with a well-known prefix starts in `word`.
fn token_offset(word: &[u8]) -> Option<usize> {
    if word.len() < 20 {
        return None;
    }
    let has_prefix = TOKEN_PREFIXES.iter().any(|prefix| word.starts_with(prefix.as_bytes()));
    let jwt = || {
        find_bytes(word, b"eyJ").filter(|at| word[*at..].split(|byte| *byte == b'.').count() >= 3)
    };
    has_prefix.then_some(0).or_else(jwt).or_else(|| invite_offsets(word).next())
}

/// Returns how many bytes of a word that follows a backslash belong to a JSON escape.
const fn escape_len(word: &[u8]) -> usize {
    match word {
        [b'b' | b'f' | b'n' | b'r' | b't', ..] => 1,
        [b'u', _, _, _, _, ..] => 5,
        _ => 0,
    }
}

fn is_word_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"_-.%".contains(&byte)
}

const fn string_span(range: Range<usize>) -> SecretSpan {
    SecretSpan { range, is_number: false }
}

/// Quotes for the placeholder of a number would break a string that contains JSON.
fn number_span(range: Range<usize>, quote: &[u8]) -> SecretSpan {
    SecretSpan { range, is_number: quote == b"\"" }
}

/// The prefixes of the secret keys of GitHub, GitLab, Slack and Stripe.
const TOKEN_PREFIXES: [&str; 11] = [
    "ghp_",
    "gho_",
    "ghs_",
    "github_pat_",
    "glpat-",
    "xoxb-",
    "xoxp-",
    "rk_live_",
    "sk_live_",
    "sk_test_",
    "whsec_",
];
