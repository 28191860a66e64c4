//! Connects the control plane to the ACME client, which the driver runs on a thread of its own.

use super::Node;
use super::cluster::Cluster;
use crate::host::{Action, Address};
use crate::records::{Kind, WriteError};
use crate::routing::PeerHealth;
use crate::server::certificates::{AcmeReport, Inventory, Row};
use crate::server::message::Message;
use crate::wall::Wall;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;

/// A message from the control plane to the ACME client.
#[derive(Clone)]
pub enum ToAcme {
    /// The key and the current value of a record that has changed.
    Record(Bytes, Option<Bytes>),
    /// The IDs of the live nodes. The first such message follows the records of the initial sync,
    /// and the node becomes ready only after the response, [`CertificateUpdate::Installed`].
    Members(Vec<String>),
    /// The initial sync has found none of the other nodes that the seeds name.
    JoinFailed,
    /// A [`CertificateUpdate::Write`] has failed.
    WriteFailed(WriteError),
}

/// A message to the control plane about certificates.
#[derive(Clone)]
pub enum CertificateUpdate {
    /// Write the ACME record with this key, value and expiry time, or delete it.
    Write(Bytes, Option<Bytes>, Wall),
    /// The certificates in all earlier records are in use.
    Installed,
    /// The new state of the ACME client.
    Acme(Arc<AcmeReport>),
    /// The new list of certificates from files.
    Files(Arc<Vec<Row>>),
}

/// The control plane's knowledge of certificates.
#[derive(Default, Debug)]
pub(super) struct Certificates {
    pub(super) inventory: Inventory,
    client: Client,
    members: Vec<String>,
}

/// The state of the ACME client.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
enum Client {
    #[default]
    Disabled,
    /// The initial sync is in progress, so the records may be incomplete.
    Joining,
    /// The client is installing the certificates from the initial sync.
    Installing,
    Running,
}

impl Node {
    /// Makes the node send [`Message::Acme`]. Call this before the first input.
    #[must_use]
    pub fn with_acme(mut self) -> Self {
        self.certificates.client = Client::Joining;
        self
    }

    /// Returns the node's certificates.
    pub const fn certificates(&self) -> &Inventory {
        &self.certificates.inventory
    }

    pub(super) fn update_certificates(&mut self, update: CertificateUpdate) {
        match update {
            CertificateUpdate::Write(key, value, expires) => {
                let written = match value {
                    Some(value) => self.records.put(Kind::ACME, &key, &value, expires),
                    None => self.records.delete(Kind::ACME, &key),
                };
                if let Err(error) = written {
                    self.send_to_acme(ToAcme::WriteFailed(error));
                }
                self.pump_records();
            }
            CertificateUpdate::Installed => {
                self.certificates.client = Client::Running;
                self.ready();
            }
            CertificateUpdate::Acme(report) => self.certificates.inventory.acme = report,
            CertificateUpdate::Files(rows) => self.certificates.inventory.files = rows,
        }
    }

    /// Ends the ACME client's initial sync. Returns whether the node must wait for the client
    /// before it becomes ready, so that a load balancer sends it no handshake that would fail.
    pub(super) fn await_certificates(&mut self) -> bool {
        if self.certificates.client == Client::Joining {
            self.certificates.client = Client::Installing;
            if self.cluster.as_ref().is_some_and(Cluster::is_missing_peers) {
                self.send_to_acme(ToAcme::JoinFailed);
            }
            self.report_acme_members();
        }
        self.certificates.client == Client::Installing
    }

    pub(super) fn report_acme_record(&mut self, key: &[u8]) {
        let value = self.records.get(Kind::ACME, key).map(Bytes::copy_from_slice);
        self.send_to_acme(ToAcme::Record(Bytes::copy_from_slice(key), value));
    }

    /// Sends the live nodes to the ACME client if they have changed.
    pub(super) fn report_acme_members(&mut self) {
        if matches!(self.certificates.client, Client::Disabled | Client::Joining) {
            return;
        }
        let peers = self.cluster.iter().flat_map(|cluster| cluster.peers.values());
        let peers = peers.filter(|peer| peer.standing != PeerHealth::Leaving).map(|peer| &peer.id);
        let mut members: Vec<String> = peers.chain([&self.settings.node_id]).cloned().collect();
        members.sort_unstable();
        members.dedup();
        if members != self.certificates.members {
            self.certificates.members.clone_from(&members);
            self.send_to_acme(ToAcme::Members(members));
        }
    }

    /// The client has no address of its own: the driver intercepts the message.
    fn send_to_acme(&mut self, message: ToAcme) {
        if self.certificates.client != Client::Disabled {
            let letter = Message::Acme(message);
            self.actions.push_back(Action::Letter { to: Address::Verifier, letter });
        }
    }
}

/// Omits the values of records, which contain private keys.
impl core::fmt::Debug for ToAcme {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match self {
            Self::Record(key, _) => f.debug_tuple("Record").field(key).finish_non_exhaustive(),
            Self::Members(members) => f.debug_tuple("Members").field(members).finish(),
            Self::JoinFailed => f.write_str("JoinFailed"),
            Self::WriteFailed(error) => f.debug_tuple("WriteFailed").field(error).finish(),
        }
    }
}

/// Omits the values of records, which contain private keys.
impl core::fmt::Debug for CertificateUpdate {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match self {
            Self::Write(key, ..) => f.debug_tuple("Write").field(key).finish_non_exhaustive(),
            Self::Installed => f.write_str("Installed"),
            Self::Acme(report) => report.fmt(f),
            Self::Files(rows) => rows.fmt(f),
        }
    }
}
