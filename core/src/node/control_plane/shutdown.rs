//! The steps of a node's graceful shutdown: draining, closing all connections, and leaving.

use super::evacuation::{AgentsToMove, Evacuation};
use super::single_drain::{SingleDrain, Step};
use super::{ControlPlane, Lifecycle};
use crate::basics::varint::to_usize;
use crate::cluster::gossip;
use crate::cluster::history::Input as HistoryInput;
use crate::interface::host::Action;
use crate::interface::log_event::LogEvent;
use crate::node::message::{DriverRequest, SHORT_REQUEST, ToWorker};
use crate::routing::Target;

impl ControlPlane {
    pub(super) fn drain(&mut self) {
        let grace_end = self.clock.now() + self.config.grace_period;
        let is_single = self.is_single_server();
        // A single server can accept requests until its grace period ends.
        let deadline = if is_single { grace_end + SHORT_REQUEST } else { grace_end };
        if !self.lifecycle.drain(self.workers, deadline) {
            return;
        }
        self.send_to_history(HistoryInput::Drain);
        self.send_to_gossip(gossip::Input::Drain);
        self.broadcast(&ToWorker::Ready(false));
        if is_single {
            self.single_drain = Some(SingleDrain::new(self.clock.now(), self.workers, grace_end));
            self.broadcast(&ToWorker::DrainSingle);
        } else {
            self.evacuation = self.cluster.as_ref().map(|cluster| {
                Evacuation::new(
                    self.clock.now(),
                    &self.config,
                    self.routing.routes(),
                    &cluster.peers,
                )
            });
            if self.evacuation.as_ref().is_some_and(Evacuation::is_paced) {
                self.broadcast(&ToWorker::DeferMoves);
            }
            self.advance_evacuation();
            self.broadcast(&ToWorker::Drain);
        }
    }

    /// Passes an input to the drain of a single server, if there is one, and performs its next
    /// step.
    pub(super) fn advance_single_drain(
        &mut self,
        input: impl FnOnce(&mut SingleDrain) -> Option<Step>,
    ) {
        match self.single_drain.as_mut().and_then(input) {
            Some(Step::ReportActivity) => self.broadcast(&ToWorker::ReportActivity),
            Some(Step::ClosePorts) => {
                self.single_drain = None;
                self.broadcast(&ToWorker::ClosePorts);
            }
            None => {}
        }
    }

    /// Asks a draining node's next agents to move, and notifies the workers if the node starts or
    /// stops waiting for agents.
    pub(super) fn advance_evacuation(&mut self) {
        while let Some(next) =
            self.evacuation.as_mut().and_then(|it| it.next_move(self.clock.now()))
        {
            let AgentsToMove::Endpoint(endpoint) = next else {
                self.broadcast(&ToWorker::AskAllToMove);
                break;
            };
            for upstream in self.routing.routes().upstreams(&endpoint) {
                if let Target::Tunnel { worker, conn } = upstream.place {
                    self.actions.push_back(ToWorker::AskToMove(conn).send(worker));
                }
            }
        }
        if let Some(evacuation) = &mut self.evacuation
            && let Some(waits) = evacuation.decide_keep_serving(self.clock.now(), &mut self.events)
        {
            self.broadcast(&ToWorker::AwaitAgents(waits));
        }
    }

    pub(super) fn close_all(&mut self) {
        let until = self.clock.now() + self.config.limits.linger_timeout * 2;
        if self.lifecycle.close(self.workers, until) {
            self.single_drain = None;
            if let Some(outcome) = self.evacuation.take().and_then(Evacuation::finish) {
                self.events.push(outcome);
            }
            self.broadcast(&ToWorker::CloseAll);
        }
    }

    /// Starts the last step of shutdown: announcing the departure. Other nodes keep sending sync
    /// requests until they have learned of it.
    pub(super) fn leave_cluster(&mut self, cut: u64) {
        self.send_to_history(HistoryInput::Stop);
        if self.cluster.is_some() {
            self.lifecycle = Lifecycle::Leaving(cut);
            self.hand_over_and_leave();
        } else {
            self.finish_shutdown(cut);
        }
    }

    pub(super) fn finish_shutdown(&mut self, cut: u64) {
        self.usage_ledger.flush(&self.snapshot.registry, &mut self.records);
        self.actions
            .extend(self.records.final_batch().map(|last| DriverRequest::Store(last).send()));
        self.broadcast(&ToWorker::Stop);
        self.actions.push_back(Action::Note(LogEvent::Drained { cut: to_usize(cut) }));
        self.actions.push_back(Action::Done);
        self.lifecycle = Lifecycle::Stopped;
    }
}
