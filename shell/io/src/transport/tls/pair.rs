//! A certificate chain paired with its private key.

use super::Expiry;
use super::expiry::validity;
use super::pem::{PemError, Source};
use super::rejection::Rejection;
use super::x509;
use rustls::RootCertStore;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SigningKey};
use std::sync::Arc;
use webpki::EndEntityCert;

/// A server certificate chain with its private key, names and expiry time.
#[derive(Debug)]
pub(super) struct CertifiedPair {
    pub(super) certified: Arc<CertifiedKey>,
    pub(super) summary: CertificateSummary,
}

/// The public facts about a server certificate.
#[derive(Clone, Debug)]
pub(crate) struct CertificateSummary {
    /// The certificate's DNS names in lowercase, including wildcards that start with `*.`.
    pub(crate) names: Vec<String>,
    /// The start and the end of the first certificate's validity, in Unix seconds.
    pub(crate) validity: (u64, u64),
    /// The deadlines of the whole chain.
    pub(crate) expiry: Expiry,
}

impl CertifiedPair {
    /// Pairs a certificate chain with the matching key from `keys`.
    pub(super) fn new(
        chain: &[CertificateDer<'static>],
        keys: &[Arc<dyn SigningKey>],
    ) -> Result<Self, String> {
        let leaf = chain.first().ok_or_else(|| no_certificate(Source::File))?;
        let first = EndEntityCert::try_from(leaf).map_err(|error| describe_error(&error))?;
        let names = first.valid_dns_names().map(str::to_ascii_lowercase).collect();
        let expiry = Expiry::from_chain(chain).ok_or(BAD_DATES)?;
        let validity = validity(leaf).unwrap_or((0, expiry.expires_at));
        let certified = build_certified_key(chain, keys, Source::File)?;
        Ok(Self {
            certified: Arc::new(certified),
            summary: CertificateSummary { names, validity, expiry },
        })
    }

    /// Returns how the certificate matches an SNI name: exactly, by a wildcard in the first label,
    /// or not at all.
    pub(super) fn match_name(&self, name: &str) -> NameMatch {
        let rest = name.split_once('.').map(|(_, rest)| rest);
        let wild = |own: &&String| own.strip_prefix("*.").is_some_and(|own| Some(own) == rest);
        if self.summary.names.iter().any(|own| own == name) {
            NameMatch::Exact
        } else if self.summary.names.iter().any(|own| wild(&own)) {
            NameMatch::Wildcard
        } else {
            NameMatch::None
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum NameMatch {
    Exact,
    Wildcard,
    None,
}

/// Pairs a chain with the key of its first certificate, which may have any X.509 version.
pub(super) fn build_certified_key(
    chain: &[CertificateDer<'static>],
    keys: &[Arc<dyn SigningKey>],
    source: Source,
) -> Result<CertifiedKey, String> {
    let public = x509::public_key(chain.first().ok_or_else(|| no_certificate(source))?);
    let public = public.ok_or_else(|| describe_error(&webpki::Error::BadDer))?;
    if let Some(key) = keys.iter().find(|key| key.public_key().is_some_and(|own| *own == *public)) {
        return Ok(CertifiedKey::new(chain.to_vec(), Arc::clone(key)));
    }
    let prefix = source.key_prefix();
    Err(match x509::describe_unsupported_public_key(&public) {
        Some(key) => Rejection::unsupported_key("the certificate", &key).to_string(),
        None if keys.is_empty() => {
            format!("the private key is missing: set {prefix}key, or add the key to this {source}")
        }
        None => format!(
            "no private key matches the first certificate in the {source}: check {prefix}key and \
             the order of the chain"
        ),
    })
}

/// Loads a private key for signing.
pub(super) fn load_signing_key(
    key: &PrivateKeyDer<'static>,
    provider: &CryptoProvider,
    source: Source,
) -> Result<Arc<dyn SigningKey>, String> {
    provider.key_provider.load_private_key(key.clone_key()).map_err(|_| {
        let owner = format!("the {source}");
        match (x509::describe_unsupported_private_key(key.secret_der()), key) {
            (Some(key), _) => Rejection::unsupported_key(&owner, &key).to_string(),
            (None, PrivateKeyDer::Sec1(_)) => {
                Rejection::unsupported_key(&owner, "a malformed EC key or one on another curve")
                    .to_string()
            }
            (None, _) => "the private key is malformed: check it with openssl pkey -check".into(),
        }
    })
}

/// Adds a CA certificate to `roots`, or describes why it is invalid.
pub(super) fn add_root(roots: &mut RootCertStore, ca: &CertificateDer<'_>) -> Result<(), String> {
    let anchor = webpki::anchor_from_trusted_cert(ca).map_err(|error| describe_error(&error))?;
    roots.roots.push(anchor.to_owned());
    Ok(())
}

fn describe_error(error: &webpki::Error) -> String {
    Rejection::from_webpki_error(error).to_string()
}

fn no_certificate(source: Source) -> String {
    let prefix = source.key_prefix();
    format!(
        "the {source} contains no certificate: set {prefix}cert to the PEM {source} with BEGIN \
         CERTIFICATE, and check that {prefix}cert and {prefix}key are not swapped"
    )
}

/// The error message for a `key` file without a private key.
pub(super) const NOT_A_KEY: &str = "the file contains no private key: set tls.key to the PEM file \
    with BEGIN PRIVATE KEY, and check that tls.cert and tls.key are not swapped";
/// The error message for a file of trusted CAs without a certificate.
pub(super) const NO_CA: PemError = PemError::Input(
    "contains no certificate: use the CA's certificate (such as ca.pem), not its key",
);
const BAD_DATES: &str = "the certificate's validity period is malformed, begins before 1970, or \
    ends before it begins: issue a new certificate";
