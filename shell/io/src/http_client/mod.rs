//! A blocking HTTP/1.1 client for Pico's own requests, such as fetching a JWKS or calling the admin
//! API. Each request uses a new connection.

pub mod exchange;
pub mod machine;
mod request;
mod url;

pub use request::Request;
pub use url::Url;

use crate::driver::resolver::resolve_blocking;
use crate::parse::address::format_host_port;
use crate::parse::config_error::ConfigError;
use crate::sys::clock::Clock;
use crate::sys::platform::Platform;
use crate::sys::thread::spawn;
use crate::transport::proxy::{ProxyChoice, ProxyUrl, env_var};
use crate::transport::stream::{ConnectRequest, DialProfile};
use crate::transport::tls::{ClientTls, Profile, ReloadedConfig, SuppliedTls};
use exchange::{Exchange, Handle};
use pico_core::head::ResponseHead;
use pico_core::host::Fault;
use pico_core::{Instant, Reason};
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::mpsc::channel;
use std::time::Duration;

/// An HTTP client and its settings.
pub struct Client {
    /// TLS settings. After a redirect to another origin, only the trusted CAs apply.
    pub tls: ClientTls,
    /// TLS settings that are not in files, such as the CA of an invite.
    pub supplied_tls: SuppliedTls,
    /// Maximum time for a request, including DNS lookups, redirects and the response body.
    pub timeout: Duration,
    /// The part of [`Self::timeout`] that is available for connecting.
    pub(crate) connect_timeout: Duration,
    /// Maximum size of a response body in bytes.
    pub body_max: usize,
    /// Maximum number of redirects to follow. With 0, a redirect is an ordinary response.
    pub redirects_max: usize,
    /// Whether `https` requests use the proxy that `HTTPS_PROXY` and `NO_PROXY` select.
    pub use_proxy: bool,
    /// Overrides those variables, unless `use_proxy` is off.
    pub proxy_url: ProxyUrl,
    /// Addresses to use for these host names instead of a DNS lookup.
    pub host_overrides: BTreeMap<String, Vec<IpAddr>>,
    /// Loaded TLS configurations, kept because the system's list of CAs is large.
    tls_configs: BTreeMap<ClientTls, Arc<ReloadedConfig>>,
    resolve: fn(&str, u16) -> io::Result<Vec<SocketAddr>>,
    start_thread: fn(Option<DialProfile>, Duration) -> io::Result<Handle>,
}

/// A final (not 1xx) response with its complete body.
#[derive(Debug)]
pub struct Response {
    /// The status and headers.
    pub head: ResponseHead,
    /// The body.
    pub body: Vec<u8>,
}

/// Why a request produced no response.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The TLS settings are invalid.
    #[error("{0}")]
    Tls(String),
    /// A DNS lookup failed, or the process is out of resources.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The TCP connection, the proxy or the TLS handshake failed, so the request was not sent.
    #[error("{0}")]
    Connect(Fault),
    /// TLS failed after the handshake. That is how TLS 1.3 rejects a client certificate.
    #[error("{0}")]
    Transport(Fault),
    /// The response was invalid or incomplete.
    #[error("{0}")]
    Failed(Reason),
    /// [`Client::timeout`] has passed.
    #[error("timed out waiting for a response")]
    TimedOut,
    /// The response body exceeds [`Client::body_max`].
    #[error("the response is larger than the limit of {0} bytes")]
    TooLarge(usize),
    /// A redirect is invalid, unsafe, or exceeds [`Client::redirects_max`].
    #[error("cannot follow a redirect: {0}")]
    Redirect(String),
}

impl Client {
    /// Creates a client on the runtime `P`. By default it trusts the system's CAs, uses a proxy,
    /// waits 10 s, accepts 1 MiB and follows five redirects.
    pub fn new<P: Platform>() -> Self {
        Self {
            tls: ClientTls::default(),
            supplied_tls: SuppliedTls::default(),
            timeout: Duration::from_secs(10),
            connect_timeout: Duration::MAX,
            body_max: 1 << 20,
            redirects_max: 5,
            use_proxy: true,
            proxy_url: ProxyUrl::Unset,
            host_overrides: BTreeMap::new(),
            tls_configs: BTreeMap::new(),
            resolve: resolve_blocking::<P>,
            start_thread: Handle::start::<P>,
        }
    }

    /// Sends a request and waits for the response, whatever its status.
    pub fn send(&mut self, mut request: Request) -> Result<Response, Error> {
        let clock = Clock::start();
        let timeout = self.timeout;
        let left = || timeout.saturating_sub(clock.now() - Instant::ZERO);
        let first = request.url.clone();
        let mut tls = self.tls.clone();
        for _ in 0..=self.redirects_max {
            let response = self.send_once(&request, &tls, &left)?;
            if self.redirects_max == 0
                || !request.follow_redirect(&response.head).map_err(Error::Redirect)?
            {
                return Ok(response);
            }
            if !request.url.same_origin(&first) {
                tls = self.default_tls_settings();
            }
        }
        Err(Error::Redirect(format!("the limit is {} redirects", self.redirects_max)))
    }

    /// Sends a request to the first address that accepts a connection and completes any TLS
    /// handshake, so at most one server receives the request.
    fn send_once(
        &mut self,
        request: &Request,
        tls: &ClientTls,
        left: &impl Fn() -> Duration,
    ) -> Result<Response, Error> {
        let (host, port, profile) = self.route(&request.url, tls)?;
        let addresses = self.look_up(host, port, left())?;
        // Divide the time among the addresses, which also bounds the parallel attempts.
        let count = u32::try_from(addresses.len().max(1)).unwrap_or(u32::MAX);
        let share = left().min(self.connect_timeout) / count;
        let mut handle = (self.start_thread)(profile, share.max(CONNECT_TIMEOUT_MIN))?;
        let body = Some(&*request.body).filter(|body| !body.is_empty());
        self.read_response(handle.send(&addresses, request.head(), body), left)
    }

    fn look_up(
        &self,
        host: String,
        port: u16,
        timeout: Duration,
    ) -> Result<Vec<SocketAddr>, Error> {
        if let Some(known) = self.host_overrides.get(&host) {
            return Ok(known.iter().map(|ip| SocketAddr::new(*ip, port)).collect());
        }
        // A lookup cannot be canceled, so it runs on a thread that can be abandoned.
        let resolve = self.resolve;
        let (sender, resolved) = channel();
        spawn("pico-lookup", move || _ = sender.send(resolve(&host, port)))?;
        let timed_out = |_| io::Error::new(io::ErrorKind::TimedOut, "the DNS lookup timed out");
        Ok(resolved.recv_timeout(timeout).map_err(timed_out)??)
    }

    /// Waits for the complete response.
    fn read_response(
        &self,
        mut exchange: Exchange,
        left: &impl Fn() -> Duration,
    ) -> Result<Response, Error> {
        while !exchange.is_complete {
            exchange
                .receive(Some(left()).filter(|left| !left.is_zero()).ok_or(Error::TimedOut)?)?;
            if exchange.body.len() > self.body_max {
                return Err(Error::TooLarge(self.body_max));
            }
        }
        let head = exchange.head.ok_or(Error::Failed(Reason::BadResponse))?;
        Ok(Response { head, body: exchange.body })
    }

    /// Returns the host and port to connect to, which may be a proxy's, and the transport to use.
    fn route(
        &mut self,
        url: &Url,
        tls: &ClientTls,
    ) -> Result<(String, u16, Option<DialProfile>), Error> {
        let host = &url.host;
        let port = url.port;
        let tls = url.secure.then(|| self.tls_profile(tls, host)).transpose()?;
        let setting = if self.use_proxy { &self.proxy_url } else { &ProxyUrl::Off };
        let ProxyChoice::Via(proxy, _) = setting.choose((host, port), url.secure, env_var) else {
            return Ok((host.clone(), port, tls.map(DialProfile::Tls)));
        };
        let mut connect =
            ConnectRequest::new(&format_host_port(host, port), proxy.credentials.as_deref(), tls);
        if proxy.tls {
            connect = connect.by_tls(self.tls_profile(&self.default_tls_settings(), &proxy.host)?);
        }
        Ok((proxy.host, proxy.port, Some(DialProfile::Connect(connect))))
    }

    /// Returns the TLS settings for proxies and other origins: no client certificate and no
    /// overrides.
    fn default_tls_settings(&self) -> ClientTls {
        ClientTls { root_cas: self.tls.root_cas.clone(), ..ClientTls::default() }
    }

    fn tls_profile(&mut self, tls: &ClientTls, host: &str) -> Result<Profile, Error> {
        if let Some(config) = self.tls_configs.get(tls).cloned() {
            let name = tls.name(host).map_err(|why| Error::Tls(why.to_string()))?;
            return Ok(Profile { config, name });
        }
        let profile = Profile::open_with(tls, host, &self.supplied_tls)
            .map_err(|errors| Error::Tls(ConfigError::join(errors, "", "; ")))?;
        self.tls_configs.insert(tls.clone(), Arc::clone(&profile.config));
        Ok(profile)
    }
}

/// The least time allowed for connecting to one address, however many there are. Go's dialer uses
/// the same value.
const CONNECT_TIMEOUT_MIN: Duration = Duration::from_secs(2);
