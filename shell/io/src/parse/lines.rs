//! Reads text line by line, from input that has no limit on its total size.

use super::text::BYTE_ORDER_MARK;
use encoding_rs::{Decoder, UTF_8};
use std::io::{self, Read};

/// A reader of the non-blank lines in UTF-8, or in UTF-16 with a byte order mark. Invalid bytes
/// become U+FFFD.
pub struct Lines<R> {
    input: R,
    /// `None` after the end of the input.
    decoder: Option<Decoder>,
    /// The decoded text after the last returned line.
    pending: String,
}

impl<R: Read> Lines<R> {
    /// Starts at the beginning of `input`.
    pub fn new(input: R) -> Self {
        Self { input, decoder: Some(UTF_8.new_decoder()), pending: String::new() }
    }

    /// Returns the next line without surrounding whitespace, or an empty text at the end of the
    /// input. Returns `None` if the line and the whitespace before it exceed `max_bytes`.
    pub fn next_line(&mut self, max_bytes: usize) -> io::Result<Option<String>> {
        loop {
            let text = self
                .pending
                .trim_start_matches(|c: char| c.is_whitespace() || c == BYTE_ORDER_MARK);
            let length = text.find(['\r', '\n']).unwrap_or(text.len());
            let end = self.pending.len() - text.len() + length;
            if end > max_bytes {
                return Ok(None);
            }
            if length < text.len() || self.decoder.is_none() {
                let line = text[..length].trim_end().to_owned();
                self.pending.drain(..end);
                return Ok(Some(line));
            }
            self.decode_more()?;
        }
    }

    fn decode_more(&mut self) -> io::Result<()> {
        let Some(decoder) = &mut self.decoder else { return Ok(()) };
        let mut bytes = Vec::new();
        let is_last = self.input.by_ref().take(PIECE_BYTES).read_to_end(&mut bytes)? == 0;
        let capacity = decoder.max_utf8_buffer_length(bytes.len()).expect("a piece is small");
        self.pending.reserve(capacity);
        // With that capacity, the decoder consumes all bytes.
        let _ = decoder.decode_to_string(&bytes, &mut self.pending, is_last);
        if is_last {
            self.decoder = None;
        }
        Ok(())
    }
}

const PIECE_BYTES: u64 = 256 << 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoding_and_line_ends_do_not_matter() {
        let long = "\u{e4}".repeat(150_000);
        let text = format!("\u{feff}a\r\n\n {long} \rb");
        let utf16: Vec<_> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [text.as_bytes(), &utf16[..]] {
            let mut lines = Lines::new(bytes);
            for expected in ["a", &long, "b", "", ""] {
                assert!(lines.next_line(1 << 20).unwrap().unwrap() == expected);
            }
        }
    }

    #[test]
    fn endless_line_or_whitespace_is_refused() {
        for byte in [b'x', b'\n'] {
            assert_eq!(Lines::new(io::repeat(byte)).next_line(1024).unwrap(), None);
        }
    }
}
