//! Handshakes and files with certificates that rustls rejects or accepts only without verification.

use super::crl::Crls;
use super::pair::{self, CertifiedPair};
use super::pem::Source;
use super::verifier::Verifier;
use super::x509::sequence_elements;
use super::{ClientTls, Profile, provider, sni_resolver::SniResolver};
use crate::transport::stream::{Session as _, Tls};
use bytes::BytesMut;
use rcgen::{
    BasicConstraints, CertificateParams, CustomExtension, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, date_time_ymd,
};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, alg_id};
use rustls::sign::CertifiedKey;
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, RootCertStore, ServerConfig, SupportedProtocolVersion};
use std::sync::Arc;

struct Ca(CertificateDer<'static>, Issuer<'static, KeyPair>);

impl Ca {
    fn new() -> Self {
        let mut params = CertificateParams::default();
        let key = KeyPair::generate().unwrap();
        params.distinguished_name.push(DnType::CommonName, "ca");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self(params.self_signed(&key).unwrap().der().clone(), Issuer::new(params, key))
    }

    fn issue(&self, change: impl FnOnce(&mut CertificateParams)) -> CertifiedKey {
        let mut params = CertificateParams::new(["pico.test".into()]).unwrap();
        change(&mut params);
        let key = KeyPair::generate().unwrap();
        let chain = vec![params.signed_by(&key, &self.1).unwrap().der().clone()];
        let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
        CertifiedKey::new(chain, pair::load_signing_key(&key, &provider(), Source::File).unwrap())
    }

    /// Issues a certificate and edits its signed fields, which invalidates the CA's signature.
    fn edited(&self, edit: impl FnOnce(&mut Vec<Vec<u8>>)) -> CertifiedKey {
        let mut issued = self.issue(|_| {});
        let mut fields =
            sequence_elements(&sequence_elements(&issued.cert[0]).unwrap()[0]).unwrap();
        edit(&mut fields);
        let algorithm = fields.iter().find(|field| field[0] == 0x30).unwrap();
        issued.cert = vec![signed(&fields, algorithm).into()];
        issued
    }

    fn version_1(&self) -> CertifiedKey {
        self.edited(|fields| *fields = fields[1..7].to_vec())
    }

    fn critical(&self) -> CertifiedKey {
        let mut extension = CustomExtension::from_oid_content(&[1, 2, 3, 4], vec![5, 0]);
        extension.set_criticality(true);
        self.issue(|params| params.custom_extensions.push(extension))
    }

    /// Issues a certificate that claims a 1024-bit RSA key.
    fn short_rsa(&self) -> CertifiedKey {
        let modulus = [&[2, 0x81, 129, 0][..], &[0xff; 128]].concat();
        let key = sequence(&[modulus, vec![2, 3, 1, 0, 1]]);
        let bits = yasna::construct_der(|der| der.write_bitvec_bytes(&key, key.len() * 8));
        self.edited(|fields| {
            fields[6] = sequence(&[sequence(&[alg_id::RSA_ENCRYPTION.to_vec()]), bits]);
        })
    }

    fn verifier(&self) -> Verifier {
        let mut roots = RootCertStore::empty();
        pair::add_root(&mut roots, &self.0).unwrap();
        Verifier::new(provider(), roots, None, Vec::new(), None).unwrap()
    }
}

fn sequence(parts: &[Vec<u8>]) -> Vec<u8> {
    yasna::construct_der(|der| der.write_sequence(|der| der.next().write_der(&parts.concat())))
}

/// Builds a certificate or CRL with a meaningless signature.
fn signed(fields: &[Vec<u8>], algorithm: &[u8]) -> Vec<u8> {
    sequence(&[sequence(fields), algorithm.to_vec(), vec![3, 2, 0, 1]])
}

/// Runs a handshake, and returns the explanations of the client and the server if it fails.
fn handshake(
    (verifier, client): (Verifier, Arc<CryptoProvider>),
    certified: CertifiedKey,
    version: &'static SupportedProtocolVersion,
) -> Result<(), [String; 2]> {
    let client = ClientConfig::builder_with_provider(client).with_protocol_versions(&[version]);
    let client = client.unwrap().dangerous().with_custom_certificate_verifier(Arc::new(verifier));
    let pair = CertifiedPair {
        certified: Arc::new(certified),
        summary: super::CertificateSummary {
            names: Vec::new(),
            validity: (0, 0),
            expiry: super::Expiry { expires_at: 0, renew_by: 0 },
        },
    };
    let server = ServerConfig::builder_with_provider(provider()).with_protocol_versions(&[version]);
    let server = server.unwrap().with_no_client_auth();
    let mut ends = [
        Tls::dial(client.with_no_client_auth().into(), "pico.test".try_into().unwrap()).unwrap(),
        Tls::accept(
            server
                .with_cert_resolver(Arc::new(SniResolver { files: vec![pair], managed: None }))
                .into(),
        )
        .unwrap(),
    ];
    for from in [0, 1].repeat(4) {
        let bytes: BytesMut = ends[from].outbox().pieces().flatten().collect();
        ends[from].sent(bytes.len());
        ends[1 - from].received(bytes);
        while let Ok(Some(_)) = ends[1 - from].poll() {}
    }
    if ends.iter().all(Tls::is_open) {
        return Ok(());
    }
    Err(ends.map(|end| end.rejection.map(|why| why.to_string()).unwrap_or_default()))
}

#[test]
fn insecure_mode_skips_certificate_checks_but_verifies_the_key() {
    let ca = Ca::new();
    for version in [&TLS12, &TLS13] {
        let connect = |to| handshake((Verifier::insecure(provider()), provider()), to, version);
        assert_eq!((connect(ca.version_1()), connect(ca.critical())), (Ok(()), Ok(())));
        let stolen = CertifiedKey::new(ca.version_1().cert, ca.issue(|_| {}).key);
        assert!(connect(stolen).unwrap_err()[0].contains("signature"));
        assert!(connect(ca.short_rsa()).unwrap_err()[0].contains("1024-bit RSA"));
    }
}

#[test]
fn a_rejected_certificate_is_explained() {
    let ca = Ca::new();
    let sha1 = sequence(&[b"\x06\x07\x2a\x86\x48\xce\x3d\x04\x01".to_vec()]);
    let client_only = ExtendedKeyUsagePurpose::ClientAuth;
    for (certified, cause) in [
        (ca.version_1(), "version 1"),
        (ca.critical(), "critical extension"),
        (ca.edited(|fields| fields[2] = sha1), "SHA-1"),
        (ca.issue(|params| params.not_after = date_time_ymd(2001, 2, 3)), "expired at 2001-02-03"),
        (ca.issue(|params| params.not_before = date_time_ymd(3001, 2, 3)), "before 3001-02-03"),
        (ca.issue(|params| params.subject_alt_names.clear()), "subjectAltName"),
        (ca.issue(|params| params.extended_key_usages.push(client_only)), "extended key usage"),
        (ca.issue(|params| params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained)), "CA:TRUE"),
        (Ca::new().issue(|_| {}), "same name"),
    ] {
        let [why, _] = handshake((ca.verifier(), provider()), certified, &TLS13).unwrap_err();
        assert!(why.contains(cause), "{cause}: {why}");
    }
}

#[test]
fn both_sides_explain_a_cipher_mismatch() {
    let ca = Ca::new();
    let mut rsa_only = (*provider()).clone();
    rsa_only.cipher_suites.retain(|suite| format!("{suite:?}").contains("ECDHE_RSA"));
    let whys = handshake((ca.verifier(), rsa_only.into()), ca.issue(|_| {}), &TLS12).unwrap_err();
    assert!(whys.iter().all(|why| why.contains("cipher suite") && why.contains("GCM")), "{whys:?}");
}

#[test]
fn a_version_1_certificate_can_be_presented_by_a_client_but_not_served() {
    let CertifiedKey { cert, key, .. } = Ca::new().version_1();
    let keys = [key];
    assert!(pair::build_certified_key(&cert, &keys, Source::File).is_ok());
    assert!(CertifiedPair::new(&cert, &keys).unwrap_err().contains("version 1"));
}

#[test]
fn a_rejected_crl_is_explained() {
    let version = vec![2, 1, 1];
    let name = sequence(&[]);
    let algorithm = sequence(&[alg_id::ED25519.to_vec()]);
    let time = b"\x17\x0d200101000000Z".to_vec();
    let fields = [version, algorithm.clone(), name, time.clone(), time];
    for (fields, cause) in
        [(&fields[1..], "version 1"), (&fields[..4], "nextUpdate"), (&fields[..], "CRL number")]
    {
        let why = Crls::default().add(&signed(fields, &algorithm), &[]).unwrap_err();
        assert!(why.contains(cause), "{cause}: {why}");
    }
}

#[test]
fn client_that_omits_alerts_fails_without_sending_anything() {
    for omits_alerts in [false, true] {
        let settings = ClientTls { insecure: true, omits_alerts, ..ClientTls::default() };
        let mut client = Profile::open(&settings, "pico.test").unwrap().dial();
        client.sent(client.outbox().len());
        // A handshake record with a message of an unknown type.
        client.received(BytesMut::from(&[22_u8, 3, 3, 0, 4, 99, 0, 0, 0][..]));
        assert!(client.poll().is_err());
        assert_eq!(client.outbox().is_empty(), omits_alerts);
    }
}
