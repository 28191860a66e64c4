//! The HTML template of the error page.

use crate::basics::prelude::*;
use alloc::borrow::Cow;
use core::fmt::{self, Display, Write as _};
use thiserror::Error;

/// A validated HTML template for error pages. The default is Pico's built-in page.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ErrorPage(Cow<'static, str>);

/// The reason why a text is not a valid template.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[non_exhaustive]
pub enum InvalidTemplate {
    /// The template has no text.
    #[error("the file is empty")]
    Empty,
    /// The template exceeds [`ErrorPage::BYTES_MAX`].
    #[error("the file is too large: the limit is {} KiB", ErrorPage::BYTES_MAX >> 10)]
    TooLarge,
    /// The template has too many placeholders.
    #[error("the file has more than {PLACEHOLDERS_MAX} placeholders")]
    TooManyPlaceholders,
    /// The line with this number, counted from 1, has a placeholder with this unknown name.
    #[error(
        "line {0}: unknown placeholder {{{{{1}}}}}; expected one of {names}",
        names = PLACEHOLDER_NAMES.join(", ")
    )]
    UnknownPlaceholder(usize, String),
}

impl ErrorPage {
    /// The maximum size of a template.
    pub const BYTES_MAX: usize = 64 << 10;

    /// Validates a template, in which placeholders have the form `{{name}}`.
    pub fn parse(text: &str) -> Result<Self, InvalidTemplate> {
        if text.trim().is_empty() {
            return Err(InvalidTemplate::Empty);
        }
        if text.len() > Self::BYTES_MAX {
            return Err(InvalidTemplate::TooLarge);
        }
        let mut rest = text;
        let mut line = 1;
        let mut count = 0;
        while let Some((before, name, after)) = split_at_placeholder(rest) {
            line += before.matches('\n').count();
            if !PLACEHOLDER_NAMES.contains(&name) {
                return Err(InvalidTemplate::UnknownPlaceholder(line, name.into()));
            }
            rest = after;
            count += 1;
        }
        if count > PLACEHOLDERS_MAX {
            return Err(InvalidTemplate::TooManyPlaceholders);
        }
        Ok(Self(Cow::Owned(text.into())))
    }

    /// Replaces each placeholder with its escaped value. `values` are in the order of
    /// `PLACEHOLDER_NAMES`.
    pub(crate) fn render(&self, values: [&dyn Display; PLACEHOLDER_NAMES.len()]) -> String {
        self.render_with(values, "")
    }

    /// Like [`render`](Self::render), but `html` follows the message unescaped.
    pub(super) fn render_with(
        &self,
        values: [&dyn Display; PLACEHOLDER_NAMES.len()],
        html: &str,
    ) -> String {
        let mut page = String::with_capacity(self.0.len() + 256);
        let mut rest = &*self.0;
        while let Some((before, name, after)) = split_at_placeholder(rest) {
            page.push_str(before);
            for (_, value) in
                PLACEHOLDER_NAMES.iter().zip(values).filter(|(known, _)| **known == name)
            {
                // Writing to a string cannot fail.
                let _ = write!(HtmlEscaper(&mut page), "{value}");
            }
            if name == "message" {
                page.push_str(html);
            }
            rest = after;
        }
        page + rest
    }
}

impl Default for ErrorPage {
    fn default() -> Self {
        Self(Cow::Borrowed(include_str!("page.html")))
    }
}

/// Returns the text before the first placeholder, its name, and the text after it. Braces that do
/// not enclose a name are ordinary text, as in scripts and style sheets.
fn split_at_placeholder(text: &str) -> Option<(&str, &str, &str)> {
    let is_name = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.');
    text.match_indices('{').find_map(|(at, _)| {
        let (before, rest) = text.split_at_checked(at)?;
        let inside = rest.strip_prefix("{{")?.trim_start_matches(' ');
        let (name, rest) = inside.split_at_checked(inside.find(|c| !is_name(c))?)?;
        let after = rest.trim_start_matches(' ').strip_prefix("}}")?;
        (!name.is_empty()).then_some((before, name, after))
    })
}

/// Escapes text for use in an HTML element or a quoted attribute value.
pub fn escape_html(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    // Writing to a string cannot fail.
    let _ = HtmlEscaper(&mut escaped).write_str(text);
    escaped
}

/// Appends HTML-escaped text to a string.
struct HtmlEscaper<'a>(&'a mut String);

impl fmt::Write for HtmlEscaper<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for character in text.chars() {
            match character {
                '&' => self.0.push_str("&amp;"),
                '<' => self.0.push_str("&lt;"),
                '>' => self.0.push_str("&gt;"),
                '"' => self.0.push_str("&quot;"),
                '\'' => self.0.push_str("&#39;"),
                _ => self.0.push(character),
            }
        }
        Ok(())
    }
}

/// The names of the placeholders.
const PLACEHOLDER_NAMES: [&str; 5] = ["status", "code", "title", "message", "request_id"];
/// The maximum number of placeholders in a template, which bounds the size of a rendered page.
const PLACEHOLDERS_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn template_values_are_html_escaped_and_not_expanded_again() {
        let page =
            ErrorPage::parse("a{b{c}}{{}}{{{ status }}} {{message}}|{{request_id}}{{").unwrap();
        let text = page.render([&502, &"", &"", &"<a href='x'>\"&", &"{{code}}"]);
        assert_eq!(text, "a{b{c}}{{}}{502} &lt;a href=&#39;x&#39;&gt;&quot;&amp;|{{code}}{{");
    }

    #[test]
    fn templates_are_validated() {
        let builtin = ErrorPage::default();
        assert_eq!(ErrorPage::parse(&builtin.0), Ok(builtin));
        assert_eq!(ErrorPage::parse(" \n"), Err(InvalidTemplate::Empty));
        let large = "x".repeat(ErrorPage::BYTES_MAX + 1);
        assert_eq!(ErrorPage::parse(&large), Err(InvalidTemplate::TooLarge));
        let many = "{{code}}".repeat(PLACEHOLDERS_MAX + 1);
        assert_eq!(ErrorPage::parse(&many), Err(InvalidTemplate::TooManyPlaceholders));
        let unknown = ErrorPage::parse("é\n{{code}}\n{{request-id}}").unwrap_err().to_string();
        assert!(unknown.starts_with("line 3: unknown placeholder {{request-id}};"), "{unknown}");
    }
}
