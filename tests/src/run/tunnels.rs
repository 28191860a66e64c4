//! The tunnels of a run, as seen on the network.

use super::{Instance, Run};
use crate::actors::{Balancer, ProxiedConn};
use crate::case::{Member, Role};
use crate::kernel::{NEVER, SocketId};
use pico_core::Instant;
use std::collections::BTreeMap;

/// All tunnels that nodes have granted so far, and those that a quota has refused.
#[derive(Debug, Default)]
pub struct Tunnels {
    all: Vec<Tunnel>,
    /// The index of each tunnel, by the node's socket.
    by_socket: BTreeMap<SocketId, usize>,
    /// The indexes of the tunnels that are not shortcuts, by endpoint.
    by_endpoint: BTreeMap<String, Vec<usize>>,
    /// When a node responded to an agent with status 429.
    over_quota: Vec<(Instant, Member)>,
    /// The number of captured responses that have been read.
    read: usize,
}

/// A tunnel or a shortcut.
#[derive(Debug)]
pub struct Tunnel {
    /// The endpoint ID.
    pub endpoint: String,
    /// The host of the agent.
    pub agent: Member,
    /// The agent's socket.
    pub agent_socket: SocketId,
    /// The node's socket.
    pub node_socket: SocketId,
    /// The indexes of the tunnel's connections: one, or two through a load balancer.
    pub legs: Vec<usize>,
    /// When the node granted the tunnel.
    pub opened: Instant,
}

impl Tunnels {
    /// Iterates over the past and present tunnels of an endpoint, without shortcuts, oldest first.
    pub fn of(&self, endpoint: &str) -> impl DoubleEndedIterator<Item = &Tunnel> {
        self.by_endpoint.get(endpoint).into_iter().flatten().map(|index| &self.all[*index])
    }

    /// Returns the tunnel or shortcut that ends at a node's socket.
    pub fn at(&self, socket: SocketId) -> Option<&Tunnel> {
        self.by_socket.get(&socket).map(|index| &self.all[*index])
    }

    /// Iterates over the refusals of tunnels by a quota, each with its time and the agent's host.
    pub fn over_quota(&self) -> impl Iterator<Item = (Instant, Member)> {
        self.over_quota.iter().copied()
    }
}

impl Run {
    /// Records the tunnels that nodes have granted or refused since the last call.
    pub(super) fn observe_tunnels(&mut self) {
        let capture = self.world.capture();
        for response in &capture.responses[self.tunnels.read..] {
            let (legs, Some(agent_socket)) = self.follow(response.socket) else { continue };
            let Some(registration) = capture.registrations.get(&agent_socket) else { continue };
            let history = self.world.net().history();
            let agent = history[*legs.last().expect("the socket has a connection")].from;
            let tunnels = &mut self.tunnels;
            if response.status == 429 {
                tunnels.over_quota.push((response.at, agent));
            }
            if response.status != 101 {
                continue;
            }
            let endpoint = registration.endpoint.clone();
            if !registration.is_shortcut {
                tunnels.by_endpoint.entry(endpoint.clone()).or_default().push(tunnels.all.len());
            }
            tunnels.by_socket.insert(response.socket, tunnels.all.len());
            tunnels.all.push(Tunnel {
                endpoint,
                agent,
                agent_socket,
                node_socket: response.socket,
                legs,
                opened: response.at,
            });
        }
        self.tunnels.read = capture.responses.len();
    }

    /// Follows a socket's connection, also through the load balancer. Returns the indexes of the
    /// connections in that order, and the socket at the far end if there is one.
    pub fn follow(&self, socket: SocketId) -> (Vec<usize>, Option<SocketId>) {
        let history = self.world.net().history();
        let mut legs: Vec<_> = history.index_of(socket).into_iter().collect();
        let far = history.other_end(socket);
        let is_balancer = |(machine, _): &SocketId| {
            self.instances.owner_of(*machine).is_some_and(|it| it.member.role == Role::Balancer)
        };
        let Some((balancer, conn)) = far.filter(is_balancer) else { return (legs, far) };
        let onward = |proxied: &ProxiedConn| {
            let (_, back) = *proxied.dials.last()?;
            (proxied.front == conn).then_some(back).or((back == conn).then_some(proxied.front))
        };
        let all = self.world.host::<Balancer>(balancer).proxied_conns();
        let Some(onward) = all.iter().rev().find_map(onward) else { return (legs, None) };
        legs.extend(history.index_of((balancer, onward)));
        (legs, history.other_end((balancer, onward)))
    }

    /// Returns when either end or the load balancer closed a tunnel, or [`NEVER`].
    pub fn closed_at(&self, tunnel: &Tunnel) -> Instant {
        let history = self.world.net().history();
        tunnel.legs.iter().map(|leg| history[*leg].first_closed()).min().unwrap_or(NEVER)
    }

    /// Iterates over the tunnels that the load's agent in a process had open at a time.
    pub fn open_tunnels(&self, agent: &Instance, at: Instant) -> impl Iterator<Item = &Tunnel> {
        let machine = agent.machines[0];
        self.tunnels.of(self.endpoint_of(agent.member)).filter(move |tunnel| {
            tunnel.agent_socket.0 == machine
                && (tunnel.opened..self.closed_at(tunnel)).contains(&at)
        })
    }

    /// Returns the process at the node's end of a tunnel.
    pub fn node_of(&self, tunnel: &Tunnel) -> &Instance {
        self.instances.owner_of(tunnel.node_socket.0).expect("a node has granted the tunnel")
    }
}
