//! The claims of a genuine token, and whether they are still valid (`spec/tokens.md`).

use super::index::{CLOCK_SKEW, Index};
use super::{EndpointPattern, Grant, Revoked, TokenName};
use crate::basics::prelude::*;

/// What a token states about its holder. All times are in Unix seconds.
///
/// The fields correspond to the claims of a JWT, but a driver can use tokens of any format. The
/// default allows nothing.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
#[non_exhaustive]
pub struct TokenClaims {
    /// The endpoints that the holder may serve as an agent, or reach as a client. The default is
    /// none. The admin port ignores this field.
    pub endpoints: Vec<EndpointPattern>,
    /// Whether the holder is an operator. The admin port returns 401 unless this field is `true`.
    pub operator: bool,
    /// Whether the operator may only read. Other ports than the admin port ignore this field.
    pub read_only: bool,
    /// The holder's name (`sub`), which appears in logs, shares quotas and can be revoked. All
    /// tokens with neither a subject nor an ID count as one user.
    pub subject: Option<String>,
    /// The ID (`jti`) by which the single token can be revoked.
    pub id: Option<String>,
    /// The issuer (`iss`), if tokens come from several sources whose subjects can coincide.
    pub issuer: Option<String>,
    /// When the token was issued (`iat`). Without this time, a revocation of the subject or of an
    /// endpoint also applies to tokens that are issued later.
    pub issued: Option<u64>,
    /// When the token becomes valid (`nbf`).
    pub not_before: Option<u64>,
    /// When the token expires (`exp`), or `None` if it never does. The node allows for one minute
    /// of clock skew.
    pub expires: Option<u64>,
}

/// Why the claims of a genuine token allow nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ClaimsError {
    /// The token has expired.
    Expired,
    /// The token's validity starts in the future.
    NotYetValid,
    /// The token's issue time is in the future.
    NotYetIssued,
    /// The token names the issuer of tenants' credentials.
    ReservedIssuer,
}

#[doc(hidden)]
impl TokenClaims {
    /// Checks the validity period, and returns what the token allows. A token that is already in
    /// use (`is_recheck`) is not refused for its expiry, and gets a grant without remaining time.
    pub fn to_grant(&self, now: u64, is_recheck: bool) -> Result<Grant, ClaimsError> {
        let expires = self.expires.unwrap_or(u64::MAX);
        let accepted_until = expires.saturating_add(CLOCK_SKEW);
        if accepted_until <= now && !is_recheck {
            return Err(ClaimsError::Expired);
        }
        let latest = now.saturating_add(CLOCK_SKEW);
        if self.not_before.is_some_and(|start| start > latest) {
            return Err(ClaimsError::NotYetValid);
        }
        let issued = self.issued.unwrap_or(0);
        // The time is 0 until the driver has reported it.
        if issued > latest && now > 0 && !is_recheck {
            return Err(ClaimsError::NotYetIssued);
        }
        let subject = self.subject.as_deref().or(self.id.as_deref());
        let mut subject = TokenName::new(subject.unwrap_or_default());
        // Two issuers may use the same name for different subjects.
        if let Some(issuer) = self.issuer_name() {
            subject = subject.with_issuer(&issuer);
        }
        let grant = Grant {
            endpoints: self.endpoints.clone(),
            id: self.id.as_deref().map(TokenName::new),
            issued,
            subject: Some(subject),
            notice: Duration::from_secs(expiry_warning_period(self.issued.unwrap_or(now), expires)),
            name: self.display_name(),
            lasts: Duration::from_secs(expires.saturating_sub(now)),
            leeway: Duration::from_secs(accepted_until.saturating_sub(expires.max(now))),
        };
        if grant.is_credential() { Err(ClaimsError::ReservedIssuer) } else { Ok(grant) }
    }

    /// Returns whether the token or its subject is revoked. Workers check revoked endpoints.
    pub fn find_revocation(&self, index: &Index, now: u64) -> Option<Revoked> {
        let issuer = self.issuer_name().unwrap_or_else(TokenName::no_issuer);
        let issued = self.issued.unwrap_or(0);
        let is_revoked = |kind, name: TokenName| {
            let names = [name.with_issuer(&issuer), name];
            names.iter().any(|name| index.revokes(kind, name, issued, now))
        };
        if self.id.as_ref().is_some_and(|id| is_revoked(Revoked::Token, TokenName::new(id))) {
            return Some(Revoked::Token);
        }
        for name in TokenName::of_subject(self.subject.as_ref()?) {
            if is_revoked(Revoked::Subject, name) {
                return Some(Revoked::Subject);
            }
        }
        None
    }

    /// Returns the subject as logs and status output show it.
    pub fn display_name(&self) -> String {
        self.subject.as_deref().unwrap_or_default().chars().take(NAME_MAX).collect()
    }

    fn issuer_name(&self) -> Option<TokenName> {
        self.issuer.as_deref().filter(|issuer| !issuer.is_empty()).map(TokenName::new)
    }
}

/// Returns how many seconds before expiry to start warning: a tenth of the token's lifetime, up to
/// one week.
pub fn expiry_warning_period(issued: u64, expires: u64) -> u64 {
    (expires.saturating_sub(issued) / 10).min(WEEK)
}

/// Maximum number of characters of a token's subject in logs and status output.
const NAME_MAX: usize = 256;
const WEEK: u64 = 7 * 24 * 60 * 60;
