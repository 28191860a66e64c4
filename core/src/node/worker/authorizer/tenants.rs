//! Reports which credentials are in use, and closes the connections of deleted credentials and of
//! suspended or deleted tenants (`spec/management.md`).

use super::{Authorizer, Context};
use crate::access::auth::index::CLOCK_SKEW;
use crate::access::auth::principal::Principal;
use crate::access::auth::{Revocation, Revoked, TokenName};
use crate::basics::id::ConnId;
use crate::basics::prelude::*;
use crate::cluster::management::{Registry, grants, owning_tenant};
use crate::interface::host::Port;
use crate::node::connections::connection::Connection as _;
use crate::node::connections::tunnel::agent::AgentConnection;
use crate::node::message::ToControlPlane;
use crate::node::model::access::AccessWithdrawal;
use crate::routing::EndpointId;

impl Authorizer {
    /// Records that a connection has presented a valid token, at no cost per request.
    pub(super) fn record_token_use(
        &mut self,
        cx: &mut Context<'_>,
        conn: ConnId,
        holder: &Principal,
    ) {
        let Some(id) = holder.tenant().and(holder.grant.id.as_ref()) else { return };
        self.token_holders.credential_conns.insert(conn);
        if self.reported_credentials.insert(id.clone()) {
            cx.io.actions.extend(
                holder.credential_key().map(|key| ToControlPlane::CredentialUsed(key).send()),
            );
        }
    }

    /// Reports the credentials of the open tunnels. Clients are reported at their next request, or
    /// now if they have one in flight.
    pub(in crate::node::worker) fn survey_credentials(&mut self, cx: &mut Context<'_>) {
        let mut keys = BTreeSet::new();
        self.reported_credentials.clear();
        for conn in core::mem::take(&mut self.token_holders.credential_conns) {
            if let Some(agent) = cx.conns.agent(conn) {
                keys.extend(
                    agent
                        .credentials()
                        .and_then(|credentials| credentials.2.principal().credential_key()),
                );
                self.token_holders.credential_conns.insert(conn);
            } else {
                self.reverify_connection(cx, conn);
            }
        }
        cx.io.send_to_control_plane(ToControlPlane::CredentialsInUse(keys));
    }

    /// Enforces the removals of access since the registry `before`.
    pub(in crate::node::worker) fn withdraw_access(
        &mut self,
        cx: &mut Context<'_>,
        before: &Registry,
    ) {
        let registry = Arc::clone(&cx.io.snapshot.registry);
        let tenants = registry.tenants.changes_since(&before.tenants);
        if self.has_plain_names && !tenants.is_empty() {
            // A new tenant takes its names away from the credentials with plain names.
            close_lost_plain_names(cx, &registry);
            self.reverify_all_tokens(cx);
        }
        let tenants: Vec<_> = tenants
            .into_iter()
            .filter_map(|name| Some((name, access_loss_reason(before, &registry, name)?)))
            .collect();
        let credentials = registry.credentials.changes_since(&before.credentials).into_iter();
        let credentials = credentials.filter(|key| before.credentials.get(key).is_some());
        let credentials: Vec<_> = credentials
            .filter_map(|key| {
                let (name, id) = key.split_once('/')?;
                Some((name, id, keeps_access(before, &registry, key)))
            })
            .collect();
        let names: BTreeSet<_> = tenants
            .iter()
            .map(|tenant| tenant.0)
            .chain(credentials.iter().map(|credential| credential.0))
            .collect();
        if names.is_empty() {
            return;
        }
        // A read-only credential has no endpoints.
        self.tokens.evict_if(|grant| {
            grants::pattern_owners(grant)
                .chain([grant.name.as_str()])
                .any(|name| names.contains(name))
        });
        for (name, withdrawal) in tenants {
            self.close_tenant(cx, name, withdrawal);
        }
        for (_, id, is_kept) in credentials {
            let revocation =
                Revocation::with_duration(Revoked::Token, grants::revocation_name(id), 0, 0);
            for conn in self.token_holders.find_by_revocation(&revocation) {
                if is_kept {
                    self.reverify_connection(cx, conn);
                } else {
                    end_credential_use(cx, conn, &revocation);
                }
            }
        }
    }

    /// Indexes a tunnel that has started serving, and closes it if it has lost its access since its
    /// handshake.
    pub(in crate::node::worker) fn track_tunnel(
        &mut self,
        cx: &mut Context<'_>,
        conn: ConnId,
        endpoint: &EndpointId,
    ) {
        self.token_holders.add_tunnel(conn, endpoint);
        let registry = &cx.io.snapshot.registry;
        let token = cx.conns.agent(conn).and_then(AgentConnection::credentials);
        let holder = token.map(|(.., access)| Arc::clone(access.principal()));
        let holder = holder.map(|holder| {
            grants::restrict_principal(registry, Port::Upstream, holder, cx.unix_time())
        });
        let withdrawal = match holder {
            Some(Err(_)) => Some(AccessWithdrawal::CredentialDeleted),
            Some(Ok(holder)) if !holder.grant.covers(endpoint) => {
                Some(AccessWithdrawal::TokenOutdated)
            }
            Some(Ok(holder)) => plain_name_loss(registry, &holder, endpoint),
            None => None,
        };
        let suspension =
            registry.is_endpoint_suspended(endpoint).then_some(AccessWithdrawal::TenantSuspended);
        if let Some(withdrawal) = withdrawal.or(suspension) {
            cx.conns.with_agent(cx.io, conn, |agent, now| agent.withdraw_access(now, withdrawal));
        }
    }

    fn close_tenant(&mut self, cx: &mut Context<'_>, name: &str, withdrawal: AccessWithdrawal) {
        for conn in self.token_holders.find_by_tenant(name) {
            match cx.conns.agent(conn).map(AgentConnection::token_endpoints) {
                Some(own) if own.iter().any(|id| owning_tenant(id.as_str()) == name) => {
                    cx.conns.with_agent(cx.io, conn, |agent, now| {
                        agent.withdraw_access(now, withdrawal);
                    });
                }
                None if withdrawal == AccessWithdrawal::TenantDeleted => {
                    self.reverify_connection(cx, conn);
                }
                Some(_) | None => {}
            }
        }
        if withdrawal == AccessWithdrawal::TenantDeleted {
            self.end_subject_use(cx, name);
            self.revoke_future_dated(cx, name);
        }
    }

    /// Ends the use of the tokens whose subject is a deleted tenant, whatever they cover.
    fn end_subject_use(&self, cx: &mut Context<'_>, name: &str) {
        let deleted =
            cx.io.snapshot.registry.tenants.get(name).map_or(0, |tenant| tenant.deleted_at);
        let subject = TokenName::new(name).with_issuer(&TokenName::no_issuer());
        let at = u32::try_from(deleted).unwrap_or(u32::MAX);
        let revocation = Revocation::with_duration(Revoked::Subject, subject, at, 0);
        for conn in self.token_holders.find_by_revocation(&revocation) {
            end_credential_use(cx, conn, &revocation);
        }
    }

    /// Revokes the signed tokens that predate a tenant's deletion, but claim a later issue time.
    /// They would otherwise become valid again at that time.
    fn revoke_future_dated(&self, cx: &mut Context<'_>, name: &str) {
        let deleted =
            cx.io.snapshot.registry.tenants.get(name).map_or(0, |tenant| tenant.deleted_at);
        let seconds = |time: u64| u32::try_from(time).unwrap_or(u32::MAX);
        let signed = self
            .future_dated_tokens
            .future_dated_at(deleted)
            .filter(|holder| holder.tenant().is_none());
        for Principal { grant, .. } in signed {
            let mut names = grants::pattern_owners(grant).chain(grants::own_subject(grant));
            if let Some(id) = &grant.id
                && names.any(|owner| owner == name)
            {
                let id = grant
                    .subject
                    .as_ref()
                    .and_then(TokenName::issuer)
                    .map_or_else(|| id.clone(), |issuer| id.with_issuer(&issuer));
                let lasts = seconds(grant.lasts.as_secs().saturating_add(2 * CLOCK_SKEW));
                let revocation =
                    Revocation::with_duration(Revoked::Token, id, seconds(deleted), lasts);
                cx.io.actions.push_back(ToControlPlane::Revoked(revocation).send());
            }
        }
    }
}

/// Closes the tunnels whose plain names a new tenant has taken, or whose own tenant is suspended.
/// The change is confirmed before their tokens have been verified again.
fn close_lost_plain_names(cx: &mut Context<'_>, registry: &Registry) {
    for conn in cx.conns.all_ids() {
        let credentials = cx.conns.agent(conn).and_then(AgentConnection::credentials);
        let Some((endpoint, _, access)) = credentials else { continue };
        if let Some(withdrawal) = plain_name_loss(registry, access.principal(), endpoint) {
            cx.conns.with_agent(cx.io, conn, |agent, now| agent.withdraw_access(now, withdrawal));
        }
    }
}

/// Returns why a credential with plain names may no longer serve `endpoint`, if it may not.
fn plain_name_loss(
    registry: &Registry,
    holder: &Principal,
    endpoint: &EndpointId,
) -> Option<AccessWithdrawal> {
    if registry.denies_plain_name_access(holder, endpoint) {
        Some(AccessWithdrawal::NameTaken)
    } else {
        registry.suspends_plain_names(holder).then_some(AccessWithdrawal::TenantSuspended)
    }
}

/// Ends a connection's use of a deleted credential, or of a deleted tenant's token.
fn end_credential_use(cx: &mut Context<'_>, conn: ConnId, revocation: &Revocation) {
    match cx.conns.agent(conn) {
        Some(agent) if !agent.is_revoked_by(revocation) => {}
        Some(_) => cx.conns.with_agent(cx.io, conn, |agent, now| {
            agent.withdraw_access(now, AccessWithdrawal::CredentialDeleted);
        }),
        None => {
            cx.conns
                .with_connection(cx.io, conn, |client, now| client.on_revocation(now, revocation));
        }
    }
}

/// Returns whether a credential has changed only its expiry between two registries.
fn keeps_access(before: &Registry, after: &Registry, key: &str) -> bool {
    let both = before.credentials.get(key).zip(after.credentials.get(key));
    both.is_some_and(|(old, new)| old.hash == new.hash && old.issued == new.issued)
}

/// Returns why a tenant has lost access between two registries, if it has.
fn access_loss_reason(before: &Registry, after: &Registry, name: &str) -> Option<AccessWithdrawal> {
    let old = before.tenants.get(name);
    let new = after.tenants.get(name)?;
    if (new.epoch, new.deleted_at) > old.map_or((0, 0), |old| (old.epoch, old.deleted_at)) {
        Some(AccessWithdrawal::TenantDeleted)
    } else {
        new.suspended.then_some(AccessWithdrawal::TenantSuspended)
    }
}
