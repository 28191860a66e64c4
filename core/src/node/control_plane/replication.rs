//! Connects the node's records to the cluster, to storage, and to the features that use them.

use super::{ControlPlane, revocations};
use crate::basics::id::{ConnId, WorkerId};
use crate::basics::machine::Machine as _;
use crate::basics::prelude::*;
use crate::cluster::history;
use crate::cluster::records::{Action, Input, Kind, Push, Request, WriteLockRequest};
use crate::interface::host;
use crate::node::message::{DriverRequest, ToWorker};
use crate::node::model::directory_entry::DirectoryEntry;

impl ControlPlane {
    /// Passes another node's request to the part that its first byte selects.
    pub(super) fn on_sync_request(&mut self, worker: WorkerId, to: ConnId, body: Bytes) {
        let now = self.clock.now();
        let bytes = if Request::matches(&body) {
            self.records.respond(&body)
        } else if Push::matches(&body) {
            return self.receive_push((worker, to), &body);
        } else if let Ok(request) = WriteLockRequest::decode(&body)
            && self.records.shares_secrets()
        {
            return self.write_lock.on_request(now, (worker, to), request);
        } else {
            let Some(cluster) = &mut self.cluster else { return };
            return cluster.handle_sync_request(now, (worker, to), body);
        };
        self.send_to_worker(worker, ToWorker::SyncResponse { to, bytes });
    }

    pub(super) fn send_to_records(&mut self, input: Input) {
        self.records.handle(self.clock.now(), input);
        self.pump_records();
    }

    /// Performs the actions of the records state machine.
    pub(super) fn pump_records(&mut self) {
        while let Some(action) = self.records.poll() {
            match action {
                Action::Changed(record) if record.kind == Kind::REVOCATION => {
                    let is_joining = self.lifecycle.is_joining();
                    let input = revocations::Input::Record { record, is_joining };
                    self.revocations.handle(input, &mut self.records);
                    self.pump_revocations();
                }
                Action::Changed(record) if record.kind == Kind::ACME => {
                    self.report_acme_record(&record.key);
                }
                Action::Changed(record) if record.kind.is_managed_object() => {
                    self.management.iter_mut().for_each(|it| it.on_record(&record, &self.records));
                    self.erase_deleted_tenant_usage(&record);
                    if self.port_failure_record() == Some(&record) {
                        self.write_port_failures();
                    }
                }
                Action::Changed(record) if record.kind == Kind::USAGE => {
                    self.erase_deleted_tenant_usage(&record);
                }
                Action::Changed(record) if record.kind == Kind::DEPARTURE => {
                    self.refute_departure(&record);
                }
                Action::Advertise { old, new } => {
                    if let Some(old) = old {
                        self.advertise(DirectoryEntry::Records(old, false));
                    }
                    self.advertise(DirectoryEntry::Records(new, true));
                }
                Action::Pull(request) => {
                    let now = self.clock.now();
                    if !self
                        .cluster
                        .as_mut()
                        .is_some_and(|cluster| cluster.pull_records(now, request))
                    {
                        self.records.handle(now, Input::Pulled(request.to, None));
                    }
                }
                Action::Store(batch) => self.actions.push_back(DriverRequest::Store(batch).send()),
                Action::Changed(record) if record.kind.is_history() => {
                    if let Some(history) = &mut self.history {
                        history.handle(self.clock.now(), history::Input::Record(record));
                    }
                }
                // Records of unknown kinds are only relayed.
                Action::Changed(_) | Action::Stored { .. } => {}
            }
        }
        self.acme.confirm_flush(&self.records, &mut self.actions);
        if let Some(cluster) = &mut self.cluster {
            self.actions.append(&mut cluster.actions);
        }
    }

    pub(super) fn send_to_revocations(&mut self, input: revocations::Input) {
        self.revocations.handle(input, &mut self.records);
        self.pump_revocations();
        self.pump_records();
    }

    pub(super) fn pump_revocations(&mut self) {
        use revocations::Action;
        while let Some(action) = self.revocations.poll() {
            match action {
                Action::Advertise(entry) => self.advertise(entry),
                Action::Disconnect(endpoint) => self.broadcast(&ToWorker::Disconnect(endpoint)),
                Action::Log(log_event) => self.actions.push_back(host::Action::Note(log_event)),
                Action::Event(event) => self.events.push(event),
            }
        }
    }
}
