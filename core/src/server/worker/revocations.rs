//! Enforces revocations in a worker (`spec/tokens.md`).
//!
//! The verifier rejects revoked tokens and subjects. The worker closes the connections that already
//! use them. The worker also checks revoked endpoints, because the verifier does not know for which
//! endpoint a token is presented.

use super::Worker;
use super::holders::Holders;
use crate::access::auth::index::{CLOCK_SKEW, Change, Index, Update};
use crate::access::auth::{Grant, Revocation, Revoked, RevokedName};
use crate::basics::id::ConnId;
use crate::basics::wall::Wall;
use crate::routing::{EndpointId, RouteKey};
use crate::server::access::Access;
use crate::server::connection::{Entry, Kind};
use crate::server::message::ToNode;
use crate::server::tunnel::agent::AgentConnection;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;

/// What a worker needs to enforce revocations.
#[derive(Debug, Default)]
pub(super) struct Revocations {
    endpoints: Index,
    pub(super) holders: Holders,
    /// Recent tokens whose issue time was in the future, by issuer, each with the time of its
    /// verification.
    postdated: BTreeMap<RevokedName, VecDeque<(u64, Arc<Grant>)>>,
}

impl Revocations {
    /// Moves the time of a revocation forward so that it covers the tokens that were presented
    /// before it but claim a later issue time. They would otherwise become valid again at that time.
    fn extend_to_postdated(&self, revocation: &Revocation) -> Revocation {
        let unlimited = Revocation { at: u32::MAX, ..revocation.clone() };
        let applies = |grant: &Grant| match revocation.of {
            Revoked::Subject => unlimited.revokes_token(grant),
            Revoked::Endpoint => revocation.name.text().parse().is_ok_and(|id| grant.covers(&id)),
            Revoked::Token | Revoked::Tunnels => false,
        };
        let at = u64::from(revocation.at);
        let latest = self.postdated_at(at).filter(|it| applies(it)).map(|it| it.issued).max();
        Revocation { at: u32::try_from(latest.unwrap_or(at)).unwrap_or(u32::MAX), ..unlimited }
    }

    /// Iterates over the tokens that were presented up to `at`, but claim a later issue time.
    pub(super) fn postdated_at(&self, at: u64) -> impl Iterator<Item = &Grant> {
        let postdated = self.postdated.values().flatten();
        let missed = postdated.filter(move |(seen, grant)| *seen <= at && at < grant.issued);
        missed.map(|(_, grant)| &**grant)
    }

    /// Remembers a verified token if its issue time is slightly in the future.
    pub(super) fn note_issue_time(&mut self, now: u64, grant: &Arc<Grant>) {
        // Keep a token beyond its issue time, because a revocation can arrive with a delay.
        self.postdated.retain(|_, tokens| {
            while tokens.pop_front_if(|(seen, _)| *seen + 2 * CLOCK_SKEW < now).is_some() {}
            !tokens.is_empty()
        });
        if !(now + 1..=now + CLOCK_SKEW).contains(&grant.issued) {
            return;
        }
        // At the limit, the issuer with the most tokens loses its oldest one, so that one issuer
        // cannot displace the tokens of another.
        if self.postdated.values().map(VecDeque::len).sum::<usize>() >= POSTDATED_MAX {
            self.postdated.values_mut().max_by_key(|all| all.len()).and_then(VecDeque::pop_front);
        }
        self.postdated.entry(grant.issuer()).or_default().push_back((now, Arc::clone(grant)));
    }

    /// Withdraws from `access` those of the connection's endpoints that have been revoked.
    pub(super) fn restrict(&self, now: u64, entry: &Entry, access: Access) -> Access {
        if self.endpoints.all().is_empty() {
            return access;
        }
        let mut endpoints = entry.connection().token_endpoints();
        endpoints.retain(|endpoint| {
            let name = RevokedName::new(endpoint.as_str());
            self.endpoints.revokes(Revoked::Endpoint, &name, access.grant().issued, now)
        });
        access.without(endpoints)
    }

    /// Updates the index of token holders after a connection has received `access`, or has become
    /// an agent's connection.
    pub(super) fn index_holder(&mut self, conn: ConnId, kind: &Kind, access: Option<&Access>) {
        if let Kind::Agent(agent) = kind
            && let Some((endpoint, _, access)) = agent.credentials()
        {
            self.holders.set_tunnel(conn, endpoint, access.grant());
        } else if let (Kind::Http1(_) | Kind::Http2(_) | Kind::Tcp(_), Some(access)) =
            (kind, access)
        {
            self.holders.add_client(conn, access.grant());
        }
    }
}

impl Worker {
    pub(super) fn unix_time(&self) -> u64 {
        self.wall.map_or(0, Wall::as_unix)
    }

    /// Applies an update from the verifier, and acknowledges it to the control plane.
    pub(super) fn update_revocations(&mut self, update: &Update) {
        for change in &update.changes {
            match change {
                Change::Add(revocation) => self.enforce(revocation),
                Change::Remove(revocation) => {
                    self.revocations.endpoints.apply(change);
                    self.logins.remove_revocation(revocation);
                }
            }
        }
        self.send_to_node(ToNode::Enforced(self.id, update.serial));
    }

    /// Closes the tunnels and aborts the calls that a revocation applies to.
    pub(super) fn enforce(&mut self, revocation: &Revocation) {
        let extended = self.revocations.extend_to_postdated(revocation);
        if self.snapshot.login.is_some() {
            self.logins.add_revocation(revocation);
        }
        if revocation.of == Revoked::Endpoint {
            self.revocations.endpoints.apply(&Change::Add(revocation.clone()));
        } else {
            self.tokens.clear_cache();
        }
        for conn in self.revocations.holders.find(revocation) {
            self.with_connection(conn, |connection, now| connection.revoked(now, &extended));
        }
        if extended != *revocation {
            self.send_to_node(ToNode::Revoked(extended));
        }
    }

    /// Returns the number of serving tunnels that `revocation` closes.
    pub(super) fn count_revoked_tunnels(&self, revocation: &Revocation) -> usize {
        if revocation.of != Revoked::Tunnels {
            let extended = self.revocations.extend_to_postdated(revocation);
            return self.revoked_tunnels(&extended).filter(|agent| agent.is_serving()).count();
        }
        let Ok(endpoint) = revocation.name.text().parse::<EndpointId>() else { return 0 };
        let keys = RouteKey::all(&endpoint).into_iter();
        keys.map(|key| self.serving.range((key.clone(), 0)..=(key, u64::MAX)).count()).sum()
    }

    /// Returns the issuers of the tunnels that `revocation` would close.
    pub(in crate::server) fn affected_issuers(
        &self,
        revocation: &Revocation,
    ) -> BTreeSet<RevokedName> {
        let extended = self.revocations.extend_to_postdated(revocation);
        let tokens = self.revoked_tunnels(&extended).filter_map(AgentConnection::credentials);
        tokens.map(|(.., access)| access.grant().realm()).collect()
    }

    fn revoked_tunnels(&self, revocation: &Revocation) -> impl Iterator<Item = &AgentConnection> {
        let holders = self.revocations.holders.find(revocation).into_iter();
        holders.filter_map(|conn| self.agent(conn)).filter(|agent| agent.is_revoked_by(revocation))
    }
}

/// The maximum number of tokens with a future issue time that a worker remembers.
const POSTDATED_MAX: usize = 4_096;
