//! Removes the characters that documents, chats and shells add to a value (`spec/access.md`).

use crate::basics::prelude::*;

/// Removes invisible characters, and the whitespace and quotes around a value.
pub fn clean(text: &str) -> String {
    let text = text.replace(is_invisible, "").replace(['\u{a0}', '\u{202f}'], " ");
    // Joiners are part of the spelling within a word, for example in Persian.
    let is_padding = |c: char| c.is_whitespace() || matches!(c, '\u{200c}' | '\u{200d}');
    unquote(text.trim_matches(is_padding)).trim().into()
}

/// Cleans `NAME:PASSWORD`, or only a name. Spaces in a password are kept.
pub fn clean_user(line: &str) -> String {
    match unquote(&line.replace(is_invisible, "")).split_once(':') {
        Some((name, password)) => [&clean(name), unquote(password)].join(":"),
        None => clean(line),
    }
}

/// Removes one pair of quotes, unless the text is several quoted parts such as `"a", "b"`.
fn unquote(text: &str) -> &str {
    let mut inner = text.trim().chars();
    let (Some(first), Some(last)) = (inner.next(), inner.next_back()) else { return text };
    let is_pair = ["\"“”„«»", "'`‘’‚"].iter().any(|all| all.contains(first) && all.contains(last));
    let inner = inner.as_str();
    if is_pair && !inner.is_empty() && !inner.contains([first, last]) { inner } else { text }
}

/// Returns whether `c` is a soft hyphen, a zero-width space or a mark of the writing direction.
const fn is_invisible(c: char) -> bool {
    matches!(c, '\u{ad}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{feff}')
        || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{2069}')
}

pub(super) const QUOTES: [char; 11] = ['"', '\'', '`', '‘', '’', '‚', '“', '”', '„', '«', '»'];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_lose_quotes_and_invisible_characters() {
        for (given, expected) in [
            ("\"ann:a b\"", "ann:a b"),
            ("“ann:x”", "ann:x"),
            ("„ann:x“", "ann:x"),
            ("'ann':'x'", "ann:x"),
            ("ann:‘x’", "ann:x"),
            ("\u{200b}ann\u{a0}:x\u{200b}", "ann:x"),
            ("“ann”", "ann"),
            ("ann: x\" ", "ann: x\" "),
            ("ann:\"\"", "ann:\"\""),
            ("ann:{PLAIN}\"x\"", "ann:{PLAIN}\"x\""),
        ] {
            assert_eq!(clean_user(given), expected, "{given}");
        }
    }
}
