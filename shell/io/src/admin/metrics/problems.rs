//! The list of problems as metrics.

use super::{MetricWriter, to_u64};
use pico_core::internal::api::problems::Problem;
use prometheus_client::metrics::MetricType;
use std::collections::BTreeMap;
use std::fmt::Result;

pub(super) fn write(page: &mut MetricWriter<'_>, problems: &[Problem]) -> Result {
    let help = "Nodes, endpoints and other resources that have a problem.";
    write_sums(page, "pico_problems", help, problems, |problem| Some(to_u64(problem.total)))?;
    let help = "Requests in the past 5 minutes that failed for endpoints that have a problem.";
    write_sums(page, "pico_problem_failed_requests", help, problems, |problem| {
        Some(problem.failed_requests).filter(|count| *count > 0)
    })
}

/// Writes one sample for all problems that have the same labels, but different messages.
fn write_sums(
    page: &mut MetricWriter<'_>,
    name: &str,
    help: &str,
    problems: &[Problem],
    value: impl Fn(&Problem) -> Option<u64>,
) -> Result {
    let mut sums: BTreeMap<[(&str, &str); 3], u64> = BTreeMap::new();
    for problem in problems {
        let Some(value) = value(problem) else { continue };
        let reason = problem.reason.as_deref().unwrap_or_default();
        let labels =
            [("kind", &*problem.kind), ("severity", problem.severity.name()), ("reason", reason)];
        *sums.entry(labels).or_default() += value;
    }
    let mut metric = page.0.encode_descriptor(name, help, None, MetricType::Gauge)?;
    for (labels, sum) in sums {
        metric.encode_family(&labels)?.encode_gauge(&sum)?;
    }
    Ok(())
}
