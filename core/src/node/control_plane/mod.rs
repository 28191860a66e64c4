//! The control plane of a node: routing table, replicated state, cluster membership and shutdown.
//!
//! [`ControlPlane`] passes inputs and results between its parts, and orders the steps that span
//! several parts. Each part owns its state, and either queues actions for the control plane to pass
//! on, or writes to the shared [`Io`].
//!
//! | File | What it connects |
//! | --- | --- |
//! | `inputs.rs` | Messages and gossip's events, to the parts that handle them |
//! | `pumps.rs` | The parts to each other, in a fixed order |
//! | `replication.rs` | The records, to the features that store data in them |
//! | `admin.rs` | Requests of the admin API, to the queries and to the other parts |
//! | `changes.rs` | A change of access, to the write lock, the push and the confirmation |
//!
//! [`lifecycle`] orders the node's shutdown, and [`limits`] counts the quotas of agents.
//! [`routing`] distributes the signals from which each worker's router chooses its targets.

// The methods of `ControlPlane`.
mod admin;
mod changes;
mod inputs;
mod pumps;
mod replication;

// Its parts.
mod acme;
mod bootstrap;
mod confirmations;
mod departures;
mod diagnostics;
mod history;
mod io;
mod lifecycle;
mod limits;
mod membership;
mod ports;
mod pushes;
mod restart;
pub(crate) mod revocations;
mod routing;
mod usage;
mod write_lock;

#[cfg(test)]
mod test_kit;

use crate::access::auth::index::Index;
use crate::access::quotas::Quota;
use crate::basics::id::ConnId;
use crate::basics::machine::Machine;
use crate::basics::outbox::Outbox;
use crate::basics::prelude::*;
use crate::basics::seed::Seed;
use crate::basics::time::Instant;
use crate::cluster::history::History;
use crate::cluster::management::usage::by_day;
use crate::cluster::{gossip, records};
use crate::interface::host::{Action, Host, Input};
use crate::node::api::admin::queries::Queries;
use crate::node::api::management::{LastUse, Management};
use crate::node::message::{Message, ToControlPlane, ToVerifier};
use crate::node::model::config::{ConfigError, NodeConfig};
use crate::node::model::roster::SILENCE;
use crate::node::model::snapshot::Snapshot;
use crate::node::model::stored_state::{StoredState, store_level};
use crate::proxy::traffic::{self, Counts, Totals};
use crate::routing::{RouteKey, Routes};
use acme::Acme;
use bootstrap::Bootstrap;
use confirmations::Confirmations;
use diagnostics::Diagnostics;
use history::Recorder;
use io::Io;
use lifecycle::Lifecycle;
use limits::Limiter;
use membership::Membership;
use ports::PortFailures;
use pushes::Pushes;
use restart::Restart;
use revocations::Revocations;
use routing::Routing;
use usage::Usage;
use write_lock::WriteLock;

/// The control plane of a node.
///
/// It runs gossip, owns the replicated tenants, rules and revocations, and sends the routing table
/// to all workers. It owns the UDP socket of the gossip port. It accepts no connections, but dials
/// other nodes and resolves the names of seeds.
///
/// Its address is [`Address::Node`](crate::host::Address::Node). The [module](crate::node)
/// describes how to run it.
#[derive(Debug)]
pub struct ControlPlane {
    config: Arc<NodeConfig>,
    snapshot: Arc<Snapshot>,
    io: Io,
    membership: Membership,
    routing: Routing,
    limiter: Limiter,
    lifecycle: Lifecycle,
    restart: Restart,

    // The records, and the features that store data in them.
    records: records::Machine,
    bootstrap: Bootstrap,
    management: Management,
    revocations: Revocations,
    recorder: Recorder,
    acme: Acme,
    usage: Usage,
    credential_last_use: LastUse,
    port_failures: PortFailures,

    // The steps of a change of access.
    write_lock: WriteLock,
    pushes: Pushes,
    confirmations: Confirmations,

    // Reporting.
    queries: Queries,
    traffic: traffic::Store,
    diagnostics: Diagnostics,
}

impl ControlPlane {
    /// Creates the control plane, which starts to join its cluster when it is first polled.
    ///
    /// Take `seed` from the operating system at each start. The secrets of tenants' credentials and
    /// the nonces of encrypted datagrams are derived from it.
    ///
    /// # Errors
    ///
    /// Fails if the configuration cannot work, or would expose the gossip port.
    pub fn new(now: Instant, config: &NodeConfig, seed: &Seed) -> Result<Self, ConfigError> {
        config.validate()?;
        let shared = config.to_shared();
        let options = records_options(config);
        let mut records = records::Machine::new(options);
        if config.storage.is_some() {
            records.enable_storage();
        }
        let bootstrap = Bootstrap::new(config, &mut records);
        let mut traffic = traffic::Store::default();
        traffic.enable_endpoint_labels(config.endpoint_metrics);
        let mut node = Self {
            config: Arc::clone(&shared),
            snapshot: Snapshot::initial(config),
            io: Io::new(now, config.workers),
            membership: Membership::new(now, config, seed),
            routing: Routing::new(config, seed),
            limiter: Limiter::new(Arc::clone(&shared)),
            lifecycle: Lifecycle::new(Arc::clone(&shared)),
            restart: Restart::new(config),
            records,
            bootstrap,
            management: Management::new(config, seed),
            revocations: Revocations::new(config.token_ports.clone(), config.login.as_deref()),
            recorder: Recorder::new(now, config, seed),
            acme: Acme::new(config),
            usage: Usage::new(config.instance_id, seed),
            credential_last_use: LastUse::default(),
            port_failures: PortFailures::new(&config.node_id),
            write_lock: WriteLock::new(options.instance),
            pushes: Pushes::default(),
            confirmations: Confirmations::new(config.workers),
            queries: Queries::new(config.workers, shared),
            traffic,
            diagnostics: Diagnostics::new(config),
        };
        if let Some(stored) = &config.storage {
            node.restore(now, stored);
        }
        node.resume_single_server(now);
        node.drain_records();
        Ok(node)
    }

    /// Returns the message with the changes that the verifier lacks, if there are any. A driver that
    /// restores revocations must deliver this message before it starts the workers.
    #[doc(hidden)]
    pub fn take_revocation_update(&mut self) -> Option<ToVerifier> {
        self.revocations.take_update().map(|update| ToVerifier::UpdateRevocations(update.into()))
    }

    /// Returns the current configuration.
    #[doc(hidden)]
    pub const fn snapshot(&self) -> &Arc<Snapshot> {
        &self.snapshot
    }

    /// Returns the node's gossip state machine.
    pub fn gossip(&self) -> &gossip::Machine {
        self.membership.gossip()
    }

    /// Returns the node's replicated records.
    #[doc(hidden)]
    pub fn records(&self) -> &records::Machine {
        &self.records
    }

    /// Returns the node's current routing table.
    pub fn routes(&self) -> &Routes {
        self.routing.routes()
    }

    /// Returns the node's history, if it keeps one.
    #[doc(hidden)]
    pub fn history(&self) -> Option<&History> {
        self.recorder.history()
    }

    /// Returns whether the node reports that it is ready. For the simulator.
    #[doc(hidden)]
    pub fn is_ready(&self) -> bool {
        self.lifecycle.is_serving() && !self.snapshot.registry.is_pending
    }

    /// Returns the number of units of a quota that the agents' connections have reserved.
    #[doc(hidden)]
    pub fn reserved(&self, quota: Quota) -> u32 {
        self.limiter.reserved(quota)
    }

    /// Returns the counters behind the metrics by endpoint. `None` stands for all endpoints beyond
    /// the limit.
    #[doc(hidden)]
    pub fn endpoint_metrics(&self) -> Vec<(Option<RouteKey>, Counts)> {
        self.traffic.labeled_counters()
    }

    /// Returns the sum of a tenant's usage in this node's records, whatever its dates.
    #[doc(hidden)]
    pub fn usage(&self, tenant: &str) -> Totals {
        let days = by_day(&self.records, &self.snapshot.registry, tenant, ("", "~"));
        let mut sum = Totals::default();
        for day in days.into_values() {
            sum.add(day);
        }
        sum
    }

    /// Returns the revocations of tokens, in the form that the verifier enforces.
    pub(super) fn active_revocations(&self) -> Index {
        self.revocations.of_tokens()
    }

    pub(super) fn worker_count(&self) -> u16 {
        self.config.workers
    }

    fn restore(&mut self, now: Instant, stored: &StoredState) {
        self.handle(now, Input::Wall(stored.now));
        self.receive(now, ToControlPlane::Restore(stored.records.to_vec()));
        self.drain_records();
        self.publish_registry();
        for revocation in &stored.revocations {
            self.receive(now, ToControlPlane::Revoked(revocation.clone()));
        }
        store_level(&mut self.records, self.config.is_level_three());
    }

    /// Prepares a single server for the agents of its previous run.
    fn resume_single_server(&mut self, now: Instant) {
        if let Some(expected) = self.restart.expected_at_start(now, self.history()) {
            self.routing.expect_endpoints(expected);
        }
        self.restart.mark_single(&mut self.records);
    }

    /// Advances the clock, after checking whether the process has been paused.
    fn advance_clock(&mut self, now: Instant) -> Instant {
        // The first test spares most inputs the computation of the deadline.
        if now.since(self.io.now()) >= SILENCE
            && let Some(due) = self.deadline()
            && self.diagnostics.detect_pause(&mut self.io, now, due)
        {
            self.records.on_resumed(now);
        }
        self.io.advance(now)
    }
}

impl Machine for ControlPlane {
    type Input = Input<Message>;
    type Action = Action<Message>;

    fn handle(&mut self, now: Instant, input: Input<Message>) {
        let now = self.advance_clock(now);
        if self.lifecycle.is_stopped() {
            return;
        }
        if let Input::Wall(unix_time) = input {
            self.on_wall_clock(now, unix_time);
        } else if let Input::Letter(message) = input {
            let Message::ControlPlane(message) = message else {
                return message.report_misaddressed();
            };
            self.receive(now, message);
        } else {
            self.membership.handle(now, input);
        }
        self.drain_records();
    }

    fn tick(&mut self, now: Instant) {
        let now = self.advance_clock(now);
        self.run_timers(now);
        self.drain_records();
    }

    fn poll(&mut self) -> Option<Action<Message>> {
        while !self.lifecycle.is_stopped() {
            self.run_pumps();
            self.drain_records();
            // Advertising an entry can make gossip queue actions after its own pump has run.
            if self.io.has_actions() || !self.gossip().has_actions() {
                break;
            }
        }
        self.io.poll()
    }

    fn deadline(&self) -> Option<Instant> {
        let parts = [
            self.lifecycle.deadline(),
            self.membership.deadline(),
            self.routing.deadline(),
            self.routing.rebalance_deadline().filter(|_| self.lifecycle.is_serving()),
            self.limiter.deadline(),
            self.records.deadline(),
            self.management.deadline(),
            self.recorder.deadline(),
            self.usage.deadline(),
            self.credential_last_use.deadline(),
            self.queries.deadline(),
            self.traffic.deadline(),
        ];
        parts.into_iter().flatten().min().filter(|_| !self.lifecycle.is_stopped())
    }
}

impl Host for ControlPlane {
    type Letter = Message;

    fn outbox(&self, conn: ConnId) -> Option<&Outbox> {
        if self.lifecycle.is_stopped() {
            return None;
        }
        self.membership.outbox(conn)
    }

    fn read_capacity(&self, conn: ConnId) -> usize {
        self.membership.read_capacity(conn)
    }
}

fn records_options(config: &NodeConfig) -> records::Options {
    let mut records = records::Options::new(config.gossip.boot);
    records.reconcile = crate::cluster::management::reconcile;
    records.share_secrets = config.shares_objects();
    records
}
