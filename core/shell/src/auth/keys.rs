//! Keys by which tokens are verified, and which of them a token names.

use jsonwebtoken::jwk::{AlgorithmParameters, EllipticCurve, Jwk, PublicKeyUse};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, Header, Validation, decode};
use pico_core::gossip::Ring;
use serde_json::{Map, Value};
use std::collections::HashSet;

/// What a token claims.
pub(crate) type Claims = Map<String, Value>;

/// Keys that a token may be signed by.
#[derive(Clone, Default)]
pub(super) struct KeySet(Vec<Key>);

#[derive(Clone)]
struct Key {
    id: Option<String>,
    /// What it can sign by.
    algorithms: Vec<Algorithm>,
    decoding: DecodingKey,
}

/// Why no key has verified a token.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Unverified {
    /// None of them is the one that it names, or can sign as it says.
    UnknownKey,
    /// None of those that could have has signed it.
    Signature,
}

impl KeySet {
    /// The keys of a file, or of an answer: a key set, or one public key in PEM. Everybody knows what is
    /// `public`: a secret there is none.
    pub(super) fn read(text: &[u8], public: bool) -> Result<Self, String> {
        let text = text.trim_ascii_start();
        if text.first() == Some(&b'{') {
            Self::from_jwks(text, public)
        } else {
            Self::from_pem(text)
        }
    }

    /// The keys of a JSON Web Key Set (RFC 7517). What is in it for another use, or of a kind that is
    /// not known, is passed over.
    pub(super) fn from_jwks(text: &[u8], public: bool) -> Result<Self, String> {
        let set: Value =
            serde_json::from_slice(text).map_err(|_| "the JWKS is not valid JSON".to_owned())?;
        let listed = set.get("keys").and_then(Value::as_array);
        let listed = listed.ok_or("not a JWKS: the `keys` array is missing")?;
        let keys: Vec<_> = listed.iter().filter_map(|key| Key::from_jwk(key, public)).collect();
        // One that is empty says that there are no keys any more.
        if keys.is_empty() && !listed.is_empty() {
            let why =
                "the JWKS has no supported signing key: expected RSA, P-256, P-384 or Ed25519";
            return Err(why.into());
        }
        Ok(Self(keys))
    }

    fn from_pem(text: &[u8]) -> Result<Self, String> {
        let begins = |what: &[u8]| text.windows(what.len()).filter(|part| *part == what).count();
        if begins(b"PRIVATE KEY-----") > 0 {
            return Err(
                "found a private key, which must not be stored on a node: use the public key"
                    .into(),
            );
        }
        if begins(b"-----BEGIN ") > 1 {
            return Err("found more than one PEM block: use a JWKS for multiple keys".into());
        }
        let all = |key: DecodingKey| key.family().algorithms().to_vec();
        let found = if let Ok(key) = DecodingKey::from_rsa_pem(text) {
            Some((all(key.clone()), key))
        } else if let Ok(key) = DecodingKey::from_ec_pem(text) {
            // The point of the curve, not compressed, behind one byte.
            let curve = match key.try_get_as_bytes().map_or(0, <[u8]>::len) {
                65 => Some(Algorithm::ES256),
                97 => Some(Algorithm::ES384),
                _ => None,
            };
            curve.map(|algorithm| (vec![algorithm], key))
        } else {
            DecodingKey::from_ed_pem(text).ok().map(|key| (all(key.clone()), key))
        };
        let (algorithms, key) = found.ok_or("expected a JWKS or one PEM public key")?;
        Ok(Self(vec![Key { id: None, algorithms, decoding: key }]))
    }

    /// The cluster's own keys.
    pub(super) fn own(ring: &Ring) -> Self {
        let keys = ring.iter().filter_map(|key| DecodingKey::from_secret(key.bytes()).ok());
        Self(
            keys.map(|decoding| Key { id: None, algorithms: vec![Algorithm::HS256], decoding })
                .collect(),
        )
    }

    /// What the token claims, if one of the keys has signed it.
    pub(super) fn verify(&self, header: &Header, token: &[u8]) -> Result<Claims, Unverified> {
        let named = |key: &&Key| match (&header.kid, &key.id) {
            (Some(wanted), Some(id)) => wanted == id,
            (Some(_) | None, _) => true,
        };
        let fitting = self.0.iter().filter(|key| key.algorithms.contains(&header.alg));
        let mut fitting = fitting.filter(named).peekable();
        if fitting.peek().is_none() {
            return Err(Unverified::UnknownKey);
        }
        // Times and the audience are looked at by us, with the time that we are told.
        let mut rules = Validation::new(header.alg);
        (rules.validate_exp, rules.validate_aud) = (false, false);
        rules.required_spec_claims = HashSet::new();
        let claims = fitting.find_map(|key| decode::<Claims>(token, &key.decoding, &rules).ok());
        claims.map(|token| token.claims).ok_or(Unverified::Signature)
    }
}

impl Key {
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "all other key types, including future ones, are unsupported"
    )]
    fn from_jwk(value: &Value, public: bool) -> Option<Self> {
        let jwk: Jwk = serde_json::from_value(value.clone()).ok()?;
        if matches!(jwk.common.public_key_use, Some(PublicKeyUse::Encryption)) {
            return None;
        }
        let mut algorithms = match &jwk.algorithm {
            AlgorithmParameters::EllipticCurve(key) if key.curve == EllipticCurve::P256 => {
                vec![Algorithm::ES256]
            }
            AlgorithmParameters::EllipticCurve(key) if key.curve == EllipticCurve::P384 => {
                vec![Algorithm::ES384]
            }
            AlgorithmParameters::RSA(_) => AlgorithmFamily::Rsa.algorithms().to_vec(),
            AlgorithmParameters::OctetKeyPair(key) if key.curve == EllipticCurve::Ed25519 => {
                vec![Algorithm::EdDSA]
            }
            AlgorithmParameters::OctetKey(_) if !public => {
                AlgorithmFamily::Hmac.algorithms().to_vec()
            }
            _ => return None,
        };
        // Many leave out by which one of them it signs.
        if let Some(only) = value.get("alg").and_then(Value::as_str) {
            let only = only.parse::<Algorithm>().ok()?;
            algorithms.retain(|algorithm| *algorithm == only);
        }
        let decoding = DecodingKey::from_jwk(&jwk).ok()?;
        Some(Self { id: jwk.common.key_id, algorithms, decoding })
            .filter(|key| !key.algorithms.is_empty())
    }
}
