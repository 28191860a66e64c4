//! Tracks an agent's tunnels from the events that the agent reports.

use pico_core::log_event::LogEvent;

/// The nodes to which an agent with a single listener has tunnels, oldest tunnel first.
///
/// A node can appear twice if it restarted and the agent has not yet detected that the old tunnel
/// is dead.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Tunnels(Vec<String>);

impl Tunnels {
    /// Applies an event from the agent. Returns whether the set of tunnels changed.
    #[expect(clippy::wildcard_enum_match_arm, reason = "few events concern tunnels")]
    pub fn apply(&mut self, event: &LogEvent) -> bool {
        let before = self.0.clone();
        match event {
            LogEvent::Online { node, .. } => self.0 = vec![node.clone()],
            LogEvent::TunnelUp { node, .. } => self.0.push(node.clone()),
            LogEvent::TunnelDown { node, .. } => self.remove(node),
            // An agent that moves away from a node keeps the tunnel if it is the only one, until
            // the replacement is connected.
            LogEvent::Moving { node, .. } if self.0.len() > 1 => self.remove(node),
            LogEvent::Offline { .. } => self.0.clear(),
            _ => {}
        }
        before != self.0
    }

    /// Returns whether the agent has at least one tunnel.
    pub fn is_online(&self) -> bool {
        !self.0.is_empty()
    }

    /// Returns whether the agent has a tunnel to this node.
    pub fn is_at(&self, node: &str) -> bool {
        self.0.iter().any(|at| at == node)
    }

    /// Returns whether the agent is online and all its tunnels go to this node.
    pub fn is_only_at(&self, node: &str) -> bool {
        self.is_online() && self.0.iter().all(|at| at == node)
    }

    /// Returns the number of tunnels.
    pub fn count(&self) -> usize {
        self.0.len()
    }

    fn remove(&mut self, node: &str) {
        if let Some(at) = self.0.iter().position(|at| at == node) {
            self.0.remove(at);
        }
    }
}
