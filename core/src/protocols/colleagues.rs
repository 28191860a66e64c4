//! The headers with which a private TCP endpoint admits other users (`spec/tcp.md`).
//!
//! The entry node verifies who a client is. Only the node with the tunnel knows whom the tunnel's
//! agent allows.

use crate::basics::prelude::*;
use crate::protocols::checked;
use crate::protocols::head::Fields;
use crate::protocols::http1::rules::COLLEAGUE_HEADER;

/// The users whom a private agent admits beside its own.
#[derive(Clone, Default, Debug)]
pub(crate) struct Colleagues {
    pub(crate) names: BTreeSet<String>,
    /// When the agent first stated the names, in Unix seconds, or 0 if that is not known.
    pub(crate) since: u64,
}

impl Colleagues {
    /// Reads the list of a registration. A malformed list admits nobody.
    pub(crate) fn from_headers(fields: &Fields) -> Option<Self> {
        let value = str::from_utf8(fields.single_value(LIST_HEADER)?).ok()?;
        let (since, names) = value.split_once(' ')?;
        let names = names.split(' ').filter(|name| is_user_name(name)).map(String::from);
        Some(Self { names: names.collect(), since: since.parse().ok()? })
    }

    pub(crate) fn write_header(&self, fields: &mut Fields) {
        let names: Vec<_> =
            self.names.iter().map(String::as_str).filter(|name| is_user_name(name)).collect();
        if !names.is_empty() {
            let value = format!("{} {}", self.since, names.join(" "));
            fields.push(LIST_HEADER.as_bytes(), value.as_bytes());
        }
    }

    /// Returns whether the list admits a user whose name was last deleted at `deleted_at`, or never
    /// if that is 0. A name that was deleted after the agent stated it can belong to another person.
    pub(crate) fn admits(&self, name: &str, deleted_at: u64) -> bool {
        self.names.contains(name) && (deleted_at == 0 || deleted_at < self.since)
    }
}

/// Returns the user whose login the entry node has verified for a TCP call.
pub(crate) fn caller(fields: &Fields) -> Option<&str> {
    str::from_utf8(fields.single_value(COLLEAGUE_HEADER)?).ok().filter(|name| is_user_name(name))
}

/// Returns whether a TCP call may reach only an agent that lists its [`caller`].
pub(crate) fn is_guest_call(fields: &Fields) -> bool {
    fields.get(COLLEAGUE_HEADER).is_some() && checked::read(fields) != Some(true)
}

/// Returns whether `text` can be the name of a tenant.
pub(crate) fn is_user_name(text: &str) -> bool {
    (1..=USER_NAME_MAX).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit())
}

/// The maximum length of a tenant's name, which leaves half of a DNS label for the rest.
pub(crate) const USER_NAME_MAX: usize = 32;
const LIST_HEADER: &str = "x-pico-colleagues";
