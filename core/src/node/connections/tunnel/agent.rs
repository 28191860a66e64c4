//! Agent connections: the WebSocket handshake, followed by a tunnel that carries calls to the
//! agent.

mod calls;
mod history;
mod lease;
mod opening;
mod room;
mod silence;
mod udp_streams;

use super::agent_distance::Measurement;
use super::handshake::ServerHandshake;
use super::registration::{Registration, ReportedState};
use super::silence::SilenceDetector;
use super::streams::{Streams, refusal_reset};
use crate::access::auth::principal::TokenError;
use crate::access::auth::{Revocation, Token};
use crate::access::endpoints::Rules;
use crate::access::quotas::Owner;
use crate::basics::id::{InstanceId, WorkerId};
use crate::basics::machine::{Machine as _, next_action};
use crate::basics::memory::{Buffer, BufferOwner};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::throttle::Throttle;
use crate::basics::time::{Instant, Monotonic};
use crate::basics::unix_time::UnixTime;
use crate::cluster::api::status;
use crate::cluster::history::{Cause, TunnelChange};
use crate::interface::host::{Event, Fault, Port};
use crate::interface::log_event::LogEvent;
use crate::node::api::traffic::millis;
use crate::node::connections::admit::{Admission, AdmittedRegistration};
use crate::node::connections::check::Decision;
use crate::node::connections::connection::{Action, Connection, Inactivity, Role, ShutdownStep};
use crate::node::message::CallId;
use crate::protocols::http1::server as http1;
use crate::protocols::protection::{AccessReport, Restriction};
use crate::protocols::rpc;
use crate::protocols::tunnel::{self, outage_grace::OutageGrace, stage::Stage};
use crate::routing::{AgentState, EndpointId, RouteKey};
pub(in crate::node) use room::TunnelProfile;
use udp_streams::UdpStreams;

/// The server side of an agent's connection.
#[derive(Debug)]
pub(in crate::node) struct AgentConnection {
    stage: Stage<Box<ServerHandshake>, CallId>,
    /// The registration that is waiting for token verification or a quota decision.
    pending_check: Option<Box<PendingCheck>>,
    /// The tunnel's registration, once the handshake has been accepted.
    registration: Option<Box<Registration>>,
    streams: Streams,
    udp_streams: UdpStreams,
    pub(in crate::node) outage_grace: OutageGrace,
    /// Whether the worker is near its connection limit, and must decide on the registration.
    pub(in crate::node) needs_room_check: bool,
    actions: VecDeque<Action>,
    clock: Monotonic,
    peer: SocketAddr,
    admission: Admission,
}

// Every idle tunnel has one. The limit is a size class of the allocator.
const _: () = assert!(size_of::<AgentConnection>() <= 256);

/// The decision that an agent's registration is waiting for.
#[derive(Debug)]
enum PendingCheck {
    /// The verifier is checking this token.
    Token(AdmittedRegistration, Token),
    /// The worker is checking its room, or the control plane the token and endpoint quotas.
    Quotas(AdmittedRegistration),
}

impl AgentConnection {
    /// Creates the state for a newly accepted connection.
    pub(in crate::node) fn new(now: Instant, peer: SocketAddr, admission: Admission) -> Self {
        Self {
            stage: Stage::Opening(ServerHandshake::new(now, &admission.config.limits)),
            pending_check: None,
            registration: None,
            streams: Streams::default(),
            udp_streams: UdpStreams::default(),
            outage_grace: OutageGrace::default(),
            needs_room_check: false,
            actions: VecDeque::new(),
            clock: Monotonic::starting_at(now),
            peer,
            admission,
        }
    }

    /// Continues a handshake that started as a client request on the proxy port and was admitted
    /// there.
    pub(in crate::node) fn take_over(
        &mut self,
        now: Instant,
        http: http1::Machine,
        admitted: AdmittedRegistration,
    ) {
        let limits = Arc::clone(&self.admission.config.limits);
        self.stage = Stage::Opening(ServerHandshake::from_http(now, http, limits));
        self.claim_quota(now, admitted);
    }

    /// Returns whether the agent can be asked to reconnect elsewhere: it is serving and has not
    /// been asked before.
    pub(in crate::node) fn can_move(&self) -> bool {
        self.registration.as_ref().is_some_and(|one| one.is_serving && !one.asked_to_move)
    }

    /// Asks the agent to reconnect elsewhere. The tunnel keeps serving until the agent has done so.
    pub(in crate::node) fn ask_to_move(&mut self, now: Instant) {
        if self.stage.is_open()
            && let Some(registration) = &mut self.registration
        {
            registration.asked_to_move = true;
            // Other nodes must stop relying on this tunnel. They rely on no tunnel of a draining node.
            if registration.is_serving && !self.admission.is_draining() {
                registration.origin.state.is_moving = true;
                self.actions.push_back(registration.state_report());
            }
            self.stage.handle_rpc_input(now, rpc::Input::Drain);
        }
    }

    /// Marks a serving tunnel as draining in advance, so that the start of the drain does not ask
    /// its agent to move.
    pub(in crate::node) fn defer_move(&mut self) {
        if self.can_move() {
            self.admission.mark_draining();
        }
    }

    /// Returns the tunnel's endpoint, if its agent has rejected its changed configuration file.
    pub(in crate::node) fn endpoint_if_config_is_rejected(&self) -> Option<&EndpointId> {
        let is_rejected =
            matches!(&self.stage, Stage::Open(it) if !it.rpc().is_peer_config_valid());
        self.registration.as_ref().filter(|_| is_rejected).map(|one| &one.key.id)
    }

    /// Returns the tunnel's routing key if the tunnel has no calls in flight.
    pub(in crate::node) fn key_if_idle(&self) -> Option<&RouteKey> {
        let is_idle = matches!(&self.stage, Stage::Open(tunnel) if tunnel.calls() == 0);
        self.registration.as_ref().filter(|_| is_idle).map(|one| &one.key)
    }

    /// Returns the tunnel's routing key, if the tunnel accepts calls.
    pub(in crate::node) fn key_if_serving(&self) -> Option<&RouteKey> {
        self.registration.as_ref().filter(|one| one.is_serving).map(|one| &one.key)
    }

    /// Returns whether the tunnel accepts calls.
    pub(in crate::node) fn is_serving(&self) -> bool {
        self.registration.as_ref().is_some_and(|one| one.is_serving)
    }

    /// Returns whether the tunnel is registered for `endpoint`, even if it no longer accepts calls.
    pub(in crate::node) fn is_registered_for(&self, endpoint: &EndpointId) -> bool {
        self.registration.as_ref().is_some_and(|one| one.key.id == *endpoint)
    }

    /// Closes the tunnel and aborts its calls in flight.
    pub(in crate::node) fn disconnect(&mut self, now: Instant) {
        self.set_close_cause(Cause::Disconnected);
        self.stage.close(now, Reason::Closed);
        self.stop_serving(Reason::Closed);
    }

    /// Sends the agent a frame that belongs to no call, if the tunnel is open.
    pub(in crate::node) fn send_control_frame(&mut self, now: Instant, input: rpc::Input<CallId>) {
        self.stage.handle_rpc_input(now, input);
    }

    /// Reports to the agent who can reach its endpoint, if the tunnel is open.
    pub(in crate::node) fn send_access_report(&mut self, mut report: AccessReport, rules: &Rules) {
        if let Some(registration) = &self.registration {
            registration.report_refused_colleagues(&mut report, rules);
        }
        if let Stage::Open(tunnel) = &mut self.stage {
            tunnel.send_access_report(&report);
        }
        if let Some(registration) = &mut self.registration {
            registration.unpublished_report =
                report.is_unpublished().then(|| Box::new((report, Throttle::default())));
        }
    }

    /// Returns whether the agent receives the calls that the entry node has not checked.
    pub(in crate::node) fn is_declared(&self) -> bool {
        self.registration.as_ref().is_some_and(|registration| registration.origin.is_declared)
    }

    pub(in crate::node) fn is_private(&self) -> bool {
        self.registration.as_ref().is_some_and(|registration| registration.origin.private)
    }

    /// Returns the node for which this tunnel substitutes, or `None` if it is a regular tunnel.
    pub(in crate::node) fn bypassed_node(&self) -> Option<InstanceId> {
        self.registration.as_ref()?.bypassed_node
    }

    /// Returns whether the tunnel's token expires soon and has not been replaced.
    pub(in crate::node) fn expires_soon(&self, now: Instant) -> bool {
        let lease = self.registration.as_ref().and_then(|one| one.lease.as_deref());
        lease.is_some_and(|(_, lease)| lease.expires_soon(now))
    }

    /// Marks the tunnel as possibly dead and pings the agent, which may have changed networks.
    pub(in crate::node) fn mark_suspected(&mut self, now: Instant) {
        if let Some(registration) = &mut self.registration {
            let due = now + registration.ping_timeout();
            registration.suspicion_deadline = Some(due);
            self.streams.cap_deadlines(due);
            self.udp_streams.on_suspected(due);
            self.stage.handle_rpc_input(now, rpc::Input::Ping);
            if self.streams.has_open() {
                // Nobody has watched these calls if this was the endpoint's only tunnel.
                self.detect_silence(now, |silence| silence.watch(now));
            }
        }
    }

    /// Returns whether the tunnel is suspected of being dead and the agent has not yet answered the
    /// ping.
    fn is_suspected(&self) -> bool {
        self.registration.as_ref().is_some_and(|one| one.suspicion_deadline.is_some())
    }

    /// Returns the tunnel's entry for the status API, if the tunnel is open and has completed its
    /// hello.
    pub(in crate::node) fn status_row(
        &self,
        worker: WorkerId,
        number: u64,
        now: Instant,
    ) -> Option<status::Tunnel> {
        let (Stage::Open(tunnel), Some(registration)) = (&self.stage, &self.registration) else {
            return None;
        };
        let agent = registration.agent_identity.as_ref()?;
        let subject = registration.subject();
        let state = if registration.paused { AgentState::Paused } else { AgentState::Available };
        Some(status::Tunnel {
            endpoint: registration.key.id.to_string(),
            protocol: registration.key.protocol.name().into(),
            id: format!("{}-{number}", worker.0),
            worker: worker.0,
            peer: self.peer.to_string(),
            subject: (!subject.is_empty()).then(|| subject.into()),
            paused: registration.paused,
            standby: registration.origin.state.role().standby,
            sticky: registration.origin.state.role().sticky,
            state: state.name().into(),
            shortcut: registration.bypassed_node.map(|_| "direct".into()),
            agent: status::Agent { id: agent.id.clone(), software: agent.agent.clone() },
            age_seconds: (now - registration.serving_since).as_secs(),
            rtt_ms: registration.rtt.map(millis),
            calls: tunnel.calls(),
        })
    }

    /// Processes the tunnel's actions until there is one for the worker. Stream events for callers
    /// are the most common action, so they are returned directly instead of being queued.
    fn pump(&mut self) -> Option<Action> {
        let now = self.clock.now();
        loop {
            while self.actions.is_empty()
                && let Stage::Open(tunnel) = &mut self.stage
                && let Some(action) = tunnel.poll()
            {
                match action {
                    tunnel::Action::Rpc(rpc::Action::Said {
                        stream,
                        tag: Some(call),
                        word: mut event,
                    }) => {
                        self.streams.attribute_service_reset(
                            stream,
                            &mut event,
                            tunnel,
                            &self.admission,
                        );
                        self.streams.on_callee_event(stream, &event);
                        self.udp_streams.observe_agent(now, stream, &event);
                        if matches!(&event, rpc::StreamEvent::Reset(reset)
                            if reset.reason == Reason::StreamLimit)
                        {
                            self.report_stream_limit();
                        }
                        return Some(Action::ToCaller(call, event));
                    }
                    tunnel::Action::Rpc(action) => self.handle_rpc(now, action),
                    tunnel::Action::Finish => self.actions.push_back(Action::SendFin),
                    tunnel::Action::Closed(reason) => self.close(reason),
                }
            }
            self.report_state(now);
            if !self.actions.is_empty()
                || !(self.start_queued_calls(now) || self.close_if_expired_and_idle(now))
            {
                return None;
            }
        }
    }

    /// Reports that the agent was paused or resumed, or that its health or restrictions changed.
    fn report_state(&mut self, now: Instant) {
        let Some(registration) = &mut self.registration else { return };
        let state = match &self.stage {
            _ if registration.paused => AgentState::Paused,
            Stage::Open(tunnel) if !tunnel.is_peer_healthy() => AgentState::Unhealthy,
            Stage::Open(_) | Stage::Opening(_) | Stage::Closed => AgentState::Available,
        };
        if registration.is_serving
            && let Stage::Open(tunnel) = &mut self.stage
            && let Some(report) = tunnel.take_access()
        {
            let restrictions = Restriction::to_bits(&report.restrictions);
            if restrictions != registration.origin.state.restrictions {
                registration.origin.state.set_restrictions(restrictions);
                self.actions.push_back(registration.state_report());
            }
        }
        if !registration.is_serving {
            registration.reported_state = ReportedState::default();
        } else if registration.reported_state.update(now, state) {
            registration.origin.state.health = state;
            self.actions.push_back(registration.state_report());
            self.report_change(TunnelChange::State(state));
        }
    }

    fn handle_rpc(&mut self, now: Instant, action: rpc::Action<CallId>) {
        let Some(registration) = &mut self.registration else { return };
        match action {
            rpc::Action::RoundTrip(rtt) => {
                registration.rtt = Some(rtt);
                self.outage_grace.on_round_trip(now, rtt);
                self.detect_silence(now, |silence| silence.on_round_trip(now, rtt));
                self.measure_distance(now);
            }
            rpc::Action::Ready(agent) => {
                registration.is_serving = true;
                registration.serving_since = now;
                registration.agent_identity = Some(agent);
                let endpoint = registration.key.clone();
                let event = registration.serving_log_event(self.peer);
                self.actions.push_back(registration.state_report());
                self.actions.push_back(Action::AddUpstream(endpoint, registration.bypassed_node));
                self.actions.push_back(Action::log(event));
                self.report_opened();
                if self.admission.is_draining() {
                    self.ask_to_move(now);
                }
            }
            rpc::Action::Token(token) => {
                let lasts = registration.lease.as_deref().is_some_and(|(_, one)| !one.has_ended());
                if lasts && registration.replacement_token.is_none() {
                    registration.replacement_token = Some(Box::new(token.clone()));
                    let owner = Owner::Endpoint(registration.key.id.clone());
                    self.request_verification(token, owner);
                }
            }
            rpc::Action::Paused(paused) => registration.paused = paused,
            rpc::Action::PeerDrains => self.stop_serving(Reason::Draining),
            // Agents only receive calls, so decline a call that the agent starts.
            rpc::Action::Opened { stream, .. } => {
                self.stage.handle_rpc_input(now, refusal_reset(stream));
            }
            rpc::Action::Said { .. }
            | rpc::Action::Drained
            | rpc::Action::Nodes(_)
            | rpc::Action::Urls(_)
            | rpc::Action::Shortcut(..)
            | rpc::Action::Closed(_) => {}
        }
    }

    /// Updates the distance of an upstream's agent after a round trip.
    fn measure_distance(&mut self, now: Instant) {
        let Some(registration) = &mut self.registration else { return };
        let is_upstream = registration.is_serving && registration.bypassed_node.is_none();
        let min_rtt = self.stage.min_rtt().filter(|_| is_upstream);
        match min_rtt.and_then(|rtt| registration.distance.on_round_trip(rtt)) {
            Some(Measurement::Repeat) => self.stage.handle_rpc_input(now, rpc::Input::Ping),
            Some(Measurement::Report(distance)) => {
                registration.origin.state.distance = distance;
                self.actions.push_back(registration.state_report());
            }
            None => {}
        }
    }

    /// Stops serving the endpoint on this tunnel, and resets the queued calls so that they are
    /// retried elsewhere.
    fn stop_serving(&mut self, reason: Reason) {
        self.streams.take_queued().for_each(|call| self.reset_unstarted(call, Reason::Draining));
        if let Some(registration) = &mut self.registration
            && core::mem::take(&mut registration.is_serving)
        {
            registration.silence = SilenceDetector::default();
            let endpoint = registration.key.clone();
            self.actions.push_back(Action::RemoveUpstream(endpoint, reason));
            self.report_closed(reason);
        }
    }

    /// Stops serving, and reports the end of the tunnel once.
    fn unregister(&mut self, reason: Reason) {
        self.stop_serving(reason);
        // Do not log a tunnel that never served: its agent closed it because it already has a
        // tunnel to this node.
        if let Some(registration) = &mut self.registration
            && registration.agent_identity.take().is_some()
        {
            let endpoint = registration.key.id.to_string();
            self.actions.push_back(Action::log(LogEvent::Unregistered { endpoint, reason }));
        }
    }

    fn close(&mut self, reason: Reason) {
        self.unregister(reason);
        self.stage = Stage::Closed;
        self.registration = None;
        self.streams.clear();
        self.actions.push_back(Action::Closed);
    }
}

impl Connection for AgentConnection {
    delegate_to_stage!();

    fn on_socket_event(&mut self, now: Instant, event: Event) {
        let now = self.clock.advance(now);
        if matches!((&self.stage, &event), (Stage::Opening(_), Event::Lost(_))) {
            return self.close(Reason::ConnectionLost);
        }
        if let (Some(registration), Event::Received(_)) = (&mut self.registration, &event) {
            registration.response_deadline = None;
            registration.silence.on_received(now);
            self.actions
                .extend(registration.suspicion_deadline.take().map(|_| Action::TunnelResponsive));
        }
        if matches!(event, Event::Lost(Fault::TimedOut | Fault::Unreachable)) {
            self.set_close_cause(Cause::NetworkLost);
        }
        self.stage.on_socket_event(now, event);
        self.poll_handshake(now);
    }

    fn tick(&mut self, now: Instant) {
        let now = self.clock.advance(now);
        if let Stage::Open(tunnel) = &mut self.stage
            && self.outage_grace.tick(now, tunnel, self.admission.is_draining())
        {
            self.unregister(Reason::HeartbeatTimeout);
            self.actions.push_back(Action::TunnelRetired);
        }
        self.stage.tick(now);
        let unreachable = self.is_suspected() && self.bypassed_node().is_none();
        let reason = if unreachable { Reason::ServiceUnreachable } else { Reason::StreamLimit };
        while let Some(call) = self.streams.pop_expired(now) {
            self.reset_unstarted(call, reason);
            self.report_stream_limit();
        }
        self.end_stranded_flows(now);
        self.detect_silence(now, |silence| silence.tick(now));
        self.tick_lease(now);
        self.report_state(now);
        self.poll_handshake(now);
    }

    fn poll(&mut self) -> Option<Action> {
        if let answer @ Some(_) = self.pump() {
            return answer;
        }
        let idle = matches!(&self.stage, Stage::Open(tunnel) if tunnel.rpc().is_idle());
        if idle {
            self.streams.shrink_open();
        }
        next_action(&mut self.actions, idle)
    }

    fn deadline(&self) -> Option<Instant> {
        let lease = self.registration.as_ref().and_then(|one| one.lease.as_deref());
        let lease = lease.and_then(|(_, lease)| lease.deadline());
        let report = self
            .registration
            .as_ref()
            .and_then(|one| one.silence.earliest_deadline(one.reported_state.deadline()));
        // With an array instead of a chain, Rust 1.95 copies `report` bit by bit, which adds 6% to
        // the instructions of a request.
        self.stage
            .deadline()
            .into_iter()
            .chain(lease)
            .chain(report)
            .chain(self.streams.deadline())
            .chain(self.udp_streams.deadline())
            .min()
    }

    fn list_buffers(&self, buffers: &mut Vec<Buffer>) {
        self.stage.list_buffers(buffers);
    }

    fn shed_buffer(&mut self, now: Instant, owner: BufferOwner) {
        if let BufferOwner::Stream(stream) = owner {
            self.stage.shed_stream(self.clock.advance(now), stream);
        }
    }

    fn role(&self) -> Role {
        Role::Agent
    }

    fn eviction_eligibility(&self) -> Option<Inactivity> {
        if let Stage::Opening(handshake) = &self.stage {
            handshake.eviction_eligibility()
        } else {
            None
        }
    }

    fn evict(&mut self, now: Instant) {
        if !self.stage.is_open() {
            return self.close(Reason::Overloaded);
        }
        // The tunnel still delivers what it has received, but cannot wait for a closing handshake.
        let now = self.clock.advance(now);
        self.stage.close(now, Reason::Overloaded);
        self.stage.on_socket_event(now, Event::Lost(Fault::Reset));
    }

    fn request_reconnect(&mut self, now: Instant) {
        let now = self.clock.advance(now);
        if self.can_move() {
            self.ask_to_move(now);
        }
    }

    fn drain(&mut self, now: Instant, step: ShutdownStep) {
        let now = self.clock.advance(now);
        match (step, &mut self.stage) {
            (ShutdownStep::Announce | ShutdownStep::FinishCalls, _) => {
                if self.admission.mark_draining() {
                    self.ask_to_move(now);
                }
            }
            (ShutdownStep::CloseTunnels, Stage::Opening(handshake)) => handshake.close(now),
            (ShutdownStep::CloseTunnels, _) => self.stage.close(now, Reason::Draining),
            (ShutdownStep::Leave, _) => {}
        }
        self.poll_handshake(now);
    }

    fn on_decision(&mut self, now: Instant, decision: &Decision) {
        let now = self.clock.advance(now);
        match decision {
            Decision::Token(at, access) => {
                self.handle_verification(now, at, access.clone().map_err(TokenError::reason));
            }
            Decision::Quota(_, result) => self.handle_quota_decision(now, *result),
            Decision::NoRoom(_) => debug_assert!(false, "an agent has no rate limit"),
            Decision::Password(..) => debug_assert!(false, "an agent presents no password"),
            Decision::Session(..) | Decision::Login(..) => {
                debug_assert!(false, "an agent does not log in");
            }
            Decision::Reply(..) => debug_assert!(false, "an agent does not call the API"),
        }
        self.poll_handshake(now);
    }

    fn on_revocation(&mut self, now: Instant, revocation: &Revocation) {
        let now = self.clock.advance(now);
        self.handle_revocation(now, revocation);
        self.poll_handshake(now);
    }

    fn admission(&mut self) -> Option<&mut Admission> {
        Some(&mut self.admission)
    }

    fn token_endpoints(&self) -> Vec<EndpointId> {
        let waiting = self.pending_check.as_deref().map(|waiting| match waiting {
            PendingCheck::Token(admitted, _) | PendingCheck::Quotas(admitted) => &admitted.key.id,
        });
        let registered = self.registration.as_ref().map(|one| &one.key.id);
        waiting.or(registered).cloned().into_iter().collect()
    }

    fn tokens_to_reverify(&mut self) -> Vec<(Port, Token)> {
        let token = self.credentials().map(|(_, token, _)| (Port::Upstream, token.clone()));
        token.into_iter().collect()
    }

    fn set_unix_time(&mut self, now: Instant, unix_time: UnixTime) {
        if let Stage::Opening(handshake) = &mut self.stage {
            handshake.set_unix_time(now, unix_time);
        }
    }
}
