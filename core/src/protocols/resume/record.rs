//! The records in which a call carries a resumable connection.

use crate::basics::varint::{to_u64, to_usize};
use bytes::{BufMut as _, BytesMut};

pub(super) const DATA: u8 = 0;
pub(super) const FIN: u8 = 1;
pub(super) const RESET: u8 = 2;
pub(super) const ACK: u8 = 3;
pub(super) const CREDIT: u8 = 4;
pub(super) const RELEASE: u8 = 5;
pub(super) const PING: u8 = 6;

/// The value of a RELEASE that pins a connection to its call.
pub(super) const RELEASE_VALUE_PIN: u32 = 0;

/// The length of a record's type and value.
pub(super) const HEADER_BYTES: usize = 5;

/// Appends a record's type and value.
pub(super) fn put_header(out: &mut BytesMut, kind: u8, value: u32) {
    out.put_u8(kind);
    out.put_u32(value);
}

/// Converts a number of bytes to a record's value, modulo 2^32.
pub(super) fn count_to_value(count: usize) -> u32 {
    let [.., a, b, c, d] = to_u64(count).to_be_bytes();
    u32::from_be_bytes([a, b, c, d])
}

/// An incremental parser for one direction of a call. It buffers no payload.
#[derive(Default, Debug)]
pub(crate) struct Reader {
    header: [u8; HEADER_BYTES],
    header_bytes_read: usize,
    /// The number of payload bytes that the current DATA record still lacks.
    payload_remaining: usize,
    is_pinned_to_call: bool,
}

/// The meaning of the bytes that a [`Reader`] has consumed.
pub(super) enum Item {
    Incomplete,
    Header(u8, u32),
    Payload,
}

/// What a part of a call contains, as far as it matters to a node.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct ScanSummary {
    /// The number of the connection's own bytes.
    pub(crate) payload_bytes: usize,
    /// The first of those bytes.
    pub(crate) first_byte: Option<u8>,
    pub(crate) fin: bool,
    pub(crate) reset: bool,
    /// Whether the client or the service has sent or read anything.
    pub(crate) is_active: bool,
}

impl Reader {
    /// Consumes the start of `bytes`, and returns its length and meaning.
    pub(super) fn read(&mut self, bytes: &[u8]) -> (usize, Item) {
        if self.payload_remaining > 0 {
            let count = self.payload_remaining.min(bytes.len());
            self.payload_remaining -= count;
            return (count, Item::Payload);
        }
        let count = bytes.len().min(HEADER_BYTES - self.header_bytes_read);
        self.header
            .iter_mut()
            .skip(self.header_bytes_read)
            .zip(bytes)
            .for_each(|(to, from)| *to = *from);
        self.header_bytes_read += count;
        if self.header_bytes_read < HEADER_BYTES {
            return (count, Item::Incomplete);
        }
        let [kind, value @ ..] = self.header;
        let value = u32::from_be_bytes(value);
        self.header_bytes_read = 0;
        self.payload_remaining = if kind == DATA { to_usize(value.into()) } else { 0 };
        self.is_pinned_to_call |= (kind, value) == (RELEASE, RELEASE_VALUE_PIN);
        (count, Item::Header(kind, value))
    }

    /// Returns whether the sender has pinned the connection to this call.
    pub(crate) const fn is_pinned_to_call(&self) -> bool {
        self.is_pinned_to_call
    }

    /// Consumes all of `bytes`, without validating them.
    pub(crate) fn scan(&mut self, mut bytes: &[u8]) -> ScanSummary {
        let mut summary = ScanSummary::default();
        while let Some(first) = bytes.first() {
            let (count, item) = self.read(bytes);
            summary.is_active |= matches!(item, Item::Payload | Item::Header(FIN | CREDIT, _));
            match item {
                Item::Payload => {
                    summary.payload_bytes += count;
                    summary.first_byte.get_or_insert(*first);
                }
                Item::Header(FIN, _) => summary.fin = true,
                Item::Header(RESET, _) => summary.reset = true,
                Item::Header(..) | Item::Incomplete => {}
            }
            bytes = bytes.get(count..).unwrap_or_default();
        }
        summary
    }
}

/// Observes both directions of a call, so that statistics count only the connection's own bytes.
#[derive(Default, Debug)]
pub(crate) struct Readers {
    pub(crate) caller: Reader,
    pub(crate) callee: Reader,
}
