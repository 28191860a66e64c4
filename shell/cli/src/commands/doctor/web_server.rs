//! The checks of a web server that forwards requests to the node on the same machine.

use super::context::Context;
use super::origin::Origin;
use super::probe::check_tcp_connect;
use super::requests::PROBE_PATH;
use super::target::TargetServer;
use super::{Outcome, Problem, certificates};
use http::Method;
use pico_core::Reason;
use pico_core::host::Fault;
use pico_core::internal::api;
use pico_core::log_event::TlsError;
use pico_io::http_client::{Client, Error, Request, Response, Url};
use pico_io::sys::interfaces;
use pico_io::transport::tls::ClientTls;
use rustls::ClientConnection;
use std::io;
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::time::Duration;

/// Checks that the web server in front of the node forwards its names.
pub(super) fn check(cx: &mut Context) -> Result<Outcome, Problem> {
    cx.path_diagnostics().check_running()?;
    let Some(front) = WebServer::detect(&cx.target).filter(|_| cx.skip_if_proxied().is_none())
    else {
        return Ok(Outcome::Skipped("connections go through a proxy".into()));
    };
    front.check(&cx.origins, (cx.new_client)()).map_err(|problem| {
        // nginx cannot serve a name before the node has its certificate.
        let all = cx.admin.as_mut().map(certificates::fetch).unwrap_or_default();
        let mut missing = all
            .iter()
            .filter(|row| certificates::is_server_certificate(cx, row) && row.not_after.is_none());
        missing
            .find_map(|row| certificates::certificate_problem(row, &cx.resolver))
            .unwrap_or(problem)
    })
}

/// The path from a web server to the node behind it.
pub(super) struct WebServer {
    /// The node's proxy port.
    node_address: SocketAddr,
    /// The web server's public port.
    port: u16,
    /// Whether the web server reads the certificates in `acme.export-dir`.
    reads_exported_certificates: bool,
    tls: ClientTls,
}

impl WebServer {
    /// Returns `None` unless the subject is a node that only a proxy on its machine can reach.
    pub(super) fn detect(subject: &TargetServer) -> Option<Self> {
        let local = subject.node()?;
        let node_address = local.server.proxy;
        let port = Origin::parse(&local.public_url()?).ok()?.port;
        let mut trusted = local.server.trusted_proxies();
        let is_behind = node_address.ip().is_loopback()
            && node_address.port() != port
            && trusted.any(|network| network.addr().is_loopback());
        let tls = ClientTls { insecure: true, root_cas: None, ..subject.tls.clone() };
        let reads_exported_certificates = local.config_value("acme.export-dir").is_some();
        is_behind.then_some(Self { node_address, port, reads_exported_certificates, tls })
    }

    /// Checks that the web server forwards the domain and the names under it. The later checks
    /// report unreachable addresses and untrusted certificates.
    pub(super) fn check(&self, origins: &[Origin], mut client: Client) -> Result<Outcome, Problem> {
        client.redirects_max = 0;
        client.use_proxy = false;
        client.timeout = TIMEOUT;
        client.tls.clone_from(&self.tls);
        let mut forwarded = Vec::new();
        let mut missing = Vec::new();
        let agents_and_endpoints = origins.first().into_iter().chain(origins.last());
        for origin in agents_and_endpoints.filter(|origin| origin.port == self.port) {
            let is_open = |ip: &&IpAddr| check_tcp_connect((**ip, self.port).into()).is_ok();
            let Some(ip) = origin.addresses.iter().find(is_open) else { continue };
            let host = probe_host(origin);
            client.host_overrides.insert(host.clone(), vec![*ip]);
            let url = Url::parse(&(Origin { host, ..origin.clone() }.url() + PROBE_PATH));
            let url = url.map_err(|why| Error::Io(io::Error::other(why)));
            let response = url.and_then(|url| client.send(Request::new(Method::GET, url)));
            match self.describe_foreign_response(origin, &response)? {
                Some(evidence) => missing.push((origin, evidence)),
                None => forwarded.push(origin),
            }
        }
        if let Some((origin, evidence)) = missing.first() {
            return Err(not_forwarded_problem(
                &origin.record_name,
                evidence,
                !forwarded.is_empty(),
            ));
        }
        if forwarded.is_empty() {
            if self.local_address().is_none() {
                let what = format!("no web server listens on port {} of this machine", self.port);
                return Err(Problem::new(what, RELOAD_HINT));
            }
            return Ok(Outcome::Skipped("this machine cannot reach its public address".into()));
        }
        self.check_certificates(forwarded.iter().map(|origin| probe_host(origin)))?;
        let names = super::join_with_commas(forwarded.iter().map(|origin| &origin.record_name));
        Ok(Outcome::Passed(format!("forwards {names} to {}", self.node_address)))
    }

    /// Checks that the web server presents the node's current certificates, if it reads them.
    pub(super) fn check_certificates(
        &self,
        mut hosts: impl Iterator<Item = String>,
    ) -> Result<(), Problem> {
        let Some(front) = self.local_address().filter(|_| self.reads_exported_certificates) else {
            return Ok(());
        };
        let differs = |host: &String| {
            self.fetch_certificate(self.node_address, host)
                .is_some_and(|ours| self.fetch_certificate(front, host) != Some(ours))
        };
        hosts.find(differs).map_or(Ok(()), |host| {
            Err(Problem::new(
                format!("the web server does not present the node's certificate for {host}"),
                "check that a server block for this name reads its file in acme.export-dir, \
                 reload nginx, and check that pico-nginx.path reloads it after renewals. If the \
                 web server has certificates of its own, remove acme.export-dir",
            ))
        })
    }

    /// Describes the response if it did not come from the node.
    fn describe_foreign_response(
        &self,
        origin: &Origin,
        response: &Result<Response, Error>,
    ) -> Result<Option<String>, Problem> {
        let Response { head, body } = match response {
            Ok(response) => response,
            Err(error) if certificates::requires_mtls(error) => return Ok(None),
            Err(error) if lacks_certificate(error) => return Ok(Some(NO_CERTIFICATE.into())),
            Err(error) => return Ok(Some(error.to_string())),
        };
        let error = serde_json::from_slice::<api::Error>(body).ok();
        match (error.filter(|error| !error.request_id.is_empty()), head.status.as_u16()) {
            (Some(error), _)
                if origin.record_name.starts_with("*.")
                    && *error.code == *Reason::MissingEndpoint.codes().code =>
            {
                Err(Problem::new(
                    "the web server replaces the Host header, which selects the endpoint",
                    "in nginx, add proxy_set_header Host $http_host; in Caddy, remove header_up \
                     Host. Then reload the web server",
                ))
            }
            (Some(_), _) => Ok(None),
            (None, status @ 502..=504) => Err(Problem::new(
                format!("the web server cannot reach the node, and responds with status {status}"),
                format!(
                    "make it forward to {}, with TLS only if the node has certificates. SELinux \
                     needs setsebool -P httpd_can_network_connect 1, and a container needs the \
                     host's network",
                    self.node_address
                ),
            )),
            (None, status) => Ok(Some(format!("another site responds with status {status}"))),
        }
    }

    fn local_address(&self) -> Option<SocketAddr> {
        let all = interfaces::addresses().unwrap_or_default();
        all.into_iter().map(|ip| (ip, self.port).into()).find(|at| check_tcp_connect(*at).is_ok())
    }

    /// Returns the certificate that `at` presents for `host`.
    fn fetch_certificate(&self, at: SocketAddr, host: &str) -> Option<Vec<u8>> {
        let config = self.tls.open().ok()?;
        let name = self.tls.name(host).ok()?;
        let mut tls = ClientConnection::new(config, name).ok()?;
        let mut socket = TcpStream::connect_timeout(&at, TIMEOUT).ok()?;
        socket.set_read_timeout(Some(TIMEOUT)).ok()?;
        tls.complete_io(&mut socket).ok()?;
        Some(tls.peer_certificates()?.first()?.to_vec())
    }
}

/// Checks what the test service has received for a request with the [`FORGED_HEADERS`] headers.
/// `received` has one line for each of them.
pub(super) fn check_forwarded_headers(
    received: &str,
    origin: &Origin,
    only_client: bool,
) -> Result<(), Problem> {
    let (addresses, scheme) = received.split_once('\n').unwrap_or_default();
    if only_client && addresses.contains(',') {
        let fix = "restart the node, so that it uses proxy.forwarded-for";
        return Err(Problem::new("X-Forwarded-For ends with the web server's address", fix));
    }
    // A node that gets no address from the web server reports the web server's own.
    let is_missing = |client: &str| {
        only_client
            && client.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
            && !origin.addresses.iter().any(IpAddr::is_loopback)
    };
    let client = addresses.rsplit(',').nth(usize::from(!only_client)).map(str::trim);
    let is_forged =
        client.is_none_or(|address| address == FORGED_HEADERS[0].1 || is_missing(address));
    let (what, directive) = if is_forged {
        ("X-Forwarded-For, so clients can forge their address", "X-Forwarded-For $remote_addr")
    } else if origin.uses_tls && scheme.trim() != "https" {
        ("X-Forwarded-Proto, so services can get the wrong scheme", "X-Forwarded-Proto $scheme")
    } else {
        return Ok(());
    };
    Err(Problem::new(
        format!("the web server does not set {what}"),
        format!(
            "in nginx, add proxy_set_header {directive}; in Caddy, remove any header_up for it. \
             Then reload the web server"
        ),
    ))
}

/// Returns whether the error is Caddy's response to a name for which it gets no certificate.
pub(super) const fn lacks_certificate(error: &Error) -> bool {
    matches!(error, Error::Connect(Fault::Tls(TlsError::Refused(INTERNAL_ERROR_ALERT))))
}

/// Returns the host of `origin`, or for a wildcard the one name for which a node always permits a
/// certificate on demand.
pub(super) fn probe_host(origin: &Origin) -> String {
    origin.record_name.replace('*', "pico-doctor")
}

fn not_forwarded_problem(name: &str, evidence: &str, forwards_others: bool) -> Problem {
    let fix = match (forwards_others, name.starts_with("*.")) {
        (true, true) => format!("add the wildcard {name} to the web server, and reload it"),
        (true, false) => format!(
            "agents connect to {name}, so add that name to the web server and reload it. If \
             another site needs the name, give Pico a subdomain such as tunnels.{name}"
        ),
        (false, _) if evidence == NO_CERTIFICATE => {
            format!(
                "{RELOAD_HINT}. If Caddy has the lines, its log shows why it gets no certificate"
            )
        }
        (false, _) => RELOAD_HINT.into(),
    };
    Problem::new(format!("the web server does not forward {name} to the node: {evidence}"), fix)
}

/// The headers that a client could send to pose as another.
pub(super) const FORGED_HEADERS: [(&str, &str); 2] =
    [("x-forwarded-for", "192.0.2.1"), ("x-forwarded-proto", "http")];
const RELOAD_HINT: &str = "add the lines that pico init has saved in pico-nginx.conf or pico.caddy \
    to the web server's configuration, and reload it: sudo systemctl reload nginx (or caddy)";
const NO_CERTIFICATE: &str = "it has no certificate for the name";
/// The TLS `internal_error` alert.
const INTERNAL_ERROR_ALERT: u8 = 80;
/// Includes the time in which Caddy obtains a certificate during the first handshake.
const TIMEOUT: Duration = Duration::from_secs(30);
