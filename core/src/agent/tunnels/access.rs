//! Combines a listener's own restrictions with the reports of its nodes (`spec/precedence.md`).

use crate::agent::listeners::Listener;
use crate::event::ListenerAccess;
use crate::id::{Boot, ConnId};
use crate::protection::{AccessReport, NODES_MAX, Protection, Restriction};
use alloc::vec::Vec;

/// What the agent knows about who can reach one listener.
#[derive(Default, Debug)]
pub(super) struct AccessView {
    own: Vec<Restriction>,
    tunnels: Vec<Tunnel>,
    /// The nodes of closed tunnels, which gossip may still list.
    former: Vec<Boot>,
    reported: Option<ListenerAccess>,
    /// Whether a reload has replaced the listener, whose restrictions are then out of date.
    pub(super) superseded: bool,
}

#[derive(Debug)]
struct Tunnel {
    conn: ConnId,
    node: Option<Boot>,
    /// Whether the node sends reports.
    is_supported: bool,
    report: Option<AccessReport>,
}

impl AccessView {
    pub(super) fn new(listener: &Listener) -> Self {
        let private = listener.tcp.filter(|tcp| tcp.private).map(|_| Restriction::Private);
        let own = listener.rule.iter().flat_map(|rule| rule.restrictions()).chain(private);
        Self { own: own.collect(), ..Self::default() }
    }

    /// Adopts the restrictions of a listener that has been updated in place.
    pub(super) fn update(&mut self, listener: &Listener) {
        self.own = Self::new(listener).own;
    }

    pub(super) fn open(&mut self, conn: ConnId, node: Option<Boot>, is_supported: bool) {
        self.tunnels.reserve_exact(1);
        self.tunnels.push(Tunnel { conn, node, is_supported, report: None });
    }

    pub(super) fn close(&mut self, conn: ConnId) {
        for node in self.tunnels.extract_if(.., |it| it.conn == conn).filter_map(|it| it.node) {
            self.former.insert(0, node);
        }
        self.former.truncate(NODES_MAX);
    }

    pub(super) fn receive(&mut self, conn: ConnId, report: AccessReport) {
        let Some(tunnel) = self.tunnels.iter_mut().find(|it| it.conn == conn) else { return };
        tunnel.report = Some(report);
        let reports = self.tunnels.iter().filter_map(|it| it.report.as_ref());
        self.former.retain(|node| reports.clone().any(|it| it.nodes.contains(node)));
    }

    /// Returns the listener's access if it is known and has changed. `online` lists the current
    /// tunnels. Unless the listener `is_alone` in its agent, a tunnel on an unknown node can be the
    /// agent's own.
    pub(super) fn poll(&mut self, online: &[ConnId], is_alone: bool) -> Option<ListenerAccess> {
        let tunnels = self.tunnels.iter().filter(|it| online.contains(&it.conn));
        let reports: Vec<_> = tunnels.clone().filter_map(|it| it.report.as_ref()).collect();
        let complete = !reports.is_empty();
        if self.superseded || !complete && tunnels.clone().all(|it| it.is_supported) {
            return None;
        }
        // A client can choose its node, so a restriction counts only if all nodes have it.
        let applies = |one: &Restriction| {
            self.own.contains(one)
                || complete && reports.iter().all(|it| it.restrictions.contains(one))
        };
        let mut restrictions: Vec<_> = Restriction::ALL.into_iter().filter(applies).collect();
        // A TCP client cannot present both a token and a password.
        if applies(&Restriction::Blocked)
            || applies(&Restriction::Private) && applies(&Restriction::Password)
        {
            restrictions = Vec::from([Restriction::Blocked]);
        }
        let is_own = |node: &Boot| {
            self.former.contains(node) || self.tunnels.iter().any(|it| it.node == Some(*node))
        };
        let is_shared = |it: &&AccessReport| it.shared || is_alone && !it.nodes.iter().all(is_own);
        let shared = reports.iter().any(|it| it.standby || is_shared(it));
        // An older node keeps sending calls.
        let standby =
            tunnels.clone().all(|it| it.report.as_ref().map_or(it.is_supported, |it| it.standby));
        let access = ListenerAccess { restrictions, complete, shared, standby };
        (self.reported.replace(access.clone()).as_ref() != Some(&access)).then_some(access)
    }

    /// Returns the protection that the listener states in its handshakes.
    pub(super) fn protection(&self, password_wins: bool) -> Protection {
        match (self.own.contains(&Restriction::Password), password_wins) {
            (true, true) => Protection::Exclusive,
            (true, false) => Protection::Password,
            (false, true) => Protection::Yield,
            (false, false) => Protection::Unstated,
        }
    }
}
