//! Closes the connections of deleted credentials, and of suspended or deleted tenants
//! (`spec/credentials.md`).

use super::Worker;
use crate::access::auth::index::CLOCK_SKEW;
use crate::access::auth::{Revocation, Revoked, RevokedName};
use crate::basics::id::ConnId;
use crate::basics::reason::Reason;
use crate::basics::sorted_set::SortedSet;
use crate::cluster::history::Cause;
use crate::cluster::management::{Registry, grants, owner};
use crate::interface::host::Port;
use crate::routing::EndpointId;
use crate::server::connection::Connection as _;
use crate::server::message::ToNode;
use crate::server::tunnel::agent::AgentConnection;
use alloc::sync::Arc;
use alloc::vec::Vec;

impl Worker {
    /// Returns the managed objects, unless the node may lack some. An empty node learns only while
    /// it joins whether the cluster has any.
    pub(super) fn complete_registry(&self) -> Option<Arc<Registry>> {
        let registry = &self.snapshot.registry;
        let is_partial = registry.is_pending || !self.ready && registry.tenants.is_empty();
        (!is_partial).then(|| Arc::clone(registry))
    }

    /// Enforces the removals of access since the registry `before`.
    pub(super) fn withdraw_access(&mut self, before: &Registry) {
        let registry = Arc::clone(&self.snapshot.registry);
        let tenants = registry.tenants.changes_since(&before.tenants).into_iter();
        let tenants: Vec<_> =
            tenants.filter_map(|name| Some((name, removal(before, &registry, name)?))).collect();
        let credentials = registry.credentials.changes_since(&before.credentials).into_iter();
        let credentials = credentials.filter(|key| before.credentials.get(key).is_some());
        let credentials: Vec<_> = credentials.filter_map(|key| key.split_once('/')).collect();
        let names: SortedSet<_> =
            tenants.iter().map(|it| it.0).chain(credentials.iter().map(|it| it.0)).collect();
        if names.is_empty() {
            return;
        }
        self.tokens.evict_if(|grant| grants::owners(grant).any(|name| names.contains(name)));
        for (name, cause) in tenants {
            self.close_tenant(name, cause);
        }
        for (_, id) in credentials {
            self.close_credential(id);
        }
    }

    /// Indexes a tunnel that has started serving, and closes it if it has lost its access since its
    /// handshake.
    pub(super) fn track_tunnel(&mut self, conn: ConnId, endpoint: &EndpointId) {
        self.revocations.holders.add_tunnel(conn, endpoint);
        let registry = &self.snapshot.registry;
        let token = self.agent(conn).and_then(AgentConnection::credentials);
        let grant = token.map(|(.., access)| access.shared_grant());
        let grant =
            grant.map(|it| grants::restrict(registry, Port::Upstream, it, self.unix_time()));
        let (reason, cause) = match grant {
            Some(Err(reason)) => (reason, Cause::CredentialDeleted),
            Some(Ok(grant)) if !grant.covers(endpoint) => (Reason::Forbidden, Cause::TenantDeleted),
            _ if registry.suspends(endpoint) => (Reason::Closed, Cause::TenantSuspended),
            Some(Ok(_)) | None => return,
        };
        self.with_agent(conn, |agent, now| agent.withdraw(now, reason, cause));
    }

    fn close_tenant(&mut self, name: &str, cause: Cause) {
        for conn in self.revocations.holders.of_tenant(name) {
            match self.agent(conn).map(AgentConnection::token_endpoints) {
                Some(own) if own.iter().any(|it| owner(it.as_str()) == name) => {
                    // With `Forbidden`, the agent would blame its token, which may be valid.
                    self.with_agent(conn, |it, now| it.withdraw(now, Reason::Closed, cause));
                }
                None if cause == Cause::TenantDeleted => self.verify_connection_again(conn),
                Some(_) | None => {}
            }
        }
        if cause == Cause::TenantDeleted {
            self.revoke_postdated(name);
        }
    }

    /// Revokes the signed tokens that predate a tenant's deletion, but claim a later issue time.
    /// They would otherwise become valid again at that time.
    fn revoke_postdated(&mut self, name: &str) {
        let deleted = self.snapshot.registry.tenants.get(name).map_or(0, |tenant| tenant.deleted);
        let seconds = |time: u64| u32::try_from(time).unwrap_or(u32::MAX);
        for grant in self.revocations.postdated_at(deleted).filter(|it| !it.is_credential()) {
            if let Some(id) = &grant.id
                && grants::owners(grant).any(|it| it == name)
            {
                let id = grant
                    .subject
                    .as_ref()
                    .and_then(RevokedName::issuer)
                    .map_or_else(|| id.clone(), |issuer| id.with_issuer(&issuer));
                let lasts = seconds(grant.lasts.as_secs().saturating_add(2 * CLOCK_SKEW));
                let revocation = Revocation::lasting(Revoked::Token, id, seconds(deleted), lasts);
                self.actions.push_back(ToNode::Revoked(revocation).send());
            }
        }
    }

    fn close_credential(&mut self, id: &str) {
        let revocation = Revocation::lasting(Revoked::Token, grants::with_issuer(id), 0, 0);
        for conn in self.revocations.holders.find(&revocation) {
            match self.agent(conn) {
                Some(agent) if !agent.is_revoked_by(&revocation) => {}
                Some(_) => self.with_agent(conn, |agent, now| {
                    agent.withdraw(now, Reason::Unauthenticated, Cause::CredentialDeleted);
                }),
                None => self.with_connection(conn, |client, now| client.revoked(now, &revocation)),
            }
        }
    }
}

/// Returns why a tenant has lost access between two registries, if it has.
fn removal(before: &Registry, after: &Registry, name: &str) -> Option<Cause> {
    let (old, new) = (before.tenants.get(name), after.tenants.get(name)?);
    if (new.epoch, new.deleted) > old.map_or((0, 0), |old| (old.epoch, old.deleted)) {
        Some(Cause::TenantDeleted)
    } else {
        new.suspended.then_some(Cause::TenantSuspended)
    }
}
