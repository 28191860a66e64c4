//! Enforces revocations in a worker (`spec/tokens.md`).
//!
//! The verifier rejects revoked tokens and subjects. The worker closes the connections that already
//! use them. The worker also checks revoked endpoints, because the verifier does not know for which
//! endpoint a token is presented.

use super::{Authorizer, Context};
use crate::access::auth::index::{Change, Update};
use crate::access::auth::{Revocation, Revoked, TokenName};
use crate::node::connections::connection::Connection;
use crate::node::connections::tunnel::agent::AgentConnection;
use crate::node::message::{EnforcedVersion, ToControlPlane};
use crate::node::model::access::Access;
use crate::node::worker::connections::Connections;

impl Authorizer {
    /// Withdraws from `access` those of the connection's endpoints that have been revoked.
    pub(super) fn without_revoked_endpoints(
        &self,
        now: u64,
        of: &dyn Connection,
        access: Access,
    ) -> Access {
        if self.revocations.endpoints_with_prefix("").next().is_none() {
            return access;
        }
        let mut endpoints = of.token_endpoints();
        endpoints.retain(|endpoint| {
            let name = TokenName::new(endpoint.as_str());
            self.revocations.revokes(Revoked::Endpoint, &name, access.grant().issued, now)
        });
        access.without_endpoints(endpoints)
    }

    /// Applies an update from the verifier, and acknowledges it to the control plane.
    pub(in crate::node::worker) fn update_revocations(
        &mut self,
        cx: &mut Context<'_>,
        update: &Update,
    ) {
        for change in &update.changes {
            match change {
                Change::Add(revocation) => self.enforce(cx, revocation),
                Change::Remove(_) => self.revocations.apply(change),
            }
        }
        cx.io.send_to_control_plane(ToControlPlane::Enforced(
            cx.io.id,
            EnforcedVersion::Revocations(update.serial),
        ));
    }

    /// Closes the tunnels and aborts the calls that a revocation applies to.
    fn enforce(&mut self, cx: &mut Context<'_>, new: &Revocation) {
        let extended = self.future_dated_tokens.extend_revocation(new);
        if new.of == Revoked::Endpoint
            || new.of == Revoked::Subject && cx.io.snapshot.login.is_some()
        {
            self.revocations.apply(&Change::Add(new.clone()));
        }
        if new.of != Revoked::Endpoint {
            self.tokens.clear_cache();
        }
        // An open session predates a new revocation, even if a wrong clock has dated it later.
        let is_new = u64::from(new.at) + 1 >= cx.unix_time();
        let any_time = Revocation { at: u32::MAX, ..new.clone() };
        for conn in self.token_holders.find_by_revocation(new) {
            let applied = if is_new && self.token_holders.session_conns.contains(&conn) {
                &any_time
            } else {
                &extended
            };
            cx.conns.with_connection(cx.io, conn, |connection, now| {
                connection.on_revocation(now, applied);
            });
        }
        if extended != *new {
            cx.io.send_to_control_plane(ToControlPlane::Revoked(extended));
        }
    }

    /// Iterates over the tunnels with a token that `revocation` would close.
    pub(in crate::node::worker) fn revoked_tunnels<'a>(
        &self,
        conns: &'a Connections,
        revocation: &Revocation,
    ) -> impl Iterator<Item = &'a AgentConnection> {
        let extended = self.future_dated_tokens.extend_revocation(&revocation.normalized());
        let agents = self
            .token_holders
            .find_by_revocation(&extended)
            .into_iter()
            .filter_map(|conn| conns.agent(conn));
        agents.filter(move |agent| agent.is_revoked_by(&extended))
    }
}
