//! Lenient access to the parts of certificates and keys that webpki does not expose, or refuses to
//! parse. Nothing here validates a certificate.

use rustls::pki_types::{SubjectPublicKeyInfoDer, alg_id};

/// Returns the public key of a certificate of any X.509 version, whatever its extensions.
pub fn public_key(certificate: &[u8]) -> Option<SubjectPublicKeyInfoDer<'static>> {
    field(certificate, PUBLIC_KEY).map(Into::into)
}

/// Returns the name of a certificate's issuer, in the form of a trust anchor's subject.
pub(super) fn issuer(certificate: &[u8]) -> Option<Vec<u8>> {
    contents(&field(certificate, ISSUER)?)
}

/// Returns whether a certificate names itself as its issuer.
pub(super) fn is_self_issued(certificate: &[u8]) -> bool {
    field(certificate, ISSUER).is_some_and(|issuer| Some(issuer) == field(certificate, SUBJECT))
}

/// Returns the contents of a certificate's serial number, with any leading zero byte.
pub(crate) fn serial(certificate: &[u8]) -> Option<Vec<u8>> {
    contents(&field(certificate, SERIAL)?)
}

/// Returns the identifier of the key that has signed a certificate.
pub(crate) fn authority_key_id(certificate: &[u8]) -> Option<Vec<u8>> {
    contents(&key_id(elements(certificate)?.first()?)?)
}

/// Finds the authority key identifier among the extensions, which end the signed message.
pub(super) fn key_id(message: &[u8]) -> Option<Vec<u8>> {
    let extensions = elements(&contents(elements(message)?.last()?)?)?;
    let mut extensions = extensions.iter().filter_map(|extension| elements(extension));
    let found =
        extensions.find(|parts| parts.first().is_some_and(|oid| oid == AUTHORITY_KEY_ID))?;
    let fields = elements(&contents(found.last()?)?)?;
    fields.into_iter().find(|field| field.first() == Some(&KEY_ID_TAG))
}

/// Returns a field of `TBSCertificate` (RFC 5280, section 4.1), counted from the serial number.
fn field(certificate: &[u8], index: usize) -> Option<Vec<u8>> {
    let fields = elements(elements(certificate)?.first()?)?;
    fields.into_iter().skip_while(|field| field.first() == Some(&EXPLICIT_0)).nth(index)
}

/// Describes a public key, given as `SubjectPublicKeyInfo`, if its type or size is unsupported.
pub(super) fn unsupported_public_key(key: &[u8]) -> Option<String> {
    let [algorithm, bits] = elements(key)?.try_into().ok()?;
    // The first byte of a bit string is its number of unused bits.
    unsupported_key(&algorithm, || elements(contents(&bits)?.get(1..)?)?.into_iter().next())
}

/// Describes a PKCS #1 or PKCS #8 private key if its type or size is unsupported.
pub(super) fn unsupported_private_key(key: &[u8]) -> Option<String> {
    let fields = elements(key)?;
    let second = fields.get(1)?;
    match *second.first()? {
        INTEGER => unsupported_rsa(&contents(second)?),
        SEQUENCE => {
            unsupported_key(second, || elements(&contents(fields.get(2)?)?)?.into_iter().nth(1))
        }
        _ => None,
    }
}

fn unsupported_key(algorithm: &[u8], modulus: impl FnOnce() -> Option<Vec<u8>>) -> Option<String> {
    let algorithm = contents(algorithm)?;
    let supported = [alg_id::ECDSA_P256, alg_id::ECDSA_P384, alg_id::ECDSA_P521, alg_id::ED25519];
    let post_quantum = [alg_id::ML_DSA_44, alg_id::ML_DSA_65, alg_id::ML_DSA_87];
    if algorithm == *alg_id::RSA_ENCRYPTION {
        return unsupported_rsa(&contents(&modulus()?)?);
    }
    if supported.iter().chain(&post_quantum).any(|known| algorithm == **known) {
        return None;
    }
    let name = KEY_TYPES.iter().find(|(oid, _)| algorithm.starts_with(oid));
    Some(name.map_or("a key of an unknown type", |(_, name)| name).into())
}

/// Describes an RSA key with this big-endian modulus if its size is unsupported.
pub(crate) fn unsupported_rsa(modulus: &[u8]) -> Option<String> {
    let first = modulus.iter().position(|byte| *byte != 0).unwrap_or(modulus.len());
    let unused = modulus.get(first).map_or(0, |byte| byte.leading_zeros() as usize);
    let bits = (modulus.len() - first) * 8 - unused;
    // The size is rounded up to whole bytes, because some generators leave the top bit unset.
    (!(2048..=8192).contains(&bits.next_multiple_of(8))).then(|| format!("a {bits}-bit RSA key"))
}

/// Names an unsupported signature algorithm, given the contents of its `AlgorithmIdentifier`.
pub(super) fn signature_algorithm(algorithm: &[u8]) -> &'static str {
    let name = SIGNATURE_ALGORITHMS.iter().find(|(oid, _)| algorithm.starts_with(oid));
    name.map_or("an unknown algorithm", |(_, name)| name)
}

/// Returns the encoded elements of a sequence.
#[expect(clippy::redundant_closure_for_method_calls, reason = "the lifetimes differ")]
pub(super) fn elements(der: &[u8]) -> Option<Vec<Vec<u8>>> {
    yasna::parse_ber(der, |der| der.collect_sequence_of(|element| element.read_der())).ok()
}

/// Returns a DER value without its tag and length.
pub(super) fn contents(der: &[u8]) -> Option<Vec<u8>> {
    yasna::parse_der(der, |der| Ok(der.read_tagged_der()?.value().to_vec())).ok()
}

/// The first bytes of DER values.
const INTEGER: u8 = 0x02;
pub(super) const SEQUENCE: u8 = 0x30;
pub(super) const EXPLICIT_0: u8 = 0xa0;

/// The encoded object identifier 2.5.29.35.
const AUTHORITY_KEY_ID: &[u8] = &[6, 3, 0x55, 0x1d, 0x23];
const KEY_ID_TAG: u8 = 0x80;

const SERIAL: usize = 0;
const ISSUER: usize = 2;
const SUBJECT: usize = 4;
const PUBLIC_KEY: usize = 5;

/// The encoded object identifiers of unsupported key types.
const KEY_TYPES: [(&[u8], &str); 4] = [
    (b"\x06\x07\x2a\x86\x48\xce\x38\x04\x01", "a DSA key"),
    (b"\x06\x07\x2a\x86\x48\xce\x3d\x02\x01", "an EC key on an uncommon or unnamed curve"),
    (b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x0a", "an RSA-PSS key"),
    (b"\x06\x03\x2b\x65\x71", "an Ed448 key"),
];
/// The encoded object identifiers of unsupported signature algorithms.
const SIGNATURE_ALGORITHMS: [(&[u8], &str); 9] = [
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
