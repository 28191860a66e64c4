//! Passes the checks of suspended requests to the parts that decide them, and resumes the requests.

use super::Worker;
use crate::endpoints::passwords::{PasswordResult, Progress};
use crate::id::ConnId;
use crate::quotas::{Owner, Quota};
use crate::reason::Reason;
use crate::server::check::{Check, Decision};
use crate::server::message::ToDriver;
use crate::time::Instant;

impl Worker {
    /// Starts a check for a connection, and delivers the decision if it is already known.
    pub(super) fn check(&mut self, conn: ConnId, check: Check) {
        match check {
            Check::RateLimit(serial, address) => {
                let ruling = self.spend(Quota::AddressRequests, || Owner::at(address));
                self.decide(conn, &Decision::Quota(serial, ruling));
            }
            Check::TunnelQuota(endpoint, claims) => self.claim(conn, endpoint, claims),
            Check::Token(port, token, owner) => self.verify(conn, port, token, owner),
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
        let now = self.clock.now();
        if let Some(entry) = self.conns.get_mut(conn) {
            entry.with_wall_clock(now, self.wall).decided(now, decision);
            self.touch(conn);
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
}
