//! Takes a change of access through its steps: the write lock, the change itself, the push to the
//! other nodes, and the confirmation.

use super::confirmations::{Confirmed, EnforcedSerials, Outcome};
use super::membership::Purpose;
use super::pushes::{self, Audience, PUSH_TIMEOUT};
use super::routing::Routing;
use super::{ControlPlane, revocations, write_lock};
use crate::access::endpoints::Rules;
use crate::basics::id::{ConnId, InstanceId, WorkerId};
use crate::basics::prelude::*;
use crate::cluster::api::management::AuditEntry;
use crate::cluster::records::{Input, Kind, Page, Push, Record, WriteLockRequest};
use crate::interface::log_event::LogEvent;
use crate::node::api::admin::{Edit, Operation, Request};
use crate::node::api::audience::{Comparison, EffectiveAccess};
use crate::node::api::management::{Context, Error, access_review, descendants, ports};
use crate::routing::TenantFilter;

impl ControlPlane {
    /// Asks for the write lock, runs the changes that have waited for it, and grants it to other
    /// nodes.
    pub(super) fn pump_write_lock(&mut self) {
        if self.write_lock.is_idle() {
            return;
        }
        let members = self.membership.recipients();
        let members = members.filter(|_| self.records.shares_secrets()).collect();
        while let Some(action) = self.write_lock.poll(self.io.now(), &members) {
            match action {
                write_lock::Action::SendRequest(addr, mut request, due) => {
                    request.after_sequence =
                        request.after_sequence.max(self.records.peer_cursor(request.to));
                    let purpose = Purpose::WriteLock(request, request.encode());
                    self.membership.send_request(&mut self.io, purpose, addr, due);
                }
                write_lock::Action::Grant(conn, request) => {
                    let page = self.records.encode_page(
                        request.to,
                        request.after_sequence,
                        &Kind::is_managed_object,
                    );
                    self.io.respond_to_peer(conn, page);
                }
                write_lock::Action::RunChanges { changes, ungranted } => {
                    for change in &changes {
                        if let Operation::EditRevocations(edit) = &change.operation {
                            self.apply_revocation_edit(change, edit.clone());
                        } else {
                            self.run_management_request(change, ungranted.is_empty());
                        }
                        // The next change must see this one, which may revoke its caller.
                        self.drain_records();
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
        let page = body.and_then(|body| Page::decode(&body).ok());
        let page = page.filter(|page| page.from == request.to);
        self.write_lock.on_response(request, page.as_ref());
        let records = page.map(|page| page.records).unwrap_or_default();
        self.send_to_records(Input::Pushed(Push(records)));
    }

    /// Runs a request. `is_granted` is false for a change for which a node has not granted the
    /// write lock.
    pub(super) fn run_management_request(&mut self, request: &Arc<Request>, is_granted: bool) {
        debug_assert!(self.is_access_current(), "a transaction needs the latest objects");
        let Operation::Manage(command) = &request.operation else { return };
        let now = self.io.now();
        let cluster = self.membership.view(now, &self.records, self.missing_rules_warning());
        let clocks = cluster.clocks();
        let routes = self.routing.routes();
        let access = EffectiveAccess {
            config: &self.config,
            snapshot: &self.snapshot,
            routes: self.routing.routes(),
            agents: self.routing.agents(),
            history: self.recorder.history(),
        };
        let before = (!command.is_read()).then(|| self.management.registry().clone());
        let node = Context {
            now,
            config: &self.config,
            snapshot: &self.snapshot,
            gossip: cluster.gossip,
            peers: cluster.peers,
            routes,
            history: self.recorder.history(),
            access,
            revocations: self.revocations.active(),
            is_joining: !self.lifecycle.has_joined(),
            oldest_version: cluster.oldest_version(),
            has_unreachable_nodes: !is_granted || !cluster.roster.is_complete(),
            roster: &cluster.roster,
            read_warnings: cluster.read_warnings(&request.caller),
            missing_rules_warning: cluster.missing_rules_warning.clone(),
            is_waiting: !self.bootstrap.is_established(),
            has_lost_state: self.bootstrap.has_lost_state(),
            is_usage_storage_full: self.usage.is_storage_full(),
            clock_lead: clocks.plausible_lead(),
            has_clock_skew: clocks.skews().next().is_some(),
            invites: self.config.invites.as_deref(),
        };
        let result = self.management.run((request, command), &node, &mut self.records);
        // The report below reads the changed objects.
        self.drain_records();
        let Some((mut output, records)) = result else { return };
        if output.ends_wait {
            // The verifier must have the restored revocations before workers admit anybody.
            self.publish_revocations();
            self.bootstrap.end_wait();
        }
        if let Some(before) = before {
            let after = self.management.registry();
            access_review::report(&mut output, self.access(), &request.caller, &before, after);
        }
        self.await_confirmation(request, Outcome::Object(output), records);
    }

    /// Applies a new version of the endpoints file, and logs how it changes access.
    pub(super) fn set_file_rules(&mut self, rules: &Rules) {
        let rules = Arc::new(self.config.adapt_rules(rules));
        let before = Arc::clone(&self.snapshot);
        self.publish_snapshot(|snapshot| snapshot.set_file_rules(rules));
        self.update_routing(Routing::on_file_rules_changed);
        let visible = TenantFilter::ALL;
        let changes =
            Comparison { after: self.access(), before: &before, stated: &before, visible }
                .of_file();
        if changes.total > 0 {
            self.io.log(LogEvent::AudiencesChanged {
                is_major: changes.is_major,
                changes: changes.listed.iter().map(ToString::to_string).collect(),
                total: changes.total,
            });
        }
    }

    fn access(&self) -> EffectiveAccess<'_> {
        EffectiveAccess {
            config: &self.config,
            snapshot: &self.snapshot,
            routes: self.routing.routes(),
            agents: self.routing.agents(),
            history: self.recorder.history(),
        }
    }

    /// Makes an operator's change to the revocations, and responds once it is in effect.
    pub(super) fn edit_revocations(&mut self, request: &Request, edit: Edit) {
        // Without the write lock, the revocation would miss a credential that the revoked one is
        // creating on another node.
        if let Edit::Add { revocation, .. } = &edit
            && descendants::revoked_key(revocation, &self.records).is_some()
        {
            let change = Request { operation: Operation::EditRevocations(edit), ..request.clone() };
            return self.write_lock.enqueue(self.io.now(), Arc::new(change));
        }
        self.apply_revocation_edit(request, edit);
        self.push_changes(None);
    }

    /// Changes the revocations on this node. The caller must then call [`Self::push_changes`].
    fn apply_revocation_edit(&mut self, request: &Request, edit: Edit) {
        if edit.is_lasting() && !self.records.has_storage() && !self.config.is_disposable {
            return self.io.respond(request.id, Error::no_storage().into());
        }
        let clocks = self.membership.clocks(self.io.now());
        let edit =
            match revocations::prepare_edit(edit, &self.config, &self.snapshot.registry, &clocks) {
                Ok(edit) => edit,
                Err(refusal) => return self.io.respond(request.id, refusal),
            };
        if let Err(refusal) = self.revocations.check_name(&edit, self.access()) {
            return self.io.respond(request.id, refusal);
        }
        let (action, object) = revocations::audit_text(&edit);
        let before = self.records.summary();
        let is_removal = matches!(edit, Edit::Remove(..));
        match self.revocations.edit(edit, &mut self.records) {
            Ok(applied) => {
                let written =
                    applied.backdate_and_collect_records(&mut self.records, &self.management);
                self.await_confirmation(request, Outcome::Revocation(applied), written);
            }
            // A missing node may still have the revocation, or may have received it meanwhile.
            Err(response) if is_removal => {
                let warnings = self.cluster_view().missing_node_warnings(&request.caller);
                self.io.respond(request.id, response.with_warnings(&warnings));
            }
            Err(response) => self.io.respond(request.id, response),
        }
        if self.records.summary() != before {
            self.audit(request, action, object);
        }
    }

    /// Adds a change outside of the management API, such as a revocation, to the audit log.
    pub(super) fn audit(&mut self, request: &Request, action: &str, object: String) {
        let change = AuditEntry { action: action.into(), object, ..AuditEntry::default() };
        self.management.audit(request, &self.config, change, &mut self.records);
    }

    pub(super) fn pump_pushes(&mut self) {
        while let Some(action) = self.pushes.poll() {
            match action {
                pushes::Action::Send(purpose, to) => {
                    let due = self.io.now() + PUSH_TIMEOUT;
                    self.membership.send_request(&mut self.io, purpose, to, due);
                }
                pushes::Action::Merge(response) => self.send_to_records(Input::Pushed(response)),
                pushes::Action::ReleaseLock => self.write_lock.release(),
                pushes::Action::Finished(requests, doubts) => {
                    self.confirmations.on_pushed(&requests, &doubts);
                }
            }
        }
    }

    /// Merges the records that another node has pushed, and acknowledges them once they are in
    /// effect.
    pub(super) fn receive_push(&mut self, conn: (WorkerId, ConnId), body: &[u8]) {
        let Ok(push) = Push::decode(body) else {
            return self.io.respond_to_peer(conn, Bytes::new());
        };
        if push.0.is_empty() {
            return self.io.respond_to_peer(conn, push.encode());
        }
        let objects: Vec<Record> =
            push.0.iter().filter(|record| record.kind.is_managed_object()).cloned().collect();
        self.records.retry_storage();
        self.send_to_records(Input::Pushed(push));
        self.drain_records();
        let required = self.latest_serials();
        self.confirmations.defer_receipt(self.io.now(), conn, &objects, &self.records, required);
    }

    /// Responds to the requests and pushes whose changes are in effect.
    pub(super) fn confirm_changes(&mut self) {
        self.confirmations.send_receipts(&mut self.io, &self.records, &self.port_failures);
        let latest = self.latest_serials();
        while let Some((id, change)) = self.confirmations.pop_confirmed(latest, &self.records) {
            let response = match change {
                Confirmed::NotStored(error) => error,
                Confirmed::Object(mut output) => {
                    let index = &self.management.index().ports;
                    let failures = self.port_failures.of_live_nodes(index, self.membership.peers());
                    ports::mark_bind_failure(&mut output, failures);
                    output.into()
                }
                Confirmed::Revocation(edit, warning) => {
                    let cluster = self.cluster_view();
                    let registry = &self.snapshot.registry;
                    self.revocations.receipt(
                        edit,
                        warning.as_deref(),
                        &cluster,
                        registry,
                        &self.records,
                    )
                }
            };
            self.io.respond(id, response);
        }
    }

    /// Responds to a request once its change is in effect. All nodes must have `records`, whether or
    /// not this request has written them. The caller must then call [`Self::push_changes`].
    fn await_confirmation(&mut self, request: &Request, outcome: Outcome, records: Vec<Record>) {
        self.pushes.enqueue(request.id, records);
        self.records.retry_storage();
        self.confirmations.defer_response(self.io.now(), request, outcome);
    }

    /// Sends the queued records to the other nodes. If the changes have needed the write lock,
    /// `ungranted` has the nodes that have not granted it.
    fn push_changes(&mut self, ungranted: Option<&BTreeSet<InstanceId>>) {
        let members = self.membership.recipients();
        let audience = Audience {
            peers: self.membership.peers(),
            roster: self.membership.roster(self.io.now(), &self.records),
            recipients: members.filter_map(|(node, addr)| Some((node, addr?))).collect(),
        };
        self.pushes.start(&self.records, audience, ungranted);
        self.pump_pushes();
    }

    /// Returns the serial numbers that cover all changes so far.
    fn latest_serials(&self) -> EnforcedSerials {
        debug_assert!(self.is_access_current(), "the serials must cover all changes");
        let objects = self.management.registry().serial;
        EnforcedSerials::new(objects, self.revocations.serial())
    }
}
