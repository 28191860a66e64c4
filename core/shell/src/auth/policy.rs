//! What a token allows at a port, or why it is not valid there. Nothing here asks what time it is.

use super::keys::{Claims, KeySet, Unverified};
use super::revocations::Revocations;
use super::rules::Rule;
use super::source::Source;
use jsonwebtoken::{Header, decode_header};
use pico_core::Reason;
use pico_core::auth::{EndpointPattern, Grant, Revoked, RevokedName, Token};
use serde_json::Value;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// The tokens that a port takes.
#[derive(Default)]
pub(crate) struct Policy {
    /// The keys of the cluster's own, and whom their tokens have to be for.
    pub(super) own: Option<(KeySet, String)>,
    pub(super) rules: Vec<Rule>,
    /// Whose keys these go by, that may change.
    pub(super) sources: Vec<Arc<Source>>,
}

/// Why a token is not valid.
#[derive(Clone, Debug)]
pub(crate) enum Refusal {
    /// It is no signed JSON Web Token.
    Malformed,
    /// Nobody whose tokens are taken has issued it, or has this key.
    Unknown,
    /// The signature is wrong.
    Signature,
    /// It is not signed by an algorithm that this rule takes.
    Algorithm(String),
    /// It is not for these, as it should be; or for nobody.
    Audience(String),
    /// It has no end, or has ended. This was its subject.
    Expired(String),
    /// It is not valid yet.
    Early,
    /// An operator has ended it before its time.
    Revoked(Revoked),
    /// This claim is not as this rule wants it.
    Rule(String, String),
    /// Its issuer had no such key when it was asked, which was after the token had come.
    NoSuchKey,
    /// There may be other keys by now.
    Keys(Arc<Source>),
    /// No keys have ever been had.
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
            | Self::Early
            | Self::Revoked(_)
            | Self::Rule(..) => Reason::Unauthenticated,
        }
    }
}

/// For the log.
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
            Self::Early => "the token is not valid yet (nbf)",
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
    /// What the token allows, if it is valid at this time, in seconds since 1970.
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
                // It may be of somebody else who has secrets.
                Err(Unverified::Signature | Unverified::UnknownKey) => {}
            }
        }
        let claimed = jsonwebtoken::dangerous::insecure_decode_claims::<Claims>(token.as_bytes());
        let claimed = claimed.map_err(|_| Refusal::Malformed)?;
        // What was revoked is refused also while its issuer's keys cannot be had.
        revocations.apply(&claimed, Grant::default())?;
        let grant = self.by_rules(&header, &claimed, token, now)?;
        revocations.apply(&claimed, grant)
    }

    /// Tries the rules for whoever says that he has issued it.
    fn by_rules(
        &self,
        header: &Header,
        claimed: &Claims,
        token: &Token,
        now: u64,
    ) -> Result<Grant, Refusal> {
        let (mut granted, mut refused) = (None::<Grant>, Refusal::Unknown);
        for (_, found) in self.each_rule(header, claimed, token, now) {
            match found {
                Ok(grant) => match &mut granted {
                    Some(all) => all.endpoints.extend(grant.endpoints),
                    None => granted = Some(grant),
                },
                // New keys may change that, whatever else is wrong.
                Err(_) if matches!(refused, Refusal::Keys(_) | Refusal::NoKeys(_)) => {}
                Err(why) => refused = why,
            }
        }
        granted.ok_or(refused)
    }

    /// What each rule makes of it, by its name, that is for whoever says that he has issued it.
    fn each_rule(
        &self,
        header: &Header,
        claimed: &Claims,
        token: &Token,
        now: u64,
    ) -> impl Iterator<Item = (&str, Result<Grant, Refusal>)> {
        let issuer = claimed.get("iss").and_then(Value::as_str).map(str::to_owned);
        // Many rules may go by the same keys, and a signature is costly to verify.
        let mut known = Vec::new();
        self.rules.iter().filter(move |rule| Some(&rule.issuer) == issuer.as_ref()).map(
            move |rule| {
                let claims = rule.claims(header, token, &mut known);
                (&*rule.name, claims.and_then(|claims| rule.grant(&claims, now)))
            },
        )
    }

    /// What each of the rules makes of a token that names its issuer; nothing, if it is no token.
    pub(super) fn explain(&self, token: &str, now: u64) -> Option<Vec<super::Explained>> {
        let token = Token::new(token.as_bytes());
        let header = decode_header(token.as_bytes()).ok()?;
        let claimed = jsonwebtoken::dangerous::insecure_decode_claims::<Claims>(token.as_bytes());
        let claimed = claimed.ok()?;
        let found = self.each_rule(&header, &claimed, &token, now);
        Some(found.map(|(name, found)| (name.to_owned(), found)).collect())
    }
}

/// What came of verifying a token by these keys.
type Verified = (Arc<KeySet>, Result<Claims, Unverified>);

impl Rule {
    /// What the token claims, if it is signed as it should be.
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

    /// What these claims allow.
    fn grant(&self, claims: &Claims, now: u64) -> Result<Grant, Refusal> {
        if !self.audience.iter().any(|audience| is_for(claims, audience)) {
            return Err(Refusal::Audience(self.audience.join(" or ")));
        }
        let grant = timed(claims, now)?;
        if let Some((claim, _)) = self.claims.iter().find(|(claim, is)| !claim.is(is, claims)) {
            return Err(Refusal::Rule(self.name.clone(), claim.name().to_owned()));
        }
        let endpoints = self.endpoints.iter().filter_map(|template| template.fill(claims));
        Ok(Grant { endpoints: endpoints.collect(), ..grant })
    }
}

/// What a token of the cluster's own allows.
pub(super) fn own(claims: &Claims, audience: &str, now: u64) -> Result<Grant, Refusal> {
    if !is_for(claims, audience) {
        return Err(Refusal::Audience(audience.to_owned()));
    }
    let grant = timed(claims, now)?;
    let listed = claims.get("endpoints").and_then(Value::as_array).into_iter().flatten();
    let endpoints = listed.filter_map(|one| EndpointPattern::parse(one.as_str()?).ok());
    Ok(Grant { endpoints: endpoints.collect(), ..grant })
}

pub(super) fn is_for(claims: &Claims, audience: &str) -> bool {
    match claims.get("aud") {
        Some(Value::String(one)) => one == audience,
        Some(Value::Array(all)) => all.iter().any(|one| one.as_str() == Some(audience)),
        Some(_) | None => false,
    }
}

/// For how long a token is valid at this time, and for whom.
fn timed(claims: &Claims, now: u64) -> Result<Grant, Refusal> {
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
        return Err(Refusal::Early);
    }
    Ok(Grant {
        id: claims.get("jti").and_then(Value::as_str).map(RevokedName::new),
        issued: date(claims, "iat").unwrap_or(0),
        subject: Some(subject(claims)),
        notice: Duration::from_secs(notice(claims, ends, now)),
        name,
        lasts: Duration::from_secs(ends.saturating_sub(now)),
        leeway: Duration::from_secs(over - ends.max(now)),
        ..Grant::default()
    })
}

/// Whose token it is: two issuers may mean two by one name.
fn subject(claims: &Claims) -> RevokedName {
    let text = |claim| claims.get(claim).and_then(Value::as_str);
    let name = text("sub").or_else(|| text("jti")).unwrap_or_default();
    RevokedName::new(&text("iss").map_or_else(|| name.to_owned(), |iss| format!("{name} of {iss}")))
}

/// How many seconds before its end people are to be told of that: a tenth of its life, and no more
/// than a week.
fn notice(claims: &Claims, ends: u64, now: u64) -> u64 {
    let issued = date(claims, "iat").unwrap_or(now);
    (ends.saturating_sub(issued) / 10).min(WEEK)
}

/// When a token ends, and since when people are to be told of that. It is not looked at by whom it is.
pub(crate) fn end(token: &str, now: u64) -> Option<(u64, u64)> {
    let claims = super::token::claims(token)?;
    let ends = date(&claims, "exp")?;
    Some((ends, ends.saturating_sub(notice(&claims, ends, now))))
}

/// A `NumericDate`, which may have a fraction.
pub(crate) fn date(claims: &Claims, name: &str) -> Option<u64> {
    let value = claims.get(name)?;
    let fraction = || Duration::try_from_secs_f64(value.as_f64()?).ok().map(|date| date.as_secs());
    value.as_u64().or_else(fraction)
}

/// Characters of whom a token is for that people are told.
const NAME_MAX: usize = 256;
const WEEK: u64 = 7 * 24 * 60 * 60;
/// By how many seconds clocks may differ.
const LEEWAY: u64 = 60;
