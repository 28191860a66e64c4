//! Sums the usage of the limits that apply to clients, over all workers of a node.
//!
//! Requests wait for these sums. The first worker keeps them, because the control plane can be busy
//! with a change or a query for much longer than a request may wait.

use crate::access::quotas::{Holdings, Quota, QuotaDecision, Rates};
use crate::basics::id::WorkerId;
use crate::basics::prelude::*;
use crate::node::message::{ClientUsage, ToWorker};
use crate::node::worker::io::Io;

/// The connections and request rates of a node's clients.
#[derive(Default, Debug)]
pub(in crate::node::worker) struct Totals {
    connections: Holdings,
    rates: Rates,
}

impl Totals {
    /// The worker that keeps the sums.
    pub(in crate::node::worker) const WORKER: WorkerId = WorkerId(0);

    /// Adds the usage that the worker `from` has reported. Returns the resulting messages, each with
    /// its recipient.
    pub(in crate::node::worker) fn add(
        &mut self,
        io: &Io,
        from: WorkerId,
        usage: ClientUsage,
    ) -> Vec<(WorkerId, ToWorker)> {
        let mut messages = Vec::new();
        match usage {
            ClientUsage::Connected(conn, claim) => {
                let result = self.connections.claim((from, conn), vec![claim], &io.config.quotas);
                messages.push((from, ToWorker::Quota(QuotaDecision::Reservation(conn, result))));
            }
            ClientUsage::Disconnected(conn) => self.connections.release((from, conn)),
            ClientUsage::Requests(usage) => {
                let add = |(key, spent)| self.rates.add_reported_usage(io.now(), key, spent);
                let receipts = usage.into_iter().map(add).collect();
                if let Some(exceeded) = self.rates.take_updates() {
                    let update = ToWorker::Quota(QuotaDecision::RatesExceeded(exceeded.into()));
                    let workers = (0..io.config.workers).map(WorkerId);
                    messages.extend(workers.map(|worker| (worker, update.clone())));
                }
                messages.push((from, ToWorker::RateReceipts(receipts)));
            }
        }
        messages
    }

    /// Returns the number of units of a quota that are reserved.
    pub(in crate::node::worker) fn reserved(&self, quota: Quota) -> u32 {
        self.connections.total(quota)
    }
}
