//! `/metrics`: the values that the shell renders for Prometheus.

use super::{Answer, Context, Query, QueryError, WorkerView};
use crate::basics::id::WorkerId;
use crate::basics::prelude::*;
use crate::node::api::node_view::NodeView;
use crate::node::api::problems::{self, Problems};
use crate::node::model::counters::Counters;
use crate::node::model::status::{Format, Metrics};

/// The query for the metrics of one node.
#[derive(Clone, Debug)]
pub(in crate::node) struct MetricsQuery(pub(in crate::node) Format);

/// The counters of several workers.
#[derive(Clone, Default, Debug)]
pub(in crate::node) struct WorkerCounters(BTreeMap<WorkerId, Box<Counters>>);

impl Query for MetricsQuery {
    type Part = (WorkerCounters, problems::Part);

    fn gather_worker(&self, worker: &dyn WorkerView, cx: &Context<'_>) -> Self::Part {
        let counters = WorkerCounters([(worker.id(), Box::new(worker.counters()))].into());
        (counters, Problems::UNNAMED.gather_worker(worker, cx))
    }

    fn gather_node(&self, node: &NodeView<'_>, cx: &Context<'_>, (_, problems): &mut Self::Part) {
        Problems::UNNAMED.gather_node(node, cx, problems);
    }

    fn merge(&self, (counters, problems): &mut Self::Part, other: Self::Part) {
        counters.update(other.0);
        Problems::UNNAMED.merge(problems, other.1);
    }

    fn finish(
        &self,
        node: &NodeView<'_>,
        cx: &Context<'_>,
        (counters, problems): Self::Part,
    ) -> Result<Answer, QueryError> {
        let replied = u16::try_from(counters.0.len()).unwrap_or(u16::MAX);
        let metrics = Metrics {
            about: node.config.build_info,
            tally: Counters::default(),
            workers: node.config.workers,
            silent: node.config.workers.saturating_sub(replied),
            numbers: node.status(),
            control_plane: node.metrics(Problems::UNNAMED.list(node, cx, &problems).problems),
            format: self.0,
        };
        Ok(Answer::Metrics(Box::new(metrics), counters))
    }
}

impl WorkerCounters {
    /// Replaces the counters of the workers in `newer`.
    pub(in crate::node) fn update(&mut self, newer: Self) {
        self.0.extend(newer.0);
    }

    pub(in crate::node) fn sum(&self) -> Counters {
        let mut sum = Counters::default();
        for counters in self.0.values() {
            sum.add(counters);
        }
        sum
    }
}
