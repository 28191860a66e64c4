//! Dispatches the requests of the admin API, and connects its queries to the workers and the
//! cluster.

use super::peer_request::Purpose;
use super::revocations::Edit;
use super::{Node, revocations};
use crate::basics::machine::Machine as _;
use crate::basics::reason::Reason;
use crate::cluster::gossip;
use crate::server::admin::queries::{Action, Input};
use crate::server::admin::{Operation, Request, RequestId, Response};
use crate::server::cluster_query::{Context, Job};
use crate::server::message::ToWorker;
use alloc::format;
use alloc::sync::Arc;

impl Node {
    pub(super) fn handle_admin_request(&mut self, request: Arc<Request>) {
        if self.has_lost_access(&request) {
            return self.respond(request.id, Response::Error(Reason::Unauthenticated));
        }
        match &request.operation {
            Operation::Query(job @ Job::Status(_), Some(node))
                if *node != self.settings.node_id =>
            {
                let now = self.clock.now();
                let sent = self.cluster.as_mut().ok_or(Reason::UnknownNode);
                let sent = sent.and_then(|it| it.forward(now, request.id, node, job.peer_target()));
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
            Operation::Manage(command) => self.manage(&request, command),
            Operation::Renew(name) => {
                self.audit(&request, "renew", format!("certificate {name}"));
                self.renew_certificate(request.id, name);
            }
            Operation::Revocations(edit) => {
                let edit = edit.clone();
                self.edit_revocations(&request, edit);
            }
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
                Action::AskWorker(worker, query, request) => {
                    self.send_to_worker(worker, ToWorker::Gather(query, request));
                }
                Action::AskNode(query, request, mut job) => {
                    job.gather_node(self, &self.query_context(&request));
                    self.queries.handle(self.clock.now(), Input::NodePart(query, job));
                }
                Action::AskPeer { query, node, addr, target, due } => {
                    if let Some(cluster) = &mut self.cluster {
                        cluster.dial(Purpose::Part(query, node, target), addr, due);
                        self.actions.append(&mut cluster.actions);
                    }
                }
                Action::Finish(request, job, missing) => {
                    let json = job.finish(self, &self.query_context(&request), &missing);
                    self.respond(request.id, json.into());
                }
                Action::Revoke(request, edit) => {
                    self.edit_revocations(&request, edit);
                }
                Action::Respond(id, response) => self.respond(id, response),
            }
        }
    }

    fn edit_revocations(&mut self, request: &Arc<Request>, mut edit: Edit) {
        if let Edit::Add { revocation, .. } = &mut edit {
            *revocation = self.clocks().postdate(revocation);
        }
        let (action, of, name) = match &edit {
            Edit::Add { revocation, .. } => ("revoke", revocation.of, &revocation.name),
            Edit::Remove(of, name) => ("unrevoke", *of, name),
        };
        let object = format!("{} {}", of.word(), name.without_issuer().text());
        let before = self.records.summary();
        self.send_to_revocations(revocations::Input::Edit(Arc::clone(request), edit));
        if self.records.summary() != before {
            self.audit(request, action, object);
        }
    }

    /// Adds warnings about the cluster to the confirmation of a change of revocations. Returns an
    /// error instead if a new revocation may miss tokens.
    pub(super) fn qualify(&self, mut response: Response) -> Response {
        let Response::Report(report) = &mut response else { return response };
        let Some(receipt) = &mut report.1.receipt else { return response };
        if !self.join_failures().is_empty() {
            receipt.warnings.push(ISOLATED.into());
        }
        if let Some(added) = &receipt.added {
            let clocks = self.clocks();
            if let Some(skew) = clocks.uncovered(added) {
                let why = format!(
                    "the revocation is in effect but may miss recent tokens, because {}: correct \
                     the clocks and repeat the request, or revoke the tokens by ID",
                    skew.describe()
                );
                return revocations::refusal(Reason::Internal, &why);
            }
            let worst = clocks.skews().max_by_key(|skew| skew.seconds.abs());
            receipt.warnings.extend(worst.map(|it| it.describe() + "; synchronize the clocks"));
        }
        response
    }

    fn query_context<'a>(&'a self, request: &'a Request) -> Context<'a> {
        Context { now: self.clock.now(), node: &self.settings.node_id, request }
    }
}

const ISOLATED: &str = "this node cannot join the cluster, so the other nodes lack this change: \
    repeat it on one of them, and see pico status";
