//! Answers how usable a target is. Every choice of a target starts from this answer.
//!
//! A new signal is a field of the [route's](Route) advertisements or of the router, which
//! [`Signals::usability`] reads. What the results of calls show about a service concerns only new
//! calls, and goes into [`Health::rank`](super::health::Health::rank), which builds on this answer.

use super::nodes::Nodes;
use crate::basics::time::Instant;
use crate::routing::{Loads, PeerHealth, Route, Target, Upstream};

/// What is known about the way to the services behind one target.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Usability {
    /// The health of the link or tunnel, or `None` if the worker has no way to the target.
    pub(super) path: Option<PeerHealth>,
    /// Whether the link to the target, or all its available tunnels, have stopped responding.
    pub(super) is_silent: bool,
    /// The number of tunnels whose agent is not paused and passes its health check.
    pub(super) available_tunnels: u32,
    /// The number of available tunnels that respond.
    pub(super) responsive_tunnels: u32,
}

impl Usability {
    /// Returns `true` if the signals lower the rank or the weight of `upstream`.
    pub(super) const fn affects_rank(self, upstream: Upstream) -> bool {
        let Self { path: _, is_silent, available_tunnels, responsive_tunnels } = self;
        is_silent || available_tunnels < upstream.weight || responsive_tunnels < upstream.weight
    }

    /// Returns `true` if a response from an agent is to be expected.
    pub(super) fn reaches_agent(self) -> bool {
        self.path == Some(PeerHealth::Alive) && !self.is_silent
    }

    /// Returns `true` if an agent is also expected to pass the call to its service.
    pub(super) fn reaches_service(self) -> bool {
        self.reaches_agent() && self.available_tunnels > 0
    }
}

/// The signals about the targets of one call.
#[derive(Clone, Copy)]
pub(super) struct Signals<'a> {
    pub(super) now: Instant,
    /// Whether another node has forwarded the call, which is never forwarded again.
    pub(super) is_forwarded: bool,
    pub(super) nodes: &'a Nodes,
    pub(super) loads: &'a Loads,
    /// The route of the call's endpoint.
    pub(super) route: Route<'a>,
}

impl Signals<'_> {
    #[inline]
    pub(super) fn usability(&self, upstream: Upstream) -> Usability {
        let target = upstream.place;
        let has_silent_link = matches!(target, Target::Node(node) if self.nodes.is_silent(node));
        let agents = self.route.advertisement(target);
        Usability {
            path: self.path(target),
            is_silent: has_silent_link || agents.is_silent(),
            available_tunnels: agents.available_of(upstream.weight),
            responsive_tunnels: if has_silent_link {
                0
            } else {
                agents.responsive_of(upstream.weight)
            },
        }
    }

    /// Like [`Usability::reaches_service`], for a node that is shutting down.
    pub(super) fn serves_while_leaving(&self, upstream: Upstream) -> bool {
        let Usability { path, is_silent, available_tunnels, .. } = self.usability(upstream);
        let is_refused = matches!(
            upstream.place,
            Target::Node(node) if !self.nodes.accepts_calls(node, self.now)
        );
        path == Some(PeerHealth::Leaving) && !is_refused && !is_silent && available_tunnels > 0
    }

    /// Returns `true` if no signal [affects the rank](Usability::affects_rank) of any target, without
    /// visiting the targets.
    pub(super) fn are_all_responsive(&self) -> bool {
        !self.route.needs_ranking() && !self.nodes.is_any_silent()
    }

    /// Returns [`Usability::path`] alone, which load balancing needs several times for each target.
    pub(super) fn path(&self, target: Target) -> Option<PeerHealth> {
        let node_health =
            |node| if self.is_forwarded { None } else { self.nodes.peer_health(node, self.now) };
        self.loads.path_health(target, node_health)
    }

    /// Returns `true` if nothing suggests that the link or tunnel is broken.
    pub(super) fn has_healthy_path(&self, target: Target) -> bool {
        self.path(target) == Some(PeerHealth::Alive)
    }
}
