//! Reads text files in the encodings that editors commonly produce.

use super::yaml;
use crate::sys::draft;
use crate::sys::file_watch::read_when_complete;
use crate::sys::reload::{YAML_FILE_MAX, is_pipe_or_device, read_all, read_at_most, read_file};
use crate::sys::thread::lock;
use encoding_rs::{Encoding, UTF_8};
use serde::de::DeserializeOwned;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

/// Reads and decodes a text file. Fails if it has more than `max_bytes`.
pub fn read(file: &Path, max_bytes: u64) -> Result<String, String> {
    let bytes = match (draft::contents(file), file.to_str()) {
        (Some(bytes), _) => read_all(bytes.as_slice(), max_bytes),
        // Windows has no such files, but commands and their documentation use them.
        (None, Some("/dev/stdin")) if cfg!(windows) => read_all(std::io::stdin(), max_bytes),
        (None, Some("/dev/null")) if cfg!(windows) => Ok(Vec::new()),
        (None, _) => File::open(file).and_then(|opened| read_file(&opened, max_bytes)),
    };
    decode(bytes.map_err(|error| error.to_string())?)
}

/// Reads a file of rules, unless it is [being written](read_when_complete). The error names the
/// file.
pub(crate) fn read_rules(file: &Path) -> Result<String, String> {
    let text = read_when_complete(file, || read_at_most(file, YAML_FILE_MAX)).and_then(decode);
    text.map_err(|why| format!("{}: {why}", file.display()))
}

/// Reads a configuration file, and checks its limits.
pub(crate) fn read_config(file: &Path) -> Result<String, String> {
    let text = read(file, YAML_FILE_MAX)?;
    yaml::check_limits(&text, yaml::VALUES_MAX)
        .map_err(|(position, why)| format!("line {}: {why}", position.line))?;
    Ok(text)
}

/// Reads a configuration file and caches the result for the life of the process, because a pipe can
/// be read only once. A starting process first waits for the file's writer.
pub fn read_cached(file: &Path) -> SharedText {
    let mut files = lock(&READ_CACHE);
    let load = || read_when_complete(file, || read_config(file)).map(Arc::new);
    files.entry(file.to_owned()).or_insert_with(load).clone()
}

/// Replaces the result that [`read_cached`] returns for `file`.
pub(crate) fn replace_cached(file: &Path, contents: Result<String, String>) {
    lock(&READ_CACHE).insert(file.to_owned(), contents.map(Arc::new));
}

/// Makes the next [`read_cached`] read `file` again, unless it is a pipe or a device.
pub(crate) fn forget_cached(file: &Path) {
    if !is_pipe_or_device(file) {
        lock(&READ_CACHE).remove(file);
    }
}

/// The text of a file, or why it cannot be read.
type SharedText = Result<Arc<String>, String>;

/// The cache of [`read_cached`].
static READ_CACHE: Mutex<BTreeMap<PathBuf, SharedText>> = Mutex::new(BTreeMap::new());

/// Strips a leading byte order mark and trailing line breaks, which remain when a value is copied
/// from a file into an environment variable.
pub(crate) fn trim_value(value: &str) -> &str {
    value.trim_start_matches(BYTE_ORDER_MARK).trim_end_matches(['\r', '\n'])
}

/// Decodes UTF-8, or UTF-16 with a byte order mark as written by PowerShell. A vector of UTF-8 is
/// not copied.
pub fn decode<'a>(bytes: impl Into<Cow<'a, [u8]>>) -> Result<String, String> {
    let bytes: Cow<'_, [u8]> = bytes.into();
    let text = if let Some(encoding) = utf16_encoding(&bytes) {
        let text = encoding.decode_without_bom_handling_and_without_replacement(&bytes);
        text.map(Cow::into_owned).ok_or(
            "the file starts with a UTF-16 byte order mark but is not valid UTF-16; save it as \
             UTF-8",
        )?
    } else {
        String::from_utf8(bytes.into_owned())
            .map_err(|_| "the file is not valid UTF-8; save it as UTF-8")?
    };
    Ok(without_byte_order_marks(text))
}

/// Like [`decode`], but replaces invalid bytes with U+FFFD. Also returns whether there were any.
pub(crate) fn decode_lossy(bytes: Vec<u8>) -> (String, bool) {
    let bytes = match String::from_utf8(bytes) {
        Ok(text) => return (without_byte_order_marks(text), false),
        Err(error) => error.into_bytes(),
    };
    // A byte order mark overrides the encoding.
    let (text, _, has_errors) = UTF_8.decode(&bytes);
    (without_byte_order_marks(text.into_owned()), has_errors)
}

fn utf16_encoding(bytes: &[u8]) -> Option<&'static Encoding> {
    Encoding::for_bom(bytes).map(|(encoding, _)| encoding).filter(|encoding| *encoding != UTF_8)
}

/// Strips byte order marks from every line, because the text may be several concatenated files.
fn without_byte_order_marks(mut text: String) -> String {
    if text.contains(BYTE_ORDER_MARK) {
        let mut is_line_start = true;
        text.retain(|c| {
            let is_mark = is_line_start && c == BYTE_ORDER_MARK;
            is_line_start = is_mark || c == '\n';
            !is_mark
        });
    }
    text
}

/// Decodes and parses JSON. Windows tools write a byte order mark, which `serde_json` rejects.
pub(crate) fn decode_json<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    serde_json::from_str(&decode(bytes).ok()?).ok()
}

/// Names `c` if it looks like a space or like nothing, but is not ordinary whitespace.
pub(crate) fn invisible_char_name(c: char) -> Option<String> {
    let name = match c {
        ' ' | '\t' | '\r' | '\n' => return None,
        '\u{a0}' | '\u{2007}' | '\u{202f}' => "a non-breaking space",
        '\u{200b}' | '\u{2060}' | BYTE_ORDER_MARK => "an invisible zero-width space",
        '\u{ad}'
        | '\u{61c}'
        | '\u{180e}'
        | '\u{200c}'..='\u{200f}'
        | '\u{2028}'..='\u{202e}'
        | '\u{2061}'..='\u{206f}' => "an invisible character",
        _ if c.is_control() => "an invisible control character",
        _ if c.is_whitespace() => "a Unicode space",
        _ => return None,
    };
    Some(format!("{name} (U+{:04X})", u32::from(c)))
}

pub(super) const BYTE_ORDER_MARK: char = '\u{feff}';

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sys::file_watch::FileWatch;
    use std::fs::{self, File};
    use std::time::SystemTime;

    #[test]
    fn configuration_is_read_only_once_it_is_complete() {
        let file = std::env::temp_dir().join(format!("pico-complete-{}", std::process::id()));
        let load = || FileWatch::new(Vec::new()).poll(|| read_cached(&file));
        fs::write(&file, "text").unwrap();
        assert_eq!(load(), None);

        forget_cached(&file);
        let written = File::options().write(true).open(&file).unwrap();
        written.set_modified(SystemTime::UNIX_EPOCH).unwrap();
        assert_eq!(load(), Some(Ok(Arc::new("text".into()))));
        fs::remove_file(&file).unwrap();
    }

    #[test]
    fn text_is_decoded_from_utf8_or_utf16_with_a_byte_order_mark() {
        assert_eq!(decode(b"a\xc3\xa4"), Ok("a\u{e4}".into()));
        assert_eq!(decode(b"\xef\xbb\xbfa\n\xef\xbb\xbfb"), Ok("a\nb".into()));
        assert_eq!(decode(b"\xff\xfea\0\xe4\0"), Ok("a\u{e4}".into()));
        assert_eq!(decode(b"\xfe\xff\0a"), Ok("a".into()));
        assert!(decode(b"\xe4").unwrap_err().contains("UTF-8"));
        assert!(decode(b"\xff\xfea").unwrap_err().contains("UTF-16"));
    }
}
