//! Generates endpoint changes as the load for gossip-only nodes.

use super::{Run, at, nodes};
use crate::case::{Member, Role, Span};
use crate::draw::Draw as _;
use crate::gossip::Order;
use pico_core::{Instant, Seed};

impl Run {
    /// Applies all endpoint changes that are due.
    pub(super) fn churn(&mut self) {
        if !self.case.shape.gossip_only {
            return;
        }
        let all = self.case.load.requests + self.case.load.late;
        while self.churned < all && self.due(self.churned) <= self.world.now() {
            let id = self.churned;
            self.churned += 1;
            let only = &self.case.load.only;
            if only.is_empty() || only.contains(&id) {
                self.change(id);
            }
        }
    }

    /// Returns when the endpoint change with number `id` is due. Changes are evenly spaced during
    /// the fault phase, and a few more follow after it.
    fn due(&self, id: u64) -> Instant {
        let load = &self.case.load;
        if let Some(late) = id.checked_sub(load.requests) {
            return at(self.case.heal) + LATE.0 * u32::try_from(late).unwrap_or(u32::MAX);
        }
        let chaos = self.case.heal.as_nanos() - self.case.warm_up.as_nanos();
        let every = match load.every.as_nanos() {
            0 => chaos / load.requests.max(1),
            every => every,
        };
        at(self.case.warm_up) + core::time::Duration::from_nanos(every.saturating_mul(id))
    }

    fn change(&mut self, id: u64) {
        let mut rng = Seed::from_u64(self.case.seed).fork_at("churn", id).into_rng();
        let member = Member { role: Role::Node, at: rng.index(self.case.shape.nodes) };
        let name = format!("endpoint-{}", rng.below(ENDPOINTS));
        let upstreams = u32::try_from(rng.below(4)).unwrap_or_default();
        self.serve(member, &name, upstreams);
    }

    /// Adds the given number of endpoints to a node at once.
    pub(super) fn burst(&mut self, member: Member, endpoints: u32) {
        for endpoint in 0..endpoints {
            self.serve(member, &format!("burst-{endpoint}"), 1);
        }
    }

    fn serve(&mut self, member: Member, name: &str, upstreams: u32) {
        let name = nodes::pad(name, self.case.shape.name_bytes * 2);
        let Some(instance) = self.instances.current(member).filter(|instance| !instance.foreign)
        else {
            return;
        };
        let machine = instance.machines[0];
        if self.case.shape.gossip_only && !self.world.is_done(machine) {
            let endpoint = name.parse().expect("the generated name is valid");
            self.world.send(machine, Order::Serve(endpoint, upstreams));
        }
    }
}

/// Number of distinct endpoint names that random changes pick from.
const ENDPOINTS: u64 = 40;
/// Interval between endpoint changes after the fault phase has ended.
const LATE: Span = Span::millis(300);
