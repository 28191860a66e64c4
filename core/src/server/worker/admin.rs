//! Answers status queries from operators and other nodes. The result is assembled from the parts
//! that the control plane and the other workers report before a timeout.

use super::Worker;
use crate::auth::{Revocation, Revoked, RevokedName};
use crate::id::{AskId, ConnId, WorkerId};
use crate::reason::Reason;
use crate::server::answer::{self, Reply};
use crate::server::connection::Kind;
use crate::server::message::{ToNode, ToWorker};
use crate::server::status::details::{Details, Render};
use crate::server::status::{
    Format, Inquiry, Listing, Metrics, NodePart, NodeRow, Numbers, Page, Paging, Part, Query,
    Report, TunnelRow, WorkerPart, listing, tunnel_key,
};
use crate::server::tally::{LinkState, Tally};
use crate::time::Instant;
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::cmp::Ordering;
use core::ops::Bound;

/// The status queries that a worker has in progress.
#[derive(Default, Debug)]
pub(super) struct StatusQueries {
    open: BTreeMap<AskId, StatusQuery>,
    asked: u64,
    /// The counters that each worker last reported. They stand in for a worker that does not reply,
    /// so that no counter ever decreases.
    last: BTreeMap<WorkerId, Tally>,
    render: Option<Render>,
}

/// One status query, and the parts of its result received so far.
#[derive(Debug)]
struct StatusQuery {
    /// The connection that sent the query.
    asker: ConnId,
    query: Query,
    format: Format,
    parts: BTreeMap<WorkerId, WorkerPart>,
    /// The control plane's part, and the number of worker parts to expect.
    node: Option<(NodePart, u16)>,
    details: Option<Box<Details>>,
    due: Instant,
}

impl StatusQueries {
    pub(super) fn new(render: Option<Render>) -> Self {
        Self { render, ..Self::default() }
    }
}

impl StatusQuery {
    fn is_complete(&self) -> bool {
        self.node.as_ref().is_some_and(|(_, workers)| self.missing_replies(*workers) == 0)
    }

    /// Returns how many of the `workers` workers have not replied yet.
    fn missing_replies(&self, workers: u16) -> u16 {
        workers.saturating_sub(u16::try_from(self.parts.len()).unwrap_or(u16::MAX))
    }
}

impl Worker {
    /// Starts a status query, whose response goes to the connection `asker`. If `node` is set, the
    /// query is forwarded to the node with that name.
    pub(super) fn inquire(
        &mut self,
        asker: ConnId,
        query: Query,
        node: Option<String>,
        format: Format,
    ) {
        if let Some(inquiry) = self.open_query(asker, query, node, format) {
            self.send_to_node(ToNode::StatusQuery(inquiry));
        }
    }

    /// Starts a request to revoke a name that only one issuer's tunnels may have.
    pub(super) fn revoke_if_unambiguous(&mut self, asker: ConnId, revocation: Revocation) {
        let query = Query::Revoke(revocation);
        if let Some(inquiry) = self.open_query(asker, query, None, Format::Prometheus) {
            self.send_to_node(ToNode::RevokeIfUnambiguous(inquiry));
        }
    }

    /// Starts a request to remove revocations. Its result is the list of removed revocations.
    pub(super) fn unrevoke(&mut self, asker: ConnId, of: Revoked, name: RevokedName) {
        // Without a renderer for details, the node uses the released messages, which have no
        // removals.
        if self.status_queries.render.is_none() {
            return self.reply(asker, answer::error_response(Reason::NotImplemented, ""));
        }
        let query = Query::Revocations(Paging::default());
        if let Some(inquiry) = self.open_query(asker, query, None, Format::Prometheus) {
            self.send_to_node(ToNode::Unrevoke((self.id, inquiry.ask), of, name));
        }
    }

    /// Registers a cluster-wide query, for which the control plane sends the complete response.
    /// Returns `None` if the query has been refused.
    pub(super) fn await_control_plane(&mut self, asker: ConnId) -> Option<AskId> {
        // Without a renderer for details, the node uses the released messages, which have no such
        // queries.
        if self.status_queries.render.is_none() {
            self.reply(asker, answer::error_response(Reason::NotFound, ""));
            return None;
        }
        // Any query that needs no parts from workers results in the same timeout response.
        let ask = self.open_query(asker, Query::Gossip, None, Format::Prometheus)?.ask;
        let pending = self.status_queries.open.get_mut(&ask)?;
        // A query can take two rounds.
        pending.due = pending.due + self.settings.limits.status_remote_timeout * 2;
        Some(ask)
    }

    /// Registers a query that waits for its parts, or refuses it if too many are in progress.
    fn open_query(
        &mut self,
        asker: ConnId,
        query: Query,
        node: Option<String>,
        format: Format,
    ) -> Option<Box<Inquiry>> {
        if self.status_queries.open.len() >= QUERIES_MAX {
            self.reply(asker, answer::error_response(Reason::Overloaded, ""));
            return None;
        }
        let limits = &self.settings.limits;
        // Changes to revocations wait for the disk, which can take as long as another node.
        let is_slow = node.is_some() || matches!(query, Query::Revoke(_) | Query::Revocations(_));
        let far = if is_slow { limits.status_remote_timeout } else { limits.status_timeout };
        let due = self.clock.now() + limits.status_timeout + far;
        let mut parts = BTreeMap::new();
        if query.concerns_workers() {
            parts.insert(self.id, self.part_of(&query));
        }
        self.status_queries.asked += 1;
        let ask = AskId(self.status_queries.asked);
        let pending = StatusQuery {
            asker,
            query: query.clone(),
            format,
            parts,
            node: None,
            details: None,
            due,
        };
        self.status_queries.open.insert(ask, pending);
        Some(Box::new(Inquiry { by: self.id, ask, query, node }))
    }

    /// Stores the control plane's additions to the result of a query.
    pub(super) fn add_details(&mut self, ask: AskId, details: Box<Details>) {
        if let Some(pending) = self.status_queries.open.get_mut(&ask) {
            pending.details = Some(details);
        }
    }

    /// Sends this worker's part of a status query to the worker that assembles the result.
    pub(super) fn report_part(&mut self, inquiry: &Inquiry) {
        let part = Part::Worker(self.id, self.part_of(&inquiry.query));
        let message = ToWorker::StatusPart(inquiry.ask, Box::new(part));
        self.actions.push_back(message.send(inquiry.by));
    }

    /// Handles one part of a status query's result.
    pub(super) fn reported(&mut self, ask: AskId, part: Part) {
        let Some(pending) = self.status_queries.open.get_mut(&ask) else { return };
        match part {
            Part::Worker(worker, part) => drop(pending.parts.insert(worker, part)),
            Part::Node(part, workers) => pending.node = Some((part, workers)),
            Part::Other(status, bytes) => {
                let asker = pending.asker;
                self.status_queries.open.remove(&ask);
                return self.reply(asker, answer::json(status, &bytes));
            }
            Part::Refused(reason) => {
                let asker = pending.asker;
                self.status_queries.open.remove(&ask);
                return self.reply(asker, answer::error_response(reason, ""));
            }
        }
        if pending.is_complete() {
            self.finish(ask);
        }
    }

    /// Returns when the first status query times out and is answered with the parts received so
    /// far.
    pub(super) fn status_due(&self) -> Option<Instant> {
        self.status_queries.open.values().map(|pending| pending.due).min()
    }

    pub(super) fn tick_status(&mut self, now: Instant) {
        let pending = self.status_queries.open.iter();
        let due = pending.filter(|(_, pending)| pending.due <= now).map(|(ask, _)| *ask);
        for ask in due.collect::<Vec<_>>() {
            self.finish(ask);
        }
    }

    fn finish(&mut self, ask: AskId) {
        let Some(mut pending) = self.status_queries.open.remove(&ask) else { return };
        let (asker, mut details) = (pending.asker, pending.details.take());
        if !self.options.fixed_ports.is_empty() {
            details.get_or_insert_default().fixed_ports.clone_from(&self.options.fixed_ports);
        }
        let reply = match (self.assemble(pending), self.settings.write) {
            (Ok(report), Some(write)) => {
                let page = Page::Report(&self.settings.node_id, &report);
                answer::page(&match self.status_queries.render {
                    Some(render) => render(page, details.as_deref()),
                    None => write(page),
                })
            }
            (Ok(_), None) => answer::error_response(Reason::NotFound, ""),
            (Err(reason), _) => answer::error_response(reason, ""),
        };
        self.reply(asker, reply);
    }

    pub(super) fn reply(&mut self, asker: ConnId, reply: Reply) {
        let now = self.clock.now();
        if let Some(entry) = self.conns.get_mut(asker) {
            entry.with_wall_clock(now, self.wall).replied(now, reply);
            self.touch(asker);
        }
    }

    /// Returns this worker's part of the result of `query`.
    fn part_of(&self, query: &Query) -> WorkerPart {
        match query {
            Query::Metrics => WorkerPart::Tally(Box::new(self.tally())),
            Query::Nodes(_) => WorkerPart::Links(self.link_states()),
            Query::Tunnels(paging) => self.tunnels(paging),
            Query::Revoke(revocation) => {
                WorkerPart::Tunnels(Vec::new(), self.count_revoked_tunnels(revocation))
            }
            Query::Endpoints(_) | Query::Endpoint(_) | Query::Gossip | Query::Revocations(_) => {
                WorkerPart::Nothing
            }
        }
    }

    /// Returns this worker's candidates for a page of the tunnel list: its first tunnels that sort
    /// after the page cursor.
    fn tunnels(&self, paging: &Paging) -> WorkerPart {
        let after = paging.after.as_deref().and_then(tunnel_key);
        let from = after.map_or(Bound::Unbounded, |(endpoint, worker, number)| {
            match self.id.cmp(&worker) {
                Ordering::Less => Bound::Excluded((endpoint, u64::MAX)),
                Ordering::Equal => Bound::Excluded((endpoint, number)),
                Ordering::Greater => Bound::Included((endpoint, 0)),
            }
        });
        let now = self.clock.now();
        let row = |conn| {
            let Kind::Agent(agent) = &self.conns.get(conn)?.kind else { return None };
            agent.row(self.id, now)
        };
        let behind = self.serving.range((from, Bound::Unbounded)).map(|(_, conn)| *conn);
        let rows = behind.take(paging.limit.saturating_add(1)).filter_map(row).collect();
        WorkerPart::Tunnels(rows, self.serving.len())
    }

    /// Assembles the result of a query from the parts received.
    fn assemble(&mut self, pending: StatusQuery) -> Result<Report, Reason> {
        let StatusQuery { query, format, parts, node, .. } = pending;
        let (node, workers) = node.ok_or(Reason::NodeTimeout)?;
        let silent = workers.saturating_sub(u16::try_from(parts.len()).unwrap_or(u16::MAX));
        Ok(match (query, node) {
            (Query::Metrics, NodePart::Numbers(numbers)) => {
                let metrics = self.metrics(parts, workers, silent, *numbers);
                Report::Metrics(Box::new(metrics), format)
            }
            (Query::Nodes(_), NodePart::Nodes(mut nodes)) => {
                count_links(&mut nodes.items, parts);
                nodes.silent = silent;
                Report::Nodes(nodes)
            }
            (Query::Endpoints(_), NodePart::Endpoints(endpoints)) => Report::Endpoints(endpoints),
            (Query::Endpoint(_), NodePart::Endpoint(Some(report))) => Report::Endpoint(report),
            (Query::Endpoint(_), NodePart::Endpoint(None)) => return Err(Reason::NotFound),
            (Query::Tunnels(paging), NodePart::Nothing) => {
                Report::Tunnels(tunnels(parts, paging.limit, silent))
            }
            (Query::Gossip, NodePart::Gossip(numbers)) => Report::Gossip(numbers),
            (Query::Revocations(_), NodePart::Revocations(list)) => Report::Revocations(list),
            (Query::Revoke(revocation), NodePart::Nothing) => {
                Report::Revoked(revocation, tunnels(parts, 0, silent).total)
            }
            // Not expected: the control plane's part always matches the query.
            (
                Query::Metrics
                | Query::Nodes(_)
                | Query::Endpoints(_)
                | Query::Endpoint(_)
                | Query::Tunnels(_)
                | Query::Gossip
                | Query::Revocations(_)
                | Query::Revoke(_),
                _,
            ) => return Err(Reason::Internal),
        })
    }

    fn metrics(
        &mut self,
        parts: BTreeMap<WorkerId, WorkerPart>,
        workers: u16,
        silent: u16,
        numbers: Numbers,
    ) -> Metrics {
        for (worker, part) in parts {
            if let WorkerPart::Tally(tally) = part {
                self.status_queries.last.insert(worker, *tally);
            }
        }
        let mut tally = Tally::default();
        self.status_queries.last.values().for_each(|part| tally.add(part));
        Metrics { about: self.settings.about, tally, workers, silent, numbers }
    }
}

/// Sums the link states of all workers for each node.
fn count_links(nodes: &mut [NodeRow], parts: BTreeMap<WorkerId, WorkerPart>) {
    let mut counts = BTreeMap::new();
    for part in parts.into_values() {
        let WorkerPart::Links(links) = part else { continue };
        for (boot, state) in links {
            let [up, dialing, avoided] = counts.entry(boot).or_insert([0_u16; 3]);
            let count = match state {
                LinkState::Up => up,
                LinkState::Dialing => dialing,
                LinkState::Avoided => avoided,
            };
            *count = count.saturating_add(1);
        }
    }
    for node in nodes {
        node.links = counts.get(&node.boot).copied().unwrap_or_default();
    }
}

/// Merges the tunnels of all workers into one page.
fn tunnels(parts: BTreeMap<WorkerId, WorkerPart>, limit: usize, silent: u16) -> Listing<TunnelRow> {
    let mut all = Vec::new();
    let mut total = 0;
    for part in parts.into_values() {
        if let WorkerPart::Tunnels(rows, count) = part {
            all.extend(rows);
            total += count;
        }
    }
    all.sort_unstable_by(|a, b| (&a.endpoint, a.id).cmp(&(&b.endpoint, b.id)));
    let cursor = |row: &TunnelRow| format!("{}:{}:{}", row.endpoint, row.id.0.0, row.id.1);
    Listing { silent, ..listing(total, all.into_iter(), limit, cursor) }
}

/// The maximum number of concurrent status queries per worker. Operators need few, and further
/// queries are refused as overloaded.
const QUERIES_MAX: usize = 64;
