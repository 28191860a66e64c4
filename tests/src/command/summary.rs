//! The summary that `run` and `replay` print.

use super::phases::{self, Phases};
use super::verdict_totals::known_failure_lines;
use crate::actors::tcp::TcpOutcome;
use crate::actors::{Outcome, Record};
use crate::case::{Case, Role, Span, TcpWay};
use crate::check::KnownFailure;
use crate::explain::describe::tcp_way;
use crate::run::{ClusterStats, Finished, GossipStats, Instance, Outcomes, Reconnection, Run};
use core::time::Duration;
use pico_core::Instant;
use pico_core::log_event::LogEvent;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt::Write as _;

/// The statistics of a run.
pub(super) struct Summary {
    /// What the load consists of.
    noun: &'static str,
    until: Instant,
    events: u64,
    sum: u64,
    ends: BTreeMap<OutcomeName, u64>,
    /// The requests that failed unexpectedly, in the order of their ends.
    failed: Vec<(Finished, OutcomeName)>,
    /// The latencies of the complete responses, sorted.
    took: Vec<Duration>,
    /// The numbers of tunnels opened and closed.
    tunnels: (usize, usize),
    /// The number of processes that exited without a shutdown request.
    deaths: usize,
    hits: u64,
    /// The number of faults that took effect, and the total number of faults.
    effective: (usize, usize),
    /// The request statistics before, during and after the faults.
    phases: Phases,
    /// A snapshot of the cluster at the time when the client workload ended.
    cluster_stats: ClusterStats,
    /// For each node that died or shut down, how quickly its agents reconnected.
    reconnections: Vec<Reconnection>,
    /// A line for each node that has restarted, in a deployment.
    restarts: Vec<String>,
    /// A line about the visits and changes, in a case with `init`.
    sites: Option<String>,
    outcomes: Outcomes,
    known_failures: BTreeMap<KnownFailure, u64>,
}

/// The names of a request outcome in text output and in JSON output.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct OutcomeName {
    text: String,
    json: String,
}

/// Describes the hosts and the load of a deployment in one line.
pub(super) fn deployment(case: &Case) -> String {
    let shape = case.configured_shape();
    let mut parts = vec![
        format!(
            "{} with {}",
            pluralize(shape.nodes, "node"),
            pluralize(usize::from(shape.workers), "worker")
        ),
        format!(
            "{} for {}",
            pluralize(shape.agents, "agent"),
            pluralize(shape.endpoints, "endpoint")
        ),
        pluralize(shape.zones, "zone"),
        pluralize(shape.count(Role::Balancer), "load balancer"),
    ];
    if case.keeps_sockets(Some(Span::default())) {
        parts[0] += " under systemd";
    }
    if case.load.sessions || !case.load.every.0.is_zero() {
        parts.push(format!("{} with {}", pluralize(shape.clients, "client"), describe_load(case)));
    }
    parts.join(", ")
}

fn describe_load(case: &Case) -> String {
    let Case { shape, load, .. } = case;
    let what = match (shape.tcp, load.sessions) {
        (false, false) => return format!("a request every {}", load.every),
        (false, true) => return pluralize(load.requests, "open WebSocket"),
        (true, false) => format!("a TCP connection every {}", load.every),
        (true, true) => pluralize(load.requests, "open TCP connection"),
    };
    let default = shape.tcp_ways.is_empty().then_some(TcpWay::Connect);
    let ways = shape.tcp_ways.iter().copied().chain(default);
    let ways: Vec<_> = ways.map(|way| tcp_way(way, shape.forwarders)).collect();
    format!("{what} through {}", ways.join(" or "))
}

/// Returns what the load of a case consists of.
pub(super) const fn noun(case: &Case) -> &'static str {
    if case.has_connections() { "connection" } else { "request" }
}

/// Describes when each restarted node of a deployment became ready, and how many nodes it knew.
fn describe_restarts(run: &Run) -> Vec<String> {
    let restarted = run.instances.of(Role::Node).filter(|node| node.number > 0);
    let describe = |node: &Instance| {
        let joined = run.world.log_events().iter().find_map(|(at, machine, event)| {
            let LogEvent::Joined { nodes, .. } = event else { return None };
            node.machines.contains(machine).then_some((super::print::seconds(*at), *nodes))
        });
        let result = joined.map_or("was not ready when the run ended".into(), |(at, nodes)| {
            format!("was ready at {at:.1} s, in a cluster of {}", pluralize(nodes, "node"))
        });
        let started = super::print::seconds(node.started);
        let is_previous =
            |other: &&Instance| other.member == node.member && other.number + 1 == node.number;
        let exit = run.instances.of(Role::Node).find(is_previous).and_then(|other| other.ended);
        let exit = super::print::seconds(exit.unwrap_or(node.started));
        format!("{} exited at {exit:.1} s, restarted at {started:.1} s and {result}\n", node.name)
    };
    restarted
        .filter(|_| run.case.is_deployment() && run.case.shape.nodes > 1)
        .map(describe)
        .collect()
}

fn describe_sites(run: &Run) -> String {
    if !run.administration.is_set_up() {
        return "no agent has started, because the setup needs all nodes running and connected\n"
            .into();
    }
    let visits = pluralize(run.site_visits().count(), "visit");
    let served = run.site_visits().filter(|visit| visit.is_complete).count();
    let changes = pluralize(run.administration.changes.len(), "change");
    format!("{visits} of sites, of which {served} were admitted and completed; {changes}\n")
}

impl Summary {
    /// Computes the statistics of a finished run.
    pub(super) fn of(run: &Run) -> Self {
        let names = outcome_names(run);
        let (mut ends, mut failed) = (BTreeMap::new(), Vec::new());
        for finished in run.finished() {
            let how = &names[&finished.id];
            *ends.entry(how.clone()).or_default() += 1;
            if finished.has_failed {
                failed.push((finished, how.clone()));
            }
        }
        failed.sort_unstable_by_key(|(finished, _)| (finished.ended, finished.id));
        let complete = run.requests().filter(|it| matches!(it.outcome, Outcome::Complete { .. }));
        let mut took: Vec<_> = complete.map(|record| record.ended.since(record.due)).collect();
        took.sort_unstable();
        let count = |wanted: fn(&LogEvent) -> bool| {
            run.world.log_events().iter().filter(|(_, _, event)| wanted(event)).count()
        };
        let came = count(|event| matches!(event, LogEvent::Registered { .. }));
        let went = count(|event| matches!(event, LogEvent::Unregistered { .. }));
        let alive = run.instances.alive().count();
        let all: usize = Role::ALL.into_iter().map(|role| run.instances.of(role).count()).sum();
        let stopped = Role::ALL.into_iter().flat_map(|role| run.instances.of(role));
        let stopped = stopped
            .filter(|instance| instance.ended.is_some() && instance.stop_requested.is_some())
            .count();
        let clients =
            run.instances.of(Role::Client).filter(|instance| instance.ended.is_some()).count();
        Self {
            noun: noun(&run.case),
            until: run.world.now(),
            events: run.world.events(),
            sum: run.world.trace().sum(),
            ends,
            failed,
            took,
            tunnels: (came, went),
            deaths: all.saturating_sub(alive + stopped + clients),
            hits: run.world.net().counts().hits,
            effective: (run.triggered_faults().len(), run.case.faults.len()),
            phases: Phases::of(run),
            cluster_stats: run.cluster_stats(),
            reconnections: run.reconnections(),
            restarts: describe_restarts(run),
            sites: run.case.shape.init.then(|| describe_sites(run)),
            outcomes: run.outcomes(),
            known_failures: run.verdicts.report().known_failures,
        }
    }

    fn quantile(&self, percent: usize) -> Option<Duration> {
        let last = self.took.len().saturating_sub(1);
        self.took.get(last * percent / 100).copied()
    }

    /// Formats the summary as text.
    pub(super) fn text(&self) -> String {
        let secs = super::print::seconds(self.until);
        let total: u64 = self.ends.values().sum();
        let mut text = format!("{} in {secs:.0} simulated seconds\n", pluralize(total, self.noun));
        for (how, count) in &self.ends {
            put(&mut text, format_args!("  {count:6}  {}\n", how.text));
        }
        text += &self.phases.text();
        self.put_outcomes(&mut text);
        text.extend(self.sites.as_deref());
        let ((came, went), deaths, hits) = (self.tunnels, self.deaths, self.hits);
        if came + went > 0 {
            let came = pluralize(came, "tunnel");
            put(&mut text, format_args!("{came} opened and {went} closed; "));
        }
        let [died, hits] = [pluralize(deaths, "process"), pluralize(hits, "connection")];
        put(&mut text, format_args!("{died} died; faults affected {hits}\n"));
        let (effective, faults) = self.effective;
        if effective < faults {
            let all = pluralize(faults, "fault");
            put(&mut text, format_args!("{effective} of {all} took effect\n"));
        }
        self.put_returns(&mut text);
        text.extend(self.restarts.iter().take(SHOWN).map(String::as_str));
        self.put_cluster(&mut text);
        self.put_failed(&mut text);
        for line in known_failure_lines(&self.known_failures) {
            put(&mut text, format_args!("{line}\n"));
        }
        put(&mut text, format_args!("trace {:016x}", self.sum));
        text
    }

    /// Appends the figures that the `expect` key of a case can bound.
    fn put_outcomes(&self, text: &mut String) {
        let latencies =
            [50, 99, 100].map(|it| self.outcomes.latency(it).map(|(took, _)| phases::millis(took)));
        if let [Some(median), Some(p99), Some(max)] = latencies {
            let failed = self.outcomes.failed.len();
            put(
                text,
                format_args!("whole run: failed {failed}, median {median}, p99 {p99}, max {max}\n"),
            );
        }
    }

    /// Appends how quickly the agents reconnected after each node died or shut down.
    fn put_returns(&self, text: &mut String) {
        for of in self.reconnections.iter().take(SHOWN) {
            let Reconnection { node, at, graceful, agents, back, last } = of;
            let how = if *graceful { "began shutting down" } else { "died" };
            let (secs, agents) = (super::print::seconds(*at), pluralize(*agents, "agent"));
            put(text, format_args!("{node} {how} at {secs:.1} s with {agents}: "));
            match last {
                Some(last) if *back == of.agents => {
                    let (took, last) = (last.since(*at), super::print::seconds(*last));
                    let took = took.as_secs_f64();
                    put(
                        text,
                        format_args!("the last reconnected {took:.1} s later, at {last:.1} s\n"),
                    );
                }
                Some(_) | None => put(text, format_args!("{back} reconnected\n")),
            }
        }
        if let Some(more) = self.reconnections.len().checked_sub(SHOWN).filter(|more| *more > 0) {
            let slowest = |of: &Reconnection| of.last.map(|last| last.since(of.at));
            let slowest = self.reconnections.iter().filter_map(slowest).max().unwrap_or_default();
            put(
                text,
                format_args!(
                    "{} not shown; the slowest reconnection took {:.1} s\n",
                    pluralize(more, "node exit"),
                    slowest.as_secs_f64()
                ),
            );
        }
    }

    /// Appends the tunnel distribution at the end of the load, and the gossip statistics.
    fn put_cluster(&self, text: &mut String) {
        let ClusterStats { nodes, agents, gossip, .. } = &self.cluster_stats;
        if *agents > 0 && nodes.len() > 1 {
            let held: usize = nodes.iter().map(|(_, held)| held).sum();
            let spread = if nodes.len() <= SPREAD_MAX {
                let parts = nodes.iter().map(|(name, held)| format!("{name} {held}"));
                parts.collect::<Vec<_>>().join(", ")
            } else {
                let counts = || nodes.iter().map(|(_, held)| *held);
                let [least, most] = [counts().min(), counts().max()].map(Option::unwrap_or_default);
                format!("{least} to {most} on each of {} nodes", nodes.len())
            };
            put(
                text,
                format_args!("{} at the end of the load: {spread}\n", pluralize(held, "tunnel")),
            );
        }
        let Some(GossipStats { starts, suspicions, refuted, deaths, strange, bytes_s }) = gossip
        else {
            return;
        };
        let up = pluralize(nodes.len(), "node");
        put(
            text,
            format_args!(
                "{up} at the end of the load, {starts} started in total; summed over all nodes: \
                 {} raised, {refuted} refuted, {} declared\n\
                 {}; {bytes_s} bytes/s of gossip per node\n",
                pluralize(*suspicions, "suspicion"),
                pluralize(*deaths, "death"),
                pluralize(*strange, "foreign or malformed packet"),
            ),
        );
    }

    /// Appends the first failed requests, followed by counts of the remaining failures per
    /// interval.
    fn put_failed(&self, text: &mut String) {
        // The requests of an outage can all end at once, so only their starts show its duration.
        let mut all: Vec<_> =
            self.failed.iter().map(|(it, how)| (it.due, it.id, it.ended, how)).collect();
        all.sort_unstable();
        let (Some((first, ..)), Some((last, ..))) = (all.first(), all.last()) else { return };
        let [first, last] = [first, last].map(|at| super::print::seconds(*at));
        let noun = self.noun;
        let failed = pluralize(all.len(), noun);
        let when = if last - first < 0.05 {
            format!("at {first:.1} s")
        } else {
            format!("from {first:.1} s to {last:.1} s")
        };
        put(text, format_args!("{failed} failed, scheduled {when}:\n"));
        for (due, id, ended, how) in all.iter().take(SHOWN) {
            let secs = super::print::seconds(*due);
            let took = ended.since(*due);
            put(
                text,
                format_args!("  {secs:10.3} s  {noun} {id}: {} after {took:.1?}\n", how.text),
            );
        }
        // Choose an interval that yields about 20 lines at most, however long the failures lasted.
        let more = all.get(SHOWN..).unwrap_or_default();
        let secs = |at: &Instant| at.since(Instant::ZERO).as_secs();
        let all = more.first().zip(more.last()).map(|((a, ..), (b, ..))| secs(b) - secs(a));
        let each = [10, 60, 600, 3_600].into_iter().find(|each| all < Some(each * 20));
        let each = each.unwrap_or(86_400);
        let mut counts: BTreeMap<u64, usize> = BTreeMap::new();
        for (at, ..) in more {
            *counts.entry(secs(at) / each * each).or_default() += 1;
        }
        for (from, count) in counts {
            let to = from + each;
            put(text, format_args!("  {count:10} more from {from} s to {to} s\n"));
        }
    }

    /// Formats the summary as a JSON object.
    pub(super) fn json(&self) -> Value {
        let failed = self.failed.iter().map(|(finished, how)| {
            let [due, ended] = [finished.due, finished.ended].map(super::print::seconds);
            json!({ "scheduled_s": due, "at_s": ended, "request": finished.id, "how": how.json })
        });
        let mut requests: BTreeMap<&str, u64> = BTreeMap::new();
        for (how, count) in &self.ends {
            *requests.entry(how.json.as_str()).or_default() += count;
        }
        let seconds = |percent| self.quantile(percent).map(|took| took.as_secs_f64());
        let [half, most, all] = [50, 99, 100].map(seconds);
        let latency =
            |percentile| self.outcomes.latency(percentile).map(|(it, _)| it.as_secs_f64());
        let nodes = self
            .cluster_stats
            .nodes
            .iter()
            .map(|(node, tunnels)| json!({ "node": node, "tunnels": tunnels }));
        let reconnections = self.reconnections.iter().map(|of| {
            json!({
                "node": of.node,
                "at_s": super::print::seconds(of.at),
                "told": of.graceful,
                "agents": of.agents,
                "back": of.back,
                "last_back_s": of.last.map(super::print::seconds),
            })
        });
        let cluster = self.cluster_stats.gossip.map(|gossip| {
            json!({
                "nodes": self.cluster_stats.nodes.len(),
                "lives": gossip.starts,
                "suspicions": gossip.suspicions,
                "refuted": gossip.refuted,
                "deaths": gossip.deaths,
                "strange": gossip.strange,
                "bytes_s": gossip.bytes_s,
            })
        });
        json!({
            "simulated_s": super::print::seconds(self.until),
            "events": self.events,
            "trace": format!("{:016x}", self.sum),
            "requests": requests,
            "failed": failed.collect::<Vec<_>>(),
            "took_s": { "median": half, "p99": most, "longest": all },
            "tunnels": { "came": self.tunnels.0, "went": self.tunnels.1 },
            "deaths": self.deaths,
            "hits": self.hits,
            "faults": { "drawn": self.effective.1, "befell": self.effective.0 },
            "whole_run": { "failed": self.outcomes.failed.len(), "median_s": latency(50), "p99_s": latency(99), "max_s": latency(100) },
            "known_failures": self.known_failures,
            "phases": self.phases.json(),
            "ended": {
                "at_s": super::print::seconds(self.cluster_stats.at),
                "nodes": nodes.collect::<Vec<_>>(),
                "agents": self.cluster_stats.agents,
            },
            "returns": reconnections.collect::<Vec<_>>(),
            "cluster": cluster,
        })
    }
}

/// Returns the outcome of each request and TCP connection, by its ID.
fn outcome_names(run: &Run) -> BTreeMap<u64, OutcomeName> {
    let requests = run.requests().map(|record| {
        (record.id, OutcomeName { text: describe(record), json: end(&record.outcome) })
    });
    let connections = run.tcp_client_records().map(|(_, _, record)| {
        let name = match record.outcome {
            TcpOutcome::Complete => "complete",
            TcpOutcome::Refused => "TCP connection refused",
            TcpOutcome::Broken => "TCP connection reset",
            TcpOutcome::Wrong(_) => "incorrect TCP stream",
        };
        let is_planned =
            record.outcome == TcpOutcome::Broken && !run.has_tcp_failed_unplanned(record);
        let text = if is_planned { format!("{name}, as planned") } else { name.into() };
        (record.id, OutcomeName { text, json: name.into() })
    });
    requests.chain(connections).collect()
}

/// Returns the outcome's name in text output.
fn describe(record: &Record) -> String {
    match &record.outcome {
        Outcome::Complete { .. } | Outcome::Error { .. } => end(&record.outcome),
        Outcome::Broken { .. } if record.status == Some(101) => "cut WebSocket".into(),
        Outcome::Broken { begun: true, .. } => "truncated response".into(),
        Outcome::Broken { begun: false, .. } => "closed before a response".into(),
        Outcome::Unreachable => "could not connect".into(),
        Outcome::Aborted => "aborted by the client, as planned".into(),
        Outcome::Silence => "timed out".into(),
        Outcome::Wrong(_) => "incorrect response".into(),
    }
}

/// Returns the outcome's identifier in `--json` output. These strings are a stable interface.
pub(super) fn end(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Complete { .. } => "complete".into(),
        Outcome::Error { status, code } if code.is_empty() => format!("error {status}"),
        Outcome::Error { status, code } => format!("error {status} {code}"),
        Outcome::Broken { begun: true, .. } => "cut within its answer".into(),
        Outcome::Broken { begun: false, .. } => "cut before an answer".into(),
        Outcome::Unreachable => "nobody to connect to".into(),
        Outcome::Aborted => "given up by its client, as planned".into(),
        Outcome::Silence => "silence".into(),
        Outcome::Wrong(_) => "not as it must be".into(),
    }
}

/// Formats a count followed by the singular or plural of the noun `of`.
pub(super) fn pluralize(count: impl Into<Count>, of: &str) -> String {
    let Count(count) = count.into();
    match (count, of.ends_with('s')) {
        (1, _) => format!("1 {of}"),
        (_, true) => format!("{count} {of}es"),
        (_, false) => format!("{count} {of}s"),
    }
}

/// A count that can be converted from either `u64` or `usize`.
pub(super) struct Count(u64);

impl From<u64> for Count {
    fn from(count: u64) -> Self {
        Self(count)
    }
}

impl From<usize> for Count {
    fn from(count: usize) -> Self {
        Self(count as u64)
    }
}

fn put(text: &mut String, what: std::fmt::Arguments<'_>) {
    text.write_fmt(what).expect("writing to a String cannot fail");
}

/// The maximum number of failed requests, or of node exits, that are listed individually.
const SHOWN: usize = 10;
/// The maximum cluster size for which the tunnel count of every node is listed.
const SPREAD_MAX: usize = 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nouns_are_pluralized_unless_the_count_is_one() {
        assert_eq!(pluralize(1_u64, "process"), "1 process");
        assert_eq!(pluralize(2_u64, "process"), "2 processes");
        assert_eq!(pluralize(0_usize, "seed"), "0 seeds");
    }
}
