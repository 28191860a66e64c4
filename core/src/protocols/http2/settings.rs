//! The SETTINGS frame and its parameters (RFC 9113, section 6.5).

use super::frame::{self, Kind};
use super::hpack;
use crate::basics::limits::Limits;
use crate::basics::outbox::Outbox;
use crate::basics::prelude::*;

pub(super) const HEADER_TABLE_SIZE: u16 = 0x1;
pub(super) const ENABLE_PUSH: u16 = 0x2;
pub(super) const MAX_CONCURRENT_STREAMS: u16 = 0x3;
pub(super) const INITIAL_WINDOW_SIZE: u16 = 0x4;
pub(super) const MAX_FRAME_SIZE: u16 = 0x5;
pub(super) const MAX_HEADER_LIST_SIZE: u16 = 0x6;
/// The setting by which a server enables extended CONNECT (RFC 8441, section 3).
pub(super) const ENABLE_CONNECT_PROTOCOL: u16 = 0x8;

/// Returns the value of `MAX_HEADER_LIST_SIZE` that covers all heads within the limits. A peer
/// counts 32 bytes of overhead per field, including pseudo-headers (RFC 9113, section 6.5.2).
pub(super) fn header_list_size(limits: &Limits) -> usize {
    limits.head_bytes.saturating_add(limits.head_fields.saturating_add(8).saturating_mul(32))
}

/// Iterates over the identifiers and values in a SETTINGS payload, in order.
pub(super) fn parse(payload: &[u8]) -> impl Iterator<Item = (u16, u32)> {
    payload.as_chunks().0.iter().map(|[a, b, c, d, e, f]| {
        (u16::from_be_bytes([*a, *b]), u32::from_be_bytes([*c, *d, *e, *f]))
    })
}

/// Writes a SETTINGS frame. Callers omit settings that have their default value.
pub(super) fn put(out: &mut Outbox, settings: &[(u16, usize)]) {
    let mut payload = Vec::with_capacity(settings.len() * 6);
    for (setting, value) in settings {
        let value = u32::try_from(*value).unwrap_or(u32::MAX);
        payload.extend_from_slice(&setting.to_be_bytes());
        payload.extend_from_slice(&value.to_be_bytes());
    }
    frame::put(out, Kind::Settings, 0, 0, &payload);
}

const _: () = assert!(hpack::TABLE_BYTES == 4096, "SETTINGS must announce a non-default size");
