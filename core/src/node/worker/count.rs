//! Updates a worker's metrics and connection counts.

use super::Worker;
use super::connections::{Entry, Kind};
use crate::basics::id::ConnId;
use crate::basics::reason::Reason;
use crate::basics::varint::to_u64;
use crate::cluster::management::owning_tenant;
use crate::interface::event;
use crate::interface::host::{Action, Event, Port};
use crate::interface::log_event::LogEvent;
use crate::node::connections::connection::{self, Role};
use crate::node::model::counters::{Counters, LinkState, PortCounters, Relayed, Requests};
use crate::node::model::counts::Counts;
use crate::routing::{EndpointId, Target};

impl Counters {
    /// Counts the bytes of a socket event.
    pub(super) fn count_io(&mut self, role: Role, event: &Event) {
        let port = self.port(role);
        match event {
            Event::Received(bytes) => port.received += to_u64(bytes.len()),
            Event::Sent(count) => port.sent += to_u64(*count),
            Event::Eof | Event::Truncated | Event::Lost(_) => {}
        }
    }

    /// Counts a call in the metrics, as sent to either a local tunnel or another node.
    pub(super) fn count_call_to(&mut self, target: Target) {
        if target.is_remote() {
            self.calls.by_link += 1;
        } else {
            self.calls.by_tunnel += 1;
        }
    }

    /// Counts the end of a call forwarded by another node.
    pub(super) fn count_relayed_end(&mut self, answered: bool, stalls: u64) {
        let relayed = &mut self.relayed;
        relayed.in_flight = relayed.in_flight.saturating_sub(1);
        if answered {
            relayed.answered += 1;
        } else {
            relayed.failed += 1;
        }
        self.calls.stalls += stalls;
    }

    pub(super) fn port(&mut self, role: Role) -> &mut PortCounters {
        match role {
            Role::Client => &mut self.ports.proxy,
            Role::Agent => &mut self.ports.upstream,
            Role::Operator => &mut self.ports.admin,
            Role::Peer | Role::InboundLink | Role::PeerQuery => &mut self.ports.gossip,
            Role::OutboundLink | Role::Splice => &mut self.ports.link,
        }
    }
}

impl Worker {
    /// Returns the number of open connections of all kinds.
    pub fn connections(&self) -> usize {
        self.conns.len()
    }

    /// Returns the number of connections to and from other nodes. Links stay open while idle.
    pub fn links(&self) -> usize {
        let link = |entry: &&Entry| matches!(entry.kind, Kind::Outbound(_) | Kind::Inbound(_));
        self.conns.iter().map(|(_, entry)| entry).filter(link).count()
    }

    /// Returns the number of calls in flight that clients and other nodes started on this worker.
    pub fn calls(&self) -> u64 {
        self.loads.total()
    }

    /// Returns the number of tunnels that serve an endpoint.
    pub(in crate::node) fn serving_tunnel_count(&self) -> u64 {
        to_u64(self.serving_tunnels.len())
    }

    /// Updates the per-role connection counts to match the connection's current role.
    pub(super) fn update_role_counts(&mut self, conn: ConnId) {
        let Some(entry) = self.conns.get_mut(conn) else { return };
        let now = Some(entry.connection().role());
        let before = core::mem::replace(&mut entry.counted_role, now);
        if now != before {
            self.decrement_role_count(before);
            match now {
                Some(Role::Client | Role::InboundLink | Role::Splice) => self.caller_count += 1,
                Some(Role::PeerQuery) => self.peer_queries_in_flight += 1,
                Some(Role::Agent | Role::Operator | Role::Peer | Role::OutboundLink) | None => {}
            }
        }
    }

    pub(super) const fn decrement_role_count(&mut self, counted: Option<Role>) {
        match counted {
            Some(Role::Client | Role::InboundLink | Role::Splice) => self.caller_count -= 1,
            Some(Role::PeerQuery) => self.peer_queries_in_flight -= 1,
            Some(Role::Agent | Role::Operator | Role::Peer | Role::OutboundLink) | None => {}
        }
    }

    /// Returns the counts of all client requests so far, by outcome.
    #[doc(hidden)]
    pub fn counts(&self) -> Counts {
        let Requests { accepted, answered, failed, .. } = &self.counters.requests;
        let under_way = self.calls_in_flight(|role| role == Role::Client);
        Counts { begun: *accepted, answered: *answered, failed: failed.total(), under_way }
    }

    /// Returns the counts of all calls forwarded by other nodes so far, by outcome. Each such call
    /// is a client request on the forwarding node.
    #[doc(hidden)]
    pub fn relayed(&self) -> Counts {
        let Relayed { accepted, answered, failed, .. } = self.counters.relayed;
        let under_way = self.calls_in_flight(|role| role != Role::Client);
        Counts { begun: accepted, answered, failed, under_way }
    }

    /// Returns the number of calls in flight on the connections whose role satisfies the predicate
    /// `counts`.
    fn calls_in_flight(&self, counts: impl Fn(Role) -> bool) -> u64 {
        let all = self.conns.iter().map(|(_, entry)| entry.connection());
        all.filter(|one| counts(one.role())).map(|one| to_u64(one.calls_in_flight())).sum()
    }

    /// Returns a snapshot of the worker's metrics.
    #[doc(hidden)]
    pub fn counters(&self) -> Counters {
        let mut counters = self.counters.clone();
        (counters.calls.on_tunnels, counters.calls.on_links) = self.loads.totals();
        counters.tunnels.serving = self.serving_tunnel_count();
        counters.tunnels.shortcuts = to_u64(self.shortcuts.open.len());
        counters.tunnels.splices = to_u64(self.shortcuts.splices.len());
        for (_, state) in self.link_states() {
            match state {
                LinkState::Up => counters.links.up += 1,
                LinkState::Dialing => counters.links.dialing += 1,
                LinkState::Avoided => counters.links.avoided += 1,
            }
        }
        if self.config.token_ports.contains(&Port::Upstream) {
            let agents = self.serving_tunnels.values().filter_map(|conn| self.conns.agent(*conn));
            let ending = agents.filter(|agent| agent.expires_soon(self.clock.now()));
            counters.tunnels.ending = to_u64(ending.count());
        }
        counters
    }

    /// Iterates over the endpoints of the tunnels whose token has an old key.
    pub(in crate::node) fn endpoints_with_old_key(&self) -> impl Iterator<Item = &EndpointId> {
        let agents = self.serving_tunnels.values().filter_map(|conn| self.conns.agent(*conn));
        agents.filter_map(|agent| {
            let (endpoint, _, access) = agent.credentials()?;
            access.principal().has_old_key.then_some(endpoint)
        })
    }

    /// Updates the metrics for an event and logs it, unless log throttling suppresses it.
    pub(super) fn log(&mut self, mut event: LogEvent) {
        if let LogEvent::Request(request) = &mut event {
            let exceeds = request.reason == Some(Reason::QuotaExceeded);
            if exceeds && !self.refusal_throttles.should_log_over_quota(self.clock.now()) {
                return;
            }
            request.node = match request.upstream {
                Some(Target::Node(instance)) => self.links.node_name(instance),
                Some(Target::Tunnel { .. }) | None => None,
            };
        } else if let LogEvent::Refused { reason, .. } | LogEvent::AgentRefused { reason, .. } =
            &event
        {
            self.counters.refused.add(*reason, 1);
        } else if let LogEvent::Unregistered { reason, .. } = &event {
            self.counters.tunnels.closed.add(*reason, 1);
            if !matches!(reason, Reason::Closed | Reason::Draining) {
                self.tunnel_losses.record(self.clock.now());
            }
        }
        // The message for `Forbidden` would blame the token, which may be valid.
        if let LogEvent::AgentRefused { endpoint, subject, peer, reason: Reason::Forbidden, .. } =
            &event
            && let suspended = &self.snapshot.registry.suspended
            && suspended.get(owning_tenant(endpoint)).or(suspended.get(subject)).is_some()
        {
            if let Some(suppressed) = self.refusal_throttles.throttle_suspension(self.clock.now()) {
                let (endpoint, peer) = (endpoint.clone(), *peer);
                self.events.push(event::Event::SuspendedAgentRefused {
                    endpoint,
                    peer,
                    suppressed,
                });
            }
        } else if self.refusal_throttles.throttle(self.clock.now(), &mut event) {
            self.actions.push_back(Action::Note(event));
        }
    }

    /// Reports a malformed request, unless such requests are flooding the log.
    pub(super) fn log_malformed(&mut self, mut event: event::Event) {
        let Some(skipped) = self.refusal_throttles.throttle_malformed(self.clock.now()) else {
            return;
        };
        if let event::Event::MalformedRequest { suppressed, .. } = &mut event {
            *suppressed = skipped;
        }
        self.events.push(event);
    }

    /// Counts the start of a client request or of a call forwarded by another node.
    pub(super) fn count_request_start(&mut self, role: Option<Role>) {
        if role == Some(Role::Client) {
            self.counters.count_request_start();
            self.traffic_meter.schedule_report(self.clock.now());
        } else {
            self.counters.relayed.accepted += 1;
            self.counters.relayed.in_flight += 1;
        }
    }

    /// Updates the open-connection metrics after a connection has become an agent connection. The
    /// connection now counts under the upstream port instead of the port of its previous role,
    /// `was`.
    pub(super) fn count_as_agent(&mut self, conn: ConnId, was: Role) {
        self.update_role_counts(conn);
        let port = self.counters.port(was);
        port.open = port.open.saturating_sub(1);
        self.counters.ports.upstream.open += 1;
    }

    /// Accounts for a removed connection. Its aborted calls are counted and logged like any others.
    pub(super) fn count_removed_connection(&mut self, mut entry: Entry) {
        let connection = entry.connection_mut();
        let role = connection.role();
        let port = self.counters.port(role);
        port.open = port.open.saturating_sub(1);
        for action in connection.abort_calls(self.clock.now()) {
            match action {
                connection::Action::RequestStarted => self.count_request_start(Some(role)),
                connection::Action::RequestEnded(outcome, sample) => {
                    self.count_request_end(&outcome, sample);
                }
                connection::Action::RelayedCallEnded { is_complete, stalls } => {
                    self.counters.count_relayed_end(is_complete, stalls);
                }
                connection::Action::LimitReached(limit, endpoint) => {
                    self.report_limit(limit, endpoint.as_ref());
                }
                connection::Action::LogMalformed(event) => self.log_malformed(*event),
                connection::Action::Report(event) => self.events.push(*event),
                connection::Action::Log(log_event) => self.log(*log_event),
                // Ignore the remaining actions. In particular, the callees of the aborted calls
                // need no reset, because their connections are closing too.
                connection::Action::RouteCall(..)
                | connection::Action::Check(_)
                | connection::Action::LogLogin(_)
                | connection::Action::ToCallee(..)
                | connection::Action::ToCaller(..)
                | connection::Action::DetachBody(..)
                | connection::Action::ReleaseTarget(..)
                | connection::Action::BeginSession(..)
                | connection::Action::AvoidTarget(_)
                | connection::Action::MarkBusy(_)
                | connection::Action::AdminRequest(_)
                | connection::Action::SyncRequest(_)
                | connection::Action::RegisterAgent(_)
                | connection::Action::ConnectTcp(_)
                | connection::Action::Shortcut(_)
                | connection::Action::AddUpstream(..)
                | connection::Action::RemoveUpstream(..)
                | connection::Action::AgentStateChanged(..)
                | connection::Action::AgentDistanceChanged(..)
                | connection::Action::AgentRestricted(_)
                | connection::Action::ReportHistory(_)
                | connection::Action::AgentReturned(_)
                | connection::Action::TunnelUnresponsive
                | connection::Action::TunnelResponsive
                | connection::Action::TunnelSilence { .. }
                | connection::Action::TunnelRetired
                | connection::Action::LinkSilenceChanged(_)
                | connection::Action::LinkUp(_)
                | connection::Action::LinkDraining(_)
                | connection::Action::LinkDown(..)
                | connection::Action::SendFin
                | connection::Action::Closed => {}
            }
        }
    }
}
