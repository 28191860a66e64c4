//! How a handshake says which run of a node it speaks with.

use crate::head::Fields;
use crate::id::Boot;
use alloc::format;
use alloc::string::String;

/// The run of a node that a handshake names: once, in 16 digits.
pub(crate) fn read_boot(fields: &Fields) -> Option<Boot> {
    let mut values = fields.all(NODE);
    parse_boot(values.next().filter(|_| values.next().is_none())?)
}

/// The run that these digits name.
pub(super) fn parse_boot(value: &[u8]) -> Option<Boot> {
    let digits = core::str::from_utf8(value).ok().filter(|text| text.len() == 16)?;
    let plain = digits.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'));
    let number = u64::from_str_radix(digits, 16).ok().filter(|number| plain && *number != 0)?;
    Some(Boot(number))
}

/// Names the run of the node that says this.
pub(crate) fn push_boot(fields: &mut Fields, boot: Boot) {
    fields.push(NODE.as_bytes(), String::as_bytes(&format!("{:016x}", boot.0)));
}

/// The field by which each end says which run of its node it is.
const NODE: &str = "x-pico-node";
