//! Builds the JSON objects that the traffic queries share.

use super::part::{TrafficPart, count_upstreams, endpoint_state};
use crate::basics::prelude::*;
use crate::cluster::api::traffic::{Point, Row, Totals, Traffic};
use crate::node::api::node_view::NodeView;
use crate::node::api::query::Context;
use crate::proxy::traffic::{Activity, Counts, STEP_SECONDS, STEPS, SparseCounts, State};
use crate::routing::RouteKey;

/// Builds the objects of one response.
pub(super) struct Writer<'a> {
    node: &'a NodeView<'a>,
    part: &'a TrafficPart,
    /// The number of complete steps in the window.
    window_steps: u64,
    /// How much of the current step has passed.
    step_elapsed: Duration,
    unix_time: u64,
}

impl<'a> Writer<'a> {
    pub(super) fn new(
        node: &'a NodeView<'a>,
        cx: &Context<'_>,
        window: u64,
        part: &'a TrafficPart,
    ) -> Self {
        Self {
            node,
            part,
            window_steps: window,
            step_elapsed: node.traffic.elapsed_in_step(cx.now),
            unix_time: cx.request.received_at,
        }
    }

    pub(super) fn window_seconds(&self) -> f64 {
        ratio(self.span_ms(self.window_steps), 1_000)
    }

    pub(super) fn row(&self, endpoint: &RouteKey) -> Row {
        let routes = self.node.routes;
        let none = Activity::default();
        let activity = self.part.endpoints.get(endpoint.encode().as_str()).unwrap_or(&none);
        let (upstreams, available) = count_upstreams(routes, endpoint, routes.upstreams(endpoint));
        let (listed, _) = self.node.endpoint_row(endpoint);
        let is_partly_open = self.part.partly_open.contains(endpoint.encode().as_str());
        let agents = self.part.agents.of(self.node, endpoint);
        let state = endpoint_state(self.node, endpoint, activity);
        let diagnosis = activity.diagnose(state, self.part.slow);
        let described = (upstreams > 0).then(|| {
            let restrictions = self.part.server_restrictions(self.node, endpoint);
            self.node.access().describe(endpoint, restrictions, is_partly_open, agents)
        });
        let (access, audience) = described.unzip();
        Row {
            endpoint: endpoint.id.as_str().into(),
            protocol: endpoint.protocol.name().into(),
            urls: self.node.public_urls(endpoint),
            access,
            audience,
            undeclared: self.node.access().is_undeclared(endpoint),
            upstreams,
            unavailable: upstreams - available,
            standby: listed.standby,
            sticky: listed.sticky,
            nodes: listed.nodes,
            nodes_total: listed.nodes_total,
            state: state.name().into(),
            stopped: state == State::Stopped,
            cause: diagnosis.as_ref().map(|one| one.cause.into()),
            remedy: diagnosis.as_ref().map(|one| one.remedy.into()),
            diagnosis: diagnosis.map(|one| one.text),
            traffic: self.traffic(activity),
        }
    }

    pub(super) fn traffic(&self, activity: &Activity) -> Traffic {
        let counts = activity.counts.counts();
        let rate = |count: u64, steps| ratio(count.saturating_mul(1_000), self.span_ms(steps));
        Traffic {
            totals: Totals::new(&counts),
            rate: rate(counts.requests(), self.window_steps),
            current_rate: rate(activity.current, 1),
            error_ratio: ratio(counts.errors(), counts.requests().max(counts.errors())),
            rejected: counts.rejected(),
            slow: counts.slow(),
            service_4xx: counts.service_4xx(),
            causes: counts.by_cause_code().map(|(code, count)| (code.into(), count)).collect(),
            max_ms: percentile(&counts, 100),
            open: activity.open,
        }
    }

    /// Returns the whole series, oldest point first.
    pub(super) fn series(&self) -> Vec<Point> {
        // Steps start within a few seconds of a multiple of their length. Rounding keeps their
        // times the same from one query to the next.
        let start = self.unix_time.saturating_sub(self.step_elapsed.as_secs());
        let current = start.saturating_add(STEP_SECONDS / 2) / STEP_SECONDS;
        let point = |age: u64| {
            let counts = u8::try_from(age).ok().and_then(|age| self.part.series.get(&age));
            Point {
                at: current.saturating_sub(age) * STEP_SECONDS,
                seconds: if age == 0 {
                    ratio(self.span_ms(0), 1_000)
                } else {
                    ratio(STEP_SECONDS, 1)
                },
                totals: Totals::new(&counts.map(SparseCounts::counts).unwrap_or_default()),
            }
        };
        (0..STEPS).rev().map(point).collect()
    }

    /// Returns the length of the current step and the `steps` before it, in milliseconds.
    fn span_ms(&self, steps: u64) -> u64 {
        let span = Duration::from_secs(steps * STEP_SECONDS) + self.step_elapsed;
        u64::try_from(span.as_millis()).unwrap_or(u64::MAX).max(1)
    }
}

impl Totals {
    fn new(counts: &Counts) -> Self {
        let (bytes_in, bytes_out) = counts.bytes();
        let [p50_ms, p95_ms, p99_ms] = [50, 95, 99].map(|percent| percentile(counts, percent));
        let requests = counts.requests();
        let errors = counts.errors();
        Self { requests, errors, bytes_in, bytes_out, p50_ms, p95_ms, p99_ms }
    }
}

fn percentile(counts: &Counts, percent: u64) -> Option<f64> {
    counts.percentile(percent).map(|micros| ratio(micros, 1_000))
}

/// Converts a duration to milliseconds, with a resolution of one microsecond.
pub(in crate::node) fn millis(span: Duration) -> f64 {
    ratio(u64::try_from(span.as_micros()).unwrap_or(u64::MAX), 1_000)
}

/// Divides two numbers, to six decimal places. A divisor of 0 counts as 1.
#[expect(
    clippy::as_conversions,
    clippy::cast_precision_loss,
    clippy::float_arithmetic,
    reason = "the result is only displayed"
)]
fn ratio(dividend: u64, divisor: u64) -> f64 {
    (u128::from(dividend) * 1_000_000 / u128::from(divisor.max(1))) as f64 / 1e6
}
