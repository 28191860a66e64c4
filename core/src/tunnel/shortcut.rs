//! The handshake headers that request and grant a shortcut (`spec/shortcuts.md`).

use super::node::parse_boot;
use crate::head::Fields;
use crate::id::Boot;
use alloc::format;

/// The `x-pico-shortcut` header. An agent sends it to request a shortcut, and a node echoes it to
/// grant one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ShortcutField {
    /// The entry node, at which the shortcut ends.
    pub(crate) first: Boot,
    /// The owning node, which holds the tunnel that the shortcut bypasses.
    pub(crate) holder: Boot,
    /// Whether the owning node may splice the connection through to the entry node.
    pub(crate) splice: bool,
}

impl ShortcutField {
    /// Parses the shortcut header. Returns `None` if it is missing or malformed.
    pub(crate) fn read(fields: &Fields) -> Option<Self> {
        let mut words = fields.get(NAME)?.splitn(3, |byte| *byte == b' ');
        let (first, holder) = (parse_boot(words.next()?)?, parse_boot(words.next()?)?);
        let splice = words.next();
        let fits = first != holder && matches!(splice, None | Some(b"splice"));
        fits.then_some(Self { first, holder, splice: splice.is_some() })
    }

    /// Adds the shortcut header to a handshake's headers.
    pub(crate) fn push(self, fields: &mut Fields) {
        let splice = if self.splice { " splice" } else { "" };
        let value = format!("{:016x} {:016x}{splice}", self.first.0, self.holder.0);
        fields.push(NAME.as_bytes(), value.as_bytes());
    }
}

const NAME: &str = "x-pico-shortcut";

/// The header by which a node that opens a link announces that it accepts shortcuts.
pub(crate) const TAKES_SHORTCUTS: &str = "x-pico-shortcuts";

/// The header in which the owning node forwards the agent's address for a spliced shortcut.
pub(crate) const AGENT_ADDRESS: &str = "x-pico-agent";
