//! The stages of a node, from joining its cluster to the end of its graceful shutdown.
//!
//! A new drain step of the whole node goes into this part. A step that all workers must finish is a
//! [`Stage`], and a reason to keep serving during the drain is a [`Wait`]. If another part has to
//! act, add an [`Action`] for the control plane to pass on.

mod evacuation;
mod move_pacer;
mod single_drain;

use super::routing::TunnelCounts;
use crate::basics::id::WorkerId;
use crate::basics::prelude::*;
use crate::basics::time::{Instant, SHORT_REQUEST};
use crate::basics::varint::to_usize;
use crate::cluster::{gossip, history};
use crate::interface::log_event::LogEvent;
use crate::node::api::node_view::Readiness;
use crate::node::message::{Activity, ToWorker};
use crate::node::model::config::NodeConfig;
use crate::routing::{PeerHealth, Peers, RouteKey, Routes, Target};
use evacuation::{AgentsToMove, Evacuation};
use single_drain::{SingleDrain, Step};

/// The stage of a node, and the steps that lead to the next one.
#[derive(Debug)]
pub(super) struct Lifecycle {
    stage: Stage,
    has_joined: bool,
    /// The readiness that the workers have last received.
    reported_readiness: Option<bool>,
    config: Arc<NodeConfig>,
    actions: VecDeque<Action>,
}

/// The data that [`Lifecycle`] reads.
pub(super) struct Context<'a> {
    pub(super) now: Instant,
    pub(super) routes: &'a Routes,
    pub(super) peers: &'a Peers,
}

/// An output of [`Lifecycle`].
#[derive(Debug)]
pub(super) enum Action {
    Send(WorkerId, ToWorker),
    Broadcast(ToWorker),
    Log(LogEvent),
    History(history::Input),
    Gossip(gossip::Input),
    /// Push the latest usage to other nodes, leave the cluster, and call [`Lifecycle::on_left`].
    HandOverAndLeave,
    /// Write everything that is not stored yet.
    FlushStorage,
    /// Report the end of the shutdown to the driver.
    Done,
}

#[derive(Debug)]
enum Stage {
    /// The node has not yet synced the other nodes' endpoints.
    Joining,
    Serving,
    Draining(Drain),
    /// The workers are closing their connections.
    Closing {
        unreported_workers: u16,
        interrupted_calls: u64,
        deadline: Instant,
    },
    /// The node is announcing its departure to the cluster. Other nodes keep sending sync requests
    /// until they have learned of it.
    Leaving {
        interrupted_calls: u64,
    },
    Stopped,
}

/// The state of a drain in progress.
#[derive(Debug)]
struct Drain {
    /// The workers on which clients or forwarding nodes have not finished yet.
    busy_workers: Vec<WorkerId>,
    grace_end: Instant,
    /// When the remaining calls are interrupted.
    deadline: Instant,
    /// The number of workers that have not yet reported their calls in flight.
    unreported_workers: u16,
    calls: u64,
    wait: Wait,
}

/// What a draining node waits for, apart from its workers.
#[derive(Debug)]
enum Wait {
    Nothing,
    /// A member of a cluster waits for its agents to move to other nodes.
    Agents(Box<Evacuation>),
    /// A single server, or the last node of a cluster, keeps its ports open until the requests in
    /// flight are likely to be short.
    ShortRequests(SingleDrain),
}

impl Lifecycle {
    pub(super) const fn new(config: Arc<NodeConfig>) -> Self {
        Self {
            stage: Stage::Joining,
            has_joined: false,
            reported_readiness: None,
            config,
            actions: VecDeque::new(),
        }
    }

    /// Ends the join.
    pub(super) fn start_serving(&mut self) {
        debug_assert!(self.is_joining(), "only a joining node can start to serve");
        self.stage = Stage::Serving;
        self.has_joined = true;
    }

    /// Tells the workers whether the node is ready, if that has changed.
    ///
    /// The first report ends their hold of new connections, so a node that is not ready sends it
    /// only if waiting cannot help: a single server without rules waits for its operator, and a
    /// member that `can_serve_alone` has no other node to learn routes from. Any other member may
    /// be about to receive the rules.
    pub(super) fn report_readiness(&mut self, is_ready: bool, can_serve_alone: bool) {
        let is_due = if self.is_serving() {
            is_ready || self.reported_readiness.is_some() || self.config.starts_single()
        } else {
            self.is_joining() && can_serve_alone
        };
        if is_due && self.reported_readiness.replace(is_ready) != Some(is_ready) {
            self.broadcast(ToWorker::Ready(is_ready));
        }
    }

    /// Starts a graceful shutdown, unless one has already started.
    pub(super) fn drain(&mut self, cx: &Context<'_>) {
        if !matches!(self.stage, Stage::Joining | Stage::Serving) {
            return;
        }
        let workers = self.config.workers;
        let grace_end = cx.now + self.config.grace_period;
        self.stage = Stage::Draining(Drain {
            busy_workers: (0..workers).map(WorkerId).collect(),
            grace_end,
            deadline: grace_end,
            unreported_workers: workers,
            calls: 0,
            wait: Wait::Nothing,
        });
        self.actions.push_back(Action::History(history::Input::Drain));
        self.actions.push_back(Action::Gossip(gossip::Input::Drain));
        self.broadcast(ToWorker::Ready(false));
        let is_single = cx.is_last_node();
        if is_single {
            self.drain_as_last_node(cx.now);
        } else {
            self.drain_as_member(cx);
        }
    }

    /// Adds a worker's calls in flight at the start of the drain, and logs the total once all
    /// workers have reported.
    pub(super) fn on_worker_draining(&mut self, calls: u64) {
        let Stage::Draining(drain) = &mut self.stage else { return };
        drain.calls = drain.calls.saturating_add(calls);
        drain.unreported_workers = drain.unreported_workers.saturating_sub(1);
        if drain.unreported_workers == 0 {
            let calls = to_usize(drain.calls);
            self.actions.push_back(Action::Log(LogEvent::Draining { calls }));
        }
    }

    /// Adds a worker's response to a single server's survey.
    pub(super) fn on_activity(&mut self, now: Instant, activity: Activity) {
        self.advance_single_drain(|drain| drain.on_activity(now, activity));
    }

    pub(super) fn on_peers_changed(&mut self, cx: &Context<'_>) {
        let Stage::Draining(drain) = &mut self.stage else { return };
        match &mut drain.wait {
            Wait::Agents(evacuation) => {
                if !cx.is_last_node() {
                    return evacuation.set_peers(cx.now, cx.routes, cx.peers);
                }
                // The other nodes are gone, or stop too, so clients now depend on this node's
                // restart.
                self.broadcast(ToWorker::AwaitAgents(false));
                self.drain_as_last_node(cx.now);
            }
            // A node has joined that can take over, so the agents must not stay until the exit.
            Wait::ShortRequests(_) if !cx.is_last_node() => {
                self.drain_as_member(cx);
                if !self.stage.evacuation().is_some_and(|evacuation| evacuation.is_paced()) {
                    // An earlier evacuation can have deferred some requests.
                    self.broadcast(ToWorker::AskAllToMove);
                }
            }
            Wait::ShortRequests(_) | Wait::Nothing => {}
        }
    }

    pub(super) fn on_route_changed(
        &mut self,
        now: Instant,
        endpoint: &RouteKey,
        tunnels: &TunnelCounts,
    ) {
        if let Some(evacuation) = self.stage.evacuation() {
            evacuation.on_route_changed(now, endpoint, tunnels);
        }
    }

    pub(super) fn on_tunnel_closed(&mut self, now: Instant, endpoint: &RouteKey) {
        if let Some(evacuation) = self.stage.evacuation() {
            evacuation.on_tunnel_closed(now, endpoint);
        }
    }

    /// Records that this node has refused an agent of `endpoint` that tried to register again.
    pub(super) fn on_agent_returned(&mut self, cx: &Context<'_>, endpoint: RouteKey) {
        if let Some(evacuation) = self.stage.evacuation() {
            evacuation.on_agent_returned(cx.now, cx.routes, endpoint);
        }
    }

    /// Asks a draining node's next agents to move, and notifies the workers if the node starts or
    /// stops waiting for agents.
    pub(super) fn advance_evacuation(&mut self, cx: &Context<'_>) {
        let Some(evacuation) = self.stage.evacuation() else { return };
        while let Some(next) = evacuation.next_move(cx.now) {
            let AgentsToMove::Endpoint(endpoint) = next else {
                self.actions.push_back(Action::Broadcast(ToWorker::AskAllToMove));
                break;
            };
            for upstream in cx.routes.upstreams(&endpoint) {
                if let Target::Tunnel { worker, conn } = upstream.place {
                    self.actions.push_back(Action::Send(worker, ToWorker::AskToMove(conn)));
                }
            }
        }
        if let Some(waits) = evacuation.decide_keep_serving(cx.now, &mut self.actions) {
            self.broadcast(ToWorker::AwaitAgents(waits));
        }
    }

    /// Records that all clients and forwarding nodes on a draining worker have finished.
    pub(super) fn on_worker_idle(&mut self, now: Instant, worker: WorkerId) {
        let Stage::Draining(drain) = &mut self.stage else { return };
        drain.busy_workers.retain(|other| *other != worker);
        if drain.busy_workers.is_empty() {
            self.close_all(now);
        }
    }

    /// Stops the node because another process uses its ID. A draining node is about to exit anyway,
    /// so it lets its calls finish.
    pub(super) fn on_duplicate_id(&mut self, now: Instant) {
        if !matches!(self.stage, Stage::Draining(_)) {
            self.close_all(now);
        }
    }

    /// Makes the workers close all connections, unless they have already started to.
    pub(super) fn close_all(&mut self, now: Instant) {
        if !matches!(self.stage, Stage::Joining | Stage::Serving | Stage::Draining(_)) {
            return;
        }
        if let Some(outcome) = self.stage.evacuation().and_then(|evacuation| evacuation.outcome()) {
            self.actions.push_back(Action::Log(outcome));
        }
        self.stage = Stage::Closing {
            unreported_workers: self.config.workers,
            interrupted_calls: 0,
            deadline: now + self.config.limits.linger_timeout * 2,
        };
        self.broadcast(ToWorker::CloseAll);
    }

    /// Records that a worker has closed its connections, and has interrupted this many `calls`.
    pub(super) fn on_worker_closed(&mut self, calls: u64) {
        let Stage::Closing { unreported_workers, interrupted_calls, .. } = &mut self.stage else {
            return;
        };
        *unreported_workers = unreported_workers.saturating_sub(1);
        *interrupted_calls = interrupted_calls.saturating_add(calls);
        if *unreported_workers == 0 {
            let total = *interrupted_calls;
            self.leave_cluster(total);
        }
    }

    /// Finishes the shutdown once the node's departure has been announced.
    pub(super) fn on_left(&mut self) {
        if let Stage::Leaving { interrupted_calls } = self.stage {
            self.stop(interrupted_calls);
        }
    }

    /// Starts the next stage if the current one has timed out.
    pub(super) fn expire_stage(&mut self, now: Instant) {
        match self.stage {
            Stage::Draining(Drain { deadline, .. }) if deadline <= now => self.close_all(now),
            Stage::Closing { interrupted_calls, deadline, .. } if deadline <= now => {
                self.leave_cluster(interrupted_calls);
            }
            Stage::Joining
            | Stage::Serving
            | Stage::Draining(_)
            | Stage::Closing { .. }
            | Stage::Leaving { .. }
            | Stage::Stopped => {}
        }
    }

    /// Reviews what a draining node waits for.
    pub(super) fn review_wait(&mut self, cx: &Context<'_>) {
        self.advance_evacuation(cx);
        self.advance_single_drain(|drain| drain.tick(cx.now));
    }

    pub(super) fn poll(&mut self) -> Option<Action> {
        self.actions.pop_front()
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        match &self.stage {
            Stage::Draining(drain) => {
                let review = match &drain.wait {
                    Wait::Nothing => None,
                    Wait::Agents(evacuation) => evacuation.deadline(),
                    Wait::ShortRequests(single) => Some(single.deadline()),
                };
                Some(review.map_or(drain.deadline, |review| review.min(drain.deadline)))
            }
            Stage::Closing { deadline, .. } => Some(*deadline),
            Stage::Joining | Stage::Serving | Stage::Leaving { .. } | Stage::Stopped => None,
        }
    }

    pub(super) const fn is_joining(&self) -> bool {
        matches!(self.stage, Stage::Joining)
    }

    /// Returns whether the join has ended. It never ends if a shutdown has interrupted it.
    pub(super) const fn has_joined(&self) -> bool {
        self.has_joined
    }

    pub(super) const fn is_serving(&self) -> bool {
        matches!(self.stage, Stage::Serving)
    }

    pub(super) const fn is_stopped(&self) -> bool {
        matches!(self.stage, Stage::Stopped)
    }

    /// Returns the readiness to report, given whether the node still `lacks_rules`.
    pub(super) const fn readiness(&self, lacks_rules: bool) -> Readiness {
        match self.stage {
            Stage::Serving if !lacks_rules => Readiness::Ready,
            Stage::Joining | Stage::Serving => Readiness::Starting,
            Stage::Draining(_) | Stage::Closing { .. } | Stage::Leaving { .. } | Stage::Stopped => {
                Readiness::Draining
            }
        }
    }

    /// Keeps the ports open, because no other node can take over.
    fn drain_as_last_node(&mut self, now: Instant) {
        let Stage::Draining(drain) = &mut self.stage else { return };
        drain.wait =
            Wait::ShortRequests(SingleDrain::new(now, self.config.workers, drain.grace_end));
        // A single server can accept requests until its grace period ends.
        drain.deadline = drain.grace_end + SHORT_REQUEST;
        self.broadcast(ToWorker::DrainSingle);
    }

    /// Moves the agents and clients to other nodes.
    fn drain_as_member(&mut self, cx: &Context<'_>) {
        let Stage::Draining(drain) = &mut self.stage else { return };
        // Leave a part of the grace period for the requests that arrive last.
        let reserve = self.config.grace_period / 10;
        let limit = cx.now + drain.grace_end.since(cx.now + reserve);
        let evacuation = Evacuation::new(cx.now, limit, cx.routes, cx.peers);
        let is_paced = evacuation.is_paced();
        drain.wait = Wait::Agents(Box::new(evacuation));
        if is_paced {
            self.broadcast(ToWorker::DeferMoves);
        }
        self.advance_evacuation(cx);
        self.broadcast(ToWorker::Drain);
    }

    /// Passes an input to the drain of a single server, if there is one, and performs its next
    /// step.
    fn advance_single_drain(&mut self, input: impl FnOnce(&mut SingleDrain) -> Option<Step>) {
        let Stage::Draining(drain) = &mut self.stage else { return };
        let Wait::ShortRequests(single) = &mut drain.wait else { return };
        match input(single) {
            Some(Step::ReportActivity) => self.broadcast(ToWorker::ReportActivity),
            Some(Step::ClosePorts) => {
                drain.wait = Wait::Nothing;
                self.broadcast(ToWorker::ClosePorts);
            }
            None => {}
        }
    }

    fn leave_cluster(&mut self, interrupted_calls: u64) {
        self.actions.push_back(Action::History(history::Input::Stop));
        self.stage = Stage::Leaving { interrupted_calls };
        self.actions.push_back(Action::HandOverAndLeave);
    }

    fn stop(&mut self, interrupted_calls: u64) {
        self.stage = Stage::Stopped;
        self.actions.push_back(Action::FlushStorage);
        self.broadcast(ToWorker::Stop);
        self.actions.push_back(Action::Log(LogEvent::Drained { cut: to_usize(interrupted_calls) }));
        self.actions.push_back(Action::Done);
    }

    fn broadcast(&mut self, message: ToWorker) {
        self.actions.push_back(Action::Broadcast(message));
    }
}

impl Context<'_> {
    /// Returns whether no other node can take over if this node stops.
    fn is_last_node(&self) -> bool {
        self.peers.values().all(|peer| peer.health == PeerHealth::Leaving)
    }
}

impl Stage {
    fn evacuation(&mut self) -> Option<&mut Evacuation> {
        let Self::Draining(Drain { wait: Wait::Agents(evacuation), .. }) = self else {
            return None;
        };
        Some(evacuation)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::basics::id::InstanceId;
    use crate::node::control_plane::test_kit::address;
    use crate::routing::Peer;

    const NOW: Instant = Instant::ZERO;

    fn draining(peers: &Peers) -> Lifecycle {
        let config = NodeConfig { workers: 2, ..NodeConfig::for_test() };
        let mut lifecycle = Lifecycle::new(Arc::new(config));
        lifecycle.start_serving();
        lifecycle.drain(&Context { now: NOW, routes: &Routes::new(), peers });
        lifecycle
    }

    fn one_peer() -> Peers {
        let peer = Peer { id: "b".into(), addr: address(2), health: PeerHealth::Alive };
        [(InstanceId(2), peer)].into()
    }

    fn actions(lifecycle: &mut Lifecycle) -> Vec<Action> {
        core::iter::from_fn(|| lifecycle.poll()).collect()
    }

    #[test]
    fn connections_close_only_once_every_worker_is_idle() {
        let mut lifecycle = draining(&one_peer());
        assert!(matches!(actions(&mut lifecycle)[..], [.., Action::Broadcast(ToWorker::Drain)]));
        lifecycle.on_worker_idle(NOW, WorkerId(0));
        lifecycle.on_worker_idle(NOW, WorkerId(0));
        lifecycle.on_duplicate_id(NOW);
        assert!(actions(&mut lifecycle).is_empty());
        lifecycle.on_worker_idle(NOW, WorkerId(1));
        assert!(matches!(actions(&mut lifecycle)[..], [Action::Broadcast(ToWorker::CloseAll)]));
    }

    #[test]
    fn member_stops_only_after_it_has_left_its_cluster() {
        let mut lifecycle = draining(&one_peer());
        lifecycle.close_all(NOW);
        lifecycle.on_worker_closed(1);
        lifecycle.on_worker_closed(2);
        assert!(matches!(actions(&mut lifecycle)[..], [.., Action::HandOverAndLeave]));
        assert!(!lifecycle.is_stopped());
        lifecycle.on_left();
        assert!(matches!(
            actions(&mut lifecycle)[..],
            [Action::FlushStorage, .., Action::Log(LogEvent::Drained { cut: 3 }), Action::Done]
        ));
    }

    #[test]
    fn stuck_workers_cannot_prevent_the_shutdown() {
        let mut lifecycle = draining(&one_peer());
        for _ in 0..2 {
            lifecycle.expire_stage(lifecycle.deadline().unwrap());
        }
        assert!(matches!(actions(&mut lifecycle)[..], [.., Action::HandOverAndLeave]));
        lifecycle.on_left();
        assert!(lifecycle.is_stopped());
    }

    #[test]
    fn single_server_surveys_its_workers_before_it_closes_its_ports() {
        let mut lifecycle = draining(&Peers::new());
        lifecycle.review_wait(&Context { now: NOW, routes: &Routes::new(), peers: &Peers::new() });
        assert!(matches!(
            actions(&mut lifecycle)[..],
            [
                ..,
                Action::Broadcast(ToWorker::DrainSingle),
                Action::Broadcast(ToWorker::ReportActivity)
            ]
        ));
        lifecycle.on_activity(NOW, Activity::default());
        lifecycle.on_activity(NOW, Activity::default());
        assert!(matches!(actions(&mut lifecycle)[..], [Action::Broadcast(ToWorker::ClosePorts)]));
    }
}
