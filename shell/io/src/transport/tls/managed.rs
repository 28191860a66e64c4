//! The certificates that a node obtains by itself, as opposed to those in files.

use super::pair::{self, CertificateSummary, CertifiedPair};
use super::pem::{Pem, Source};
use super::{Expiry, provider};
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::CertifiedKey;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, PoisonError, RwLock};

/// The automatic certificates, which all ports and workers share. A change affects only new
/// connections.
pub(crate) struct ManagedCertificates {
    /// The names whose certificates may be presented for an unknown name, in order of preference.
    fallback_names: Vec<String>,
    by_name: RwLock<BTreeMap<String, ManagedCertificate>>,
}

/// A certificate chain with its private key, ready for handshakes.
#[derive(Clone)]
pub(crate) struct ManagedCertificate {
    certified: Arc<CertifiedKey>,
    pub(crate) summary: CertificateSummary,
}

impl ManagedCertificate {
    /// Pairs a chain in PEM with a key in PKCS #8.
    pub(crate) fn new(chain: &str, key: &[u8]) -> Result<Self, String> {
        let chain = Pem::parse(chain.as_bytes())?.certificates;
        let key = PrivateKeyDer::Pkcs8(key.to_vec().into());
        let key = pair::load_signing_key(&key, &provider(), Source::File)?;
        let CertifiedPair { certified, summary } = CertifiedPair::new(&chain, &[key])?;
        Ok(Self { certified, summary })
    }

    /// Returns the first certificate of the chain in DER.
    pub(crate) fn leaf(&self) -> &[u8] {
        self.certified.cert.first().map_or(&[], |leaf| leaf)
    }
}

impl ManagedCertificates {
    /// Creates an empty set.
    pub(crate) fn new(defaults: Vec<String>) -> Self {
        Self { fallback_names: defaults, by_name: RwLock::default() }
    }

    /// Replaces all certificates. Each key is a name or a wildcard in lowercase.
    pub(crate) fn replace(&self, by_name: BTreeMap<String, ManagedCertificate>) {
        let mut current = self.by_name.write().unwrap_or_else(PoisonError::into_inner);
        let old = std::mem::replace(&mut *current, by_name);
        // Handshakes must not wait while the old certificates are freed.
        drop(current);
        drop(old);
    }

    /// Returns the earliest deadlines of all certificates.
    pub(super) fn expiry(&self) -> Option<Expiry> {
        let by_name = self.by_name.read().unwrap_or_else(PoisonError::into_inner);
        by_name
            .values()
            .map(|one| one.summary.expiry.for_automatic_renewal(one.summary.validity))
            .reduce(Expiry::earliest)
    }

    /// Returns the certificate for exactly `name`, or else for its wildcard.
    pub(super) fn find(&self, name: &str) -> Option<Arc<CertifiedKey>> {
        let by_name = self.by_name.read().unwrap_or_else(PoisonError::into_inner);
        let wildcard = || by_name.get(&format!("*.{}", name.split_once('.')?.1));
        by_name.get(name).or_else(wildcard).map(|found| Arc::clone(&found.certified))
    }

    /// Returns the certificate for a client that sends an unknown name or none.
    pub(super) fn fallback(&self) -> Option<Arc<CertifiedKey>> {
        let by_name = self.by_name.read().unwrap_or_else(PoisonError::into_inner);
        let found = self.fallback_names.iter().find_map(|name| by_name.get(name));
        found.map(|found| Arc::clone(&found.certified))
    }
}

/// Omits the private keys.
impl fmt::Debug for ManagedCertificates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ManagedCertificates").field(&self.fallback_names).finish()
    }
}
