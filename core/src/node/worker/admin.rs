//! A worker's share of the admin API: it passes requests to the control plane, contributes its part
//! to queries, and delivers the responses.

use super::Worker;
use crate::basics::id::{ConnId, QueryId, WorkerId};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::interface::resource_limit::ResourceLimit;
use crate::node::api::admin::{Request, RequestOrigin, Response};
use crate::node::api::cluster_query::Context;
use crate::node::connections::check::Decision;
use crate::node::message::ToControlPlane;
use crate::node::model::status::entries::TunnelEntry;
use crate::node::model::status::report::{StatusReport, WorkerData};
use crate::node::model::status::{Paging, Query, ShortcutKind, parse_tunnel_cursor};
use crate::proxy::local_response::{self, Reply};
use crate::routing::{Protocol, RouteKey, TenantFilter};
use core::cmp::Ordering;
use core::net::Ipv4Addr;
use core::ops::Bound;

impl Worker {
    /// Passes a request to the control plane.
    pub(super) fn start_admin_request(&mut self, asker: RequestOrigin, mut request: Request) {
        request.received_at = self.unix_time();
        let (now, limits) = (self.clock.now(), &self.config.limits);
        match self.admin_requests.open(now, (self.id, asker), &mut request, limits) {
            Ok(()) => self.send_to_control_plane(ToControlPlane::AdminRequest(Arc::new(request))),
            Err(reason) => {
                self.report_limit(ResourceLimit::ApiQueue, None);
                self.deliver_reply(asker, local_response::error_response(reason, ""));
            }
        }
    }

    pub(super) fn finish_admin_request(&mut self, ask: QueryId, mut response: Response) {
        let Some(open) = self.admin_requests.close(ask) else { return };
        if let Some(report) = response.report_mut() {
            self.add_fixed_ports(report, open.tenant.is_some());
        }
        self.deliver_reply(
            open.origin,
            self.renderer.render_response(&self.config.node_id, &response),
        );
    }

    /// Adds the node's fixed ports to the reports that list them.
    fn add_fixed_ports(&self, report: &mut StatusReport, is_for_tenant: bool) {
        for (mut address, id) in self.config.fixed_ports.iter().cloned() {
            if is_for_tenant {
                // A port can be bound to an internal address.
                address.set_ip(Ipv4Addr::UNSPECIFIED.into());
            }
            if let StatusReport::Metrics(_, Some(metrics), _) = report {
                metrics.fixed_ports.push((address, id));
            } else if let StatusReport::Endpoint(detail) = report
                && detail.summary.endpoint.protocol == Protocol::Tcp
                && detail.summary.endpoint.id == id
            {
                detail.fixed_ports.push(address);
            }
        }
    }

    pub(super) fn deliver_reply(&mut self, (conn, serial): RequestOrigin, reply: Reply) {
        match serial {
            Some(serial) => self.deliver_decision(conn, &Decision::Reply(serial, Box::new(reply))),
            None => self.reply(conn, reply),
        }
    }

    pub(super) fn tick_admin_requests(&mut self, now: Instant) {
        while let Some(ask) = self.admin_requests.next_timed_out(now) {
            self.finish_admin_request(ask, Response::Error(Reason::NodeTimeout));
        }
    }

    pub(super) fn reply(&mut self, asker: ConnId, reply: Reply) {
        self.with_connection(asker, |connection, now| connection.on_reply(now, reply));
    }

    /// Sends this worker's part of the query with the number `query` to the control plane.
    pub(super) fn answer_query(&mut self, query: u64, request: &Request) {
        let Some(mut job) = request.job().cloned() else { return };
        if job.is_cluster_wide() {
            // The traffic arrives before the part, so a query sees every request so far.
            self.report_traffic();
        }
        let (node, registry) = (&self.config.node_id, &self.snapshot.registry);
        let cx = Context { now: self.clock.now(), node_name: node, request, registry };
        job.gather_worker(self, &cx);
        self.send_to_control_plane(ToControlPlane::QueryResult(query, job));
    }

    /// Returns this worker's part of the result of `query`.
    pub(crate) fn status_part(
        &self,
        query: &Query,
        tenant: TenantFilter<'_>,
    ) -> (WorkerId, WorkerData) {
        let part = match query {
            Query::Metrics => WorkerData::Counters(Box::new(self.counters())),
            Query::Nodes(_) => WorkerData::Links(self.link_states()),
            Query::Tunnels(paging) => self.tunnel_rows(paging, tenant),
            Query::Revoke(revocation) => {
                WorkerData::Tunnels(Vec::new(), self.count_revoked_tunnels(revocation))
            }
            Query::Endpoints(_) | Query::Endpoint(_) | Query::Gossip | Query::Revocations(_) => {
                WorkerData::Nothing
            }
        };
        (self.id, part)
    }

    /// Returns this worker's candidates for a page of the tunnel list: its first tunnels that sort
    /// after the page cursor.
    fn tunnel_rows(&self, paging: &Paging, tenant: TenantFilter<'_>) -> WorkerData {
        let after = paging.after.as_deref().and_then(parse_tunnel_cursor);
        let from = after.map_or(Bound::Unbounded, |(endpoint, worker, number)| {
            match self.id.cmp(&worker) {
                Ordering::Less => Bound::Excluded((endpoint, u64::MAX)),
                Ordering::Equal => Bound::Excluded((endpoint, number)),
                Ordering::Greater => Bound::Included((endpoint, 0)),
            }
        });
        let now = self.clock.now();
        let row = |conn| self.conns.agent(conn)?.status_row((self.id, conn.number()), now);
        // The peer of a spliced shortcut is another node, whose address a tenant must not see.
        let is_shown =
            |row: &TunnelEntry| tenant.is_all() || row.shortcut != Some(ShortcutKind::Spliced);
        let rows = |from: Bound<(RouteKey, u64)>| {
            let behind = self.serving_tunnels.range((from, Bound::Unbounded));
            let selected = behind.filter(|((key, _), _)| tenant.includes(&key.id));
            selected.map(|(_, conn)| *conn).filter_map(row).filter(is_shown)
        };
        let total = if tenant.is_all() {
            self.serving_tunnels.len()
        } else {
            rows(Bound::Unbounded).count()
        };
        WorkerData::Tunnels(rows(from).take(paging.limit.saturating_add(1)).collect(), total)
    }
}
