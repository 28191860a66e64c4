//! Decides what credentials allow, and what signed tokens lose when a tenant is deleted
//! (`spec/management.md`).

use super::token::{self, Claims, ISSUER};
use super::{ActiveCredential, Registry, Scope, credential_prefix, owning_tenant};
use crate::access::auth::index::{Index, earliest_issue_time};
use crate::access::auth::principal::{Principal, Role, TokenError};
use crate::access::auth::{EndpointPattern, Grant, Revocation, Revoked, TokenName};
use crate::basics::port::Port;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use subtle::ConstantTimeEq as _;
use thiserror::Error;

/// The circumstances in which a credential is verified.
#[derive(Clone, Copy, Debug)]
pub struct CredentialCheck<'a> {
    /// The objects, or `None` while the node may lack some.
    pub registry: Option<&'a Registry>,
    /// The revocations of tokens and subjects. Workers check those of endpoints.
    pub revocations: &'a Index,
    /// The port on which the token was presented.
    pub port: Port,
    /// The time, in Unix seconds.
    pub now: u64,
    /// Whether the token is already in use. Its expiry is then no reason for refusal.
    pub is_recheck: bool,
}

/// The reason why a credential is refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum CredentialError {
    /// The token is not that of any credential.
    #[error("the credential is damaged, belongs to another cluster, or was lost with the state")]
    Unknown,
    /// The node may lack any credential.
    #[error("this node is not ready, and admits nobody until it has its state; see pico status")]
    NotReady,
    /// The credential is so new that it may exist on other nodes.
    #[error("the credential has not arrived from another node yet, or was lost with the state")]
    NotYetReplicated,
    /// The credential or its tenant was deleted.
    #[error("the credential was deleted")]
    Deleted,
    /// The credential has expired.
    #[error("the credential has expired")]
    Expired,
    /// An operator has revoked the token or its subject.
    #[error("the credential was revoked; see pico status revocations")]
    Revoked,
    /// The credential is not valid for the admin API.
    #[error("the API requires a credential with the scope read or manage")]
    WrongScope,
    /// The credential is valid only for the admin API.
    #[error("endpoints require a credential with the scope connect or manage")]
    ReadOnly,
    /// The credential is not valid for the admin API at present.
    #[error("the credential's tenant is suspended")]
    Suspended,
}

impl CredentialCheck<'_> {
    /// Verifies the token of a credential, and returns what it allows.
    pub fn verify(&self, token: &[u8]) -> Result<Principal, CredentialError> {
        let Claims { tenant, id, issued, own_private_only } =
            Claims::read(token).ok_or(CredentialError::Unknown)?;
        let registry = self.registry.ok_or(CredentialError::NotReady)?;
        let key = credential_prefix(&tenant) + &id;
        // The errors do not depend on the tenant, so a made-up token reveals no tenant's name.
        let Some(credential) = registry.credentials.get(&key) else {
            return Err(if registry.deleted_credentials.get(&key).is_some() {
                CredentialError::Deleted
            } else if self.now.saturating_sub(issued) < REPLICATION_GRACE_SECONDS {
                CredentialError::NotYetReplicated
            } else {
                CredentialError::Unknown
            });
        };
        if !bool::from(token::hash(token).as_bytes().ct_eq(credential.hash.as_bytes())) {
            return Err(CredentialError::Unknown);
        }
        if is_revoked(self.revocations, &tenant, &id, issued.min(credential.issued), self.now) {
            Err(CredentialError::Revoked)
        } else if credential.expires.is_some_and(|at| at <= self.now) && !self.is_recheck {
            Err(CredentialError::Expired)
        } else if self.port == Port::Admin && credential.scope == Scope::Connect {
            Err(CredentialError::WrongScope)
        } else if self.port != Port::Admin && credential.scope == Scope::Read {
            Err(CredentialError::ReadOnly)
        } else if self.port == Port::Admin && registry.suspended.get(&tenant).is_some() {
            Err(CredentialError::Suspended)
        } else {
            let role =
                if credential.scope == Scope::Read { Role::TenantReader } else { Role::Tenant };
            let grant = self.grant(tenant, &id, credential);
            Ok(Principal {
                covers_plain_names: credential.plain_names,
                own_private_only,
                ..Principal::new(role, grant)
            })
        }
    }

    fn grant(&self, tenant: String, id: &str, credential: &ActiveCredential) -> Grant {
        let left_at = |time| {
            credential
                .expires
                .map_or(Duration::MAX, |at| Duration::from_secs(at.saturating_sub(time)))
        };
        Grant {
            endpoints: credential.endpoints.clone(),
            id: Some(TokenName::new(id)),
            issued: credential.issued,
            subject: Some(revocation_name(&tenant)),
            lasts: left_at(self.now),
            notice: (left_at(credential.created) / 10).min(WARNING_PERIOD_MAX),
            name: tenant,
            ..Grant::default()
        }
    }
}

impl From<CredentialError> for TokenError {
    fn from(error: CredentialError) -> Self {
        match error {
            CredentialError::Suspended => Self::TenantSuspended,
            CredentialError::NotReady | CredentialError::NotYetReplicated => {
                Self::Other(Reason::VerifierUnavailable)
            }
            CredentialError::Unknown
            | CredentialError::Deleted
            | CredentialError::Expired
            | CredentialError::Revoked
            | CredentialError::WrongScope
            | CredentialError::ReadOnly => Self::Other(Reason::Unauthenticated),
        }
    }
}

/// Returns whether a credential's token, or its tenant as a subject, is revoked.
pub(crate) fn is_revoked(index: &Index, tenant: &str, id: &str, issued: u64, now: u64) -> bool {
    [(Revoked::Token, id), (Revoked::Subject, tenant)].into_iter().any(|(of, name)| {
        let plain = TokenName::new(name);
        let names = [revocation_name(name), plain.with_issuer(&TokenName::no_issuer()), plain];
        names.iter().any(|name| index.revokes(of, name, issued, now))
    })
}

/// Returns whether the credential with this key exists, and is neither expired nor revoked.
pub(crate) fn is_valid(registry: &Registry, revocations: &Index, key: &str, now: u64) -> bool {
    let (tenant, id) = key.split_once('/').unwrap_or_default();
    registry.credentials.get(key).is_some_and(|credential| {
        credential.expires.is_none_or(|at| at > now)
            && !is_revoked(revocations, tenant, id, credential.issued, now)
    })
}

/// Returns the tenants that have a valid credential with plain names.
pub(crate) fn plain_name_holders<'a>(
    registry: &'a Registry,
    revocations: &Index,
    now: u64,
) -> BTreeSet<&'a str> {
    let keys = registry.plain_name_credentials.iter().map(|(key, ())| key);
    keys.filter(|key| is_valid(registry, revocations, key, now))
        .filter_map(|key| key.split('/').next())
        .collect()
}

/// Returns whether the revocation of a subject or an endpoint applies to the credential with this
/// key, apart from their times.
pub(crate) fn matches_revocation(
    revocation: &Revocation,
    key: &str,
    credential: &ActiveCredential,
) -> bool {
    let tenant = key.split('/').next().unwrap_or_default();
    let grant =
        Grant { subject: Some(revocation_name(tenant)), name: tenant.into(), ..Grant::default() };
    let is_covered = |id| credential.endpoints.iter().any(|pattern| pattern.fits(&id));
    revocation.revokes_token(&grant)
        || revocation.of == Revoked::Endpoint
            && revocation.name.text().parse().is_ok_and(is_covered)
}

/// Returns what remains of a verified token's grant with the current objects.
pub(crate) fn restrict_principal(
    registry: &Registry,
    port: Port,
    mut holder: Arc<Principal>,
    now: u64,
) -> Result<Arc<Principal>, Reason> {
    let grant = &holder.grant;
    if let Some(key) = holder.credential_key() {
        let is_locked = port == Port::Admin && registry.suspended.get(&grant.name).is_some();
        let is_deleted = registry.deleted_credentials.get(&key).is_some();
        return if is_deleted || is_locked { Err(Reason::Unauthenticated) } else { Ok(holder) };
    }
    // The admin token of an invite has the subject and the ID of the invite's credential.
    if port == Port::Admin
        && let Some(id) = &grant.id
        && let key = credential_prefix(&grant.name) + id.split_issuer().0
        && registry.deleted_credentials.get(&key).is_some()
    {
        return Err(Reason::Unauthenticated);
    }
    let issued = earliest_issue_time(grant.issued, now);
    let predates_deletion = |name: &str| {
        let tenant = registry.tenants.get(name);
        tenant.is_some_and(|tenant| tenant.epoch > 0 && issued <= tenant.deleted_at)
    };
    if own_subject(grant).is_some_and(predates_deletion) {
        return Err(Reason::Unauthenticated);
    }
    let is_void = |pattern: &EndpointPattern| predates_deletion(owning_tenant(pattern.as_str()));
    if grant.endpoints.iter().any(is_void) {
        Arc::make_mut(&mut holder).grant.endpoints.retain(|pattern| !is_void(pattern));
    }
    Ok(holder)
}

/// Returns a token's subject, if that can name a tenant. The users of another issuer are unrelated.
pub(crate) fn own_subject(grant: &Grant) -> Option<&str> {
    (grant.subject_namespace() == TokenName::no_issuer()).then_some(&grant.name)
}

/// Iterates over the owner of each of a token's patterns. A pattern that spans several owners
/// yields a name with `*`, which no tenant has.
pub(crate) fn pattern_owners(grant: &Grant) -> impl Iterator<Item = &str> {
    grant.endpoints.iter().map(|pattern| owning_tenant(pattern.as_str()))
}

/// Returns the name under which the ID or the subject of a credential is revoked.
pub(crate) fn revocation_name(name: &str) -> TokenName {
    TokenName::new(name).with_issuer(&TokenName::new(ISSUER))
}

/// The age up to which an unknown credential may still arrive from another node. It covers a short
/// partition and the skew between clocks.
const REPLICATION_GRACE_SECONDS: u64 = 300;
/// The longest time for which a credential counts as expiring, as for signed tokens.
const WARNING_PERIOD_MAX: Duration = Duration::from_hours(7 * 24);
