//! Generates the cluster part of a random case: the number of nodes and the faults between them.
//!
//! These choices use separate RNG streams, so a seed that yields one node produces the same case
//! whether or not clusters are enabled.

use super::When;
use crate::case::{Answer, Case, Fault, Intrusion, Join, Shape, Span, Traffic};
use crate::draw::Draw as _;
use pico_core::{Rng, Seed};

/// Picks a random number of nodes, biased toward small clusters.
pub(super) fn nodes(root: &Seed, most: usize) -> usize {
    let mut rng = root.fork("nodes").into_rng();
    let nodes = match rng.below(16) {
        0..=5 => 1,
        6..=8 => 2,
        9..=11 => 3,
        12..=13 => 4 + rng.index(3),
        _ => 2 + rng.index(most.max(2) - 1),
    };
    nodes.min(most)
}

/// Picks the cluster options: the discovery method, name length, mixed versions and gossip-only
/// mode.
pub(super) fn shape(root: &Seed, shape: &mut Shape) {
    let mut rng = root.fork("cluster").into_rng();
    shape.join = if rng.chance(1, 2) { Join::Name } else { Join::First };
    shape.name_bytes = if rng.chance(1, 8) { 64 } else { 0 };
    shape.mixed = rng.chance(1, 8);
    shape.gossip_only |= rng.chance(1, 6);
}

/// The categories of cluster faults. Each category is enabled or disabled for a whole run.
#[derive(Clone, Copy)]
enum Category {
    QuickRestart,
    ClockBack,
    Namesake,
    Recycled,
    Intruder,
    Churn,
    Halves,
    Pair,
    OneWay,
    NoDatagrams,
    NoStreams,
    Flaps,
    Sleep,
    Names,
}

const CATEGORIES: [Category; 14] = [
    Category::QuickRestart,
    Category::ClockBack,
    Category::Namesake,
    Category::Recycled,
    Category::Intruder,
    Category::Churn,
    Category::Halves,
    Category::Pair,
    Category::OneWay,
    Category::NoDatagrams,
    Category::NoStreams,
    Category::Flaps,
    Category::Sleep,
    Category::Names,
];

/// Generates the faults between nodes.
pub(super) fn faults(case: &Case, most: u64, root: &Seed) -> Vec<Fault> {
    let mut rng = root.fork("cluster-kinds").into_rng();
    let on: Vec<Category> = CATEGORIES.into_iter().filter(|_| rng.chance(1, 4)).collect();
    if on.is_empty() || case.shape.nodes < 2 {
        return Vec::new();
    }
    let count = rng.between(0, most / 2);
    let draw = |at| {
        let rng = &mut root.fork_at("plight", at).into_rng();
        let when = When::draw(case, rng, &mut root.fork_at("plight-begins", at).into_rng());
        fault(case, &on, &when, rng)
    };
    let mut all: Vec<_> = (0..count).flat_map(draw).collect();
    // An intruder excuses nothing, so it can join any other faults.
    if rng.chance(1, 5) {
        let when = When::under_load(case, &mut rng);
        all.extend(fault(case, &[Category::Intruder], &when, &mut rng));
    }
    all
}

fn fault(case: &Case, on: &[Category], when: &When, rng: &mut Rng) -> Vec<Fault> {
    let When { at, lasts } = *when;
    let [who, other] = two(case.shape.nodes, rng);
    let cut = |from: String, to: String, both, only, flaps| {
        vec![Fault::Cut { from, to, both, only, at, lasts, flaps }]
    };
    let (all, nodes) = (Traffic::All, || "nodes".to_owned());
    match *rng.pick(on) {
        Category::QuickRestart => {
            // Restart the node before the other nodes declare it dead.
            let back = Some(Span::millis(rng.between(50, 4_000)));
            let who = if rng.chance(1, 8) { nodes() } else { who };
            vec![Fault::Crash { who, at, back, renamed: false }]
        }
        Category::ClockBack => {
            let by = *rng.pick(&[Span::millis(5), Span::secs(30), Span::secs(86_400 * 365)]);
            let back = Some(Span(lasts.0.min(Span::secs(5).0)));
            let crash = Fault::Crash { who: who.clone(), at, back, renamed: false };
            vec![Fault::ClockBack { who, at, by }, crash]
        }
        Category::Namesake => vec![Fault::Namesake { who, of: other, at, lasts }],
        Category::Recycled => vec![Fault::Recycled { who, at, lasts }],
        Category::Intruder => {
            let who = if rng.chance(1, 2) { nodes() } else { who };
            vec![Fault::Intruder { who, how: *rng.pick(&Intrusion::ALL), at, lasts }]
        }
        Category::Churn if case.shape.gossip_only => {
            vec![Fault::Churn { who, at, endpoints: *rng.pick(&[10, 1_000, 20_000]) }]
        }
        Category::Churn => Vec::new(),
        Category::Halves => {
            let (one, rest) = parts(case.shape.nodes, rng);
            cut(one, rest, true, all, None)
        }
        // Partition two nodes from each other only. Every other node can still reach both.
        Category::Pair => cut(who, other, true, all, None),
        Category::OneWay => {
            let to = if rng.chance(1, 2) { nodes() } else { other };
            cut(who, to, false, all, None)
        }
        Category::NoDatagrams => {
            let (from, to) = if rng.chance(1, 2) { (nodes(), nodes()) } else { (who, other) };
            cut(from, to, true, Traffic::Datagrams, None)
        }
        Category::NoStreams => {
            let (from, to) = if rng.chance(1, 2) { (nodes(), nodes()) } else { (who, other) };
            cut(from, to, true, Traffic::Streams, None)
        }
        Category::Flaps => {
            let flaps = Some(Span::millis(rng.between(50, 8_000)));
            cut(who, other, rng.chance(1, 2), all, flaps)
        }
        Category::Sleep => {
            let lasts = Span(lasts.0.min(Span::secs(20).0));
            vec![Fault::Pause { who, at, lasts }]
        }
        Category::Names => {
            let answers =
                [Answer::Fails, Answer::Never, Answer::Partial, Answer::Stale, Answer::Own];
            let who = if rng.chance(1, 2) { nodes() } else { who };
            vec![Fault::Names { who, at, lasts, answer: *rng.pick(&answers) }]
        }
    }
}

/// Picks two different nodes. `nodes` must be at least 2.
fn two(nodes: usize, rng: &mut Rng) -> [String; 2] {
    let one = rng.index(nodes);
    let other = (one + 1 + rng.index(nodes - 1)) % nodes;
    [one, other].map(|at| format!("node-{at}"))
}

/// Splits the nodes into the two sides of a partition. Sometimes one node is on neither side and
/// can reach both.
fn parts(nodes: usize, rng: &mut Rng) -> (String, String) {
    let bridged = nodes > 2 && rng.chance(1, 3);
    let cut = 1 + rng.index(nodes - 1 - usize::from(bridged));
    let names = |range: core::ops::Range<usize>| {
        range.map(|at| format!("node-{at}")).collect::<Vec<_>>().join(",")
    };
    (names(0..cut), names(cut + usize::from(bridged)..nodes))
}
