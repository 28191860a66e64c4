//! Behaviors of real CAs and networks that the simulated CA can adopt.

use crate::draw::Draw as _;
use pico_core::Rng;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A behavior that must not keep the nodes from obtaining their certificates.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Quirk {
    /// Like step-ca, the CA reports a failed validation only in the challenge, leaves the
    /// authorization and the order pending, and sends `unauthorized` with status 401.
    StepCa,
    /// A validation takes 20 s. As with Boulder, its challenge remains `pending` meanwhile.
    SlowValidation,
    /// Every third poll fails with status 429, 500 or 503.
    FailedPolls,
    /// Every successful response to a poll asks the client to wait for a day.
    LongRetryAfter,
    /// HTTP challenges for the server's own domain reach another web server.
    BlockedHttp,
    /// The first account is deactivated when it orders after the first certificate.
    Deactivation,
}

impl Quirk {
    /// All quirks.
    pub const ALL: [Self; 6] = [
        Self::StepCa,
        Self::SlowValidation,
        Self::FailedPolls,
        Self::LongRetryAfter,
        Self::BlockedHttp,
        Self::Deactivation,
    ];

    /// Returns a random set of quirks.
    pub fn draw(rng: &mut Rng) -> BTreeSet<Self> {
        Self::ALL.into_iter().filter(|_| rng.chance(1, 4)).collect()
    }
}
