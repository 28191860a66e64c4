//! What the two ends of a simulated TCP connection send.

use crate::actors::{Lifetimes, Pace};
use crate::case::Case;
use crate::draw::Draw as _;
use core::time::Duration;
use pico_core::Seed;

/// Derives the plan of each connection from its ID, so that both ends know it.
#[derive(Clone, Debug)]
pub struct Plans {
    seed: Seed,
    endpoints: usize,
    bytes_max: usize,
    /// Whether some ends reset their connection on purpose, and whether an end stops reading during
    /// its first pause. In a deployment, the ends are merely idle.
    pub(super) has_quirks: bool,
    /// How long the connections stay open, if they are sessions.
    lifetimes: Option<Lifetimes>,
}

/// The plan of one connection.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// The index of the endpoint.
    pub endpoint: usize,
    /// Whether the client sends its ID without waiting for the response to CONNECT.
    pub(super) eager: bool,
    /// What the client does.
    pub client: Script,
    /// What the service does.
    pub service: Script,
}

/// What one end does after the opening.
#[derive(Clone, Copy, Debug)]
pub struct Script {
    /// The number of bytes to send.
    pub bytes: usize,
    /// Whether this end resets the connection after its bytes, instead of sending a FIN.
    pub resets: bool,
    /// Whether this end sends only after the peer's FIN, which requires half-close.
    pub(super) waits_for_fin: bool,
    /// How long this end is idle at first.
    pub pause: Duration,
    /// The later pauses, in which this end only reads.
    pub pace: Pace,
    /// Distinguishes these bytes from those of other connections and of the opposite direction.
    key: u64,
}

impl Plans {
    /// Creates the plans of a case.
    pub fn new(case: &Case) -> Self {
        Self {
            seed: Seed::from_u64(case.seed).fork("tcp"),
            endpoints: case.shape.endpoints,
            bytes_max: case.load.body_bytes,
            has_quirks: !case.is_deployment(),
            lifetimes: Lifetimes::of(case).filter(|_| case.load.sessions),
        }
    }

    /// Returns the time after which an end gives up on a connection.
    pub(super) fn lifetime_max(&self) -> Duration {
        LIFETIME_MAX + self.lifetimes.map(Lifetimes::load_time).unwrap_or_default()
    }

    /// Returns the plan of connection `id`.
    pub fn of(&self, id: u64) -> Plan {
        let mut rng = self.seed.fork_at("connection", id).into_rng();
        let (waits, resets) = (rng.index(4), rng.index(12));
        let mut scripts = [0, 1].map(|end| Script {
            bytes: rng.piece(self.bytes_max + 1) - 1,
            resets: self.has_quirks && resets == end,
            waits_for_fin: waits == end,
            pause: *rng.pick(&PAUSES),
            pace: Pace::STEADY,
            key: rng.next_u64(),
        });
        if let Some(lifetimes) = self.lifetimes {
            scripts = scripts.map(|script| Script {
                bytes: lifetimes.bytes(id),
                resets: false,
                waits_for_fin: false,
                pause: Duration::ZERO,
                pace: Lifetimes::PACE,
                key: script.key,
            });
        }
        let [client, service] = scripts;
        Plan { endpoint: rng.index(self.endpoints), eager: rng.chance(1, 2), client, service }
    }
}

impl Script {
    /// Returns the byte at `offset`.
    pub(super) const fn byte(&self, offset: usize) -> u8 {
        self.key.wrapping_add(offset as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes()[0]
    }
}

const LIFETIME_MAX: Duration = Duration::from_mins(15);
/// The longest pause exceeds every HTTP timeout, none of which may apply to TCP.
const PAUSES: [Duration; 8] = {
    let mut pauses = [Duration::ZERO; 8];
    (pauses[0], pauses[1]) = (Duration::from_secs(2), Duration::from_secs(320));
    pauses
};
