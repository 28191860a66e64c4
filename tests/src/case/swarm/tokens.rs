//! Generates token settings and faults from separate RNG streams: token lifetimes, requests without
//! a valid token, and revocations.

use super::{When, host};
use crate::case::{Case, Fault, Kind, Load, Shape, Span};
use crate::draw::Draw as _;
use pico_core::Seed;

/// Enables token authentication in half of the cases. Some lifetimes are short enough that
/// tokens expire during the run. Half of these cases also have tenants.
pub(super) fn shape(root: &Seed, shape: &mut Shape, load: &mut Load) {
    let mut rng = root.fork("tokens").into_rng();
    if !shape.gossip_only && rng.chance(1, 2) {
        shape.token_lifetime = *rng.pick(&[Span::secs(40), Span::secs(240), Span::secs(86_400)]);
        load.kinds.extend(rng.chance(1, 2).then_some(Kind::Unauthorized));
        shape.tenants = shape.nodes <= 8 && rng.chance(1, 2);
        shape.public_ports = shape.tenants && root.fork("ports").into_rng().chance(3, 4);
        shape.operator |= shape.tenants;
        shape.keys |= shape.tenants && shape.nodes > 1;
    }
}

pub(super) fn faults(case: &Case, root: &Seed) -> Vec<Fault> {
    let mut rng = root.fork("token-faults").into_rng();
    let mut begins = root.fork("token-begins").into_rng();
    let mut removals = root.fork("token-removals").into_rng();
    // Revoking a private agent's subject would also revoke its clients.
    let count = if case.shape.private { 0 } else { rng.below(4) };
    let mut draw = || {
        let When { at, lasts } = When::draw(case, &mut rng, &mut begins);
        let (who, removed) = (host(case, &["agent"], &mut rng), removals.chance(1, 2));
        Fault::Revoke { who, at, back: Some(lasts), removed }
    };
    (0..count).map(|_| draw()).collect()
}
