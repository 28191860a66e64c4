//! Generates worker overloads from a separate RNG stream.

use super::{When, host};
use crate::case::{Case, Fault};
use crate::draw::Draw as _;
use pico_core::Seed;

pub(super) fn fault(case: &Case, root: &Seed) -> Option<Fault> {
    let mut rng = root.fork("overload").into_rng();
    let When { at, lasts } =
        When::draw(case, &mut rng, &mut root.fork("overload-begins").into_rng());
    rng.chance(1, 2).then(|| Fault::Overload { who: host(case, &["node"], &mut rng), at, lasts })
}
