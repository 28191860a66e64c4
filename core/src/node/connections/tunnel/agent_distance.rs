//! Measures how far a tunnel's agent is from the node.

use crate::cluster::gossip::directory::weight_of;
use crate::routing::AgentDistance;
use core::time::Duration;

/// Decides when a tunnel's round-trip time is reliable enough to affect routing.
#[derive(Default, Debug)]
pub(super) struct DistanceMeter {
    samples: u8,
    reported: AgentDistance,
}

/// What the tunnel must do after a round trip.
#[derive(Clone, Copy, Debug)]
pub(super) enum Measurement {
    /// Ping again at once. A busy machine can delay one pong, and the agent would then get no calls
    /// until the next heartbeat.
    Repeat,
    Report(AgentDistance),
}

impl DistanceMeter {
    /// Handles a round trip, given the shortest one so far.
    pub(super) fn on_round_trip(&mut self, min_rtt: Duration) -> Option<Measurement> {
        self.samples = self.samples.saturating_add(1);
        let distance = to_distance(min_rtt);
        if distance == self.reported {
            None
        } else if self.samples < SAMPLES_MIN {
            Some(Measurement::Repeat)
        } else {
            self.reported = distance;
            Some(Measurement::Report(distance))
        }
    }
}

/// Rounds the distance like a weight of gossip, so that local tunnels are comparable with those of
/// other nodes.
fn to_distance(rtt: Duration) -> AgentDistance {
    let steps =
        rtt.saturating_sub(ACCESS_NETWORK_RTT).as_millis() / AgentDistance::STEP.as_millis();
    AgentDistance(weight_of(steps.try_into().unwrap_or(u32::MAX)))
}

/// The round-trip time that DSL, cable or a mobile network can add within a region.
const ACCESS_NETWORK_RTT: Duration = Duration::from_millis(40);
/// The number of round trips that must agree that an agent is distant.
const SAMPLES_MIN: u8 = 3;
