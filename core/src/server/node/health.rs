//! The control plane's part in routing around unavailable agents and failing services.
//!
//! It publishes the states of this node's agents to the workers and to the other nodes, and reports
//! the workers' ejections to operators.

use super::Node;
use crate::basics::prelude::*;
use crate::basics::sorted_map::SortedMap;
use crate::basics::time::Instant;
use crate::interface::event::Event;
use crate::routing::{AgentState, Ejection, Place, RouteKey, ShortKey, Upstream};
use crate::server::directory_entry::DirectoryEntry;
use crate::server::status::details::HealthDetails;
use crate::server::status::{EndpointRow, NodePart, Query};

/// The local tunnels that are unavailable, and the targets that workers have ejected.
#[derive(Default, Debug)]
pub(super) struct Health {
    unavailable: SortedMap<Place, AgentState>,
    /// When each ejection expires. A worker renews its ejections while it probes the target, but
    /// reports nothing once it has no more calls for the endpoint.
    ejected: SortedMap<(RouteKey, Place), Instant>,
    /// When expired ejections were last removed.
    pruned: Option<Instant>,
    /// The total number of ejections.
    ejections: u64,
}

impl Node {
    /// Handles a change of the state that an agent reports for the tunnel `place`.
    pub(super) fn on_agent_state(&mut self, endpoint: &RouteKey, place: Place, state: AgentState) {
        self.set_agent_state(endpoint, place, state);
        let (endpoint, upstream) = (endpoint.encode().into_owned(), self.target_name(place));
        self.events.push(Event::AgentStateChanged { endpoint, upstream, state });
    }

    fn set_agent_state(&mut self, endpoint: &RouteKey, place: Place, state: AgentState) {
        let is_available = state == AgentState::Available;
        let before = self.health.unavailable.set(place, (!is_available).then_some(state));
        if is_available != before.is_none() {
            let count = (!is_available).then_some(0);
            self.routes.set_available(&ShortKey::of(endpoint), place, count);
            self.changed = true;
            self.advertise_availability(endpoint);
        }
    }

    /// Forgets a target that no longer serves `endpoint`.
    pub(super) fn forget_health(&mut self, endpoint: &RouteKey, place: Place) {
        self.set_agent_state(endpoint, place, AgentState::Available);
        self.health.ejected.remove(&(endpoint.clone(), place));
    }

    /// Updates this node's directory entry about the availability of its tunnels for `endpoint`.
    pub(super) fn advertise_availability(&mut self, endpoint: &RouteKey) {
        let available = self.routes.availability(endpoint);
        let local = self.routes.upstreams(endpoint).iter().filter(|one| !one.place.is_remote());
        let is_complete = local.clone().all(|one| available.includes(one.place));
        let count: u32 = local.map(|one| available.tunnels(*one)).sum();
        let count = (!is_complete).then_some(count);
        self.advertise(DirectoryEntry::Available(ShortKey::of(endpoint), count));
    }

    /// Handles a worker's report that an ejection has started, continues or has ended.
    pub(super) fn record_ejection(&mut self, Ejection { endpoint, place, cause }: Ejection) {
        let (now, key) = (self.clock.now(), (endpoint.clone(), place));
        if self.health.pruned.is_none_or(|last| last + EJECTION_LIFETIME <= now) {
            self.health.pruned = Some(now);
            self.health.ejected.retain(|_, until| now < *until);
        }
        let is_routed = self.routes.upstreams(&endpoint).iter().any(|one| one.place == place)
            || self.routes.substitutes(&endpoint).iter().any(|(other, _)| *other == place);
        let (endpoint, upstream) = (endpoint.encode().into_owned(), self.target_name(place));
        if let Some(cause) = cause.filter(|_| is_routed) {
            if self.health.ejected.insert(key, now + EJECTION_LIFETIME).is_none() {
                self.health.ejections += 1;
                self.events.push(Event::UpstreamEjected { endpoint, upstream, cause });
            }
        } else if self.health.ejected.remove(&key).is_some() {
            self.events.push(Event::UpstreamRestored { endpoint, upstream });
        }
    }

    /// Returns the additions to the result of `query`, of which `part` is the control plane's part.
    pub(super) fn health_details(&self, query: &Query, part: &NodePart) -> Option<HealthDetails> {
        let (now, health) = (self.clock.now(), &self.health);
        let mut details = HealthDetails { ejections: health.ejections, ..HealthDetails::default() };
        if let NodePart::Endpoints(list) = part {
            list.items.iter().for_each(|row| self.add_places(row, &mut details));
        } else if let NodePart::Endpoint(Some(report)) = part {
            self.add_places(&report.row, &mut details);
        } else if matches!(query, Query::Metrics | Query::Tunnels(_)) {
            let id = |place: Place| match place {
                Place::Tunnel { worker, conn } => Some((worker, conn.number())),
                Place::Node(_) => None,
            };
            let states = health.unavailable.iter();
            details.states.extend(states.filter_map(|(place, state)| Some((id(*place)?, *state))));
            let ejected = health.ejected.iter().filter(|(_, until)| now < **until);
            details.ejected = ejected.clone().count();
            details.ejected_tunnels.extend(ejected.filter_map(|((_, place), _)| id(*place)));
        } else {
            return None;
        }
        Some(details)
    }

    /// Counts the unavailable and the ejected upstreams of a row's endpoint at each node.
    fn add_places(&self, row: &EndpointRow, details: &mut HealthDetails) {
        let endpoint = &RouteKey::decode(row.endpoint.clone());
        let (now, available) = (self.clock.now(), self.routes.availability(endpoint));
        for upstream @ &Upstream { place, weight } in self.routes.upstreams(endpoint) {
            let tunnels = available.tunnels(*upstream);
            let until = self.health.ejected.get(&(endpoint.clone(), place));
            let ejected = if until.is_some_and(|until| now < *until) { tunnels } else { 0 };
            let node = match place {
                _ if tunnels == weight && ejected == 0 => None,
                Place::Tunnel { .. } => Some(&self.settings.node_id),
                Place::Node(boot) => self.peer(boot).map(|peer| &peer.id),
            };
            if let Some(node) = node {
                let places = details.places.entry(row.endpoint.clone()).or_default();
                let counts = places.entry(node.clone()).or_default();
                counts.unavailable += u64::from(weight - tunnels);
                counts.ejected += u64::from(ejected);
            }
        }
    }

    /// Names a target as the status API does.
    fn target_name(&self, place: Place) -> String {
        match place {
            Place::Tunnel { worker, conn } => format!("tunnel {}-{}", worker.0, conn.number()),
            Place::Node(boot) => match self.peer(boot) {
                Some(peer) => format!("node {}", peer.id),
                None => format!("node {:016x}", boot.0),
            },
        }
    }
}

/// How long an ejection is shown after the last report. This is twice the longest back-off.
const EJECTION_LIFETIME: Duration = Duration::from_mins(1);
