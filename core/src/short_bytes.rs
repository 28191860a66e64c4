//! Copies and compares short byte strings without calling `memcpy` or `memcmp`.
//!
//! HTTP headers are assembled from dozens of short strings, and with musl the call overhead exceeds
//! the cost of the copy. These functions instead access the start and the end of a string as two
//! fixed-size blocks, which may overlap.

use alloc::vec::Vec;
use bytes::BytesMut;

/// A buffer with a fast path for appending short slices.
pub(crate) trait ExtendShort {
    /// Equivalent to `extend_from_slice`, but faster for up to 32 bytes.
    fn extend_short(&mut self, bytes: &[u8]);
}

macro_rules! extend_short {
    ($buffer:ty) => {
        impl ExtendShort for $buffer {
            #[inline]
            fn extend_short(&mut self, bytes: &[u8]) {
                #[inline]
                fn by_ends<const N: usize>(buffer: &mut $buffer, bytes: &[u8]) {
                    let (first, last) = ends::<N>(bytes).expect("the caller checked the length");
                    let before_last = buffer.len() + bytes.len() - N;
                    if bytes.len() > N {
                        buffer.extend_from_slice(first);
                        buffer.truncate(before_last);
                    }
                    buffer.extend_from_slice(last);
                }
                match bytes.len() {
                    0 => {}
                    1 => by_ends::<1>(self, bytes),
                    2..4 => by_ends::<2>(self, bytes),
                    4..8 => by_ends::<4>(self, bytes),
                    8..16 => by_ends::<8>(self, bytes),
                    16..=32 => by_ends::<16>(self, bytes),
                    _ => self.extend_from_slice(bytes),
                }
            }
        }
    };
}

extend_short!(Vec<u8>);
extend_short!(BytesMut);

/// Equivalent to `==`, but faster for 4 to 32 bytes.
#[inline]
pub(crate) fn equal(one: &[u8], other: &[u8]) -> bool {
    match one.len() {
        len if len != other.len() => false,
        4..8 => ends::<4>(one) == ends(other),
        8..16 => ends::<8>(one) == ends(other),
        16..=32 => ends::<16>(one) == ends(other),
        _ => one == other,
    }
}

#[inline]
fn ends<const N: usize>(bytes: &[u8]) -> Option<(&[u8; N], &[u8; N])> {
    bytes.first_chunk().zip(bytes.last_chunk())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_piece_of_any_length_is_appended_as_it_is() {
        let (mut vector, mut bytes, mut plain) = (Vec::new(), BytesMut::new(), Vec::new());
        for len in 0..70 {
            let piece: Vec<u8> = (len..2 * len).collect();
            vector.extend_short(&piece);
            bytes.extend_short(&piece);
            plain.extend_from_slice(&piece);
            assert!(vector == plain && bytes == plain, "{len}");
        }
    }

    #[test]
    fn a_difference_is_found_wherever_it_stands() {
        let zeros = [0; 70];
        for len in 0..zeros.len() {
            assert!(equal(&zeros[..len], &zeros[..len]) && !equal(&zeros[..len], &zeros[..=len]));
            for at in 0..len {
                let mut other = zeros;
                other[at] = 1;
                assert!(!equal(&zeros[..len], &other[..len]), "{at} of {len}");
            }
        }
    }
}
