//! The configuration of a client.

use crate::runtime::{self, Platform};
use crate::{Client, Error, ErrorKind};
use pico_io::embed;
use pico_io::embed::ClientOptions;
use pico_io::transport::tls::SuppliedTls;
use std::fmt::{self, Display};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// Configures a [`Client`]. Invalid settings are reported by [`build`](Self::build).
#[must_use]
pub struct ClientBuilder {
    options: ClientOptions,
    /// The first invalid argument of a method.
    error: Option<Error>,
}

impl ClientBuilder {
    pub(crate) fn new() -> Self {
        let options = ClientOptions {
            settings: Vec::new(),
            token_callback: None,
            tls: SuppliedTls::default(),
            proxy_port_url: None,
            product: None,
            open_timeout: Duration::from_secs(10),
        };
        Self { options, error: None }
    }

    /// Sets the URL of the port on which the server accepts agents. The default is
    /// `http://localhost:8002`.
    pub fn server(self, url: impl Into<String>) -> Self {
        self.set("connect.url", url.into())
    }

    /// Sets the URL of the server's proxy port, for [`Client::connect`]. The default is the URL
    /// given to [`server`](Self::server).
    pub fn tcp_server(mut self, url: impl Into<String>) -> Self {
        self.options.proxy_port_url = Some(url.into());
        self
    }

    /// Sets a token that never changes.
    ///
    /// Every source of tokens also accepts an invite, of which the client uses only the token. The
    /// token of an HTTPS invite requires `https://` URLs, unless the server is on this machine.
    pub fn token(self, token: impl Into<String>) -> Self {
        self.set("connect.token", token.into().trim())
    }

    /// Reads the token from a file. The client checks the file every second, and passes a new token
    /// to the server without reconnecting.
    pub fn token_file(self, path: impl AsRef<Path>) -> Self {
        self.set("connect.token-file", path.as_ref().display())
    }

    /// Obtains the token from an async function.
    ///
    /// The client calls the function when it first needs a token, halfway through each token's
    /// remaining lifetime, and when the server rejects the token. It passes a new token to the
    /// server without reconnecting.
    ///
    /// Each call runs on a thread of its own, so the function may block. With tokio, it uses the
    /// sockets, timers and tasks of the runtime in which this method is called. If there is no such
    /// runtime, or it is not running, the function uses the client's own runtime.
    ///
    /// If a call fails or takes over 30 seconds, any `listen`, `forward` or `connect` that is waiting
    /// for the token fails with [`Token`](ErrorKind::Token). A client that already has a token
    /// keeps it, and retries with backoff. A client without one calls the function again when the
    /// program repeats the operation.
    ///
    /// ```
    /// # async fn fetch_token() -> std::io::Result<String> { Ok("token".into()) }
    /// let client = pico::Client::builder().token_with(|| fetch_token()).build()?;
    /// # Ok::<(), pico::Error>(())
    /// ```
    pub fn token_with<F, E>(mut self, callback: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<String, E>> + Send + 'static,
        E: Display,
    {
        self.options.token_callback = Some(runtime::token_callback(move || {
            let token = callback();
            async { token.await.map_err(|error| error.to_string()) }
        }));
        self
    }

    /// Trusts the CAs in a PEM file for the server's certificate, in addition to the system's.
    pub fn root_cas(self, path: impl AsRef<Path>) -> Self {
        self.set("connect.tls.root-cas", path.as_ref().display())
    }

    /// Trusts the CAs in PEM data for the server's certificate, in addition to the system's. Repeat
    /// the call to add more CAs.
    pub fn root_cas_pem(mut self, pem: impl AsRef<[u8]>) -> Self {
        let result = self.options.tls.add_pem_cas(pem.as_ref());
        self.record("root_cas_pem", result)
    }

    /// Sets whether the system's CAs are trusted for the server's certificate, which is the default.
    /// Pass `false` to trust only [`root_cas`](Self::root_cas) and
    /// [`root_cas_pem`](Self::root_cas_pem). Services are not affected, and an HTTPS proxy is
    /// always verified against the system's CAs and `root_cas`.
    pub fn system_cas(mut self, trust: bool) -> Self {
        self.options.tls.set_system_cas(trust);
        self
    }

    /// Presents a client certificate to the server (mTLS). `cert` is the certificate with its chain,
    /// and `key` is its private key, both in PEM format.
    ///
    /// To replace the certificate while the client runs, [set](Self::set) `connect.tls.cert` and
    /// `connect.tls.key` to files, or use a resolver in [`tls_config`](Self::tls_config).
    pub fn client_cert_pem(mut self, cert: impl AsRef<[u8]>, key: impl AsRef<[u8]>) -> Self {
        let result = self.options.tls.set_identity(cert.as_ref(), key.as_ref());
        self.record("client_cert_pem", result)
    }

    /// Connects to the server with the program's own TLS configuration, for example to use a custom
    /// verifier or a key in hardware. It conflicts with the other settings for CAs and certificates.
    ///
    /// The client overrides ALPN and sends no early data. The verifier and the key run on the
    /// client's thread, so requests wait while they block.
    pub fn tls_config(mut self, config: impl Into<Arc<rustls::ClientConfig>>) -> Self {
        self.options.tls.set_config(Arc::unwrap_or_clone(config.into()));
        self
    }

    /// Sets the name and version of your product, which `pico status agents` and the dashboard show
    /// before Pico's own version.
    ///
    /// Each has 1 to 64 visible ASCII characters, without spaces or slashes.
    ///
    /// ```
    /// let client = pico::Client::builder().product("camera", env!("CARGO_PKG_VERSION")).build()?;
    /// # Ok::<(), pico::Error>(())
    /// ```
    pub fn product(mut self, name: &str, version: &str) -> Self {
        self.options.product = Some(format!("{name}/{version}"));
        let result = [name, version].into_iter().try_for_each(|text| {
            let is_plain = text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'/');
            let expected = "1 to 64 visible ASCII characters without spaces or slashes";
            let is_valid = is_plain && (1..=64).contains(&text.len());
            if is_valid { Ok(()) } else { Err(format!("expected {expected}, not {text:?}")) }
        });
        self.record("product", result)
    }

    /// Sets how long bringing an endpoint online or opening a connection may take. The default is
    /// 10 seconds. With [`Duration::MAX`], an endpoint waits for the server indefinitely.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.options.open_timeout = timeout;
        self
    }

    /// Sets how long a draining endpoint waits for its requests and connections before it aborts
    /// them. The default is one minute.
    pub fn grace_period(self, period: Duration) -> Self {
        self.set("grace-period", format_args!("{}ms", period.min(GRACE_PERIOD_MAX).as_millis()))
    }

    /// Sets any `connect.*` or `service.*` key of `pico agent`, for all of the client's endpoints.
    /// Repeat the call to add items to a list. The `PICO_*` environment variables have no effect.
    ///
    /// ```
    /// let client = pico::Client::builder()
    ///     .set("connect.tunnels", 3)
    ///     .set("service.access.networks", "192.0.2.0/24")
    ///     .build()?;
    /// # Ok::<(), pico::Error>(())
    /// ```
    pub fn set(mut self, key: &str, value: impl Display) -> Self {
        self.options.settings.push((key.to_owned(), value.to_string()));
        self
    }

    /// Checks the settings, reads the files that they name, and starts the client's thread. It does
    /// not connect to the server, but it blocks while it reads the files.
    pub fn build(self) -> Result<Client, Error> {
        self.error.map_or(Ok(()), Err)?;
        runtime::prepare();
        embed::Client::start::<Platform>(self.options).map(Client)
    }

    /// Keeps the error of `method` for [`build`](Self::build).
    fn record(mut self, method: &str, result: Result<(), String>) -> Self {
        let describe = |why| Error::new(ErrorKind::Config, &format!("{method}: {why}"));
        self.error = self.error.or(result.err().map(describe));
        self
    }
}

/// Omits the settings, which can contain secrets.
impl fmt::Debug for ClientBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientBuilder").finish_non_exhaustive()
    }
}

/// The longest duration that a configuration key accepts.
const GRACE_PERIOD_MAX: Duration = Duration::from_hours(365 * 24);
