//! Huffman coding of HPACK strings (RFC 7541, section 5.2 and appendix B).
//!
//! The code is canonical: codes of the same length are consecutive, in symbol order. The code
//! lengths therefore define it completely, and all other tables are computed from them at compile
//! time.

use super::Malformed;
use crate::basics::prelude::*;

/// Decodes the Huffman-coded `bits` and appends the result to `out`.
pub(super) fn decode(bits: &[u8], out: &mut Vec<u8>) -> Result<(), Malformed> {
    let mut bytes = bits.iter();
    // The bit buffer: bits that were read but not yet decoded, left-aligned.
    let mut held: u64 = 0;
    let mut count: u32 = 0;
    out.reserve(bits.len().saturating_mul(8) / 5);
    loop {
        while count <= 56
            && let Some(byte) = bytes.next()
        {
            held |= u64::from(*byte) << (56 - count);
            count += 8;
        }
        let (symbol, len) = decode_symbol(held)?;
        if len > count {
            // The remaining bits must be padding, which is a prefix of the EOS code (all ones).
            let ones = !(u64::MAX.checked_shr(count).unwrap_or(0));
            return if count < 8 && held == ones { Ok(()) } else { Err(Malformed) };
        }
        out.push(symbol);
        held <<= len;
        count -= len;
    }
}

/// Returns the number of bytes that [`encode`] produces for `text`.
pub(super) fn encoded_len(text: &[u8]) -> usize {
    let bits = text.iter().fold(0, |sum: usize, byte| {
        sum + CODE_LENGTHS.get(usize::from(*byte)).map_or(0, |len| usize::from(*len))
    });
    bits.div_ceil(8)
}

/// Appends the Huffman encoding of `text` to `out`.
pub(super) fn encode(text: &[u8], out: &mut Vec<u8>) {
    let mut held: u64 = 0;
    let mut count: u32 = 0;
    for byte in text {
        let Some((code, len)) = CODES.get(usize::from(*byte)) else { return };
        held = (held << len) | u64::from(*code);
        count += len;
        while count >= 8 {
            count -= 8;
            out.push(low_byte(held >> count));
        }
    }
    if count > 0 {
        out.push(low_byte((held << (8 - count)) | (0xff >> count)));
    }
}

fn low_byte(bits: u64) -> u8 {
    u8::try_from(bits & 0xff).unwrap_or_default()
}

/// Returns the first symbol in the bit buffer `held`, and the length of its code. If that length
/// exceeds the number of valid bits, the symbol is meaningless.
fn decode_symbol(held: u64) -> Result<(u8, u32), Malformed> {
    let start = usize::try_from(held >> (64 - SHORT_CODE_BITS)).map_err(|_| Malformed)?;
    if let Some((symbol, len)) = SHORT_CODES.get(start)
        && *len > 0
    {
        return Ok((*symbol, u32::from(*len)));
    }
    let code = held >> 32;
    let long = LONG_CODE_RANGES.iter().find(|range| code < range.end).ok_or(Malformed)?;
    let at = usize::try_from((code - long.start) >> (32 - long.len)).map_err(|_| Malformed)?;
    let symbol = SORTED_SYMBOLS.get(long.first_symbol_index + at).ok_or(Malformed)?;
    // Symbol 256 is EOS, which must not appear in a string.
    Ok((u8::try_from(*symbol).map_err(|_| Malformed)?, long.len))
}

/// The range of all Huffman codes that have the same bit length. The bounds are left-aligned in 32
/// bits.
#[derive(Clone, Copy)]
struct CodeRange {
    len: u32,
    start: u64,
    end: u64,
    /// The position of the range's first symbol in [`SORTED_SYMBOLS`].
    first_symbol_index: usize,
}

/// Codes of up to this many bits are decoded with a single table lookup. They cover letters, digits
/// and common punctuation.
const SHORT_CODE_BITS: u32 = 10;
const CODE_BITS_MAX: u32 = 30;
const SYMBOL_COUNT: usize = 257;

/// All symbols, sorted by code length.
static SORTED_SYMBOLS: [u16; SYMBOL_COUNT] = TABLES.0;
/// The code and code length of each symbol.
static CODES: [(u32, u32); SYMBOL_COUNT] = TABLES.1;
/// Maps each prefix of [`SHORT_CODE_BITS`] bits to its symbol and code length. The length is 0 if
/// the code is longer.
static SHORT_CODES: [(u8, u8); 1 << SHORT_CODE_BITS] = TABLES.2;
/// The ranges of the codes that are longer than [`SHORT_CODE_BITS`].
static LONG_CODE_RANGES: [CodeRange; LONG_CODE_RANGE_COUNT] = TABLES.3;
#[expect(clippy::as_conversions, reason = "widening cast in a constant")]
const LONG_CODE_RANGE_COUNT: usize = (CODE_BITS_MAX - SHORT_CODE_BITS) as usize;

type Tables = (
    [u16; SYMBOL_COUNT],
    [(u32, u32); SYMBOL_COUNT],
    [(u8, u8); 1 << SHORT_CODE_BITS],
    [CodeRange; LONG_CODE_RANGE_COUNT],
);
const TABLES: Tables = build_tables();

#[expect(
    clippy::indexing_slicing,
    clippy::as_conversions,
    clippy::cast_possible_truncation,
    reason = "errors here occur at compile time"
)]
const fn build_tables() -> Tables {
    let mut sorted = [0; SYMBOL_COUNT];
    let mut codes = [(0, 0); SYMBOL_COUNT];
    let mut short = [(0, 0); 1 << SHORT_CODE_BITS];
    let mut long =
        [CodeRange { len: 0, start: 0, end: 0, first_symbol_index: 0 }; LONG_CODE_RANGE_COUNT];
    let mut code = 0_u32;
    let mut count = 0;
    let mut len = 1;
    while len <= CODE_BITS_MAX {
        code <<= 1;
        let first = count;
        let first_code = code;
        let mut symbol = 0;
        while symbol < SYMBOL_COUNT {
            if CODE_LENGTHS[symbol] as u32 == len {
                sorted[count] = symbol as u16;
                codes[symbol] = (code, len);
                if len <= SHORT_CODE_BITS {
                    let spare = SHORT_CODE_BITS - len;
                    let mut rest = 0;
                    while rest < 1 << spare {
                        short[((code << spare) + rest) as usize] = (symbol as u8, len as u8);
                        rest += 1;
                    }
                }
                count += 1;
                code += 1;
            }
            symbol += 1;
        }
        if len > SHORT_CODE_BITS {
            let start = (first_code as u64) << (32 - len);
            let end = (code as u64) << (32 - len);
            long[(len - SHORT_CODE_BITS - 1) as usize] =
                CodeRange { len, start, end, first_symbol_index: first };
        }
        len += 1;
    }
    (sorted, codes, short, long)
}

/// The code length in bits of each byte value, followed by that of EOS.
#[rustfmt::skip]
const CODE_LENGTHS: [u8; SYMBOL_COUNT] = [
    13, 23, 28, 28, 28, 28, 28, 28, 28, 24, 30, 28, 28, 30, 28, 28,
    28, 28, 28, 28, 28, 28, 30, 28, 28, 28, 28, 28, 28, 28, 28, 28,
    6, 10, 10, 12, 13, 6, 8, 11, 10, 10, 8, 11, 8, 6, 6, 6,
    5, 5, 5, 6, 6, 6, 6, 6, 6, 6, 7, 8, 15, 6, 12, 10,
    13, 6, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7,
    7, 7, 7, 7, 7, 7, 7, 7, 8, 7, 8, 13, 19, 13, 14, 6,
    15, 5, 6, 5, 6, 5, 6, 6, 6, 5, 7, 7, 6, 6, 6, 5,
    6, 7, 6, 5, 5, 6, 7, 7, 7, 7, 7, 15, 11, 14, 13, 28,
    20, 22, 20, 20, 22, 22, 22, 23, 22, 23, 23, 23, 23, 23, 24, 23,
    24, 24, 22, 23, 24, 23, 23, 23, 23, 21, 22, 23, 22, 23, 23, 24,
    22, 21, 20, 22, 22, 23, 23, 21, 23, 22, 22, 24, 21, 22, 23, 23,
    21, 21, 22, 21, 23, 22, 23, 23, 20, 22, 22, 22, 23, 22, 22, 23,
    26, 26, 20, 19, 22, 23, 22, 25, 26, 26, 26, 27, 27, 26, 24, 25,
    19, 21, 26, 27, 27, 26, 27, 24, 21, 21, 26, 26, 28, 27, 27, 27,
    20, 24, 20, 21, 22, 21, 21, 23, 22, 22, 25, 25, 24, 24, 26, 23,
    26, 27, 26, 26, 27, 27, 27, 27, 27, 28, 27, 27, 27, 27, 27, 26,
    30,
];
