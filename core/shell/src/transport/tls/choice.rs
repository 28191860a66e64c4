//! Selects the server certificate for a client by SNI.

use super::pair::Pair;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use std::sync::Arc;

/// A port's certificates, in configuration order. Never empty.
#[derive(Debug)]
pub(super) struct SniResolver(pub(super) Vec<Pair>);

impl ResolvesServerCert for SniResolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let name = hello.server_name().unwrap_or_default();
        let signs =
            |pair: &Pair| pair.certified.key.choose_scheme(hello.signature_schemes()).is_some();
        // A name may have both an RSA and an ECDSA certificate, so prefer one that the client
        // supports. Ties go to the first in the list.
        let rank = |pair: &&Pair| (pair.fits(name), !signs(pair));
        self.0.iter().min_by_key(rank).map(|pair| Arc::clone(&pair.certified))
    }
}
