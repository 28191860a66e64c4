//! Certificate revocation lists (CRLs) for client certificates (`spec/tls.md`).
//!
//! webpki consults only the first list that has the issuer's name. That misses newer lists and
//! other partitions, and confuses CAs that share a name. This module uses webpki to parse the
//! lists, and decides itself which of them apply.

use super::provider;
use super::x509::{EXPLICIT_0, SEQUENCE, der_contents, find_authority_key_id, sequence_elements};
use rustls::pki_types::{CertificateDer, SubjectPublicKeyInfoDer, TrustAnchor};
use std::collections::BTreeMap;
use webpki::{
    Cert, CertRevocationList, EndEntityCert, Error, OwnedCertRevocationList, RawPublicKeyEntity,
    spki_for_anchor,
};

/// All lists of a port, by the name of their issuer.
#[derive(Default, Debug)]
pub(super) struct Crls(BTreeMap<Vec<u8>, Vec<Crl>>);

#[derive(Debug)]
struct Crl {
    entries: CertRevocationList<'static>,
    signed: SignedData,
    /// The key of the trusted CA that signed the list. Intermediate CAs are not known until a
    /// client presents them.
    signer: Option<SubjectPublicKeyInfoDer<'static>>,
}

impl Crls {
    /// Adds a DER list, or describes why it cannot be used. `roots` are the trusted CAs.
    pub(super) fn add(&mut self, der: &[u8], roots: &[TrustAnchor<'_>]) -> Result<(), String> {
        let entries =
            OwnedCertRevocationList::from_der(der).map_err(|error| describe_error(&error, der));
        let entries = CertRevocationList::from(entries?);
        let signed = SignedData::parse(der).ok_or(MALFORMED_MESSAGE)?;
        let named = roots.iter().filter(|root| *root.subject == *entries.issuer());
        let signer = named.map(spki_for_anchor).find(|key| signed.is_signed_by(key));
        self.0.entry(entries.issuer().to_vec()).or_default().push(Crl { entries, signed, signer });
        Ok(())
    }

    /// Returns whether a list has the certificate's issuer name and serial number. If none has,
    /// the certificate is not revoked.
    pub(super) fn lists_serial(&self, certificate: &CertificateDer<'_>) -> bool {
        EndEntityCert::try_from(certificate)
            .is_ok_and(|parsed| self.crls_listing(&parsed).next().is_some())
    }

    /// Returns whether the CA with the key `issuer` has revoked a certificate that it issued.
    pub(super) fn is_revoked(
        &self,
        certificate: &Cert<'_>,
        issuer: &SubjectPublicKeyInfoDer<'_>,
    ) -> bool {
        self.crls_listing(certificate).any(|list| {
            if let Some(signer) = &list.signer {
                return **signer == **issuer;
            }
            // A wrong signature does not prove that the list is another CA's: it may be damaged.
            let own = SignedData::parse(&certificate.der()).and_then(|signed| signed.key_id);
            let differs = own.zip(list.signed.key_id.as_ref()).is_some_and(|(own, id)| own != *id);
            !differs || list.signed.is_signed_by(issuer)
        })
    }

    /// Returns whether a trusted CA has revoked `ca`, which is itself trusted. This happens if the
    /// file of CAs contains both a root and its intermediate CAs.
    pub(super) fn is_trusted_ca_revoked(&self, ca: &CertificateDer<'_>) -> bool {
        let Ok(parsed) = EndEntityCert::try_from(ca) else { return false };
        let own = parsed.subject_public_key_info();
        let mut signers = self.crls_listing(&parsed).filter_map(|list| list.signer.as_ref());
        signers
            .any(|key| *key != own && SignedData::parse(ca).is_some_and(|ca| ca.is_signed_by(key)))
    }

    fn crls_listing<'a>(&'a self, certificate: &'a Cert<'_>) -> impl Iterator<Item = &'a Crl> {
        let named = self.0.get(certificate.issuer());
        let serial = certificate.serial();
        let named = named.into_iter().flatten();
        named.filter(move |list| !matches!(list.entries.find_serial(serial), Ok(None)))
    }
}

/// The outer structure that certificates and CRLs share (RFC 5280, sections 4.1 and 5.1).
#[derive(Debug)]
struct SignedData {
    message: Vec<u8>,
    algorithm: Vec<u8>,
    signature: Vec<u8>,
    /// The identifier of the signing key, from the authority key identifier extension.
    key_id: Option<Vec<u8>>,
}

impl SignedData {
    fn parse(der: &[u8]) -> Option<Self> {
        let [message, algorithm, signature] = sequence_elements(der)?.try_into().ok()?;
        #[expect(clippy::redundant_closure_for_method_calls, reason = "the lifetimes differ")]
        let (signature, _) = yasna::parse_der(&signature, |der| der.read_bitvec_bytes()).ok()?;
        Some(Self {
            key_id: find_authority_key_id(&message),
            algorithm: der_contents(&algorithm)?,
            message,
            signature,
        })
    }

    fn is_signed_by(&self, key: &SubjectPublicKeyInfoDer<'_>) -> bool {
        let Ok(key) = RawPublicKeyEntity::try_from(key) else { return false };
        let all = provider().signature_verification_algorithms.all.iter();
        all.filter(|algorithm| *algorithm.signature_alg_id() == *self.algorithm).any(|algorithm| {
            key.verify_signature(*algorithm, &self.message, &self.signature).is_ok()
        })
    }
}

/// Describes why webpki rejected the list `der`.
#[expect(clippy::wildcard_enum_match_arm, reason = "all other errors mean a malformed list")]
fn describe_error(error: &Error, der: &[u8]) -> String {
    let Some(fields) = sequence_elements(der).and_then(|parts| sequence_elements(parts.first()?))
    else {
        return MALFORMED_MESSAGE.into();
    };
    let tag = |index: usize| fields.get(index).and_then(|field| field.first().copied());
    let text = match error {
        Error::UnsupportedDeltaCrl => "delta CRLs are not supported: use the CA's complete CRL",
        Error::UnsupportedIndirectCrl => {
            "indirect CRLs are not supported: use a CRL that the issuing CA signed itself"
        }
        Error::UnsupportedRevocationReasonsPartitioning
        | Error::UnsupportedCrlIssuingDistributionPoint => {
            "a CRL that is partitioned other than by URL is not supported: use the CA's complete CRL"
        }
        Error::UnsupportedCriticalExtension => {
            "a CRL has an unsupported critical extension: find it with openssl crl -text, and \
             create the CRL without the critical flag"
        }
        Error::InvalidCrlNumber => {
            "a CRL's number is negative or longer than 20 bytes: create the CRL with another number"
        }
        Error::UnsupportedRevocationReason => {
            "a CRL has an unknown revocation reason: create it with the reason codes of RFC 5280"
        }
        // Version 2 begins with its version number, and version 1 with the signature algorithm.
        _ if tag(0) == Some(SEQUENCE) || *error == Error::UnsupportedCrlVersion => {
            "version 1 CRLs are not supported: create a CRL with a number (crlnumber in openssl.cnf)"
        }
        _ if !matches!(tag(NEXT_UPDATE_INDEX), Some(UTC_TIME | GENERALIZED_TIME)) => {
            "a CRL has no next update time (nextUpdate): create it with one (openssl ca -crldays)"
        }
        _ if tag(fields.len() - 1) != Some(EXPLICIT_0) => {
            "a CRL has no extensions: create it with a CRL number (crlnumber in openssl.cnf)"
        }
        other => {
            return format!(
                "a CRL is invalid ({other}): inspect it with openssl crl -text, and create it again"
            );
        }
    };
    text.into()
}

const MALFORMED_MESSAGE: &str = "a CRL is truncated, is not valid DER, or is followed by other \
    data: download it again. To combine several CRLs in one file, use PEM";
/// The position of `nextUpdate` in a version 2 list.
const NEXT_UPDATE_INDEX: usize = 4;
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;
