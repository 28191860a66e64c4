//! Incremental UTF-8 validation (RFC 3629).

/// A streaming UTF-8 validator, which buffers a character that is split across chunks.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Utf8Validator {
    /// The bytes of an incomplete character.
    partial: [u8; 4],
    len: u8,
}

impl Utf8Validator {
    /// Validates the next chunk. Returns its length if it is valid so far, or else the offset of
    /// the first byte that cannot continue valid UTF-8.
    pub(super) fn validate(&mut self, bytes: &[u8]) -> usize {
        let mut good = 0;
        loop {
            let rest = bytes.get(good..).unwrap_or_default();
            if self.len == 0 {
                good += match core::str::from_utf8(rest) {
                    Ok(text) => text.len(),
                    Err(error) => error.valid_up_to(),
                };
            }
            let Some(byte) = bytes.get(good) else { return good };
            if !self.push_byte(*byte) {
                return good;
            }
            good += 1;
        }
    }

    /// Returns `true` if the text so far ends at a character boundary.
    pub(super) fn is_complete(self) -> bool {
        self.len == 0
    }

    /// Adds one byte to the current character. Returns `false` if the byte is invalid there.
    fn push_byte(&mut self, byte: u8) -> bool {
        let end = usize::from(self.len);
        *self.partial.get_mut(end).expect("a UTF-8 character has at most four bytes") = byte;
        match core::str::from_utf8(self.partial.get(..=end).unwrap_or_default()) {
            Ok(_) => self.len = 0,
            Err(error) if error.error_len().is_none() => self.len += 1,
            Err(_) => return false,
        }
        true
    }
}
