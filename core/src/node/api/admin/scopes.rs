//! Who may use which route (`spec/management.md`).

use super::{Caller, Operation};
use crate::access::auth::principal::Role;
use crate::cluster::api::Identity;
use crate::cluster::records::ActorRole;
use crate::routing::PLAIN_SUFFIX;

/// The methods and patterns of the routes that tenants may use. All others are denied.
///
/// A query in this list must apply `Context::tenant_filter`, and a handler
/// `Transaction::caller_tenant`.
const TENANT_ROUTES: &[(&str, &str)] = &[
    ("GET", "/whoami"),
    ("GET", "/status/endpoints"),
    ("GET", "/status/endpoints/*"),
    ("GET", "/status/tunnels"),
    ("GET", "/status/problems"),
    ("GET", "/status/access"),
    ("GET", "/status/agents"),
    ("GET", "/status/offline"),
    ("GET", "/status/history"),
    ("GET", "/status/history/*"),
    ("GET", "/status/traffic"),
    ("GET", "/status/traffic/endpoints"),
    ("GET", "/status/traffic/endpoints/*"),
    ("GET", "/status/clients"),
    ("GET", "/status/failures"),
    ("GET", "/status/requests/*"),
    ("GET", "/status/audit"),
    ("GET", "/tenants"),
    ("GET", "/tenants/{}"),
    ("GET POST", "/tenants/{}/credentials"),
    ("GET PATCH DELETE", "/tenants/{}/credentials/{}"),
    ("GET", "/rules"),
    ("GET PUT PATCH DELETE", "/rules/{}"),
    ("GET", "/domains"),
    ("GET PUT PATCH DELETE", "/domains/{}"),
    ("GET POST", "/ports"),
    ("GET PUT PATCH DELETE", "/ports/{}"),
    ("GET", "/usage"),
    ("GET", "/usage.csv"),
    ("GET", "/credentials"),
];

/// Returns whether tenants may use the route with this method and pattern.
pub(super) fn allows_tenants(method: &str, pattern: &str) -> bool {
    TENANT_ROUTES
        .iter()
        .any(|row| row.1 == pattern && row.0.split(' ').any(|allowed| allowed == method))
}

impl Caller {
    pub(in crate::node) fn is_read_only(&self) -> bool {
        !self.principal().is_some_and(|holder| matches!(holder.role, Role::Operator | Role::Tenant))
    }

    /// Restricts a tenant's query to the tenant's endpoints, or returns why it is forbidden.
    pub(in crate::node) fn restrict_operation(
        &self,
        operation: &mut Operation,
    ) -> Result<(), &'static str> {
        let (Some(name), Operation::Query(job, node)) = (self.tenant(), operation) else {
            return Ok(());
        };
        // Forwarded queries have no separate limit for tenants.
        if node.is_some() && !job.is_cluster_wide() {
            return Err("only the server's operator can query another node");
        }
        let has_plain_names = self.principal().is_some_and(|holder| holder.covers_plain_names);
        let suffix = if has_plain_names && job.tenant() != Some(name) { PLAIN_SUFFIX } else { "" };
        if job.restrict_to_tenant(&[name, suffix].concat()) {
            Ok(())
        } else {
            Err("a credential covers only its own tenant")
        }
    }

    /// Returns the role under which the caller's changes are recorded.
    pub(in crate::node) fn role(&self) -> ActorRole {
        if self.tenant().is_some() { ActorRole::Tenant } else { ActorRole::Operator }
    }

    /// Returns the response to `/whoami`.
    pub(in crate::node) fn identity(&self) -> Identity {
        let scope = match self.principal().map(|holder| holder.role) {
            Some(Role::Tenant) => "manage",
            Some(Role::Operator) => "full",
            Some(Role::Reader | Role::TenantReader | Role::User) | None => "read",
        };
        let subject = self
            .principal()
            .map(|holder| holder.grant.name.clone())
            .filter(|name| !name.is_empty());
        let tenant = self.tenant().map(Into::into);
        let plain_names = self.principal().is_some_and(|holder| holder.covers_plain_names);
        Identity { scope: scope.into(), tenant, subject, plain_names }
    }
}
