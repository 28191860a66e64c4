//! The invites that a node returns with new credentials (`spec/management.md`).

use crate::config::Server;
use crate::config::private_ca::read_certificates;
use crate::parse::address::{format_host_port, parse_authority};
use crate::parse::invite::{self, PROXY_URL_TAG, PUBLIC_URL_TAG, ROOT_CA_TAG, TOKEN_TAG, URL_TAG};
use crate::sys::reload::Reloadable;
use pico_core::host::Port;
use pico_core::internal::management::InviteWriter;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

/// The contents of a node's invites, apart from the token.
#[derive(Debug)]
pub(super) struct Invites {
    public_url: Option<String>,
    proxy: Listener,
    /// The upstream port, unless agents connect to the proxy port.
    upstream: Option<Listener>,
    root_cas: Reloadable<Vec<Vec<u8>>>,
}

#[derive(Debug)]
struct Listener {
    address: SocketAddr,
    /// The DNS names of the port's certificates, or `None` without TLS.
    certificate_names: Option<Vec<String>>,
}

impl Invites {
    /// Describes a node whose ports are bound to these addresses.
    pub(super) fn new(server: &Server, mut proxy: SocketAddr, upstream: SocketAddr) -> Self {
        let example = server.node.public_url.as_ref().and_then(|url| url.of(&"x".parse().ok()?));
        proxy.set_port(server.node.https_port.unwrap_or(proxy.port()));
        let acme_ca_file = server.acme.as_ref().and_then(|acme| acme.root_cas.clone());
        Self {
            public_url: example.map(|url| url.replacen("://x", "://*", 1)),
            proxy: Listener::new(server, Port::Proxy, proxy),
            upstream: (!server.node.agents_on_proxy_port)
                .then(|| Listener::new(server, Port::Upstream, upstream)),
            root_cas: open_root_cas(server.ca_file.clone(), acme_ca_file),
        }
    }

    /// Reloads the private CA if its file has changed.
    pub(super) fn reload_root_cas(&self) {
        self.root_cas.reload_if_changed();
    }
}

/// Reads the private CA. A private ACME CA usually has one root for its own HTTPS and for what it
/// issues, so the file of `acme.root-cas` is the default.
fn open_root_cas(own: Option<PathBuf>, acme: Option<PathBuf>) -> Reloadable<Vec<Vec<u8>>> {
    let files = own.iter().chain(&acme).cloned().collect();
    Reloadable::infallible(files, move || {
        let read =
            |file: Option<&Path>| read_certificates(file.filter(|path| path.is_file())?).ok();
        let default = || read(acme.as_deref()).filter(|all| all.len() == 1);
        read(own.as_deref()).or_else(default).unwrap_or_default()
    })
}

impl InviteWriter for Invites {
    fn write(&self, token: &str, host: &str) -> String {
        let public_url = self.public_url.as_deref();
        let domain = public_url.and_then(|url| url.split_once("*.")?.1.split(':').next());
        let url =
            |port: &Listener| port.url(&domain.map_or_else(|| port.guess_host(host), String::from));
        let proxy = public_url.map_or_else(|| url(&self.proxy), |url| url.replacen("*.", "", 1));
        let upstream = self.upstream.as_ref().map(url);
        let texts = [
            (URL_TAG, upstream.as_deref().or(Some(&proxy))),
            (TOKEN_TAG, Some(token)),
            (PROXY_URL_TAG, upstream.as_ref().map(|_| proxy.as_str())),
            (PUBLIC_URL_TAG, public_url),
        ];
        let root_cas = self.root_cas.get();
        let texts = texts.into_iter().filter_map(|(tag, text)| Some((tag, text?.as_bytes())));
        let all = texts.clone().chain(root_cas.iter().map(|der| (ROOT_CA_TAG, &der[..])));
        // A bundle that is too large for an invite is not a private CA.
        invite::encode(all).or_else(|| invite::encode(texts)).unwrap_or_default()
    }
}

impl Listener {
    fn new(server: &Server, port: Port, address: SocketAddr) -> Self {
        let names = server.tls_ports.iter().find(|tls| tls.port() == port).map(|tls| {
            let acme = server.acme.iter().filter(|acme| acme.ports.contains(&port));
            let files =
                tls.certificate_summaries().into_iter().flat_map(|(_, summary)| summary.names);
            acme.flat_map(|acme| acme.domains.clone()).chain(files).collect()
        });
        Self { address, certificate_names: names }
    }

    /// Guesses the port's host from the configuration and from the `Host` of an API request.
    fn guess_host(&self, header: &str) -> String {
        let is_host = |host: &String| {
            let is_name =
                host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
            is_name && host.len() <= NAME_MAX || host.parse::<IpAddr>().is_ok()
        };
        let asked = parse_authority(header, Some(1)).ok().map(|(host, _)| host).filter(is_host);
        let mut names = self.certificate_names.iter().flatten();
        let is_certified = |host: &String| {
            let wildcard = host.split_once('.').map(|(_, parent)| format!("*.{parent}"));
            names.clone().any(|name| name == host || Some(name) == wildcard.as_ref())
        };
        let certified = asked.clone().filter(is_certified);
        let certified = certified.or_else(|| names.find(|name| is_host(name)).cloned());
        let bound = Some(self.address.ip()).filter(|ip| !ip.is_unspecified());
        certified.or(bound.map(|ip| ip.to_string())).or(asked).unwrap_or_else(|| "localhost".into())
    }

    fn url(&self, host: &str) -> String {
        let scheme = if self.certificate_names.is_some() { "https" } else { "http" };
        format!("{scheme}://{}", format_host_port(host, self.address.port()))
    }
}

/// The maximum length of a host name (RFC 1035, section 2.3.4).
const NAME_MAX: usize = 253;
