//! Checks the claims of an ID token, and reads the account from them (`spec/login.md`).

use crate::auth::{Claims, has_audience, numeric_date};
use pico_core::internal::revocations::CLOCK_SKEW;
use serde_json::Value;
use subtle::ConstantTimeEq as _;

/// What the claims of an ID token must match.
#[derive(Clone, Copy)]
pub(super) struct ExpectedClaims<'a> {
    pub(super) issuer: &'a str,
    pub(super) client_id: &'a str,
    pub(super) nonce: &'a str,
    /// The current time, in seconds since 1970.
    pub(super) now: u64,
}

/// Checks the claims of an ID token (OIDC Core, section 3.1.3.7), and returns its subject.
pub(super) fn check_id_token<'a>(
    claims: &'a Claims,
    expected: ExpectedClaims<'_>,
) -> Result<&'a str, &'static str> {
    let ExpectedClaims { issuer, client_id, nonce, now } = expected;
    // Google documents both spellings.
    let is_issuer = |iss| iss == issuer || issuer == GOOGLE && iss == "accounts.google.com";
    if !string_claim(claims, "iss").is_some_and(is_issuer) {
        return Err("its issuer (iss) differs from login.issuer");
    }
    if !has_audience(claims, client_id) {
        return Err("its audience (aud) does not include login.client-id");
    }
    let is_shared = claims.get("aud").and_then(Value::as_array).is_some_and(|all| all.len() > 1);
    if (is_shared || claims.contains_key("azp")) && string_claim(claims, "azp") != Some(client_id) {
        return Err("its authorized party (azp) is not login.client-id");
    }
    if !string_claim(claims, "nonce")
        .is_some_and(|claim| claim.as_bytes().ct_eq(nonce.as_bytes()).into())
    {
        return Err("its nonce does not belong to this login");
    }
    if numeric_date(claims, "exp").is_none_or(|expiry| expiry.saturating_add(CLOCK_SKEW) <= now) {
        return Err("it has expired (exp); check the clocks of this node and the provider");
    }
    let is_future = |name| {
        claims.contains_key(name)
            && numeric_date(claims, name).is_none_or(|at| at > now + CLOCK_SKEW)
    };
    if is_future("nbf") || is_future("iat") {
        return Err(
            "it is not valid yet (nbf, iat); check the clocks of this node and the provider",
        );
    }
    string_claim(claims, "sub").ok_or("it has no subject (sub)")
}

/// Returns whether the claims have an address, and state whether it is verified.
pub(super) fn has_email_status(claims: &Claims) -> bool {
    string_claim(claims, "email").is_some()
        && EMAIL_VERIFIED_CLAIMS.iter().any(|name| claims.contains_key(*name))
}

/// Returns the address in the claims if the provider `issuer` has verified it.
pub fn verified_email<'a>(issuer: &str, claims: &'a Claims) -> Option<&'a str> {
    let email = string_claim(claims, "email")?;
    // Amazon Cognito and Entra ID send some booleans as strings.
    let is_true = |value: &Value| {
        let is_word = value.as_str().is_some_and(|text| text.eq_ignore_ascii_case("true"));
        is_word || *value == true || *value == "1" || *value == 1
    };
    let is_verified = has_email_status(claims)
        && EMAIL_VERIFIED_CLAIMS.iter().filter_map(|name| claims.get(*name)).all(is_true);
    // Google verifies the address of a personal account once, and the account outlives the mailbox.
    // Only Gmail and Workspace (`hd`) accounts prove that the user still has the address.
    let is_current = issuer != GOOGLE
        || string_claim(claims, "hd").is_some()
        || ["@gmail.com", "@googlemail.com"]
            .iter()
            .any(|domain| email.to_ascii_lowercase().ends_with(domain));
    (is_verified && is_current).then_some(email)
}

/// Returns the claim `path`, in which dots can separate the names of nested objects. A name can
/// contain dots too, as Auth0's URLs do.
pub(super) fn find<'a>(claims: &'a Claims, path: &str) -> Option<&'a Value> {
    claims.get(path).filter(|value| !value.is_null()).or_else(|| {
        claims.iter().find_map(|(name, value)| {
            find(value.as_object()?, path.strip_prefix(name.as_str())?.strip_prefix('.')?)
        })
    })
}

/// Returns the groups in a claim, with `None` for each value that is not a name.
pub(super) fn groups(claim: &Value) -> Vec<Option<String>> {
    if let Some(members) = claim.as_object() {
        let held = members.iter().filter(|(_, value)| match value {
            Value::Null => false,
            Value::Bool(is_held) => *is_held,
            Value::Number(number) => number.as_u64().is_some_and(|count| count > 0),
            Value::String(text) => {
                !["", "0", "false"].iter().any(|no| text.eq_ignore_ascii_case(no))
            }
            Value::Array(all) => !all.is_empty(),
            Value::Object(_) => true,
        });
        return held.map(|(name, _)| Some(name.clone())).collect();
    }
    let name = |value: &Value| {
        value.as_str().map(String::from).or_else(|| Some(value.as_u64()?.to_string()))
    };
    claim.as_array().map_or(std::slice::from_ref(claim), Vec::as_slice).iter().map(name).collect()
}

/// Returns whether the provider has replaced the claim `name` with a reference, as Entra ID does
/// for a user with more than 200 groups.
pub(super) fn has_groups_overage(claims: &Claims, name: &str) -> bool {
    claims.get("_claim_names").is_some_and(|names| names.get(name).is_some())
        || name == "groups" && claims.contains_key("hasgroups")
}

pub(super) fn string_claim<'a>(claims: &'a Claims, name: &str) -> Option<&'a str> {
    claims.get(name)?.as_str().filter(|text| !text.is_empty())
}

pub(crate) const GOOGLE: &str = "https://accounts.google.com";
/// The claims that mark an address as verified: the standard one, and Entra ID's.
const EMAIL_VERIFIED_CLAIMS: [&str; 2] = ["email_verified", "xms_edov"];
