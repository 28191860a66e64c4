//! Decides whether a token is valid on a port and what it allows. The caller supplies the current
//! time.

use super::keys::{Claims, KeySet, VerifyError};
use super::revocations::{self, issue_time, read_id_claim, token_id};
use super::rule_index::Rules;
use super::rules::Rule;
use super::source::KeySource;
use super::token::{self, ADMIN, ADMIN_READ};
use jsonwebtoken::{Header, decode_header};
use pico_core::Reason;
use pico_core::auth::{EndpointPattern, Grant, Revoked, Token, TokenName};
use pico_core::internal::management::CredentialError;
use pico_core::internal::revocations::Index;
use pico_core::internal::{ClaimsError, Principal, Role, TokenError, expiry_warning_period};
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;

/// The keys and rules that determine which tokens a port accepts.
#[derive(Default)]
pub(crate) struct Policy {
    /// The keys that sign the cluster's own tokens, and the audience (`aud`) that such tokens must
    /// have.
    pub(super) cluster_keys: Option<(Arc<KeySet>, String)>,
    pub(super) rules: Rules,
    /// The reloadable key sources that the rules use.
    pub(super) sources: Vec<Arc<KeySource>>,
}

/// The circumstances of a verification.
#[derive(Clone, Copy)]
pub(super) struct VerifyContext {
    /// The time, in Unix seconds.
    pub(super) now: u64,
    /// Whether the token is already in use. Its expiry is then no reason for refusal, so that changes
    /// to keys and rules also apply to the calls that have outlasted it.
    pub(super) is_recheck: bool,
}

impl VerifyContext {
    /// Returns the context of a token that is presented at `now`.
    pub(super) const fn first_use(now: u64) -> Self {
        Self { now, is_recheck: false }
    }
}

/// The reason why a token is refused.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Refusal {
    /// The token is not a signed JWT.
    #[error("the token is not a signed JWT")]
    Malformed,
    /// No cluster key signed the token, and no rule matches its issuer.
    #[error(
        "the token is not signed by any of this port's keys, and no rule matches its issuer (iss)"
    )]
    Unknown,
    /// The token's signature is invalid.
    #[error("the token's signature is invalid")]
    InvalidSignature,
    /// The named rule does not allow the token's signature algorithm.
    #[error("rule {0:?} does not allow the token's signing algorithm (alg)")]
    AlgorithmNotAllowed(String),
    /// The token's audience is missing or wrong. Holds the expected audience.
    #[error("the token's audience (aud) does not include {0}")]
    WrongAudience(String),
    /// The token has expired or has no `exp` claim. Holds the token's subject.
    #[error("the token{} has expired or has no expiration time (exp)", subject_suffix(.0))]
    Expired(String),
    /// The token is not valid yet (`nbf`).
    #[error("the token is not valid yet (nbf)")]
    NotYetValid,
    /// The token's issue time (`iat`) is in the future, so revocations could not apply to it.
    #[error(
        "the token's issue time (iat) is more than a minute in the future; check the clocks of \
         the issuer and the node"
    )]
    NotYetIssued,
    /// The named claim, `sub` or `jti`, is neither a string nor an integer.
    #[error("the token's claim {0} must be a string or a 64-bit integer")]
    InvalidIdentifier(&'static str),
    /// An operator revoked the token or its subject.
    #[error("{}", describe_revocation(*.0))]
    Revoked(Revoked),
    /// A claim does not match a rule. Holds the rule's name and the claim's name.
    #[error("the token's claim {1:?} does not match rule {0:?}")]
    RuleMismatch(String, String),
    /// None of the issuer's keys matches the token. Fetching the keys again would not help, because
    /// they are local or were already fetched after the token arrived.
    #[error("the issuer has no key that matches the token (kid)")]
    NoSuchKey,
    /// None of the issuer's cached keys matches the token, but fetching the keys again may find
    /// one.
    #[error("the issuer's cached keys include none that matches the token (kid); retry later")]
    KeyNotCached(Arc<KeySource>),
    /// The issuer's keys have never been fetched successfully.
    #[error("the issuer's keys (JWKS) could not be fetched")]
    KeysUnavailable(Arc<KeySource>),
    /// The token is in use, and the only rule that could still accept it has failed to get its keys.
    #[error("the issuer's keys (JWKS) could not be fetched")]
    Unconfirmed,
    /// A signed token claims to be a credential.
    #[error("the token's issuer (iss) is reserved for credentials")]
    ReservedIssuer,
    /// The token has the form of a credential.
    #[error(transparent)]
    Credential(CredentialError),
}

impl Refusal {
    pub(super) fn to_token_error(&self) -> TokenError {
        match self {
            Self::KeysUnavailable(_) | Self::KeyNotCached(_) => Reason::VerifierUnavailable.into(),
            Self::Credential(why) => (*why).into(),
            Self::NoSuchKey
            | Self::ReservedIssuer
            | Self::Malformed
            | Self::Unknown
            | Self::InvalidSignature
            | Self::AlgorithmNotAllowed(_)
            | Self::WrongAudience(_)
            | Self::Expired(_)
            | Self::NotYetValid
            | Self::NotYetIssued
            | Self::InvalidIdentifier(_)
            | Self::Unconfirmed
            | Self::Revoked(_)
            | Self::RuleMismatch(..) => Reason::Unauthenticated.into(),
        }
    }

    /// Describes the refusal without any text from the token, so that there are few such texts.
    pub(super) fn category(&self) -> String {
        if let Self::Expired(_) = self { "expired".into() } else { self.to_string() }
    }
}

fn subject_suffix(subject: &str) -> String {
    if subject.is_empty() { String::new() } else { format!(" for {subject:?}") }
}

fn describe_revocation(of: Revoked) -> &'static str {
    if of == Revoked::Token {
        "this token was revoked (jti)"
    } else {
        "the tokens of this subject were revoked (sub)"
    }
}

impl Policy {
    /// Returns the policy that accepts only client tokens, signed with this policy's own keys.
    pub(super) fn for_clients(&self) -> Self {
        let cluster_keys = self
            .cluster_keys
            .as_ref()
            .map(|(keys, _)| (Arc::clone(keys), token::audience("proxy")));
        Self { cluster_keys, ..Self::default() }
    }

    /// Verifies a token and returns what it allows, apart from revoked endpoints.
    pub(super) fn verify(
        &self,
        token: &Token,
        context: VerifyContext,
        revocations: &Index,
    ) -> Result<Principal, Refusal> {
        let header = decode_header(token.as_bytes()).map_err(|_| Refusal::Malformed)?;
        let unrevoked_id = |claims: &Claims| {
            let id = token_id(claims, token.as_bytes());
            revocations::check_not_revoked(revocations, claims, &id, context.now)?;
            Ok(Some(TokenName::new(&id)))
        };
        if let Some((keys, audience)) = &self.cluster_keys {
            match keys.verify_with_position(&header, token.as_bytes()) {
                Ok((claims, position)) => {
                    let mut holder = check_cluster_token(&claims, audience, context)?;
                    holder.grant.id = unrevoked_id(&claims)?;
                    holder.key_position = Some(position);
                    return Ok(holder);
                }
                // Fall through to the rules: an external issuer may also use symmetric keys.
                Err(VerifyError::InvalidSignature | VerifyError::UnknownKey) => {}
            }
        }
        let claimed = jsonwebtoken::dangerous::insecure_decode_claims::<Claims>(token.as_bytes());
        let claimed = claimed.map_err(|_| Refusal::Malformed)?;
        // Check revocations first, so that they apply even while the issuer's keys are unavailable.
        let id = unrevoked_id(&claimed)?;
        let Principal { role, grant, .. } =
            self.verify_by_rules(&header, &claimed, token, context)?;
        Ok(Principal::new(role, Grant { id, ..grant }))
    }

    /// Evaluates all rules for the token's claimed issuer and merges the endpoints that they allow.
    fn verify_by_rules(
        &self,
        header: &Header,
        claimed: &Claims,
        token: &Token,
        context: VerifyContext,
    ) -> Result<Principal, Refusal> {
        let mut granted = None::<Principal>;
        let mut refused = Refusal::Unknown;
        for (_, found) in
            rule_verdicts(self.rules.candidates(claimed), header, claimed, token, context)
        {
            match found {
                Ok(holder) => match &mut granted {
                    Some(all) => {
                        all.role = all.role.max(holder.role);
                        all.grant.endpoints.extend(holder.grant.endpoints);
                    }
                    None => granted = Some(holder),
                },
                // If an earlier rule failed because a key is missing, keep that error: fetching the
                // keys may still make the token valid.
                Err(_)
                    if matches!(
                        refused,
                        Refusal::KeyNotCached(_) | Refusal::KeysUnavailable(_)
                    ) => {}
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
        let found = rule_verdicts(
            rules.collect(),
            &header,
            &claimed,
            &token,
            VerifyContext::first_use(now),
        );
        Some(found.map(|(name, found)| (name.to_owned(), found)).collect())
    }
}

/// Yields the name of each rule and its verdict on a token.
fn rule_verdicts<'a>(
    rules: Vec<&'a Rule>,
    header: &Header,
    claimed: &Claims,
    token: &Token,
    context: VerifyContext,
) -> impl Iterator<Item = (&'a str, Result<Principal, Refusal>)> {
    // Cache the result per key set: rules often share keys, and signature checks are expensive.
    let mut known = Vec::new();
    rules.into_iter().map(move |rule| {
        let verdict = match rule.verify_claims(header, token, &mut known) {
            Ok(claims) => rule.grant(&claims, context),
            // A token in use is kept only during the first fetch of a rule that may accept it.
            // Otherwise an unreachable issuer would outweigh the removal of a rule.
            Err(Refusal::KeysUnavailable(source)) if context.is_recheck => {
                let why = if source.awaits_first_fetch() {
                    Refusal::KeysUnavailable(source)
                } else {
                    Refusal::Unconfirmed
                };
                rule.grant(claimed, context).and(Err(why))
            }
            Err(Refusal::KeyNotCached(_)) if context.is_recheck => Err(Refusal::NoSuchKey),
            Err(why) => Err(why),
        };
        (&*rule.name, verdict)
    })
}

/// A key set and the result of verifying a token's signature with it.
type SignatureResult = (Arc<KeySet>, Result<Claims, VerifyError>);

impl Rule {
    /// Checks the token's algorithm and signature, and returns its claims.
    fn verify_claims(
        &self,
        header: &Header,
        token: &Token,
        known: &mut Vec<SignatureResult>,
    ) -> Result<Claims, Refusal> {
        if !self.algorithms.is_empty() && !self.algorithms.contains(&header.alg) {
            return Err(Refusal::AlgorithmNotAllowed(self.name.clone()));
        }
        let source = self.keys.remote();
        let keys = match (self.keys.now(), source) {
            (Some(keys), _) => keys,
            (None, Some(source)) => return Err(Refusal::KeysUnavailable(Arc::clone(source))),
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
            (VerifyError::UnknownKey, Some(source)) => Refusal::KeyNotCached(Arc::clone(source)),
            (VerifyError::UnknownKey, None) => Refusal::NoSuchKey,
            (VerifyError::InvalidSignature, _) => Refusal::InvalidSignature,
        })
    }

    /// Checks verified claims against this rule and returns what they allow.
    fn grant(&self, claims: &Claims, context: VerifyContext) -> Result<Principal, Refusal> {
        if !self.audience.iter().any(|audience| has_audience(claims, audience)) {
            return Err(Refusal::WrongAudience(self.audience.join(" or ")));
        }
        let grant = check_validity_period(claims, context)?;
        if let Some((claim, _)) = self.claims.iter().find(|(claim, is)| !claim.matches(is, claims))
        {
            return Err(Refusal::RuleMismatch(self.name.clone(), claim.name().to_owned()));
        }
        let endpoints = self.endpoints.iter().filter_map(|template| template.expand(claims));
        Ok(Principal::new(self.role, Grant { endpoints: endpoints.collect(), ..grant }))
    }
}

/// Checks the claims of a cluster-signed token and returns what they allow.
pub(super) fn check_cluster_token(
    claims: &Claims,
    audience: &str,
    context: VerifyContext,
) -> Result<Principal, Refusal> {
    let role = match (has_audience(claims, audience), audience == token::audience(ADMIN)) {
        (true, false) => Role::User,
        (true, true) => Role::Operator,
        (false, true) if has_audience(claims, &token::audience(ADMIN_READ)) => Role::Reader,
        (false, _) => return Err(Refusal::WrongAudience(audience.to_owned())),
    };
    let grant = check_validity_period(claims, context)?;
    let listed = claims.get("endpoints").and_then(Value::as_array).into_iter().flatten();
    let endpoints = listed.filter_map(|one| EndpointPattern::parse(one.as_str()?).ok());
    Ok(Principal::new(role, Grant { endpoints: endpoints.collect(), ..grant }))
}

/// Returns whether the token's `aud` claim is or contains `audience`.
pub fn has_audience(claims: &Claims, audience: &str) -> bool {
    match claims.get("aud") {
        Some(Value::String(one)) => one == audience,
        Some(Value::Array(all)) => all.iter().any(|one| one.as_str() == Some(audience)),
        Some(_) | None => false,
    }
}

/// Checks the token's validity period (`exp`, `nbf` and `iat`). Returns a `Grant` with the token's
/// subject and remaining lifetime.
fn check_validity_period(claims: &Claims, context: VerifyContext) -> Result<Grant, Refusal> {
    let mut token = revocations::read_identity(claims)?;
    token.id = read_id_claim(claims, "jti")?;
    let expired = || Refusal::Expired(token.display_name());
    token.expires = Some(numeric_date(claims, "exp").ok_or_else(expired)?);
    if claims.contains_key("nbf") {
        // A token with a malformed start never becomes valid.
        token.not_before = Some(numeric_date(claims, "nbf").unwrap_or(u64::MAX));
    }
    token.to_grant(context.now, context.is_recheck).map_err(|error| match error {
        ClaimsError::Expired => Refusal::Expired(token.display_name()),
        ClaimsError::NotYetValid => Refusal::NotYetValid,
        ClaimsError::NotYetIssued => Refusal::NotYetIssued,
        ClaimsError::ReservedIssuer => Refusal::ReservedIssuer,
    })
}

/// Returns a token's expiry time and the time to start warning about it, without verifying the
/// signature.
pub fn token_expiry(token: &str, now: u64) -> Option<(u64, u64)> {
    let claims = token::unverified_claims(token)?;
    let ends = numeric_date(&claims, "exp")?;
    let issued = issue_time(&claims).unwrap_or(now);
    Some((ends, ends.saturating_sub(expiry_warning_period(issued, ends))))
}

/// Reads a `NumericDate` claim as Unix seconds, discarding any fraction.
pub fn numeric_date(claims: &Claims, name: &str) -> Option<u64> {
    let value = claims.get(name)?;
    let fraction = || Duration::try_from_secs_f64(value.as_f64()?).ok().map(|date| date.as_secs());
    value.as_u64().or_else(fraction)
}

#[cfg(test)]
mod tests;
