//! Passes the checks of suspended requests to the parts that decide them, and resumes the requests.

use super::Worker;
use super::tokens::{Lookup, Share};
use crate::access::auth::{Grant, Token};
use crate::access::endpoints::passwords::{PasswordResult, Progress};
use crate::access::quotas::{Owner, Quota};
use crate::basics::id::ConnId;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::cluster::management::grants;
use crate::interface::host::Port;
use crate::proxy::answer;
use crate::server::access::Access;
use crate::server::check::{Check, Decision};
use crate::server::message::{ToDriver, ToVerifier};
use alloc::sync::Arc;
use alloc::vec::Vec;

impl Worker {
    /// Starts a check for a connection, and delivers the decision if it is already known.
    pub(super) fn check(&mut self, conn: ConnId, check: Check) {
        match check {
            Check::RateLimit(serial, address) => {
                let ruling = self.spend(Quota::AddressRequests, || Owner::at(address));
                self.decide(conn, &Decision::Quota(serial, ruling));
            }
            Check::Online(serial, endpoint) => {
                let status = if self.routes.get(&endpoint).is_empty() { 404 } else { 200 };
                self.deliver_reply((conn, Some(serial)), answer::plain(status, ""));
            }
            Check::TunnelQuota(endpoint, claims) => self.claim(conn, &endpoint, claims),
            Check::Token(port, token, owner) => {
                // Endpoints without an upstream have one share of the verifications together,
                // because a client can make up any number of names.
                let is_routed = |id| !self.routes.get(id).is_empty();
                let unknown = matches!(&owner, Some(Owner::Endpoint(id)) if !is_routed(id));
                self.verify(conn, (port, token), Some((port, owner.filter(|_| !unknown))));
            }
            Check::Api(serial, request) => self.start_admin_request((conn, Some(serial)), *request),
            Check::Page(serial, page) => {
                self.deliver_reply((conn, Some(serial)), self.renderer.page(page, None));
            }
            Check::Session(serial, it) => self.check_session(conn, serial, &it.0, &it.1),
            Check::Login(serial, step) => self.login_step((conn, serial), *step),
            Check::Password(serial, check) => {
                match self.passwords.check(self.clock.now(), check, (conn, serial)) {
                    Progress::Decided(result) => {
                        self.decide(conn, &Decision::Password(serial, result));
                    }
                    Progress::Waiting(check) => {
                        self.actions.extend(check.map(|it| ToDriver::CheckPassword(it).send()));
                    }
                }
            }
        }
    }

    /// Delivers a decision, unless the connection has closed.
    pub(super) fn decide(&mut self, conn: ConnId, decision: &Decision) {
        self.with_connection(conn, |connection, now| connection.decided(now, decision));
    }

    /// Resumes the connections that waited for the verifier's result.
    pub(super) fn verified(
        &mut self,
        presented: &(Port, Token),
        found: Result<Arc<Grant>, Reason>,
    ) {
        if presented.0 == Port::Upstream {
            self.history.verified(&presented.1);
        }
        let now = self.clock.now();
        // The objects may have changed during the verification.
        let (registry, unix) = (&self.snapshot.registry, self.unix_time());
        let found = found.and_then(|grant| grants::restrict(registry, presented.0, grant, unix));
        let subdomains = self.settings.public_url.is_some();
        let access = found.map(|grant| Access::new(now, grant).with_subdomains(subdomains));
        let Some(waiting) = self.tokens.complete(now, presented, access.as_ref().ok()) else {
            return;
        };
        if let Ok(access) = &access {
            self.revocations.note_issue_time(self.unix_time(), &access.shared_grant());
        }
        for conn in waiting {
            self.deliver_access(conn, presented.clone(), access.clone());
        }
    }

    /// Verifies all tokens in use again, after keys or rules have changed. They were valid before,
    /// which exempts them from the limit on pending verifications.
    pub(super) fn verify_again(&mut self) {
        self.tokens.clear_cache();
        for conn in self.conns.ids().collect::<Vec<_>>() {
            self.verify_connection_again(conn);
        }
    }

    /// Verifies the tokens that a connection uses now, and makes it forget its earlier results.
    pub(super) fn verify_connection_again(&mut self, conn: ConnId) {
        let used = self.conns.get_mut(conn).map(|entry| entry.connection_mut().tokens());
        for presented in used.unwrap_or_default() {
            self.verify(conn, presented, None);
        }
    }

    /// Resumes the requests that waited for `result`.
    pub(super) fn password_checked(&mut self, result: PasswordResult) {
        for (conn, serial) in self.passwords.complete(result) {
            self.decide(conn, &Decision::Password(serial, result.decision()));
        }
    }

    /// Refuses the requests whose password check has timed out.
    pub(super) fn tick_passwords(&mut self, now: Instant) {
        for (conn, serial) in self.passwords.expire(now) {
            self.decide(conn, &Decision::Password(serial, Err(Reason::Overloaded)));
        }
    }

    /// Decides on a token from the cache, or asks the verifier, which always replies.
    fn verify(&mut self, conn: ConnId, presented: (Port, Token), share: Option<Share>) {
        let again = share.is_none();
        match self.tokens.look_up(self.clock.now(), conn, &presented, share) {
            Lookup::Decided(access) => self.deliver_access(conn, presented, access),
            Lookup::Waiting => {}
            Lookup::Unknown => {
                let (worker, (port, token)) = (self.id, presented);
                let registry = self.complete_registry();
                let message = ToVerifier::Verify { worker, port, token, again, registry };
                self.actions.push_back(message.send());
            }
        }
    }

    fn deliver_access(&mut self, conn: ConnId, at: (Port, Token), access: Result<Access, Reason>) {
        let Some(entry) = self.conns.get(conn) else { return };
        let access = access.map(|it| self.revocations.restrict(self.unix_time(), entry, it));
        if let Ok(access) = &access {
            self.record_use(conn, access.grant());
        }
        self.decide(conn, &Decision::Token(at, access.clone()));
        if let Some(entry) = self.conns.get(conn) {
            self.revocations.index_holder(conn, &entry.kind, access.as_ref().ok());
        }
    }
}
