//! Prefix compression (front coding) for the entries of a snapshot page.
//!
//! A node that joins a cluster with a million endpoints downloads a million entries, so each byte
//! per entry costs a megabyte. The common cases therefore take no space: a weight of 1 is omitted,
//! and the end of a name is marked by the high bit of its last byte, as names are ASCII.

use super::directory::Op;
use super::fields;
use super::wire::Malformed;
use crate::basics::prelude::*;
use crate::basics::varint::Cursor;
use bytes::{BufMut as _, BytesMut};

/// Encodes `entries`, which must be sorted by endpoint name, and appends them to `out`.
pub(super) fn encode(out: &mut BytesMut, entries: &[Op]) {
    let mut before: &[u8] = &[];
    for entry in entries {
        let name = entry.endpoint.as_str().as_bytes();
        let same = before.iter().zip(name).take_while(|(one, other)| one == other).count();
        // A name has at most 128 bytes and is longer than the prefix it shares with its
        // predecessor, so the prefix length fits in seven bits.
        let shared = u8::try_from(same).unwrap_or(HIGH_BIT - 1).min(HIGH_BIT - 1);
        if entry.weight == DEFAULT_WEIGHT {
            out.put_u8(shared);
        } else {
            out.put_u8(shared | HIGH_BIT);
            out.put_u8(entry.weight);
        }
        if let Some((last, rest)) = name.get(usize::from(shared)..).and_then(<[u8]>::split_last) {
            out.extend_from_slice(rest);
            out.put_u8(last | HIGH_BIT);
        }
        before = name;
    }
}

/// Decodes entries up to the end of the payload. Names must be strictly increasing, and each must
/// use the longest possible shared prefix.
pub(super) fn read(from: &mut Cursor<'_>) -> Result<Vec<Op>, Malformed> {
    let mut entries: Vec<Op> = Vec::new();
    let mut name = Vec::new();
    let mut rest = Vec::new();
    while !from.is_empty() {
        let mark = from.read_u8()?;
        let shared = usize::from(mark & !HIGH_BIT);
        let weight = if mark & HIGH_BIT == 0 { DEFAULT_WEIGHT } else { from.read_u8()? };
        if mark & HIGH_BIT != 0 && weight == DEFAULT_WEIGHT {
            return Err(Malformed);
        }
        rest.clear();
        while rest.last().is_none_or(|byte| byte & HIGH_BIT == 0) {
            // Reject a suffix that is too long for an endpoint name before buffering all of it.
            if rest.len() > usize::from(HIGH_BIT) {
                return Err(Malformed);
            }
            rest.push(from.read_u8()?);
        }
        if let Some(last) = rest.last_mut() {
            *last &= !HIGH_BIT;
        }
        let next = rest.first();
        let before = name.get(shared);
        // The first byte after the shared prefix must be greater than the previous name's byte at
        // that position, if any. This ensures that names increase and the prefix is maximal.
        if shared > name.len() || next <= before {
            return Err(Malformed);
        }
        name.truncate(shared);
        name.extend_from_slice(&rest);
        entries.push(Op { weight, endpoint: fields::parse_endpoint(&name)? });
    }
    Ok(entries)
}

/// The high bit of a byte, which has two uses. In a prefix-length byte, it means that a weight
/// follows. In an endpoint name, it marks the last byte.
const HIGH_BIT: u8 = 0x80;
/// The default weight, which is omitted from the encoding.
const DEFAULT_WEIGHT: u8 = 1;
