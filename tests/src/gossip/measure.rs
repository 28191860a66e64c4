//! Gossip benchmarks: propagation latency, failure detection time and bandwidth.

use super::Told;
use super::cluster::Cluster;
use crate::case::{Case, Chance, Fault, Link, Shape, Span};
use core::time::Duration;
use pico_core::gossip::{State, Timing};
use pico_core::{Instant, Seed};
use std::collections::BTreeSet;

/// The quantity that a gossip benchmark measures.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Subject {
    /// Time until a change at one node has reached every node.
    Convergence,
    /// Time until every node has declared a crashed node dead.
    Detection,
    /// Time until the first node suspects a crashed node.
    Suspicion,
    /// Time until the cluster converges again after a partition of this duration.
    Heal(Duration),
    /// Time until a new node is ready after joining a cluster that has this many endpoints per
    /// node. Also measures the bytes that the new node transfers until the cluster converges.
    Join(usize, Names),
    /// Propagation latency of changes while all nodes make changes continuously.
    Churn {
        /// Changes per second in the whole cluster.
        rate: u64,
        /// Number of stable endpoints per node, in addition to those that change.
        endpoints: usize,
    },
}

/// How the 20-byte endpoint names of a benchmark are generated.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Names {
    /// Sequential names, which share a long prefix with their neighbors.
    Numbered,
    /// Random names, which share almost no prefix.
    Drawn,
}

impl Names {
    /// Returns the name of one endpoint. `node` is the node's index, and `number` is the endpoint's
    /// index on that node.
    pub(super) fn of(self, node: usize, number: usize) -> String {
        match self {
            Self::Numbered => format!("endpoint-{node:04}-{number:06}"),
            Self::Drawn => {
                let seed = Seed::from_u64(node as u64).fork_at("name", number as u64);
                let mut rng = seed.into_rng();
                let mut letter =
                    || char::from(b"abcdefghijklmnopqrstuvwxyz234567"[narrow(rng.below(32))]);
                (0..20).map(|_| letter()).collect()
            }
        }
    }
}

/// The parameters of the cluster under measurement.
#[derive(Clone, Copy, Debug)]
pub struct Setting {
    /// Number of nodes.
    pub nodes: usize,
    /// Packet loss rate. Lost datagrams are dropped, and lost TCP segments are retransmitted.
    pub loss: Chance,
    /// One-way latency between nodes.
    pub latency: Span,
    /// The seed for all randomness.
    pub seed: u64,
}

impl Setting {
    /// Returns a simulation case with these parameters and no faults.
    pub fn case(&self) -> Case {
        let link = Link {
            latency: self.latency,
            jitter: Span::millis(0),
            loss: self.loss,
            ..Link::default()
        };
        let shape = Shape { nodes: self.nodes, zones: 2, ..Shape::default() };
        Case { seed: self.seed, shape, link, heal: Span::secs(360_000), ..Case::default() }
    }
}

/// The result of one measurement.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Sample {
    /// The measured durations. The benchmark with continuous changes (churn) yields one per tracked
    /// change, and the others yield a single one.
    pub spans: Vec<Duration>,
    /// Bytes sent per node per second during the measurement, including IP and UDP headers.
    pub bytes_s: u64,
    /// Bytes that a joining node sent and received, including all headers. The first value counts
    /// until the node was ready, and the second until the cluster converged.
    pub joined: [u64; 2],
    /// Number of times a running node was declared dead.
    pub false_deaths: usize,
    /// Number of endpoints in one node's view of the cluster at the end of the measurement.
    pub endpoints: usize,
}

/// Runs one measurement. Returns `None` if it did not complete.
pub fn measure(subject: Subject, setting: &Setting) -> Option<Sample> {
    match subject {
        Subject::Convergence => converge(setting),
        Subject::Detection => detect(setting),
        Subject::Suspicion => suspect(setting),
        Subject::Heal(lasts) => heal(setting, lasts),
        Subject::Join(endpoints, names) => join(setting, endpoints, names),
        Subject::Churn { rate, endpoints } => churn(setting, rate, endpoints),
    }
}

/// Returns how many times a running node is wrongly declared dead in a run of duration `lasts`.
pub fn false_deaths(setting: &Setting, lasts: Duration) -> usize {
    let mut cluster = Cluster::whole(&setting.case(), Timing::default());
    cluster.pass(lasts);
    cluster.false_deaths()
}

/// Returns the bytes per second that each node of an idle cluster sends.
pub fn idle(setting: &Setting, lasts: Duration) -> u64 {
    let mut cluster = Cluster::whole(&setting.case(), Timing::default());
    cluster.pass(SETTLE);
    let before = cluster.bytes_each();
    cluster.pass(lasts);
    (cluster.bytes_each() - before) / lasts.as_secs().max(1)
}

/// Returns how many times a healthy node declares another healthy node dead while some other nodes
/// are paused repeatedly (Lifeguard, section V-B). `slow` is the number of paused nodes.
pub fn slow_nodes(setting: &Setting, slow: usize, lasts: Duration) -> usize {
    let mut case = setting.case();
    let mut at = Duration::from_secs(30);
    while at < lasts {
        for node in 0..slow {
            // Give each slow node a different pause start and duration.
            let node_at = Span(at + Duration::from_millis(137 * node as u64));
            let sleeps = Duration::from_millis(1_024 + 977 * (node as u64 % 8));
            let (who, lasts) = (format!("node-{node}"), Span(sleeps));
            case.faults.push(Fault::Pause { who, at: node_at, lasts });
        }
        at += Duration::from_secs(12);
    }
    let mut cluster = Cluster::whole(&case, Timing::default());
    let healthy: BTreeSet<_> = (slow..setting.nodes).map(|at| cluster.instance_id(at)).collect();
    cluster.pass(lasts);
    let wrong = |told: &Told| {
        matches!(told, Told::Member(instance, State::Dead)
            if healthy.contains(instance))
    };
    let of = |at| cluster.peer(at).told.iter().filter(|(_, told)| wrong(told)).count();
    (slow..setting.nodes).map(of).sum()
}

fn converge(setting: &Setting) -> Option<Sample> {
    let mut cluster = Cluster::whole(&setting.case(), Timing::default());
    cluster.pass(SETTLE);
    let from = pick(setting);
    cluster.serve(from, "web", 1);
    let instance = cluster.instance_id(from);
    let knows = |cluster: &Cluster| {
        let has = |at| cluster.peer(at).gossip.directory(instance).is_some_and(|d| d.head() == 1);
        cluster.up().into_iter().all(has)
    };
    let took = cluster.until(TIMEOUT, knows)?;
    Some(sample(vec![took], &cluster))
}

fn detect(setting: &Setting) -> Option<Sample> {
    let mut cluster = Cluster::whole(&setting.case(), Timing::default());
    cluster.pass(probe_warm_up(setting.nodes));
    let who = pick(setting);
    let instance = cluster.instance_id(who);
    cluster.crash(who);
    let took = cluster.until(TIMEOUT, |cluster| {
        let dead = |at| {
            let mut members = cluster.peer(at).gossip.members();
            members.all(|member| member.boot != instance || member.state == State::Dead)
        };
        cluster.up().into_iter().all(dead)
    })?;
    Some(sample(vec![took], &cluster))
}

fn suspect(setting: &Setting) -> Option<Sample> {
    let mut cluster = Cluster::whole(&setting.case(), Timing::default());
    cluster.pass(probe_warm_up(setting.nodes));
    let who = pick(setting);
    let instance = cluster.instance_id(who);
    cluster.crash(who);
    let took = cluster.until(TIMEOUT, |cluster| {
        let suspects = |at| {
            let mut members = cluster.peer(at).gossip.members();
            members.any(|member| member.boot == instance && member.state == State::Suspect)
        };
        cluster.up().into_iter().any(suspects)
    })?;
    Some(sample(vec![took], &cluster))
}

fn heal(setting: &Setting, lasts: Duration) -> Option<Sample> {
    let mut case = setting.case();
    let (from, to) = ("zone-0".to_owned(), "zone-1".to_owned());
    let at = Span::secs(60);
    let only = crate::case::Traffic::All;
    let cut = Fault::Cut { from, to, both: true, only, at, lasts: Span(lasts), flaps: None };
    case.faults.push(cut);
    let mut cluster = Cluster::whole(&case, Timing::default());
    for at in 0..setting.nodes {
        cluster.serve(at, &format!("web-{at}"), 1);
    }
    let now = cluster.world.now();
    cluster.pass((Instant::ZERO + at.0 + lasts).since(now));
    let took = cluster.until(TIMEOUT, |cluster| cluster.agrees() && cluster.trusts())?;
    Some(sample(vec![took], &cluster))
}

fn join(setting: &Setting, endpoints: usize, names: Names) -> Option<Sample> {
    let last = setting.nodes - 1;
    let smaller = Setting { nodes: last, ..*setting };
    let mut cluster = Cluster::whole(&smaller.case(), Timing::default());
    populate(&mut cluster, last, endpoints, names)?;
    // Wait first: a node that has just started cannot report log positions to a joining node.
    cluster.pass(SETTLE);
    cluster.start(last, &[0, 1, 2]);
    let took = cluster.until(TIMEOUT, |cluster| cluster.peer(last).gossip.is_ready())?;
    let whole = Told::Ready(true);
    cluster.peer(last).told.iter().find(|(_, told)| *told == whole)?;
    let ready = cluster.peer(last).bytes();
    cluster.until(TIMEOUT, Cluster::agrees)?;
    let joined = [ready, cluster.peer(last).bytes()];
    Some(Sample { joined, ..sample(vec![took], &cluster) })
}

/// Adds endpoints to the first nodes of the cluster, and runs until the cluster converges. `nodes`
/// is the number of nodes, and `endpoints` is the number of endpoints for each.
fn populate(
    cluster: &mut Cluster,
    nodes: usize,
    endpoints: usize,
    names: Names,
) -> Option<Duration> {
    for at in 0..nodes {
        for number in 0..endpoints {
            cluster.serve(at, &names.of(at, number), 1);
            if number % 10_000 == 9_999 {
                // Spread large batches over time: no real node gets this many connections at once.
                cluster.pass(TICK);
            }
        }
    }
    cluster.until(TIMEOUT, Cluster::agrees)
}

fn churn(setting: &Setting, rate: u64, endpoints: usize) -> Option<Sample> {
    let mut cluster = Cluster::whole(&setting.case(), Timing::default());
    populate(&mut cluster, setting.nodes, endpoints, Names::Numbered)?;
    cluster.pass(SETTLE);
    let before = cluster.bytes_each();
    let (mut made, mut spans) = (0, Vec::new());
    // Track a sample of the changes until they reach every node.
    let mut tracked: Vec<TrackedChange> = Vec::new();
    let begun = cluster.world.now();
    while cluster.world.now() < begun + CHURN {
        let now = cluster.world.now();
        let due = rate * millis(now.since(begun)) / 1_000;
        while made < due {
            let at = narrow(made * 7) % setting.nodes;
            // Each node adds all its endpoint names and then removes them, so that every update
            // changes something.
            let turn = made / setting.nodes as u64;
            let upstreams = u32::from((turn / NAMES).is_multiple_of(2));
            if tracked.len() < TRACKED_MAX {
                let head = cluster.peer(at).gossip.directory(cluster.instance_id(at))?.head();
                tracked.push(TrackedChange { since: now, at, head, committed: false });
            }
            cluster.serve(at, &format!("e-{}", turn % NAMES), upstreams);
            made += 1;
        }
        cluster.pass(TICK);
        tracked.retain_mut(|change| {
            let known = change.is_known(&cluster);
            if known {
                spans.push(cluster.world.now().since(change.since));
            }
            !known
        });
    }
    // A change that has not reached every node yet is reported with its elapsed time, which is a
    // lower bound on its latency.
    spans.extend(tracked.iter().map(|change| cluster.world.now().since(change.since)));
    let bytes_s = (cluster.bytes_each() - before) / CHURN.as_secs();
    Some(Sample { bytes_s, ..sample(spans, &cluster) })
}

/// A change whose propagation is being timed.
struct TrackedChange {
    since: Instant,
    /// Index of the node that made the change.
    at: usize,
    /// The position of the changing node's endpoint log. This is the position before the change
    /// until the node commits the change, and then the position after it.
    head: u64,
    committed: bool,
}

impl TrackedChange {
    /// Returns whether the change has reached every running node.
    fn is_known(&mut self, cluster: &Cluster) -> bool {
        let instance = cluster.instance_id(self.at);
        let head = |at| {
            cluster
                .peer(at)
                .gossip
                .directory(instance)
                .map_or(0, pico_core::gossip::directory::Replica::head)
        };
        let own = head(self.at);
        if !self.committed && own > self.head {
            (self.head, self.committed) = (own, true);
        }
        self.committed && cluster.up().into_iter().all(|at| head(at) >= self.head)
    }
}

/// Returns the warm-up time for every node to probe every other. Without an RTT sample, a node
/// assumes a high-latency link and waits 200 ms longer for acknowledgments.
fn probe_warm_up(nodes: usize) -> Duration {
    let nodes = u32::try_from(nodes).unwrap_or(u32::MAX);
    SETTLE.max(Timing::default().period * nodes + Duration::from_secs(5))
}

fn pick(setting: &Setting) -> usize {
    narrow(setting.seed) % setting.nodes
}

fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

fn narrow(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}

fn sample(spans: Vec<Duration>, cluster: &Cluster) -> Sample {
    let false_deaths = cluster.false_deaths();
    Sample { spans, bytes_s: 0, joined: [0; 2], false_deaths, endpoints: cluster.endpoints() }
}

/// Time for the gossip traffic caused by startup to subside.
pub const SETTLE: Duration = Duration::from_secs(20);
const TIMEOUT: Duration = Duration::from_mins(10);
/// Duration of the benchmark with continuous endpoint changes (churn).
const CHURN: Duration = Duration::from_secs(10);
/// How often the churn benchmark checks whether changes have reached every node.
const TICK: Duration = Duration::from_millis(10);
/// Number of endpoint names that each node adds and removes in the churn benchmark.
const NAMES: u64 = 100;
/// Maximum number of endpoint changes whose propagation is timed concurrently.
const TRACKED_MAX: usize = 8;
