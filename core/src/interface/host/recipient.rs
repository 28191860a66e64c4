//! The recipients of messages that have no variant in [`Address`].

use super::Address;
use crate::basics::id::WorkerId;
use strum::VariantArray;

/// A part of the driver that receives messages from state machines.
#[derive(Clone, Copy, PartialEq, Eq, Debug, VariantArray)]
pub enum Recipient {
    /// The writer of the state directory.
    Storage,
    /// The ACME client.
    Acme,
    /// The threads that compute password hashes.
    Passwords,
    /// The sender of the webhook's requests.
    Webhook,
    /// The preface that selects TLS passthrough.
    Preface,
    /// An agent's inspector.
    Inspector,
    /// The threads that query the DNS records of custom domains.
    Resolver,
    /// The client of the login provider.
    Login,
    /// The code that decides whether a token is genuine.
    Tokens,
}

impl Recipient {
    /// Returns the recipient's own [`Address`]. The highest worker IDs are reserved for these.
    pub const fn address(self) -> Address {
        let index = match self {
            Self::Storage => 0,
            Self::Acme => 1,
            Self::Passwords => 2,
            Self::Webhook => 3,
            Self::Preface => 4,
            Self::Inspector => 5,
            Self::Resolver => 6,
            Self::Login => 7,
            Self::Tokens => 8,
        };
        Address::Worker(WorkerId(u16::MAX - index))
    }

    /// Returns the recipient at `address`, or `None` if that is the address of a state machine.
    pub fn from_address(address: Address) -> Option<Self> {
        let Address::Worker(WorkerId(id)) = address else { return None };
        Self::VARIANTS.get(usize::from(u16::MAX - id)).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_recipient_has_an_address_of_its_own() {
        for &recipient in Recipient::VARIANTS {
            assert_eq!(Recipient::from_address(recipient.address()), Some(recipient));
        }
        for machine in [Address::Node, Address::Verifier, Address::Worker(WorkerId(0))] {
            assert_eq!(Recipient::from_address(machine), None);
        }
    }
}
