//! Redundant tunnels: a listener connects to several nodes so that it stays online when one fails.
//! For additional tunnels to the same node, see `extra_tunnel.rs`.
//!
//! A listener has a fixed number of registrations. While it is offline, only one of them tries to
//! connect, unless that attempt is slow. The others start once a node reports that the cluster has
//! more nodes than the listener has tunnels, and become inactive when there are no nodes left for
//! them.

use super::RegistrationId;
use super::access::AccessView;
use super::backoff::ListenerAvailability;
use super::displacement::Role;
use super::outage::CurrentOutage;
use super::registration::{Registration, Stage};
use crate::agent::io::Io;
use crate::agent::listeners::{Listener, ListenerKey};
use crate::agent::options::TcpOptions;
use crate::agent::uplinks::Uplinks;
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::interface::log_event::LogEvent;
use crate::routing::EndpointId;

/// The registrations of one listener.
#[derive(Debug)]
pub(super) struct RegistrationGroup {
    pub(super) listener: ListenerKey,
    pub(super) endpoint: EndpointId,
    /// The options of a TCP endpoint, or `None` for an HTTP endpoint.
    pub(super) tcp: Option<TcpOptions>,
    /// How many more nodes without TCP support, or without login, the listener may reach before it
    /// is rejected. `None` once a node has accepted it.
    pub(super) unsupported_retries_remaining: Option<u8>,
    /// The service's display name.
    pub(super) service_name: String,
    pub(super) state: ListenerState,
    /// Whether the listener has ever been online.
    pub(super) was_online: bool,
    /// Whether the service is in this process, whose program waits for the first tunnel.
    pub(super) is_in_process: bool,
    pub(super) outage: CurrentOutage,
    pub(super) access: AccessView,
    pub(super) role: Option<Role>,
    registrations: Vec<Registration>,
    /// The endpoint's public URLs as sent by a node.
    pub(super) public_urls: Vec<String>,
    /// Whether `public_urls` has changed since it was last reported.
    urls_changed: bool,
}

/// Whether a listener still needs tunnels.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ListenerState {
    Active,
    /// The server has permanently rejected the listener.
    Rejected,
    /// The listener is being removed, or the agent is shutting down.
    Stopped,
}

impl RegistrationGroup {
    /// Creates `count` registrations, of which the first dials at `now`.
    pub(super) fn new(now: Instant, key: ListenerKey, listener: &Listener, count: usize) -> Self {
        let registration = |nth| Registration::new(nth, (nth == 0).then_some(now));
        Self {
            listener: key,
            endpoint: listener.endpoint.clone(),
            tcp: listener.tcp,
            unsupported_retries_remaining: Some(UNSUPPORTED_NODE_RETRIES),
            service_name: listener.backend.name.clone(),
            state: ListenerState::Active,
            role: None,
            was_online: false,
            is_in_process: listener.backend.in_process_transport.is_some(),
            outage: CurrentOutage::default(),
            access: AccessView::new(listener),
            registrations: (0..count).map(registration).collect(),
            public_urls: Vec::new(),
            urls_changed: false,
        }
    }

    /// Returns the endpoint ID and the service's display name, for use in events.
    pub(super) fn endpoint_and_service_names(&self) -> (String, String) {
        (self.endpoint.as_str().into(), self.service_name.clone())
    }

    pub(super) fn get(&self, at: RegistrationId) -> &Registration {
        self.registrations.get(at.index).expect("the number of registrations is fixed")
    }

    pub(super) fn get_mut(&mut self, at: RegistrationId) -> &mut Registration {
        self.registrations.get_mut(at.index).expect("the number of registrations is fixed")
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Registration> {
        self.registrations.iter()
    }

    /// Iterates over all registrations except `at`.
    pub(super) fn others(&self, at: RegistrationId) -> impl Iterator<Item = &Registration> {
        self.all().enumerate().filter_map(move |(nth, one)| (nth != at.index).then_some(one))
    }

    /// Returns the IDs of the registrations that satisfy `wanted`.
    pub(super) fn matching_ids(
        &self,
        wanted: impl Fn(&Registration) -> bool,
    ) -> Vec<RegistrationId> {
        let selected = self.all().enumerate().filter(|(_, one)| wanted(one));
        selected.map(|(index, _)| RegistrationId { index, listener: self.listener }).collect()
    }

    pub(super) fn is_online(&self) -> bool {
        self.all().any(Registration::is_online)
    }

    pub(super) fn is_serving(&self) -> bool {
        self.all().any(Registration::is_serving)
    }

    /// Returns the delay until the next attempt, if the listener is reconnecting and has no online
    /// or draining tunnel.
    pub(super) fn reconnect_delay(&self, now: Instant) -> Option<Duration> {
        let retry = self.all().filter_map(|one| one.retry_delay(now)).min();
        retry.filter(|_| !self.is_serving())
    }

    /// Returns whether the listener has an online tunnel, only a draining one, or none, ignoring
    /// the current connection of `at`.
    pub(super) fn availability_without(&self, at: RegistrationId) -> ListenerAvailability {
        if self.others(at).any(Registration::is_online) {
            ListenerAvailability::Online
        } else if self.all().any(|one| !one.draining_tunnels.is_empty()) {
            ListenerAvailability::Draining
        } else {
            ListenerAvailability::Offline
        }
    }

    /// Returns the inactive registrations that must connect so that the listener has one tunnel per
    /// node, up to its tunnel limit.
    pub(super) fn registrations_to_connect(&self) -> Vec<RegistrationId> {
        let mut inactive = self.matching_ids(|one| one.stage == Stage::Inactive);
        inactive.truncate(self.cluster_size().saturating_sub(self.active_count()));
        inactive
    }

    /// Returns `true` if an offline registration does not need to connect. That is the case if its
    /// listener is online and more of the listener's tunnels are online or connecting than the
    /// cluster has nodes.
    pub(super) fn is_surplus(&self, at: RegistrationId) -> bool {
        !self.get(at).is_extra_tunnel
            && self.others(at).any(Registration::is_online)
            && self.active_count() > self.cluster_size()
    }

    /// Returns `true` if another registration of the same listener has a tunnel to this node
    /// instance. Nodes that send no instance ID count as a single node, unless they report a
    /// cluster of several.
    pub(super) fn has_tunnel_to(
        &self,
        uplinks: &Uplinks,
        at: RegistrationId,
        node: Option<InstanceId>,
    ) -> bool {
        let alone = self.others(at).all(|other| other.cluster_size < 2);
        self.others(at).filter_map(Registration::conn).any(|conn| {
            uplinks.get(conn).is_some_and(|uplink| uplink.node_instance == node)
                && (node.is_some() || alone && uplinks.tunnel(conn).is_some())
        })
    }

    /// Returns the largest cluster size reported on the online tunnels.
    pub(super) fn cluster_size(&self) -> usize {
        self.all()
            .filter(|one| one.is_online())
            .map(|one| one.cluster_size)
            .max()
            .unwrap_or_default()
    }

    /// Returns the number of registrations that are online or trying to connect, excluding extra
    /// tunnels.
    fn active_count(&self) -> usize {
        self.all().filter(|one| !one.is_inactive() && !one.is_extra_tunnel).count()
    }

    /// Counts a node that lacks a feature of the listener. Returns `false` if no retry is left.
    pub(super) const fn take_unsupported_retry(&mut self) -> bool {
        match &mut self.unsupported_retries_remaining {
            Some(0) => return false,
            Some(left) => *left -= 1,
            None => {}
        }
        true
    }

    /// Stores the public URLs that a node sent, and reports them if they changed.
    pub(super) fn set_urls(&mut self, io: &mut Io, urls: Vec<String>) {
        if self.public_urls != urls {
            self.public_urls = urls;
            self.urls_changed = true;
            self.report_urls(io);
        }
    }

    /// Reports the listener's access and private link if they have changed. `is_alone` is set if
    /// the agent has no other listener.
    pub(super) fn report_access(&mut self, io: &mut Io, is_alone: bool) {
        let online = self.all().filter(|one| one.is_online()).filter_map(Registration::conn);
        let online: Vec<_> = online.collect();
        if let Some(access) = self.access.poll_access_change(&online, is_alone) {
            let (_, service) = self.endpoint_and_service_names();
            io.log(LogEvent::AccessChanged { endpoint: self.endpoint.clone(), service, access });
        }
        if !online.is_empty()
            && let Some((url, link)) =
                self.access.poll_link_change(io, self.listener, &self.public_urls)
        {
            let (_, service) = self.endpoint_and_service_names();
            io.log(LogEvent::LinkChanged { endpoint: self.endpoint.clone(), service, url, link });
        }
    }

    /// Reports the public URLs if they have changed and the listener is online.
    pub(super) fn report_urls(&mut self, io: &mut Io) {
        if self.is_online() && core::mem::take(&mut self.urls_changed) {
            let (endpoint, service) = self.endpoint_and_service_names();
            io.log(LogEvent::PublicUrls { endpoint, service, urls: self.public_urls.clone() });
        }
    }
}

/// How often a TCP listener retries after reaching a node without TCP support. During an upgrade,
/// a load balancer may lead the next attempt to a newer node.
const UNSUPPORTED_NODE_RETRIES: u8 = 5;
