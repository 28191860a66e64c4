//! Dispatches the requests of the admin API, and connects its queries to the workers and the
//! cluster.

use super::ControlPlane;
use super::cluster::peers_of;
use super::peer_request::Purpose;
use crate::basics::machine::Machine as _;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::node::api::admin::queries::{Action, Input};
use crate::node::api::admin::{Operation, Request, RequestId, Response};
use crate::node::api::cluster_query::response::MissingNodes;
use crate::node::api::cluster_query::{Context, Job};
use crate::node::api::node_view::{ClusterView, NodeView};
use crate::node::message::ToWorker;
use crate::node::model::status::Query;
use crate::routing::Peers;

impl ControlPlane {
    pub(super) fn handle_admin_request(&mut self, request: Arc<Request>) {
        if self.has_lost_access(&request) {
            return self.respond(request.id, Response::Error(Reason::Unauthenticated));
        }
        match &request.operation {
            Operation::Query(job @ Job::Status(_), Some(node)) if *node != self.config.node_id => {
                let now = self.clock.now();
                let sent = self.cluster.as_mut().ok_or(Reason::UnknownNode);
                let sent = sent.and_then(|it| {
                    it.forward_status_query(now, request.id, node, job.peer_request_target())
                });
                if let Err(reason) = sent {
                    self.respond(request.id, Response::Error(reason));
                }
            }
            Operation::Query(job, _) if job.is_cluster_wide() && !request.is_from_peer() => {
                let (members, missing) = self.cluster_view().query_recipients(&request.caller);
                self.send_to_queries(Input::Start(request, members, missing));
            }
            Operation::Query(..) => {
                self.send_to_queries(Input::Start(request, Vec::new(), MissingNodes::new()));
            }
            Operation::Manage(command) if command.is_read() => {
                self.run_management_request(&request, true);
            }
            Operation::Manage(_) => self.write_lock.enqueue(self.clock.now(), request),
            Operation::RenewCertificate(name) => {
                self.audit(&request, "renew", format!("certificate {name}"));
                self.renew_certificate(request.id, name);
            }
            Operation::EditRevocations(edit) => self.edit_revocations(&request, edit.clone()),
        }
    }

    /// Responds to a query to this node alone. A list of the cluster's state warns if it may be
    /// outdated.
    fn send_report(&mut self, request: &Request, mut response: Response) {
        if let Some(Job::Status(status)) = request.job()
            && matches!(
                status.query,
                Query::Endpoints(_) | Query::Endpoint(_) | Query::Revocations(_)
            )
        {
            response = response.with_warnings(self.cluster_view().read_warnings(&request.caller));
        }
        self.respond(request.id, response);
    }

    pub(super) fn respond(&mut self, (worker, ask): RequestId, response: Response) {
        self.send_to_worker(worker, ToWorker::AdminResponse(ask, response));
    }

    pub(super) fn send_to_queries(&mut self, input: Input) {
        self.queries.handle(self.clock.now(), input);
        self.pump_queries();
    }

    pub(super) fn pump_queries(&mut self) {
        while let Some(action) = self.queries.poll() {
            match action {
                Action::QueryWorker(worker, query, request) => {
                    self.send_to_worker(worker, ToWorker::Query(query, request));
                }
                Action::QueryControlPlane(query, request, mut job) => {
                    job.gather_node(&self.view(), &self.query_context(&request));
                    self.queries.handle(self.clock.now(), Input::ControlPlanePart(query, job));
                }
                Action::QueryPeer { query, node, addr, target, deadline } => {
                    if let Some(cluster) = &mut self.cluster {
                        cluster.start_peer_request(
                            self.clock.now(),
                            Purpose::QueryPart(query, node, target),
                            addr,
                            deadline,
                        );
                        self.actions.append(&mut cluster.actions);
                    }
                }
                Action::Finish(request, job, missing) => {
                    let json =
                        job.query.finish(&self.view(), &self.query_context(&request), &missing);
                    self.respond(request.id, json.into());
                }
                Action::Report(request, response) => self.send_report(&request, response),
                Action::Revoke(request, edit) => {
                    self.edit_revocations(&request, edit);
                }
                Action::Respond(id, response) => self.respond(id, response),
            }
        }
    }

    fn view(&self) -> NodeView<'_> {
        let readiness = self.lifecycle.readiness(self.snapshot.registry.is_pending);
        NodeView {
            now: self.clock.now(),
            config: &self.config,
            snapshot: &self.snapshot,
            readiness,
            cluster: self.cluster_view(),
            routes: self.routing.routes(),
            agents: self.routing.agents(),
            health: self.routing.health(),
            records: &self.records,
            management: self.management.as_ref(),
            revocations: &self.revocations.list.active,
            history: self.history(),
            traffic: &self.traffic,
            acme: &self.acme.report,
            renewal_deadlines: &self.renewal_deadlines,
            config_digests: &self.config_digests,
            file_status: &self.file_status,
            has_outdated_routes: self.has_outdated_routes(),
            is_near_revocation_limit: self.revocations.list.len()
                >= super::revocations::list::CAPACITY_WARNING_THRESHOLD,
            is_usage_storage_full: self.usage_ledger.is_full(),
        }
    }

    pub(super) fn cluster_view(&self) -> ClusterView<'_> {
        let now = self.clock.now();
        let nodes = || self.peers().iter();
        let cluster = self.cluster.as_ref();
        let responsive = nodes()
            .filter(|(node, _)| cluster.is_some_and(|cluster| cluster.is_responsive(**node)));
        let rejecting = nodes().filter(|(node, _)| {
            cluster.is_some_and(|cluster| cluster.reachability.rejects_handshakes(**node))
        });
        ClusterView {
            now,
            node_name: &self.config.node_id,
            gossip: self.gossip(),
            peers: self.peers(),
            roster: self.roster(),
            responsive_nodes: responsive.map(|(node, _)| *node).collect(),
            rejecting_nodes: rejecting.map(|(_, peer)| peer.id.clone()).collect(),
            join_failures: cluster
                .map(|cluster| cluster.join_failures(now, &self.records))
                .unwrap_or_default(),
            is_catching_up: self.is_catching_up(),
            missing_rules_warning: self.missing_rules_warning(),
        }
    }

    fn peers(&self) -> &Peers {
        peers_of(self.cluster.as_ref())
    }

    fn query_context<'a>(&'a self, request: &'a Request) -> Context<'a> {
        Context {
            now: self.clock.now(),
            node_name: &self.config.node_id,
            request,
            registry: &self.snapshot.registry,
        }
    }
}
