//! The endpoint names that a token allows, and their short forms (`spec/profiles.md`).

use super::token::{credential_scope, unverified_claims};
use pico_core::auth::EndpointPattern;
use pico_core::internal::management::{is_credential, owning_tenant};
use serde_json::Value;

/// Returns the endpoint patterns in the `endpoints` claim of a token that Pico issued.
pub fn allowed_patterns(token: Option<&str>) -> Vec<EndpointPattern> {
    let claims = token.and_then(unverified_claims).unwrap_or_default();
    let listed = claims.get("endpoints").and_then(Value::as_array).into_iter().flatten();
    listed.filter_map(|text| EndpointPattern::parse(text.as_str()?).ok()).collect()
}

/// Returns the name for which `name` is short, such as `alice-shop` for `shop`. Returns `None` if
/// the token allows `name` itself, or no longer form of it. `name` can end with a rule's `*`.
pub fn full_name(token: Option<&str>, name: &str) -> Option<String> {
    let given = EndpointPattern::parse(name).ok().filter(|_| !name.starts_with('*'))?;
    let name = given.as_str();
    let mut patterns = token.and_then(readable_patterns).unwrap_or_else(|| allowed_patterns(token));
    if patterns.iter().any(|pattern| pattern.covers(&given)) {
        return None;
    }
    // A name with a dot is more likely a host name.
    patterns.retain(|pattern| pattern.as_str().contains('.') || !name.contains('.'));
    // In a token for a part of a tenant's names, a short name is the same as in the tenant's own.
    let with_tenant = patterns.iter().find_map(|pattern| {
        let tenant = owning_tenant(pattern.as_str());
        let full = EndpointPattern::parse(&format!("{tenant}-{name}")).ok()?;
        let is_part = !tenant.contains('*') && pattern.as_str() != format!("{tenant}-*");
        (is_part && pattern.covers(&full)).then(|| full.as_str().to_owned())
    });
    let first = patterns.iter().find(|pattern| !pattern.is_single());
    with_tenant.or_else(|| Some(first?.as_str().replace('*', name)))
}

/// Returns the names of a read-only credential's tenant, which its claims do not list.
fn readable_patterns(token: &str) -> Option<Vec<EndpointPattern>> {
    let claims = unverified_claims(token)?;
    let is_reader = is_credential(token.as_bytes()) && credential_scope(&claims) == "read";
    if !is_reader || !allowed_patterns(Some(token)).is_empty() {
        return None;
    }
    let tenant = claims.get("sub")?.as_str()?;
    let names = [format!("{tenant}-*"), tenant.to_owned()];
    names.iter().map(|text| EndpointPattern::parse(text).ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use pico_core::gossip::Key;
    use serde_json::json;

    #[test]
    fn only_a_name_that_the_token_does_not_allow_is_completed() {
        let tenant = ["alice-*", "alice"];
        let cases: [(&[&str], _, _); 14] = [
            (&tenant, "Shop", Some("alice-shop")),
            (&tenant, "pr-*", Some("alice-pr-*")),
            (&tenant, "alice", None),
            (&tenant, "alice-*", None),
            (&tenant, "*", None),
            (&tenant, "shop.example.com", None),
            (&["alice-*", "*"], "shop", None),
            (&[], "shop", None),
            (&["alice-web", "alice-db"], "db", Some("alice-db")),
            (&["alice-db"], "web", None),
            (&["alice-pr-*"], "pr-12", Some("alice-pr-12")),
            (&["alice-pr-*"], "12", Some("alice-pr-12")),
            (&["preview-*-eu", "alice-*"], "shop", Some("preview-shop-eu")),
            (&["*.alice"], "a.b", Some("a.b.alice")),
        ];
        for (endpoints, name, expected) in cases {
            let claims = json!({ "endpoints": endpoints });
            let token = crate::auth::sign(&Key::new([1; 32]), &claims).unwrap();
            assert_eq!(full_name(Some(&token), name).as_deref(), expected, "{endpoints:?} {name}");
        }
    }
}
