//! Redundant tunnels: a listener connects to several nodes so that it stays online when one fails.
//! For additional tunnels to the same node, see `extra_tunnel.rs`.
//!
//! A listener has a fixed number of registrations. While it is offline, only one of them tries to
//! connect, unless that attempt is slow. The others start once a node reports that the cluster has
//! more nodes than the listener has tunnels, and become inactive when there are no nodes left for
//! them.

use super::Agent;
use super::conn::Conn;
use super::registration::{Registration, Stage};
use crate::id::Boot;
use alloc::vec::Vec;
use core::time::Duration;

/// The maximum number of tunnels per listener, each to a different node.
pub const TUNNELS_MAX: usize = 8;

impl Agent {
    /// Handles the cluster size reported by a registration's node, and adds tunnels if the cluster
    /// has grown.
    pub(super) fn on_cluster_size(&mut self, at: usize, nodes: usize) {
        let Some(listener) = self.registrations.get(at).map(|one| one.listener) else { return };
        let before = self.nodes_for(listener);
        let Some(registration) = self.registrations.get_mut(at) else { return };
        let more = nodes > core::mem::replace(&mut registration.nodes, nodes);
        if more {
            // A tunnel to a new node is more valuable than an extra tunnel to the same node.
            let more = self.nodes_for(listener) > before;
            for at in self.indexes_of(listener) {
                if more && self.registrations.get(at).is_some_and(|one| one.extra) {
                    self.drain_extra(at);
                }
            }
            self.restart_waiting(listener);
        }
    }

    /// Restarts an online listener's attempts to open more tunnels, without waiting for their
    /// backoff, because another node may have become available.
    pub(super) fn restart_waiting(&mut self, listener: usize) {
        if self.tunnels(listener).any(Registration::is_online) {
            // Also retry a registration that a node rejected while another registration was still
            // connecting.
            for at in self.with_stage(listener, |stage| *stage == Stage::Ended) {
                self.deactivate(at);
            }
            self.deactivate_waiting(listener);
            self.add_tunnels(listener);
        }
    }

    /// Starts connecting more tunnels for an online listener, until it has one per node or reaches
    /// its tunnel limit.
    fn add_tunnels(&mut self, listener: usize) {
        let missing = self.nodes_for(listener).saturating_sub(self.active_count(listener));
        let inactive = self.with_stage(listener, |stage| *stage == Stage::Inactive);
        for at in inactive.into_iter().take(missing) {
            self.begin(at);
        }
    }

    /// Returns `true` if an offline registration does not need to connect. That is the case if its
    /// listener is online and more of the listener's tunnels are online or connecting than the
    /// cluster has nodes.
    pub(super) fn is_surplus(&self, at: usize) -> bool {
        let Some(registration) = self.registrations.get(at) else { return false };
        let listener = registration.listener;
        !registration.extra
            && self.others(at).any(Registration::is_online)
            && self.active_count(listener) > self.nodes_for(listener)
    }

    /// Makes this registration the only one that keeps reconnecting for a listener with no online
    /// tunnel. It takes over the lowest failure count among the listener's active registrations,
    /// and so the shortest backoff.
    pub(super) fn make_sole_dialer(&mut self, at: usize) {
        let tries = |other: &&Registration| !other.is_inactive();
        let fewest = self.others(at).filter(tries).map(|other| other.failures).min();
        let Some(registration) = self.registrations.get_mut(at) else { return };
        registration.failures = registration.failures.min(fewest.unwrap_or(u32::MAX));
        let listener = registration.listener;
        self.deactivate_waiting(listener);
    }

    /// Handles a slow connection attempt. If it is the listener's only attempt, starts a parallel
    /// one at the next server address (Happy Eyeballs, RFC 8305). `tried` is the number of
    /// addresses dialed so far.
    pub(super) fn race(&mut self, at: usize, tried: usize) {
        let Some(&Registration { listener, first, failures, races: false, .. }) =
            self.registrations.get(at)
        else {
            return;
        };
        if self.proxy.is_none()
            && self.names.address(self.server, first, tried).is_some()
            && self.others(at).all(Registration::is_inactive)
            && let Some(&at) = self.with_stage(listener, |stage| *stage == Stage::Inactive).first()
            && let Some(other) = self.registrations.get_mut(at)
        {
            (other.first, other.failures) = (first.wrapping_add(tried), failures);
            (other.extra, other.races) = (false, true);
            self.attempt(at);
        }
    }

    /// Returns `true` if another registration of the same listener has a tunnel to this node
    /// instance. Nodes that send no instance ID count as a single node, unless they report a
    /// cluster of several.
    pub(super) fn has_tunnel_to(&self, at: usize, node: Option<Boot>) -> bool {
        let alone = self.others(at).all(|other| other.nodes < 2);
        self.others(at).filter_map(Registration::conn).any(|conn| {
            let uplink = self.conns.get(conn).and_then(Conn::uplink);
            uplink.is_some_and(|uplink| {
                uplink.boot == node && (node.is_some() || alone && uplink.stage.is_open())
            })
        })
    }

    /// Iterates over the other registrations of the same listener.
    pub(super) fn others(&self, at: usize) -> impl Iterator<Item = &Registration> {
        let listener = at.checked_rem(self.listeners.len()).unwrap_or_default();
        let indexes_of = self.indexes_of(listener).filter(move |other| *other != at);
        indexes_of.filter_map(|at| self.registrations.get(at))
    }

    /// Iterates over all registrations of a listener.
    pub(super) fn tunnels(&self, listener: usize) -> impl Iterator<Item = &Registration> {
        self.indexes_of(listener).filter_map(|at| self.registrations.get(at))
    }

    /// Iterates over the indexes of a listener's registrations, which are interleaved with those of
    /// the other listeners.
    pub(super) fn indexes_of(&self, listener: usize) -> impl Iterator<Item = usize> + use<> {
        (listener..self.registrations.len()).step_by(self.listeners.len().max(1))
    }

    /// Returns the largest cluster size reported on a listener's online tunnels.
    fn nodes_for(&self, listener: usize) -> usize {
        let online = self.tunnels(listener).filter(|one| one.is_online());
        online.map(|one| one.nodes).max().unwrap_or_default()
    }

    /// Returns the number of a listener's registrations that are online or trying to connect,
    /// excluding extra tunnels.
    fn active_count(&self, listener: usize) -> usize {
        self.tunnels(listener).filter(|one| !one.is_inactive() && !one.extra).count()
    }

    fn deactivate_waiting(&mut self, listener: usize) {
        for at in self.with_stage(listener, |stage| matches!(stage, Stage::Waiting(_))) {
            self.deactivate(at);
        }
    }

    fn with_stage(&self, listener: usize, wanted: impl Fn(&Stage) -> bool) -> Vec<usize> {
        let is = |at: &usize| self.registrations.get(*at).is_some_and(|one| wanted(&one.stage));
        self.indexes_of(listener).filter(is).collect()
    }
}

/// The maximum reconnect delay while another of the listener's tunnels is online. It is long
/// because retries may be futile: a load balancer may always pick the same node. The agent is
/// notified anyway when a node joins.
pub(super) const REDUNDANT_BACKOFF_MAX: Duration = Duration::from_mins(2);
