//! Idle sessions, which give way at the connection limit so that one tenant cannot lock out the
//! others. A session is a WebSocket, a TCP connection, an event stream or a gRPC stream.
//!
//! Closing a session loses its state, and its client usually reconnects at once. A session therefore
//! gives way only to a tenant that holds fewer connections (max-min fairness). An endpoint without
//! a tenant counts as a tenant of its own.

use super::{Occupancy, scan_interval};
use crate::basics::id::ConnId;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::node::connections::connection::Role;
use crate::routing::EndpointId;
use core::cmp::Reverse;

/// The sessions of a worker that can give way, as of the last scan.
#[derive(Default, Debug)]
pub(super) struct IdleSessions {
    /// The candidates, with the next one to evict at the end.
    ranked: Vec<Candidate>,
    /// The number of connections with calls in flight, by tenant.
    holdings: BTreeMap<String, usize>,
    next_scan_at: Instant,
}

#[derive(Debug)]
struct Candidate {
    conn: ConnId,
    /// How many connections the tenant still holds when this one is next.
    holding: usize,
    idle_since: Instant,
}

/// How a client's connection is being used.
struct Usage {
    tenant: String,
    /// The time of the last traffic, if the connection carries only sessions of that tenant.
    idle_since: Option<Instant>,
}

impl IdleSessions {
    /// Returns whether a session would give way to a tenant that holds no connection.
    pub(super) fn has_candidate(&mut self, worker: &Occupancy<'_>) -> bool {
        if worker.io.now() >= self.next_scan_at {
            self.scan(worker);
        }
        let is_outdated = |candidate: &mut Candidate| {
            let idle_since = usage(worker, candidate.conn).and_then(|usage| usage.idle_since);
            idle_since != Some(candidate.idle_since)
        };
        while self.ranked.pop_if(is_outdated).is_some() {}
        !self.ranked.is_empty()
    }

    /// Returns the session to evict for a new connection, which may not have named its `endpoint` yet.
    pub(super) fn next(
        &mut self,
        worker: &Occupancy<'_>,
        endpoint: Option<&EndpointId>,
    ) -> Option<ConnId> {
        if !self.has_candidate(worker) {
            return None;
        }
        let tenant = endpoint.map(|id| worker.io.snapshot.registry.sharing_party(id));
        let held = tenant.and_then(|tenant| self.holdings.get(tenant)).copied().unwrap_or(0);
        let candidate = self.ranked.pop_if(|candidate| candidate.holding >= held + LEAD_MIN)?;
        if let Some(tenant) = tenant {
            self.holdings.insert(tenant.into(), held + 1);
        }
        Some(candidate.conn)
    }

    fn scan(&mut self, worker: &Occupancy<'_>) {
        let now = worker.io.now();
        self.next_scan_at = now + scan_interval(worker.conns.len());
        self.holdings.clear();
        let mut idle = Vec::new();
        for conn in worker.conns.ids() {
            let Some(Usage { tenant, idle_since }) = usage(worker, conn) else { continue };
            if let Some(since) = idle_since.filter(|since| now.since(*since) >= IDLE_THRESHOLD) {
                idle.push((since, conn, tenant.clone()));
            }
            *self.holdings.entry(tenant).or_default() += 1;
        }
        idle.sort_unstable();
        // If the largest tenant has no idle session, much smaller tenants must not pay for it.
        let largest = self.holdings.values().copied().max().unwrap_or(0);
        let least = largest.div_ceil(2).max(LEAD_MIN);
        let mut remaining = self.holdings.clone();
        self.ranked.clear();
        for (idle_since, conn, tenant) in idle {
            if let Some(holding) = remaining.get_mut(&tenant).filter(|holding| **holding >= least) {
                self.ranked.push(Candidate { conn, holding: *holding, idle_since });
                *holding -= 1;
            }
        }
        self.ranked.sort_by_key(|candidate| (candidate.holding, Reverse(candidate.idle_since)));
    }
}

/// Returns the usage of a client's connection, unless it has no call in flight.
fn usage(worker: &Occupancy<'_>, conn: ConnId) -> Option<Usage> {
    let entry = worker.conns.get(conn).filter(|entry| entry.connection().role() == Role::Client)?;
    let registry = &worker.io.snapshot.registry;
    let mut first_tenant: Option<String> = None;
    let mut idle_since = Some(entry.last_io);
    entry.connection().inspect_calls(&mut |_, call| {
        let key = call.stats.endpoint.as_ref().filter(|_| call.is_in_flight());
        let tenant = key.map(|key| registry.sharing_party(&key.id));
        if first_tenant.is_none() {
            first_tenant = tenant.map(String::from);
        }
        let began = call.session_began_at().filter(|_| tenant == first_tenant.as_deref());
        idle_since = idle_since.zip(began).map(|(since, began)| since.max(began));
    });
    Some(Usage { tenant: first_tenant?, idle_since })
}

/// How long a session must have had no traffic to count as idle. It is shorter than the usual
/// intervals of heartbeats, and the session that has been idle for longest gives way first.
const IDLE_THRESHOLD: Duration = Duration::from_secs(1);
/// How many more connections a tenant must hold than the tenant to which it gives way. With a lead
/// of one, two tenants would evict each other in turn.
const LEAD_MIN: usize = 2;
