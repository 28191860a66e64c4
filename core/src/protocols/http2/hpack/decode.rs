//! Decoding of HPACK header blocks (RFC 7541, sections 3 and 6).

use super::table::Table;
use super::{Malformed, TABLE_BYTES, huffman};
use crate::basics::prelude::*;

/// The HPACK decoder of one connection.
#[derive(Default, Debug)]
pub(in crate::protocols::http2) struct Decoder {
    table: Table,
    /// Scratch buffer for the literal field that is being decoded.
    scratch: Vec<u8>,
}

impl Decoder {
    /// Decodes a complete header block and calls the closure with each name and value.
    ///
    /// Decoding cannot stop early, because the next block depends on the table updates in this one.
    pub(in crate::protocols::http2) fn decode(
        &mut self,
        mut block: &[u8],
        mut on_field: impl FnMut(&[u8], &[u8]),
    ) -> Result<(), Malformed> {
        let mut begun = false;
        while let Some(first) = block.first().copied() {
            match first {
                0x80.. => {
                    let index = decode_integer(&mut block, 7)?;
                    let (name, value) = self.table.get(index).ok_or(Malformed)?;
                    on_field(name, value);
                }
                0x20..0x40 if begun => return Err(Malformed),
                0x20..0x40 => {
                    let size = decode_integer(&mut block, 5)?;
                    if size > TABLE_BYTES {
                        return Err(Malformed);
                    }
                    self.table.resize(size);
                    continue;
                }
                _ => {
                    let kept = first >= 0x40;
                    let name_len = self.decode_literal(&mut block, if kept { 6 } else { 4 })?;
                    let (name, value) = self.scratch.split_at_checked(name_len).ok_or(Malformed)?;
                    on_field(name, value);
                    if kept {
                        self.table.insert(name, value);
                    }
                }
            }
            begun = true;
        }
        if self.scratch.capacity() > SCRATCH_CAPACITY_MAX {
            self.scratch = Vec::new();
        }
        Ok(())
    }

    /// Decodes a literal field's name and value into the scratch buffer, and returns the length of
    /// the name.
    fn decode_literal(&mut self, block: &mut &[u8], prefix: u32) -> Result<usize, Malformed> {
        self.scratch.clear();
        match decode_integer(block, prefix)? {
            0 => decode_string(block, &mut self.scratch)?,
            index => {
                let (name, _) = self.table.get(index).ok_or(Malformed)?;
                self.scratch.extend_from_slice(name);
            }
        }
        let name_len = self.scratch.len();
        decode_string(block, &mut self.scratch)?;
        Ok(name_len)
    }
}

/// Decodes an HPACK integer that starts in the low `prefix` bits of its first byte (RFC 7541,
/// section 5.1).
fn decode_integer(block: &mut &[u8], prefix: u32) -> Result<usize, Malformed> {
    let (first, mut rest) = block.split_first().ok_or(Malformed)?;
    let mask = (1_usize << prefix) - 1;
    let mut number = usize::from(*first) & mask;
    if number == mask {
        let mut shift = 0;
        loop {
            let (byte, more) = rest.split_first().ok_or(Malformed)?;
            rest = more;
            // Limit the integer's length. No valid index, string length or table size comes close
            // to 2^28.
            if shift > 21 {
                return Err(Malformed);
            }
            number += usize::from(*byte & 0x7f) << shift;
            shift += 7;
            if *byte < 0x80 {
                break;
            }
        }
    }
    *block = rest;
    Ok(number)
}

/// Decodes a string literal and appends it to `out` (RFC 7541, section 5.2).
fn decode_string(block: &mut &[u8], out: &mut Vec<u8>) -> Result<(), Malformed> {
    let coded = block.first().is_some_and(|first| *first >= 0x80);
    let len = decode_integer(block, 7)?;
    let (text, rest) = block.split_at_checked(len).ok_or(Malformed)?;
    *block = rest;
    if coded {
        return huffman::decode(text, out);
    }
    out.extend_from_slice(text);
    Ok(())
}

/// The scratch buffer is deallocated after a block if its capacity exceeds this size.
const SCRATCH_CAPACITY_MAX: usize = 4096;
