//! TLS for an agent's connections to its server and services: trusted CAs and client certificates.

use super::pem::{Pem, Source};
use super::verifier::{self, Verifier};
use super::{ALL_SETTINGS, SuppliedTls, pair, provider, unexpected_error};
use crate::log;
use crate::parse::config_error::ConfigError;
use crate::sys::clock::Clock;
use crate::sys::file_watch::POLL_INTERVAL;
use crate::sys::reload::{KEY_FILE_MAX, Reloadable, read_at_most};
use crate::transport::stream::Tls;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::ServerName;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, RootCertStore};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::{env, fmt};

/// TLS settings for outgoing connections.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub struct ClientTls {
    /// A file of CA certificates to trust in addition to the system's.
    pub root_cas: Option<PathBuf>,
    /// The client certificate and its chain, presented if the peer requests one (mTLS).
    pub cert: Option<PathBuf>,
    /// The private key of the client certificate, unless the certificate's file contains it.
    pub key: Option<PathBuf>,
    /// The name to send in SNI and verify in the peer's certificate. Defaults to the host being
    /// dialed.
    pub server_name: Option<String>,
    /// Whether to skip verification of the peer's certificate.
    pub insecure: bool,
    /// Whether to offer HTTP/2 instead of HTTP/1.1 in ALPN.
    pub http2: bool,
    /// Whether to close a failed connection without a TLS alert. A node lists a client that rejects
    /// its certificate as a problem, which a test must not cause.
    pub omits_alerts: bool,
}

/// The TLS configuration and server name for connections to one host.
#[derive(Clone)]
pub struct Profile {
    /// The TLS configuration, which follows changes of its files.
    pub config: Arc<ReloadedConfig>,
    pub(crate) name: ServerName<'static>,
}

impl Profile {
    /// Creates a profile from an existing rustls configuration and a server name.
    pub fn ready(config: Arc<ClientConfig>, name: ServerName<'static>) -> Self {
        let config =
            ReloadedConfig::new(ClientTls::default(), None, false, Reloadable::fixed(config));
        Self { config, name }
    }

    /// Loads the files that `tls` names, for connections to `host`.
    pub fn open(tls: &ClientTls, host: &str) -> Result<Self, Vec<ConfigError>> {
        Self::open_with(tls, host, &SuppliedTls::default())
    }

    /// Like [`open`](Self::open), with additional settings.
    pub(crate) fn open_with(
        tls: &ClientTls,
        host: &str,
        supplied: &SuppliedTls,
    ) -> Result<Self, Vec<ConfigError>> {
        let name = tls.name(host).map_err(|why| vec![why])?;
        supplied.check_conflicts(tls).map_err(|why| vec![why])?;
        let Some(config) = supplied.config.clone() else {
            return Ok(Self { config: ReloadedConfig::load(tls, None, supplied.clone())?, name });
        };
        Tls::dial(Arc::clone(&config), name.clone()).map_err(|why| {
            vec![ConfigError::new(ALL_SETTINGS, format!("tls_config is invalid: {why}"))]
        })?;
        let config = ReloadedConfig::new(tls.clone(), None, true, Reloadable::fixed(config));
        Ok(Self { config, name })
    }

    /// Creates the client side of a new TLS connection.
    pub(crate) fn dial(&self) -> Tls {
        let tls = Tls::dial(self.config.now(), self.name.clone());
        let mut tls = tls.expect("the TLS configuration was validated when it was loaded");
        tls.omits_alerts = self.config.tls.omits_alerts;
        tls
    }
}

/// Omits the private keys.
impl fmt::Debug for Profile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Profile").field(&self.name).finish()
    }
}

/// A rustls client configuration that is reloaded when its files change.
pub struct ReloadedConfig {
    pub tls: ClientTls,
    /// A name that a certificate may have instead of the name that is sent as SNI.
    pub(crate) alias: Option<ServerName<'static>>,
    /// Whether it has settings from a [`SuppliedTls`], and so must not be used for other hosts.
    pub(crate) is_supplied: bool,
    config: Reloadable<Arc<ClientConfig>>,
    /// When the files were last checked for changes, in Unix milliseconds.
    last_checked: AtomicU64,
}

impl ReloadedConfig {
    /// Loads the TLS files, or returns all errors. Their keys are relative, such as `root-cas`.
    pub(crate) fn open(tls: &ClientTls) -> Result<Arc<Self>, Vec<ConfigError>> {
        Self::open_with_alias(tls, None)
    }

    /// Like [`open`](Self::open), but also accepts certificates for `alias`.
    pub(crate) fn open_with_alias(
        tls: &ClientTls,
        alias: Option<ServerName<'static>>,
    ) -> Result<Arc<Self>, Vec<ConfigError>> {
        Self::load(tls, alias, SuppliedTls::default())
    }

    fn load(
        tls: &ClientTls,
        alias: Option<ServerName<'static>>,
        supplied: SuppliedTls,
    ) -> Result<Arc<Self>, Vec<ConfigError>> {
        let files = [&tls.root_cas, &tls.cert, &tls.key].into_iter().flatten().cloned();
        let files =
            files.chain(if tls.insecure { Vec::new() } else { system_ca_paths() }).collect();
        let own = tls.clone();
        let name = alias.clone();
        let is_supplied = !supplied.is_empty();
        let config = Reloadable::open(files, move || own.load(name.clone(), &supplied))?;
        Ok(Self::new(tls.clone(), alias, is_supplied, config))
    }

    fn new(
        tls: ClientTls,
        alias: Option<ServerName<'static>>,
        is_supplied: bool,
        config: Reloadable<Arc<ClientConfig>>,
    ) -> Arc<Self> {
        Arc::new(Self {
            tls,
            alias,
            is_supplied,
            config,
            last_checked: AtomicU64::new(Clock::milliseconds_since_1970()),
        })
    }

    /// Returns the configuration for a new connection, first checking the files for changes if the
    /// reload interval has passed.
    fn now(&self) -> Arc<ClientConfig> {
        let now = Clock::milliseconds_since_1970();
        if u128::from(now.abs_diff(self.last_checked.load(Ordering::Relaxed)))
            >= POLL_INTERVAL.as_millis()
        {
            self.last_checked.store(now, Ordering::Relaxed);
            let report = |why: &str| log::certificates_unusable("agent", why);
            self.config.poll(|_| log::certificates_reloaded("agent"), report);
        }
        self.config.get()
    }
}

impl ClientTls {
    /// Builds a rustls client configuration, or returns all errors. Their keys are relative, such as
    /// `root-cas`.
    pub fn open(&self) -> Result<Arc<ClientConfig>, Vec<ConfigError>> {
        self.load(None, &SuppliedTls::default())
    }

    fn load(
        &self,
        alias: Option<ServerName<'static>>,
        supplied: &SuppliedTls,
    ) -> Result<Arc<ClientConfig>, Vec<ConfigError>> {
        let mut wrong = Vec::new();
        let mut take = |key, file: &Option<PathBuf>| {
            let file = file.as_ref()?;
            let pem = read_at_most(file, KEY_FILE_MAX)
                .and_then(|bytes| Pem::parse(&bytes).map_err(String::from));
            pem.map_err(|why| wrong.push(ConfigError::in_file(key, file, &why))).ok()
        };
        let roots = take(ROOT_CAS, &self.root_cas);
        let cert = take("cert", &self.cert);
        let key = take("key", &self.key);
        if !wrong.is_empty() {
            return Err(wrong);
        }
        self.build(roots, cert, key.as_ref(), alias, supplied).map_err(|why| vec![why])
    }

    /// Returns the name that the peer's certificate must contain when connecting to `host`.
    pub fn name(&self, host: &str) -> Result<ServerName<'static>, ConfigError> {
        let name = self.server_name.as_deref().unwrap_or(host);
        ServerName::try_from(name.to_owned()).map_err(|_| {
            ConfigError::new(
                "server-name",
                format!("expected a host name or an IP address, not {name:?}"),
            )
        })
    }

    fn build(
        &self,
        roots: Option<Pem>,
        cert: Option<Pem>,
        key: Option<&Pem>,
        alias: Option<ServerName<'static>>,
        supplied: &SuppliedTls,
    ) -> Result<Arc<ClientConfig>, ConfigError> {
        let provider = provider();
        let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&[&TLS13, &TLS12])
            .map_err(unexpected_error)?;
        let verifier = if self.insecure {
            Verifier::insecure(Arc::clone(&provider))
        } else {
            let pinned = roots.iter().flat_map(|pem| &pem.certificates).chain(&supplied.cas);
            let pinned = pinned.cloned().collect();
            let roots = self.roots(roots, supplied)?;
            let uses_system = !supplied.skips_system_cas && ca_paths_from_env().is_empty();
            let system = verifier::system_verifier(&provider).filter(|_| uses_system);
            if roots.is_empty() && system.is_none() {
                return Err(ConfigError::sentence(ROOT_CAS, NO_ROOTS));
            }
            Verifier::new(Arc::clone(&provider), roots, system, pinned, alias)
                .map_err(unexpected_error)?
        };
        let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
        let identity = match (cert, &self.cert) {
            (Some(cert), Some(file)) => Some(
                build_client_identity(&cert, key, &provider, Source::File)
                    .map_err(|why| ConfigError::in_file("cert", file, &why))?,
            ),
            _ if key.is_some() => {
                return Err(ConfigError::sentence(
                    "cert",
                    "is missing: a key requires its certificate",
                ));
            }
            _ => None,
        };
        let mut config = match identity.map(Arc::new).or_else(|| supplied.identity.clone()) {
            Some(identity) => {
                builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity)))
            }
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols = vec![if self.http2 { b"h2".into() } else { b"http/1.1".into() }];
        Ok(Arc::new(config))
    }

    /// Returns the trusted CAs: the system's, the supplied ones and those from `root-cas`.
    fn roots(
        &self,
        more: Option<Pem>,
        supplied: &SuppliedTls,
    ) -> Result<RootCertStore, ConfigError> {
        let mut roots = RootCertStore::empty();
        if !supplied.skips_system_cas {
            // Some system stores contain certificates that cannot be parsed. Skip them.
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        }
        for ca in &supplied.cas {
            // The CAs of a program were validated when it supplied them.
            pair::add_root(&mut roots, ca)
                .map_err(|why| ConfigError::new(ROOT_CAS, format!("the invite: {why}")))?;
        }
        if let Some((pem, file)) = more.zip(self.root_cas.as_ref()) {
            if pem.certificates.is_empty() {
                return Err(ConfigError::in_file(
                    ROOT_CAS,
                    file,
                    &pair::NO_CA.describe(Source::File),
                ));
            }
            for certificate in pem.certificates {
                pair::add_root(&mut roots, &certificate)
                    .map_err(|why| ConfigError::in_file(ROOT_CAS, file, &why))?;
            }
        }
        Ok(roots)
    }
}

/// Pairs the client certificate with its matching private key.
pub(super) fn build_client_identity(
    cert: &Pem,
    key: Option<&Pem>,
    provider: &CryptoProvider,
    source: Source,
) -> Result<CertifiedKey, String> {
    let keys = cert.keys.iter().chain(key.into_iter().flat_map(|pem| &pem.keys));
    let keys = keys
        .map(|key| pair::load_signing_key(key, provider, source))
        .collect::<Result<Vec<_>, _>>()?;
    pair::build_certified_key(&cert.certificates, &keys, source)
}

/// Returns the files and directories from which the system's CAs are loaded, as far as they are
/// known. The trust stores of macOS and Windows are not files.
fn system_ca_paths() -> Vec<PathBuf> {
    let named = ca_paths_from_env();
    if !named.is_empty() {
        return named;
    }
    SYSTEM_BUNDLES.iter().map(PathBuf::from).find(|path| path.exists()).into_iter().collect()
}

/// Returns the paths in the environment variables that replace the system's CAs.
fn ca_paths_from_env() -> Vec<PathBuf> {
    let directories = env::var_os("SSL_CERT_DIR").unwrap_or_default();
    let directories = env::split_paths(&directories).filter(|path| !path.as_os_str().is_empty());
    directories.chain(env::var_os("SSL_CERT_FILE").map(Into::into)).collect()
}

/// The CA bundles of Debian and Alpine, Red Hat, SUSE, and the BSDs.
const SYSTEM_BUNDLES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];
const ROOT_CAS: &str = "root-cas";
const NO_ROOTS: &str = "is missing, and the system has no trusted CA certificates: \
    install the ca-certificates package, or set SSL_CERT_FILE to a CA bundle";
