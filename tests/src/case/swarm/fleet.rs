//! Generates rolling restarts under a fleet that reconnects slowly, from a separate RNG stream.

use crate::case::{Case, Fault, Span};
use crate::draw::Draw as _;
use pico_core::Seed;

/// Converts half of the small clusters that have only graceful shutdowns.
pub(super) fn apply(root: &Seed, case: &mut Case) {
    let (mut rng, shape) = (root.fork("fleet").into_rng(), &mut case.shape);
    let first = Span(case.warm_up.0 + Span::millis(rng.between(5_000, 10_000)).0);
    let second = Span(first.0 + Span::millis(rng.between(0, 25_000)).0);
    let fits = (2..=4).contains(&shape.nodes) && !shape.gossip_only && !shape.acme;
    // Without a warm-up, the limit would also delay the agents' first connections.
    let has_warm_up = !case.warm_up.0.is_zero();
    if !(fits && has_warm_up && second < case.heal && rng.chance(1, 2)) {
        return;
    }
    shape.agents = 6 + rng.index(10);
    (shape.endpoints, shape.accept_every) = (shape.agents, Span::millis(rng.between(200, 1_000)));
    let stop =
        |who: &str, at| Fault::Stop { who: who.into(), at, back: Some(Span::secs(1)), apart: None };
    case.faults = vec![stop("node-0", first), stop("node-1", second)];
}
