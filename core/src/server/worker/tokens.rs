//! Token verification in a worker: sends tokens to the verifier and caches the results.

use super::Worker;
use crate::auth::{Grant, Token};
use crate::host::Port;
use crate::id::ConnId;
use crate::quotas::Owner;
use crate::reason::Reason;
use crate::server::access::Access;
use crate::server::check::Decision;
use crate::server::message::ToVerifier;
use crate::server::shares::Shares;
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// A worker's token cache and pending verifications.
#[derive(Debug, Default)]
pub(super) struct Tokens {
    /// The cache of successfully verified tokens.
    valid: BTreeMap<(Port, Token), Access>,
    /// The tokens being verified.
    pending: BTreeMap<(Port, Token), Pending>,
    shares: Shares<Share, PENDING_EACH>,
}

/// The port, and the endpoint or address, whose share of the pending verifications a token uses.
type Share = (Port, Option<Owner>);

#[derive(Debug)]
struct Pending {
    /// The connections that wait for the result.
    waiting: Vec<ConnId>,
    /// The share that the verification uses, or `None` if the token was valid before.
    share: Option<Share>,
}

impl Tokens {
    /// Forgets all results, so that each token is verified again on its next use.
    pub(super) fn clear_cache(&mut self) {
        self.valid.clear();
    }

    /// Returns the claims of a token in the cache, which may have expired.
    pub(super) fn grant(&self, port: Port, token: &Token) -> Option<Arc<Grant>> {
        self.valid.get(&(port, token.clone())).map(Access::shared_grant)
    }
}

impl Worker {
    /// Verifies a token for a connection. The result is delivered immediately from the cache, or
    /// when the verifier replies, which it always does.
    ///
    /// The verification counts against the share of `owner`. Endpoints without an upstream have one
    /// share together, because a client can make up any number of names.
    pub(super) fn verify(&mut self, conn: ConnId, port: Port, token: Token, owner: Option<Owner>) {
        let unknown = matches!(&owner, Some(Owner::Endpoint(id)) if self.routes.get(id).is_empty());
        self.ask_verifier(conn, (port, token), Some((port, owner.filter(|_| !unknown))));
    }

    /// Verifies the tokens that a connection uses again. They were valid before, which exempts them
    /// from the limit on pending verifications.
    fn reverify(&mut self, conn: ConnId) {
        let used = self.conns.get_mut(conn).map(|entry| entry.connection_mut().tokens());
        for presented in used.unwrap_or_default() {
            self.ask_verifier(conn, presented, None);
        }
    }

    /// Verifies a token, using the cache if possible. `share` is `None` for a token that was valid
    /// before.
    fn ask_verifier(&mut self, conn: ConnId, presented: (Port, Token), share: Option<Share>) {
        let now = self.clock.now();
        if let Some(access) = self.tokens.valid.get(&presented) {
            if !access.is_over(now) {
                let access = access.clone();
                return self.deliver_access(conn, &presented, Ok(access));
            }
            self.tokens.valid.remove(&presented);
        }
        if let Some(pending) = self.tokens.pending.get_mut(&presented) {
            return pending.waiting.push(conn);
        }
        if share.as_ref().is_some_and(|share| !self.tokens.shares.acquire(share)) {
            return self.deliver_access(conn, &presented, Err(Reason::Overloaded));
        }
        let ((port, token), again) = (presented.clone(), share.is_none());
        self.tokens.pending.insert(presented, Pending { waiting: Vec::from([conn]), share });
        let message = ToVerifier::Verify { worker: self.id, port, token, again };
        self.actions.push_back(message.send());
    }

    /// Caches the verifier's result, and delivers it to the waiting connections.
    pub(super) fn verified(
        &mut self,
        presented: &(Port, Token),
        found: Result<Arc<Grant>, Reason>,
    ) {
        if presented.0 == Port::Upstream {
            self.history.verified(&presented.1);
        }
        let Some(Pending { waiting, share }) = self.tokens.pending.remove(presented) else {
            return;
        };
        if let Some(share) = share {
            self.tokens.shares.release(&share);
        }
        let now = self.clock.now();
        if let Ok(grant) = &found {
            self.note_issue_time(grant);
        }
        let access = found.map(|grant| Access::new(now, grant));
        if let Ok(access) = &access {
            if self.tokens.valid.len() >= VALID_MAX {
                self.tokens.valid.retain(|_, access| !access.is_over(now));
            }
            // If the cache is still full, evict an arbitrary token. It is verified again on its
            // next use.
            if self.tokens.valid.len() >= VALID_MAX {
                self.tokens.valid.pop_first();
            }
            self.tokens.valid.insert(presented.clone(), access.clone());
        }
        for conn in waiting {
            self.deliver_access(conn, presented, access.clone());
        }
    }

    /// Clears the cache and verifies all tokens in use again, after keys or rules have changed.
    pub(super) fn verify_again(&mut self) {
        self.tokens.valid.clear();
        let ids: Vec<ConnId> = self.conns.ids().collect();
        for conn in ids {
            self.reverify(conn);
        }
    }

    fn deliver_access(
        &mut self,
        conn: ConnId,
        presented: &(Port, Token),
        access: Result<Access, Reason>,
    ) {
        let access = access.map(|access| self.without_revoked_endpoints(conn, access));
        if self.conns.get(conn).is_some() {
            self.decide(conn, &Decision::Token(presented.clone(), access.clone()));
            self.index_holder(conn, access.as_ref().ok());
        }
    }
}

/// The maximum number of tokens in a worker's cache. Each entry holds a token of up to 16 KiB and
/// its claims.
const VALID_MAX: usize = 4_096;
/// The maximum number of pending verifications for one endpoint or address.
const PENDING_EACH: usize = 1_024;
