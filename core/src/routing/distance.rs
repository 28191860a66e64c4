//! How far away the upstreams of an endpoint are.
//!
//! The distance of an upstream is the round-trip time to its node, plus the distance from that node
//! to the agent.

use super::routes::{Target, Upstream};
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;

/// The round-trip times to the other nodes, as far as gossip has measured them.
pub(crate) type NodeDistances = BTreeMap<InstanceId, Duration>;

/// The part of a tunnel's round-trip time that counts as distance, in steps of 10 ms.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub(crate) struct AgentDistance(pub(crate) u8);

/// The distances of one endpoint's upstreams. It is empty, and needs no allocation, if all are near.
#[derive(Default, Debug)]
pub(crate) struct Distances(BTreeMap<Target, Duration>);

/// The usable upstreams of a call, divided by their distance.
pub(super) struct Split {
    pub(super) near: Vec<Upstream>,
    /// The other upstreams, each with its distance beyond the nearest one.
    pub(super) distant: Vec<(Upstream, Duration)>,
}

impl AgentDistance {
    /// The distance of an agent in the region of its node.
    pub(crate) const NEAR: Self = Self(0);

    /// The unit of the distance.
    pub(crate) const STEP: Duration = Duration::from_millis(10);

    pub(crate) fn to_duration(self) -> Duration {
        Self::STEP.saturating_mul(self.0.into())
    }
}

impl Distances {
    pub(crate) fn new(upstreams: &[Upstream], distance: impl Fn(Target) -> Duration) -> Self {
        let all = upstreams.iter().map(|upstream| (upstream.place, distance(upstream.place)));
        let has_distant = all.clone().any(|(_, distance)| distance > NEAR_WINDOW);
        if has_distant { Self(all.collect()) } else { Self::default() }
    }

    /// Divides the `usable` upstreams into the near and the distant ones. Returns `None` if all are
    /// near.
    ///
    /// This is the latency window of `MongoDB`'s server selection. The window grows with the distance,
    /// because large distances are rounded more coarsely.
    #[inline]
    pub(super) fn split(
        &self,
        upstreams: &[Upstream],
        usable: impl Fn(&Upstream) -> bool,
    ) -> Option<Split> {
        if self.0.is_empty() {
            return None;
        }
        let distance = |one: &Upstream| self.0.get(&one.place).copied().unwrap_or_default();
        let candidates = upstreams.iter().filter(|one| usable(one));
        let nearest = candidates.clone().map(distance).min()?;
        let window = NEAR_WINDOW.max(nearest / 2);
        let mut near = Vec::new();
        let mut distant = Vec::new();
        for upstream in candidates {
            let extra = distance(upstream).saturating_sub(nearest);
            if extra <= window {
                near.push(*upstream);
            } else {
                distant.push((*upstream, extra));
            }
        }
        (!distant.is_empty()).then_some(Split { near, distant })
    }
}

/// Upstreams within this distance of the nearest one share the load equally. The zones of a cloud
/// region are up to 2 ms apart. `MongoDB`'s `localThresholdMS` has the same default.
const NEAR_WINDOW: Duration = Duration::from_millis(15);
