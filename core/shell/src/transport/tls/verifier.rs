//! Server certificate verification for outgoing connections.

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use std::sync::Arc;
use webpki::{EndEntityCert, KeyUsage};

/// Accepts certificates issued by a trusted CA, and certificates listed directly in `root-cas`.
///
/// Direct trust is needed because `openssl req -x509` creates self-signed CA certificates, which
/// path validation rejects as server certificates.
#[derive(Debug)]
pub(super) struct Verifier {
    provider: Arc<CryptoProvider>,
    pinned: Vec<CertificateDer<'static>>,
    /// The verifier for CA-issued certificates, or `None` if verification is disabled.
    issued: Option<Arc<WebPkiServerVerifier>>,
}

impl Verifier {
    /// Creates a verifier that trusts the CAs in `roots` and the exact certificates in `pinned`.
    pub(super) fn new(
        provider: Arc<CryptoProvider>,
        roots: RootCertStore,
        pinned: Vec<CertificateDer<'static>>,
    ) -> Result<Self, String> {
        let issued =
            WebPkiServerVerifier::builder_with_provider(roots.into(), Arc::clone(&provider));
        let issued = issued.build().map_err(|error| error.to_string())?;
        Ok(Self { provider, pinned, issued: Some(issued) })
    }

    /// Creates a verifier that accepts any certificate. The peer must still prove that it has the
    /// private key.
    pub(super) const fn insecure(provider: Arc<CryptoProvider>) -> Self {
        Self { provider, pinned: Vec::new(), issued: None }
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
        let Some(issued) = &self.issued else { return Ok(ServerCertVerified::assertion()) };
        if !self.pinned.contains(end_entity) {
            let verified = issued.verify_server_cert(end_entity, chain, name, ocsp, now);
            return verified
                .map_err(|error| if is_ca_certificate(&error) { UNKNOWN } else { error });
        }
        verify_server_name(&ParsedCertificate::try_from(end_entity)?, name)?;
        if is_valid(end_entity, now) {
            Ok(ServerCertVerified::assertion())
        } else {
            Err(Error::InvalidCertificate(CertificateError::Expired))
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls12_signature(message, cert, signed, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, cert, signed, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

/// Returns whether verification failed because the peer presented a CA certificate. That is common
/// for self-signed certificates, so the caller reports it as an unknown issuer.
fn is_ca_certificate(error: &Error) -> bool {
    let Error::InvalidCertificate(CertificateError::Other(other)) = error else { return false };
    matches!(other.0.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity))
}

const UNKNOWN: Error = Error::InvalidCertificate(CertificateError::UnknownIssuer);

/// Returns whether `now` is within the certificate's validity period.
///
/// This runs webpki's verification without any CAs and inspects the error. webpki checks the dates
/// before the issuer, so any error other than "expired" or "not valid yet" means that the dates are
/// valid.
fn is_valid(certificate: &CertificateDer<'_>, now: UnixTime) -> bool {
    let Ok(certificate) = EndEntityCert::try_from(certificate) else { return false };
    let usage = KeyUsage::server_auth();
    let found = certificate.verify_for_usage(&[], &[], &[], now, usage, None, None);
    !matches!(found, Err(webpki::Error::CertExpired { .. } | webpki::Error::CertNotValidYet { .. }))
}
