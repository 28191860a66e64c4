//! The claims by which a token can be revoked, and the check against the revocations.

use super::keys::Claims;
use super::policy::{Refusal, numeric_date};
use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::HEXLOWER;
use pico_core::internal::revocations::Index;
use pico_core::node::TokenClaims;
use serde_json::Value;

/// Checks that neither the token nor its subject is revoked. `id` is the result of [`token_id`].
/// Revoked endpoints are left to the workers.
pub(super) fn check_not_revoked(
    index: &Index,
    claims: &Claims,
    id: &str,
    now: u64,
) -> Result<(), Refusal> {
    let mut token = read_identity(claims)?;
    token.id = Some(id.to_owned());
    match token.find_revocation(index, now) {
        Some(kind) => Err(Refusal::Revoked(kind)),
        None => Ok(()),
    }
}

/// Reads the token's subject, issuer and issue time.
pub(super) fn read_identity(claims: &Claims) -> Result<TokenClaims, Refusal> {
    let mut token = TokenClaims::default();
    token.subject = read_id_claim(claims, "sub")?;
    token.issuer = claims.get("iss").and_then(Value::as_str).map(str::to_owned);
    token.issued = issue_time(claims);
    Ok(token)
}

/// Returns the text of the claim `sub` or `jti`. Some issuers use integers. Other types are
/// refused, because they have no single text that an operator could revoke.
pub(super) fn read_id_claim(
    claims: &Claims,
    claim: &'static str,
) -> Result<Option<String>, Refusal> {
    match claims.get(claim) {
        None | Some(Value::Null) => Ok(None),
        Some(Value::String(text)) => Ok(Some(text.clone()).filter(|text| !text.is_empty())),
        Some(Value::Number(number)) if !number.is_f64() => Ok(Some(number.to_string())),
        Some(_) => Err(Refusal::InvalidIdentifier(claim)),
    }
}

/// Returns the ID under which a token is revoked: its `jti`, or else its `fingerprint`.
pub fn token_id(claims: &Claims, token: &[u8]) -> String {
    read_id_claim(claims, "jti").ok().flatten().unwrap_or_else(|| fingerprint(token))
}

/// Returns a hash of the token's header and claims. It leaves out the signature, of which anyone
/// can compute a second valid form for some algorithms.
fn fingerprint(token: &[u8]) -> String {
    let signed = token.rsplitn(2, |byte| *byte == b'.').last().unwrap_or_default();
    let hash = digest(&SHA256, signed);
    format!("sha256-{}", HEXLOWER.encode(&hash.as_ref()[..16]))
}

/// Returns the token's issue time (`iat`) in Unix seconds. Some issuers mistakenly use
/// milliseconds or smaller units.
pub fn issue_time(claims: &Claims) -> Option<u64> {
    let in_larger_units = |time: &u64| Some(time / 1_000);
    std::iter::successors(numeric_date(claims, "iat"), in_larger_units)
        .find(|time| *time < UNIX_SECONDS_LIMIT)
}

/// The smallest issue time that is not taken for seconds: the year 5138 in seconds, or 1973 in
/// milliseconds.
const UNIX_SECONDS_LIMIT: u64 = 100_000_000_000;
