//! Formats benchmark results as text or JSON.

use super::tls_errors::error_label;
use super::{Counters, Late, Plan, Report};
use hdrhistogram::Histogram;
use pico_io::sys::clock::Clock;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::{self, IsTerminal as _, Write as _};
use std::sync::mpsc::Receiver;
use std::time::Duration;

/// Merges the workers' reports until all workers finish. On a terminal, shows live progress.
/// Without a terminal, prints a single line if responses are still outstanding after sending has
/// stopped.
pub(super) fn collect_reports(reports: &Receiver<Report>, clock: Clock, plan: &Plan) -> Counters {
    let mut counters = Counters::default();
    let mut recent = Counters::default();
    let mut late = BTreeMap::new();
    let began = clock.now();
    let mut shown = began;
    let terminal = io::stderr().is_terminal() && pico_io::sys::console::enable_escapes();
    let mut announced = false;
    while let Ok(report) = reports.recv() {
        counters.add(&report.tally);
        recent.add(&report.tally);
        late.insert(report.worker, report.late);
        let now = clock.now();
        let waiting = format_pending_responses(&late);
        // Ignore write errors: the benchmark continues if the terminal is closed.
        if terminal && now.since(shown) >= SECOND {
            let line = waiting.unwrap_or_else(|| {
                format_progress(&recent, now.since(shown), now.since(began), plan)
            });
            let _ = write!(io::stderr(), "\r\u{1b}[K{line}");
            shown = now;
            recent = Counters::default();
        } else if let Some(line) = waiting.filter(|_| !terminal && !announced) {
            let _ = writeln!(io::stderr(), "pico: {line}");
            announced = true;
        }
    }
    if terminal {
        let _ = write!(io::stderr(), "\r\u{1b}[K");
    }
    counters
}

/// Returns a progress line if all workers have stopped sending and responses are outstanding.
fn format_pending_responses(late: &BTreeMap<u64, Option<Late>>) -> Option<String> {
    let late = late.values().copied().collect::<Option<Vec<Late>>>()?;
    let answers: usize = late.iter().map(|late| late.answers).sum();
    let patience = late.iter().map(|late| late.patience).max()?.as_secs();
    let word = if answers == 1 { "response" } else { "responses" };
    (answers > 0).then(|| format!("waiting for {answers} late {word}, {patience} s at most"))
}

fn format_progress(recent: &Counters, span: Duration, since: Duration, plan: &Plan) -> String {
    let rate = per_second(recent.answers(), span);
    let quantile = |q| format_latency(&recent.latency, recent.latency.value_at_quantile(q));
    let p50 = quantile(0.5);
    let p99 = quantile(0.99);
    let failed = recent.failures();
    let at = since.as_secs();
    let of = plan.duration.as_secs();
    format!("{at} of {of} s   {rate:.0} requests/s   p50 {p50}   p99 {p99}   {failed} failed")
}

/// Formats the result as text or, with `--json`, as JSON.
pub(super) fn format_result(counters: &Counters, plan: &Plan) -> String {
    if plan.json { result_json(counters, plan).to_string() } else { format_text(counters, plan) }
}

fn format_text(counters: &Counters, plan: &Plan) -> String {
    let answers = counters.responses_in_time();
    let span = counters.span;
    let seconds = span.as_secs_f64();
    let rate = per_second(answers, span);
    let mut text = format!("Responses  {answers} in {seconds:.1} s, {rate:.0} per second\n");
    if counters.late > 0 {
        let _ = writeln!(text, "Late       {} more arrived after sending stopped", counters.late);
    }
    let statuses = counters.statuses.iter().map(|(status, count)| format!("{status}: {count}"));
    let _ = writeln!(text, "Statuses   {}", join_or_none(statuses));
    let errors =
        counters.errors.iter().map(|(key, count)| format!("{}: {count}", error_label(key)));
    let _ = writeln!(text, "Failures   {}", join_or_none(errors));
    if counters.unsent > 0 {
        let unsent = counters.unsent;
        let _ = writeln!(text, "Unsent     {unsent} scheduled requests had no free connection");
    }
    let mib = |bytes| format!("{:.1}", per_second(bytes, span) / f64::from(1 << 20));
    let sent = mib(counters.bytes_out);
    let received = mib(counters.bytes_in - counters.late_bytes_in);
    let _ = writeln!(text, "Bodies     {sent} MiB/s sent, {received} MiB/s received");
    let _ = writeln!(text, "Latency    {}", format_quantiles(&counters.latency));
    if plan.rate.is_some() {
        let _ = writeln!(text, "  as sent  {}", format_quantiles(&counters.service));
    }
    text
}

fn result_json(counters: &Counters, plan: &Plan) -> Value {
    json!({
        "seconds": counters.span.as_secs_f64().max(0.001),
        "connections": plan.connections,
        "rate": plan.rate,
        "endpoints": plan.endpoints.len(),
        "answers": counters.answers(),
        "answers_per_second": per_second(counters.responses_in_time(), counters.span),
        "late": counters.late,
        "failures": counters.failures(),
        "unsent": counters.unsent,
        "statuses": counters.statuses,
        "errors": counters.errors,
        "bytes_sent": counters.bytes_out,
        "bytes_received": counters.bytes_in,
        "latency_us": latency_json(&counters.latency),
        "latency_as_sent_us": latency_json(&counters.service),
    })
}

fn join_or_none(parts: impl Iterator<Item = String>) -> String {
    let all: Vec<String> = parts.collect();
    if all.is_empty() { "none".into() } else { all.join("   ") }
}

fn format_quantiles(histogram: &Histogram<u64>) -> String {
    let parts = QUANTILES.iter().map(|(name, quantile)| {
        format!("{name} {}", format_latency(histogram, histogram.value_at_quantile(*quantile)))
    });
    format!("{}   max {}", join_or_none(parts), format_latency(histogram, histogram.max()))
}

fn latency_json(histogram: &Histogram<u64>) -> Value {
    let any = !histogram.is_empty();
    let mut times = json!({
        "max": any.then(|| histogram.max()),
        "mean": any.then(|| histogram.mean()),
    });
    for (name, quantile) in QUANTILES {
        times[name] = any.then(|| histogram.value_at_quantile(quantile)).into();
    }
    times
}

fn per_second(count: u64, span: Duration) -> f64 {
    #[expect(clippy::cast_precision_loss, reason = "a displayed rate needs only a few digits")]
    let count = count as f64;
    count / span.as_secs_f64().max(0.001)
}

/// Formats a latency in milliseconds, or as a dash if the histogram is empty.
fn format_latency(histogram: &Histogram<u64>, micros: u64) -> String {
    if histogram.is_empty() {
        return "-".into();
    }
    format!("{}.{:02} ms", micros / 1000, micros % 1000 / 10)
}

const SECOND: Duration = Duration::from_secs(1);
const QUANTILES: [(&str, f64); 4] = [("p50", 0.5), ("p90", 0.9), ("p99", 0.99), ("p99.9", 0.999)];
