//! A running node's mailboxes, with the released message type.

use crate::driver::mail::{Forward, Mailboxes};
use crate::run::server::Plan;
use pico_core::host::Address;
use pico_core::internal::server::ToControlPlane;
use pico_core::node::Message;
use pico_core::server::Letter;

impl Plan {
    /// Returns the node's mailboxes. To request a graceful shutdown, prefer [`Self::drain`].
    #[doc(alias = "mailbox")]
    pub fn post(&self) -> Mailboxes<Letter> {
        Mailboxes::forwarding(self.mailboxes())
    }
}

impl Forward<Letter> for Mailboxes<Message> {
    fn send(&self, to: Address, letter: Letter) {
        if let (Address::Worker(_), Letter::Endpoints(rules)) = (to, &letter) {
            // The control plane owns the rules, and would otherwise replace them with its own.
            self.send_to_control_plane(ToControlPlane::Rules(rules.rules()));
        } else if let Some(message) = letter.into_message(to) {
            Self::send(self, to, message);
        }
    }

    fn abort(&self) {
        Self::abort(self);
    }
}
