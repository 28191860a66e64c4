//! Client requests that wait for a password hash.

use super::Worker;
use crate::endpoints::passwords::{PasswordCheck, PasswordResult, Progress};
use crate::id::ConnId;
use crate::reason::Reason;
use crate::server::message::ToVerifier;
use crate::time::Instant;
use alloc::boxed::Box;

impl Worker {
    /// Decides the request with this serial number from the cache, or asks for a hash.
    pub(super) fn check_password(&mut self, conn: ConnId, serial: u64, check: Box<PasswordCheck>) {
        match self.passwords.check(self.clock.now(), check, (conn, serial)) {
            Progress::Decided(decision) => self.deliver_password((conn, serial), decision),
            Progress::Waiting(check) => {
                self.actions.extend(check.map(|check| ToVerifier::CheckPassword(check).send()));
            }
        }
    }

    /// Resumes the requests that waited for `result`.
    pub(super) fn password_checked(&mut self, result: PasswordResult) {
        for request in self.passwords.complete(result) {
            self.deliver_password(request, result.decision());
        }
    }

    /// Refuses the requests whose check has timed out.
    pub(super) fn tick_passwords(&mut self, now: Instant) {
        for request in self.passwords.expire(now) {
            self.deliver_password(request, Err(Reason::Overloaded));
        }
    }

    fn deliver_password(&mut self, (conn, serial): (ConnId, u64), decision: Result<(), Reason>) {
        let now = self.clock.now();
        if let Some(entry) = self.conns.get_mut(conn) {
            entry.with_wall_clock(now, self.wall).password_decided(now, serial, decision);
            self.touch(conn);
        }
    }
}
