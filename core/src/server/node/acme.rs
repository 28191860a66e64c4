//! Connects the control plane to the ACME client, which the driver runs on a thread of its own.

use super::Node;
use super::cluster::Cluster;
use crate::records::Kind;
use crate::routing::PeerHealth;
use crate::server::acme_client::{CertificateUpdate, ToAcme};
use crate::server::assembly::Assembly;
use crate::server::certificates::Inventory;
use crate::server::message::ToDriver;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;

/// The control plane's knowledge of certificates.
#[derive(Debug)]
pub(super) struct Certificates {
    pub(super) inventory: Inventory,
    client: Client,
    members: Vec<String>,
}

/// The state of the ACME client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Client {
    Disabled,
    /// The initial sync is in progress, so the records may be incomplete.
    Joining,
    /// The client is installing the certificates from the initial sync.
    Installing,
    Running,
}

impl Certificates {
    pub(super) fn new(assembly: &Assembly) -> Self {
        let files = Arc::clone(&assembly.certificate_files);
        let client = if assembly.acme { Client::Joining } else { Client::Disabled };
        Self { inventory: Inventory { files, acme: Arc::default() }, client, members: Vec::new() }
    }
}

impl Node {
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
            CertificateUpdate::Challenges(challenges) => {
                self.publish(|snapshot| snapshot.challenges = Some(challenges));
            }
            CertificateUpdate::Files(rows) => {
                self.certificates.inventory.files = Arc::clone(&rows);
                self.publish(|snapshot| snapshot.certificate_files = rows);
            }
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

    pub(super) fn send_to_acme(&mut self, message: ToAcme) {
        if self.certificates.client != Client::Disabled {
            self.actions.push_back(ToDriver::Acme(message).send());
        }
    }
}
