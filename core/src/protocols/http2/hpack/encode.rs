//! Encoding of HPACK header blocks (RFC 7541, section 6).

use super::table::{ENTRY_OVERHEAD_BYTES, Match, Table};
use super::{TABLE_BYTES, huffman};
use crate::basics::prelude::*;

/// The HPACK encoder of one connection.
#[derive(Default, Debug)]
pub(in crate::protocols::http2) struct Encoder {
    table: Table,
    /// The smallest dynamic table size since the previous header block, or `None` if the size has
    /// not changed. The next block must signal this size to the peer.
    min_table_size: Option<usize>,
}

impl Encoder {
    /// Applies the peer's limit on the size of the dynamic table.
    pub(in crate::protocols::http2) fn resize_table(&mut self, size_max: usize) {
        let size_max = size_max.min(TABLE_BYTES);
        if size_max != self.table.size_max() {
            self.min_table_size =
                Some(self.min_table_size.map_or(size_max, |size| size.min(size_max)));
            self.table.resize(size_max);
        }
    }

    /// Starts a header block, with dynamic table size updates if the size has changed. The smallest
    /// size comes first, because it determines which entries are evicted, and then the current size
    /// (RFC 7541, section 4.2).
    pub(in crate::protocols::http2) fn begin_block(&mut self, out: &mut Vec<u8>) {
        if let Some(smallest) = self.min_table_size.take() {
            encode_integer(smallest, 5, 0x20, out);
            if smallest != self.table.size_max() {
                encode_integer(self.table.size_max(), 5, 0x20, out);
            }
        }
    }

    /// Encodes one field. The name must be lowercase.
    pub(in crate::protocols::http2) fn encode_field(
        &mut self,
        name: &[u8],
        value: &[u8],
        out: &mut Vec<u8>,
    ) {
        let found = self.table.find(name, value);
        let (prefix, pattern) = match (found, choose_indexing(name, value)) {
            (Match::Field(index), _) => return encode_integer(index, 7, 0x80, out),
            (_, Indexing::Incremental) => (6, 0x40),
            (_, Indexing::Without) => (4, 0x00),
            (_, Indexing::Never) => (4, 0x10),
        };
        match found {
            Match::Name(index) => encode_integer(index, prefix, pattern, out),
            Match::Field(_) | Match::Nothing => {
                out.push(pattern);
                encode_string(name, out);
            }
        }
        encode_string(value, out);
        if pattern == 0x40 {
            self.table.insert(name, value);
        }
    }
}

/// The indexing mode of a literal field (RFC 7541, section 6.2).
enum Indexing {
    /// Incremental indexing: the field is added to the dynamic table.
    Incremental,
    /// Without indexing: the field is not added to the dynamic table.
    Without,
    /// Never indexed: no later hop may index the field either (RFC 7541, section 7.1.3). An
    /// attacker who can add fields could otherwise recover a secret piece by piece from the
    /// compression state.
    Never,
}

fn choose_indexing(name: &[u8], value: &[u8]) -> Indexing {
    match name {
        b"authorization" | b"cookie" | b"proxy-authorization" | b"set-cookie" => Indexing::Never,
        // The values of the headers below usually differ in every message, so indexing them would
        // waste table space.
        b":path" | b"age" | b"content-length" | b"content-range" | b"etag" | b"if-none-match"
        | b"last-modified" | b"location" | b"x-request-id" => Indexing::Without,
        _ if name.len() + value.len() + ENTRY_OVERHEAD_BYTES > TABLE_BYTES / 2 => Indexing::Without,
        _ => Indexing::Incremental,
    }
}

/// Encodes an HPACK integer (RFC 7541, section 5.1). The integer starts in the low `prefix` bits of
/// the first byte, and `pattern` supplies that byte's high bits.
fn encode_integer(mut number: usize, prefix: u32, pattern: u8, out: &mut Vec<u8>) {
    let low = |bits: usize| u8::try_from(bits & 0xff).unwrap_or_default();
    let mask = (1_usize << prefix) - 1;
    if number < mask {
        return out.push(pattern | low(number));
    }
    out.push(pattern | low(mask));
    number -= mask;
    while number >= 0x80 {
        out.push(low(number) | 0x80);
        number >>= 7;
    }
    out.push(low(number));
}

fn encode_string(text: &[u8], out: &mut Vec<u8>) {
    let len = huffman::encoded_len(text);
    if len < text.len() {
        encode_integer(len, 7, 0x80, out);
        huffman::encode(text, out);
    } else {
        encode_integer(text.len(), 7, 0, out);
        out.extend_from_slice(text);
    }
}
