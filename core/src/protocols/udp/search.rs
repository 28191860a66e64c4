//! The header with which a call asks for its client's session, and for no new one.

use crate::basics::prelude::*;
use crate::protocols::head::{Fields, RequestHead};
use crate::protocols::http1::rules::SESSION_HEADER;

/// One attempt in the search for the agent that has a client's session (`spec/udp.md`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct SessionSearch {
    /// Which of the owning node's tunnels for the endpoint gets the call.
    pub(crate) tunnel_index: usize,
}

impl SessionSearch {
    pub(crate) fn from_request(head: &RequestHead) -> Option<Self> {
        let text = str::from_utf8(head.fields.get(SESSION_HEADER)?).ok()?;
        Some(Self { tunnel_index: text.parse().ok()? })
    }

    pub(crate) fn write_header(self, fields: &mut Fields) {
        fields.push(SESSION_HEADER.as_bytes(), self.tunnel_index.to_string().as_bytes());
    }

    pub(crate) fn remove_header(fields: &mut Fields) {
        fields.retain_by_name(|name| name != SESSION_HEADER.as_bytes());
    }
}
