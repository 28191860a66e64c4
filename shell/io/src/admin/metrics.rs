//! Encodes a node's metrics as Prometheus or `OpenMetrics` text. `spec/metrics.md` lists every
//! metric.

mod acme;
pub(crate) mod agent;
mod endpoints;
mod problems;

use pico_core::Reason;
use pico_core::internal::counters::{ByReason, Histogram, Statuses};
use pico_core::internal::memory::MemoryBudget;
use pico_core::internal::revocations::REVOCATIONS_MAX;
use pico_core::internal::status::{BuildInfo, Format, GossipStatus, Metrics, RenderedPage};
use pico_core::internal::status::{ControlPlaneMetrics, HealthMetrics};
use pico_core::log_event::AgentState;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{
    DescriptorEncoder, MetricEncoder, NoLabelSet, prometheus_text, text,
};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::{Registry, Unit};
use std::fmt::Result;

/// Encodes `metrics` in the format that the client accepts.
pub(super) fn write(metrics: &Metrics) -> RenderedPage {
    encode(MetricsCollector(metrics.clone()), metrics.format)
}

/// Encodes the metrics of `collector` in the given exposition format.
fn encode(collector: impl Collector, format: Format) -> RenderedPage {
    let mut registry = Registry::default();
    registry.register_collector(Box::new(collector));
    let mut out = String::new();
    let (kind, done) = match format {
        Format::Prometheus => {
            (prometheus_text::CONTENT_TYPE, prometheus_text::encode(&mut out, &registry))
        }
        Format::OpenMetrics => (OPENMETRICS_CONTENT_TYPE, text::encode(&mut out, &registry)),
    };
    done.expect("writing to a String cannot fail");
    RenderedPage { kind, bytes: out.into() }
}

const OPENMETRICS_CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// A Prometheus collector that holds the values for one scrape.
#[derive(Debug)]
struct MetricsCollector(Metrics);

impl Collector for MetricsCollector {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> Result {
        let mut page = MetricWriter(encoder);
        self.encode_process(&mut page)?;
        self.encode_requests(&mut page)?;
        self.encode_connections(&mut page)?;
        self.encode_calls(&mut page)?;
        let control_plane = &self.0.control_plane;
        page.memory("pico_memory", &control_plane.memory)?;
        encode_health(&mut page, &control_plane.health)?;
        encode_revocations(&mut page, control_plane)?;
        encode_membership(&mut page, control_plane)?;
        encode_fixed_ports(&mut page, control_plane)?;
        problems::write(&mut page, &control_plane.problems)?;
        acme::write(&mut page, &control_plane.acme)?;
        endpoints::write(&mut page, &control_plane.traffic)?;
        encode_cluster(&mut page, &self.0.numbers.gossip)
    }
}

impl MetricsCollector {
    fn encode_process(&self, page: &mut MetricWriter<'_>) -> Result {
        let Metrics { about: build_info, workers, silent, numbers, .. } = &self.0;
        page.process_info("pico_build", build_info)?;
        page.dropped_datagrams("pico_udp_datagrams_dropped")?;
        page.gauge(
            "pico_ready",
            "1 if the node is ready to accept requests, otherwise 0.",
            numbers.ready.into(),
        )?;
        page.gauge(
            "pico_draining",
            "1 if the node is draining, otherwise 0.",
            numbers.draining.into(),
        )?;
        page.gauge("pico_workers", "Number of worker threads.", (*workers).into())?;
        let help = "Workers that timed out during this scrape. Their last values are used.";
        page.gauge("pico_workers_silent", help, (*silent).into())?;
        let help = "Endpoints served by any node in the cluster.";
        page.gauge("pico_endpoints", help, to_u64(numbers.endpoints))?;
        let help = "Endpoints served by agents connected to this node.";
        page.gauge("pico_endpoints_here", help, to_u64(numbers.endpoints_here))
    }

    fn encode_requests(&self, page: &mut MetricWriter<'_>) -> Result {
        let requests = &self.0.tally.requests;
        let help = "Client requests received: the sum of answered, failed and in flight.";
        page.counter("pico_requests_accepted", help, requests.accepted)?;
        let help = "Client requests that received a complete response from a service.";
        page.counter("pico_requests_answered", help, requests.answered)?;
        let help = "Client requests that ended without a complete service response, by code.";
        page.counters_by_code("pico_requests_failed", help, &requests.failed)?;
        let help = "Client requests currently in flight.";
        page.gauge("pico_requests_in_flight", help, requests.in_flight)?;
        let help = "Finished client requests, by HTTP status code.";
        page.counters_by_status("pico_responses", help, &requests.statuses)?;
        let help = "Latency from the end of the request headers to the response headers.";
        page.histogram("pico_response_first_byte", help, &requests.first)?;
        let help = "Latency from the end of the request headers to the end of the response.";
        page.histogram("pico_request_duration", help, &requests.whole)?;
        let help = "Request body bytes received from clients.";
        page.byte_counter("pico_request_body", help, requests.body_in)?;
        let help = "Response body bytes sent to clients.";
        page.byte_counter("pico_response_body", help, requests.body_out)
    }

    fn encode_connections(&self, page: &mut MetricWriter<'_>) -> Result {
        let counters = &self.0.tally;
        let ports = counters.ports.each();
        let help = "Open connections, by port; `link` counts outbound links to other nodes.";
        page.gauges("pico_connections", help, "port", ports.map(|(of, port)| (of, port.open)))?;
        let help = "Connections accepted, by port; `link` counts outbound links dialed.";
        let accepted = ports.map(|(of, port)| (of, port.accepted));
        page.counters("pico_connections_accepted", help, None, "port", accepted)?;
        let help = "Connections dropped because of a connection limit or quota, by port.";
        let dropped = ports.map(|(of, port)| (of, port.dropped));
        page.counters("pico_connections_dropped", help, None, "port", dropped)?;
        let unit = Some(&Unit::Bytes);
        let help = "Bytes received, including protocol overhead, by port.";
        let received = ports.map(|(of, port)| (of, port.received));
        page.counters("pico_received", help, unit, "port", received)?;
        let help = "Bytes sent, including protocol overhead, by port.";
        let sent = ports.map(|(of, port)| (of, port.sent));
        page.counters("pico_sent", help, unit, "port", sent)?;
        let help = "Earliest certificate expiry on the port, in seconds since the Unix epoch.";
        let unit = Some(&Unit::Seconds);
        let name = "pico_certificate_expiry";
        let mut ends = page.0.encode_descriptor(name, help, unit, MetricType::Gauge)?;
        for (of, port) in ports.iter().filter(|(_, port)| port.certificate_ends > 0) {
            ends.encode_family(&[("port", *of)])?.encode_gauge(&port.certificate_ends)?;
        }
        let help = "Earliest time at which the renewal of a certificate on the port is overdue, in \
            seconds since the Unix epoch.";
        let name = "pico_certificate_renew_by";
        let mut overdue = page.0.encode_descriptor(name, help, unit, MetricType::Gauge)?;
        for (port, at) in &self.0.control_plane.renew_by {
            overdue.encode_family(&[("port", *port)])?.encode_gauge(at)?;
        }
        let help = "Files that failed to reload. The log says what remains in effect.";
        page.gauge("pico_files_unusable", help, counters.unusable_files)?;
        let help = "Connections and handshakes refused, by error code.";
        page.counters_by_code("pico_refused", help, &counters.refused)?;
        page.gauge(
            "pico_tunnels",
            "Agent tunnels currently serving an endpoint.",
            counters.tunnels.serving,
        )?;
        let help = "Tunnels whose token expires soon and has not been renewed by the agent.";
        page.gauge("pico_tunnels_ending", help, counters.tunnels.ending)?;
        let help = "Tunnels that are shortcuts to agents registered on other nodes.";
        page.gauge("pico_shortcuts", help, counters.tunnels.shortcuts)?;
        let help = "Deprecated, and always 0.";
        page.gauge("pico_splices", help, 0)?;
        let help = "Agent tunnels opened.";
        page.counter("pico_tunnels_opened", help, counters.tunnels.opened)?;
        let help = "Agent tunnels closed, by error code.";
        page.counters_by_code("pico_tunnels_closed", help, &counters.tunnels.closed)?;
        let links = counters.links;
        let states = [("up", links.up), ("dialing", links.dialing), ("avoided", links.avoided)];
        let help = "Links to other nodes, by state; `avoided` means the link failed recently.";
        page.gauges("pico_links", help, "state", states)?;
        page.counter("pico_links_opened", "Links established.", links.opened)?;
        page.counter("pico_links_lost", "Links that broke or failed to connect.", links.lost)
    }

    fn encode_calls(&self, page: &mut MetricWriter<'_>) -> Result {
        let calls = self.0.tally.calls;
        let relayed = self.0.tally.relayed;
        let help = "Calls started, on a tunnel of this node or on a link to another node.";
        let begun = [("tunnel", calls.by_tunnel), ("link", calls.by_link)];
        page.counters("pico_calls", help, None, "via", begun)?;
        let help = "Calls in flight. Each call is one stream on a tunnel or link.";
        let streams = [("tunnel", calls.on_tunnels), ("link", calls.on_links)];
        page.gauges("pico_streams", help, "via", streams)?;
        page.counter("pico_retries", "Calls that were retried.", calls.retried)?;
        let help = "Number of times an unfinished body ran out of flow-control credit.";
        page.counter("pico_credit_stalls", help, calls.stalls)?;
        let help = "Calls forwarded to this node by other nodes.";
        page.counter("pico_relayed_accepted", help, relayed.accepted)?;
        let help = "Calls from other nodes that received a complete response.";
        page.counter("pico_relayed_answered", help, relayed.answered)?;
        let help = "Calls from other nodes that ended without a complete response.";
        page.counter("pico_relayed_failed", help, relayed.failed)?;
        let help = "Calls from other nodes that are currently in flight.";
        page.gauge("pico_relayed_in_flight", help, relayed.in_flight)
    }
}

fn encode_health(page: &mut MetricWriter<'_>, health: &HealthMetrics) -> Result {
    let help = "Tunnels whose agent is paused or whose service is unhealthy, by state.";
    let states = [
        (AgentState::Paused.name(), to_u64(health.paused)),
        (AgentState::Unhealthy.name(), to_u64(health.unhealthy)),
    ];
    page.gauges("pico_tunnels_unavailable", help, "state", states)?;
    let help = "Upstreams that outlier detection has currently ejected from load balancing.";
    page.gauge("pico_upstreams_ejected", help, to_u64(health.ejected))?;
    page.counter("pico_ejections", "Upstreams ejected by outlier detection.", health.ejections)
}

fn encode_revocations(page: &mut MetricWriter<'_>, control_plane: &ControlPlaneMetrics) -> Result {
    page.gauge("pico_revocations", "Unexpired revocations.", to_u64(control_plane.revocations))?;
    let help = "Number of unexpired revocations at which further revocations fail.";
    page.gauge("pico_revocations_limit", help, to_u64(REVOCATIONS_MAX))?;
    let help = "1 if writes to state-dir or the revocations file fail or hang, otherwise 0.";
    page.gauge("pico_storage_failing", help, control_plane.storage_failing.into())
}

fn encode_membership(page: &mut MetricWriter<'_>, control_plane: &ControlPlaneMetrics) -> Result {
    let help = "1 if the node is alone although cluster.join names other nodes, otherwise 0.";
    page.gauge("pico_isolated", help, control_plane.isolated.into())?;
    let help = "How far the node's clock is ahead of the cluster's, or 0 within 5 seconds.";
    let unit = Some(&Unit::Seconds);
    let mut skew = page.0.encode_descriptor("pico_clock_skew", help, unit, MetricType::Gauge)?;
    skew.encode_gauge(&control_plane.clock_skew)
}

fn encode_fixed_ports(page: &mut MetricWriter<'_>, control_plane: &ControlPlaneMetrics) -> Result {
    let help = "1 for each fixed port, with its listen address and its TCP endpoint.";
    let mut metric = page.0.encode_descriptor("pico_fixed_port", help, None, MetricType::Gauge)?;
    for (address, endpoint) in &control_plane.fixed_ports {
        let address = address.to_string();
        // The Prometheus Operator adds a label `endpoint` of its own.
        let labels = [("address", address.as_str()), ("tcp_endpoint", endpoint.as_str())];
        metric.encode_family(&labels)?.encode_gauge(&1_u64)?;
    }
    Ok(())
}

fn encode_cluster(page: &mut MetricWriter<'_>, gossip: &GossipStatus) -> Result {
    let GossipStatus { counts, states, health, lag, .. } = gossip;
    let help = "Known cluster members, including this node, by state.";
    let states = states.map(|(of, count)| (of.name(), to_u64(count)));
    page.gauges("pico_cluster_nodes", help, "state", states)?;
    let help = "Lifeguard local health score, from 0 (healthy) to 8 (most degraded).";
    page.gauge("pico_gossip_health", help, (*health).into())?;
    let help = "Nodes whose endpoint directory is known to be out of date on this node.";
    page.gauge("pico_gossip_behind_logs", help, to_u64(lag.logs))?;
    let help = "Known endpoint directory changes that this node has not yet received.";
    page.gauge("pico_gossip_behind_changes", help, lag.ops)?;
    page.counter("pico_gossip_sent_datagrams", "Gossip datagrams sent.", counts.sent)?;
    page.byte_counter("pico_gossip_sent", "Gossip datagram bytes sent.", counts.sent_bytes)?;
    let help = "Gossip datagrams received and accepted.";
    page.counter("pico_gossip_received_datagrams", help, counts.received)?;
    page.byte_counter(
        "pico_gossip_received",
        "Gossip datagram bytes accepted.",
        counts.received_bytes,
    )?;
    let help = "Gossip datagrams rejected in whole or in part, by reason.";
    let rejected = [("strange", counts.strange), ("malformed", counts.malformed)];
    page.counters("pico_gossip_rejected", help, None, "reason", rejected)?;
    let help = "Nodes declared dead by this node's own failure detector.";
    page.counter("pico_gossip_deaths", help, counts.deaths)?;
    let help = "Suspicions that this node raised about other nodes.";
    page.counter("pico_gossip_suspicions", help, counts.suspicions)?;
    let help = "Suspicions about this node that it refuted.";
    page.counter("pico_gossip_refuted", help, counts.refuted)
}

/// Wraps the Prometheus encoder with one helper method for each kind of metric.
struct MetricWriter<'a>(DescriptorEncoder<'a>);

impl MetricWriter<'_> {
    /// Encodes the version, as the info metric `name`, and the start time of the process.
    fn process_info(&mut self, name: &str, build_info: &BuildInfo) -> Result {
        let help = "Version and async runtime of the running binary.";
        let mut info = self.0.encode_descriptor(name, help, None, MetricType::Info)?;
        info.encode_info(&[("version", build_info.version), ("runtime", build_info.runtime)])?;
        let started = f64::from(u32::try_from(build_info.started_ms / 1_000).unwrap_or(u32::MAX));
        let help = "Start time of the process, in seconds since the Unix epoch.";
        let name = "process_start_time";
        let unit = Some(&Unit::Seconds);
        self.0.encode_descriptor(name, help, unit, MetricType::Gauge)?.encode_gauge(&started)
    }

    fn dropped_datagrams(&mut self, name: &str) -> Result {
        let help = "Datagrams of UDP endpoints that were dropped, by cause.";
        self.counters(name, help, None, "cause", crate::driver::udp::drop_counts())
    }

    /// Encodes the use of the memory budget, in metrics whose names start with `prefix`.
    fn memory(&mut self, prefix: &str, budget: &MemoryBudget) -> Result {
        let gauges = [
            ("limit", "The value of memory-limit.", budget.limit()),
            ("buffered", "Data that connections hold.", budget.buffered_bytes()),
            (
                "buffered_max",
                "Buffered data above which stalled transfers are reset.",
                budget.buffered_bytes_max(),
            ),
            ("windows", "Flow-control credit beyond the initial windows.", budget.growth_bytes()),
            ("windows_max", "The limit on that credit.", budget.growth_bytes_max()),
        ];
        for (name, help, bytes) in gauges {
            let name = format!("{prefix}_{name}");
            let mut metric =
                self.0.encode_descriptor(&name, help, Some(&Unit::Bytes), MetricType::Gauge)?;
            metric.encode_gauge(&to_u64(bytes))?;
        }
        Ok(())
    }

    fn gauge(&mut self, name: &str, help: &str, value: u64) -> Result {
        self.0.encode_descriptor(name, help, None, MetricType::Gauge)?.encode_gauge(&value)
    }

    fn gauges<L: AsRef<str>>(
        &mut self,
        name: &str,
        help: &str,
        label: &str,
        values: impl IntoIterator<Item = (L, u64)>,
    ) -> Result {
        let mut metric = self.0.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (of, value) in values {
            metric.encode_family(&[(label, of.as_ref())])?.encode_gauge(&value)?;
        }
        Ok(())
    }

    fn counter(&mut self, name: &str, help: &str, value: u64) -> Result {
        encode_counter(self.0.encode_descriptor(name, help, None, MetricType::Counter)?, value)
    }

    fn byte_counter(&mut self, name: &str, help: &str, value: u64) -> Result {
        let unit = Some(&Unit::Bytes);
        encode_counter(self.0.encode_descriptor(name, help, unit, MetricType::Counter)?, value)
    }

    fn counters<L: AsRef<str>>(
        &mut self,
        name: &str,
        help: &str,
        unit: Option<&Unit>,
        label: &str,
        values: impl IntoIterator<Item = (L, u64)>,
    ) -> Result {
        let mut metric = self.0.encode_descriptor(name, help, unit, MetricType::Counter)?;
        for (of, value) in values {
            encode_counter(metric.encode_family(&[(label, of.as_ref())])?, value)?;
        }
        Ok(())
    }

    /// Encodes one counter per error code, including zero counts, so that each series exists before
    /// its first increment.
    fn counters_by_code(&mut self, name: &str, help: &str, counts: &ByReason) -> Result {
        let values = Reason::ALL.map(|reason| (reason.codes().code, counts.get(reason)));
        self.counters(name, help, None, "code", values)
    }

    fn counters_by_status(&mut self, name: &str, help: &str, counts: &Statuses) -> Result {
        let values = counts.iter().map(|(status, count)| {
            (status.map_or_else(|| "other".to_owned(), |status| status.to_string()), count)
        });
        self.counters(name, help, None, "status", values)
    }

    fn histogram(&mut self, name: &str, help: &str, times: &Histogram) -> Result {
        let unit = Some(&Unit::Seconds);
        let mut metric = self.0.encode_descriptor(name, help, unit, MetricType::Histogram)?;
        let bound = |bound: Option<std::time::Duration>| {
            bound.map_or(f64::INFINITY, |bound| bound.as_secs_f64())
        };
        let buckets: Vec<(f64, u64)> = times.iter().map(|(to, count)| (bound(to), count)).collect();
        let sum = times.sum_of_times().as_secs_f64();
        metric.encode_histogram::<NoLabelSet>(sum, times.count(), &buckets, None)
    }
}

fn encode_counter(mut metric: MetricEncoder<'_>, value: u64) -> Result {
    metric.encode_counter::<NoLabelSet, u64, u64>(&value, None)
}

fn to_u64(count: usize) -> u64 {
    u64::try_from(count).unwrap_or(u64::MAX)
}
