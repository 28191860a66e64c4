//! The holder of a verified token (`spec/management.md`).

use super::Grant;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::routing::EndpointId;

/// What a verified token proves: the role of its holder, and its claims.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Principal {
    /// What the holder may do in the admin API.
    pub role: Role,
    /// The endpoints, names and lifetime of the token.
    pub grant: Grant,
    /// Whether the token is a credential that also covers the names without a tenant. Its grant
    /// then matches every name, and the registry withholds the names of other tenants.
    pub covers_plain_names: bool,
    /// Whether the token reaches only those private endpoints whose agent has the same token.
    pub own_private_only: bool,
    /// The position of the key that has signed the token, if that is one of the cluster's keys.
    pub key_position: Option<usize>,
}

/// The kind of a token's holder. Of two roles that rules give to one token, the greater applies.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Role {
    /// An agent or a client with a signed token.
    User,
    /// An operator who may not change anything.
    Reader,
    /// An operator with full access to the admin API.
    Operator,
    /// A tenant with a credential. The grant's name is that of the tenant.
    Tenant,
    /// A tenant whose credential may not change anything.
    TenantReader,
}

impl Principal {
    /// Creates a holder without plain names.
    pub const fn new(role: Role, grant: Grant) -> Self {
        Self { role, grant, covers_plain_names: false, own_private_only: false, key_position: None }
    }

    /// Returns the tenant's name, if the token is a credential.
    pub fn tenant(&self) -> Option<&str> {
        matches!(self.role, Role::Tenant | Role::TenantReader).then_some(&self.grant.name)
    }

    /// Returns whether one of the cluster's keys other than the first has signed the token.
    pub(crate) fn has_old_key(&self) -> bool {
        self.key_position.is_some_and(|position| position > 0)
    }

    /// Returns whether the cluster has issued the token, and not an identity provider.
    pub(crate) fn is_issued_by_cluster(&self) -> bool {
        self.key_position.is_some() || self.tenant().is_some()
    }

    /// Returns whether `endpoint` is a subdomain of a name that the holder may not use. No pattern
    /// of a credential reaches below another name than its tenant's.
    pub(crate) fn is_foreign_subdomain(&self, endpoint: &EndpointId) -> bool {
        let Some((_, parent)) = endpoint.as_str().rsplit_once('.') else { return false };
        self.tenant().is_some_and(|name| parent.split('-').next() != Some(name))
            || self.grant.is_foreign_subdomain(endpoint)
    }

    /// Returns `TENANT/ID` if the token is a credential.
    pub(crate) fn credential_key(&self) -> Option<String> {
        Some([self.tenant()?, "/", self.grant.id.as_ref()?.split_issuer().0].concat())
    }
}

/// The reason why the verification of a token yields no [`Principal`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TokenError {
    /// The token is a valid credential, but its tenant is suspended and cannot use the admin API.
    TenantSuspended,
    /// The token is invalid, or cannot be verified at the moment.
    Other(Reason),
}

impl TokenError {
    /// Returns the error code that the token's holder receives.
    pub const fn reason(self) -> Reason {
        match self {
            Self::TenantSuspended => Reason::Unauthenticated,
            Self::Other(reason) => reason,
        }
    }
}

impl From<Reason> for TokenError {
    fn from(reason: Reason) -> Self {
        Self::Other(reason)
    }
}
