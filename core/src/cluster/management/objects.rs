//! Tenants, credentials and rules, as they are stored (`spec/objects.md`).

use super::Object;
use crate::access::endpoints::keys::RuleKeys;
use crate::basics::prelude::*;
use crate::cluster::records::{ActorRole, Kind};
use crate::protocols::colleagues::USER_NAME_MAX;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// A customer, who owns the endpoints `NAME` and `NAME-*`.
#[derive(Clone, PartialEq, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Tenant {
    /// Whether the tenant's endpoints and credentials are disabled.
    pub suspended: bool,
    /// The tenant's limits.
    pub limits: TenantLimits,
    /// The operator's notes, which the tenant cannot read.
    pub metadata: Map<String, Value>,
}

/// The limits of a tenant. `None` is unlimited.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct TenantLimits {
    /// The number of endpoints that can be online.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub endpoints: Option<u64>,
    /// The number of tunnels.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tunnels: Option<u64>,
    /// Requests and TCP connections per second.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub requests: Option<u64>,
    /// Bytes per second.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bandwidth: Option<u64>,
}

/// A token of a tenant, which is valid for as long as this object exists. Only the description and
/// the expiry can change.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Credential {
    /// The hash of the token.
    pub hash: String,
    /// `Connect` or `Manage`. [`Scope::Read`] is stored as `Connect` without endpoints.
    pub scope: Scope,
    /// Patterns of the endpoints that the token covers.
    pub endpoints: Vec<String>,
    /// Whether the token also covers the names that belong to no tenant.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub plain_names: bool,
    /// When the token expires, in Unix seconds.
    pub expires: Option<u64>,
    /// The issue time, if it precedes the time of creation: that of the credential with which a
    /// tenant created this one, or that of a revocation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub issued: Option<u64>,
    /// Free text.
    pub description: String,
    /// Who created the credential. Version 0.1.3 does not store this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created_by: Option<Creator>,
}

/// The caller who has created a credential, as the audit log describes callers.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Creator {
    /// Whether the caller was an operator or a tenant.
    pub role: ActorRole,
    /// The subject of the caller's token.
    pub actor: String,
    /// The ID of the caller's token.
    pub token_id: String,
}

/// What a credential allows.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Scope {
    /// Registering and calling the tenant's endpoints.
    #[default]
    Connect,
    /// Also reading and changing the tenant's own objects.
    Manage,
    /// Only reading the tenant's own status and objects.
    Read,
}

impl Credential {
    /// Iterates over the patterns of the token's claims and of its grant.
    pub(crate) fn patterns(&self) -> impl Iterator<Item = &str> {
        self.endpoints.iter().map(String::as_str).chain(self.plain_names.then_some("*"))
    }

    /// Returns what the token allows.
    pub(crate) fn effective_scope(&self) -> Scope {
        if self.endpoints.is_empty() { Scope::Read } else { self.scope }
    }
}

/// Returns the name of the tenant that owns an endpoint ID or pattern, if such a tenant exists.
pub fn owning_tenant(endpoint: &str) -> &str {
    endpoint.split_once('-').map_or(endpoint, |(name, _)| name)
}

/// Parses the name of a tenant. Without `-`, no pattern `NAME-*` matches another tenant's endpoint.
pub fn parse_tenant_name(text: &str) -> Result<String, String> {
    let name: String = text.chars().filter(char::is_ascii_alphanumeric).collect();
    let name = name.to_ascii_lowercase();
    match name.len() {
        1..=USER_NAME_MAX if name == text => Ok(name),
        1..=USER_NAME_MAX if name.len() == text.len() => {
            Err(format!("expected lowercase, as in {name}, because endpoint names are lowercase"))
        }
        1..=USER_NAME_MAX => Err(format!(
            "expected only letters and digits, such as {name}, because '-' separates this name \
             from the rest of an endpoint name"
        )),
        _ => Err(format!("expected 1 to {USER_NAME_MAX} letters and digits")),
    }
}

impl Object for Tenant {
    const KIND: Kind = Kind::TENANT;
    const NAME: &str = "tenant";

    fn intersect(later: Option<Self>, earlier: Option<Self>) -> Option<Self> {
        // A deletion starts a generation, so within one generation `None` means "not created yet".
        let Some(other) = earlier else { return later };
        let Some(tenant) = later else { return Some(other) };
        let lower = |limit: fn(&TenantLimits) -> Option<u64>| {
            limit(&tenant.limits).into_iter().chain(limit(&other.limits)).min()
        };
        let limits = TenantLimits {
            endpoints: lower(|limits| limits.endpoints),
            tunnels: lower(|limits| limits.tunnels),
            requests: lower(|limits| limits.requests),
            bandwidth: lower(|limits| limits.bandwidth),
        };
        Some(Self { suspended: tenant.suspended || other.suspended, limits, ..tenant })
    }
}

impl Object for Credential {
    const KIND: Kind = Kind::CREDENTIAL;
    const NAME: &str = "credential";

    fn intersect(later: Option<Self>, earlier: Option<Self>) -> Option<Self> {
        let (mut later, earlier) = later.zip(earlier)?;
        if later.hash == earlier.hash {
            // No request shortens a credential, so the later expiry undoes no removal of access.
            later.expires = later.expires.zip(earlier.expires).map(|(a, b)| a.max(b));
        }
        Some(Self { issued: later.issued.into_iter().chain(earlier.issued).min(), ..later })
    }
}

impl Object for RuleKeys {
    const KIND: Kind = Kind::RULE;
    const NAME: &str = "rule";

    fn intersect(later: Option<Self>, earlier: Option<Self>) -> Option<Self> {
        if later == earlier {
            return later;
        }
        let closed = Self::deny_all_in_place_of(later.iter().chain(&earlier));
        // After a deletion, the rule for `NAME-*` applies, which can have any restriction.
        let rule = later.zip(earlier).and_then(|(later, earlier)| later.restrict_to(earlier));
        let mut rule = rule.unwrap_or(closed);
        rule.conflict = true;
        Some(rule)
    }
}
