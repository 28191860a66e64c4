//! TLS configuration (`spec/tls.md`): server certificates, client certificate verification (mTLS),
//! outgoing connections, and reloading when files change.

mod client;
mod client_verifier;
mod crl;
mod expiry;
mod files;
mod managed;
mod pair;
mod pem;
mod rejection;
mod sni_resolver;
mod supplied;
#[cfg(test)]
mod tests;
mod verifier;
pub mod x509;

pub(crate) use client::ReloadedConfig;
pub use client::{ClientTls, Profile};
pub(crate) use client_verifier::ClientVerifier;
pub use expiry::{Expiry, RenewalUrgency, validity};
pub use files::{ClientAuth, Files};
pub(crate) use managed::{ManagedCertificate, ManagedCertificates};
pub(crate) use pair::CertificateSummary;
pub use pem::{PemError, parse_certificates};
pub(crate) use rejection::{Missing, Rejection};
pub use supplied::SuppliedTls;

use crate::log;
use crate::parse::config_error::ConfigError;
use crate::sys::reload::Reloadable;
use files::LoadedConfig;
use pico_core::host::Port;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::{CipherSuite, ServerConfig};
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

/// Returns the crypto provider for all connections.
///
/// The command line uses the cipher suites of *ring*, which encrypts twice as fast as aws-lc-rs on
/// CPUs with AVX2 but without AVX-512. The library alone does not: with two providers enabled,
/// rustls panics in an embedding program that relies on the default provider.
fn provider() -> Arc<CryptoProvider> {
    let mut provider = CryptoProvider {
        #[cfg(feature = "cli")]
        cipher_suites: rustls::crypto::ring::DEFAULT_CIPHER_SUITES.to_vec(),
        ..aws_lc_rs::default_provider()
    };
    // Like browsers, prefer AES-128, which has 10 rounds instead of 14.
    provider
        .cipher_suites
        .sort_by_key(|suite| suite.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
    Arc::new(provider)
}

/// Converts an error of rustls that no single setting explains.
fn unexpected_error(error: impl fmt::Display) -> ConfigError {
    ConfigError::new(ALL_SETTINGS, error.to_string())
}

/// The key of an error that concerns a whole `tls` section.
const ALL_SETTINGS: &str = "*";

/// A port's TLS configuration, shared by all workers.
pub struct TlsPort {
    name: &'static str,
    port: Port,
    accept_plain: bool,
    loaded: Reloadable<Arc<LoadedConfig>>,
    managed: Option<Arc<ManagedCertificates>>,
}

impl TlsPort {
    /// Loads a port's TLS files. `name` is the prefix of the port's configuration keys.
    ///
    /// Returns `None` if TLS is not configured, or all errors found in the files.
    pub fn open(
        name: &'static str,
        port: Port,
        files: &Files,
    ) -> Result<Option<Arc<Self>>, Vec<ConfigError>> {
        Self::open_with_managed(name, port, files, None)
    }

    /// Like [`open`](Self::open), but also serves `managed` for names that no file covers.
    pub(crate) fn open_with_managed(
        name: &'static str,
        port: Port,
        files: &Files,
        managed: Option<Arc<ManagedCertificates>>,
    ) -> Result<Option<Arc<Self>>, Vec<ConfigError>> {
        if !files.enabled(managed.is_some()).map_err(|why| vec![why])? {
            return Ok(None);
        }
        let accept_plain = files.accept_plain;
        let loaded = files.open(managed.clone())?;
        Ok(Some(Arc::new(Self { name, port, accept_plain, loaded, managed })))
    }

    /// Creates a TLS port from an existing rustls configuration instead of files.
    pub fn ready(port: Port, config: Arc<ServerConfig>) -> Arc<Self> {
        let loaded = Reloadable::fixed(LoadedConfig::from_config(config));
        Arc::new(Self { name: "", port, accept_plain: false, loaded, managed: None })
    }

    /// Replaces the configuration used for new connections.
    pub fn renew(&self, config: Arc<ServerConfig>) {
        self.loaded.set(LoadedConfig::from_config(config));
    }

    /// Returns the port that this configuration applies to.
    pub const fn port(&self) -> Port {
        self.port
    }

    /// Returns the prefix of the port's configuration keys, such as `proxy`.
    pub const fn name(&self) -> &'static str {
        self.name
    }

    /// Returns whether the port also accepts plain HTTP.
    pub const fn accepts_plain(&self) -> bool {
        self.accept_plain
    }

    /// Returns the rustls configuration for a new connection.
    pub fn config(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.loaded.get().config)
    }

    pub(crate) fn client_verifier(&self) -> Option<Arc<ClientVerifier>> {
        self.loaded.get().client_verifier.clone()
    }

    /// Reloads the files if they have changed and are valid. Returns whether they are invalid.
    pub(crate) fn reload(&self) -> bool {
        let report = |why: &str| log::certificates_unusable(self.name(), why);
        self.loaded.poll(|_| log::certificates_reloaded(self.name()), report)
    }

    /// Returns each certificate file and its summary.
    pub(crate) fn certificate_summaries(&self) -> Vec<(PathBuf, CertificateSummary)> {
        self.loaded.get().files.clone()
    }

    /// Returns the earliest deadlines of the port's automatic certificates, if it has any.
    pub(crate) fn managed_expiry(&self) -> Option<Expiry> {
        self.managed.as_ref()?.expiry()
    }
}

/// Omits the private keys.
impl fmt::Debug for TlsPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TlsPort").field(&self.port).finish()
    }
}
