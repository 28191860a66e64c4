//! How a handshake asks for a shortcut, and grants it (`spec/shortcuts.md`).

use super::node::parse_boot;
use crate::head::Fields;
use crate::id::Boot;
use alloc::format;

/// What an agent asks for, and a node repeats if it agrees.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ShortcutField {
    /// The node at which the shortcut is to end.
    pub(crate) first: Boot,
    /// The node for whose tunnel it stands in.
    pub(crate) holder: Boot,
    /// Whether it may run through that one.
    pub(crate) splice: bool,
}

impl ShortcutField {
    /// What a handshake says, if it does so in due form.
    pub(crate) fn read(fields: &Fields) -> Option<Self> {
        let mut words = fields.get(NAME)?.splitn(3, |byte| *byte == b' ');
        let (first, holder) = (parse_boot(words.next()?)?, parse_boot(words.next()?)?);
        let splice = words.next();
        let fits = first != holder && matches!(splice, None | Some(b"splice"));
        fits.then_some(Self { first, holder, splice: splice.is_some() })
    }

    /// Has a handshake say it.
    pub(crate) fn push(self, fields: &mut Fields) {
        let splice = if self.splice { " splice" } else { "" };
        let value = format!("{:016x} {:016x}{splice}", self.first.0, self.holder.0);
        fields.push(NAME.as_bytes(), value.as_bytes());
    }
}

const NAME: &str = "x-pico-shortcut";

/// The field by which the dialler of a link says that shortcuts may end at it.
pub(crate) const TAKES_SHORTCUTS: &str = "x-pico-shortcuts";

/// The field by which the holder says where the agent of a splice is.
pub(crate) const AGENT_ADDRESS: &str = "x-pico-agent";
