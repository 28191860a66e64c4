//! Dispatches the requests of the admin API, and connects its queries to the workers and the
//! cluster.

use super::ControlPlane;
use super::peer_request::Purpose;
use crate::basics::machine::Machine as _;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::cluster::api::MissingReason;
use crate::cluster::gossip;
use crate::node::api::admin::queries::{Action, Input, Member};
use crate::node::api::admin::{Caller, Operation, Request, RequestId, Response};
use crate::node::api::cluster_query::response::MissingNodes;
use crate::node::api::cluster_query::{Context, Job};
use crate::node::message::ToWorker;
use crate::node::model::roster::Absence;
use crate::node::model::status::Query;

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
                let (members, missing) = self.query_recipients(&request.caller);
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

    /// Returns the other nodes that a cluster-wide query asks, and the known nodes that it lacks.
    fn query_recipients(&self, caller: &Caller) -> (Vec<Member>, MissingNodes) {
        let roster = self.roster();
        let missing: MissingNodes = roster
            .silent(self.clock.now())
            .filter_map(|node| {
                let reason = match node.absence {
                    Absence::Dead => MissingReason::Dead,
                    Absence::Unreachable | Absence::SilentSeed => MissingReason::Unreachable,
                    Absence::Suspect => return None,
                };
                // A seed is named by its address, which tenants must not learn.
                let is_hidden = node.absence == Absence::SilentSeed && caller.tenant().is_some();
                Some((if is_hidden { "seed".into() } else { node.name.clone() }, reason))
            })
            .collect();
        let members = self.gossip().into_iter().flat_map(gossip::Machine::members);
        let members = members
            .filter(|it| roster.state_of(it).is_live() && !missing.contains_key(it.id.as_str()))
            .map(|it| (it.id.as_str().into(), it.boot, it.addr, it.state));
        (members.collect(), missing)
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
            response = response.with_warnings(self.read_warnings(&self.roster(), &request.caller));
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
                    job.gather_node(self, &self.query_context(&request));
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
                    let json = job.query.finish(self, &self.query_context(&request), &missing);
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

    fn query_context<'a>(&'a self, request: &'a Request) -> Context<'a> {
        Context {
            now: self.clock.now(),
            node_name: &self.config.node_id,
            request,
            registry: self.registry(),
        }
    }
}
