//! Runs cluster-wide queries: asks the workers and the other nodes for their parts, and merges them.

use super::Node;
use crate::gossip::{self, State};
use crate::id::WorkerId;
use crate::reason::Reason;
use crate::server::cluster_query::response::{Absence, Missing, Response};
use crate::server::cluster_query::{Context, Job, Origin, PART_PREFIX, Refusal, Request};
use crate::server::message::ToWorker;
use crate::server::status::{PREFIX, Part};
use crate::time::Instant;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::format;
use alloc::string::String;
use core::net::SocketAddr;

/// The cluster-wide queries in progress, by the ID of their current round.
#[derive(Default, Debug)]
pub(super) struct ClusterQueries {
    rounds: BTreeMap<u64, Round>,
    started: u64,
    /// The number of requests to other nodes that are in flight.
    requests: usize,
}

/// One round of a query. The parts are merged into `request.job` as they arrive.
#[derive(Debug)]
struct Round {
    request: Request,
    /// This node's part, until all workers have replied.
    local: Option<Local>,
    /// The nodes that have not been asked yet, and whether each is suspected of having failed.
    queued: VecDeque<(String, SocketAddr, bool)>,
    /// The nodes that have been asked and have not responded.
    asked: BTreeSet<String>,
    missing: Missing,
    is_last: bool,
    due: Instant,
}

#[derive(Debug)]
struct Local {
    job: Job,
    /// The number of workers that have not replied.
    workers: u16,
    due: Instant,
}

impl ClusterQueries {
    pub(super) fn deadline(&self) -> Option<Instant> {
        let due = |round: &Round| round.local.as_ref().map_or(round.due, |local| local.due);
        self.rounds.values().map(due).min()
    }
}

impl Node {
    /// Starts a query from an operator or from another node.
    pub(super) fn start_cluster_query(&mut self, request: Request) {
        // Each origin has its own limit, so that operators cannot crowd out other nodes.
        let rounds = self.cluster_queries.rounds.values();
        if rounds.filter(|round| round.request.origin == request.origin).count() >= QUERIES_MAX {
            return self.respond(&request, Refusal::from(Reason::Overloaded).response());
        }
        let is_member = |name: &str| {
            name == self.settings.node_id || self.members().any(|member| member.id.as_str() == name)
        };
        if request.only.as_deref().is_some_and(|name| !is_member(name)) {
            return self.respond(&request, Refusal::from(Reason::UnknownNode).response());
        }
        let is_last = request.origin == Origin::Peer;
        self.start_round(request, Missing::new(), is_last);
        self.advance_cluster_queries();
    }

    /// Merges a worker's part.
    pub(super) fn add_worker_part(&mut self, id: u64, job: Job) {
        let round = self.cluster_queries.rounds.get_mut(&id);
        // The round has stopped waiting if the worker replied too late.
        if let Some(local) = round.and_then(|round| round.local.as_mut()) {
            local.job.merge(job);
            local.workers = local.workers.saturating_sub(1);
            self.advance_cluster_queries();
        }
    }

    /// Merges another node's part, or records why it is missing.
    pub(super) fn add_peer_part(
        &mut self,
        id: u64,
        node: String,
        result: Result<Response, Reason>,
    ) {
        self.cluster_queries.requests = self.cluster_queries.requests.saturating_sub(1);
        if let Some(round) = self.cluster_queries.rounds.get_mut(&id) {
            let absence = match result {
                Ok((200, json)) => match round.request.job.merge_json(&json) {
                    Some(complete) => (!complete).then_some(Absence::Partial),
                    None => Some(Absence::Failed),
                },
                Ok((400 | 404, _)) => Some(Absence::Unsupported),
                Ok((503, _)) => Some(Absence::Overloaded),
                Ok((504, _)) | Err(Reason::NodeTimeout) => Some(Absence::Timeout),
                Ok(_) => Some(Absence::Failed),
                Err(_) => Some(Absence::Unreachable),
            };
            round.asked.remove(&node);
            round.missing.extend(absence.map(|absence| (node, absence)));
        }
        self.advance_cluster_queries();
    }

    /// Finishes the rounds that are complete or have timed out, and sends queued requests.
    pub(super) fn advance_cluster_queries(&mut self) {
        let now = self.clock.now();
        // A second round has a higher ID than the first, so this loop also reaches it.
        let mut next = 0;
        while let Some(id) = self.cluster_queries.rounds.range(next..).next().map(|(id, _)| *id)
            && let Some(mut round) = self.cluster_queries.rounds.remove(&id)
        {
            next = id + 1;
            if let Some(local) = round.local.take_if(|local| local.workers == 0 || local.due <= now)
            {
                self.finish_local_part(&mut round, local);
            }
            let is_complete = round.queued.is_empty() && round.asked.is_empty();
            if round.local.is_none() && (is_complete || round.due <= now) {
                self.finish_round(round);
            } else {
                self.ask_peers(id, &mut round);
                self.cluster_queries.rounds.insert(id, round);
            }
        }
    }

    /// Iterates over the other nodes, including dead ones, except those that have left.
    fn members(&self) -> impl Iterator<Item = &gossip::Member> {
        let views = self.gossip().into_iter().flat_map(gossip::Machine::views);
        views.map(|view| view.member).filter(|member| member.state != State::Left)
    }

    /// Starts a round. The nodes that were `missing` from an earlier round are not asked again.
    fn start_round(&mut self, request: Request, mut missing: Missing, is_last: bool) {
        self.cluster_queries.started += 1;
        let (id, now) = (self.cluster_queries.started, self.clock.now());
        let is_wanted = |name: &str| request.only.as_deref().is_none_or(|only| only == name);
        let mut queued = VecDeque::new();
        for member in self.members().filter(|_| request.origin == Origin::Operator) {
            let name = member.id.as_str();
            if !is_wanted(name) || missing.get(name).is_some_and(|why| *why != Absence::Partial) {
                continue;
            }
            if member.state.is_live() {
                queued.push_back((name.into(), member.addr, member.state == State::Suspect));
            } else {
                missing.insert(name.into(), Absence::Dead);
            }
        }
        let limits = &self.settings.limits;
        let local = is_wanted(&self.settings.node_id).then(|| Local {
            job: request.job.clone(),
            workers: if request.job.asks_workers() { self.workers } else { 0 },
            due: now + limits.status_timeout,
        });
        let due = now + limits.status_remote_timeout;
        for worker in 0..local.as_ref().map_or(0, |local| local.workers) {
            let message = ToWorker::Gather(id, request.unix, request.job.clone());
            self.send_to_worker(WorkerId(worker), message);
        }
        let round = Round { request, local, queued, asked: BTreeSet::new(), missing, is_last, due };
        self.cluster_queries.rounds.insert(id, round);
    }

    fn ask_peers(&mut self, id: u64, round: &mut Round) {
        let Some(cluster) = &mut self.cluster else { return };
        while self.cluster_queries.requests < REQUESTS_MAX
            && round.asked.len() < REQUESTS_PER_QUERY
            && let Some((node, addr, is_suspect)) = round.queued.pop_front()
        {
            // A node that has probably failed must not delay every query by the full timeout.
            let soon = self.clock.now() + self.settings.limits.status_timeout;
            let due = if is_suspect { soon.min(round.due) } else { round.due };
            let rest = round.request.target.strip_prefix("/status/").unwrap_or_default();
            let target = format!("{PREFIX}{PART_PREFIX}{rest}");
            cluster.request_part(id, node.clone(), target, addr, due);
            round.asked.insert(node);
            self.cluster_queries.requests += 1;
        }
        self.actions.append(&mut cluster.actions);
    }

    fn finish_local_part(&self, round: &mut Round, mut local: Local) {
        local.job.gather_node(self, &self.query_context(round.request.unix));
        if round.request.origin == Origin::Peer {
            round.request.job = local.job;
        } else {
            round.request.job.merge(local.job);
        }
        if local.workers > 0 {
            round.missing.insert(self.settings.node_id.clone(), Absence::Partial);
        }
    }

    fn finish_round(&mut self, round: Round) {
        let Round { mut request, queued, asked, mut missing, is_last, .. } = round;
        missing.extend(asked.into_iter().map(|node| (node, Absence::Timeout)));
        missing.extend(queued.into_iter().map(|(node, ..)| (node, Absence::Overloaded)));
        if !is_last && let Some(target) = request.job.next_round() {
            match Job::parse(&target) {
                Ok((job, _)) => (request.job, request.target) = (job, target),
                Err(refusal) => return self.respond(&request, refusal.response()),
            }
            return self.start_round(request, missing, true);
        }
        let (worker, ask) = request.requester;
        let (status, body) = match request.origin {
            Origin::Peer => request.job.respond_to_peer(missing.is_empty()),
            Origin::Operator => {
                request.job.respond_to_operator(self, &self.query_context(request.unix), &missing)
            }
        };
        self.report(worker, ask, Part::Other(status, body));
    }

    fn respond(&mut self, request: &Request, (status, body): Response) {
        let (worker, ask) = request.requester;
        self.report(worker, ask, Part::Other(status, body));
    }

    fn query_context(&self, unix: u64) -> Context<'_> {
        Context { now: self.clock.now(), unix, node: &self.settings.node_id }
    }
}

/// The maximum number of queries in progress from operators, and also from other nodes.
const QUERIES_MAX: usize = 32;
/// The maximum number of requests for parts in flight. Further requests wait.
const REQUESTS_MAX: usize = 48;
/// The maximum number of nodes that one query waits for at a time.
const REQUESTS_PER_QUERY: usize = 16;
