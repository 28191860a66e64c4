//! TLS settings for the server that come from memory: from an invite or an embedding program.

use super::client::{ClientTls, build_client_identity};
use super::pem::{Pem, Source};
use super::{ALL_SETTINGS, pair, provider};
use crate::parse::config_error::ConfigError;
use rustls::pki_types::CertificateDer;
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, RootCertStore};
use std::fmt;
use std::sync::Arc;

/// TLS settings in addition to the files of a [`ClientTls`]. They apply only to the server, never to
/// a proxy or a service.
#[derive(Clone, Default)]
pub struct SuppliedTls {
    pub(super) cas: Vec<CertificateDer<'static>>,
    pub(super) identity: Option<Arc<CertifiedKey>>,
    pub(super) skips_system_cas: bool,
    /// A configuration that replaces all other settings.
    pub(super) config: Option<Arc<ClientConfig>>,
}

impl SuppliedTls {
    /// Trusts these DER certificates.
    pub fn add_cas(&mut self, cas: Vec<Vec<u8>>) {
        self.cas.extend(cas.into_iter().map(CertificateDer::from));
    }

    /// Trusts the certificates in `pem`.
    pub fn add_pem_cas(&mut self, pem: &[u8]) -> Result<(), String> {
        let cas = Pem::parse(pem).map_err(|why| why.describe(Source::Argument))?.certificates;
        if cas.is_empty() {
            return Err(pair::NO_CA.describe(Source::Argument));
        }
        cas.iter().try_for_each(|ca| pair::add_root(&mut RootCertStore::empty(), ca))?;
        self.cas.extend(cas);
        Ok(())
    }

    /// Sets the client certificate and its private key, both in PEM format.
    pub fn set_identity(&mut self, cert: &[u8], key: &[u8]) -> Result<(), String> {
        let read = |name, pem| {
            Pem::parse(pem).map_err(|why| format!("{name}: {}", why.describe(Source::Argument)))
        };
        let cert = read("cert", cert)?;
        let key = read("key", key)?;
        let identity = build_client_identity(&cert, Some(&key), &provider(), Source::Argument)?;
        self.identity = Some(Arc::new(identity));
        Ok(())
    }

    /// Sets whether the system's CAs are trusted.
    pub const fn set_system_cas(&mut self, is_trusted: bool) {
        self.skips_system_cas = !is_trusted;
    }

    /// Replaces all other settings.
    pub fn set_config(&mut self, mut config: ClientConfig) {
        // The configuration may be shared with an HTTP/2 client, but a tunnel needs HTTP/1.1.
        config.alpn_protocols = vec![b"http/1.1".into()];
        config.enable_early_data = false;
        self.config = Some(Arc::new(config));
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.config.is_none() && !self.has_individual_settings()
    }

    /// Rejects combinations in which a setting would have no effect.
    pub(super) fn check_conflicts(&self, files: &ClientTls) -> Result<(), ConfigError> {
        let has_cert_file = files.cert.is_some() || files.key.is_some();
        if self.config.is_some()
            && (self.has_individual_settings() || has_cert_file || files.root_cas.is_some())
        {
            let why =
                "tls_config replaces all CAs and client certificates; remove the other settings";
            Err(ConfigError::new(ALL_SETTINGS, why))
        } else if self.identity.is_some() && has_cert_file {
            Err(ConfigError::new("cert", "conflicts with client_cert_pem; set only one of them"))
        } else if self.skips_system_cas && self.cas.is_empty() && files.root_cas.is_none() {
            let why = "is missing: system_cas(false) requires root_cas or root_cas_pem";
            Err(ConfigError::sentence("root-cas", why))
        } else {
            Ok(())
        }
    }

    const fn has_individual_settings(&self) -> bool {
        !self.cas.is_empty() || self.identity.is_some() || self.skips_system_cas
    }
}

/// Omits the private key.
impl fmt::Debug for SuppliedTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SuppliedTls").finish_non_exhaustive()
    }
}
