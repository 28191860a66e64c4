//! Server certificate verification for outgoing connections.

use super::expiry::check_dates;
use super::rejection::attribute_to_unsupported_key;
use super::x509;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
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
    /// The trusted CAs, or `None` if verification is disabled.
    issuers: Option<Issuers>,
}

/// The sources of trust for CA-issued certificates.
#[derive(Debug)]
struct Issuers {
    roots: Arc<RootCertStore>,
    /// The verifier for `roots`, unless there are none.
    webpki: Option<Arc<WebPkiServerVerifier>>,
    /// The operating system's verifier. It also trusts the CAs that Windows downloads on demand and
    /// those installed since `roots` was loaded. It can block on the network and reports less
    /// precise errors, so it receives only certificates from an unknown issuer.
    system: Option<Arc<dyn ServerCertVerifier>>,
}

impl Verifier {
    /// Creates a verifier that trusts the CAs of `roots` and `system`, and the exact certificates
    /// in `pinned`.
    pub(super) fn new(
        provider: Arc<CryptoProvider>,
        roots: RootCertStore,
        system: Option<Arc<dyn ServerCertVerifier>>,
        pinned: Vec<CertificateDer<'static>>,
        alias: Option<ServerName<'static>>,
    ) -> Result<Self, String> {
        let roots = Arc::new(roots);
        let webpki =
            WebPkiServerVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider));
        let webpki = (!roots.is_empty()).then(|| webpki.build());
        let webpki = webpki.transpose().map_err(|error| error.to_string())?;
        Ok(Self { provider, pinned, alias, issuers: Some(Issuers { roots, webpki, system }) })
    }

    /// Creates a verifier that accepts any certificate. The peer must still prove that it has the
    /// private key.
    pub(super) const fn insecure(provider: Arc<CryptoProvider>) -> Self {
        Self { provider, pinned: Vec::new(), alias: None, issuers: None }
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
        let Some(issuers) = &self.issuers else {
            return Ok(ServerCertVerified::assertion());
        };
        let verify = |name: &ServerName<'_>| -> Result<_, Error> {
            if self.pinned.contains(end_entity) {
                verify_server_name(&ParsedCertificate::try_from(end_entity)?, name)?;
                check_dates(end_entity, now)?;
                return Ok(ServerCertVerified::assertion());
            }
            issuers.verify(end_entity, chain, name, ocsp, now)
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
            .any(|algorithm| key.verify_signature(*algorithm, message, signed.signature()).is_ok())
        {
            Ok(HandshakeSignatureValid::assertion())
        } else {
            Err(attribute_to_unsupported_key(CertificateError::BadSignature.into(), [cert], None))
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
            .map_err(|error| attribute_to_unsupported_key(error, [cert], None))
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

impl Issuers {
    fn verify(
        &self,
        end_entity: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        const UNKNOWN: Error = Error::InvalidCertificate(CertificateError::UnknownIssuer);
        let result = self.webpki.as_ref().map_or(Err(UNKNOWN), |webpki| {
            webpki.verify_server_cert(end_entity, chain, name, ocsp, now).map_err(|error| {
                if is_ca_certificate(&error) && x509::is_self_issued(end_entity) {
                    return UNKNOWN;
                }
                attribute_to_unsupported_key(
                    error,
                    once(end_entity).chain(chain),
                    Some(&self.roots),
                )
            })
        });
        let is_unknown = result.as_ref().is_err_and(|error| *error == UNKNOWN);
        let Some(system) = self.system.as_ref().filter(|_| is_unknown) else { return result };
        system.verify_server_cert(end_entity, chain, name, ocsp, now).map_err(|error| {
            use CertificateError::{NotValidForName, Revoked};
            let is_specific = matches!(error, Error::InvalidCertificate(NotValidForName | Revoked));
            if is_specific { error } else { UNKNOWN }
        })
    }
}

/// Returns the certificate verifier of Windows or macOS.
#[cfg_attr(
    not(any(windows, target_os = "macos")),
    expect(unused_variables, reason = "other systems keep all their CAs in files")
)]
pub(super) fn system_verifier(
    provider: &Arc<CryptoProvider>,
) -> Option<Arc<dyn ServerCertVerifier>> {
    // Wine 8 accepts a chain that ends without a trusted root. It downloads no roots either.
    #[cfg(windows)]
    if windows_registry::LOCAL_MACHINE.open(r"Software\Wine").is_ok() {
        return None;
    }
    cfg_select! {
        any(windows, target_os = "macos") => {
            Some(Arc::new(rustls_platform_verifier::Verifier::new(Arc::clone(provider)).ok()?))
        }
        _ => { None }
    }
}

/// Returns whether verification failed because the peer presented a CA certificate. That is common
/// for self-signed certificates, whose real problem is that they are not trusted.
fn is_ca_certificate(error: &Error) -> bool {
    let Error::InvalidCertificate(CertificateError::Other(other)) = error else { return false };
    matches!(other.0.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity))
}
