//! Decides whether a token is valid on a port and what it allows. The caller supplies the current
//! time.

use super::keys::{Claims, KeySet, Unverified};
use super::revocations::Revocations;
use super::rule_index::Rules;
use super::rules::Rule;
use super::source::Source;
use jsonwebtoken::{Header, decode_header};
use pico_core::Reason;
use pico_core::auth::{EndpointPattern, Grant, Revoked, RevokedName, Token};
use serde_json::Value;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// The keys and rules that determine which tokens a port accepts.
#[derive(Default)]
pub(crate) struct Policy {
    /// The keys that sign the cluster's own tokens, and the audience (`aud`) that such tokens must
    /// have.
    pub(super) own: Option<(KeySet, String)>,
    pub(super) rules: Rules,
    /// The reloadable key sources that the rules use.
    pub(super) sources: Vec<Arc<Source>>,
}

/// The reason why a token is refused.
#[derive(Clone, Debug)]
pub(crate) enum Refusal {
    /// The token is not a signed JWT.
    Malformed,
    /// No cluster key signed the token, and no rule matches its issuer.
    Unknown,
    /// The token's signature is invalid.
    Signature,
    /// The named rule does not allow the token's signature algorithm.
    Algorithm(String),
    /// The token's audience is missing or wrong. Holds the expected audience.
    Audience(String),
    /// The token has expired or has no `exp` claim. Holds the token's subject.
    Expired(String),
    /// The token is not valid yet (`nbf`).
    NotYetValid,
    /// An operator revoked the token or its subject.
    Revoked(Revoked),
    /// A claim does not match a rule. Holds the rule's name and the claim's name.
    Rule(String, String),
    /// None of the issuer's keys matches the token. Fetching the keys again would not help, because
    /// they are local or were already fetched after the token arrived.
    NoSuchKey,
    /// None of the issuer's cached keys matches the token, but fetching the keys again may find
    /// one.
    Keys(Arc<Source>),
    /// The issuer's keys have never been fetched successfully.
    NoKeys(Arc<Source>),
}

impl Refusal {
    pub(super) fn reason(&self) -> Reason {
        match self {
            Self::NoKeys(_) | Self::Keys(_) => Reason::VerifierUnavailable,
            Self::NoSuchKey
            | Self::Malformed
            | Self::Unknown
            | Self::Signature
            | Self::Algorithm(_)
            | Self::Audience(_)
            | Self::Expired(_)
            | Self::NotYetValid
            | Self::Revoked(_)
            | Self::Rule(..) => Reason::Unauthenticated,
        }
    }
}

/// Describes the refusal for the log and for `pico token show`.
impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Malformed => "the token is not a signed JWT",
            Self::Unknown => {
                "the token is not signed by any of this port's keys, and no rule matches its \
                 issuer (iss)"
            }
            Self::Signature => "the token's signature is invalid",
            Self::Algorithm(rule) => {
                return write!(
                    f,
                    "rule {rule:?} does not allow the token's signing algorithm (alg)"
                );
            }
            Self::Audience(wanted) => {
                return write!(f, "the token's audience (aud) does not include {wanted}");
            }
            Self::Expired(subject) if subject.is_empty() => {
                "the token has expired or has no expiration time (exp)"
            }
            Self::Expired(subject) => {
                return write!(
                    f,
                    "the token for {subject:?} has expired or has no expiration time (exp)"
                );
            }
            Self::NotYetValid => "the token is not valid yet (nbf)",
            Self::Revoked(Revoked::Token) => "this token was revoked (jti)",
            Self::Revoked(_) => "the tokens of this subject were revoked (sub)",
            Self::Rule(name, claim) => {
                return write!(f, "the token's claim {claim:?} does not match rule {name:?}");
            }
            Self::NoSuchKey => "the issuer has no key that matches the token (kid)",
            Self::Keys(_) => {
                "the issuer's cached keys include none that matches the token (kid); retry later"
            }
            Self::NoKeys(_) => "the issuer's keys (JWKS) could not be fetched",
        })
    }
}

impl Policy {
    /// Verifies a token at `now`, in Unix seconds, and returns what it allows.
    pub(super) fn verify(
        &self,
        token: &Token,
        now: u64,
        revocations: &Revocations,
    ) -> Result<Grant, Refusal> {
        let header = decode_header(token.as_bytes()).map_err(|_| Refusal::Malformed)?;
        if let Some((keys, audience)) = &self.own {
            match keys.verify(&header, token.as_bytes()) {
                Ok(claims) => return revocations.apply(&claims, own(&claims, audience, now)?),
                // Fall through to the rules: an external issuer may also use symmetric keys.
                Err(Unverified::Signature | Unverified::UnknownKey) => {}
            }
        }
        let claimed = jsonwebtoken::dangerous::insecure_decode_claims::<Claims>(token.as_bytes());
        let claimed = claimed.map_err(|_| Refusal::Malformed)?;
        // Check revocations first, so that they apply even while the issuer's keys are unavailable.
        revocations.apply(&claimed, Grant::default())?;
        let grant = self.by_rules(&header, &claimed, token, now)?;
        revocations.apply(&claimed, grant)
    }

    /// Evaluates all rules for the token's claimed issuer and merges the endpoints that they allow.
    fn by_rules(
        &self,
        header: &Header,
        claimed: &Claims,
        token: &Token,
        now: u64,
    ) -> Result<Grant, Refusal> {
        let (mut granted, mut refused) = (None::<Grant>, Refusal::Unknown);
        for (_, found) in each_rule(self.rules.candidates(claimed), header, token, now) {
            match found {
                Ok(grant) => match &mut granted {
                    Some(all) => all.endpoints.extend(grant.endpoints),
                    None => granted = Some(grant),
                },
                // If an earlier rule failed because a key is missing, keep that error: fetching the
                // keys may still make the token valid.
                Err(_) if matches!(refused, Refusal::Keys(_) | Refusal::NoKeys(_)) => {}
                Err(why) => refused = why,
            }
        }
        granted.ok_or(refused)
    }

    /// Returns the verdict of each rule for the token's issuer, or `None` if the token is not a
    /// JWT.
    pub(super) fn explain(&self, token: &str, now: u64) -> Option<Vec<super::RuleVerdict>> {
        let token = Token::new(token.as_bytes());
        let header = decode_header(token.as_bytes()).ok()?;
        let claimed = jsonwebtoken::dangerous::insecure_decode_claims::<Claims>(token.as_bytes());
        let claimed = claimed.ok()?;
        let issuer = claimed.get("iss").and_then(Value::as_str);
        let rules = self.rules.iter().filter(|rule| Some(&*rule.issuer) == issuer);
        let found = each_rule(rules.collect(), &header, &token, now);
        Some(found.map(|(name, found)| (name.to_owned(), found)).collect())
    }
}

/// Yields the name of each rule and its verdict on a token.
fn each_rule<'a>(
    rules: Vec<&'a Rule>,
    header: &Header,
    token: &Token,
    now: u64,
) -> impl Iterator<Item = (&'a str, Result<Grant, Refusal>)> {
    // Cache the result per key set: rules often share keys, and signature checks are expensive.
    let mut known = Vec::new();
    rules.into_iter().map(move |rule| {
        let claims = rule.claims(header, token, &mut known);
        (&*rule.name, claims.and_then(|claims| rule.grant(&claims, now)))
    })
}

/// A key set and the result of verifying a token's signature with it.
type Verified = (Arc<KeySet>, Result<Claims, Unverified>);

impl Rule {
    /// Checks the token's algorithm and signature, and returns its claims.
    fn claims(
        &self,
        header: &Header,
        token: &Token,
        known: &mut Vec<Verified>,
    ) -> Result<Claims, Refusal> {
        if !self.algorithms.is_empty() && !self.algorithms.contains(&header.alg) {
            return Err(Refusal::Algorithm(self.name.clone()));
        }
        let source = self.keys.remote();
        let keys = match (self.keys.now(), source) {
            (Some(keys), _) => keys,
            (None, Some(source)) => return Err(Refusal::NoKeys(Arc::clone(source))),
            (None, None) => return Err(Refusal::Unknown),
        };
        let found = if let Some((_, found)) = known.iter().find(|(set, _)| Arc::ptr_eq(set, &keys))
        {
            found.clone()
        } else {
            let found = keys.verify(header, token.as_bytes());
            known.push((keys, found.clone()));
            found
        };
        found.map_err(|why| match (why, source) {
            (Unverified::UnknownKey, Some(source)) => Refusal::Keys(Arc::clone(source)),
            (Unverified::UnknownKey, None) => Refusal::NoSuchKey,
            (Unverified::Signature, _) => Refusal::Signature,
        })
    }

    /// Checks verified claims against this rule and returns what they allow.
    fn grant(&self, claims: &Claims, now: u64) -> Result<Grant, Refusal> {
        if !self.audience.iter().any(|audience| has_audience(claims, audience)) {
            return Err(Refusal::Audience(self.audience.join(" or ")));
        }
        let grant = check_validity(claims, now)?;
        if let Some((claim, _)) = self.claims.iter().find(|(claim, is)| !claim.is(is, claims)) {
            return Err(Refusal::Rule(self.name.clone(), claim.name().to_owned()));
        }
        let endpoints = self.endpoints.iter().filter_map(|template| template.fill(claims));
        Ok(Grant { endpoints: endpoints.collect(), ..grant })
    }
}

/// Checks the claims of a cluster-signed token and returns what they allow.
pub(super) fn own(claims: &Claims, audience: &str, now: u64) -> Result<Grant, Refusal> {
    if !has_audience(claims, audience) {
        return Err(Refusal::Audience(audience.to_owned()));
    }
    let grant = check_validity(claims, now)?;
    let listed = claims.get("endpoints").and_then(Value::as_array).into_iter().flatten();
    let endpoints = listed.filter_map(|one| EndpointPattern::parse(one.as_str()?).ok());
    Ok(Grant { endpoints: endpoints.collect(), ..grant })
}

pub(super) fn has_audience(claims: &Claims, audience: &str) -> bool {
    match claims.get("aud") {
        Some(Value::String(one)) => one == audience,
        Some(Value::Array(all)) => all.iter().any(|one| one.as_str() == Some(audience)),
        Some(_) | None => false,
    }
}

/// Checks the token's validity period (`exp` and `nbf`). Returns a `Grant` with the token's
/// identity and remaining lifetime.
fn check_validity(claims: &Claims, now: u64) -> Result<Grant, Refusal> {
    let name = claims.get("sub").and_then(Value::as_str).unwrap_or_default();
    let name: String = name.chars().take(NAME_MAX).collect();
    let expired = || Refusal::Expired(name.clone());
    let ends = date(claims, "exp").ok_or_else(expired)?;
    let over = ends.saturating_add(LEEWAY);
    if over <= now {
        return Err(expired());
    }
    if claims.contains_key("nbf")
        && date(claims, "nbf").is_none_or(|begins| begins > now.saturating_add(LEEWAY))
    {
        return Err(Refusal::NotYetValid);
    }
    Ok(Grant {
        id: claims.get("jti").and_then(Value::as_str).map(RevokedName::new),
        issued: date(claims, "iat").unwrap_or(0),
        subject: Some(subject(claims)),
        notice: Duration::from_secs(warning_period(claims, ends, now)),
        name,
        lasts: Duration::from_secs(ends.saturating_sub(now)),
        leeway: Duration::from_secs(over - ends.max(now)),
        ..Grant::default()
    })
}

/// Returns the token's subject qualified by its issuer, because two issuers may use the same name
/// for different subjects.
fn subject(claims: &Claims) -> RevokedName {
    let text = |claim| claims.get(claim).and_then(Value::as_str);
    let name = text("sub").or_else(|| text("jti")).unwrap_or_default();
    RevokedName::new(&text("iss").map_or_else(|| name.to_owned(), |iss| format!("{name} of {iss}")))
}

/// Returns how many seconds before expiry to start warning: a tenth of the token's lifetime, up to
/// one week.
fn warning_period(claims: &Claims, ends: u64, now: u64) -> u64 {
    let issued = date(claims, "iat").unwrap_or(now);
    (ends.saturating_sub(issued) / 10).min(WEEK)
}

/// Returns a token's expiry time and the time to start warning about it, without verifying the
/// signature.
pub(crate) fn token_expiry(token: &str, now: u64) -> Option<(u64, u64)> {
    let claims = super::token::claims(token)?;
    let ends = date(&claims, "exp")?;
    Some((ends, ends.saturating_sub(warning_period(&claims, ends, now))))
}

/// Reads a `NumericDate` claim as Unix seconds, discarding any fraction.
pub(crate) fn date(claims: &Claims, name: &str) -> Option<u64> {
    let value = claims.get(name)?;
    let fraction = || Duration::try_from_secs_f64(value.as_f64()?).ok().map(|date| date.as_secs());
    value.as_u64().or_else(fraction)
}

/// Maximum number of characters of a token's subject in logs and status output.
const NAME_MAX: usize = 256;
const WEEK: u64 = 7 * 24 * 60 * 60;
/// Allowed clock skew, in seconds.
const LEEWAY: u64 = 60;
