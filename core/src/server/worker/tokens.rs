//! Token verification in a worker: sends tokens to the verifier and caches the results.

use super::Worker;
use crate::auth::{Grant, Revocation, Token};
use crate::host::Port;
use crate::id::ConnId;
use crate::reason::Reason;
use crate::server::access::Access;
use crate::server::message::ToVerifier;
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// A worker's token cache and pending verifications.
#[derive(Debug, Default)]
pub(super) struct Tokens {
    /// The cache of successfully verified tokens.
    valid: BTreeMap<(Port, Token), Access>,
    /// The tokens being verified, each with the connections that wait for the result.
    pending: BTreeMap<(Port, Token), Vec<ConnId>>,
}

impl Worker {
    /// Verifies a token for a connection. The result is delivered immediately from the cache, or
    /// when the verifier replies, which it always does.
    pub(super) fn verify(&mut self, conn: ConnId, port: Port, token: Token) {
        self.ask_verifier(conn, port, token, false);
    }

    /// Verifies a token, using the cache if possible. `again` means that the token was valid
    /// before, which exempts it from the limit on pending verifications.
    fn ask_verifier(&mut self, conn: ConnId, port: Port, token: Token, again: bool) {
        let now = self.clock.now();
        let presented = (port, token);
        if let Some(access) = self.tokens.valid.get(&presented) {
            if !access.is_over(now) {
                let access = access.clone();
                return self.deliver_access(conn, &presented, Ok(access));
            }
            self.tokens.valid.remove(&presented);
        }
        if let Some(waiting) = self.tokens.pending.get_mut(&presented) {
            return waiting.push(conn);
        }
        if self.tokens.pending.len() >= PENDING_MAX && !again {
            return self.deliver_access(conn, &presented, Err(Reason::Overloaded));
        }
        let (port, token) = presented.clone();
        self.tokens.pending.insert(presented, Vec::from([conn]));
        let message = ToVerifier::Verify { worker: self.id, port, token, again };
        self.actions.push_back(message.send());
    }

    /// Caches the verifier's result, and delivers it to the waiting connections.
    pub(super) fn verified(
        &mut self,
        presented: &(Port, Token),
        found: Result<Arc<Grant>, Reason>,
    ) {
        let Some(waiting) = self.tokens.pending.remove(presented) else { return };
        let now = self.clock.now();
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

    /// Clears the cache and verifies all tokens in use again, after keys, rules or revocations have
    /// changed.
    pub(super) fn verify_again(&mut self) {
        self.tokens.valid.clear();
        let ids: Vec<ConnId> = self.conns.ids().collect();
        for conn in ids {
            let used = self.conns.get_mut(conn).map(|entry| entry.connection_mut().tokens());
            for (port, token) in used.unwrap_or_default() {
                self.ask_verifier(conn, port, token, true);
            }
        }
    }

    /// Applies a revocation to every connection, which aborts the affected calls in flight.
    pub(super) fn revoked(&mut self, revocation: &Revocation) {
        let (now, ids) = (self.clock.now(), self.conns.ids().collect::<Vec<_>>());
        for conn in ids {
            if let Some(entry) = self.conns.get_mut(conn) {
                entry.with_wall_clock(now, self.wall).revoked(now, revocation);
                self.touch(conn);
            }
        }
    }

    fn deliver_access(
        &mut self,
        conn: ConnId,
        presented: &(Port, Token),
        access: Result<Access, Reason>,
    ) {
        let now = self.clock.now();
        if let Some(entry) = self.conns.get_mut(conn) {
            entry.with_wall_clock(now, self.wall).verified(now, presented, access);
            self.touch(conn);
        }
    }
}

/// The maximum number of tokens in a worker's cache. Each entry holds a token of up to 16 KiB and
/// its claims.
const VALID_MAX: usize = 4_096;
/// The maximum number of pending verifications for new requests.
const PENDING_MAX: usize = 1_024;
