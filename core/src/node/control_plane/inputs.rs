//! Passes messages, the wall-clock time and gossip's events to the parts that handle them.

use super::lifecycle::Lifecycle;
use super::limits::Limiter;
use super::membership::Event;
use super::{ControlPlane, departures, history, restart, revocations};
use crate::basics::id::{ConnId, InstanceId, WorkerId};
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::basics::unix_time::UnixTime;
use crate::cluster::gossip::{self, Member};
use crate::cluster::history::Input as HistoryInput;
use crate::cluster::management::port::BindFailures;
use crate::cluster::records::{self, Push, WriteLockRequest};
use crate::node::api::admin::queries;
use crate::node::api::domains::DomainRecords;
use crate::node::message::{CertificateUpdate, ToControlPlane, ToWorker};
use crate::node::model::directory_entry::DirectoryEntry;
use crate::proxy::traffic::Batch;
use crate::routing::RouteKey;

impl ControlPlane {
    #[expect(clippy::too_many_lines, reason = "one arm for each message")]
    pub(super) fn receive(&mut self, now: Instant, message: ToControlPlane) {
        match message {
            ToControlPlane::UpstreamChanged(change) => {
                self.update_routing(|routing, cx| routing.on_local_upstream(cx, &change));
            }
            ToControlPlane::Shortcut { endpoint, target, bypassed_node } => {
                let key = RouteKey::http(endpoint);
                self.update_routing(|routing, cx| {
                    routing.on_shortcut(cx, &key, target, bypassed_node);
                });
            }
            ToControlPlane::TunnelState(key, target, state) => {
                self.update_routing(|routing, cx| {
                    routing.on_tunnel_state(cx, &key, target, &state);
                });
            }
            ToControlPlane::LinkSilence { node, is_silent } => {
                if is_silent {
                    self.membership.on_link_failure(now, node);
                }
                self.update_routing(|routing, cx| routing.on_link_silence(cx, node, is_silent));
            }
            ToControlPlane::LinkLost(node) => {
                self.membership.on_link_failure(now, node);
                self.membership.send_to_gossip(now, gossip::Input::LinkLost(node));
                self.io.broadcast(&ToWorker::LinkLost(node));
            }
            ToControlPlane::Ejection(ejection) => {
                self.update_routing(|routing, cx| routing.on_ejection(cx, ejection));
            }
            ToControlPlane::TargetBusy(target) => self.io.broadcast(&ToWorker::TargetBusy(target)),
            ToControlPlane::SuspectTunnel(target) => {
                self.update_routing(|routing, _| routing.suspect_tunnel(target));
            }
            ToControlPlane::ClearSuspicion(target) => {
                self.update_routing(|routing, _| routing.clear_suspicion(target));
                self.update_limiter(Limiter::resolve_deferred);
            }
            ToControlPlane::FindUpstream(call) => {
                self.update_routing(|routing, cx| routing.find_upstream(cx, call));
            }
            ToControlPlane::AskedToMove(endpoints) => self.routing.on_asked_to_move(now, endpoints),
            ToControlPlane::MoveAgents { worker, since } => {
                self.update_routing(|routing, _| routing.on_worker_overloaded(now, worker, since));
            }
            ToControlPlane::SyncRequest { worker, conn, bytes } => {
                self.on_sync_request((worker, conn), bytes);
            }
            ToControlPlane::AdminRequest(request) => {
                match self.limiter.admit_api_request(now, &request) {
                    Ok(()) => self.handle_admin_request(request),
                    Err(refusal) => self.io.respond(request.id, refusal),
                }
            }
            ToControlPlane::QueryResult(id, job) => {
                self.send_to_queries(queries::Input::WorkerPart(id, job));
            }
            ToControlPlane::CertificateRenewal(port, at) => {
                self.diagnostics.set_renewal_deadline(port, at);
            }
            ToControlPlane::Certificates(update) => self.on_certificate_update(update),
            ToControlPlane::DomainLookedUp(id, answer) => self.on_domain_lookup(id, &answer),
            ToControlPlane::Rules(rules) => self.set_file_rules(&rules),
            ToControlPlane::SeedRoute { advertised, source } => {
                self.diagnostics.set_seed_route(advertised, source);
            }
            ToControlPlane::ListedProxies(networks) => {
                self.publish_snapshot(|snapshot| snapshot.proxies.listed = networks);
            }
            ToControlPlane::ErrorPage(page) => {
                self.publish_snapshot(|snapshot| snapshot.error_page = page);
            }
            ToControlPlane::Login(login) => {
                self.publish_snapshot(|snapshot| snapshot.login = Some(login));
            }
            ToControlPlane::FileStatus(status) => self.diagnostics.set_file_status(status),
            ToControlPlane::ConfigDigest(key, digest) => {
                self.diagnostics.set_config_digest(key, digest);
            }
            ToControlPlane::Drain => self.update_lifecycle(Lifecycle::drain),
            ToControlPlane::Draining(calls) => {
                self.update_lifecycle(|lifecycle, _| lifecycle.on_worker_draining(calls));
            }
            ToControlPlane::Activity(activity) => {
                self.update_lifecycle(|lifecycle, _| lifecycle.on_activity(now, activity));
            }
            ToControlPlane::AgentReturned(endpoint) => {
                self.update_lifecycle(|lifecycle, cx| lifecycle.on_agent_returned(cx, endpoint));
            }
            ToControlPlane::WorkerIdle(worker) => {
                self.update_lifecycle(|lifecycle, _| lifecycle.on_worker_idle(now, worker));
            }
            ToControlPlane::Closed(calls) => {
                self.update_lifecycle(|lifecycle, _| lifecycle.on_worker_closed(calls));
            }
            ToControlPlane::Revoked(extension) => {
                self.confirmations.extend_revocation(&extension);
                self.send_to_revocations(revocations::Input::Import(extension));
            }
            ToControlPlane::PortFailures(worker, failures) => {
                self.on_port_failures(worker, failures);
            }
            ToControlPlane::Enforced(worker, enforced) => {
                self.confirmations.record_enforced(worker, enforced);
            }
            ToControlPlane::TrustedIssuers(all) => {
                self.send_to_revocations(revocations::Input::Issuers(all));
            }
            ToControlPlane::CredentialUsed(key) => self.credential_last_use.on_used(now, key),
            ToControlPlane::CredentialsInUse(keys) => {
                self.credential_last_use.on_survey_response(now, keys);
            }
            ToControlPlane::ClusterKeys(keys) => {
                self.membership.gossip_mut().set_keys(keys);
            }
            ToControlPlane::Restore(records) => {
                self.send_to_records(records::Input::Restore(records));
            }
            ToControlPlane::Stored(success) => {
                self.send_to_records(records::Input::Stored(success));
            }
            ToControlPlane::History(input) => self.send_to_history(*input),
            ToControlPlane::Traffic(batch) => self.on_traffic(now, batch),
            ToControlPlane::Quota(request) => {
                self.update_limiter(|limiter, cx| limiter.on_quota_request(cx, request));
            }
        }
    }

    pub(super) fn on_wall_clock(&mut self, now: Instant, unix_time: UnixTime) {
        self.traffic.align_to_wall_clock(now, unix_time);
        let before = self.records.unix_time();
        self.send_to_records(records::Input::UnixTime(unix_time));
        self.send_to_history(HistoryInput::UnixTime(unix_time));
        self.recorder.revive_records(now, &self.records, before, unix_time);
        self.membership.gossip_mut().set_unix_time(unix_time);

        let clocks = self.membership.clocks(now);
        self.diagnostics.watch_clocks(&mut self.io, &clocks);
        let unix = unix_time.as_unix().saturating_add_signed(clocks.local_clock_correction());
        self.send_to_revocations(revocations::Input::Time(unix));

        let is_lagging = self.gossip().lag().logs > 0;
        self.diagnostics.watch_gossip(now, is_lagging);
        self.diagnostics.watch_storage(&mut self.io, self.records.is_storage_stalled(now));
        if self.config.is_single_server(self.membership.peers()) {
            self.retire_previous_run();
        }
    }

    pub(super) fn on_cluster_event(&mut self, event: Event) {
        let now = self.io.now();
        match event {
            Event::DirectoriesChanged(entries) => {
                self.update_routing(|routing, cx| routing.on_peer_entries(cx, &entries));
                for (node, entry) in entries {
                    self.on_directory_entry(node, entry);
                }
            }
            Event::Records(input) => self.send_to_records(input),
            Event::WriteLockResponse(request, body) => self.on_write_lock_response(request, body),
            Event::PushResponse(push, node, body) => {
                self.pushes.on_response(push, node, body);
                self.pump_pushes();
            }
            Event::UsageHandedOver(to, success) => self.usage.on_pushed(now, to, success),
            Event::QueryPart(id, node, result) => {
                self.send_to_queries(queries::Input::PeerPart(id, node, result));
            }
            Event::ForwardedResponse(id, response) => self.io.respond(id, response),
            Event::MemberFound(addr) => self.on_member_found(addr),
            Event::MemberChanged(member) => self.on_member_changed(&member),
            Event::Ready => self.mark_ready(),
            Event::DuplicateId => {
                self.update_lifecycle(|lifecycle, _| lifecycle.on_duplicate_id(now));
            }
            Event::JoinFailed => self.update_lifecycle(|lifecycle, _| lifecycle.close_all(now)),
            Event::Left => self.update_lifecycle(|lifecycle, _| lifecycle.on_left()),
        }
        // The next event can end the join, which needs the records of this one.
        self.drain_records();
    }

    /// Handles a change in the directory of another node.
    fn on_directory_entry(&mut self, node: InstanceId, entry: DirectoryEntry) {
        match entry {
            DirectoryEntry::PlainName(tenant, name, is_set) => {
                self.limiter.on_peer_plain_name(node, &tenant, &name, is_set);
            }
            DirectoryEntry::Records(summary, true) => {
                self.send_to_records(records::Input::Advertised(node, summary));
            }
            DirectoryEntry::ObjectSupport(support) => {
                self.management.set_peer_support(node, support);
            }
            DirectoryEntry::Bootstrap(stage) => {
                if let Some(copy) = self.bootstrap.on_peer_stage(node, stage) {
                    self.send_to_records(copy);
                }
            }
            DirectoryEntry::Disk(disk, is_set) => {
                if let Some(copy) = self.bootstrap.on_peer_disk(node, is_set.then_some(disk)) {
                    self.send_to_records(copy);
                }
            }
            // A newer summary follows, and the routing has handled the other entries.
            DirectoryEntry::Records(_, false)
            | DirectoryEntry::Route(..)
            | DirectoryEntry::Advertisement(..)
            | DirectoryEntry::NameClaim(..)
            | DirectoryEntry::Replica(..)
            | DirectoryEntry::NewestRun(..) => {}
        }
    }

    /// Handles the discovery of a node that was not live.
    fn on_member_found(&mut self, addr: SocketAddr) {
        if self.lifecycle.is_serving() {
            self.membership.on_member_found(self.io.now(), addr, &self.records);
        }
        self.retire_previous_run();
    }

    fn on_member_changed(&mut self, member: &Member) {
        self.bootstrap.on_members_changed();
        restart::unmark_single(&mut self.records);
        let state = history::peer_state(member, self.gossip());
        self.send_to_history(HistoryInput::Peer(member.boot, state));
    }

    /// Passes another node's request to the part that its first byte selects.
    fn on_sync_request(&mut self, conn: (WorkerId, ConnId), body: Bytes) {
        if records::Request::matches(&body) {
            self.io.respond_to_peer(conn, self.records.respond(&body));
        } else if Push::matches(&body) {
            self.receive_push(conn, &body);
        } else if let Ok(request) = WriteLockRequest::decode(&body)
            && self.records.shares_secrets()
        {
            self.write_lock.on_request(self.io.now(), conn, request);
        } else {
            self.membership.on_sync_request(self.io.now(), conn, body);
        }
    }

    fn on_certificate_update(&mut self, update: CertificateUpdate) {
        match update {
            CertificateUpdate::Write(key, value, expires) => {
                self.acme.write(&mut self.io, &mut self.records, &key, value.as_deref(), expires);
            }
            CertificateUpdate::Flush(id) => self.acme.start_flush(&mut self.records, id),
            CertificateUpdate::RenewalRequested(id, name) => {
                self.acme.confirm_renewal(&mut self.io, id, name);
            }
            CertificateUpdate::Installed => {
                self.acme.on_installed();
                self.mark_ready();
            }
            CertificateUpdate::Acme(report) => {
                let is_shared = !self.membership.peers().is_empty() && self.lifecycle.has_joined();
                self.management.on_certificates(self.io.now(), (&report, is_shared));
                self.acme.set_report(report);
            }
            CertificateUpdate::Challenges(challenges) => {
                self.publish_snapshot(|snapshot| snapshot.challenges = Some(challenges));
            }
            CertificateUpdate::Files(rows) => {
                self.publish_snapshot(|snapshot| snapshot.set_certificate_files(rows));
            }
        }
    }

    fn on_domain_lookup(&mut self, id: u64, answer: &DomainRecords) {
        self.management.on_lookup(self.io.now(), (id, answer), &mut self.records);
    }

    fn on_port_failures(&mut self, worker: WorkerId, failures: BindFailures) {
        self.port_failures.on_report(&mut self.io, worker, failures);
        let ports = &self.management.index().ports;
        self.port_failures.delete_stale_records(&mut self.records, ports, self.membership.peers());
        self.port_failures.write(&mut self.records);
    }

    fn on_traffic(&mut self, now: Instant, batch: Batch) {
        let registry = &self.snapshot.registry;
        self.usage.add(now, self.records.unix_time(), &batch, registry);
        let history = self.recorder.history();
        self.traffic.add(now, batch, self.routing.routes(), |key| {
            history.is_some_and(|history| history.has_gone_offline(&key.id))
        });
        if self.usage.deadline().is_some() {
            self.usage.write_due(&mut self.io, &mut self.records, registry, &self.membership);
        }
    }

    fn retire_previous_run(&mut self) {
        departures::retire_previous_run(&mut self.records, self.membership.gossip().me());
    }
}
