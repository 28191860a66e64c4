//! Connects the control plane to the ACME client, which the driver runs on a thread of its own.

use super::ControlPlane;
use super::cluster::Cluster;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::cluster::records::{self, Kind};
use crate::interface::host::Action;
use crate::node::api::admin::{RequestId, Response};
use crate::node::api::cluster_query::QueryError;
use crate::node::message::{CertificateUpdate, ToAcme};
use crate::node::message::{DriverRequest, Message};
use crate::node::model::certificates::{AcmeReport, RenewalReceipt};
use crate::routing::PeerHealth;

/// The control plane's view of the ACME client.
#[derive(Default, Debug)]
pub(super) struct Acme {
    pub(super) report: Arc<AcmeReport>,
    client_state: ClientState,
    members: Vec<String>,
    /// The ID of the flush in progress, and the sequence number that it waits for.
    pending_flush: Option<(u64, u64)>,
    /// Whether the records have refused a write since the last flush.
    has_lost_write: bool,
}

/// The control plane's queue of actions.
type ActionQueue = VecDeque<Action<Message>>;

/// The state of the ACME client.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
enum ClientState {
    #[default]
    Disabled,
    /// The initial sync is in progress, so the records may be incomplete.
    Joining,
    /// The client is installing the certificates from the initial sync.
    Installing,
    Running,
}

impl Acme {
    pub(super) fn new(is_enabled: bool) -> Self {
        let client = if is_enabled { ClientState::Joining } else { ClientState::Disabled };
        Self { client_state: client, ..Self::default() }
    }

    /// Ends the ACME client's initial sync. Returns whether the node must wait for the client
    /// before it becomes ready, so that a load balancer sends it no handshake that would fail.
    pub(super) fn finish_join(
        &mut self,
        me: &str,
        cluster: Option<&Cluster>,
        out: &mut ActionQueue,
    ) -> bool {
        if self.client_state == ClientState::Joining {
            self.client_state = ClientState::Installing;
            if cluster.is_some_and(Cluster::is_missing_peers) {
                self.send(ToAcme::JoinFailed, out);
            }
            self.report_members(me, cluster, out);
        }
        self.client_state == ClientState::Installing
    }

    /// Sends the live nodes to the ACME client if they have changed.
    pub(super) fn report_members(
        &mut self,
        me: &str,
        cluster: Option<&Cluster>,
        out: &mut ActionQueue,
    ) {
        if matches!(self.client_state, ClientState::Disabled | ClientState::Joining) {
            return;
        }
        let peers = cluster.iter().flat_map(|cluster| cluster.peers.values());
        let peers = peers.filter(|peer| peer.standing != PeerHealth::Leaving).map(|peer| &peer.id);
        let mut members: Vec<String> = peers.cloned().chain([me.into()]).collect();
        members.sort_unstable();
        members.dedup();
        if members != self.members {
            self.members.clone_from(&members);
            self.send(ToAcme::Members(members), out);
        }
    }

    /// Reports the result of the flush in progress, if storage has finished its write.
    pub(super) fn confirm_flush(&mut self, records: &records::Machine, out: &mut ActionQueue) {
        if let Some((id, sequence)) = self.pending_flush
            && let Some(is_stored) = records.is_stored(sequence)
        {
            self.send(ToAcme::Flushed(id, is_stored && !self.has_lost_write), out);
            (self.pending_flush, self.has_lost_write) = (None, false);
        }
    }

    pub(super) fn send(&self, message: ToAcme, out: &mut ActionQueue) {
        if self.client_state != ClientState::Disabled {
            out.push_back(DriverRequest::Acme(message).send());
        }
    }
}

impl ControlPlane {
    pub(super) fn update_certificates(&mut self, update: CertificateUpdate) {
        match update {
            CertificateUpdate::Write(key, value, expires) => {
                let written = match value {
                    Some(value) => self.records.put(Kind::ACME, &key, &value, expires),
                    None => self.records.delete(Kind::ACME, &key),
                };
                if let Err(error) = written {
                    self.acme.has_lost_write = true;
                    self.acme.send(ToAcme::WriteFailed(error), &mut self.actions);
                }
                self.pump_records();
            }
            CertificateUpdate::Flush(id) => {
                self.acme.pending_flush = Some((id, self.records.summary().sequence));
                self.records.retry_storage();
                self.pump_records();
            }
            CertificateUpdate::RenewalRequested(id, name) => {
                let receipt = RenewalReceipt { name, node: self.config.node_id.clone() };
                let json = serde_json::to_string_pretty(&receipt).unwrap_or_default() + "\n";
                self.respond(id, Response::Json(200, json.into()));
            }
            CertificateUpdate::Installed => {
                self.acme.client_state = ClientState::Running;
                self.mark_ready();
            }
            CertificateUpdate::Acme(report) => {
                self.acme.report = report;
                self.update_domain_certificates();
            }
            CertificateUpdate::Challenges(challenges) => {
                self.publish_snapshot(|snapshot| snapshot.challenges = Some(challenges));
            }
            CertificateUpdate::Files(rows) => {
                self.publish_snapshot(|it| it.certificate_files = rows);
            }
        }
    }

    /// Passes an operator's request for a new certificate to the ACME client.
    pub(super) fn renew_certificate(&mut self, id: RequestId, name: &str) {
        let is_managed = |name: &str| self.acme.report.rows.iter().any(|row| row.name == name);
        let refusal = match self.acme.client_state {
            ClientState::Running if is_managed(name) => {
                return self.acme.send(ToAcme::Renew(id, name.into()), &mut self.actions);
            }
            ClientState::Running => {
                let wildcard = name.split_once('.').map(|(_, domain)| format!("*.{domain}"));
                let hint = wildcard.filter(|wildcard| is_managed(wildcard)).map_or_else(
                    || "see pico status certificates".into(),
                    |wildcard| format!("renew '{wildcard}', which covers it"),
                );
                let why = format!("no automatic certificate has the name {name}; {hint}");
                QueryError::new(Reason::NotFound, why)
            }
            ClientState::Disabled => {
                let why = "this node has no automatic certificates; set acme.domains";
                QueryError::new(Reason::NotFound, why)
            }
            ClientState::Joining | ClientState::Installing => {
                let why = "this node is still joining the cluster; retry when it is ready";
                QueryError::new(Reason::Overloaded, why)
            }
        };
        self.respond(id, refusal.response().into());
    }

    pub(super) fn report_acme_record(&mut self, key: &[u8]) {
        let value = self.records.get(Kind::ACME, key).map(Bytes::copy_from_slice);
        self.acme.send(ToAcme::Record(Bytes::copy_from_slice(key), value), &mut self.actions);
    }
}
