//! Removes a route's prefix from a request, and adds it to the paths in the response headers.

use super::host_rewrite::{split_url, strip_default_port};
use crate::access::endpoints::prefix::PathPrefix;
use crate::basics::prelude::*;
use crate::protocols::head::{RequestHead, ResponseHead};
use crate::protocols::http1::rules::is;
use crate::proxy::error_page::is_navigation;
use http::Method;

/// The mapping between the paths that the client uses and those of the service.
#[derive(Debug)]
pub(super) struct PrefixRewrite {
    prefix: PathPrefix,
    /// The value of `X-Forwarded-Prefix`: the prefix, after that of a trusted proxy.
    forwarded_prefix: Vec<u8>,
    /// The host and port that the client requested.
    client_host: Vec<u8>,
    /// The path of the request without the prefix, which is empty for the prefix itself.
    stripped_path: Vec<u8>,
}

impl PrefixRewrite {
    /// Creates the mapping for a request whose `Host` has not been rewritten yet.
    pub(super) fn new(prefix: &PathPrefix, head: &RequestHead) -> Self {
        let fields = &head.fields;
        let host = fields.get("x-forwarded-host").or_else(|| fields.get("host"));
        // A node removes this header unless a trusted proxy has sent it.
        let outer =
            fields.single_value("x-forwarded-prefix").filter(|outer| outer.starts_with(b"/"));
        let outer = outer.map_or(&[][..], |outer| outer.strip_suffix(b"/").unwrap_or(outer));
        Self {
            prefix: prefix.clone(),
            forwarded_prefix: [outer, prefix.as_str().as_bytes()].concat(),
            client_host: host.unwrap_or_default().to_vec(),
            stripped_path: strip_query_and_fragment(prefix.split(head.origin_form()).1).to_vec(),
        }
    }

    /// Removes the prefix from the target, and sets `X-Forwarded-Prefix`.
    pub(super) fn rewrite_request(&self, head: &mut RequestHead) {
        let rest = self.prefix.split(head.origin_form()).1;
        let slash: &[u8] = if rest.starts_with(b"/") { b"" } else { b"/" };
        let target = [slash, rest].concat();
        head.set_target(&target);
        head.fields.set(b"X-Forwarded-Prefix", &self.forwarded_prefix);
    }

    /// Returns where to redirect a browser that opens the prefix itself, because the page's relative
    /// links would leave the prefix. `head` is the rewritten request.
    pub(super) fn page_redirect(&self, head: &RequestHead) -> Option<Vec<u8>> {
        let is_page = head.method == Method::GET && is_navigation(&head.fields);
        // The rewritten target is a slash and the query, so the client cannot choose the path.
        (is_page && self.stripped_path.is_empty())
            .then(|| [self.prefix.as_str().as_bytes(), head.target()].concat())
    }

    /// Adds the prefix to redirects and to the paths of cookies.
    pub(super) fn rewrite_response(&self, head: &mut ResponseHead) {
        head.fields.rewrite_values(|name, value| {
            if is(name, b"set-cookie") {
                self.rewrite_cookie_path(value)
            } else {
                (is(name, b"location") || is(name, b"content-location"))
                    .then(|| self.rewrite_url(value))?
            }
        });
    }

    /// Returns a URL of the service with the prefix, or `None` if the URL needs no change.
    fn rewrite_url(&self, url: &[u8]) -> Option<Vec<u8>> {
        let prefix = self.prefix.as_str().as_bytes();
        let target = match split_url(url) {
            Some((_, host, target)) => {
                is(strip_default_port(host), strip_default_port(&self.client_host))
                    .then_some(target)?
            }
            None if url.starts_with(b"/") => url,
            None => {
                // A client at `/api` would resolve a relative path against `/` instead of `/api/`.
                let first = strip_query_and_fragment(url).split(|byte| *byte == b'/').next()?;
                let escapes =
                    self.stripped_path.is_empty() && !first.is_empty() && !first.contains(&b':');
                return escapes.then(|| [prefix, b"/", url].concat());
            }
        };
        // This is the redirect from `/api/api` to `/api/api/`, which only seems to have the prefix.
        let adds_slash = strip_query_and_fragment(target).strip_suffix(b"/")
            == Some(self.stripped_path.as_slice());
        let origin = url.strip_suffix(target)?;
        (adds_slash || !self.has_prefix(strip_query_and_fragment(target)))
            .then(|| [origin, prefix, target].concat())
    }

    /// Adds the prefix to a cookie's `Path` attribute. A cookie for `/` stays visible to all
    /// routes, because a frontend often reads the cookies of its API.
    fn rewrite_cookie_path(&self, value: &[u8]) -> Option<Vec<u8>> {
        let mut parts: Vec<&[u8]> = value.split(|byte| *byte == b';').collect();
        let (part, path) = parts.iter_mut().skip(1).rev().find_map(|part| {
            let attribute: &[u8] = part;
            let mut pair = attribute.splitn(2, |byte| *byte == b'=').map(<[u8]>::trim_ascii);
            let name = pair.next()?;
            let path = pair.next()?;
            is(name, b"path").then_some((part, path))
        })?;
        if !matches!(path, [b'/', _, ..]) || self.has_prefix(path) {
            return None;
        }
        let attribute = [b" Path=", self.prefix.as_str().as_bytes(), path].concat();
        *part = &attribute;
        Some(parts.join(&b';'))
    }

    /// Returns `true` if the service has added the prefix itself, as `X-Forwarded-Prefix` asks.
    fn has_prefix(&self, path: &[u8]) -> bool {
        [self.prefix.as_str().as_bytes(), self.forwarded_prefix.as_slice()].into_iter().any(
            |prefix| path.strip_prefix(prefix).is_some_and(|rest| matches!(rest, [] | [b'/', ..])),
        )
    }
}

/// Removes the query and the fragment.
fn strip_query_and_fragment(target: &[u8]) -> &[u8] {
    target.split(|byte| b"?#".contains(byte)).next().unwrap_or_default()
}
