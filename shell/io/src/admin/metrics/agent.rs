//! Encodes an agent's metrics. `spec/metrics.md` lists them.

use super::{MetricWriter, encode, to_u64};
use pico_core::internal::agent::Status;
use pico_core::internal::status::{BuildInfo, Format, RenderedPage};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use std::fmt::Result;

/// Encodes `status` in the given exposition format.
pub(crate) fn write(build_info: &BuildInfo, status: &Status, format: Format) -> RenderedPage {
    encode(MetricsCollector(*build_info, status.clone()), format)
}

/// A Prometheus collector that holds the values for one scrape.
#[derive(Debug)]
struct MetricsCollector(BuildInfo, Status);

impl Collector for MetricsCollector {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> Result {
        let Self(build_info, status) = self;
        let mut page = MetricWriter(encoder);
        page.process_info("pico_agent_build", build_info)?;
        page.dropped_datagrams("pico_agent_udp_datagrams_dropped")?;
        let help = "1 if the agent is ready, otherwise 0.";
        page.gauge("pico_agent_ready", help, status.not_ready_reason().is_none().into())?;
        let help = "1 if the agent is draining, otherwise 0.";
        page.gauge("pico_agent_draining", help, status.draining.into())?;
        let help = "1 if the agent is paused, otherwise 0.";
        page.gauge("pico_agent_paused", help, status.paused.into())?;
        let states = [
            ("online", status.online_listeners),
            ("offline", status.offline_listeners),
            ("rejected", status.rejected_listeners),
        ];
        let states = states.map(|(state, count)| (state, to_u64(count)));
        page.gauges("pico_agent_listeners", "Listeners, by state.", "state", states)?;
        let help = "Tunnels that are online or draining, without shortcuts.";
        page.gauge("pico_agent_tunnels", help, to_u64(status.tunnels))?;
        let help = "Listeners whose last attempt to connect to the service failed.";
        page.gauge("pico_agent_services_unreachable", help, to_u64(status.unreachable_services))?;
        let help = "Listeners whose service has a health check and is not healthy, or does not \
                    answer connection attempts.";
        page.gauge("pico_agent_services_unhealthy", help, to_u64(status.unhealthy_services))?;
        if let Some(budget) = &status.memory {
            page.memory("pico_agent_memory", budget)?;
        }

        let outcomes = &status.outcomes;
        let help = "Requests that received a complete response from a service.";
        page.counter("pico_agent_requests_answered", help, outcomes.completed)?;
        let help = "Requests that ended without a complete service response, by code.";
        page.counters_by_code("pico_agent_requests_failed", help, &outcomes.failed)?;
        let help = "Requests currently in flight.";
        page.gauge("pico_agent_requests_in_flight", help, to_u64(status.calls_in_flight))?;
        let help = "Requests in flight that wait for a service to accept connections.";
        page.gauge("pico_agent_requests_held", help, to_u64(status.calls_held_for_retry))?;
        let help = "Final responses from services, by HTTP status code.";
        page.counters_by_status("pico_agent_responses", help, &outcomes.statuses)
    }
}
