//! Generates TLS faults from separate RNG streams: certificate renewals under load, and wrong dates
//! that make certificates invalid. The general stream faults cover stalled and reset handshakes.

use super::{When, host};
use crate::case::{Case, Fault, Span};
use crate::draw::Draw as _;
use pico_core::Seed;

pub(super) fn faults(case: &Case, root: &Seed) -> Vec<Fault> {
    let mut rng = root.fork("tls-faults").into_rng();
    let mut begins = root.fork("tls-begins").into_rng();
    let mut all = Vec::new();
    for _ in 0..rng.below(3) {
        let When { at, .. } = When::draw(case, &mut rng, &mut begins);
        all.push(Fault::Renewal { who: host(case, &["node"], &mut rng), at });
    }
    if rng.chance(1, 4) {
        let When { at, lasts } = When::draw(case, &mut rng, &mut begins);
        let who = host(case, &["agent", "client"], &mut rng);
        let (by, back) = (Span::secs(365 * 86_400), rng.chance(1, 2));
        all.push(Fault::WrongDate { who, at, lasts, by, back });
    }
    all
}
