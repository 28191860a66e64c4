//! A worker's requests that wait for the control plane.

use super::{Operation, Request};
use crate::basics::id::{ConnId, QueryId, WorkerId};
use crate::basics::limits::Limits;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::node::api::query::revocations::RevokeQuery;
use crate::node::model::fair_shares::FairShares;

/// The connections that wait for a [`Response`](super::Response), each with its timeout.
#[derive(Default, Debug)]
pub(in crate::node) struct OpenRequests {
    open: BTreeMap<QueryId, OpenRequest>,
    last_id: u64,
    /// The slots of the tenants, which are separate from those of operators.
    tenant_shares: FairShares<String, TENANT_REQUESTS_MAX>,
}

/// A connection and, on the proxy port, the serial number of its request.
pub(in crate::node) type RequestOrigin = (ConnId, Option<u64>);

#[derive(Debug)]
pub(in crate::node) struct OpenRequest {
    pub(in crate::node) origin: RequestOrigin,
    tenant: Option<String>,
    deadline: Instant,
}

impl OpenRequests {
    /// Gives a request from `origin` its ID and timeout. Fails if too many requests are open.
    pub(in crate::node) fn open(
        &mut self,
        now: Instant,
        (worker, origin): (WorkerId, RequestOrigin),
        request: &mut Request,
        limits: &Limits,
    ) -> Result<(), Reason> {
        let tenant = request.charged_tenant().map(String::from);
        let has_slot = match &tenant {
            Some(name) => self.tenant_shares.acquire(name),
            None => self.open.values().filter(|open| open.tenant.is_none()).count() < REQUESTS_MAX,
        };
        if !has_slot {
            return Err(Reason::Overloaded);
        }
        // Changes wait for the disk, which can take as long as another node.
        let is_local = matches!(&request.operation, Operation::Query(job, None)
            if !job.is_cluster_wide() && job.query::<RevokeQuery>().is_none());
        let wait = if is_local { limits.status_timeout } else { limits.status_remote_timeout };
        self.last_id += 1;
        request.id = (worker, QueryId(self.last_id));
        request.deadline = now + limits.status_timeout + wait;
        self.open.insert(request.id.1, OpenRequest { origin, tenant, deadline: request.deadline });
        Ok(())
    }

    /// Removes and returns a request, unless the request has timed out.
    pub(in crate::node) fn close(&mut self, ask: QueryId) -> Option<OpenRequest> {
        let open = self.open.remove(&ask)?;
        if let Some(name) = &open.tenant {
            self.tenant_shares.release(name);
        }
        Some(open)
    }

    /// Returns a request that has timed out.
    pub(in crate::node) fn next_timed_out(&self, now: Instant) -> Option<QueryId> {
        self.open.iter().find(|(_, open)| open.deadline <= now).map(|(ask, _)| *ask)
    }

    pub(in crate::node) fn deadline(&self) -> Option<Instant> {
        self.open.values().map(|open| open.deadline).min()
    }
}

/// The maximum number of open requests per worker. Operators need few.
const REQUESTS_MAX: usize = 64;
/// The same limit for one tenant. All tenants together can have 40.
const TENANT_REQUESTS_MAX: usize = 16;
