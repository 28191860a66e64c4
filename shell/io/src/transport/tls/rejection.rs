//! The exact reason and the remedy for a rejected certificate or a failed TLS handshake.
//!
//! State machines receive only the broad category of a failure, as a `TlsError`.

use super::x509;
use crate::sys::clock::Clock;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{
    AlertDescription, CertificateError, Error, OtherError, PeerIncompatible, PeerMisbehaved,
    RootCertStore,
};
use std::sync::Arc;

/// Why a certificate or a handshake was rejected, and how to fix that.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{reason}: {remedy}")]
pub(crate) struct Rejection {
    pub(crate) reason: String,
    pub(crate) remedy: &'static str,
    pub(crate) missing: Option<Missing>,
}

/// The causes of a rejection that have their own log lines or hints.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Missing {
    /// This node had no certificate to present.
    OwnCertificate,
    /// The peer's certificate has no `subjectAltName`, so no setting can accept it.
    AltName,
}

impl Rejection {
    fn new(reason: impl Into<String>, remedy: &'static str) -> Self {
        Self { reason: reason.into(), remedy, missing: None }
    }

    const fn with_missing(mut self, missing: Missing) -> Self {
        self.missing = Some(missing);
        self
    }

    /// Explains the failure of a session in which Pico is the client or the server. Returns `None`
    /// if no certificate or setting caused the error.
    #[expect(clippy::wildcard_enum_match_arm, reason = "rustls errors are non-exhaustive")]
    pub(crate) fn from_session_error(error: &Error, is_client: bool) -> Option<Self> {
        Some(match error {
            Error::InvalidCertificate(CertificateError::UnknownIssuer) => Self::new(
                "the certificate is self-signed or its issuer is not trusted",
                if is_client { TRUST_SERVER_HINT } else { TRUST_CLIENT_HINT },
            ),
            Error::InvalidCertificate(error) => Self::from_certificate_error(error)?,
            Error::NoCertificatesPresented => Self::new(
                "the client presented no certificate",
                "give the client a certificate from a CA in tls.client-ca, or set tls.client-auth \
                 to optional",
            ),
            Error::PeerIncompatible(error) => Self::from_incompatibility(error),
            Error::PeerMisbehaved(PeerMisbehaved::SelectedUnofferedCipherSuite) => {
                Self::new("the peer selected an unsupported cipher suite", CIPHERS_HINT)
            }
            Error::NoApplicationProtocol => {
                Self::new("the peer offers no supported protocol", ALPN_HINT)
            }
            // rustls has no other way to report that the resolver returned no certificate.
            Error::General(why) if why == "no server certificate chain resolved" => {
                Self::new(NOT_ISSUED, "see pico status certificates for the progress and any error")
                    .with_missing(Missing::OwnCertificate)
            }
            Error::AlertReceived(alert) => Self::from_alert(*alert)?,
            _ => return None,
        })
    }

    /// Explains that `owner` has the unsupported `key`.
    pub(super) fn unsupported_key(owner: &str, key: &str) -> Self {
        Self::new(format!("{owner} has {key}, which is not supported"), KEY_TYPES_HINT)
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "rustls errors are non-exhaustive")]
    fn from_certificate_error(error: &CertificateError) -> Option<Self> {
        Some(match error {
            CertificateError::ExpiredContext { not_after, .. } => Self::new(
                format!(
                    "the certificate or an intermediate CA expired at {}",
                    format_date(*not_after)
                ),
                "renew the certificate, or correct this machine's clock",
            ),
            CertificateError::NotValidYetContext { not_before, .. } => Self::new(
                format!("the certificate is not valid before {}", format_date(*not_before)),
                "correct the clock of this machine or of the CA",
            ),
            CertificateError::Expired => {
                Self::new("the certificate's validity period ends before it begins", REISSUE_HINT)
            }
            CertificateError::Revoked => {
                Self::new("a CRL lists the certificate or one of its CAs", REISSUE_HINT)
            }
            CertificateError::NotValidForNameContext { presented, .. } if presented.is_empty() => {
                Self::new(
                    "the certificate has no subjectAltName, and its common name (CN) is ignored",
                    "reissue the certificate with the host name in subjectAltName",
                )
                .with_missing(Missing::AltName)
            }
            // A mismatch has its own log event, which lists the certificate's names.
            CertificateError::NotValidForNameContext { .. } | CertificateError::NotValidForName => {
                return None;
            }
            CertificateError::BadEncoding => Self::from_webpki_error(&webpki::Error::BadDer),
            CertificateError::BadSignature => Self::new(
                "a signature of the certificate chain or the handshake is wrong",
                "check that the trusted CA is not another CA with the same name, and that the \
                 peer's key belongs to its certificate",
            ),
            CertificateError::UnsupportedSignatureAlgorithmContext {
                signature_algorithm_id: algorithm,
                ..
            } => Self::new(
                format!(
                    "the certificate or an intermediate CA is signed with {}, which is not supported",
                    x509::signature_algorithm_name(algorithm)
                ),
                "reissue it with an RSA or ECDSA signature that uses SHA-256, SHA-384 or SHA-512",
            ),
            CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
                Self::new("a signature's algorithm does not match the signer's key", KEY_TYPES_HINT)
            }
            CertificateError::InvalidPurposeContext { required, .. } => Self::new(
                format!("the certificate's extended key usage does not allow {required}"),
                "reissue it with extendedKeyUsage serverAuth for a server, or clientAuth for a \
                 client",
            ),
            CertificateError::Other(OtherError(other)) => match other.downcast_ref() {
                Some(error) => Self::from_webpki_error(error),
                None => other.downcast_ref::<Self>()?.clone(),
            },
            other => Self::new(format!("the certificate is invalid ({other})"), REISSUE_HINT),
        })
    }

    /// Explains why webpki rejected a certificate.
    #[expect(clippy::wildcard_enum_match_arm, reason = "webpki errors are non-exhaustive")]
    pub(super) fn from_webpki_error(error: &webpki::Error) -> Self {
        use webpki::Error as E;
        let (reason, remedy) = match error {
            E::UnsupportedCertVersion => {
                return Self::new(
                    "the certificate is X.509 version 1 or 2, and only version 3 is supported",
                    "reissue it with an extension such as subjectAltName (openssl x509 -extfile)",
                )
                .with_missing(Missing::AltName);
            }
            E::UnsupportedCriticalExtension => (
                "the certificate has an unsupported critical extension",
                "find it with openssl x509 -text, and reissue the certificate without the \
                 critical flag",
            ),
            E::CaUsedAsEndEntity => (
                "the certificate is a CA certificate (basicConstraints CA:TRUE)",
                "reissue it with CA:FALSE, or use it to issue another certificate",
            ),
            E::EndEntityUsedAsCa => (
                "an intermediate certificate is not a CA",
                "reissue the intermediate certificate with basicConstraints CA:TRUE",
            ),
            E::PathLenConstraintViolated | E::MaximumPathDepthExceeded => (
                "the certificate chain exceeds a path length limit",
                "issue the certificate from a CA that is closer to the root",
            ),
            E::NameConstraintViolation => (
                "the name constraints of a CA exclude a name in the certificate",
                "reissue the certificate with only the permitted names",
            ),
            E::EmptyEkuExtension => ("the certificate's extended key usage is empty", REISSUE_HINT),
            E::ExtensionValueInvalid => {
                ("the certificate has a duplicate or invalid extension", REISSUE_HINT)
            }
            E::BadDer | E::BadDerTime | E::TrailingData(_) => (
                "the certificate is not valid DER, or has obsolete fields such as unique IDs",
                "inspect it with openssl x509 -text, and reissue it",
            ),
            other => {
                return Self::new(format!("the certificate is invalid ({other})"), REISSUE_HINT);
            }
        };
        Self::new(reason, remedy)
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "rustls errors are non-exhaustive")]
    fn from_incompatibility(error: &PeerIncompatible) -> Self {
        use PeerIncompatible as P;
        match error {
            // The signature algorithms extension was introduced in TLS 1.2.
            P::ServerDoesNotSupportTls12Or13
            | P::SignatureAlgorithmsExtensionRequired
            | P::Tls12NotOffered
            | P::Tls12NotOfferedOrEnabled => {
                Self::new("the peer supports only TLS 1.1 or older", TLS_VERSIONS_HINT)
            }
            P::NoCipherSuitesInCommon => Self::new(
                "the peer offers no cipher suite that is supported with this certificate's key",
                CIPHERS_HINT,
            ),
            P::NoKxGroupsInCommon => Self::new(
                "the peer offers no supported key exchange group",
                "enable X25519, P-256 or P-384 on the peer",
            ),
            P::NoSignatureSchemesInCommon | P::NoCertificateRequestSignatureSchemesInCommon => {
                Self::new(
                    "the peer accepts no signature algorithm that suits the certificate's key",
                    "enable SHA-256 signatures on the peer, or use another key type, such as RSA",
                )
            }
            other => Self::new(format!("the peer lacks a TLS feature ({other:?})"), CIPHERS_HINT),
        }
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "other alerts have no specific remedy")]
    fn from_alert(alert: AlertDescription) -> Option<Self> {
        use AlertDescription as A;
        let (reason, remedy) = match alert {
            A::HandshakeFailure | A::InsufficientSecurity => (
                "the peer accepts none of the offered cipher suites and key types, or requires a client \
                 certificate or another server name (SNI)",
                CIPHERS_HINT,
            ),
            A::ProtocolVersion => {
                ("the peer accepts neither TLS 1.2 nor TLS 1.3", TLS_VERSIONS_HINT)
            }
            A::NoApplicationProtocol => {
                ("the peer accepts none of the offered protocols", ALPN_HINT)
            }
            A::UnrecognisedName => (
                "the peer has no certificate for the server name (SNI)",
                "set tls.server-name to a name that the peer serves",
            ),
            A::AccessDenied => (
                "the peer denies access, or has no certificate for the server name (SNI) yet",
                "if the peer is a Pico node with acme.domains, run pico status certificates there",
            ),
            A::CertificateRequired => {
                ("the peer requires a client certificate", "set tls.cert and tls.key")
            }
            A::UnknownCA => (
                "the peer does not trust the issuer of the certificate in tls.cert",
                "add the CA to the peer's trusted CAs, and any intermediate CAs to tls.cert",
            ),
            A::CertificateExpired | A::CertificateRevoked => (
                "the peer considers the certificate in tls.cert expired or revoked",
                "renew the certificate, and check the peer's clock",
            ),
            A::BadCertificate | A::UnsupportedCertificate | A::CertificateUnknown => (
                "the peer rejected the certificate in tls.cert",
                "check the certificate's names, issuer and key usage; the peer's log has the cause",
            ),
            _ => return None,
        };
        Some(Self::new(reason, remedy))
    }
}

/// Replaces a signature error if its cause is an unsupported key in `chain`, or in a CA of `roots`
/// that the chain names. webpki reports a short RSA key as a wrong signature.
pub(super) fn attribute_to_unsupported_key<'a>(
    error: Error,
    chain: impl IntoIterator<Item = &'a CertificateDer<'a>>,
    roots: Option<&RootCertStore>,
) -> Error {
    let Error::InvalidCertificate(
        CertificateError::BadSignature
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. },
    ) = error
    else {
        return error;
    };
    let mut keys = Vec::new();
    for (index, certificate) in chain.into_iter().take(CHAIN_MAX).enumerate() {
        let owner = if index == 0 { "the certificate" } else { "a CA of the certificate" };
        keys.extend(x509::public_key(certificate).map(|key| (owner, key)));
        let issuer = x509::issuer(certificate);
        let roots = roots.iter().flat_map(|store| &store.roots);
        let named = roots.filter(|root| Some(&*root.subject) == issuer.as_deref());
        keys.extend(named.map(|root| ("the trusted CA", webpki::spki_for_anchor(root))));
    }
    let found = keys.iter().find_map(|(owner, key)| {
        x509::describe_unsupported_public_key(key)
            .map(|key| Rejection::unsupported_key(owner, &key))
    });
    found.map_or(error, |found| CertificateError::Other(OtherError(Arc::new(found))).into())
}

fn format_date(time: UnixTime) -> String {
    Clock::utc(time.as_secs()).unwrap_or_else(|| "the end of 9999".into())
}

/// The number of certificates that are inspected, which is webpki's limit for a path.
const CHAIN_MAX: usize = 7;
const NOT_ISSUED: &str = "no automatic certificate has been issued for the requested name yet";
const REISSUE_HINT: &str = "issue a new certificate";
const KEY_TYPES_HINT: &str = "use an RSA key of 2048 to 8192 bits, ECDSA with P-256, P-384 or \
    P-521, or Ed25519";
const TLS_VERSIONS_HINT: &str = "enable TLS 1.2 or TLS 1.3 on the peer";
const CIPHERS_HINT: &str = "enable TLS 1.3 on the peer, or TLS 1.2 with ECDHE and AES-GCM or \
    ChaCha20; CBC ciphers, DHE and RSA key exchange are not supported";
const ALPN_HINT: &str = "configure both sides for the same HTTP version in ALPN (http/1.1 or h2)";
const TRUST_SERVER_HINT: &str = "add the CA or the self-signed certificate to the trusted CAs \
    (service.tls.root-cas for a service, connect.tls.root-cas for a server), and make the peer send \
    its intermediate CAs";
const TRUST_CLIENT_HINT: &str = "add the CA to tls.client-ca, and make the client send its \
    intermediate CAs";
