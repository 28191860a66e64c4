//! A local authority, and the certificates that it issues.
//!
//! Its name follows from its key, so that nobody has to read a certificate to sign under it.

use super::subject::{Name, Subject};
use crate::tls::end;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, SanType, date_time_ymd,
};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use std::time::Duration;
use webpki::anchor_from_trusted_cert;

/// Who issues certificates.
pub(super) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    /// When its own certificate ends, in seconds since 1970.
    pub(super) ends: u64,
}

/// A certificate and its key, as files hold them.
pub(super) struct Issued {
    pub(super) cert: String,
    pub(super) key: String,
    /// When it ends, in seconds since 1970.
    pub(super) ends: u64,
}

impl Authority {
    /// A new one.
    pub(super) fn new(now: u64) -> Result<(Self, Issued), rcgen::Error> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let ends = now + AUTHORITY;
        let params = params(&key, now, ends);
        let issued =
            Issued { cert: params.self_signed(&key)?.pem(), key: key.serialize_pem(), ends };
        Ok((Self { issuer: Issuer::new(params, key), ends }, issued))
    }

    /// One that was made before; or what is wrong, and with which of its files.
    pub(super) fn read(cert: &str, key: &str, now: u64) -> Result<Self, Wrong> {
        // What the crates have to say may repeat a part of the key.
        let own = CertificateDer::from_pem_slice(cert.as_bytes());
        let own = own.map_err(|_| {
            Wrong::Cert(
                "no PEM certificate found; restore the file, or create a new CA with another --dir",
            )
        })?;
        let key = KeyPair::from_pem(key).map_err(|_| {
            Wrong::Key(
                "no PEM private key found; restore the file, or create a new CA with another --dir",
            )
        })?;
        let ends = end(&own).ok_or(Wrong::Cert(
            "the CA certificate is malformed; restore the file, or create a new CA with another \
             --dir",
        ))?;
        let params = params(&key, now, ends);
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
            return Err(Wrong::Cert(
                "the CA certificate does not match ca.key or was not created by pico cert; \
                 create a new CA with another --dir",
            ));
        }
        if ends <= now {
            return Err(Wrong::Cert(
                "the CA certificate has expired; create a new CA with another --dir",
            ));
        }
        Ok(Self { issuer: Issuer::new(params, key), ends })
    }

    /// A certificate for so long, and no longer than its own.
    pub(super) fn issue(
        &self,
        subject: &Subject,
        now: u64,
        lifetime: Duration,
    ) -> Result<Issued, rcgen::Error> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let ends = self.ends.min(now + lifetime.as_secs());
        let (called, names, usage) = match subject {
            Subject::Server(names) => (
                names.first().map(Name::to_string).unwrap_or_default(),
                names.iter().map(alternative).collect::<Result<_, _>>()?,
                ExtendedKeyUsagePurpose::ServerAuth,
            ),
            Subject::Client(name) => {
                (name.clone(), Vec::new(), ExtendedKeyUsagePurpose::ClientAuth)
            }
        };
        let mut params = valid(now, ends);
        // Longer ones have no place there (RFC 5280, appendix A), and nobody reads it of a server.
        if called.len() <= 64 {
            params.distinguished_name.push(DnType::CommonName, called);
        }
        params.subject_alt_names = names;
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![usage];
        params.use_authority_key_identifier_extension = true;
        let cert = params.signed_by(&key, &self.issuer)?.pem();
        Ok(Issued { cert, key: key.serialize_pem(), ends })
    }
}

/// Which file of an authority cannot be used, and why.
pub(super) enum Wrong {
    Cert(&'static str),
    Key(&'static str),
}

fn alternative(name: &Name) -> Result<SanType, rcgen::Error> {
    Ok(match name {
        Name::Dns(name) => SanType::DnsName(name.as_str().try_into()?),
        Name::Ip(ip) => SanType::IpAddress(*ip),
    })
}

/// What an authority with this key is.
fn params(key: &KeyPair, now: u64, ends: u64) -> CertificateParams {
    let mut params = valid(now, ends);
    let digits = params.key_identifier(key);
    let digits = data_encoding::HEXLOWER.encode(digits.get(..4).unwrap_or_default());
    params.distinguished_name.push(DnType::CommonName, format!("Pico CA {digits}"));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn valid(now: u64, ends: u64) -> CertificateParams {
    let at = |seconds| date_time_ymd(1970, 1, 1) + Duration::from_secs(seconds);
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    (params.not_before, params.not_after) = (at(now.saturating_sub(EARLIER)), at(ends));
    params
}

/// Seconds for which an authority is one: ten years.
const AUTHORITY: u64 = 3_650 * 24 * 60 * 60;
/// Seconds by which the clocks of others may be behind.
const EARLIER: u64 = 60 * 60;
