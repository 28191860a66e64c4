//! The handshake headers that request and grant a shortcut: a direct tunnel from an agent to an
//! entry node (`spec/shortcuts.md`).

use super::node::parse_instance_id;
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::protocols::head::Fields;

/// The `x-pico-shortcut` header. An agent sends it to request a shortcut (a direct tunnel to an
/// entry node), and a node echoes it to grant one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ShortcutHeader {
    /// The instance ID of the entry node, to which the agent wants a direct tunnel.
    pub(crate) entry_node: InstanceId,
    /// The instance ID of the owning node, which holds the agent's regular tunnel.
    pub(crate) owning_node: InstanceId,
}

impl ShortcutHeader {
    /// Parses the shortcut header. Returns `None` if it is missing or malformed.
    pub(crate) fn from_headers(fields: &Fields) -> Option<Self> {
        let mut words = fields.get(HEADER_NAME)?.splitn(2, |byte| *byte == b' ');
        let entry_node = parse_instance_id(words.next()?)?;
        let owning_node = parse_instance_id(words.next()?)?;
        (entry_node != owning_node).then_some(Self { entry_node, owning_node })
    }

    /// Adds the shortcut header to a handshake's headers.
    pub(crate) fn write_header(self, fields: &mut Fields) {
        let value = format!("{:016x} {:016x}", self.entry_node.0, self.owning_node.0);
        fields.push(HEADER_NAME.as_bytes(), value.as_bytes());
    }
}

const HEADER_NAME: &str = "x-pico-shortcut";
