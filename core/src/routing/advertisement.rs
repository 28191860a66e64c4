//! What is known about the agents behind a target.
//!
//! Each tunnel reports its [`TunnelState`] to the control plane. The part of that state which
//! affects routing is the tunnel's [`Advertisement`]. A node combines the advertisements of its
//! tunnels for an endpoint into one, which gossip carries to the other nodes. The routing table
//! holds the advertisements of local tunnels and of other nodes alike.

use super::distance::AgentDistance;
use crate::basics::prelude::*;
use crate::protocols::agent_run::AgentRun;
use crate::protocols::protection::{Declaration, Protection, Restriction, SharingTerms};
use crate::protocols::replica::{Replica, ReplicaRole};

/// What a tunnel's agent has stated, and what the node has observed about that agent.
#[derive(Clone, Default, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub struct TunnelState {
    /// Whether the agent is paused, or its service is unhealthy.
    pub(crate) health: AgentState,
    pub(crate) is_silent: bool,
    /// Whether the agent has been asked to move the tunnel.
    pub(crate) is_moving: bool,
    pub(crate) distance: AgentDistance,
    pub(crate) protection: Protection,
    pub(crate) declaration: Option<Declaration>,
    /// The agent's own restrictions, as the bits of its latest ACCESS frame.
    pub(crate) restrictions: u16,
    /// Set only if the agent has named its machine or its run.
    pub(crate) sharing: Option<Arc<SharingTerms>>,
    /// Identifies the agent's process, which can have several tunnels.
    pub(crate) instance: Option<u64>,
    /// The agent's listener, if the agent has stated it.
    pub(crate) replica: Option<Replica>,
    pub(crate) wants_access_reports: bool,
    /// Whether the agent of a private endpoint admits other users.
    pub(crate) has_colleagues: bool,
}

/// Describes the tunnels that one target has for an endpoint. The default describes healthy, near
/// and undeclared agents, and takes no space in the routing table or in gossip.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Advertisement {
    /// The number of available tunnels, unless all are available.
    pub(crate) available: Option<u8>,
    /// The number of tunnels that are available and respond, if any tunnel is silent.
    pub(crate) responsive: Option<u8>,
    /// Whether all tunnels that are available and respond are about to move.
    pub(crate) is_moving: bool,
    /// The distance of the nearest agent that is available and responds.
    pub(crate) distance: AgentDistance,
    /// The widest declaration of the agents (`spec/precedence.md`).
    pub(crate) declaration: Option<Declaration>,
    /// The strongest protection of a node's agents, or `Unspecified` if the node only has outranked
    /// agents (`spec/precedence.md`). Precedence determines it, so a single tunnel has none.
    pub(crate) protection: Option<Protection>,
    /// Whether a private agent admits other users.
    pub(crate) has_colleagues: bool,
    /// Set if an agent is a standby or sticky. All nodes then list the endpoint's replicas.
    pub(crate) roles: Option<Roles>,
}

/// The special roles among the agents behind a target.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Roles {
    /// At least one agent is not a standby.
    WithPrimary,
    OnlyStandby,
}

/// The state that an agent reports for a tunnel.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub enum AgentState {
    /// The agent accepts requests, and its health check passes or it has none.
    #[default]
    Available,
    /// The agent's service fails its health check.
    Unhealthy,
    /// The agent is paused, and refuses requests.
    Paused,
}

impl AgentState {
    /// Returns the name used in logs, the status API and metric labels.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Available => "available",
            Self::Unhealthy => "unhealthy",
            Self::Paused => "paused",
        }
    }
}

impl TunnelState {
    /// Records the agent's restrictions. A reload that removes the agent's allowlist also withdraws
    /// the declaration that relied on that allowlist.
    pub(crate) fn set_restrictions(&mut self, restrictions: u16) {
        self.restrictions = restrictions;
        if restrictions & Restriction::Networks.bit() == 0 {
            self.declaration = match self.declaration {
                None | Some(Declaration::Networks) => None,
                Some(Declaration::PortWithNetworks | Declaration::Public) => {
                    Some(Declaration::Public)
                }
            };
        }
    }

    pub(crate) fn machine(&self) -> Option<u64> {
        self.sharing.as_ref()?.machine
    }

    pub(crate) fn run(&self) -> Option<AgentRun> {
        self.sharing.as_ref()?.run
    }

    pub(crate) fn role(&self) -> ReplicaRole {
        self.replica.map(|replica| replica.role).unwrap_or_default()
    }

    /// Returns whether the agent has stated anything that concerns precedence or access reports.
    pub(crate) fn has_access_terms(&self) -> bool {
        self.wants_access_reports
            || self.protection != Protection::Unspecified
            || self.declaration.is_some()
            || self.machine().is_some()
    }
}

impl Advertisement {
    pub(crate) fn of_tunnel(state: &TunnelState) -> Self {
        let role = state.role();
        let roles = if role.standby { Roles::OnlyStandby } else { Roles::WithPrimary };
        Self {
            available: (state.health != AgentState::Available).then_some(0),
            responsive: state.is_silent.then_some(0),
            is_moving: state.is_moving,
            distance: state.distance,
            declaration: state.declaration,
            has_colleagues: state.has_colleagues,
            protection: None,
            roles: role.is_special().then_some(roles),
        }
    }

    /// Combines the advertisements of a node's serving `tunnels` for an endpoint.
    ///
    /// A silent shortcut is advertised too, because the node that it bypasses does not see the
    /// shortcut's calls.
    pub(crate) fn of_node(
        tunnels: impl Iterator<Item = Self>,
        has_silent_shortcut: bool,
        protection: Option<Protection>,
    ) -> Self {
        let mut node = Self { protection, ..Self::default() };
        let mut available: u8 = 0;
        let mut responsive: u8 = 0;
        let mut has_unavailable = false;
        let mut has_silent = has_silent_shortcut;
        let mut has_roles = false;
        let mut has_primary = false;
        for tunnel in tunnels {
            has_roles |= tunnel.roles.is_some();
            has_primary |= !tunnel.is_standby();
            node.declaration = node.declaration.max(tunnel.declaration);
            node.has_colleagues |= tunnel.has_colleagues;
            has_silent |= tunnel.is_silent();
            if !tunnel.is_available() {
                has_unavailable = true;
                continue;
            }
            available = available.saturating_add(1);
            if !tunnel.is_silent() {
                if responsive == 0 || tunnel.distance < node.distance {
                    node.distance = tunnel.distance;
                }
                node.is_moving = tunnel.is_moving && (responsive == 0 || node.is_moving);
                responsive = responsive.saturating_add(1);
            }
        }
        node.available = has_unavailable.then_some(available);
        node.responsive = has_silent.then_some(responsive);
        let roles = if has_primary { Roles::WithPrimary } else { Roles::OnlyStandby };
        node.roles = has_roles.then_some(roles);
        node
    }

    /// Returns `true` if the router must rank the target, instead of taking its fast path.
    pub(crate) const fn affects_rank(self) -> bool {
        self.available.is_some() || self.responsive.is_some()
    }

    /// Returns how many of the target's `tunnels` are available.
    pub(crate) fn available_of(self, tunnels: u32) -> u32 {
        self.available.map_or(tunnels, |count| tunnels.min(count.into()))
    }

    /// Returns how many of the target's `tunnels` are available and not silent.
    pub(crate) fn responsive_of(self, tunnels: u32) -> u32 {
        let available = self.available_of(tunnels);
        self.responsive.map_or(available, |count| available.min(count.into()))
    }

    /// Returns whether a node's tunnels can take the calls of the tunnel with this `state`. They
    /// cannot if that tunnel would outrank them, or would admit clients that they do not.
    pub(crate) fn can_replace(self, state: &TunnelState) -> bool {
        self.responsive_of(1) > 0
            && !self.is_moving
            && self.protection.unwrap_or_default() >= state.protection
            && self.declaration >= state.declaration
            && (self.has_colleagues || !state.has_colleagues)
    }

    /// Returns `true` if at least one tunnel is available.
    pub(crate) fn is_available(self) -> bool {
        self.available != Some(0)
    }

    /// Returns `true` if all agents behind the target are standbys.
    pub(crate) fn is_standby(self) -> bool {
        self.roles == Some(Roles::OnlyStandby)
    }

    /// Returns `true` if the target has silent tunnels, and no other available ones.
    pub(crate) fn is_silent(self) -> bool {
        self.responsive == Some(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_counts_its_usable_tunnels_and_advertises_the_nearest() {
        let at = |steps| TunnelState { distance: AgentDistance(steps), ..TunnelState::default() };
        let states = [
            TunnelState { health: AgentState::Paused, ..at(0) },
            TunnelState { is_silent: true, ..at(1) },
            TunnelState { declaration: Some(Declaration::Public), ..at(8) },
            TunnelState { declaration: Some(Declaration::Networks), is_moving: true, ..at(4) },
        ];
        let expected = Advertisement {
            available: Some(3),
            responsive: Some(2),
            is_moving: false,
            distance: AgentDistance(4),
            declaration: Some(Declaration::Public),
            has_colleagues: false,
            protection: None,
            roles: None,
        };
        let tunnels = states.iter().map(Advertisement::of_tunnel);
        assert_eq!(Advertisement::of_node(tunnels, false, None), expected);
    }

    #[test]
    fn only_an_agent_with_colleagues_replaces_one_with_colleagues() {
        let shared = TunnelState { has_colleagues: true, ..TunnelState::default() };
        assert!(Advertisement::of_tunnel(&shared).can_replace(&shared));
        assert!(!Advertisement::default().can_replace(&shared));
    }
}
