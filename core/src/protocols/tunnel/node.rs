//! The handshake between nodes: its paths, and the `x-pico-node` header with the instance ID.

use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::protocols::head::Fields;

/// Reads the instance ID from the `x-pico-node` header, which must occur exactly once.
pub(crate) fn read_instance_id(fields: &Fields) -> Option<InstanceId> {
    parse_instance_id(fields.single_value(NODE_HEADER)?)
}

/// Parses a nonzero instance ID from exactly 16 lowercase hexadecimal digits.
pub(super) fn parse_instance_id(value: &[u8]) -> Option<InstanceId> {
    let digits = core::str::from_utf8(value).ok().filter(|text| text.len() == 16)?;
    let plain = digits.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'));
    let number = u64::from_str_radix(digits, 16).ok().filter(|number| plain && *number != 0)?;
    Some(InstanceId(number))
}

/// Adds the `x-pico-node` header with the sender's instance ID.
pub(crate) fn push_instance_id(fields: &mut Fields, instance: InstanceId) {
    fields.push(NODE_HEADER.as_bytes(), String::as_bytes(&format!("{:016x}", instance.0)));
}

/// The name of the header in which a node sends its instance ID.
const NODE_HEADER: &str = "x-pico-node";

/// The path on which nodes open links to each other.
pub(crate) const LINK_PATH: &str = "/pico/v1/node";

/// The path to which nodes send gossip sync requests.
pub(crate) const SYNC_PATH: &str = "/pico/v1/gossip";
