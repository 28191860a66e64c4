//! Connects the records to the cluster, to storage and to the features that use them, and publishes
//! the resulting state.

use super::{ControlPlane, departures, history, revocations, usage};
use crate::basics::machine::Machine as _;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::cluster::gossip;
use crate::cluster::history::Input as HistoryInput;
use crate::cluster::management::usage::erase_deleted_tenant;
use crate::cluster::records::{Action, Input, Kind, Record};
use crate::interface::log_event::LogEvent;
use crate::node::api::management;
use crate::node::message::{DriverRequest, ToWorker};
use crate::node::model::directory_entry::DirectoryEntry;
use crate::node::model::snapshot::Snapshot;

impl ControlPlane {
    /// Ticks the features that write records, and then the records.
    pub(super) fn tick_replicated_state(&mut self, now: Instant) {
        while let Some(request) = self.management.take_deferred(now) {
            self.handle_admin_request(request);
        }
        self.start_domain_lookups();
        self.recorder.tick(now);
        let registry = &self.snapshot.registry;
        self.usage.write_due(&mut self.io, &mut self.records, registry, &self.membership);
        if self.credential_last_use.start_survey(now, self.config.workers) {
            self.io.broadcast(&ToWorker::SurveyCredentials);
        }
        let nodes = (self.config.instance_id, self.membership.peers());
        self.credential_last_use.write_due_batch(now, nodes, registry, &mut self.records);
        self.records.tick(now);
    }

    pub(super) fn send_to_records(&mut self, input: Input) {
        self.records.handle(self.io.now(), input);
    }

    pub(super) fn send_to_history(&mut self, input: HistoryInput) {
        self.recorder.handle(self.io.now(), input);
    }

    pub(super) fn send_to_revocations(&mut self, input: revocations::Input) {
        self.revocations.handle(input, &mut self.records);
    }

    /// Passes the changed records to their features, to storage and to gossip, until neither the
    /// records nor those features have anything left to do.
    ///
    /// `handle`, `tick` and `poll` end with this method, so code that writes a record needs no call
    /// of its own. The exception is a step that goes on to read the changed objects or revocations.
    /// Their readers assert [`Self::is_access_current`], which detects a missing call.
    pub(super) fn drain_records(&mut self) {
        // The final batch and `Done` have been queued, and nothing may follow them.
        if self.lifecycle.is_stopped() {
            return;
        }
        loop {
            self.recorder.flush(&mut self.io, &mut self.records, &self.membership);
            if !self.pump_records() {
                break;
            }
        }
        self.acme.confirm_flush(&mut self.io, &self.records);
        self.pump_revocations();
        // The handover ends by leaving the cluster, so it follows the last advertisement.
        self.pump_usage();
    }

    /// Returns whether the managed objects and the revocations reflect all changes of the records.
    pub(super) fn is_access_current(&self) -> bool {
        let affects_access = |kind: Kind| kind.is_managed_object() || kind == Kind::REVOCATION;
        !self.records.unreported_kinds().any(affects_access)
    }

    /// Publishes the changed objects, and performs the actions of [`Management`].
    pub(super) fn pump_management(&mut self) {
        self.start_domain_lookups();
        self.pump_plain_names();
        self.advance_bootstrap();
        let awaits_rules = !self.bootstrap.is_established();
        self.management.update_readiness(!self.lifecycle.has_joined(), awaits_rules, &self.records);
        self.publish_registry();
        while let Some(action) = self.management.poll() {
            match action {
                management::Action::Respond(id, response) => self.io.respond(id, response),
                management::Action::Advertise(support) => {
                    self.advertise(DirectoryEntry::ObjectSupport(Some(support)));
                }
                management::Action::Log(event) => self.io.log(event),
            }
        }
    }

    /// Changes the configuration, and sends the new snapshot to all parts of the node.
    pub(super) fn publish_snapshot(&mut self, change: impl FnOnce(&mut Snapshot)) {
        let before = Arc::clone(&self.snapshot);
        change(Arc::make_mut(&mut self.snapshot));
        let snapshot = &self.snapshot;
        self.io.broadcast(&ToWorker::Snapshot(Arc::clone(snapshot)));
        self.io.push(DriverRequest::PassthroughRules(Arc::clone(snapshot)).send());
        self.acme.report_snapshot(&mut self.io, snapshot, &before);
    }

    /// Sends the registry to all parts of the node, if it has changed.
    pub(super) fn publish_registry(&mut self) {
        debug_assert!(self.is_access_current(), "workers must not get a partial change");
        if self.management.registry().serial == self.snapshot.registry.serial {
            return;
        }
        let now = self.io.now();
        let before = Arc::clone(&self.snapshot.registry);
        let registry = Arc::new(self.management.registry().clone());
        for (name, deletion) in history::tenant_deletions(&registry, &before) {
            self.traffic.erase_tenant(now, &name, deletion.is_name_reused);
            self.recorder.handle(now, HistoryInput::TenantDeleted(name, deletion));
        }
        for name in registry.tenants.changes_since(&before.tenants) {
            if !before.tenants.get(name).is_some_and(|tenant| tenant.exists) {
                self.traffic.erase_clients(name);
            }
        }
        self.publish_snapshot(|snapshot| snapshot.set_registry(Arc::clone(&registry)));
        self.update_routing(|routing, cx| routing.on_registry_changed(cx, &before));
    }

    /// Sends the changes of the revocations to the verifier, if there are any.
    pub(super) fn publish_revocations(&mut self) {
        if let Some(update) = self.take_revocation_update() {
            self.io.push(update.send());
        }
    }

    /// Explains why the node may lack the cluster's rules although its join is over.
    pub(super) fn missing_rules_warning(&self) -> Option<String> {
        if self.lifecycle.is_joining() {
            return None;
        }
        self.bootstrap.missing_rules_warning(&self.membership)
    }

    /// Performs the actions of the records state machine. Returns whether there were any.
    fn pump_records(&mut self) -> bool {
        let now = self.io.now();
        let mut had_actions = false;
        while let Some(action) = self.records.poll() {
            had_actions = true;
            match action {
                Action::Changed(record) => self.on_record_changed(record),
                Action::Advertise { old, new } => {
                    if let Some(old) = old {
                        self.advertise(DirectoryEntry::Records(old, false));
                    }
                    self.advertise(DirectoryEntry::Records(new, true));
                }
                Action::Pull(request) => {
                    if !self.membership.pull_records(&mut self.io, request) {
                        self.records.handle(now, Input::Pulled(request.to, None));
                    }
                }
                Action::Store(batch) => self.io.push(DriverRequest::Store(batch).send()),
                Action::Stored { .. } => {}
            }
        }
        had_actions
    }

    /// Passes a record to the feature that uses it. Records of unknown kinds are only relayed.
    fn on_record_changed(&mut self, record: Record) {
        match record.kind {
            Kind::REVOCATION => {
                let input =
                    revocations::Input::Record { record, is_joining: self.lifecycle.is_joining() };
                self.revocations.handle(input, &mut self.records);
            }
            Kind::ACME => self.acme.report_record(&mut self.io, &self.records, &record.key),
            kind if kind.is_managed_object() => {
                self.management.on_record(&record, &self.records);
                erase_deleted_tenant(&record, self.management.registry(), &mut self.records);
                self.port_failures.on_record(&mut self.records, &record);
            }
            Kind::USAGE => {
                erase_deleted_tenant(&record, self.management.registry(), &mut self.records);
            }
            Kind::DEPARTURE => {
                departures::refute_own(&mut self.records, self.membership.gossip().me(), &record);
            }
            kind if kind.is_history() => {
                self.recorder.handle(self.io.now(), HistoryInput::Record(record));
            }
            _ => {}
        }
    }

    fn pump_revocations(&mut self) {
        while let Some(action) = self.revocations.poll() {
            match action {
                revocations::Action::Disconnect(endpoint) => {
                    self.io.broadcast(&ToWorker::Disconnect(endpoint));
                }
                revocations::Action::Log(event) => self.io.log(event),
            }
        }
    }

    fn pump_usage(&mut self) {
        while let Some(action) = self.usage.poll() {
            match action {
                usage::Action::Send(purpose, to, due) => {
                    self.membership.send_request(&mut self.io, purpose, to, due);
                }
                usage::Action::HandedOver => {
                    self.membership.send_to_gossip(self.io.now(), gossip::Input::Leave);
                }
            }
        }
    }

    /// Sends the DNS lookups of custom domains that are due to the driver.
    fn start_domain_lookups(&mut self) {
        let peers = self.membership.peers().len();
        while let Some(lookup) = self.management.poll_lookup(self.io.now(), peers, &self.records) {
            self.io.push(DriverRequest::LookUpDomain(lookup.into()).send());
        }
    }

    /// Passes the changes of plain names to the registry and to the other nodes.
    fn pump_plain_names(&mut self) {
        while let Some((name, tenant)) = self.limiter.poll_plain_name_charge(self.io.now()) {
            self.management.set_plain_name_user(&name, tenant);
        }
        while let Some(entry) = self.limiter.poll_advertisement() {
            self.advertise(entry);
        }
    }

    /// Updates this node's bootstrap stage, advertises it, and stores which nodes are live.
    fn advance_bootstrap(&mut self) {
        if !self.bootstrap.is_established() {
            self.bootstrap.update_stage(
                &self.membership,
                &self.records,
                self.lifecycle.is_serving(),
            );
            if self.lifecycle.is_serving()
                && let Some(why) = self.bootstrap.take_warning(&self.membership)
            {
                self.io.log(LogEvent::RulesMissing { why });
            }
            // The verifier must have the copied revocations before workers admit anybody.
            self.publish_revocations();
        }
        if let Some(entries) = self.bootstrap.take_new_entries(&mut self.records) {
            if self.bootstrap.is_established() {
                self.membership.on_established();
                self.expect_agents_after_outage();
            }
            for entry in entries {
                self.advertise(entry);
            }
        }
        self.bootstrap.store_members(&self.membership, &mut self.records);
    }
}
