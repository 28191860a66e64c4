//! Generates worker overloads from a separate RNG stream.

use super::{When, host};
use crate::case::{Case, Fault};
use crate::draw::Draw as _;
use pico_core::Seed;

pub(super) fn fault(case: &Case, root: &Seed) -> Option<Fault> {
    let mut dice = root.fork("overload").roll();
    let When { at, lasts } = When::draw(case, &mut dice, &mut root.fork("overload-begins").roll());
    dice.chance(1, 2).then(|| Fault::Overload { who: host(case, &["node"], &mut dice), at, lasts })
}
