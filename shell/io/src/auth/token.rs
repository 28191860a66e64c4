//! Signs and inspects the cluster's own tokens, as used by `pico token`.

use super::keys::{Claims, KeySet};
use super::policy;
use crate::sys::clock::Clock;
use jsonwebtoken::{EncodingKey, Header, decode_header, encode};
use pico_core::auth::EndpointPattern;
use pico_core::gossip::Key;
use pico_core::internal::management::is_credential;
use pico_core::internal::revocations::CLOCK_SKEW;
use pico_core::routing::EndpointId;
use serde_json::Value;

/// The names of the ports that accept tokens.
pub const PORT_NAMES: [&str; 3] = ["upstream", "proxy", ADMIN];
/// The name of the admin port, whose tokens do not list endpoints.
pub const ADMIN: &str = "admin";
/// What a read-only admin token has in its audience in place of [`ADMIN`].
pub const ADMIN_READ: &str = "admin-read";

/// Returns the audience (`aud`) that tokens for `port` must have.
pub fn audience(port: &str) -> String {
    format!("pico-{port}")
}

/// Signs `claims` with `key` and returns the JWT (HS256).
pub fn sign(key: &Key, claims: &Value) -> jsonwebtoken::errors::Result<String> {
    encode(&Header::default(), claims, &EncodingKey::from_secret(key.bytes())?)
}

/// Decodes a JWT's claims without verifying its signature.
pub fn unverified_claims(token: &str) -> Option<Claims> {
    decode_header(token).ok()?;
    jsonwebtoken::dangerous::insecure_decode_claims(token).ok()
}

/// Returns a JWT's subject (`sub`) without verifying its signature.
pub fn unverified_subject(token: &str) -> Option<String> {
    Some(unverified_claims(token)?.get("sub")?.as_str()?.to_owned())
}

/// Returns the index of the key that signed the token.
pub fn signing_key_index(keys: &[Key], token: &str) -> Option<usize> {
    let header = decode_header(token).ok()?;
    let signs = |key: &Key| {
        KeySet::from_cluster_keys(&[*key].into_iter().collect()).verify(&header, token.as_bytes())
    };
    keys.iter().position(|key| signs(key).is_ok())
}

/// Returns the scope of a credential, according to its unverified claims.
pub fn credential_scope(claims: &Claims) -> &'static str {
    let scopes = [(ADMIN, "manage"), (ADMIN_READ, "read")];
    let found = scopes.into_iter().find(|scope| policy::has_audience(claims, &audience(scope.0)));
    found.map_or("connect", |scope| scope.1)
}

/// Returns the suffix for a message about the expiry that `token` states.
pub fn expiry_caveat(token: &str) -> &'static str {
    if is_credential(token.as_bytes()) { ", unless it was extended" } else { "" }
}

/// Explains why the upstream port would refuse this token for `endpoint`, judging only by the
/// token's claims. Returns `None` if they show no problem.
pub fn diagnose(token: &str, endpoint: &str, now: u64) -> Option<String> {
    let Some(claims) = unverified_claims(token) else {
        return Some("the token is not a JWT or an invite".into());
    };
    if is_credential(token.as_bytes()) && credential_scope(&claims) == "read" {
        return Some("the credential has the scope read, but agents need the scope connect".into());
    }
    let utc = |date| Clock::utc(date).unwrap_or_default();
    match (policy::numeric_date(&claims, "exp"), policy::numeric_date(&claims, "nbf")) {
        (Some(ends), _) if ends <= now => {
            return Some(format!("the token expired at {}{}", utc(ends), expiry_caveat(token)));
        }
        (None, _) if !is_credential(token.as_bytes()) => {
            return Some("the token has no expiration time (exp), which is required".into());
        }
        (_, Some(begins)) if begins > now => {
            return Some(format!("the token is not valid before {}", utc(begins)));
        }
        (Some(_) | None, _) => {}
    }
    if let Some(issued) = super::issue_time(&claims).filter(|at| *at > now + CLOCK_SKEW) {
        return Some(format!("the token's issue time (iat) is in the future: {}", utc(issued)));
    }
    let port =
        PORT_NAMES.into_iter().find(|port| policy::has_audience(&claims, &audience(port)))?;
    if port != "upstream" {
        return Some(format!("the token is for the {port} port, not the upstream port"));
    }
    let listed: Vec<&str> =
        claims.get("endpoints")?.as_array()?.iter().filter_map(Value::as_str).collect();
    let endpoint = endpoint.parse::<EndpointId>().ok()?;
    let fits = |text: &&str| EndpointPattern::parse(text).is_ok_and(|one| one.fits(&endpoint));
    let covers = listed.iter().any(fits);
    (!covers).then(|| format!("the token is for {}, not for {endpoint}", listed.join(", ")))
}

/// Explains why no port would accept a cluster-signed token with these claims. Returns `None` if
/// some port would accept it.
pub fn rejection_reason(claims: &Claims, now: u64) -> Option<String> {
    let mut flaw = None;
    for port in PORT_NAMES {
        match policy::check_cluster_token(
            claims,
            &audience(port),
            policy::VerifyContext::first_use(now),
        ) {
            Ok(holder) if port == ADMIN || !holder.grant.endpoints.is_empty() => return None,
            Ok(_) => flaw = Some("the token allows no endpoints".into()),
            Err(policy::Refusal::WrongAudience(_)) => {}
            Err(why) => flaw = Some(why.to_string()),
        }
    }
    flaw.or_else(|| {
        Some("the audience (aud) must include pico-upstream, pico-proxy or pico-admin".into())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn diagnosis_explains_why_a_token_is_rejected() {
        let key = Key::parse(&"0f".repeat(32)).unwrap();
        let told = |claims| diagnose(&sign(&key, &claims).unwrap(), "shop", 1_000);
        for (claims, why) in [
            (json!({"exp": 900}), "the token expired at 1970-01-01 00:15:00"),
            (json!({"aud": "pico-upstream"}), "the token has no expiration time"),
            (json!({"exp": 2_000, "nbf": 1_500}), "the token is not valid before 1970"),
            (json!({"exp": 2_000, "aud": "pico-proxy"}), "the token is for the proxy port"),
            (
                json!({"exp": 2_000, "aud": "pico-upstream", "endpoints": ["a", "b-*"]}),
                "the token is for a, b-*, not for shop",
            ),
        ] {
            let told = told(claims).unwrap();
            assert!(told.starts_with(why), "{told}");
        }
        assert_eq!(told(json!({"exp": 2_000, "aud": "pico-upstream", "endpoints": ["sh*"]})), None);
        assert_eq!(told(json!({"exp": 2_000, "aud": "of somebody else"})), None);
        assert!(diagnose("x", "shop", 0).unwrap().contains("not a JWT"));
    }
}
