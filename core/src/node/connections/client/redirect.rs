//! Redirects from plain HTTP to HTTPS (`spec/tls.md`, "Redirects").

use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::protocols::head::RequestHead;
use crate::proxy::local_response::{self, Reply};
use http::Method;

/// Builds the redirect to the requested URL with the scheme `https` and `port`.
///
/// # Errors
///
/// [`Reason::BadRequest`] if the request has no host, or if its target is neither a path nor an
/// absolute URL.
pub(super) fn to_https(head: &RequestHead, port: u16) -> Result<Reply, Reason> {
    let (authority, target, absolute) = match head.absolute()? {
        Some(absolute) => (absolute.authority, absolute.origin, true),
        None => (head.fields.get("host").unwrap_or_default(), head.target(), false),
    };
    let host = without_port(authority);
    let rooted = target.starts_with(b"/");
    if host.is_empty() || !(rooted || absolute) {
        return Err(Reason::BadRequest);
    }
    let port = if port == 443 { String::new() } else { format!(":{port}") };
    let slash: &[u8] = if rooted { b"" } else { b"/" };
    let location = [b"https://", host, port.as_bytes(), slash, target].concat();
    // Use 301 for GET and HEAD, because old clients do not support 308. Other methods need 308,
    // because 301 allows a POST to become a GET.
    let old = head.method == Method::GET || head.method == Method::HEAD;
    Ok(local_response::redirect(if old { 301 } else { 308 }, &location))
}

/// Removes the port from an authority. An IPv6 address keeps its brackets.
fn without_port(authority: &[u8]) -> &[u8] {
    let end = match authority.iter().position(|byte| *byte == b']') {
        Some(bracket) => bracket + 1,
        None => authority.iter().position(|byte| *byte == b':').unwrap_or(authority.len()),
    };
    authority.get(..end).unwrap_or_default()
}
