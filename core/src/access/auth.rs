//! Bearer tokens and the permissions that they grant (`spec/tokens.md`).
//!
//! Verifying a token's signature requires keys and cryptography, which no state machine in this
//! crate has. A worker sends the token to the process's verifier in a
//! message and authorizes the request with the [`Grant`] that the
//! verifier returns.

pub(crate) mod claims;
pub(crate) mod index;
pub(crate) mod invite;
pub(crate) mod jwt;
pub(crate) mod principal;
pub(crate) mod revocation;

pub use crate::protocols::bearer::{TOKEN_MAX, Token};
pub use revocation::{Revocation, Revoked, TokenName};

use crate::basics::port::Port;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::routing::EndpointId;

/// The permissions and claims of a verified token.
#[doc(alias = "Claims", alias = "Permissions")]
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Grant {
    /// The endpoints that the token grants access to.
    pub endpoints: Vec<EndpointPattern>,
    /// The token's ID (`jti` claim), which can be used to revoke it.
    pub id: Option<TokenName>,
    /// When the token was issued, in Unix seconds, or 0 if the token has no `iat` claim.
    pub issued: u64,
    /// The token's subject. All tokens with the same subject share one quota on a node.
    pub subject: Option<TokenName>,
    /// The time remaining until the token expires. Zero if it has just expired.
    pub lasts: Duration,
    /// How long the token is still accepted after it expires, to allow for clock skew.
    pub leeway: Duration,
    /// How long before expiry to warn that the token is about to expire.
    pub notice: Duration,
    /// The token's `sub` claim for display, possibly truncated, or empty if the token has none.
    pub name: String,
}

impl Grant {
    /// Returns `true` if the token grants access to `endpoint`.
    pub fn covers(&self, endpoint: &EndpointId) -> bool {
        self.endpoints.iter().any(|pattern| pattern.fits(endpoint))
    }

    /// Returns whether the token has the issuer that is reserved for tenants' credentials.
    fn is_credential(&self) -> bool {
        let issuer = self.subject.as_ref().and_then(|subject| subject.split_issuer().1);
        issuer == Some(CREDENTIAL_ISSUER)
    }

    /// Returns `true` if the token covers `endpoint` only as a subdomain of a name that it does not
    /// cover, as `alice-*` matches `alice-x.bob`.
    pub(crate) fn is_foreign_subdomain(&self, endpoint: &EndpointId) -> bool {
        let Some((_, parent)) = endpoint.as_str().rsplit_once('.') else { return false };
        let allows = |pattern: &EndpointPattern| {
            pattern.matches_text(parent) || pattern.matches_with_explicit_parent(endpoint)
        };
        !self.endpoints.iter().any(allows)
    }

    /// Returns the token's issuer, or the name that stands for no issuer.
    pub(crate) fn issuer(&self) -> TokenName {
        self.subject.as_ref().and_then(TokenName::issuer).unwrap_or_else(TokenName::no_issuer)
    }

    /// Returns the issuer within which the subject names one user. The cluster issues both its
    /// signed tokens and its credentials, so they share their users.
    pub(crate) fn subject_namespace(&self) -> TokenName {
        let issuer = self.issuer();
        if issuer.split_issuer().0 == CREDENTIAL_ISSUER { TokenName::no_issuer() } else { issuer }
    }
}

/// A pattern that matches endpoint IDs: an ID with at most one `*` wildcard, which matches any
/// sequence of characters.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct EndpointPattern(pub(crate) Arc<str>);

impl EndpointPattern {
    /// Parses a pattern and converts it to lowercase.
    pub fn parse(text: &str) -> Result<Self, Reason> {
        let text = text.to_ascii_lowercase();
        let rest = text.replacen('*', "", 1);
        if !rest.is_empty() {
            EndpointId::parse(rest.as_bytes())?;
        } else if text.is_empty() {
            return Err(Reason::InvalidEndpoint);
        }
        Ok(Self(text.into()))
    }

    /// Returns the pattern's text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns `true` if the pattern has no wildcard, and so matches exactly one endpoint.
    pub fn is_single(&self) -> bool {
        !self.0.contains('*')
    }

    /// Returns `true` if the pattern matches `endpoint`.
    pub fn fits(&self, endpoint: &EndpointId) -> bool {
        self.matches_text(endpoint.as_str())
    }

    /// Returns `true` if this pattern matches every endpoint that `other` matches.
    pub fn covers(&self, other: &Self) -> bool {
        match (self.0.split_once('*'), other.0.split_once('*')) {
            (Some((front, back)), Some((start, end))) => {
                start.starts_with(front) && end.ends_with(back)
            }
            (None | Some(_), None) => self.matches_text(&other.0),
            (None, Some(_)) => false,
        }
    }

    /// Returns `true` if a token with the patterns `grant` allows every endpoint that this pattern
    /// allows. With `subdomains`, a pattern that names a last label also allows endpoints below that
    /// label, as `a-x.b` does and `a-*` does not.
    pub(crate) fn is_within(&self, grant: &[Self], subdomains: bool) -> bool {
        let is_covered = |pattern: &Self| grant.iter().any(|granted| granted.covers(pattern));
        let parent = self.0.rsplit_once('.').filter(|_| subdomains && !grant.contains(self));
        is_covered(self) && parent.is_none_or(|(_, label)| is_covered(&Self(label.into())))
    }

    /// Returns `true` if the pattern matches `endpoint`, and its author chose the last label: the
    /// wildcard either does not supply the last dot, or is the whole last label.
    fn matches_with_explicit_parent(&self, endpoint: &EndpointId) -> bool {
        let is_explicit = |(front, back): (&str, &str)| {
            let rest = endpoint.as_str().get(front.len()..).unwrap_or_default();
            back.contains('.') || !rest.contains('.') || front.ends_with('.') && back.is_empty()
        };
        self.fits(endpoint) && self.0.split_once('*').is_none_or(is_explicit)
    }

    pub(crate) fn matches_text(&self, endpoint: &str) -> bool {
        match self.0.split_once('*') {
            None => *self.0 == *endpoint,
            Some((front, back)) => {
                endpoint.strip_prefix(front).is_some_and(|rest| rest.ends_with(back))
            }
        }
    }
}

/// Creates a pattern that matches only this endpoint.
impl From<&EndpointId> for EndpointPattern {
    fn from(endpoint: &EndpointId) -> Self {
        Self(endpoint.as_str().to_owned().into())
    }
}

/// Returns whether a node whose `token_ports` require tokens can verify the token of a client. The
/// verifier uses the keys of the upstream port if the proxy port has none.
pub(crate) fn verifies_client_tokens(token_ports: &[Port]) -> bool {
    token_ports.contains(&Port::Proxy) || token_ports.contains(&Port::Upstream)
}

/// The `iss` claim of all credentials, which no signed token may have.
pub(crate) const CREDENTIAL_ISSUER: &str = "pico-credential";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocols::head::Fields;

    fn find(values: &[&str]) -> Option<Result<Token, Reason>> {
        let mut fields = Fields::new();
        for value in values {
            fields.push(b"Authorization", value.as_bytes());
        }
        Token::find(&fields, "authorization").map(|found| found.map(Token::new))
    }

    #[test]
    fn authorization_must_be_exactly_one_bearer_token() {
        assert_eq!(find(&[]), None);
        assert_eq!(find(&["Bearer a.b.c"]), Some(Ok(Token::new(b"a.b.c"))));
        assert_eq!(find(&["bEARER  a.b.c "]), Some(Ok(Token::new(b"a.b.c"))));
        for values in [
            &["Bearer a", "Bearer a"][..],
            &["Basic YTpi"],
            &["Bearer "],
            &["Bearer"],
            &["Bearera.b.c"],
            &[""],
        ] {
            assert_eq!(find(values), Some(Err(Reason::Unauthenticated)), "{values:?}");
        }
    }

    /// Returns all texts of up to `length` of these characters.
    fn texts(alphabet: &str, length: usize) -> Vec<String> {
        let shorter = if length == 0 { Vec::new() } else { texts(alphabet, length - 1) };
        let longer = shorter
            .iter()
            .flat_map(|prefix| alphabet.chars().map(move |c| alloc::format!("{prefix}{c}")));
        longer.chain([String::new()]).collect()
    }

    #[test]
    fn a_pattern_within_a_grant_adds_no_endpoint_to_that_grant() {
        let patterns: Vec<_> =
            texts("ab-.*", 5).iter().filter_map(|text| EndpointPattern::parse(text).ok()).collect();
        let ids: Vec<EndpointId> =
            texts("ab-.", 6).iter().filter_map(|text| text.parse().ok()).collect();
        let allows = |grant: &Grant, id: &EndpointId, subdomains: bool| {
            grant.covers(id) && !(subdomains && grant.is_foreign_subdomain(id))
        };
        for own in ["a a-*", "*", "*.a", "a.*", "a*b b", "a-*.b", "a* *b", "a.b"] {
            let endpoints =
                own.split(' ').map(|text| EndpointPattern::parse(text).unwrap()).collect();
            let parent = Grant { endpoints, ..Grant::default() };
            for subdomains in [false, true] {
                // Patterns can allow more together than alone, so the child has all of them.
                let within =
                    |child: &&EndpointPattern| child.is_within(&parent.endpoints, subdomains);
                let endpoints = patterns.iter().filter(within).cloned().collect();
                let child = Grant { endpoints, ..Grant::default() };
                for id in &ids {
                    let expected = allows(&parent, id, subdomains);
                    assert_eq!(allows(&child, id, subdomains), expected, "{own}: {id}");
                }
            }
        }
    }

    #[test]
    fn endpoint_patterns_match_with_a_single_wildcard() {
        let fits = |pattern: &str, endpoint: &str| {
            EndpointPattern::parse(pattern).unwrap().fits(&endpoint.parse().unwrap())
        };
        for (pattern, endpoint) in [
            ("shop", "shop"),
            ("SHOP", "Shop"),
            ("team-*", "team-a"),
            ("team-*", "team-"),
            ("*.shop", "api.shop"),
            ("a*a", "aa"),
            ("*", "anything"),
        ] {
            assert!(fits(pattern, endpoint), "{pattern} {endpoint}");
        }
        for (pattern, endpoint) in
            [("shop", "shop2"), ("team-*", "team"), ("a*a", "a"), ("*.shop", "shop")]
        {
            assert!(!fits(pattern, endpoint), "{pattern} {endpoint}");
        }
        let covers = |one: &str, other: &str| {
            EndpointPattern::parse(one).unwrap().covers(&EndpointPattern::parse(other).unwrap())
        };
        assert!(
            covers("*", "a*") && covers("a*", "ab*c") && covers("a*", "ab") && covers("a", "a")
        );
        assert!(!covers("a*", "*") && !covers("a", "a*") && !covers("*b", "a*"));
        for wrong in ["", "a b", "a*b*", "**", "a/b", "{x}"] {
            assert!(EndpointPattern::parse(wrong).is_err(), "{wrong}");
        }
    }
}
