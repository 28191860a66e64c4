//! One of the URLs at which `pico doctor` expects the server.

use crate::config::Refusal;
use crate::parse::address::{format_host_port, split_tls};
use std::net::IpAddr;

/// A scheme, host and port of the server.
#[derive(Clone)]
pub(super) struct Origin {
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) secure: bool,
    /// The name of the DNS record and certificate for the host, which may be a wildcard.
    pub(super) name: String,
    pub(super) addresses: Vec<IpAddr>,
}

impl Origin {
    pub(super) fn parse(url: &str) -> Result<Self, Refusal> {
        let ((host, port), _, secure) = split_tls(url, &["http"]).map_err(Refusal)?;
        let host = host.to_ascii_lowercase();
        Ok(Self { name: host.clone(), host, port, secure, addresses: Vec::new() })
    }

    pub(super) fn url(&self) -> String {
        let (scheme, default) = if self.secure { ("https", ":443") } else { ("http", ":80") };
        let place = format_host_port(&self.host, self.port);
        format!("{scheme}://{}", place.strip_suffix(default).unwrap_or(&place))
    }
}
