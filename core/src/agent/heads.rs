//! What an agent changes in the heads that pass between a node and its service.

use super::host_rewrite::HostRewrite;
use super::listener::Listener;
use crate::head::RequestHead;
use crate::host::Wire;
use crate::http1::rules;
use alloc::boxed::Box;

/// Makes a request's head fit for the service: what is for Pico alone goes, `Host` becomes what
/// the listener wants. Returns what has to be taken back in the response.
pub(super) fn prepare(
    head: &mut RequestHead,
    upgrade: bool,
    listener: &Listener,
) -> Option<Box<HostRewrite>> {
    let trailers = rules::keeps_trailers(&head.fields);
    rules::strip(&mut head.fields, upgrade, rules::is_pico);
    if trailers {
        rules::accept_trailers(&mut head.fields);
    }
    if let Some(host) = &listener.host {
        return HostRewrite::request(head, host, &listener.authority, listener.wire != Wire::Plain);
    }
    if head.fields.get("host").is_none() {
        // A client of HTTP/1.0 may say none, and many services want one.
        head.fields.push_front(b"Host", listener.authority.as_bytes());
    }
    None
}

/// By which connection of somebody who has signed in there a request came.
pub(super) fn connection(head: &RequestHead) -> Option<u64> {
    let text = head.fields.get(rules::CONNECTION)?;
    u64::from_str_radix(core::str::from_utf8(text).ok()?, 16).ok()
}
