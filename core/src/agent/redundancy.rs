//! Several tunnels for one listener, each to another node, so that it stays online when one of
//! them dies. (`extra_tunnel.rs` has those to the same node.)
//!
//! A listener has a fixed number of registrations. While none is online a single one tries, unless
//! its address is slow. The others begin once a node has said that there are more nodes than the
//! listener has tunnels, and rest again when there are none left for them.

use super::Agent;
use super::conn::Conn;
use super::registration::{Registration, Stage};
use crate::id::Boot;
use alloc::vec::Vec;
use core::time::Duration;

/// Tunnels that one listener can have, each to another node.
pub const TUNNELS_MAX: usize = 8;

impl Agent {
    /// The node of a registration has said how many nodes there are to connect to.
    pub(super) fn nodes_told(&mut self, at: usize, nodes: usize) {
        let Some(listener) = self.registrations.get(at).map(|one| one.listener) else { return };
        let before = self.nodes_for(listener);
        let Some(registration) = self.registrations.get_mut(at) else { return };
        let more = nodes > core::mem::replace(&mut registration.nodes, nodes);
        if more {
            // A tunnel to another node is worth more than one beside another.
            let more = self.nodes_for(listener) > before;
            for at in self.places(listener) {
                if more && self.registrations.get(at).is_some_and(|one| one.extra) {
                    self.leave_extra(at);
                }
            }
            self.look_again(listener);
        }
    }

    /// There may be a node now for a registration that has found none: if the listener is online,
    /// those that wait begin anew.
    pub(super) fn look_again(&mut self, listener: usize) {
        if self.tunnels(listener).any(Registration::is_online) {
            // One that was refused while another tried has no reason to stay away.
            for at in self.with_stage(listener, |stage| *stage == Stage::Ended) {
                self.rest(at);
            }
            self.rest_waiting(listener);
            self.add_tunnels(listener);
        }
    }

    /// Begins as many registrations of a listener that is online as there are nodes for.
    fn add_tunnels(&mut self, listener: usize) {
        let missing = self.nodes_for(listener).saturating_sub(self.trying(listener));
        let resting = self.with_stage(listener, |stage| *stage == Stage::Resting);
        for at in resting.into_iter().take(missing) {
            self.begin(at);
        }
    }

    /// Whether a listener that is online has more registrations than there are nodes for, and this
    /// one is not online.
    pub(super) fn is_surplus(&self, at: usize) -> bool {
        let Some(registration) = self.registrations.get(at) else { return false };
        let listener = registration.listener;
        !registration.extra
            && self.others(at).any(Registration::is_online)
            && self.trying(listener) > self.nodes_for(listener)
    }

    /// Nobody serves the listener: this registration tries for all of it, as often as any of the
    /// others would.
    pub(super) fn try_alone(&mut self, at: usize) {
        let tries = |other: &&Registration| !other.rests();
        let fewest = self.others(at).filter(tries).map(|other| other.failures).min();
        let Some(registration) = self.registrations.get_mut(at) else { return };
        registration.failures = registration.failures.min(fewest.unwrap_or(u32::MAX));
        let listener = registration.listener;
        self.rest_waiting(listener);
    }

    /// The attempt of a registration is slow at the last of the addresses that it has `tried`: if it is the
    /// listener's only one, another begins at the next (RFC 8305).
    pub(super) fn race(&mut self, at: usize, tried: usize) {
        let Some(&Registration { listener, first, failures, races: false, .. }) =
            self.registrations.get(at)
        else {
            return;
        };
        if self.proxy.is_none()
            && self.names.address(self.server, first, tried).is_some()
            && self.others(at).all(Registration::rests)
            && let Some(&at) = self.with_stage(listener, |stage| *stage == Stage::Resting).first()
            && let Some(other) = self.registrations.get_mut(at)
        {
            (other.first, other.failures) = (first.wrapping_add(tried), failures);
            (other.extra, other.races) = (false, true);
            self.attempt(at);
        }
    }

    /// Whether another registration of the same listener has a tunnel to this run of a node. Nodes that
    /// do not name themselves count as one, unless they say that there are more.
    pub(super) fn is_taken(&self, at: usize, node: Option<Boot>) -> bool {
        let alone = self.others(at).all(|other| other.nodes < 2);
        self.others(at).filter_map(Registration::conn).any(|conn| {
            let uplink = self.conns.get(conn).and_then(Conn::uplink);
            uplink.is_some_and(|uplink| {
                uplink.boot == node && (node.is_some() || alone && uplink.stage.is_open())
            })
        })
    }

    /// The other registrations of the same listener.
    pub(super) fn others(&self, at: usize) -> impl Iterator<Item = &Registration> {
        let listener = at.checked_rem(self.listeners.len()).unwrap_or_default();
        let places = self.places(listener).filter(move |other| *other != at);
        places.filter_map(|at| self.registrations.get(at))
    }

    /// All registrations of a listener.
    pub(super) fn tunnels(&self, listener: usize) -> impl Iterator<Item = &Registration> {
        self.places(listener).filter_map(|at| self.registrations.get(at))
    }

    /// Where the registrations of a listener stand in the list: the first ones of all listeners
    /// come first.
    pub(super) fn places(&self, listener: usize) -> impl Iterator<Item = usize> + use<> {
        (listener..self.registrations.len()).step_by(self.listeners.len().max(1))
    }

    /// For how many tunnels of a listener there are nodes, as those that it is connected to say.
    fn nodes_for(&self, listener: usize) -> usize {
        let online = self.tunnels(listener).filter(|one| one.is_online());
        online.map(|one| one.nodes).max().unwrap_or_default()
    }

    /// How many registrations of a listener are online, or on their way to it, at a node each.
    fn trying(&self, listener: usize) -> usize {
        self.tunnels(listener).filter(|one| !one.rests() && !one.extra).count()
    }

    fn rest_waiting(&mut self, listener: usize) {
        for at in self.with_stage(listener, |stage| matches!(stage, Stage::Waiting(_))) {
            self.rest(at);
        }
    }

    fn with_stage(&self, listener: usize, wanted: impl Fn(&Stage) -> bool) -> Vec<usize> {
        let is = |at: &usize| self.registrations.get(*at).is_some_and(|one| wanted(&one.stage));
        self.places(listener).filter(is).collect()
    }
}

/// The longest wait of a registration while another one of its listener is online: a balancer may
/// lead to the same node for ever, and of whoever comes anew the agent is told.
pub(super) const WAIT_MAX: Duration = Duration::from_mins(2);
