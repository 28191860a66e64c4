//! The optional metrics by endpoint.

use super::{MetricWriter, encode_counter};
use pico_core::internal::server::{RouteKey, TrafficCounts};
use prometheus_client::encoding::NoLabelSet;
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Unit;
use std::fmt::Result;
use std::time::Duration;

/// Encodes the counters of each endpoint. The list is empty if these metrics are disabled.
pub(super) fn write(
    page: &mut MetricWriter<'_>,
    all: &[(Option<RouteKey>, TrafficCounts)],
) -> Result {
    if all.is_empty() {
        return Ok(());
    }
    let all: Vec<_> = all.iter().map(|(key, counts)| (labels(key.as_ref()), counts)).collect();
    let mut counter = |name, help, unit: Option<&Unit>, value: fn(&TrafficCounts) -> u64| {
        let mut metric = page.0.encode_descriptor(name, help, unit, MetricType::Counter)?;
        all.iter().try_for_each(|(labels, counts)| {
            encode_counter(metric.encode_family(labels)?, value(counts))
        })
    };
    let help = "Client requests and TCP connections, by endpoint.";
    counter("pico_endpoint_requests", help, None, TrafficCounts::requests)?;
    let help = "Body bytes received from clients, by endpoint.";
    counter("pico_endpoint_received", help, Some(&Unit::Bytes), |counts| counts.bytes().0)?;
    let help = "Body bytes sent to clients, by endpoint.";
    counter("pico_endpoint_sent", help, Some(&Unit::Bytes), |counts| counts.bytes().1)?;

    let help = "Requests that did not succeed, by endpoint and cause.";
    let name = "pico_endpoint_failures";
    let mut metric = page.0.encode_descriptor(name, help, None, MetricType::Counter)?;
    for ([endpoint, protocol], counts) in &all {
        for (code, count) in counts.by_cause_code() {
            encode_counter(metric.encode_family(&[*endpoint, *protocol, ("code", code)])?, count)?;
        }
    }

    let help = "Latency from the end of the request to the response headers, by endpoint.";
    let name = "pico_endpoint_latency";
    let unit = Some(&Unit::Seconds);
    let mut metric = page.0.encode_descriptor(name, help, unit, MetricType::Histogram)?;
    for (labels, counts) in &all {
        let sum = counts.latency_sum().as_secs_f64();
        let samples = counts.latency_samples();
        let mut family = metric.encode_family(labels)?;
        family.encode_histogram::<NoLabelSet>(sum, samples, &buckets(counts), None)?;
    }
    Ok(())
}

/// Returns the labels for a routing key. The Prometheus Operator reserves the label `endpoint`.
fn labels(key: Option<&RouteKey>) -> [(&'static str, &str); 2] {
    let (name, protocol) =
        key.map_or(("~other", "any"), |key| (key.id.as_str(), key.protocol.name()));
    [("endpoint_id", name), ("protocol", protocol)]
}

/// Returns the upper bound of each bucket in seconds, and its number of samples.
fn buckets(counts: &TrafficCounts) -> Vec<(f64, u64)> {
    let bounds = BUCKET_BOUNDS_MS.map(Duration::from_millis);
    let finite = bounds.map(|bound| (bound.as_secs_f64(), counts.latency_samples_up_to(bound)));
    let mut below = 0;
    let all = finite.into_iter().chain([(f64::INFINITY, counts.latency_samples())]);
    all.map(|(bound, count)| (bound, count - std::mem::replace(&mut below, count))).collect()
}

/// The bucket bounds. They are few, because each is a time series for every endpoint.
const BUCKET_BOUNDS_MS: [u64; 9] = [5, 25, 50, 100, 250, 500, 1_000, 2_500, 10_000];
