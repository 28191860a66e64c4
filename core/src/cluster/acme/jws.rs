//! JSON Web Signatures as ACME uses them (RFC 8555, section 6.2).

use super::crypto::Crypto;
use super::options::ExternalAccount;
use crate::basics::prelude::*;
use data_encoding::BASE64URL_NOPAD;
use serde_json::{Value, json};

pub(super) fn base64(bytes: impl AsRef<[u8]>) -> String {
    BASE64URL_NOPAD.encode(bytes.as_ref())
}

/// Returns the public key as a JWK. The members are in the order that thumbprints require.
pub(super) fn jwk(crypto: &dyn Crypto, key: &[u8]) -> Result<Value, String> {
    let point = crypto.public_key(key)?;
    let (x, y) = point.split_at(32);
    Ok(json!({ "crv": "P-256", "kty": "EC", "x": base64(x), "y": base64(y) }))
}

/// Returns the key authorization for a challenge (RFC 8555, section 8.1).
pub(super) fn key_authorization(
    crypto: &dyn Crypto,
    key: &[u8],
    token: &str,
) -> Result<String, String> {
    let thumbprint = crypto.sha256(jwk(crypto, key)?.to_string().as_bytes());
    Ok(format!("{token}.{}", base64(thumbprint)))
}

/// Signs a request with the account key.
pub(super) fn sign(
    crypto: &mut dyn Crypto,
    key: &[u8],
    header: &Value,
    payload: &str,
) -> Result<Value, String> {
    let protected = base64(header.to_string());
    let payload = base64(payload);
    let signature = crypto.sign(key, format!("{protected}.{payload}").as_bytes())?;
    Ok(json!({ "protected": protected, "payload": payload, "signature": base64(signature) }))
}

/// Returns the external account binding for the account key (RFC 8555, section 7.3.4).
pub(super) fn external_account_binding(
    crypto: &dyn Crypto,
    key: &[u8],
    account: &ExternalAccount,
    url: &str,
) -> Result<Value, String> {
    let header = json!({ "alg": "HS256", "kid": account.key_id, "url": url });
    let protected = base64(header.to_string());
    let payload = base64(jwk(crypto, key)?.to_string());
    let mac = crypto.hmac_sha256(&account.hmac_key, format!("{protected}.{payload}").as_bytes());
    Ok(json!({ "protected": protected, "payload": payload, "signature": base64(mac) }))
}
