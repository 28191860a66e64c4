//! Generates and verifies bodies of any length in constant memory.

use std::io::{self, Read, Write};

/// A reader that produces a test body by repeating a pseudorandom block of prime length.
#[derive(Debug)]
pub struct Pattern {
    at: usize,
    left: u64,
    block: Vec<u8>,
}

/// The block length. It is prime, so that lost, duplicated or reordered chunks are unlikely to
/// align with the pattern.
const BLOCK: usize = 65_521;

impl Pattern {
    /// Creates a body of `len` bytes.
    pub fn new(len: u64) -> Self {
        Self { at: 0, left: len, block: block() }
    }
}

impl Read for Pattern {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let rest = self.block.get(self.at..).unwrap_or_default();
        let left = usize::try_from(self.left).unwrap_or(usize::MAX);
        let count = rest.len().min(into.len()).min(left);
        into[..count].copy_from_slice(&rest[..count]);
        self.at = (self.at + count) % BLOCK;
        self.left -= u64::try_from(count).expect("the count fits in a u64");
        Ok(count)
    }
}

/// A writer that verifies its input against the [`Pattern`], and fails on a mismatch.
#[derive(Debug)]
pub struct Check {
    at: usize,
    count: u64,
    block: Vec<u8>,
}

impl Check {
    /// Creates a verifier that expects the start of the pattern.
    pub fn new() -> Self {
        Self { at: 0, count: 0, block: block() }
    }

    /// Returns the number of bytes verified so far.
    pub fn count(&self) -> u64 {
        self.count
    }
}

impl Default for Check {
    fn default() -> Self {
        Self::new()
    }
}

impl Write for Check {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let rest = self.block.get(self.at..).unwrap_or_default();
        let count = rest.len().min(bytes.len());
        if bytes.get(..count) != rest.get(..count) {
            let message = format!("wrong byte in the {count} bytes at offset {}", self.count);
            return Err(io::Error::new(io::ErrorKind::InvalidData, message));
        }
        self.at = (self.at + count) % BLOCK;
        self.count += u64::try_from(count).expect("a length fits in a u64");
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn block() -> Vec<u8> {
    let mut state = 0x9e37_79b9_7f4a_7c15_u64;
    let mut next = || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state.to_le_bytes()[3]
    };
    (0..BLOCK).map(|_| next()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_passes_its_own_check() {
        let mut check = Check::new();
        assert_eq!(io::copy(&mut Pattern::new(1_000_003), &mut check).unwrap(), 1_000_003);
        assert_eq!(check.count(), 1_000_003);
    }

    #[test]
    fn missing_byte_fails_the_pattern_check() {
        let mut bytes = Vec::new();
        Pattern::new(200_000).read_to_end(&mut bytes).unwrap();
        bytes.remove(70_000);
        assert!(Check::new().write_all(&bytes).is_err());
    }
}
