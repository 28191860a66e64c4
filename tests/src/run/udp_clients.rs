//! The UDP clients of a case with `udp`: players with long sessions, and crowds that fill the nodes'
//! tables of flows. Their datagrams appear at the nodes, and they ignore all replies.

use super::{Run, at};
use crate::actors::IGNORED_DATAGRAM;
use crate::case::{Member, Role};
use crate::draw::Draw as _;
use crate::kernel::MachineId;
use crate::sites::Site;
use core::net::{Ipv4Addr, SocketAddr};
use core::time::Duration;
use pico_core::Seed;

/// The progress of the clients.
#[derive(Debug, Default)]
pub(super) struct UdpClients {
    /// The number of steps so far.
    steps: u32,
    /// The number of members of crowds so far.
    strangers: u32,
    /// The clients that send a second datagram in the next step.
    returning: Vec<UdpClient>,
}

#[derive(Clone, Copy, Debug)]
struct UdpClient {
    id: u32,
    source: SocketAddr,
    node: usize,
    site: Site,
}

/// What the members of a crowd do.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Crowd {
    /// Two round trips, like the query of a game's status.
    Visits,
    /// One round trip, like a DNS query.
    Queries,
    /// One datagram that the service ignores, like a forged one for a VPN.
    Junk,
}

impl Run {
    /// Opens the fixed ports of [`Site::Arcade`]. Each worker has one, so that two tenants share
    /// the table of the worker that has the public port of [`Site::Game`].
    pub(super) fn open_udp_ports(&mut self, node: Member, workers: &[MachineId]) {
        for (port, worker) in (FIXED_PORT..).zip(workers).filter(|_| self.case.shape.udp) {
            let address = SocketAddr::new(node.ip(), port);
            self.world.open_udp_port(*worker, address, Site::Arcade.endpoint());
        }
    }

    /// Returns the site and the entry node of a client, if it is a player.
    pub fn udp_player(&self, id: u32) -> Option<(Site, Member)> {
        let player = (id < PLAYERS).then(|| self.player(id))?;
        Some((player.site, Member { role: Role::Node, at: player.node }))
    }

    /// Sends the next datagrams, if they are due.
    pub(super) fn send_udp_datagrams(&mut self) {
        let due = at(self.case.warm_up) + STEP * self.udp_clients.steps;
        if !self.case.shape.udp || !(due..self.end_of_visits()).contains(&self.world.now()) {
            return;
        }
        let step = self.udp_clients.steps;
        self.udp_clients.steps += 1;
        if !self.administration.is_set_up() {
            return;
        }
        for client in core::mem::take(&mut self.udp_clients.returning) {
            self.send_from(client, &client.id.to_string());
        }
        self.play_sessions(step);
        if step % CROWD_INTERVAL < CROWD_STEPS {
            self.send_crowd(step / CROWD_INTERVAL);
        }
    }

    /// Sends the datagrams of the players, half of whom only send keep-alives after their start.
    fn play_sessions(&mut self, step: u32) {
        for id in 0..PLAYERS {
            let client = self.player(id);
            let interval = if id.is_multiple_of(2) { PLAYER_INTERVAL } else { KEEP_ALIVE_INTERVAL };
            if (step + id).is_multiple_of(interval) {
                self.send_from(client, &id.to_string());
                self.udp_clients.returning.extend((id % 2 == 1).then_some(client));
            }
        }
    }

    fn player(&self, id: u32) -> UdpClient {
        let nodes = self.case.shape.nodes;
        // Players at different nodes have the same address, as they can behind a NAT.
        let port = u16::try_from(1_000 + id as usize / nodes).expect("there are few players");
        UdpClient {
            id,
            source: SocketAddr::new(Ipv4Addr::new(198, 51, 100, 1).into(), port),
            node: id as usize % nodes,
            site: if id.is_multiple_of(3) { Site::Arcade } else { Site::Game },
        }
    }

    /// Sends the datagrams of the crowd with this number for one step.
    fn send_crowd(&mut self, number: u32) {
        let mut rng = Seed::from_u64(self.case.seed).fork_at("crowd", number.into()).into_rng();
        let node = rng.index(self.case.shape.nodes.min(2));
        let site = *rng.pick(&[Site::Game, Site::Arcade]);
        let crowd = *rng.pick(&[Crowd::Visits, Crowd::Visits, Crowd::Queries, Crowd::Junk]);
        for _ in 0..rng.between(2, 5) {
            let id = PLAYERS + self.udp_clients.strangers;
            self.udp_clients.strangers += 1;
            let address = Ipv4Addr::from_bits(Ipv4Addr::new(198, 18, 0, 0).to_bits() + id);
            let client = UdpClient { id, source: SocketAddr::new(address.into(), 1), node, site };
            match crowd {
                Crowd::Visits | Crowd::Queries => self.send_from(client, &id.to_string()),
                Crowd::Junk => self.send_from(client, IGNORED_DATAGRAM),
            }
            self.udp_clients.returning.extend((crowd == Crowd::Visits).then_some(client));
        }
    }

    fn send_from(&mut self, client: UdpClient, text: &str) {
        let public = self.administration.ports[&Site::Game];
        let beside = FIXED_PORT + public % self.case.shape.workers;
        let port = if client.site == Site::Game { public } else { beside };
        let to = SocketAddr::new(Member { role: Role::Node, at: client.node }.ip(), port);
        self.world.inject(client.source, to, format!("client {text}").as_bytes());
    }
}

/// The fixed port of a node's first worker.
const FIXED_PORT: u16 = 7_000;
const STEP: Duration = Duration::from_millis(250);
const PLAYERS: u32 = 8;
// The following times are in steps.
const PLAYER_INTERVAL: u32 = 3;
const KEEP_ALIVE_INTERVAL: u32 = 100;
const CROWD_INTERVAL: u32 = 60;
const CROWD_STEPS: u32 = 8;
