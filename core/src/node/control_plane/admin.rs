//! Dispatches the requests of the admin API, and connects its queries to the workers and the
//! cluster.

use super::ControlPlane;
use super::membership::Purpose;
use crate::basics::machine::Machine as _;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::node::api::admin::queries::{Action, Input};
use crate::node::api::admin::{Operation, Request, Response};
use crate::node::api::node_view::{ClusterView, NodeView};
use crate::node::api::query::response::MissingNodes;
use crate::node::api::query::{Answer, Context, Job};
use crate::node::message::ToWorker;
use crate::node::model::status::AdminPage;

impl ControlPlane {
    pub(super) fn handle_admin_request(&mut self, request: Arc<Request>) {
        if request.caller.has_lost_access(&self.snapshot.registry) {
            return self.io.respond(request.id, Response::Error(Reason::Unauthenticated));
        }
        match &request.operation {
            Operation::Query(job, Some(node))
                if !job.is_cluster_wide() && *node != self.config.node_id =>
            {
                let now = self.io.now();
                let target = job.peer_request_target();
                let sent = self.membership.forward_status_query(now, request.id, node, target);
                if let Err(reason) = sent {
                    self.io.respond(request.id, Response::Error(reason));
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
            Operation::Manage(_) => self.write_lock.enqueue(self.io.now(), request),
            Operation::RenewCertificate(name) => {
                self.audit(&request, "renew", format!("certificate {name}"));
                self.acme.renew(&mut self.io, request.id, name);
            }
            Operation::EditRevocations(edit) => self.edit_revocations(&request, edit.clone()),
        }
    }

    pub(super) fn send_to_queries(&mut self, input: Input) {
        self.queries.handle(self.io.now(), input);
        self.pump_queries();
    }

    pub(super) fn pump_queries(&mut self) {
        while let Some(action) = self.queries.poll() {
            match action {
                Action::QueryWorker(worker, query, request) => {
                    self.io.send_to_worker(worker, ToWorker::Query(query, request));
                }
                Action::QueryControlPlane(query, request, mut job) => {
                    job.gather_node(&self.view(), &self.query_context(&request));
                    self.queries.handle(self.io.now(), Input::ControlPlanePart(query, job));
                }
                Action::QueryPeer { query, node, addr, target, deadline } => {
                    let purpose = Purpose::QueryPart(query, node, target);
                    self.membership.send_request(&mut self.io, purpose, addr, deadline);
                }
                Action::Finish(request, job, missing) => self.finish_query(&request, job, missing),
                Action::Respond(id, response) => self.io.respond(id, response),
            }
        }
    }

    fn finish_query(&mut self, request: &Request, job: Job, missing: MissingNodes) {
        let answer = job.finish(&self.view(), &self.query_context(request), missing);
        match answer {
            Answer::Response(response) => self.io.respond(request.id, response),
            Answer::Metrics(mut metrics, counters) => {
                metrics.tally = self.queries.sum_counters(counters);
                let page = self.config.renderer.render_page(AdminPage::Metrics(&metrics));
                self.io.respond(request.id, Response::Http(Box::new(page)));
            }
            Answer::Edit(edit) => self.edit_revocations(request, edit),
        }
    }

    pub(super) fn cluster_view(&self) -> ClusterView<'_> {
        self.membership.view(self.io.now(), &self.records, self.missing_rules_warning())
    }

    fn view(&self) -> NodeView<'_> {
        let readiness = self.lifecycle.readiness(self.snapshot.registry.is_pending);
        NodeView {
            now: self.io.now(),
            config: &self.config,
            snapshot: &self.snapshot,
            readiness,
            cluster: self.cluster_view(),
            routes: self.routing.routes(),
            agents: self.routing.agents(),
            health: self.routing.health(),
            records: &self.records,
            management: &self.management,
            revocations: self.revocations.active(),
            history: self.history(),
            traffic: &self.traffic,
            acme: self.acme.report(),
            renewal_deadlines: self.diagnostics.renewal_deadlines(),
            config_digests: self.diagnostics.config_digests(),
            file_status: self.diagnostics.file_status(),
            seed_route: self.diagnostics.seed_route(),
            has_outdated_routes: self.diagnostics.has_outdated_routes(self.io.now()),
            is_near_revocation_limit: self.revocations.is_near_limit(),
            is_usage_storage_full: self.usage.is_storage_full(),
        }
    }

    fn query_context<'a>(&'a self, request: &'a Request) -> Context<'a> {
        Context {
            now: self.io.now(),
            node_name: &self.config.node_id,
            request,
            registry: &self.snapshot.registry,
        }
    }
}
