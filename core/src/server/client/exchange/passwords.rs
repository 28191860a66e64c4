//! HTTP Basic authentication of client requests against password hashes.

use super::{Exchange, PendingRequest};
use crate::endpoints::passwords::PasswordCheck;
use crate::reason::Reason;
use crate::server::admit::Credentials;
use crate::server::client::Client;
use crate::server::connection::Action;
use alloc::boxed::Box;

impl Exchange {
    /// Suspends a request until `check` is decided. `refused` is the request together with the
    /// refusal that applies unless the password is correct.
    pub(super) fn await_password(
        &mut self,
        client: &mut Client,
        check: Box<PasswordCheck>,
        refused: PendingRequest,
    ) {
        // The token of an earlier request does not apply to this one.
        self.presented = None;
        self.serial += 1;
        self.charged = Some(Box::new(refused));
        client.actions.push_back(Action::CheckPassword(self.serial, check));
    }

    /// Handles the result of the password check with this serial number.
    pub(in crate::server::client) fn password_decided(
        &mut self,
        client: &mut Client,
        serial: u64,
        decision: Result<(), Reason>,
    ) {
        let Some(mut next) = self.charged.take_if(|_| serial == self.serial) else { return };
        if let PendingRequest::Call(_, credentials, ..) = &mut *next {
            match (decision, &mut *credentials) {
                (Ok(()), _) => *credentials = Ok(Credentials::NotRequired),
                (Err(reason), Err(refusal)) => refusal.set_reason(reason),
                (Err(reason), Ok(_)) => return self.refuse(client, reason),
            }
        }
        self.proceed(client, *next);
    }
}
