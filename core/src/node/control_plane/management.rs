//! Connects the management API to the records, the workers and the cluster.

use super::confirmations::Outcome;
use super::peer_request::Purpose;
use super::{ControlPlane, write_lock};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::cluster::api::management::AuditEntry;
use crate::cluster::gossip::{self, Member};
use crate::cluster::records::{Input, Kind, Page, Push, WriteLockRequest};
use crate::node::api::admin::{Operation, Request, Response};
use crate::node::api::management::{Action, Context, Management, WRITE_LOCK_SINCE};
use crate::node::api::node_view::EffectiveAccess;
use crate::node::message::ToWorker;
use crate::node::model::directory_entry::DirectoryEntry;
use crate::node::model::version::version;
use crate::routing::Peers;

impl ControlPlane {
    /// Asks for the write lock, runs the changes that have waited for it, and grants it to other
    /// nodes.
    pub(super) fn pump_write_lock(&mut self) {
        if self.write_lock.is_idle() {
            return;
        }
        let gossip = self.gossip().filter(|_| self.records.shares_secrets());
        let others = gossip.into_iter().flat_map(gossip::Machine::members);
        let can_grant = |it: &Member| {
            self.cluster.as_ref().is_some_and(|cluster| cluster.is_responsive(it.boot))
                && version(it).is_none_or(|it| it >= WRITE_LOCK_SINCE)
        };
        let members = others.map(|it| (it.boot, can_grant(it).then_some(it.addr))).collect();
        while let Some(action) = self.write_lock.poll(self.clock.now(), &members) {
            match action {
                write_lock::Action::SendRequest(addr, mut request, due) => {
                    request.after_sequence =
                        request.after_sequence.max(self.records.peer_cursor(request.to));
                    if let Some(cluster) = &mut self.cluster {
                        cluster.start_peer_request(
                            self.clock.now(),
                            Purpose::WriteLock(request, request.encode()),
                            addr,
                            due,
                        );
                        self.actions.append(&mut cluster.actions);
                    }
                }
                write_lock::Action::Grant((worker, to), request) => {
                    let bytes = self.records.encode_page(
                        request.to,
                        request.after_sequence,
                        &Kind::is_managed_object,
                    );
                    self.send_to_worker(worker, ToWorker::SyncResponse { to, bytes });
                }
                write_lock::Action::RunChanges { changes, ungranted } => {
                    for change in &changes {
                        self.run_management_request(change, ungranted.is_empty());
                    }
                    self.push_changes(Some(&ungranted));
                }
            }
        }
    }

    pub(super) fn on_write_lock_response(
        &mut self,
        request: WriteLockRequest,
        body: Option<Bytes>,
    ) {
        let page = body.and_then(|it| Page::decode(&it).ok()).filter(|it| it.from == request.to);
        self.write_lock.on_response(request, page.as_ref());
        self.send_to_records(Input::Pushed(Push(page.map(|it| it.records).unwrap_or_default())));
    }

    /// Runs a request. `is_granted` is false for a change for which a node has not granted the
    /// write lock.
    pub(super) fn run_management_request(&mut self, request: &Arc<Request>, is_granted: bool) {
        let Operation::Manage(command) = &request.operation else { return };
        let roster = self.roster();
        let read_warnings = self.cluster_view().read_warnings(&request.caller);
        let none = Peers::new();
        let missing_rules_warning = self.missing_rules_warning();
        let (clocks, oldest_version) = (self.clocks(), self.cluster_view().oldest_version());
        let (clock_lead, has_clock_skew) =
            (clocks.plausible_lead(), clocks.skews().next().is_some());
        let Some(management) = &mut self.management else {
            return self.respond(request.id, Response::Error(Reason::NotFound));
        };
        let node = Context {
            now: self.clock.now(),
            config: &self.config,
            snapshot: &self.snapshot,
            gossip: self.cluster.as_ref().map(|cluster| &cluster.gossip),
            peers: self.cluster.as_ref().map_or(&none, |cluster| &cluster.peers),
            routes: self.routing.routes(),
            history: self.history.as_deref(),
            is_private: &|key| {
                EffectiveAccess::new(
                    &self.config,
                    &self.snapshot,
                    self.routing.routes(),
                    self.routing.agents(),
                )
                .has_protected_agent(key)
            },
            revocations: &self.revocations.list.active,
            is_joining: self.lifecycle.is_joining(),
            oldest_version,
            has_unreachable_nodes: !is_granted || !roster.is_complete(),
            roster: &roster,
            read_warnings,
            missing_rules_warning,
            is_usage_storage_full: self.usage_ledger.is_full(),
            clock_lead,
            has_clock_skew,
            invites: self.config.invites.as_deref(),
        };
        if let Some((output, records)) =
            management.run((request, command), &node, &mut self.records)
        {
            self.await_confirmation(request, Outcome::Object(output), records);
        }
        self.pump_records();
    }

    /// Adds a change outside of the management API, such as a revocation, to the audit log.
    pub(super) fn audit(&mut self, request: &Request, action: &str, object: String) {
        if let Some(management) = &mut self.management {
            let change = AuditEntry { action: action.into(), object, ..AuditEntry::default() };
            management.audit(request, &self.config, change, &mut self.records);
            self.pump_records();
        }
    }

    pub(super) fn tick_last_use(&mut self, now: Instant) {
        if self.credential_last_use.start_survey(now, self.workers) {
            self.broadcast(&ToWorker::SurveyCredentials);
        }
        let none = Peers::new();
        let nodes = (self.config.instance_id, self.cluster.as_ref().map_or(&none, |it| &it.peers));
        self.credential_last_use.write_due_batch(
            now,
            nodes,
            &self.snapshot.registry,
            &mut self.records,
        );
    }

    pub(super) fn tick_management(&mut self) {
        let now = self.clock.now();
        while let Some(request) = self.management.as_mut().and_then(|it| it.take_deferred(now)) {
            self.handle_admin_request(request);
        }
        self.start_domain_lookups();
    }

    /// Publishes the changed objects, and performs the actions of [`Management`].
    pub(super) fn pump_management(&mut self) {
        self.start_domain_lookups();
        self.pump_plain_names();
        self.advance_bootstrap();
        let awaits_rules = self.awaits_rules();
        let Some(management) = &mut self.management else { return };
        let is_joining = self.lifecycle.is_joining();
        management.update_readiness(is_joining, awaits_rules, &self.records);
        self.publish_registry();
        while let Some(action) = self.management.as_mut().and_then(Management::poll) {
            match action {
                Action::Respond(id, response) => self.respond(id, response),
                Action::Advertise(support) => {
                    self.advertise(DirectoryEntry::ObjectSupport(Some(support)));
                    self.pump();
                }
                Action::Event(event) => self.events.push(event),
            }
        }
    }
}
