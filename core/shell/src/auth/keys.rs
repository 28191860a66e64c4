//! Keys for verifying token signatures, and key selection by `kid` and `alg`.

use jsonwebtoken::jwk::{AlgorithmParameters, EllipticCurve, Jwk, PublicKeyUse};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, Header, Validation, decode};
use pico_core::gossip::Ring;
use serde_json::{Map, Value};
use std::collections::HashSet;

/// The claims of a JWT.
pub(crate) type Claims = Map<String, Value>;

/// The error for a well-formed JWKS whose keys are all unusable.
pub(super) const NO_SIGNING_KEY: &str =
    "the JWKS has no supported signing key: expected RSA, P-256, P-384 or Ed25519";

/// A set of keys that may have signed a token.
#[derive(Clone, Default)]
pub(super) struct KeySet(Vec<Key>);

#[derive(Clone)]
struct Key {
    id: Option<String>,
    /// The signature algorithms allowed for this key.
    algorithms: Vec<Algorithm>,
    decoding: DecodingKey,
}

/// The reason why signature verification failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Unverified {
    /// No key matches the token's key ID and algorithm.
    UnknownKey,
    /// At least one key matches, but none verifies the signature.
    Signature,
}

impl KeySet {
    /// Parses a JWKS or a single PEM public key. If the source is `public`, symmetric keys are
    /// ignored, because anyone can read them.
    pub(super) fn read(text: &[u8], public: bool) -> Result<Self, String> {
        let text = text.trim_ascii_start();
        if text.first() == Some(&b'{') {
            Self::from_jwks(text, public)
        } else {
            Self::from_pem(text)
        }
    }

    /// Parses a JSON Web Key Set (RFC 7517), skipping encryption keys and unsupported key types.
    pub(super) fn from_jwks(text: &[u8], public: bool) -> Result<Self, String> {
        let set: Value =
            serde_json::from_slice(text).map_err(|_| "the JWKS is not valid JSON".to_owned())?;
        let listed = set.get("keys").and_then(Value::as_array);
        let listed = listed.ok_or("not a JWKS: the `keys` array is missing")?;
        let keys: Vec<_> = listed.iter().filter_map(|key| Key::from_jwk(key, public)).collect();
        // An empty set is valid: it means that the issuer has withdrawn all keys.
        if keys.is_empty() && !listed.is_empty() {
            return Err(NO_SIGNING_KEY.into());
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
            // Identify the elliptic curve by the length of the public key, which is one prefix byte
            // followed by the point's two coordinates.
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

    /// Builds a key set from the cluster's own HS256 keys.
    pub(super) fn own(ring: &Ring) -> Self {
        let keys = ring.iter().filter_map(|key| DecodingKey::from_secret(key.bytes()).ok());
        Self(
            keys.map(|decoding| Key { id: None, algorithms: vec![Algorithm::HS256], decoding })
                .collect(),
        )
    }

    /// Verifies the token's signature and returns its claims.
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
        // The policy checks the validity period and audience itself, using the time passed to it.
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
        // `alg` is optional, and many issuers omit it. If present, it restricts the key to one
        // algorithm.
        if let Some(only) = value.get("alg").and_then(Value::as_str) {
            let only = only.parse::<Algorithm>().ok()?;
            algorithms.retain(|algorithm| *algorithm == only);
        }
        let decoding = DecodingKey::from_jwk(&jwk).ok()?;
        Some(Self { id: jwk.common.key_id, algorithms, decoding })
            .filter(|key| !key.algorithms.is_empty())
    }
}
