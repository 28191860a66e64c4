//! The released letters about status queries.
//!
//! `Letter` specifies that the worker which receives a query collects its parts, and has no way to
//! carry a finished report. The released worker therefore still collects them. The queries that
//! were added later, and the removal of revocations, have no letters at all.

use super::letter::Letter;
use super::status_types::{Inquiry, NodePart, Part, Report};
use crate::access::quotas::{QuotaRequest, RateReceipt};
use crate::basics::id::{QueryId, WorkerId};
use crate::basics::machine::Machine;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::cluster::management::Registry;
use crate::interface::host::{Action, Address, Input};
use crate::node::api::admin::{Caller, Operation, Request, Response};
use crate::node::api::cluster_query::Job;
use crate::node::api::cluster_query::WorkerView as _;
use crate::node::api::status_query::{StatusQuery, WorkerCounters};
use crate::node::control_plane::ControlPlane;
use crate::node::message::{Message, ToControlPlane, ToWorker};
use crate::node::worker::Worker;
use crate::routing::TenantFilter;
use crate::server::Settings;

/// The queries for which a released worker is collecting parts.
#[derive(Debug)]
pub(super) struct Collector {
    open: BTreeMap<QueryId, (StatusQuery, Instant)>,
    worker_counters: WorkerCounters,
    replies: VecDeque<Action<Letter>>,
    settings: Arc<Settings>,
}

impl Collector {
    pub(super) fn new(settings: Arc<Settings>) -> Self {
        Self {
            open: BTreeMap::new(),
            worker_counters: WorkerCounters::new(),
            replies: VecDeque::new(),
            settings,
        }
    }

    pub(super) fn handle(&mut self, worker: &mut Worker, now: Instant, input: Input<Letter>) {
        let convert = |letter: Letter| letter.into_message(Address::Worker(WorkerId(0)));
        if let Input::Letter(Letter::Reported(ask, part)) = input {
            if let Some(response) = self.add(ask, *part) {
                self.open.remove(&ask);
                respond(worker, now, ask, response);
            }
        } else if let Input::Letter(Letter::Inquire(inquiry)) = input {
            self.tick(worker, now);
            let (id, part) = worker.view().status_part(&inquiry.query, TenantFilter::ALL);
            self.replies.push_back(report(inquiry.by, inquiry.ask, Part::Worker(id, part.into())));
        } else if let Some(input) = input.translate(convert) {
            worker.handle(now, input);
        }
    }

    /// Answers the queries that have timed out with the parts received so far.
    pub(super) fn tick(&mut self, worker: &mut Worker, now: Instant) {
        for (ask, (query, _)) in self.open.extract_if(.., |_, (_, due)| *due <= now) {
            respond(worker, now, ask, query.finish(&mut self.worker_counters, self.settings.about));
        }
        worker.tick(now);
    }

    pub(super) fn poll(&mut self, worker: &mut Worker) -> Option<Action<Letter>> {
        while self.replies.is_empty() {
            let action = poll_worker(worker)?;
            let Action::Letter {
                letter: Message::ControlPlane(ToControlPlane::AdminRequest(request)),
                ..
            } = action
            else {
                match action.translate(Letter::from_message) {
                    Some(action) => return Some(action),
                    None => continue,
                }
            };
            let ask = request.id.1;
            let writes = self.settings.write.is_some();
            let reason = match request.job() {
                // An inquiry cannot carry the filter.
                Some(job) if job.tenant().is_some() => Reason::InvalidQuery,
                Some(Job::Status(query)) if writes => {
                    let mut query = StatusQuery::clone(query);
                    query.gather_worker(&worker.view(), &Registry::default());
                    self.open.insert(ask, (query, request.deadline));
                    return inquire(Address::Node, &request);
                }
                None if writes => Reason::NotImplemented,
                Some(_) | None => Reason::NotFound,
            };
            // The worker's clock never goes back, so it keeps its current time.
            respond(worker, Instant::ZERO, ask, Response::Error(reason));
        }
        self.replies.pop_front()
    }

    /// Adds a part, and returns the response if the query is complete.
    fn add(&mut self, ask: QueryId, part: Part) -> Option<Response> {
        let (query, _) = self.open.get_mut(&ask)?;
        match part {
            Part::Worker(worker, part) => query.worker_parts.extend([(worker, part.into())]),
            Part::Node(part, workers) => query.control_plane_part = Some((part.into(), workers)),
            Part::Other(status, json) => return Some(Response::Json(status, json)),
            Part::Refused(reason) => return Some(Response::Error(reason)),
        }
        query.missing_worker_count().filter(|silent| *silent == 0)?;
        Some(self.open.remove(&ask)?.0.finish(&mut self.worker_counters, self.settings.about))
    }
}

/// Polls a worker. `Letter` has no receipts for the usage of rate limits, so the worker confirms
/// its own reports, and relies on the control plane's updates about exceeded limits.
fn poll_worker(worker: &mut Worker) -> Option<Action<Message>> {
    let action = worker.poll()?;
    let Action::Letter {
        letter: Message::ControlPlane(ToControlPlane::RateUsage(_, usage)), ..
    } = action
    else {
        return Some(action);
    };
    worker.handle_rate_receipts(&usage.iter().map(RateReceipt::local).collect::<Vec<_>>());
    Some(ToControlPlane::Quota(QuotaRequest::CountRates(usage)).send())
}

fn respond(worker: &mut Worker, now: Instant, ask: QueryId, response: Response) {
    worker.handle(now, Input::Letter(Message::Worker(ToWorker::AdminResponse(ask, response))));
}

/// Converts a letter to the control plane.
pub(super) fn to_control_plane(letter: Letter) -> Option<Message> {
    let Letter::Inquire(inquiry) = letter else { return letter.into_message(Address::Node) };
    let Inquiry { by, ask, query, node } = *inquiry;
    let operation = Operation::Query(Job::Status(Box::new(StatusQuery::new(query))), node);
    let request = Request { id: (by, ask), ..Request::new(Caller::Anonymous, operation) };
    Some(Message::ControlPlane(ToControlPlane::AdminRequest(Arc::new(request))))
}

/// Converts an action of the control plane, which then receives no data from the workers.
pub(super) fn from_node(
    node: &mut ControlPlane,
    workers: u16,
    action: Action<Message>,
) -> Option<Action<Letter>> {
    let Action::Letter { to: Address::Worker(to), letter: Message::Worker(message) } = action
    else {
        return action.translate(Letter::from_message);
    };
    if let ToWorker::Query(query, request) = message {
        let empty =
            Message::ControlPlane(ToControlPlane::QueryResult(query, request.job()?.clone()));
        node.handle(Instant::ZERO, Input::Letter(empty));
        return inquire(Address::Worker(to), &request).filter(|_| to != request.id.0);
    }
    let ToWorker::AdminResponse(ask, response) = message else {
        return message.send(to).translate(Letter::from_message);
    };
    // The released reports have no warnings.
    let response = if let Response::Uncertain(inner, _) = response { *inner } else { response };
    let part = match response {
        Response::Json(status, json) => Part::Other(status, json),
        Response::Error(reason) => Part::Refused(reason),
        Response::Http(_) | Response::Uncertain(..) => Part::Refused(Reason::NotFound),
        Response::Report(report) => match Report::from(*report) {
            Report::Metrics(all, _) => Part::Node(NodePart::Numbers(all.numbers.into()), workers),
            Report::Nodes(list) => Part::Node(NodePart::Nodes(list), workers),
            Report::Tunnels(_) | Report::Revoked(..) => Part::Node(NodePart::Nothing, workers),
            Report::Endpoints(list) => Part::Node(NodePart::Endpoints(list), 0),
            Report::Endpoint(report) => Part::Node(NodePart::Endpoint(Some(report)), 0),
            Report::Gossip(numbers) => Part::Node(NodePart::Gossip(numbers), 0),
            Report::Revocations(list) => Part::Node(NodePart::Revocations(list), 0),
        },
    };
    Some(report(to, ask, part))
}

fn inquire(to: Address, request: &Request) -> Option<Action<Letter>> {
    let Operation::Query(Job::Status(status), node) = &request.operation else { return None };
    let (by, ask) = request.id;
    let query = status.query.clone();
    let node = node.clone();
    Some(Action::Letter { to, letter: Letter::Inquire(Box::new(Inquiry { by, ask, query, node })) })
}

fn report(to: WorkerId, ask: QueryId, part: Part) -> Action<Letter> {
    Action::Letter { to: Address::Worker(to), letter: Letter::Reported(ask, Box::new(part)) }
}
