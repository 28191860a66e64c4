//! A test harness for complete nodes that exchange gossip datagrams, each with its own wall clock.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::server::cluster_queries::{response, settings};
use crate::server::kit::{At, Rig, gossip_settings};
use bytes::BytesMut;
use pico_core::auth::Grant;
use pico_core::gossip::wire::{Envelope, Message};
use pico_core::host::{Fault, Input, Port};
use pico_core::node::NodeConfig;
use pico_core::server::Settings;
use pico_core::{Instant, Machine as _, UnixTime};
use serde_json::Value;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

/// The nodes `n0`, `n1` and so on. TCP connections between them fail.
pub(crate) struct Mesh {
    pub(crate) nodes: Vec<Rig>,
    /// The seconds by which each node's clock is ahead.
    pub(crate) clocks: Vec<i64>,
    /// The one-way delay of datagrams.
    pub(crate) delay: Duration,
    /// How TCP connections fail.
    pub(crate) fault: Fault,
    /// Each datagram's time of arrival, source, destination and contents.
    in_flight: VecDeque<(Instant, SocketAddr, SocketAddr, BytesMut)>,
}

pub(crate) fn address(node: u16) -> SocketAddr {
    ([10, 0, 0, 1], node + 1).into()
}

impl Mesh {
    pub(crate) fn new(clocks: &[i64]) -> Self {
        Self::with(clocks, |_| {})
    }

    pub(crate) fn with(clocks: &[i64], change: fn(&mut NodeConfig)) -> Self {
        let start = |node: u16| start_node(settings(node), address(node), change);
        let mut nodes: Vec<Rig> = (0..).take(clocks.len()).map(start).collect();
        let hello = introduction(&nodes[0]);
        for rig in &mut nodes[1..] {
            rig.datagram(address(0), hello.clone());
        }
        let (delay, in_flight) = Default::default();
        let mut mesh =
            Self { nodes, clocks: clocks.into(), delay, fault: Fault::Refused, in_flight };
        mesh.pass(6);
        mesh
    }

    /// Starts another node at the next address. It takes precedence over a node with the same ID.
    pub(crate) fn add(&mut self, node_id: &str) {
        let node = u16::try_from(self.nodes.len()).unwrap();
        let own = Settings { node_id: node_id.into(), ..settings(node) };
        let mut rig = start_node(own, address(node), |_| {});
        rig.tick(self.nodes[0].now);
        rig.datagram(address(0), introduction(&self.nodes[0]));
        self.nodes[0].datagram(address(node), introduction(&rig));
        self.nodes.push(rig);
        self.clocks.push(0);
    }

    /// Returns the correct time, in Unix seconds.
    pub(crate) fn unix(&self) -> i64 {
        1_800_000_000 + self.nodes[0].now.since(Instant::ZERO).as_secs().cast_signed()
    }

    pub(crate) fn pass(&mut self, seconds: u32) {
        for _ in 0..seconds * 50 {
            let (now, unix) = (self.nodes[0].now + Duration::from_millis(20), self.unix());
            for ((rig, ahead), node) in self.nodes.iter_mut().zip(&self.clocks).zip(0..) {
                let unix_time = UnixTime::from_unix((unix + ahead).cast_unsigned());
                rig.node.handle(now, Input::Wall(unix_time));
                rig.input(0, Input::Wall(unix_time));
                rig.tick(now);
                fail_dials(rig, self.fault);
                for (to, bytes) in rig.datagrams.drain(..) {
                    self.in_flight.push_back((now + self.delay, address(node), to, bytes.into()));
                }
            }
            while let Some((_, from, to, bytes)) = self.in_flight.pop_front_if(|it| it.0 <= now) {
                if let Some((rig, _)) =
                    self.nodes.iter_mut().zip(0..).find(|it| address(it.1) == to)
                {
                    rig.datagram(from, bytes);
                }
            }
        }
    }

    /// Sends a request such as `GET /status/nodes` to a node's admin port.
    pub(crate) fn request(&mut self, node: usize, line: &str) -> (u16, Value) {
        let at = self.send(node, line);
        response(&mut self.nodes[node], at)
    }

    pub(crate) fn metrics(&mut self, node: usize) -> String {
        let at = self.send(node, "GET /metrics");
        self.nodes[node].text(at)
    }

    pub(crate) fn metric(&mut self, node: usize, name: &str) -> i64 {
        let text = self.metrics(node);
        text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).unwrap()
    }

    fn send(&mut self, node: usize, line: &str) -> At {
        let rig = &mut self.nodes[node];
        let at = rig.accept(0, Port::Admin);
        let head = format!("{line} HTTP/1.1\r\nhost: n\r\nauthorization: Bearer t\r\n\r\n");
        rig.receive(at, head.as_bytes());
        fail_dials(rig, self.fault);
        at
    }
}

fn start_node(own: Settings, addr: SocketAddr, change: fn(&mut NodeConfig)) -> Rig {
    let own = Settings { tokens: vec![Port::Admin], ..own };
    let gossip = gossip_settings(&own.node_id, own.boot, addr);
    let rig = Rig::among(1, own).with_details().reconfigured(change);
    let mut rig = rig.reconfigured(|config| config.gossip = Some(gossip));
    rig.grant = Some(Grant { lasts: Duration::from_hours(1), ..Grant::default() });
    rig
}

/// Returns a datagram with the node's own member record.
fn introduction(rig: &Rig) -> BytesMut {
    let member = rig.node.gossip().unwrap().me().clone();
    let mut hello = BytesMut::new();
    Envelope { cluster: "pico", from: member.boot }.put(&mut hello);
    Message::Member(member).put(&mut hello);
    hello
}

fn fail_dials(rig: &mut Rig, fault: Fault) {
    for ((_, conn), _) in std::mem::take(&mut rig.dials) {
        rig.node.handle(rig.now, Input::Unreachable { conn, fault });
    }
    rig.tick(rig.now);
}
