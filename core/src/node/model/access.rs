//! The access that a verified token grants to a connection, and when that access expires.

use crate::access::auth::principal::Principal;
use crate::access::auth::{EndpointPattern, Grant, TokenName};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::cluster::history::{Cause, TokenValidity};
use crate::cluster::management::{Registry, Scope, grants};
use crate::protocols::colleagues::is_user_name;
use crate::routing::EndpointId;
use blake2::{Blake2s256, Digest as _};
use data_encoding::HEXLOWER;

/// The permissions and expiry of a verified token.
///
/// The expiry is converted to monotonic time at verification, so later jumps of the wall clock do
/// not affect it.
#[derive(Clone, Debug)]
pub(in crate::node) struct Access {
    principal: Arc<Principal>,
    /// When the token expires.
    expires: Instant,
    /// When the node stops accepting the token: its expiry plus `leeway`, the allowance for clock
    /// skew.
    accepted_until: Instant,
    /// Those of the connection's current endpoints that have been revoked for the token, or `None`
    /// if no endpoint at all has been revoked.
    revoked_endpoints: Option<Arc<[EndpointId]>>,
    /// Whether an endpoint ID with dots is a subdomain of its last label.
    has_subdomains: bool,
    /// The tenants at the time of verification, if the token is a credential with plain names.
    registry: Option<Arc<Registry>>,
}

impl Access {
    /// Creates the access for a token that was verified at `now`.
    pub(in crate::node) fn new(now: Instant, principal: Arc<Principal>) -> Self {
        let expires = now + principal.grant.lasts;
        let accepted_until = expires + principal.grant.leeway;
        Self {
            accepted_until,
            principal,
            expires,
            revoked_endpoints: None,
            has_subdomains: false,
            registry: None,
        }
    }

    /// Sets whether endpoint IDs with dots are subdomains, as they are under a public URL.
    pub(in crate::node) fn with_subdomains(self, subdomains: bool) -> Self {
        Self { has_subdomains: subdomains, ..self }
    }

    /// Withdraws other tenants' names from a credential with plain names.
    pub(in crate::node) fn with_registry(self, registry: &Arc<Registry>) -> Self {
        Self { registry: self.principal.covers_plain_names.then(|| Arc::clone(registry)), ..self }
    }

    /// Withdraws the access to `revoked`, which is a subset of the connection's current endpoints.
    pub(in crate::node) fn without_endpoints(self, revoked: Vec<EndpointId>) -> Self {
        Self { revoked_endpoints: Some(revoked.into()), ..self }
    }

    /// Returns whether [`check_endpoint_allowed`](Self::check_endpoint_allowed) can also decide on
    /// endpoints that the connection had not requested when it received this access.
    pub(in crate::node) const fn knows_all_endpoints(&self) -> bool {
        self.revoked_endpoints.is_none()
    }

    /// Checks that the token can admit a new request. The repeated verification of a token ignores
    /// its expiry, and a new request can share the result.
    pub(in crate::node) fn check_not_expired(self, now: Instant) -> Result<Self, Reason> {
        if self.is_past_leeway(now) { Err(Reason::Unauthenticated) } else { Ok(self) }
    }

    /// Returns whether the token has expired and the leeway for clock skew has passed too.
    pub(in crate::node) fn is_past_leeway(&self, now: Instant) -> bool {
        self.accepted_until <= now
    }

    /// Returns the token's subject, which identifies its owner for quotas and revocation.
    pub(in crate::node) fn subject(&self) -> Option<&TokenName> {
        self.grant().subject.as_ref()
    }

    /// Returns the name of the token's owner as set by the issuer, or an empty string.
    pub(in crate::node) fn name(&self) -> &str {
        &self.grant().name
    }

    /// Returns the digest with which the token's holder calls a private endpoint.
    pub(in crate::node) fn client_digest(&self) -> String {
        let user = self.user_digest();
        match self.principal.credential_key().filter(|_| self.principal.own_private_only) {
            Some(key) => HEXLOWER.encode(&Blake2s256::digest(format!("{user}\n{key}"))),
            None => user,
        }
    }

    /// Returns whether a private endpoint whose agent has this token admits a client's digest.
    pub(in crate::node) fn admits_client(&self, digest: &[u8]) -> bool {
        digest == self.user_digest().as_bytes() || digest == self.client_digest().as_bytes()
    }

    /// Returns a digest that all tokens with the same issuer and subject share. A token without a
    /// subject is a user of its own.
    fn user_digest(&self) -> String {
        let Grant { id, subject, name, .. } = self.grant();
        let owner = if name.is_empty() { id } else { subject };
        let issuer = self.grant().subject_namespace();
        let owner = owner.as_ref().map_or("", |owner| owner.split_issuer().0);
        // A long `owner` ends in a hash that does not resist collisions, so `name` is included.
        HEXLOWER
            .encode(&Blake2s256::digest(format!("{}\n{owner}\n{name}", issuer.split_issuer().0)))
    }

    /// Returns the user's name, if the token is a login with which that user may call `endpoint` as
    /// a colleague. Any narrower token allows only what it states.
    pub(in crate::node) fn login_name(
        &self,
        registry: &Registry,
        endpoint: &EndpointId,
    ) -> Option<&str> {
        let name = grants::own_subject(self.grant()).filter(|name| is_user_name(name))?;
        let is_login = if let Some(key) = self.principal.credential_key() {
            registry.credentials.get(&key).is_some_and(|stored| stored.scope == Scope::Manage)
        } else {
            // The signed token of an invite covers all names of its user.
            [name.into(), format!("{name}-*")].iter().all(|names: &String| {
                EndpointPattern::parse(names)
                    .is_ok_and(|names| names.is_within(&self.grant().endpoints, false))
            })
        };
        let is_withdrawn = registry.suspended.get(name).is_some() || self.is_revoked_for(endpoint);
        (is_login && !is_withdrawn).then_some(name)
    }

    fn is_revoked_for(&self, endpoint: &EndpointId) -> bool {
        self.revoked_endpoints.as_ref().is_some_and(|revoked| revoked.contains(endpoint))
    }

    /// Returns the verified claims of the token.
    pub(in crate::node) fn grant(&self) -> &Grant {
        &self.principal.grant
    }

    /// Returns the token's holder.
    pub(in crate::node) const fn principal(&self) -> &Arc<Principal> {
        &self.principal
    }

    /// Returns the token's lifetime, for the history.
    pub(in crate::node) fn validity(&self) -> TokenValidity {
        TokenValidity { expires: self.expires, warning_period: self.grant().notice }
    }

    /// Returns when the given stage of a tunnel's lease ends. The stages follow the token's expiry:
    /// valid, expired but still accepted, and no longer accepted.
    fn lease_stage_deadline(&self, stage: Stage) -> Instant {
        let last = self.grant().leeway.saturating_sub(FINAL_RENEWAL_LEAD);
        match stage {
            Stage::Valid => self.expires,
            Stage::Renewing => self.expires + last,
            Stage::FinalGrace | Stage::Ended(_) | Stage::Closed => self.accepted_until,
        }
    }

    /// Returns whether the token covers `endpoint`.
    pub(in crate::node) fn covers_endpoint(&self, endpoint: &EndpointId) -> bool {
        let is_foreign = self.has_subdomains && self.principal.is_foreign_subdomain(endpoint);
        let is_revoked = self.is_revoked_for(endpoint);
        let is_taken = self
            .registry
            .iter()
            .any(|registry| registry.denies_plain_name_access(&self.principal, endpoint));
        let is_suspended = self.is_suspended() && endpoint.tenant_name() != self.name();
        self.grant().covers(endpoint) && !is_foreign && !is_revoked && !is_taken && !is_suspended
    }

    /// Returns the credential's tenant, if `endpoint` is a plain name and not one of the tenant's.
    pub(in crate::node) fn plain_name_user(&self, endpoint: &EndpointId) -> Option<&str> {
        let is_plain = self.principal.covers_plain_names && endpoint.tenant_name() != self.name();
        is_plain.then(|| self.name())
    }

    /// Returns whether the token is a suspended tenant's credential with plain names.
    pub(in crate::node) fn is_suspended(&self) -> bool {
        self.registry.iter().any(|registry| registry.suspends_plain_names(&self.principal))
    }

    /// Checks that the token covers `endpoint`, and fails with `Forbidden` otherwise.
    pub(in crate::node) fn check_endpoint_allowed(
        self,
        endpoint: &EndpointId,
    ) -> Result<Self, Reason> {
        if self.covers_endpoint(endpoint) { Ok(self) } else { Err(Reason::Forbidden) }
    }
}

/// A change to a tenant or credential that closes a tunnel.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::node) enum AccessWithdrawal {
    /// The tunnel's credential was deleted.
    CredentialDeleted,
    /// The tunnel's signed token was issued before its tenant was deleted.
    TokenOutdated,
    /// A new tenant owns the plain name that the tunnel serves.
    NameTaken,
    /// The tenant of the endpoint or of the credential was suspended.
    TenantSuspended,
    /// The tenant of the endpoint was deleted.
    TenantDeleted,
}

impl AccessWithdrawal {
    /// Returns the reason that the agent receives.
    pub(in crate::node) const fn to_wire(self) -> Reason {
        match self {
            Self::CredentialDeleted => Reason::Unauthenticated,
            Self::TokenOutdated | Self::NameTaken => Reason::Forbidden,
            // With `Forbidden`, the agent would blame its token, which may be valid.
            Self::TenantSuspended | Self::TenantDeleted => Reason::Closed,
        }
    }

    /// Returns the cause that the history records.
    pub(in crate::node) const fn cause(self) -> Cause {
        match self {
            Self::CredentialDeleted => Cause::CredentialDeleted,
            Self::TokenOutdated | Self::TenantDeleted => Cause::TenantDeleted,
            Self::NameTaken => Cause::Forbidden,
            Self::TenantSuspended => Cause::TenantSuspended,
        }
    }
}

/// The lifetime of a tunnel, which is bound to the expiry of the token that opened it.
#[derive(Debug)]
pub(in crate::node) struct Lease {
    access: Access,
    stage: Stage,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// The token has not expired.
    Valid,
    /// The token has expired, and the agent was asked to reconnect with a new token.
    Renewing,
    /// The expired token will be accepted only a little longer. The agent was asked to reconnect a
    /// second time, because it may not have had a new token the first time.
    FinalGrace,
    /// The token is no longer accepted. Calls in flight may finish until the given time.
    Ended(Instant),
    /// The grace period is over, and the tunnel is closed.
    Closed,
}

/// The action that a tunnel must take as its token expires and then stops being accepted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::node) enum LeaseAction {
    /// Ask the agent to reconnect.
    Renew,
    /// Stop routing new calls to the tunnel.
    StopRouting,
    /// Close the tunnel.
    Close,
}

impl Lease {
    /// Starts tracking token expiry for a tunnel that opens at `now`.
    pub(in crate::node) fn new(now: Instant, access: Access) -> Self {
        // If the token has already expired, skip the request to reconnect that was due at expiry.
        // The agent evidently has no new token yet, and would only reconnect with the same one.
        let stage = [Stage::Valid, Stage::Renewing]
            .into_iter()
            .find(|stage| access.lease_stage_deadline(*stage) > now);
        Self { access, stage: stage.unwrap_or(Stage::FinalGrace) }
    }

    /// Updates the tunnel's permissions and expiry time after its token was verified again.
    pub(in crate::node) fn renew(&mut self, access: Access) {
        self.access = access;
    }

    /// Returns the access granted by the tunnel's token.
    pub(in crate::node) const fn access(&self) -> &Access {
        &self.access
    }

    /// Returns whether the token expires soon enough to warn the operator.
    pub(in crate::node) fn expires_soon(&self, now: Instant) -> bool {
        self.access.expires <= now + self.access.grant().notice
    }

    /// Checks the token's expiry, and returns the action that the tunnel must take now, if any.
    /// Once the token is no longer accepted, calls in flight have the duration `grace` to finish.
    pub(in crate::node) fn tick(&mut self, now: Instant, grace: Duration) -> Option<LeaseAction> {
        if self.deadline()? > now {
            return None;
        }
        let (stage, due) = match self.stage {
            Stage::Valid => (Stage::Renewing, LeaseAction::Renew),
            Stage::Renewing => (Stage::FinalGrace, LeaseAction::Renew),
            Stage::FinalGrace => (Stage::Ended(now + grace), LeaseAction::StopRouting),
            Stage::Ended(_) => (Stage::Closed, LeaseAction::Close),
            Stage::Closed => return None,
        };
        self.stage = stage;
        Some(due)
    }

    /// Returns whether the tunnel remains open only to finish its calls in flight.
    pub(in crate::node) const fn has_ended(&self) -> bool {
        matches!(self.stage, Stage::Ended(_))
    }

    /// Returns when the tunnel must next act on the expiry of its token.
    pub(in crate::node) fn deadline(&self) -> Option<Instant> {
        match self.stage {
            Stage::Valid | Stage::Renewing | Stage::FinalGrace => {
                Some(self.access.lease_stage_deadline(self.stage)).filter(|at| *at < Instant::NEVER)
            }
            Stage::Ended(until) => Some(until),
            Stage::Closed => None,
        }
    }
}

/// How long before an expired token stops being accepted the agent is asked one last time for a new
/// token.
const FINAL_RENEWAL_LEAD: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::auth::principal::Role;

    fn access(lasts: u64) -> Access {
        let lasts = Duration::from_secs(lasts);
        let leeway = Duration::from_mins(1);
        let grant = Grant { lasts, leeway, ..Grant::default() };
        Access::new(Instant::ZERO, Arc::new(Principal::new(Role::User, grant)))
    }

    fn play(lease: &mut Lease) -> Vec<(u64, LeaseAction)> {
        let mut all = Vec::new();
        while let Some(at) = lease.deadline() {
            let due = lease.tick(at, Duration::from_secs(10)).unwrap();
            all.push((at.since(Instant::ZERO).as_secs(), due));
        }
        all
    }

    #[test]
    fn tunnel_outlives_its_token_by_the_clock_skew_leeway() {
        let mut lease = Lease::new(Instant::ZERO, access(100));
        assert_eq!(lease.tick(Instant::ZERO, Duration::ZERO), None);
        let all = [
            (100, LeaseAction::Renew),
            (150, LeaseAction::Renew),
            (160, LeaseAction::StopRouting),
            (170, LeaseAction::Close),
        ];
        assert_eq!(play(&mut lease), all);
    }

    #[test]
    fn token_that_expired_within_the_leeway_gets_a_final_renewal_request() {
        let mut lease = Lease::new(Instant::ZERO, access(0));
        assert_eq!(
            play(&mut lease),
            [(50, LeaseAction::Renew), (60, LeaseAction::StopRouting), (70, LeaseAction::Close)]
        );
    }
}
