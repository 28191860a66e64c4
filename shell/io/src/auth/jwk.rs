//! A lenient parser for one JSON Web Key (RFC 7517).
//!
//! Issuers often encode a valid key incorrectly. Every correction here leads to the key that the
//! issuer meant, and none widens the set of algorithms that a key names.

use super::keys::Key;
use crate::transport::tls::x509;
use data_encoding::{BASE64_NOPAD, BASE64URL_NOPAD};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey};
use serde_json::Value;

/// Parses a key, or describes why it cannot verify signatures. Returns `None` for an encryption
/// key. Errors never contain key material.
///
/// A symmetric key from a `public` source is an error, because anyone can read it.
pub(super) fn parse(jwk: &Value, public: bool) -> Result<Option<Key>, String> {
    if uppercase_member(jwk, "use") == "ENC" {
        return Ok(None);
    }
    let kind = uppercase_member(jwk, "kty");
    let (mut algorithms, material) = match &*kind {
        "OCT" if public => return Err("a symmetric key must not be published at a URL".into()),
        "OCT" => {
            let key =
                DecodingKey::from_secret(&base64_member(jwk, "k")?).map_err(|_| "k is empty")?;
            (AlgorithmFamily::Hmac.algorithms().to_vec(), key)
        }
        "RSA" | "EC" | "OKP"
            if string_member(jwk, "n").or_else(|| string_member(jwk, "x")).is_none() =>
        {
            from_certificate(jwk)?
        }
        "RSA" => parse_rsa_key(jwk)?,
        "EC" | "OKP" => parse_ec_key(jwk)?,
        _ => return Err("kty must be RSA, EC or OKP".into()),
    };
    // `alg` is optional, and many issuers omit it. If present, it restricts the key to one
    // algorithm.
    let only = uppercase_member(jwk, "alg");
    if !only.is_empty() && only != kind {
        let only = if matches!(&*only, "EDDSA" | "ED25519") { "EdDSA" } else { &only };
        algorithms.retain(|algorithm| only.parse().is_ok_and(|only: Algorithm| only == *algorithm));
    }
    if algorithms.is_empty() {
        return Err("alg is not a supported signature algorithm for this key".into());
    }
    Ok(Some(Key { id: id(jwk), algorithms, material }))
}

/// Returns the key ID, which some issuers write as a number.
pub(super) fn id(jwk: &Value) -> Option<String> {
    let id = jwk.get("kid")?;
    id.as_str().map(Into::into).or_else(|| id.as_number().map(ToString::to_string))
}

type KeyMaterial = (Vec<Algorithm>, DecodingKey);

fn parse_rsa_key(jwk: &Value) -> Result<KeyMaterial, String> {
    let modulus = decode_integer(jwk, "n")?;
    let exponent = decode_integer(jwk, "e")?;
    if let Some(key) = x509::describe_unsupported_rsa(&modulus) {
        return Err(format!("{key} is not supported: use 2048 to 8192 bits"));
    }
    let key = DecodingKey::from_rsa_raw_components(&modulus, &exponent);
    Ok((AlgorithmFamily::Rsa.algorithms().to_vec(), key))
}

fn parse_ec_key(jwk: &Value) -> Result<KeyMaterial, String> {
    let (algorithm, size) = match &*uppercase_member(jwk, "crv") {
        "P-256" | "P256" | "SECP256R1" | "PRIME256V1" => (Algorithm::ES256, 32),
        "P-384" | "P384" | "SECP384R1" => (Algorithm::ES384, 48),
        "ED25519" => {
            let key = <[u8; 32]>::try_from(base64_member(jwk, "x")?)
                .map_err(|_| "x must have 32 bytes")?;
            return Ok((vec![Algorithm::EdDSA], DecodingKey::from_ed_der(&key)));
        }
        _ => return Err("crv must be P-256, P-384 or Ed25519".into()),
    };
    // An uncompressed point (SEC 1, section 2.3.3), whose coordinates have a fixed size.
    let mut point = vec![4];
    for name in ["x", "y"] {
        let coordinate = decode_integer(jwk, name)?;
        let zeros = usize::checked_sub(size, coordinate.len());
        let zeros = zeros.ok_or_else(|| format!("{name} is too long for the curve"))?;
        point.resize(point.len() + zeros, 0);
        point.extend(coordinate);
    }
    Ok((vec![algorithm], DecodingKey::from_ec_der(&point)))
}

/// Takes the key from the first certificate in `x5c`.
fn from_certificate(jwk: &Value) -> Result<KeyMaterial, String> {
    let chain = jwk.get("x5c").ok_or("the public key is missing: expected n and e, x, or x5c")?;
    let certificate = chain.get(0).unwrap_or(chain).as_str().and_then(decode_base64);
    let key = certificate.and_then(|der| x509::public_key(&der));
    let key = key.ok_or("x5c does not begin with a certificate in base64")?;
    let base64 = data_encoding::BASE64.encode(&key);
    let pem = format!("-----BEGIN PUBLIC KEY-----\n{base64}\n-----END PUBLIC KEY-----\n");
    let key = Key::from_pem(pem.as_bytes()).ok_or("the key in x5c has an unsupported type")?;
    Ok((key.algorithms, key.material))
}

/// Decodes a big-endian integer. Java and other languages prepend a zero byte as its sign.
fn decode_integer(jwk: &Value, name: &str) -> Result<Vec<u8>, String> {
    Ok(base64_member(jwk, name)?.into_iter().skip_while(|byte| *byte == 0).collect())
}

fn base64_member(jwk: &Value, name: &str) -> Result<Vec<u8>, String> {
    let text = string_member(jwk, name).ok_or_else(|| format!("{name} is missing"))?;
    decode_base64(text).ok_or_else(|| format!("{name} is not valid base64url"))
}

/// Decodes base64 in either alphabet, with or without padding and line breaks.
fn decode_base64(text: &str) -> Option<Vec<u8>> {
    let text: String = text.split_ascii_whitespace().collect();
    let text = text.trim_end_matches('=').as_bytes();
    BASE64URL_NOPAD.decode(text).or_else(|_| BASE64_NOPAD.decode(text)).ok()
}

/// Returns a member in uppercase, or an empty string if it is absent or `null`.
fn uppercase_member(jwk: &Value, name: &str) -> String {
    let value = jwk.get(name).filter(|value| !value.is_null());
    let text = value.map(|value| value.as_str().map_or_else(|| value.to_string(), Into::into));
    text.unwrap_or_default().to_ascii_uppercase()
}

fn string_member<'a>(jwk: &'a Value, name: &str) -> Option<&'a str> {
    jwk.get(name)?.as_str().filter(|text| !text.is_empty())
}

#[cfg(test)]
mod tests {
    use super::super::keys::KeySet;
    use super::*;
    use data_encoding::BASE64;
    use jsonwebtoken::{DecodingKeyKind, EncodingKey, Header};
    use rcgen::{CertificateParams, KeyPair};
    use serde_json::json;

    fn generate() -> KeyPair {
        KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()
    }

    fn verifies(set: &str, key: &KeyPair) -> bool {
        let header = Header { kid: Some("7".into()), ..Header::new(Algorithm::ES256) };
        let key = EncodingKey::from_ec_der(&key.serialize_der());
        let token = jsonwebtoken::encode(&header, &json!({}), &key).unwrap();
        KeySet::parse(set.as_bytes(), true).unwrap().verify(&header, token.as_bytes()).is_ok()
    }

    #[test]
    fn jwks_with_nonstandard_encodings_still_verify_tokens() {
        let mut keys = std::iter::repeat_with(generate);
        let key = keys.find(|key| key.public_key_raw()[1] == 0).unwrap();
        let (x, y) = key.public_key_raw()[1..].split_at(32);
        let url = |bytes: &[u8]| BASE64URL_NOPAD.encode(bytes);
        let certificate = CertificateParams::default().self_signed(&key).unwrap();
        for change in [
            json!({}),
            json!({"x": BASE64.encode(x), "y": format!("{}\r\n", BASE64.encode(y))}),
            json!({"x": url(&x[1..]), "y": url(&[&[0], y].concat())}),
            json!({"kty": "ec", "crv": "secp256r1", "alg": "es256", "kid": 7}),
            json!({"alg": "", "use": null, "key_ops": "verify", "x5c": "", "n": null}),
            json!({"x": null, "y": null, "x5c": [BASE64.encode(certificate.der())]}),
        ] {
            let mut jwk =
                json!({"kty": "EC", "crv": "P-256", "kid": "7", "x": url(x), "y": url(y)});
            jwk.as_object_mut().unwrap().extend(change.as_object().unwrap().clone());
            let beside = json!({"keys": [null, {"kty": "RSA", "n": "?"}, {"kty": "new"}, jwk]});
            for set in [format!("\u{feff}{beside}"), format!("[{jwk}]"), jwk.to_string()] {
                assert!(verifies(&set, &key), "{set}");
                assert!(!verifies(&set, &generate()), "{set}");
            }
        }
    }

    #[test]
    fn rsa_integers_lose_their_leading_zeros() {
        let n = BASE64.encode(&[&[0][..], &[0xfb; 256]].concat());
        let key = parse(&json!({"kty": "RSA", "n": n, "e": "AAEAAQ=="}), true).unwrap().unwrap();
        let DecodingKeyKind::RsaModulusExponent { n, e } = key.material.kind() else { panic!() };
        assert_eq!((&n[..], &e[..]), (&[0xfb; 256][..], &[1, 0, 1][..]));
    }

    #[test]
    fn unusable_keys_are_reported_with_their_cause() {
        let short = BASE64.encode(&[0xff; 128]);
        let n = BASE64.encode(&[0xff; 256]);
        for (jwk, cause) in [
            (json!({"kty": "RSA", "n": short, "e": "AQAB"}), "1024-bit"),
            (json!({"kty": "RSA", "n": n, "e": "AQAB", "alg": "HS256"}), "alg is"),
            (json!({"kty": "RSA", "n": n, "e": "AQAB", "alg": ["RS256"]}), "alg is"),
            (json!({"kty": "RSA", "n": n}), "e is missing"),
            (json!({"kty": "EC", "crv": "P-521", "x": "AQ", "y": "AQ"}), "crv must"),
            (json!({"kty": "OCT", "k": n}), "symmetric"),
        ] {
            let why = KeySet::parse(jwk.to_string().as_bytes(), true).err().unwrap().to_string();
            assert!(why.contains(cause) && !why.contains("////"), "{why}");
        }
        let encryption = json!({"kty": "RSA", "n": n, "e": "AQAB", "use": "enc"});
        assert!(parse(&encryption, true).unwrap().is_none());
    }
}
