//! Server certificate verification for outgoing connections.

use super::expiry::check_dates;
use super::rejection::blame_key;
use super::x509;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::crypto::{CryptoProvider, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, DigitallySignedStruct, Error, PeerMisbehaved, RootCertStore, SignatureScheme,
};
use std::iter::once;
use std::sync::Arc;
use webpki::RawPublicKeyEntity;

/// Accepts certificates issued by a trusted CA, and certificates listed directly in `root-cas`.
///
/// Direct trust is needed because `openssl req -x509` creates self-signed CA certificates, which
/// path validation rejects as server certificates.
#[derive(Debug)]
pub(super) struct Verifier {
    provider: Arc<CryptoProvider>,
    pinned: Vec<CertificateDer<'static>>,
    /// A name that a certificate may have instead of the name in SNI. A listener with a fixed
    /// `Host` header sends that name as SNI, but the service's certificate may name only the host
    /// that the agent dials.
    alias: Option<ServerName<'static>>,
    /// The verifier for CA-issued certificates and its CAs, or `None` if verification is disabled.
    issued: Option<(Arc<WebPkiServerVerifier>, Arc<RootCertStore>)>,
}

impl Verifier {
    /// Creates a verifier that trusts the CAs in `roots` and the exact certificates in `pinned`.
    pub(super) fn new(
        provider: Arc<CryptoProvider>,
        roots: RootCertStore,
        pinned: Vec<CertificateDer<'static>>,
        alias: Option<ServerName<'static>>,
    ) -> Result<Self, String> {
        let roots = Arc::new(roots);
        let issued =
            WebPkiServerVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider));
        let issued = issued.build().map_err(|error| error.to_string())?;
        Ok(Self { provider, pinned, alias, issued: Some((issued, roots)) })
    }

    /// Creates a verifier that accepts any certificate. The peer must still prove that it has the
    /// private key.
    pub(super) const fn insecure(provider: Arc<CryptoProvider>) -> Self {
        Self { provider, pinned: Vec::new(), alias: None, issued: None }
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some((issued, roots)) = &self.issued else {
            return Ok(ServerCertVerified::assertion());
        };
        let verify = |name: &ServerName<'_>| -> Result<_, Error> {
            if self.pinned.contains(end_entity) {
                verify_server_name(&ParsedCertificate::try_from(end_entity)?, name)?;
                check_dates(end_entity, now)?;
                return Ok(ServerCertVerified::assertion());
            }
            issued.verify_server_cert(end_entity, chain, name, ocsp, now).map_err(|error| {
                if is_ca_certificate(&error) && x509::is_self_issued(end_entity) {
                    return CertificateError::UnknownIssuer.into();
                }
                blame_key(error, once(end_entity).chain(chain), Some(roots))
            })
        };
        verify(name)
            .or_else(|error| self.alias.as_ref().and_then(|alias| verify(alias).ok()).ok_or(error))
    }

    // Both methods use only the certificate's key. The functions in rustls parse the whole
    // certificate, and would reject version 1 and unknown extensions even without verification.
    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let mut schemes = self.provider.signature_verification_algorithms.mapping.iter();
        let (_, algorithms) = schemes
            .find(|(scheme, _)| *scheme == signed.scheme)
            .ok_or(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme)?;
        let key = x509::public_key(cert).ok_or(CertificateError::BadEncoding)?;
        let key = RawPublicKeyEntity::try_from(&key).map_err(|_| CertificateError::BadEncoding)?;
        // In TLS 1.2, an ECDSA scheme does not determine the curve.
        if algorithms
            .iter()
            .any(|it| key.verify_signature(*it, message, signed.signature()).is_ok())
        {
            Ok(HandshakeSignatureValid::assertion())
        } else {
            Err(blame_key(CertificateError::BadSignature.into(), [cert], None))
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        let key = x509::public_key(cert).ok_or(CertificateError::BadEncoding)?;
        verify_tls13_signature_with_raw_key(message, &key, signed, algorithms)
            .map_err(|error| blame_key(error, [cert], None))
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

/// Returns whether verification failed because the peer presented a CA certificate. That is common
/// for self-signed certificates, whose real problem is that they are not trusted.
fn is_ca_certificate(error: &Error) -> bool {
    let Error::InvalidCertificate(CertificateError::Other(other)) = error else { return false };
    matches!(other.0.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity))
}
