//! The URLs that the HTTP client can request.

use crate::parse::address::{format_host_port, split_url};
use fluent_uri::{Uri, UriRef};
use pico_core::head::valid_target;
use std::fmt;

/// An `http` or `https` URL. All of its parts are visible ASCII, so they are safe to send and log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Url {
    pub(super) secure: bool,
    pub(super) host: String,
    pub(super) port: u16,
    /// The path and query.
    pub(super) target: String,
}

impl Url {
    /// Parses a URL without credentials. `host:port` without a scheme means `http`.
    pub fn parse(text: &str) -> Result<Self, String> {
        if !valid_target(text.as_bytes()) {
            return Err("expected a URL without spaces, control or non-ASCII characters".into());
        }
        let text = text.split('#').next().unwrap_or_default();
        let (text, query) = text.split_at(text.find('?').unwrap_or(text.len()));
        let ((host, port), path, secure) = split_url(text, &["http"])?;
        let target = format!("{}{query}", if path.is_empty() { "/" } else { path });
        Ok(Self { secure, host: host.to_ascii_lowercase(), port, target })
    }

    /// Resolves a reference, such as a `Location` header, against this URL (RFC 3986, section 5).
    pub(super) fn join(&self, reference: &[u8]) -> Result<Self, String> {
        let reference = str::from_utf8(reference).ok().and_then(|text| UriRef::parse(text).ok());
        let base = Uri::parse(self.to_string()).ok();
        let joined = reference.zip(base).and_then(|(to, base)| to.resolve_against(&base).ok());
        Self::parse(joined.ok_or("expected a valid URL")?.as_str())
    }

    /// Returns whether both URLs have the same scheme, host and port.
    pub(super) fn same_origin(&self, other: &Self) -> bool {
        (self.secure, &self.host, self.port) == (other.secure, &other.host, other.port)
    }

    /// Returns the value of the `Host` header, which omits the scheme's default port.
    pub(super) fn authority(&self) -> String {
        let full = format_host_port(&self.host, self.port);
        full.strip_suffix(if self.secure { ":443" } else { ":80" }).unwrap_or(&full).to_owned()
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.secure { "https" } else { "http" };
        write!(f, "{scheme}://{}{}", self.authority(), self.target)
    }
}
