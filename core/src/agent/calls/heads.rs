//! Changes that the agent makes to HTTP headers between the node and the service.

use super::host_rewrite::HostRewrite;
use crate::agent::backends::Backend;
use crate::agent::options::ForwardedHost;
use crate::basics::prelude::*;
use crate::interface::host::Transport;
use crate::protocols::head::{Fields, RequestHead};
use crate::protocols::http1::rules;

/// Prepares request headers for the service: strips hop-by-hop and Pico's internal headers, and
/// sets `Host` as the backend is configured. If `Host` is rewritten, returns the mapping that
/// translates the response headers back.
pub(super) fn prepare_request(
    head: &mut RequestHead,
    upgrade: bool,
    backend: &Backend,
) -> Option<Box<HostRewrite>> {
    strip_internal_headers(&mut head.fields, upgrade);
    if let Some(host) = &backend.host_override {
        let tls = backend.transport != Transport::Plain;
        let rewrite = HostRewrite::rewrite_request(head, host, &backend.authority, tls);
        if backend.forwarded_host == ForwardedHost::Local {
            set_local_forwarded_headers(&mut head.fields, host, tls);
        }
        return rewrite;
    }
    if head.fields.get("host").is_none() {
        // An HTTP/1.0 client can omit `Host`, but many services require it.
        head.fields.push_front(b"Host", backend.authority.as_bytes());
    }
    None
}

/// Returns a request as the service receives it, but with placeholders for header rules' values.
pub(super) fn with_masked_rules(head: &RequestHead, backend: &Backend) -> RequestHead {
    let mut masked = head.clone();
    if let Some(rules) = &backend.header_rules {
        rules.apply_masked(&mut masked.fields);
    }
    masked
}

/// Prepares the headers of a replay, whose `Host` has been rewritten already or edited on purpose.
pub(super) fn prepare_replay(head: &mut RequestHead, backend: &Backend) {
    strip_internal_headers(&mut head.fields, false);
    if head.fields.get("host").is_none() {
        head.fields.push_front(b"Host", backend.authority.as_bytes());
    }
}

/// Removes hop-by-hop and Pico's internal headers, but keeps `TE: trailers`.
#[inline]
fn strip_internal_headers(fields: &mut Fields, upgrade: bool) {
    let trailers = rules::has_te_trailers(fields);
    rules::strip_hop_by_hop_with(fields, upgrade, rules::is_pico_header);
    if trailers {
        rules::accept_trailers(fields);
    }
}

/// Makes the `X-Forwarded-*` headers name the service's own origin. Frameworks build an origin from
/// all of them and compare it with `Origin`, so the scheme and the port must match too.
fn set_local_forwarded_headers(fields: &mut Fields, host: &str, tls: bool) {
    let others = [&b"x-forwarded-port"[..], b"x-forwarded-scheme", b"x-forwarded-ssl"];
    fields.retain(|name, _| !others.iter().any(|other| rules::is(name, other)));
    fields.set(b"X-Forwarded-Host", host.as_bytes());
    fields.set(b"X-Forwarded-Proto", if tls { b"https" } else { b"http" });
}

/// Returns the ID of the client's connection, if the request uses connection-bound authentication
/// such as NTLM.
pub(super) fn client_connection_id(head: &RequestHead) -> Option<u64> {
    let text = head.fields.get(rules::CONNECTION_ID_HEADER)?;
    u64::from_str_radix(core::str::from_utf8(text).ok()?, 16).ok()
}
