//! CORS preflights that need no credentials (`spec/access.md`).

use crate::protocols::head::{Fields, RequestHead};
use crate::protocols::http1::rules;
use http::Method;

/// Returns whether a request is a CORS preflight as browsers send it: without a body or an upgrade.
pub(crate) fn is_preflight(head: &RequestHead) -> bool {
    let has = |name| head.fields.get(name).is_some();
    head.method == Method::OPTIONS
        && has("origin")
        && has("access-control-request-method")
        && !has("transfer-encoding")
        && !has("upgrade")
        && head.fields.all("content-length").all(|length| length == b"0")
}

/// Removes all but the CORS headers from the response to a preflight. Many services answer
/// `OPTIONS` like `GET`, and the client has presented no credentials.
pub(crate) fn strip_preflight_response(fields: &mut Fields) {
    const CORS_HEADER_PREFIX: &[u8] = b"access-control-";
    fields.retain(|name, _| {
        name.get(..CORS_HEADER_PREFIX.len())
            .is_some_and(|start| start.eq_ignore_ascii_case(CORS_HEADER_PREFIX))
            || [&b"allow"[..], b"date", b"vary"].iter().any(|kept| rules::is(name, kept))
    });
}
