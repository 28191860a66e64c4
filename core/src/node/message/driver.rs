//! The messages between a node and its driver.

use super::{Message, ToAcme, ToControlPlane, ToVerifier, ToWorker, TokenCheck};
use crate::access::auth::claims::TokenClaims;
use crate::access::endpoints::Rules;
use crate::access::endpoints::passwords::PasswordCheck;
use crate::access::login::Identity;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::cluster::gossip::Keyring;
use crate::cluster::history::Delivery;
use crate::cluster::records::RecordBatch;
use crate::interface::host::Action;
use crate::interface::host::recipient::Recipient;
use crate::node::api::domains::{DomainLookup, DomainRecords};
use crate::node::model::login;
use crate::node::model::snapshot::Snapshot;

/// Work that a node needs from its driver, because the work is slow or needs I/O.
///
/// The driver can respond immediately, or later from another thread. Ignore the variants that this
/// page does not list: they occur in normal operation, but no documented setting depends on them.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum DriverRequest {
    /// Write records to durable storage, and respond with [`Message::stored`]. A node requests this
    /// only if [`NodeConfig::storage`](crate::node::NodeConfig::storage) is set.
    ///
    /// Write the batches in order. The last one can arrive just before the control plane finishes,
    /// so complete it before the process exits.
    Store(RecordBatch),
    /// Decide whether a token is genuine, and respond with [`Message::token_checked`]. Always
    /// respond, because requests wait for the result.
    CheckToken(Box<TokenCheck>),
    /// Compare a password with its hash, and respond with [`Message::password_checked`]. Without a
    /// response, the client's request times out and is refused.
    CheckPassword(Box<PasswordCheck>),
    /// Query the DNS records of a custom domain, and respond with [`Message::domain_looked_up`].
    /// Without a response, the domain stays unverified.
    LookUpDomain(Box<DomainLookup>),
    /// A message to the ACME client.
    #[doc(hidden)]
    Acme(ToAcme),
    /// Redeem a code at the login provider, and respond with [`ToWorker::CodeRedeemed`].
    #[doc(hidden)]
    RedeemCode(Box<login::CodeExchange>),
    /// Log an event of a login.
    #[doc(hidden)]
    LogLogin(Box<login::LoginEvent>),
    /// Send this request to the webhook's receiver, and report the result to the history.
    #[doc(hidden)]
    Webhook(Box<Delivery>),
    /// Select TLS passthrough for new connections by the rules of this snapshot.
    #[doc(hidden)]
    PassthroughRules(Arc<Snapshot>),
}

impl DriverRequest {
    /// Returns the action that sends this message.
    pub(crate) fn send(self) -> Action<Message> {
        let recipient = match self {
            Self::Store(_) => Recipient::Storage,
            Self::CheckToken(_) => Recipient::Tokens,
            Self::CheckPassword(_) => Recipient::Passwords,
            Self::LookUpDomain(_) => Recipient::Resolver,
            Self::Acme(_) => Recipient::Acme,
            Self::RedeemCode(_) | Self::LogLogin(_) => Recipient::Login,
            Self::Webhook(_) => Recipient::Webhook,
            Self::PassthroughRules(_) => Recipient::Preface,
        };
        Action::Letter { to: recipient.address(), letter: Message::Driver(self) }
    }
}

/// # Messages to the control plane
impl Message {
    /// Starts a graceful shutdown of the whole node. The control plane and each worker end it with
    /// [`Action::Done`].
    pub const fn drain() -> Self {
        Self::ControlPlane(ToControlPlane::Drain)
    }

    /// Replaces the rules with which the node has started. Those of the management API remain.
    pub fn set_rules(rules: Rules) -> Self {
        Self::ControlPlane(ToControlPlane::Rules(Arc::new(rules)))
    }

    /// Replaces the keys of gossip datagrams. A node that has started without keys ignores this.
    pub const fn set_cluster_keys(keys: Keyring) -> Self {
        Self::ControlPlane(ToControlPlane::ClusterKeys(keys))
    }

    /// Reports whether the records of a [`DriverRequest::Store`] are durable. After a failure, the node
    /// retries with a batch that replaces all stored records.
    pub const fn stored(success: bool) -> Self {
        Self::ControlPlane(ToControlPlane::Stored(success))
    }

    /// Reports the result of a [`DriverRequest::LookUpDomain`].
    pub fn domain_looked_up(lookup: &DomainLookup, records: DomainRecords) -> Self {
        Self::ControlPlane(ToControlPlane::DomainLookedUp(lookup.id, Box::new(records)))
    }
}

/// # Messages to the verifier
impl Message {
    /// Reports the result of a [`DriverRequest::CheckToken`]: the token's claims, or `None` if the token
    /// is not genuine or is meant for another port.
    pub fn token_checked(check: Box<TokenCheck>, claims: Option<TokenClaims>) -> Self {
        let result = claims.map(Box::new).ok_or(Reason::Unauthenticated);
        Self::Verifier(ToVerifier::TokenChecked(check, result))
    }

    /// Reports that the driver cannot answer a [`DriverRequest::CheckToken`] at the moment. The
    /// token's holder gets a temporary error, so agents retry.
    pub const fn token_check_failed(check: Box<TokenCheck>) -> Self {
        Self::Verifier(ToVerifier::TokenChecked(check, Err(Reason::VerifierUnavailable)))
    }
}

/// # Messages to every worker
impl Message {
    /// Reports the result of a [`DriverRequest::CheckPassword`]. Deliver a clone to each worker.
    pub const fn password_checked(check: &PasswordCheck, matches: bool) -> Self {
        Self::Worker(ToWorker::PasswordChecked(check.result(matches)))
    }
}

impl login::CodeExchange {
    /// Returns the action that delivers the result.
    pub fn reply(&self, result: Result<Identity, login::Failure>) -> Action<Message> {
        ToWorker::CodeRedeemed(self.id, Box::new(result)).send(self.worker)
    }
}
