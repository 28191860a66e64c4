//! Decompresses captured bodies, with bounds on the input, the output and the decoder's memory.

use flate2::read::{DeflateDecoder, MultiGzDecoder, ZlibDecoder};
use ruzstd::decoding::StreamingDecoder;
use std::io::{self, Read};

/// Why decompressed data is not the whole content.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("the content encoding is not supported")]
    Unsupported,
    #[error("the compressed data is invalid or incomplete")]
    Invalid,
    #[error("only the first 4 MiB of decompressed data are shown")]
    TooLarge,
    #[error("the decompressed data is compressed again, and is too large to decompress")]
    Nested,
}

/// Returns whether `data`, which came from a body of `captured` bytes, may be decompressed.
///
/// Empty members, frames and blocks take time but produce no output, and an outer encoding can
/// multiply them. Real compressed data hardly shrinks again, so this limit keeps the time
/// proportional to the captured bytes.
pub(super) const fn may_decompress(data: &[u8], captured: usize) -> bool {
    data.len() <= captured + NESTED_GROWTH_MAX
}

/// Appends at most `limit` decompressed bytes to the empty vector `output`. After an error,
/// `output` holds what could be decompressed.
pub(super) fn decompress(
    encoding: &[u8],
    input: &[u8],
    output: &mut Vec<u8>,
    limit: usize,
) -> Result<(), Error> {
    match &*encoding.to_ascii_lowercase() {
        b"gzip" | b"x-gzip" => read_limited(MultiGzDecoder::new(input), output, limit),
        b"deflate" if has_zlib_header(input) => {
            read_limited(ZlibDecoder::new(input), output, limit)
        }
        // Some servers omit the zlib header (RFC 9110, section 8.4.1.2).
        b"deflate" => read_limited(DeflateDecoder::new(input), output, limit),
        // The decoder would allocate up to 1 GiB for a large window, which is not valid in HTTP.
        b"br" if input.first().is_some_and(|byte| byte & 0x7f == BROTLI_LARGE_WINDOW) => {
            Err(Error::Invalid)
        }
        b"br" => read_limited(brotli_decompressor::Decompressor::new(input, 4096), output, limit),
        b"zstd" => {
            let mut frames = input;
            while !frames.is_empty() {
                let frame =
                    StreamingDecoder::new_with_max_window_size(&mut frames, ZSTD_WINDOW_MAX);
                read_limited(frame.map_err(|_| Error::Invalid)?, output, limit)?;
            }
            Ok(())
        }
        _ => Err(Error::Unsupported),
    }
}

fn read_limited(mut decoder: impl Read, output: &mut Vec<u8>, limit: usize) -> Result<(), Error> {
    let mut piece = [0; 4096];
    loop {
        let count = decoder.read(&mut piece).map_err(|_: io::Error| Error::Invalid)?;
        let capacity = limit - output.len();
        output.extend_from_slice(&piece[..count.min(capacity)]);
        match count {
            0 => return Ok(()),
            count if count > capacity => return Err(Error::TooLarge),
            _ => {}
        }
    }
}

/// Checks the compression method and the check bits of RFC 1950, section 2.2.
fn has_zlib_header(input: &[u8]) -> bool {
    let is_valid =
        |head: &[u8; 2]| head[0] & 0x0f == 8 && u16::from_be_bytes(*head).is_multiple_of(31);
    input.first_chunk().is_some_and(is_valid)
}

/// The maximum size of the decompressed content of one body.
pub(super) const DECOMPRESSED_MAX: usize = 4 * 1024 * 1024;
/// How many bytes an outer encoding can add to the compressed data inside it.
const NESTED_GROWTH_MAX: usize = 256 * 1024;
/// The largest window that HTTP allows for zstd (RFC 9659).
const ZSTD_WINDOW_MAX: u64 = 8 * 1024 * 1024;
/// The first seven bits of a Brotli stream with a window above 16 MiB (RFC 9841).
const BROTLI_LARGE_WINDOW: u8 = 0x11;
