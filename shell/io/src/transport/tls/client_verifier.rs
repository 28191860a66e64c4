//! Client certificate verification (mTLS).

use super::crl::Crls;
use super::provider;
use super::rejection::attribute_to_unsupported_key;
use crate::sys::clock::Clock;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
};
use std::iter::once;
use std::sync::Arc;
use std::time::Duration;
use webpki::{Cert, EndEntityCert, KeyUsage, VerifiedPath, spki_for_anchor};

/// Accepts a client that has a chain to a trusted CA in which no certificate is revoked.
#[derive(Debug)]
pub(crate) struct ClientVerifier {
    /// Checks everything except revocation.
    chain_verifier: Arc<dyn ClientCertVerifier>,
    roots: Arc<RootCertStore>,
    crls: Crls,
}

impl ClientVerifier {
    /// Trusts those of `cas` that are not revoked. Returns `None` if none remains.
    pub(super) fn new(
        cas: Vec<CertificateDer<'static>>,
        crls: Crls,
        optional: bool,
    ) -> Option<Self> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(
            cas.into_iter().filter(|ca| !crls.is_trusted_ca_revoked(ca)),
        );
        let roots = Arc::new(roots);
        let mut chains =
            WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider());
        if optional {
            chains = chains.allow_unauthenticated();
        }
        Some(Self { chain_verifier: chains.build().ok()?, roots, crls })
    }

    /// Returns whether an open connection with this chain may continue. The expiry of a certificate
    /// does not count, because a client cannot present the renewed one on that connection.
    pub(crate) fn still_accepts(&self, chain: &[CertificateDer<'_>]) -> bool {
        let Some((leaf, intermediates)) = chain.split_first() else { return true };
        let now = Clock::unix_now();
        let ends = chain.iter().filter_map(super::validity).map(|(_, end)| end);
        [now].into_iter().chain(ends.filter(|end| *end < now)).any(|seconds| {
            let time = UnixTime::since_unix_epoch(Duration::from_secs(seconds));
            self.verify_client_cert(leaf, intermediates, time).is_ok()
        })
    }

    fn check_path(&self, path: &VerifiedPath<'_>) -> Result<(), webpki::Error> {
        let leaf: &Cert<'_> = path.end_entity();
        let issuers = path.intermediate_certificates().map(Cert::subject_public_key_info);
        let issuers = issuers.chain([spki_for_anchor(path.anchor())]);
        let mut links = once(leaf).chain(path.intermediate_certificates()).zip(issuers);
        let revoked = links.any(|(certificate, issuer)| self.crls.is_revoked(certificate, &issuer));
        if revoked { Err(webpki::Error::CertRevoked) } else { Ok(()) }
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let chain = once(end_entity).chain(intermediates);
        let verified = self.chain_verifier.verify_client_cert(end_entity, intermediates, now);
        let verified = verified
            .map_err(|error| attribute_to_unsupported_key(error, chain, Some(&self.roots)))?;
        if !self.crls.lists_serial(end_entity)
            && !intermediates.iter().any(|ca| self.crls.lists_serial(ca))
        {
            return Ok(verified);
        }
        // rustls does not return the chain, so build it again to learn the key of each issuer.
        let leaf =
            EndEntityCert::try_from(end_entity).map_err(|_| CertificateError::BadEncoding)?;
        let path = leaf.verify_for_usage(
            provider().signature_verification_algorithms.all,
            &self.roots.roots,
            intermediates,
            now,
            KeyUsage::client_auth(),
            None,
            Some(&|path| self.check_path(path)),
        );
        if path.is_ok() { Ok(verified) } else { Err(CertificateError::Revoked.into()) }
    }

    fn client_auth_mandatory(&self) -> bool {
        self.chain_verifier.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.chain_verifier.root_hint_subjects()
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chain_verifier
            .verify_tls12_signature(message, cert, signed)
            .map_err(|error| attribute_to_unsupported_key(error, [cert], None))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chain_verifier
            .verify_tls13_signature(message, cert, signed)
            .map_err(|error| attribute_to_unsupported_key(error, [cert], None))
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chain_verifier.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{
        BasicConstraints, CertificateParams, CertificateRevocationListParams, CrlDistributionPoint,
        CrlIssuingDistributionPoint, DnType, IsCa, Issuer, KeyIdMethod, KeyPair, RevokedCertParams,
        date_time_ymd,
    };

    /// A certificate that can also issue certificates and CRLs.
    struct Holder(CertificateDer<'static>, Issuer<'static, KeyPair>);

    fn issue(name: &str, serial: u64, by: Option<&Holder>) -> Holder {
        let mut params = CertificateParams::default();
        let key = KeyPair::generate().unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        params.serial_number = Some(serial.into());
        params.use_authority_key_identifier_extension = true;
        if name != "client" {
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        }
        let issued =
            by.map_or_else(|| params.self_signed(&key), |by| params.signed_by(&key, &by.1));
        Holder(issued.unwrap().der().clone(), Issuer::new(params, key))
    }

    fn list(by: &Holder, serials: &[u64], partition: Option<&str>) -> Vec<u8> {
        let revoked = serials.iter().map(|serial| RevokedCertParams {
            serial_number: (*serial).into(),
            revocation_time: date_time_ymd(2020, 1, 1),
            reason_code: None,
            invalidity_date: None,
        });
        let list = CertificateRevocationListParams {
            this_update: date_time_ymd(2020, 1, 1),
            next_update: date_time_ymd(2021, 1, 1),
            crl_number: 1.into(),
            issuing_distribution_point: partition.map(|url| CrlIssuingDistributionPoint {
                distribution_point: CrlDistributionPoint { uris: vec![url.into()] },
                scope: None,
            }),
            revoked_certs: revoked.collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        list.signed_by(&by.1).unwrap().der().to_vec()
    }

    fn accepts(cas: &[&Holder], lists: &[&Vec<u8>], chain: &[&Holder]) -> bool {
        let ders = |all: &[&Holder]| all.iter().map(|holder| holder.0.clone()).collect::<Vec<_>>();
        let mut roots = RootCertStore::empty();
        let mut crls = Crls::default();
        roots.add_parsable_certificates(ders(cas));
        for list in lists {
            crls.add(list, &roots.roots).unwrap();
        }
        let verifier = ClientVerifier::new(ders(cas), crls, false).unwrap();
        let now = UnixTime::since_unix_epoch(Duration::from_hours(500_000));
        verifier.verify_client_cert(&chain[0].0, &ders(&chain[1..]), now).is_ok()
    }

    #[test]
    fn every_crl_of_an_issuer_applies_in_any_order() {
        let ca = issue("ca", 2, None);
        let stays = issue("client", 1, Some(&ca));
        let left = issue("client", 2, Some(&ca));
        for (one, other) in [(None, None), (Some("http://a/"), Some("http://b/"))] {
            let old = list(&ca, &[], one);
            let new = list(&ca, &[2], other);
            for lists in [[&old, &new], [&new, &old]] {
                assert!(accepts(&[&ca], &lists, &[&stays]) && !accepts(&[&ca], &lists, &[&left]));
            }
        }
    }

    #[test]
    fn cas_with_the_same_name_keep_separate_crls() {
        let one = issue("ca", 9, None);
        let other = issue("ca", 9, None);
        let first = issue("client", 1, Some(&one));
        let second = issue("client", 1, Some(&other));
        let lists = [&list(&one, &[1], None), &list(&other, &[], None)];
        assert!(!accepts(&[&other, &one], &lists, &[&first]));
        assert!(accepts(&[&one, &other], &lists, &[&second]));
        assert!(accepts(&[&other], &lists, &[&second]));
    }

    #[test]
    fn client_is_rejected_if_it_or_its_intermediate_ca_is_revoked() {
        let root = issue("root", 9, None);
        let one = issue("ca", 1, Some(&root));
        let other = issue("ca", 2, Some(&root));
        let first = issue("client", 1, Some(&one));
        let second = issue("client", 1, Some(&other));
        for list in [list(&one, &[1], None), list(&root, &[1], None)] {
            for cas in [&[&root][..], &[&root, &one, &other]] {
                assert!(!accepts(cas, &[&list], &[&first, &one]));
                assert!(!accepts(cas, &[&list], &[&first]));
                assert!(accepts(cas, &[&list], &[&second, &other]));
            }
        }
    }

    #[test]
    fn corrupt_crl_does_not_admit_a_revoked_client() {
        let ca = issue("ca", 9, None);
        let mut list = list(&ca, &[1], None);
        *list.last_mut().unwrap() ^= 1;
        assert!(!accepts(&[&ca], &[&list], &[&issue("client", 1, Some(&ca))]));
        list.pop();
        assert!(Crls::default().add(&list, &[]).unwrap_err().contains("truncated"));
    }
}
