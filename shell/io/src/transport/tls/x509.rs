//! Lenient access to the parts of certificates and keys that webpki does not expose, or refuses to
//! parse. Nothing here validates a certificate.

use rustls::pki_types::{SubjectPublicKeyInfoDer, alg_id};

/// Returns the public key of a certificate of any X.509 version, whatever its extensions.
pub fn public_key(certificate: &[u8]) -> Option<SubjectPublicKeyInfoDer<'static>> {
    tbs_field(certificate, PUBLIC_KEY_INDEX).map(Into::into)
}

/// Returns the name of a certificate's issuer, in the form of a trust anchor's subject.
pub(super) fn issuer(certificate: &[u8]) -> Option<Vec<u8>> {
    der_contents(&tbs_field(certificate, ISSUER_INDEX)?)
}

/// Returns whether a certificate names itself as its issuer.
pub(super) fn is_self_issued(certificate: &[u8]) -> bool {
    tbs_field(certificate, ISSUER_INDEX)
        .is_some_and(|issuer| Some(issuer) == tbs_field(certificate, SUBJECT_INDEX))
}

/// Returns the contents of a certificate's serial number, with any leading zero byte.
pub(crate) fn serial(certificate: &[u8]) -> Option<Vec<u8>> {
    der_contents(&tbs_field(certificate, SERIAL_INDEX)?)
}

/// Returns the identifier of the key that has signed a certificate.
pub(crate) fn authority_key_id(certificate: &[u8]) -> Option<Vec<u8>> {
    der_contents(&find_authority_key_id(sequence_elements(certificate)?.first()?)?)
}

/// Finds the authority key identifier among the extensions, which end the signed message.
pub(super) fn find_authority_key_id(message: &[u8]) -> Option<Vec<u8>> {
    let extensions = sequence_elements(&der_contents(sequence_elements(message)?.last()?)?)?;
    let mut extensions = extensions.iter().filter_map(|extension| sequence_elements(extension));
    let found =
        extensions.find(|parts| parts.first().is_some_and(|oid| oid == AUTHORITY_KEY_ID))?;
    let fields = sequence_elements(&der_contents(found.last()?)?)?;
    fields.into_iter().find(|field| field.first() == Some(&KEY_ID_TAG))
}

/// Returns a field of `TBSCertificate` (RFC 5280, section 4.1), counted from the serial number.
fn tbs_field(certificate: &[u8], index: usize) -> Option<Vec<u8>> {
    let fields = sequence_elements(sequence_elements(certificate)?.first()?)?;
    fields.into_iter().skip_while(|field| field.first() == Some(&EXPLICIT_0)).nth(index)
}

/// Describes a public key, given as `SubjectPublicKeyInfo`, if its type or size is unsupported.
pub(super) fn describe_unsupported_public_key(key: &[u8]) -> Option<String> {
    let [algorithm, bits] = sequence_elements(key)?.try_into().ok()?;
    // The first byte of a bit string is its number of unused bits.
    describe_unsupported_key(&algorithm, || {
        sequence_elements(der_contents(&bits)?.get(1..)?)?.into_iter().next()
    })
}

/// Describes a PKCS #1 or PKCS #8 private key if its type or size is unsupported.
pub(super) fn describe_unsupported_private_key(key: &[u8]) -> Option<String> {
    let fields = sequence_elements(key)?;
    let second = fields.get(1)?;
    match *second.first()? {
        INTEGER => describe_unsupported_rsa(&der_contents(second)?),
        SEQUENCE => describe_unsupported_key(second, || {
            sequence_elements(&der_contents(fields.get(2)?)?)?.into_iter().nth(1)
        }),
        _ => None,
    }
}

fn describe_unsupported_key(
    algorithm: &[u8],
    modulus: impl FnOnce() -> Option<Vec<u8>>,
) -> Option<String> {
    let algorithm = der_contents(algorithm)?;
    let supported = [alg_id::ECDSA_P256, alg_id::ECDSA_P384, alg_id::ECDSA_P521, alg_id::ED25519];
    let post_quantum = [alg_id::ML_DSA_44, alg_id::ML_DSA_65, alg_id::ML_DSA_87];
    if algorithm == *alg_id::RSA_ENCRYPTION {
        return describe_unsupported_rsa(&der_contents(&modulus()?)?);
    }
    if supported.iter().chain(&post_quantum).any(|known| algorithm == **known) {
        return None;
    }
    let name = UNSUPPORTED_KEY_TYPES.iter().find(|(oid, _)| algorithm.starts_with(oid));
    Some(name.map_or("a key of an unknown type", |(_, name)| name).into())
}

/// Describes an RSA key with this big-endian modulus if its size is unsupported.
pub(crate) fn describe_unsupported_rsa(modulus: &[u8]) -> Option<String> {
    let first = modulus.iter().position(|byte| *byte != 0).unwrap_or(modulus.len());
    let unused = modulus.get(first).map_or(0, |byte| byte.leading_zeros() as usize);
    let bits = (modulus.len() - first) * 8 - unused;
    // The size is rounded up to whole bytes, because some generators leave the top bit unset.
    (!(2048..=8192).contains(&bits.next_multiple_of(8))).then(|| format!("a {bits}-bit RSA key"))
}

/// Names an unsupported signature algorithm, given the contents of its `AlgorithmIdentifier`.
pub(super) fn signature_algorithm_name(algorithm: &[u8]) -> &'static str {
    let name = UNSUPPORTED_SIGNATURE_ALGORITHMS.iter().find(|(oid, _)| algorithm.starts_with(oid));
    name.map_or("an unknown algorithm", |(_, name)| name)
}

/// Returns the encoded elements of a sequence.
#[expect(clippy::redundant_closure_for_method_calls, reason = "the lifetimes differ")]
pub(super) fn sequence_elements(der: &[u8]) -> Option<Vec<Vec<u8>>> {
    yasna::parse_ber(der, |der| der.collect_sequence_of(|element| element.read_der())).ok()
}

/// Returns a DER value without its tag and length.
pub(super) fn der_contents(der: &[u8]) -> Option<Vec<u8>> {
    yasna::parse_der(der, |der| Ok(der.read_tagged_der()?.value().to_vec())).ok()
}

/// The first bytes of DER values.
const INTEGER: u8 = 0x02;
pub(super) const SEQUENCE: u8 = 0x30;
pub(super) const EXPLICIT_0: u8 = 0xa0;

/// The encoded object identifier 2.5.29.35.
const AUTHORITY_KEY_ID: &[u8] = &[6, 3, 0x55, 0x1d, 0x23];
const KEY_ID_TAG: u8 = 0x80;

const SERIAL_INDEX: usize = 0;
const ISSUER_INDEX: usize = 2;
const SUBJECT_INDEX: usize = 4;
const PUBLIC_KEY_INDEX: usize = 5;

/// The encoded object identifiers of unsupported key types.
const UNSUPPORTED_KEY_TYPES: [(&[u8], &str); 4] = [
    (b"\x06\x07\x2a\x86\x48\xce\x38\x04\x01", "a DSA key"),
    (b"\x06\x07\x2a\x86\x48\xce\x3d\x02\x01", "an EC key on an uncommon or unnamed curve"),
    (b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x0a", "an RSA-PSS key"),
    (b"\x06\x03\x2b\x65\x71", "an Ed448 key"),
];
/// The encoded object identifiers of unsupported signature algorithms.
const UNSUPPORTED_SIGNATURE_ALGORITHMS: [(&[u8], &str); 9] = [
    (b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x04", "MD5"),
    (b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x05", "SHA-1"),
    (b"\x06\x05\x2b\x0e\x03\x02\x1d", "SHA-1"),
    (b"\x06\x07\x2a\x86\x48\xce\x3d\x04\x01", "SHA-1"),
    (b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x0e", "SHA-224"),
    (b"\x06\x08\x2a\x86\x48\xce\x3d\x04\x03\x01", "SHA-224"),
    (b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x0a", "RSA-PSS with an unusual salt or hash"),
    (b"\x06\x09\x60\x86\x48\x01\x65\x03\x04\x03\x02", "DSA"),
    (b"\x06\x03\x2b\x65\x71", "Ed448"),
];
