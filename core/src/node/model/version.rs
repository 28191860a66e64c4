//! The versions of Pico that the members of a cluster report.

use crate::cluster::gossip::{METADATA_PROGRAM, Member};

/// Returns the version of Pico that a node reports.
pub(in crate::node) fn version(member: &Member) -> Option<[u32; 3]> {
    let (_, text) = member.notes.iter().find(|entry| entry.0 == METADATA_PROGRAM)?;
    let mut numbers = text.split(['.', '-']).map(|number| number.parse().unwrap_or(0));
    Some(core::array::from_fn(|_| numbers.next().unwrap_or(0)))
}
