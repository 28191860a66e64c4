//! Dispatches the requests of the admin API, and connects its queries to the workers and the
//! cluster.

use super::ControlPlane;
use super::peer_request::Purpose;
use crate::basics::machine::Machine as _;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::cluster::gossip;
use crate::server::admin::queries::{Action, Input};
use crate::server::admin::{Operation, Request, RequestId, Response};
use crate::server::cluster_query::{Context, Job};
use crate::server::message::ToWorker;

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
            Operation::Query(..) => {
                let views = self.gossip().into_iter().flat_map(gossip::Machine::views);
                let members = views.map(|view| view.member);
                let members =
                    members.map(|it| (it.id.as_str().into(), it.boot, it.addr, it.state)).collect();
                self.send_to_queries(Input::Start(request, members));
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
                    job.gather_node(self, &self.query_context(&request));
                    self.queries.handle(self.clock.now(), Input::ControlPlanePart(query, job));
                }
                Action::QueryPeer { query, node, addr, target, deadline } => {
                    if let Some(cluster) = &mut self.cluster {
                        cluster.start_peer_request(
                            Purpose::QueryPart(query, node, target),
                            addr,
                            deadline,
                        );
                        self.actions.append(&mut cluster.actions);
                    }
                }
                Action::Finish(request, job, missing) => {
                    let json = job.query.finish(self, &self.query_context(&request), &missing);
                    self.respond(request.id, json.into());
                }
                Action::Revoke(request, edit) => {
                    self.edit_revocations(&request, edit);
                }
                Action::Respond(id, response) => self.respond(id, response),
            }
        }
    }

    fn query_context<'a>(&'a self, request: &'a Request) -> Context<'a> {
        Context {
            now: self.clock.now(),
            node_name: &self.config.node_id,
            request,
            registry: self.registry(),
        }
    }
}
