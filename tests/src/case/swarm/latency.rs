//! Generates round trips of up to 10 s for forwarded connections, from a separate RNG stream.

use super::is_shutdown_only;
use crate::case::{Case, Chance, Fault, Link, Span};
use crate::draw::Draw as _;
use pico_core::Seed;

/// Replaces the faults of some cases with a delay that ends no connection without resumption.
pub(super) fn apply(root: &Seed, case: &mut Case) {
    let mut rng = root.fork("latency").into_rng();
    let at = Span(case.warm_up.0 + Span::millis(rng.between(100, 5_000)).0);
    let is_outage = matches!(case.faults[..], [Fault::Cut { .. }]);
    let fits = case.shape.forwarders && !case.shape.balancer && at < case.heal;
    if !fits || is_outage || is_shutdown_only(root) || !rng.chance(1, 2) {
        return;
    }
    (case.link.loss, case.link.rate) = (Chance::NEVER, 0);
    case.load.body_bytes = case.load.body_bytes.min(100);
    let link = Link { latency: Span::millis(rng.between(1_000, 5_000)), ..case.link.clone() };
    let (from, to) = ((*rng.pick(&["agents", "agents", "clients"])).into(), "nodes".into());
    let lasts = Span(case.heal.0.saturating_sub(at.0));
    case.faults = vec![Fault::Weather { from, to, both: true, at, lasts, link }];
}
