//! Connects the control plane to the ACME client, which the driver runs on a thread of its own.

use super::io::Io;
use super::membership::Membership;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::unix_time::UnixTime;
use crate::cluster::records::{self, Kind};
use crate::node::api::admin::{RequestId, Response};
use crate::node::api::query::QueryError;
use crate::node::message::{DriverRequest, ToAcme};
use crate::node::model::certificates::{AcmeReport, RenewalReceipt};
use crate::node::model::config::NodeConfig;
use crate::node::model::snapshot::Snapshot;
use crate::routing::{PeerHealth, Peers};

/// The control plane's view of the ACME client.
#[derive(Default, Debug)]
pub(super) struct Acme {
    node_name: String,
    report: Arc<AcmeReport>,
    client_state: ClientState,
    members: Vec<String>,
    /// The ID of the flush in progress, and the sequence number that it waits for.
    pending_flush: Option<(u64, u64)>,
    /// Whether the records have refused a write since the last flush.
    has_lost_write: bool,
}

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
    pub(super) fn new(config: &NodeConfig) -> Self {
        let client_state = if config.acme { ClientState::Joining } else { ClientState::Disabled };
        Self { node_name: config.node_id.clone(), client_state, ..Self::default() }
    }

    /// Ends the ACME client's initial sync. Returns whether the node must wait for the client
    /// before it becomes ready, so that a load balancer sends it no handshake that would fail.
    pub(super) fn finish_join(&mut self, io: &mut Io, membership: &Membership) -> bool {
        if self.client_state == ClientState::Joining {
            self.client_state = ClientState::Installing;
            if membership.is_missing_peers() {
                self.send(io, ToAcme::JoinFailed);
            }
            self.report_members(io, membership.peers());
        }
        self.client_state == ClientState::Installing
    }

    /// Records that the client has installed the certificates from the initial sync.
    pub(super) const fn on_installed(&mut self) {
        self.client_state = ClientState::Running;
    }

    pub(super) fn set_report(&mut self, report: Arc<AcmeReport>) {
        self.report = report;
    }

    /// Sends the live nodes to the ACME client if they have changed.
    pub(super) fn report_members(&mut self, io: &mut Io, peers: &Peers) {
        if matches!(self.client_state, ClientState::Disabled | ClientState::Joining) {
            return;
        }
        let staying = peers.values().filter(|peer| peer.health != PeerHealth::Leaving);
        let names = staying.map(|peer| &peer.id).chain([&self.node_name]);
        let mut members: Vec<String> = names.cloned().collect();
        members.sort_unstable();
        members.dedup();
        if members != self.members {
            self.members.clone_from(&members);
            self.send(io, ToAcme::Members(members));
        }
    }

    /// Writes or deletes one of the client's records.
    pub(super) fn write(
        &mut self,
        io: &mut Io,
        records: &mut records::Machine,
        key: &[u8],
        value: Option<&[u8]>,
        expires: UnixTime,
    ) {
        let written = match value {
            Some(value) => records.put(Kind::ACME, key, value, expires),
            None => records.delete(Kind::ACME, key),
        };
        if let Err(error) = written {
            self.has_lost_write = true;
            self.send(io, ToAcme::WriteFailed(error));
        }
    }

    /// Starts to wait until all writes so far are stored.
    pub(super) fn start_flush(&mut self, records: &mut records::Machine, id: u64) {
        self.pending_flush = Some((id, records.summary().sequence));
        records.retry_storage();
    }

    /// Reports the result of the flush in progress, if storage has finished its write.
    pub(super) fn confirm_flush(&mut self, io: &mut Io, records: &records::Machine) {
        if let Some((id, sequence)) = self.pending_flush
            && let Some(is_stored) = records.is_stored(sequence)
        {
            self.send(io, ToAcme::Flushed(id, is_stored && !self.has_lost_write));
            self.pending_flush = None;
            self.has_lost_write = false;
        }
    }

    /// Sends the current value of a record that has changed.
    pub(super) fn report_record(&self, io: &mut Io, records: &records::Machine, key: &[u8]) {
        let value = records.get(Kind::ACME, key).map(Bytes::copy_from_slice);
        self.send(io, ToAcme::Record(Bytes::copy_from_slice(key), value));
    }

    /// Sends a new snapshot, unless only objects have changed that need no other certificates. Each
    /// snapshot makes the client visit all certificates.
    pub(super) fn report_snapshot(&self, io: &mut Io, snapshot: &Arc<Snapshot>, before: &Snapshot) {
        if snapshot.registry.serial == before.registry.serial
            || snapshot.changes_certificate_names(before)
        {
            self.send(io, ToAcme::Snapshot(Arc::clone(snapshot)));
        }
    }

    /// Passes an operator's request for a new certificate to the ACME client.
    pub(super) fn renew(&self, io: &mut Io, id: RequestId, name: &str) {
        let is_managed = |name: &str| self.report.rows.iter().any(|row| row.name == name);
        let refusal = match self.client_state {
            ClientState::Running if is_managed(name) => {
                return self.send(io, ToAcme::Renew(id, name.into()));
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
        io.respond(id, refusal.response().into());
    }

    /// Responds to an operator's request for a new certificate, which the client has accepted.
    pub(super) fn confirm_renewal(&self, io: &mut Io, id: RequestId, name: String) {
        let receipt = RenewalReceipt { name, node: self.node_name.clone() };
        let json = serde_json::to_string_pretty(&receipt).unwrap_or_default() + "\n";
        io.respond(id, Response::Json(200, json.into()));
    }

    /// Returns the client's latest report.
    pub(super) const fn report(&self) -> &Arc<AcmeReport> {
        &self.report
    }

    fn send(&self, io: &mut Io, message: ToAcme) {
        if self.client_state != ClientState::Disabled {
            io.push(DriverRequest::Acme(message).send());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::basics::seed::Seed;
    use crate::basics::time::Instant;
    use crate::cluster::records::{NEVER_EXPIRES, VALUE_MAX};
    use crate::interface::host::Action;
    use crate::node::control_plane::test_kit::empty_records;
    use crate::node::message::Message;

    fn config() -> NodeConfig {
        NodeConfig { acme: true, ..NodeConfig::for_test() }
    }

    #[test]
    fn node_waits_for_its_certificates_before_it_becomes_ready() {
        let membership = Membership::new(Instant::ZERO, &config(), &Seed::from_u64(1));
        let mut io = Io::new(Instant::ZERO, 1);
        assert!(!Acme::new(&NodeConfig::for_test()).finish_join(&mut io, &membership));
        let mut acme = Acme::new(&config());
        assert!(acme.finish_join(&mut io, &membership));
        acme.on_installed();
        assert!(!acme.finish_join(&mut io, &membership));
    }

    #[test]
    fn refused_write_fails_only_the_next_flush() {
        let mut acme = Acme::new(&config());
        let mut io = Io::new(Instant::ZERO, 1);
        let mut records = empty_records();
        acme.write(&mut io, &mut records, b"key", Some(&vec![0; VALUE_MAX + 1]), NEVER_EXPIRES);
        for expected in [false, true] {
            acme.start_flush(&mut records, 1);
            acme.confirm_flush(&mut io, &records);
            let last = core::iter::from_fn(|| io.poll()).last();
            assert!(matches!(
                last,
                Some(Action::Letter { letter: Message::Driver(DriverRequest::Acme(ToAcme::Flushed(1, is_stored))), .. }) if is_stored == expected
            ));
        }
    }
}
