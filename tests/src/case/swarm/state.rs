//! Generates the settings and faults that concern a node's state, from separate RNG streams: the
//! history, disks and wall clocks.

use super::{When, host};
use crate::case::{Case, DiskFault, Fault, Shape, Span};
use crate::draw::Draw as _;
use pico_core::Seed;

/// Gives most nodes a history, as in production, and a disk.
pub(super) fn shape(root: &Seed, shape: &mut Shape) {
    if shape.gossip_only {
        return;
    }
    let mut rng = root.fork("state").into_rng();
    (shape.history, shape.disk) = (rng.chance(7, 8), rng.chance(2, 3));
    shape.clock_skew = Span::secs(*rng.pick(&[0, 0, 0, 0, 2, 20]));
    shape.cluster_queries = shape.operator;
}

/// Generates disk faults and clock jumps, and outages that follow them or one of the `earlier`
/// faults' revocations closely.
pub(super) fn faults(case: &Case, earlier: &[Fault], root: &Seed) -> Vec<Fault> {
    if case.shape.gossip_only {
        return Vec::new();
    }
    let (mut rng, mut begins) =
        (root.fork("state-faults").into_rng(), root.fork("state-begins").into_rng());
    let revocations = earlier.iter().filter(|fault| matches!(fault, Fault::Revoke { .. }));
    let mut moments: Vec<_> = revocations.filter_map(Fault::at).collect();
    let mut all = Vec::new();
    for _ in 0..if case.shape.disk { rng.below(3) } else { 0 } {
        let When { mut at, lasts } = When::draw(case, &mut rng, &mut begins);
        if !moments.is_empty() && rng.chance(1, 2) {
            at = *rng.pick(&moments);
        }
        let who = if rng.chance(1, 2) { "nodes".into() } else { host(case, &["node"], &mut rng) };
        let how = *rng.pick(&[DiskFault::Full, DiskFault::Errors, DiskFault::Slow]);
        all.push(Fault::Disk { who, how, at, lasts });
        moments.push(at);
    }
    if case.shape.disk && !moments.is_empty() && rng.chance(1, 2) {
        let delay = rng.pick(&[Span::millis(100), Span::secs(8)]).0;
        let at = Span(rng.pick(&moments).0 + rng.span(Span::default().0, delay));
        let who = if rng.chance(2, 3) { "nodes".into() } else { host(case, &["node"], &mut rng) };
        let back = Some(Span::millis(rng.between(50, 4_000)));
        let outage = if rng.chance(2, 3) {
            Fault::PowerLoss { who, at, back }
        } else {
            Fault::Crash { who, at, back, renamed: false }
        };
        all.extend((at < case.heal).then_some(outage));
    }
    if rng.chance(1, 5) {
        let When { at, lasts } = When::draw(case, &mut rng, &mut begins);
        // The largest jump exceeds the lifetime of all tokens and the retention of the history.
        let by = Span::secs(*rng.pick(&[3, 10, 600, 30 * 86_400]));
        let who = host(case, &["node"], &mut rng);
        all.push(Fault::WrongDate { who, at, lasts, by, back: rng.chance(1, 2) });
    }
    all
}
