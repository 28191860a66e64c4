//! Lists of parameters in the form `a=1&b=2`.

use crate::basics::prelude::*;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode, utf8_percent_encode};

/// Encodes parameters whose names need no escaping.
pub(crate) fn encode<'a>(parameters: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    let mut query = String::new();
    for (name, value) in parameters {
        query.extend([if query.is_empty() { "" } else { "&" }, name, "="]);
        query.extend(utf8_percent_encode(value, RESERVED));
    }
    query
}

/// Iterates over the values of a parameter. A value that is not UTF-8 is skipped.
pub(crate) fn all_values(query: &[u8], name: &str) -> impl Iterator<Item = String> {
    query.split(|byte| *byte == b'&').filter_map(move |pair| {
        let value = pair.strip_prefix(name.as_bytes())?.strip_prefix(b"=")?;
        Some(percent_decode(value).decode_utf8().ok()?.into_owned())
    })
}

/// Returns the value of a parameter, or `None` if it is missing or repeated.
pub(crate) fn single_value(query: &[u8], name: &str) -> Option<String> {
    let mut values = all_values(query, name);
    values.next().filter(|_| values.next().is_none())
}

/// All characters but the unreserved ones (RFC 3986, section 2.3).
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
