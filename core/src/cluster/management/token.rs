//! The tokens of credentials (`spec/objects.md`).
//!
//! A token has the form of a JWT, so that agents can read its claims. A random secret takes the
//! place of the signature.

use super::{Credential, Scope};
use crate::access::auth::CREDENTIAL_ISSUER;
use crate::basics::prelude::*;
use crate::basics::seed::Rng;
use blake2::{Blake2s256, Digest as _};
use core::fmt::Debug;
use core::panic::RefUnwindSafe;
use data_encoding::BASE64URL_NOPAD;
use serde::Deserialize;
use serde_json::json;

/// Writes the invites of new credentials. The driver knows the node's URLs and its private CA.
pub trait InviteWriter: Debug + Send + Sync + RefUnwindSafe {
    /// Returns the invite for `token`, without performing I/O. `host` is the request's `Host`.
    fn write(&self, token: &str, host: &str) -> String;
}

/// The unverified claims by which a node finds a token's credential.
#[derive(Deserialize)]
pub(super) struct Claims {
    #[serde(rename = "sub")]
    pub(super) tenant: String,
    #[serde(rename = "jti")]
    pub(super) id: String,
    #[serde(rename = "iat")]
    pub(super) issued: u64,
    /// Whether the token reaches only those private endpoints that it serves itself. The claim is
    /// not in the credential's record, from which a node of 0.1.6 would drop it.
    #[serde(default)]
    pub(super) own_private_only: bool,
}

impl Claims {
    pub(super) fn read(token: &[u8]) -> Option<Self> {
        let claims = token.strip_prefix(PREFIX.as_bytes())?.split(|byte| *byte == b'.').next()?;
        serde_json::from_slice(&BASE64URL_NOPAD.decode(claims).ok()?).ok()
    }
}

/// Returns whether a token has the form of a credential, and not that of a signed token.
pub fn is_credential(token: &[u8]) -> bool {
    token.starts_with(PREFIX.as_bytes())
}

/// Generates the token of a credential.
pub(crate) fn generate(
    (tenant, id): (&str, &str),
    credential: &Credential,
    own_private_only: bool,
    unix: u64,
    rng: &mut Rng,
) -> String {
    let audience: &[&str] = match credential.effective_scope() {
        Scope::Connect => &["pico-upstream", "pico-proxy"],
        Scope::Manage => &["pico-upstream", "pico-proxy", "pico-admin"],
        Scope::Read => &["pico-admin-read"],
    };
    let endpoints: Vec<_> = credential.patterns().collect();
    let mut claims = json!({
        "iss": ISSUER, "sub": tenant, "jti": id, "iat": unix, "endpoints": endpoints,
        "aud": audience,
    });
    if let (Some(claims), Some(expires)) = (claims.as_object_mut(), credential.expires) {
        claims.insert("exp".into(), expires.into());
    }
    if own_private_only && let Some(claims) = claims.as_object_mut() {
        claims.insert("own_private_only".into(), true.into());
    }
    let secret = [(); 4].map(|()| rng.next_u64().to_le_bytes());
    let encode = |bytes: &[u8]| BASE64URL_NOPAD.encode(bytes);
    format!("{PREFIX}{}.{}", encode(claims.to_string().as_bytes()), encode(secret.as_flattened()))
}

/// Returns the stored form of a token. It covers the claims too.
pub(crate) fn hash(token: &[u8]) -> String {
    BASE64URL_NOPAD.encode(&Blake2s256::digest(token))
}

/// The `iss` claim of all credentials.
pub(crate) const ISSUER: &str = CREDENTIAL_ISSUER;
/// The start of all tokens: the header `{"alg":"HS256","kid":"pico-credential"}` and a dot.
pub(crate) const PREFIX: &str = "eyJhbGciOiJIUzI1NiIsImtpZCI6InBpY28tY3JlZGVudGlhbCJ9.";
