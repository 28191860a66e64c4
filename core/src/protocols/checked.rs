//! The mark with which an entry node states whether a call has passed a check (`spec/link.md`).
//!
//! The entry node cannot refuse an unchecked call by itself, because its routes may be stale. Only
//! the node with the tunnel knows what the call's agent has declared.

use crate::basics::reason::Reason;
use crate::protocols::head::{Fields, ResponseHead};
use crate::protocols::http1::rules::{CHECKED_HEADER, ERROR_HEADER};
use http::StatusCode;

/// Marks a call. In the response to a link's handshake, the mark announces that the node enforces it.
pub(crate) fn mark(fields: &mut Fields, is_checked: bool) {
    fields.push(CHECKED_HEADER.as_bytes(), if is_checked { b"1" } else { b"0" });
}

/// Returns the mark, if there is one. An unknown value counts as unchecked.
pub(crate) fn read(fields: &Fields) -> Option<bool> {
    fields.get(CHECKED_HEADER).map(|value| value == b"1")
}

/// Builds the response that refuses an unchecked call.
pub(crate) fn build_refusal() -> ResponseHead {
    let mut fields = Fields::new();
    fields.push(b"content-length", b"0");
    fields.push(ERROR_HEADER.as_bytes(), Reason::Forbidden.codes().code.as_bytes());
    mark(&mut fields, false);
    ResponseHead::new(StatusCode::FORBIDDEN, b"", fields)
}

/// Returns whether `head` is a [`build_refusal`].
pub(crate) fn is_refusal(head: &ResponseHead) -> bool {
    head.status == StatusCode::FORBIDDEN && read(&head.fields) == Some(false)
}
