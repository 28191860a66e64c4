//! QUIC variable-length integers (RFC 9000, section 16). Only the shortest encoding of a value is
//! accepted.

use crate::basics::reason::Reason;
use bytes::BufMut;

/// The exclusive upper bound on values that can be encoded.
pub(crate) const VALUE_LIMIT: u64 = 1 << 62;

/// The maximum size of an encoded integer, in bytes.
pub(crate) const SIZE_MAX: usize = 8;

/// Appends the encoding of `value`, which must be less than [`VALUE_LIMIT`].
#[inline]
pub(crate) fn put(out: &mut impl BufMut, value: u64) {
    match u8::try_from(value) {
        Ok(short) if short < 0x40 => out.put_u8(short),
        Ok(_) | Err(_) => put_long(out, value),
    }
}

/// Appends a length-prefixed byte string.
#[inline]
pub(crate) fn put_length_prefixed(out: &mut impl BufMut, text: &[u8]) {
    put(out, to_u64(text.len()));
    out.put_slice(text);
}

/// Returns the encoded size of `value`, in bytes.
pub(crate) const fn encoded_len(value: u64) -> usize {
    match value {
        0..0x40 => 1,
        0x40..0x4000 => 2,
        0x4000..0x4000_0000 => 4,
        _ => SIZE_MAX,
    }
}

fn put_long(out: &mut impl BufMut, value: u64) {
    if let Ok(short) = u16::try_from(value)
        && short < 0x4000
    {
        out.put_u16(0x4000 | short);
    } else if let Ok(short) = u32::try_from(value)
        && short < 0x4000_0000
    {
        out.put_u32(0x8000_0000 | short);
    } else {
        debug_assert!(value < VALUE_LIMIT, "{value} is too large for a varint");
        out.put_u64(0xc000_0000_0000_0000 | value);
    }
}

/// Decodes the integer at the start of `bytes` and returns it with its encoded size. Returns `None`
/// if the encoding is incomplete.
pub(crate) fn read(bytes: &[u8]) -> Result<Option<(u64, usize)>, Reason> {
    // The top two bits of the first byte give the size. `least` is the smallest value that does not
    // fit in the next shorter encoding.
    let (value, size, least) = match *bytes {
        [first @ ..0x40, ..] => return Ok(Some((u64::from(first), 1))),
        [a @ 0x40..0x80, b, ..] => (u16::from_be_bytes([a & 0x3f, b]).into(), 2, 1 << 6),
        [a @ 0x80..0xc0, b, c, d, ..] => {
            (u32::from_be_bytes([a & 0x3f, b, c, d]).into(), 4, 1 << 14)
        }
        [0xc0..=0xff, ..] if let Some(all) = bytes.first_chunk() => {
            (u64::from_be_bytes(*all) % VALUE_LIMIT, 8, 1 << 30)
        }
        [..] => return Ok(None),
    };
    if value < least { Err(Reason::BadFrame) } else { Ok(Some((value, size))) }
}

/// Decodes a payload that consists of one integer.
pub(crate) fn read_whole(bytes: &[u8]) -> Result<u64, Reason> {
    let mut cursor = Cursor::new(bytes);
    let number = cursor.read_varint()?;
    cursor.finish().map(|()| number)
}

/// A reader for a complete frame payload. Reading past the end fails with `Reason::BadFrame`.
#[derive(Clone, Copy)]
pub(crate) struct Cursor<'a>(&'a [u8]);

impl<'a> Cursor<'a> {
    pub(crate) const fn new(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    pub(crate) const fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn read_u8(&mut self) -> Result<u8, Reason> {
        let (first, rest) = self.0.split_first().ok_or(Reason::BadFrame)?;
        self.0 = rest;
        Ok(*first)
    }

    /// Reads a byte that must be 0 or 1.
    pub(crate) fn read_bool(&mut self) -> Result<bool, Reason> {
        let byte = self.read_u8()?;
        if byte <= 1 { Ok(byte == 1) } else { Err(Reason::BadFrame) }
    }

    pub(crate) fn read_array<const N: usize>(&mut self) -> Result<[u8; N], Reason> {
        let (array, rest) = self.0.split_first_chunk().ok_or(Reason::BadFrame)?;
        self.0 = rest;
        Ok(*array)
    }

    pub(crate) fn read_varint(&mut self) -> Result<u64, Reason> {
        if let [short @ ..0x40, rest @ ..] = self.0 {
            self.0 = rest;
            return Ok(u64::from(*short));
        }
        let (value, size) = read(self.0)?.ok_or(Reason::BadFrame)?;
        self.0 = self.0.get(size..).ok_or(Reason::BadFrame)?;
        Ok(value)
    }

    /// Reads a length-prefixed byte string.
    pub(crate) fn read_length_prefixed(&mut self) -> Result<&'a [u8], Reason> {
        let size = usize::try_from(self.read_varint()?).map_err(|_| Reason::BadFrame)?;
        let (text, rest) = self.0.split_at_checked(size).ok_or(Reason::BadFrame)?;
        self.0 = rest;
        Ok(text)
    }

    /// Fails if any of the payload is left unread.
    pub(crate) fn finish(self) -> Result<(), Reason> {
        if self.is_empty() { Ok(()) } else { Err(Reason::BadFrame) }
    }
}

/// Converts a length or count to `u64`, saturating on overflow.
pub(crate) fn to_u64(count: usize) -> u64 {
    u64::try_from(count).unwrap_or(u64::MAX)
}

/// Converts a `u64` to `usize`. Values that do not fit saturate, which in effect means "unlimited".
pub(crate) fn to_usize(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::BytesMut;

    #[test]
    fn varints_round_trip() {
        for shift in 0..62 {
            for value in [(1 << shift) - 1, 1 << shift, (1 << shift) + 1] {
                let mut out = BytesMut::new();
                put(&mut out, value);
                assert_eq!(read(&out), Ok(Some((value, out.len()))), "{value}");
                assert_eq!(encoded_len(value), out.len(), "{value}");
                for cut in 0..out.len() {
                    assert_eq!(read(&out[..cut]), Ok(None), "{value} cut at {cut}");
                }
            }
        }
    }

    #[test]
    fn non_minimal_varints_are_rejected() {
        let longer: [&[u8]; 4] = [
            &[0x40, 0x3f],
            &[0x80, 0, 0x3f, 0xff],
            &[0x80, 0, 0, 0],
            &[0xc0, 0, 0, 0, 0x3f, 0xff, 0xff, 0xff],
        ];
        for bytes in longer {
            assert_eq!(read(bytes), Err(Reason::BadFrame), "{bytes:?}");
        }
    }
}
