//! Protects unauthenticated loopback ports against DNS rebinding (`spec/admin.md`).
//!
//! A web page can make its own host name resolve to a loopback address. Its requests then reach
//! the port, but still carry the page's name in `Host`.

use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::protocols::head::RequestHead;
use crate::routing::{host_name, host_of};

/// Returns whether a request is addressed to an IP address, to `localhost` or to one of `names`.
/// A request without a host is allowed, because browsers always send one.
pub(crate) fn is_host_allowed(head: &RequestHead, names: &[String]) -> bool {
    let host = match host_of(head) {
        Ok(host) => host,
        Err(reason) => return reason == Reason::MissingEndpoint,
    };
    host_name(host).is_none_or(|name| {
        let mut allowed = names.iter().map(String::as_str).chain(["localhost"]);
        host.is_empty() || allowed.any(|allowed| name.eq_ignore_ascii_case(allowed.as_bytes()))
    })
}
