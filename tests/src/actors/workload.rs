//! Provides the plan (script) of each request, and assigns requests to clients.

use super::lifetime::Lifetimes;
use super::plan::Plan;
use crate::case::Load;
use crate::rules::Visitor;
use crate::run::Credentials;
use core::cell::RefCell;
use core::net::SocketAddr;
use pico_core::Seed;
use pico_core::host::Transport;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

/// Provides the plan (script) of each request to clients, services and invariant checkers.
#[derive(Clone, Debug)]
pub struct Workload {
    /// The seed from which all plans are derived.
    pub seed: Seed,
    /// The names of the endpoints.
    pub endpoints: Arc<[String]>,
    /// The number and rate of requests, and the special behaviors that they may have.
    pub load: Arc<Load>,
    /// Whether the nodes have endpoint rules, so that some requests use custom domains and passwords.
    pub has_rules: bool,
    /// How long upgraded connections and event streams stay open, if they are long-lived.
    pub lifetimes: Option<Lifetimes>,
    /// Cache of plans. Client, service and most invariant checkers need each plan, and generating
    /// one is expensive.
    plans: Rc<RefCell<BTreeMap<u64, Rc<Plan>>>>,
}

impl Workload {
    /// Creates a workload of `load` for `endpoints`, which must not be empty.
    pub fn new(seed: Seed, endpoints: Vec<String>, load: Load) -> Self {
        Self {
            seed,
            endpoints: endpoints.into(),
            load: Arc::new(load),
            has_rules: false,
            lifetimes: None,
            plans: Rc::default(),
        }
    }

    /// Returns the plan for request `id`.
    pub fn plan(&self, id: u64) -> Rc<Plan> {
        let draw = || {
            let mut plan = Plan::of(&self.seed, id, &self.load, self.endpoints.len());
            if let Some(lifetimes) = self.lifetimes {
                plan.prolong(lifetimes);
            }
            let visitor = self.visitor(id);
            let uses_domain = visitor.uses_domain && !plan.by_header;
            Rc::new(Plan { visitor: Visitor { uses_domain, ..visitor }, ..plan })
        };
        Rc::clone(self.plans.borrow_mut().entry(id).or_insert_with(draw))
    }

    /// Returns what request or connection `id` presents to the endpoint rules.
    pub fn visitor(&self, id: u64) -> Visitor {
        if self.has_rules { Visitor::of(&self.seed, id) } else { Visitor::default() }
    }

    /// Returns the name of the endpoint that `plan` targets.
    pub(crate) fn endpoint(&self, plan: &Plan) -> &str {
        &self.endpoints[plan.endpoint]
    }
}

/// The requests that one client makes, and how it connects.
#[derive(Clone, Debug)]
pub struct ClientConfig {
    /// Provides the request plans. If the load sets an interval (`every`), requests start at a
    /// fixed rate (open loop). Otherwise each connection starts its next request after the previous
    /// response.
    pub work: Workload,
    /// The IDs of this client's requests, in ascending order. IDs are assigned to clients
    /// round-robin.
    pub ids: Vec<u64>,
    /// This client's index among all clients.
    pub share: u64,
    /// Number of clients that share the load.
    pub shares: u64,
    /// The lowest request ID, across all clients, of this phase (the fault phase or after
    /// recovery).
    pub first: u64,
    /// Number of connections that the client uses concurrently.
    pub lanes: usize,
    /// The host name or addresses that the client connects to.
    pub to: Target,
    /// Whether the client uses HTTP/2.
    pub http2: bool,
    /// The transport that the client uses: plain TCP or TLS.
    pub transport: Transport,
    /// The tokens that the client presents.
    pub credentials: Credentials,
}

/// The destination of a client's connections.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Target {
    /// A fixed list of addresses, used in rotation, with failover to the next.
    Addresses(Vec<SocketAddr>),
    /// A host name, resolved again for each connection.
    Name {
        /// The host name to resolve.
        host: String,
        /// The TCP port to connect to.
        port: u16,
    },
}

impl ClientConfig {
    /// Selects the requests for one client. `share` is the client's index and `shares` is the
    /// number of clients. If `late` is set, selects the requests made after recovery instead of
    /// those made during the fault phase.
    ///
    /// Requests are assigned by ID, so removing a request from the case does not move the others to
    /// a different client or connection.
    pub fn new(
        work: Workload,
        late: bool,
        (share, shares): (usize, usize),
        lanes: usize,
        to: Target,
    ) -> Self {
        let ids = work.load.share(share, shares, late).collect();
        let first = if late { work.load.requests } else { 0 };
        let (share, shares) = (share as u64, shares as u64);
        Self {
            work,
            ids,
            share,
            shares,
            first,
            lanes,
            to,
            http2: false,
            transport: Transport::Plain,
            credentials: Credentials::default(),
        }
    }

    /// Returns a request's position among this client's requests. Requests that were removed from
    /// the case still count, so positions are stable.
    pub(super) fn place(&self, id: u64) -> u64 {
        (id - self.first) / self.shares
    }
}
