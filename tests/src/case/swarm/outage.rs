//! Generates outages between all agents and nodes, from a separate RNG stream.

use super::is_shutdown_only;
use crate::case::{Case, Chance, Fault, Span, Traffic};
use crate::draw::Draw as _;
use pico_core::Seed;

/// Replaces the faults of some TCP cases with one outage, which their connections must survive.
pub(super) fn apply(root: &Seed, case: &mut Case) {
    let mut rng = root.fork("outage").into_rng();
    let at = Span(case.warm_up.0 + Span::millis(rng.between(100, 10_000)).0);
    let fits = case.shape.tcp && !case.shape.balancer && at < case.heal;
    if !fits || is_shutdown_only(root) || !rng.chance(1, 3) {
        return;
    }
    let lasts =
        Span::millis(rng.between(1_000, 90_000)).min(Span(case.heal.0.saturating_sub(at.0)));
    let (from, to, both) = ("agents".into(), "nodes".into(), rng.chance(3, 4));
    case.link.loss = Chance::NEVER;
    case.faults = vec![Fault::Cut { from, to, both, only: Traffic::All, at, lasts, flaps: None }];
}
