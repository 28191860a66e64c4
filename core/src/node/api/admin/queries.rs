//! Runs the queries of the admin API: asks the workers and the other nodes for their parts, and
//! merges the parts.

use super::{Operation, Request, RequestId, Response};
use crate::basics::id::{InstanceId, WorkerId};
use crate::basics::machine::Machine;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::cluster::api::MissingReason;
use crate::cluster::gossip::State;
use crate::node::api::query::metrics::WorkerCounters;
use crate::node::api::query::response::MissingNodes;
use crate::node::api::query::{Job, QueryError};
use crate::node::model::config::NodeConfig;
use crate::node::model::counters::Counters;

/// The queries in progress on a node.
#[derive(Debug)]
pub(in crate::node) struct Queries {
    open: BTreeMap<u64, Query>,
    last_id: u64,
    /// The number of requests to other nodes that are in flight.
    peer_requests_in_flight: usize,
    /// The counters that each worker last reported. They stand in for a worker that does not reply,
    /// so that no counter ever decreases.
    worker_counters: WorkerCounters,
    workers: u16,
    config: Arc<NodeConfig>,
    actions: VecDeque<Action>,
}

/// The name, instance ID, gossip address and state of another node.
pub(in crate::node) type Member = (String, InstanceId, SocketAddr, State);

/// An input to [`Queries`]. A number identifies the query.
#[derive(Debug)]
pub(in crate::node) enum Input {
    /// Starts a query in a cluster with these other responsive members and these missing nodes.
    Start(Arc<Request>, Vec<Member>, MissingNodes),
    /// The result of an [`Action::QueryWorker`].
    WorkerPart(u64, Job),
    /// The result of an [`Action::QueryControlPlane`].
    ControlPlanePart(u64, Job),
    /// The result of an [`Action::QueryPeer`], with the name of the node.
    PeerPart(u64, String, Result<(u16, Bytes), Reason>),
}

/// An action of [`Queries`].
#[derive(Debug)]
pub(in crate::node) enum Action {
    /// Request a worker's part.
    QueryWorker(WorkerId, u64, Arc<Request>),
    /// Add the control plane's part to the merged parts of the workers, before the next tick.
    QueryControlPlane(u64, Arc<Request>, Job),
    /// Request another node's part. The result must always follow.
    QueryPeer {
        query: u64,
        node: String,
        addr: SocketAddr,
        target: String,
        deadline: Instant,
    },
    /// Turn the merged parts into the result.
    Finish(Arc<Request>, Job, MissingNodes),
    Respond(RequestId, Response),
}

/// One query. The parts are merged into `job` as they arrive.
#[derive(Debug)]
struct Query {
    request: Arc<Request>,
    job: Job,
    local_progress: LocalProgress,
    /// The nodes that have not been asked yet.
    queued_nodes: VecDeque<Member>,
    /// The nodes that have been asked and have not responded.
    awaited_nodes: BTreeMap<String, InstanceId>,
    missing_nodes: MissingNodes,
    deadline: Instant,
}

/// The progress of this node's own part.
#[derive(Debug)]
enum LocalProgress {
    /// Holds the parts so far, the number of workers that have not replied, and their timeout.
    Workers(Job, u16, Instant),
    Node,
    Done,
}

impl Queries {
    pub(in crate::node) fn new(workers: u16, config: Arc<NodeConfig>) -> Self {
        Self {
            open: BTreeMap::new(),
            last_id: 0,
            peer_requests_in_flight: 0,
            worker_counters: WorkerCounters::default(),
            workers,
            config,
            actions: VecDeque::new(),
        }
    }

    /// Stores the counters of the workers that have replied, and returns the sum for all workers.
    pub(in crate::node) fn sum_counters(&mut self, replied: WorkerCounters) -> Counters {
        self.worker_counters.update(replied);
        self.worker_counters.sum()
    }

    fn start(
        &mut self,
        now: Instant,
        request: Arc<Request>,
        mut members: Vec<Member>,
        mut missing_nodes: MissingNodes,
    ) {
        let Operation::Query(job, only) = &request.operation else {
            return debug_assert!(false, "only queries have parts");
        };
        let is_wanted = |name: &String| only.as_ref().is_none_or(|only| only == name);
        let asks_peers = job.is_cluster_wide() && !request.is_from_peer();
        members.retain(|(name, ..)| asks_peers && is_wanted(name));
        missing_nodes.retain(|name, _| asks_peers && is_wanted(name));
        let is_local = is_wanted(&self.config.node_id);
        if job.is_cluster_wide() && !self.has_slot(&request) {
            return self.refuse(request.id, Reason::Overloaded);
        } else if !is_local && members.is_empty() && missing_nodes.is_empty() {
            return self.refuse(request.id, Reason::UnknownNode);
        }
        self.last_id += 1;
        let id = self.last_id;
        let limits = &self.config.limits;
        let workers = if is_local && job.queries_workers { self.workers } else { 0 };
        let ask = |worker| Action::QueryWorker(WorkerId(worker), id, Arc::clone(&request));
        self.actions.extend((0..workers).map(ask));
        let local = LocalProgress::Workers(job.clone(), workers, now + limits.status_timeout);
        let query = Query {
            job: job.clone(),
            local_progress: if is_local { local } else { LocalProgress::Done },
            missing_nodes,
            queued_nodes: members.into(),
            awaited_nodes: BTreeMap::new(),
            deadline: now + limits.status_remote_timeout,
            request,
        };
        self.open.insert(id, query);
    }

    /// Returns whether another cluster-wide query can start. Each kind of caller has its own limit,
    /// and a tenant gets a slot only while it holds fewer than remain free.
    fn has_slot(&self, new: &Request) -> bool {
        let kind = |request: &Request| (request.is_from_peer(), request.charged_tenant().is_some());
        let open = self.open.values().filter(|query| query.job.is_cluster_wide());
        let rivals = open.map(|query| &*query.request).filter(|request| kind(request) == kind(new));
        let tenants = rivals.clone().filter_map(Request::charged_tenant);
        let held = tenants.filter(|name| Some(*name) == new.charged_tenant()).count();
        rivals.count() + held < QUERIES_MAX
    }

    fn refuse(&mut self, id: RequestId, reason: Reason) {
        self.actions.push_back(Action::Respond(id, QueryError::from(reason).response().into()));
    }

    /// Sends the requests that a query is ready for. Returns whether the query is still waiting.
    fn advance(&mut self, now: Instant, id: u64, query: &mut Query) -> bool {
        match core::mem::replace(&mut query.local_progress, LocalProgress::Node) {
            LocalProgress::Workers(job, silent, due) if silent == 0 || due <= now => {
                let node = (silent > 0).then(|| self.config.node_id.clone());
                query.missing_nodes.extend(node.map(|node| (node, MissingReason::Partial)));
                self.actions.push_back(Action::QueryControlPlane(
                    id,
                    Arc::clone(&query.request),
                    job,
                ));
            }
            local @ (LocalProgress::Workers(..) | LocalProgress::Node | LocalProgress::Done) => {
                query.local_progress = local;
            }
        }
        let is_complete = query.queued_nodes.is_empty() && query.awaited_nodes.is_empty();
        if matches!(query.local_progress, LocalProgress::Done)
            && (is_complete || query.deadline <= now)
        {
            return false;
        }
        let reserved = query.request.charged_tenant().map_or(0, |_| PEER_REQUESTS_MAX / 2);
        while self.peer_requests_in_flight + reserved < PEER_REQUESTS_MAX
            && query.awaited_nodes.len() < REQUESTS_PER_QUERY
            && let Some((node, instance, addr, state)) = query.queued_nodes.pop_front()
        {
            // A node that has probably failed must not delay every query by the full timeout.
            let soon = now + self.config.limits.status_timeout;
            let due =
                if state == State::Suspect { soon.min(query.deadline) } else { query.deadline };
            query.awaited_nodes.insert(node.clone(), instance);
            self.peer_requests_in_flight += 1;
            let target = query.job.peer_request_target();
            self.actions.push_back(Action::QueryPeer {
                query: id,
                node,
                addr,
                target,
                deadline: due,
            });
        }
        true
    }

    fn finish(
        &mut self,
        Query { request, job, queued_nodes, awaited_nodes, missing_nodes: mut missing, .. }: Query,
    ) {
        missing.extend(awaited_nodes.into_keys().map(|node| (node, MissingReason::Timeout)));
        missing
            .extend(queued_nodes.into_iter().map(|(node, ..)| (node, MissingReason::Overloaded)));
        self.actions.push_back(Action::Finish(request, job, missing));
    }
}

impl Query {
    /// Merges another node's part, or records why it is missing.
    fn add_peer_part(&mut self, node: String, result: Result<(u16, Bytes), Reason>) {
        let Some(instance) = self.awaited_nodes.remove(&node) else {
            return debug_assert!(false, "{node} was not asked");
        };
        let absence = match result {
            Ok((200, json)) => self.job.merge_json(instance, &json).err(),
            Ok((400 | 404, _)) => Some(MissingReason::Unsupported),
            Ok((503, _)) => Some(MissingReason::Overloaded),
            Ok((504, _)) | Err(Reason::NodeTimeout) => Some(MissingReason::Timeout),
            Ok(_) => Some(MissingReason::Failed),
            Err(_) => Some(MissingReason::Unreachable),
        };
        if let Some(absence) = absence {
            self.missing_nodes.insert(node, absence);
        }
    }

    fn add_node_part(&mut self, part: Job) {
        self.local_progress = LocalProgress::Done;
        if self.job.is_cluster_wide() && !self.request.is_from_peer() {
            self.job.merge(part);
        } else {
            self.job = part;
        }
    }
}

impl Machine for Queries {
    type Input = Input;
    type Action = Action;

    /// Ignores a part that arrives after its timeout.
    fn handle(&mut self, now: Instant, input: Input) {
        match input {
            Input::Start(request, members, missing) => self.start(now, request, members, missing),
            Input::WorkerPart(id, part) => {
                let local = self.open.get_mut(&id).map(|query| &mut query.local_progress);
                if let Some(LocalProgress::Workers(job, silent, _)) = local {
                    job.merge(part);
                    *silent = silent.saturating_sub(1);
                }
            }
            Input::ControlPlanePart(id, part) => {
                _ = self.open.get_mut(&id).map(|query| query.add_node_part(part));
            }
            Input::PeerPart(id, node, result) => {
                self.peer_requests_in_flight = self.peer_requests_in_flight.saturating_sub(1);
                _ = self.open.get_mut(&id).map(|query| query.add_peer_part(node, result));
            }
        }
        self.tick(now);
    }

    fn tick(&mut self, now: Instant) {
        let mut open = core::mem::take(&mut self.open);
        let over = open.extract_if(.., |id, query| !self.advance(now, *id, query));
        for (_, query) in over.collect::<Vec<_>>() {
            self.finish(query);
        }
        self.open = open;
    }

    fn poll(&mut self) -> Option<Action> {
        self.actions.pop_front()
    }

    fn deadline(&self) -> Option<Instant> {
        let due = |query: &Query| match query.local_progress {
            LocalProgress::Workers(.., due) => due,
            LocalProgress::Node | LocalProgress::Done => query.deadline,
        };
        self.open.values().map(due).min()
    }
}

/// The maximum number of cluster-wide queries in progress for each kind of caller.
/// Each worker limits the other queries.
const QUERIES_MAX: usize = 32;
/// The maximum number of requests for parts in flight, of which tenants can use half.
const PEER_REQUESTS_MAX: usize = 48;
/// The maximum number of nodes that one query waits for at a time.
const REQUESTS_PER_QUERY: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::gossip::{NodeId, Settings};
    use crate::node::api::admin::Caller;
    use crate::node::api::query::metrics::MetricsQuery;
    use crate::node::model::status::Format;

    #[test]
    fn query_continues_without_a_worker_that_does_not_reply_in_time() {
        let address = ([127, 0, 0, 1], 8004).into();
        let config =
            NodeConfig::new(Settings::new(NodeId::parse(b"a").unwrap(), InstanceId(1), address, 1));
        let timeout = Instant::ZERO + config.limits.status_timeout;
        let mut queries = Queries::new(2, Arc::new(config));
        let job = Job::new(MetricsQuery(Format::Prometheus));
        let mut request = Request::new(Caller::Anonymous, Operation::Query(job.clone(), None));
        request.deadline = timeout + Duration::from_secs(10);
        queries.handle(
            Instant::ZERO,
            Input::Start(Arc::new(request), Vec::new(), MissingNodes::new()),
        );
        let Some(Action::QueryWorker(_, id, _)) = queries.poll() else {
            panic!("no worker was asked")
        };
        assert!(matches!(queries.poll(), Some(Action::QueryWorker(..))));

        queries.handle(Instant::ZERO, Input::WorkerPart(id, job));
        assert!(queries.poll().is_none());
        queries.tick(timeout);
        assert!(matches!(queries.poll(), Some(Action::QueryControlPlane(..))));
    }
}
