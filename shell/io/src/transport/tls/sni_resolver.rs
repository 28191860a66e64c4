//! Selects the server certificate for a client by SNI.

use super::ManagedCertificates;
use super::pair::{CertifiedPair, NameMatch};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use std::sync::Arc;

/// A port's certificates.
#[derive(Debug)]
pub(super) struct SniResolver {
    /// The certificates from files, in configuration order.
    pub(super) files: Vec<CertifiedPair>,
    pub(super) managed: Option<Arc<ManagedCertificates>>,
}

impl ResolvesServerCert for SniResolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let name = hello.server_name().unwrap_or_default();
        let name = name.strip_suffix('.').unwrap_or(name);
        let signs = |pair: &CertifiedPair| {
            pair.certified.key.choose_scheme(hello.signature_schemes()).is_some()
        };
        // A name may have both an RSA and an ECDSA certificate, so prefer one that the client
        // supports. Ties go to the first in the list.
        let rank = |pair: &&CertifiedPair| (pair.match_name(name), !signs(pair));
        let best = self.files.iter().min_by_key(rank);
        let from_file = best.map(|pair| Arc::clone(&pair.certified));
        match &self.managed {
            Some(managed) if best.is_none_or(|pair| pair.match_name(name) == NameMatch::None) => {
                managed.find(name).or(from_file).or_else(|| managed.fallback())
            }
            Some(_) | None => from_file,
        }
    }
}
