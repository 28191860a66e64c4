//! Connects the node's records to the cluster, to storage, and to the features that use them.

use super::Node;
use crate::gossip;
use crate::history;
use crate::machine::Machine as _;
use crate::records::{Action, Input, Kind};
use crate::server::message::ToDriver;

impl Node {
    pub(super) fn send_to_records(&mut self, input: Input) {
        self.records.handle(self.clock.now(), input);
        self.pump_records();
    }

    /// Performs the actions of the records state machine.
    pub(super) fn pump_records(&mut self) {
        while let Some(action) = self.records.poll() {
            match action {
                Action::Changed(record) if record.kind == Kind::REVOCATION => {
                    self.apply_revocation(&record);
                }
                Action::Changed(record) if record.kind == Kind::ACME => {
                    self.report_acme_record(&record.key);
                }
                Action::Advertise { old, new } => {
                    for (summary, upstreams) in
                        old.map(|old| (old, 0)).into_iter().chain([(new, 1)])
                    {
                        let endpoint = summary.entry();
                        self.send_to_gossip(gossip::Input::Serve { endpoint, upstreams });
                    }
                }
                Action::Pull(request) => {
                    let now = self.clock.now();
                    if !self.cluster.as_mut().is_some_and(|cluster| cluster.pull(now, request)) {
                        self.records.handle(now, Input::Pulled(request.to, None));
                    }
                }
                Action::Store(batch) => self.actions.push_back(ToDriver::Store(batch).send()),
                Action::Stored { .. } => self.confirm_requests(),
                Action::Changed(record) if history::is_own(record.kind) => {
                    if let Some(history) = &mut self.history {
                        history.handle(self.clock.now(), history::Input::Record(record));
                    }
                }
                // Records of unknown kinds are only relayed.
                Action::Changed(_) => {}
            }
        }
        if let Some(cluster) = &mut self.cluster {
            self.actions.append(&mut cluster.actions);
        }
    }
}
