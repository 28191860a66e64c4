//! Keys for verifying token signatures, and key selection by `kid` and `alg`.

use super::jwk;
use crate::parse::text::decode_lossy;
use jsonwebtoken::{Algorithm, DecodingKey, DecodingKeyKind, Header, Validation, decode};
use pico_core::gossip::Keyring;
use pico_core::internal::digests::digest;
use serde_json::{Map, Value, json};
use std::collections::{BTreeSet, HashSet};

/// The claims of a JWT.
pub type Claims = Map<String, Value>;

/// A set of keys that may have signed a token.
#[derive(Clone, Default)]
pub struct KeySet {
    keys: Vec<Key>,
    /// Why the first few unusable keys of a JWKS were skipped.
    pub(super) skip_reasons: Vec<String>,
}

/// A key for verifying signatures.
#[derive(Clone)]
pub(super) struct Key {
    pub(super) id: Option<String>,
    /// The signature algorithms allowed for this key.
    pub(super) algorithms: Vec<Algorithm>,
    pub(super) material: DecodingKey,
}

/// The reason why a text yields no set of keys.
#[derive(Debug, thiserror::Error)]
pub(crate) enum KeySetError {
    /// The JWKS is well-formed, but all of its keys were skipped, for these reasons.
    #[error(
        "the JWKS has no supported signing key: expected RSA, P-256, P-384 or Ed25519{}",
        .0.iter().flat_map(|reason| ["; ", reason.as_str()]).collect::<String>()
    )]
    NoSigningKey(Vec<String>),
    #[error("{0}")]
    Malformed(&'static str),
}

/// The reason why signature verification failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum VerifyError {
    /// No key matches the token's key ID and algorithm.
    UnknownKey,
    /// At least one key matches, but none verifies the signature.
    InvalidSignature,
}

impl KeySet {
    /// Parses a JWKS or a single PEM public key. If the source is `public`, symmetric keys are
    /// ignored, because anyone can read them.
    pub(crate) fn parse(text: &[u8], public: bool) -> Result<Self, KeySetError> {
        // The text around a PEM block can have any encoding.
        let (text, _) = decode_lossy(text.to_vec());
        let text = text.as_bytes().trim_ascii_start();
        if matches!(text.first(), Some(b'{' | b'[')) {
            Self::from_jwks(text, public)
        } else {
            Self::from_pem(text).map_err(KeySetError::Malformed)
        }
    }

    /// Parses a JSON Web Key Set (RFC 7517), skipping encryption keys and unsupported key types.
    pub(super) fn from_jwks(text: &[u8], public: bool) -> Result<Self, KeySetError> {
        let set: Value = serde_json::from_slice(text)
            .map_err(|_| KeySetError::Malformed("the JWKS is not valid JSON"))?;
        let listed = match set.get("keys").unwrap_or(&set).as_array() {
            Some(listed) => listed.as_slice(),
            None if set.get("kty").is_some() => std::slice::from_ref(&set),
            None => return Err(KeySetError::Malformed("not a JWKS: the `keys` array is missing")),
        };
        let mut found = Self::default();
        for (number, key) in (1..).zip(listed) {
            match jwk::parse(key, public) {
                Ok(key) => found.keys.extend(key),
                Err(why) if found.skip_reasons.len() < SKIP_REASONS_MAX => {
                    let id = jwk::id(key).map(|id| format!(" (kid {id:.64})")).unwrap_or_default();
                    found.skip_reasons.push(format!("key {number}{id}: {why}"));
                }
                Err(_) => {}
            }
        }
        // An empty set is valid: it means that the issuer has withdrawn all keys.
        if found.keys.is_empty() && !listed.is_empty() {
            return Err(KeySetError::NoSigningKey(found.skip_reasons));
        }
        Ok(found)
    }

    fn from_pem(text: &[u8]) -> Result<Self, &'static str> {
        let begins = |what: &[u8]| text.windows(what.len()).filter(|part| *part == what).count();
        if begins(b"PRIVATE KEY-----") > 0 {
            return Err(
                "found a private key, which must not be stored on a node: use the public key",
            );
        }
        if begins(b"-----BEGIN ") > 1 {
            return Err("found more than one PEM block: use a JWKS for multiple keys");
        }
        let key = Key::from_pem(text).ok_or("expected a JWKS or one PEM public key")?;
        Ok(Self { keys: vec![key], skip_reasons: Vec::new() })
    }

    /// Builds a key set from the cluster's own HS256 keys.
    pub(super) fn from_cluster_keys(keyring: &Keyring) -> Self {
        let keys = keyring.iter().filter_map(|key| DecodingKey::from_secret(key.bytes()).ok());
        let keys =
            keys.map(|material| Key { id: None, algorithms: vec![Algorithm::HS256], material });
        Self { keys: keys.collect(), skip_reasons: Vec::new() }
    }

    /// Returns a digest of the keys and their IDs, whatever their order.
    pub(super) fn digest(&self) -> String {
        let each = self.keys.iter().map(|key| match key.material.kind() {
            DecodingKeyKind::SecretOrDer(bytes) => digest(&json!([key.id, bytes])),
            DecodingKeyKind::RsaModulusExponent { n, e } => digest(&json!([key.id, n, e])),
        });
        digest(&json!(each.collect::<BTreeSet<_>>()))
    }

    /// Verifies the token's signature and returns its claims.
    pub(crate) fn verify(&self, header: &Header, token: &[u8]) -> Result<Claims, VerifyError> {
        self.verify_with_position(header, token).map(|(claims, _)| claims)
    }

    /// Like [`Self::verify`], but also returns the position of the signing key in this set.
    pub(super) fn verify_with_position(
        &self,
        header: &Header,
        token: &[u8],
    ) -> Result<(Claims, usize), VerifyError> {
        let named = |key: &Key| match (&header.kid, &key.id) {
            (Some(wanted), Some(id)) => wanted == id,
            (Some(_) | None, _) => true,
        };
        let fits = |key: &Key| key.algorithms.contains(&header.alg) && named(key);
        let mut fitting = self.keys.iter().enumerate().filter(|(_, key)| fits(key)).peekable();
        if fitting.peek().is_none() {
            return Err(VerifyError::UnknownKey);
        }
        // The policy checks the validity period and audience itself, using the time passed to it.
        let mut rules = Validation::new(header.alg);
        rules.validate_exp = false;
        rules.validate_aud = false;
        rules.required_spec_claims = HashSet::new();
        let verified = fitting.find_map(|(position, key)| {
            Some((decode::<Claims>(token, &key.material, &rules).ok()?.claims, position))
        });
        verified.ok_or(VerifyError::InvalidSignature)
    }
}

impl Key {
    /// Parses a PEM public key.
    pub(super) fn from_pem(text: &[u8]) -> Option<Self> {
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
        found.map(|(algorithms, material)| Self { id: None, algorithms, material })
    }
}

/// Maximum number of skipped keys that are reported for one JWKS.
const SKIP_REASONS_MAX: usize = 8;
