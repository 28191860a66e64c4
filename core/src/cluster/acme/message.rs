//! The inputs and outputs of the ACME manager.

use super::http::{Request, Response};
use super::options::{CertificateSpec, ChallengeType};
use crate::basics::prelude::*;
use crate::basics::unix_time::UnixTime;
use serde::{Deserialize, Serialize};

/// An input of a [`Manager`](super::Manager).
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Input {
    /// The wall-clock time. The manager extrapolates between readings.
    UnixTime(UnixTime),
    /// All names that need a certificate.
    WantedCertificates(Vec<CertificateSpec>),
    /// The IDs of the live nodes. Nothing is ordered before the first list, so the host sends it
    /// only after it has loaded its stored records and caught up with the cluster.
    Members(Vec<String>),
    /// The node expects other nodes, but has found none. Precedes the first list of members.
    JoinFailed,
    /// The operator requests a new certificate for this name now.
    Renew(String),
    /// A stored or changed record of the ACME kind, including those that this manager wrote.
    Record {
        /// The record's key.
        key: Bytes,
        /// The value, or `None` if the record was deleted.
        value: Option<Bytes>,
    },
    /// The result of an [`Action::Request`].
    Response {
        /// The request's ID.
        id: u64,
        /// The response, or why none was received.
        result: Result<Response, String>,
    },
    /// The result of an [`Action::Flush`].
    Flushed {
        /// The ID of the flush.
        id: u64,
        /// Whether the writes are on disk.
        success: bool,
    },
    /// The result of an [`Action::RunDnsCommand`].
    CommandDone {
        /// The command's ID.
        id: u64,
        /// Why the command failed, if it did.
        result: Result<(), String>,
    },
}

/// An operation that a [`Manager`](super::Manager) requests.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Action {
    /// Sends an HTTPS request to the CA, without following redirects.
    Request {
        /// The ID for [`Input::Response`].
        id: u64,
        /// The request.
        request: Request,
    },
    /// Writes or deletes a record of the ACME kind.
    Write {
        /// The record's key.
        key: Bytes,
        /// The value, which can contain private keys, or `None` to delete the record.
        value: Option<Bytes>,
        /// When the record expires.
        expires: UnixTime,
    },
    /// Reports [`Input::Flushed`] with this ID once all earlier writes are on disk or have failed.
    Flush(u64),
    /// Runs the command that creates or removes a TXT record.
    RunDnsCommand {
        /// The ID for [`Input::CommandDone`].
        id: u64,
        /// Whether to create the record.
        present: bool,
        /// The record's name, such as `_acme-challenge.example.com`.
        name: String,
        /// The record's text.
        value: String,
    },
    /// Replaces the set of challenges that this node answers. It must be in effect before the host
    /// performs the next action.
    SetChallenges(Vec<Challenge>),
    /// [`Manager::certificates`](super::Manager::certificates) has changed.
    CertificatesChanged,
    /// Logs an event.
    Event(Event),
}

/// The answer to a challenge of the CA.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Challenge {
    /// An HTTP-01 challenge.
    Http {
        /// The name that the CA validates.
        host: String,
        /// The last segment of the path.
        token: String,
        /// The response body.
        response: String,
    },
    /// A DNS-01 challenge.
    Dns {
        /// The name of the TXT record.
        name: String,
        /// The record's text.
        value: String,
    },
}

/// An event for the log. Error texts come from the CA and must be escaped.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Event {
    /// This node has no records and could not join its cluster, so it waits before it orders.
    Postponed {
        /// When this node orders if it is still alone.
        until: UnixTime,
    },
    /// This node started or resumed an order.
    Ordering {
        /// The certificate's name.
        name: String,
    },
    /// This node obtained a certificate.
    Issued {
        /// The certificate's name.
        name: String,
        /// When the certificate expires.
        not_after: UnixTime,
    },
    /// An order failed. An existing certificate remains in use.
    OrderFailed {
        /// The certificate's name.
        name: String,
        /// The cause.
        error: String,
        /// When this node will try again.
        retry_at: UnixTime,
    },
    /// The CA has deactivated the account, and the cluster now uses another.
    AccountReplaced {
        /// The URL of the new account.
        url: String,
    },
    /// The command could not remove a TXT record.
    CleanupFailed {
        /// The certificate's name.
        name: String,
        /// The cause.
        error: String,
    },
    /// The CA's suggested renewal time is unavailable.
    RenewalInfoFailed {
        /// The certificate's name.
        name: String,
        /// The cause.
        error: String,
    },
}

/// The state of one name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Status {
    /// The name.
    pub name: String,
    /// The challenge type of the current or next order.
    pub method: ChallengeType,
    /// The validity period of the certificate in use.
    pub validity: Option<(UnixTime, UnixTime)>,
    /// When the next order is due, or `None` while an order is in progress.
    pub next_attempt: Option<UnixTime>,
    /// The node that is ordering a certificate for the name.
    pub ordering_node: Option<String>,
    /// The number of orders that have failed since the last success.
    pub failures: u32,
    /// Why the last of those orders failed.
    pub last_error: Option<String>,
    /// The state of the last renewal that the operator requested.
    pub renewal: Option<RenewalState>,
}

/// The progress of a renewal that the operator requested.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RenewalState {
    /// No node has started the order yet.
    Requested,
    /// The order is in progress.
    Ordering,
    /// The order failed, and is retried like any other.
    Failed,
    /// The certificate has been replaced.
    Issued,
}

/// The results of this node's orders.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Counters {
    /// The number of certificates obtained.
    pub issued: u64,
    /// The number of failed orders.
    pub failed: u64,
}
