//! A worker's share of cluster-wide queries: it accepts them, and contributes its own part.

use super::Worker;
use crate::id::ConnId;
use crate::server::answer;
use crate::server::cluster_query::{Context, Job, Origin, Request};
use crate::server::message::ToNode;
use crate::wall::Wall;
use alloc::boxed::Box;
use alloc::string::String;

impl Worker {
    /// Passes a query to the control plane. The response goes to the connection `asker`.
    pub(super) fn start_cluster_query(&mut self, asker: ConnId, origin: Origin, target: String) {
        let (job, only) = match Job::parse(&target) {
            Ok(parsed) => parsed,
            Err(refusal) => {
                let (status, body) = refusal.response();
                return self.reply(asker, answer::json(status, &body));
            }
        };
        if let Some(ask) = self.await_control_plane(asker) {
            let only = only.filter(|_| origin == Origin::Operator);
            let unix = self.wall.map_or(0, Wall::as_unix);
            let request = Request { requester: (self.id, ask), origin, target, only, unix, job };
            self.send_to_node(ToNode::ClusterQuery(Box::new(request)));
        }
    }

    /// Sends this worker's part of a query to the control plane.
    pub(super) fn gather(&mut self, round: u64, unix: u64, mut job: Job) {
        // The traffic arrives before the part, so a query sees every request so far.
        self.report_traffic();
        let cx = Context { now: self.clock.now(), unix, node: &self.settings.node_id };
        job.gather_worker(self, &cx);
        self.send_to_node(ToNode::Gathered(round, job));
    }
}
