//! A worker's share of the admin API: it passes requests to the control plane, contributes its part
//! to queries, and delivers the responses.

use super::Worker;
use super::connections::Kind;
use crate::access::quotas::Quota;
use crate::basics::id::{ConnId, QueryId};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::basics::unix_time::UnixTime;
use crate::basics::varint::to_u64;
use crate::interface::resource_limit::ResourceLimit;
use crate::node::api::admin::{Request, RequestOrigin, Response};
use crate::node::api::query::{Context, WorkerView};
use crate::node::connections::check::Decision;
use crate::node::connections::connection::Role;
use crate::node::message::ToControlPlane;
use crate::node::model::counters::{Counters, Relayed, Requests};
use crate::node::model::counts::Counts;
use crate::proxy::local_response::{self, Reply};

/// The numbers that drivers and tests read.
impl Worker {
    /// Returns the number of open connections of all kinds.
    pub fn connections(&self) -> usize {
        self.conns.len()
    }

    /// Returns the number of connections to and from other nodes. Links stay open while idle.
    pub fn links(&self) -> usize {
        let kinds = self.conns.iter().map(|(_, entry)| &entry.kind);
        kinds.filter(|kind| matches!(kind, Kind::Outbound(_) | Kind::Inbound(_))).count()
    }

    /// Returns the number of calls in flight that clients and other nodes started on this worker.
    pub fn calls(&self) -> u64 {
        self.router.loads().total()
    }

    /// Returns the counts of all client requests so far, by outcome.
    #[doc(hidden)]
    pub fn counts(&self) -> Counts {
        let Requests { accepted, answered, failed, .. } = &self.reporter.counters().requests;
        let under_way = self.calls_in_flight(|role| role == Role::Client);
        Counts { begun: *accepted, answered: *answered, failed: failed.total(), under_way }
    }

    /// Returns the counts of all calls forwarded by other nodes so far, by outcome. Each such call
    /// is a client request on the forwarding node.
    #[doc(hidden)]
    pub fn relayed(&self) -> Counts {
        let Relayed { accepted, answered, failed, .. } = self.reporter.counters().relayed;
        let under_way = self.calls_in_flight(|role| role != Role::Client);
        Counts { begun: accepted, answered, failed, under_way }
    }

    /// Returns the number of calls in flight on the connections whose role satisfies the predicate
    /// `counts`.
    fn calls_in_flight(&self, counts: impl Fn(Role) -> bool) -> u64 {
        let all = self.conns.iter().map(|(_, entry)| entry.connection());
        all.filter(|one| counts(one.role())).map(|one| to_u64(one.calls_in_flight())).sum()
    }

    /// Returns the number of units of a quota that this worker has reserved for the node's clients.
    #[doc(hidden)]
    pub fn reserved(&self, quota: Quota) -> u32 {
        self.client_totals.reserved(quota)
    }

    /// Returns a snapshot of the worker's metrics.
    #[doc(hidden)]
    pub fn counters(&self) -> Counters {
        WorkerView::counters(self)
    }
}

/// Requests to the admin API.
impl Worker {
    /// Passes a request to the control plane.
    pub(super) fn start_admin_request(&mut self, asker: RequestOrigin, mut request: Request) {
        request.received_at = self.io.unix_time.map_or(0, UnixTime::as_unix);
        let now = self.io.now();
        let limits = &self.io.config.limits;
        match self.admin_requests.open(now, (self.io.id, asker), &mut request, limits) {
            Ok(()) => {
                self.io.send_to_control_plane(ToControlPlane::AdminRequest(Arc::new(request)));
            }
            Err(reason) => {
                self.report_limit(ResourceLimit::ApiQueue, None);
                self.deliver_reply(asker, local_response::error_response(reason, ""));
            }
        }
    }

    pub(super) fn finish_admin_request(&mut self, ask: QueryId, response: Response) {
        let Some(open) = self.admin_requests.close(ask) else { return };
        self.deliver_reply(open.origin, response.into_reply());
    }

    pub(super) fn deliver_reply(&mut self, (conn, serial): RequestOrigin, reply: Reply) {
        match serial {
            Some(serial) => self.conns.deliver_decision(
                &self.io,
                conn,
                &Decision::Reply(serial, Box::new(reply)),
            ),
            None => self.reply(conn, reply),
        }
    }

    pub(super) fn tick_admin_requests(&mut self, now: Instant) {
        while let Some(ask) = self.admin_requests.next_timed_out(now) {
            self.finish_admin_request(ask, Response::Error(Reason::NodeTimeout));
        }
    }

    pub(super) fn reply(&mut self, asker: ConnId, reply: Reply) {
        self.conns
            .with_connection(&self.io, asker, |connection, now| connection.on_reply(now, reply));
    }

    /// Sends this worker's part of the query with the number `query` to the control plane.
    pub(super) fn answer_query(&mut self, query: u64, request: &Request) {
        let Some(mut job) = request.job().cloned() else { return };
        if job.is_cluster_wide() {
            // The traffic arrives before the part, so a query sees every request so far.
            self.reporter.report_traffic(&mut self.io, &mut self.conns);
        }
        let node_name = &self.io.config.node_id;
        let registry = &self.io.snapshot.registry;
        let cx = Context { now: self.io.now(), node_name, request, registry };
        job.gather_worker(self, &cx);
        self.io.send_to_control_plane(ToControlPlane::QueryResult(query, job));
    }
}
