//! A local certificate authority (CA) and the certificates that it issues.
//!
//! The CA's name is derived from its key, so signing does not require parsing the name out of the
//! CA certificate.

use super::subject::{AltName, Subject};
use pico_io::transport::tls::{parse_certificates, validity};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, SanType, date_time_ymd,
};
use std::time::Duration;
use webpki::anchor_from_trusted_cert;

/// A CA that can issue certificates.
pub(super) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    /// The expiration time of the CA certificate, in seconds since the Unix epoch.
    pub(super) expires: u64,
}

/// A certificate and its private key, in PEM format.
pub(super) struct IssuedCertificate {
    pub(super) cert: String,
    pub(super) key: String,
    /// The expiration time of the certificate, in seconds since the Unix epoch.
    pub(super) expires: u64,
}

impl Authority {
    /// Generates a CA and returns it with its self-signed certificate and key.
    pub(super) fn new(now: u64) -> Result<(Self, IssuedCertificate), rcgen::Error> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let expires = now + CA_LIFETIME;
        let params = ca_params(&key, now, expires);
        let issued = IssuedCertificate {
            cert: params.self_signed(&key)?.pem(),
            key: key.serialize_pem(),
            expires,
        };
        Ok((Self { issuer: Issuer::new(params, key), expires }, issued))
    }

    /// Loads an existing CA from its PEM certificate and key. The error identifies the unusable
    /// file.
    pub(super) fn from_pem(cert: &str, key: &str, now: u64) -> Result<Self, InvalidCaFile> {
        let certificates = parse_certificates(cert.as_bytes()).unwrap_or_default();
        let own = certificates.into_iter().next().ok_or(InvalidCaFile::Cert(
            "no PEM certificate found; restore the file, or create a new CA with another --dir",
        ))?;
        // Discard the library's error message, which may quote part of the private key.
        let key = KeyPair::from_pem(key).map_err(|_| {
            InvalidCaFile::Key(
                "no PEM private key found; restore the file, or create a new CA with another --dir",
            )
        })?;
        let (_, expires) = validity(&own).ok_or(InvalidCaFile::Cert(
            "the CA certificate is malformed; restore the file, or create a new CA with another \
             --dir",
        ))?;
        let params = ca_params(&key, now, expires);
        let same = params.self_signed(&key).ok().is_some_and(|same| {
            let [own, same] = [&own, same.der()].map(anchor_from_trusted_cert);
            own.is_ok_and(|own| {
                same.is_ok_and(|same| {
                    own.subject == same.subject
                        && own.subject_public_key_info == same.subject_public_key_info
                })
            })
        });
        if !same {
            return Err(InvalidCaFile::Cert(
                "the CA certificate does not match ca.key or was not created by pico cert; \
                 create a new CA with another --dir",
            ));
        }
        if expires <= now {
            return Err(InvalidCaFile::Cert(
                "the CA certificate has expired; create a new CA with another --dir",
            ));
        }
        Ok(Self { issuer: Issuer::new(params, key), expires })
    }

    /// Issues a certificate that is valid for `lifetime`, or until the CA expires if that is
    /// sooner.
    pub(super) fn issue(
        &self,
        subject: &Subject,
        now: u64,
        lifetime: Duration,
    ) -> Result<IssuedCertificate, rcgen::Error> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let expires = self.expires.min(now + lifetime.as_secs());
        let (common_name, names, usage) = match subject {
            Subject::Server(names) => (
                names.first().map(AltName::to_string).unwrap_or_default(),
                names.iter().map(subject_alt_name).collect::<Result<_, _>>()?,
                ExtendedKeyUsagePurpose::ServerAuth,
            ),
            Subject::Client(name) => {
                (name.clone(), Vec::new(), ExtendedKeyUsagePurpose::ClientAuth)
            }
        };
        let mut params = params_with_validity(now, expires);
        // A common name is limited to 64 characters (RFC 5280, appendix A). Omitting it is
        // harmless, because clients ignore a server's common name.
        if common_name.len() <= 64 {
            params.distinguished_name.push(DnType::CommonName, common_name);
        }
        params.subject_alt_names = names;
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![usage];
        params.use_authority_key_identifier_extension = true;
        let cert = params.signed_by(&key, &self.issuer)?.pem();
        Ok(IssuedCertificate { cert, key: key.serialize_pem(), expires })
    }
}

/// Identifies which file of a CA is unusable, and why.
pub(super) enum InvalidCaFile {
    Cert(&'static str),
    Key(&'static str),
}

fn subject_alt_name(name: &AltName) -> Result<SanType, rcgen::Error> {
    Ok(match name {
        AltName::Dns(name) => SanType::DnsName(name.as_str().try_into()?),
        AltName::Ip(ip) => SanType::IpAddress(*ip),
    })
}

/// Returns the certificate parameters of the CA that has this key.
fn ca_params(key: &KeyPair, now: u64, expires: u64) -> CertificateParams {
    let mut params = params_with_validity(now, expires);
    let digits = params.key_identifier(key);
    let digits = data_encoding::HEXLOWER.encode(digits.get(..4).unwrap_or_default());
    params.distinguished_name.push(DnType::CommonName, format!("Pico CA {digits}"));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn params_with_validity(now: u64, expires: u64) -> CertificateParams {
    let at = |seconds| date_time_ymd(1970, 1, 1) + Duration::from_secs(seconds);
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.not_before = at(now.saturating_sub(BACKDATE_SECONDS));
    params.not_after = at(expires);
    params
}

/// The validity period of a CA in seconds: ten years.
const CA_LIFETIME: u64 = 3_650 * 24 * 60 * 60;
/// The number of seconds by which certificates are backdated to tolerate clock skew.
const BACKDATE_SECONDS: u64 = 60 * 60;
