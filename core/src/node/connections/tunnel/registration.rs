//! The registration state of an agent's tunnel.

use super::agent_distance::DistanceMeter;
use super::silence::SilenceDetector;
use crate::access::auth::Token;
use crate::access::endpoints::{Authentication, Rules};
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::throttle::Throttle;
use crate::basics::time::Instant;
use crate::cluster::history::Cause;
use crate::cluster::management::Registry;
use crate::interface::log_event::LogEvent;
use crate::node::connections::admit::{AgentOrigin, Arrival};
use crate::node::connections::connection::Action;
use crate::node::model::access::Lease;
use crate::protocols::head::Fields;
use crate::protocols::http1::rules;
use crate::protocols::protection::{AccessReport, Restriction};
use crate::protocols::resume::ResumeReason;
use crate::protocols::resume::handshake::{DurationHeaderName, Request};
use crate::protocols::rpc;
use crate::protocols::{checked, colleagues};
use crate::routing::{AgentState, RouteKey};

/// The endpoint that a tunnel serves, and the tunnel's health and token.
#[derive(Debug)]
pub(super) struct Registration {
    pub(super) key: RouteKey,
    /// The node for which this tunnel substitutes, or `None` if the tunnel is an upstream.
    pub(super) bypassed_node: Option<InstanceId>,
    /// Whether the tunnel has been reported to the worker as serving.
    pub(super) is_serving: bool,
    /// Whether the agent has been asked to reconnect elsewhere.
    pub(super) asked_to_move: bool,
    /// Whether the agent's user has paused the tunnel, so that it rejects calls.
    pub(super) paused: bool,
    /// The agent's state, as the control plane knows it.
    pub(super) reported_state: ReportedState,
    /// When the tunnel started serving.
    pub(super) serving_since: Instant,
    /// The identity that the agent sent in its hello, until the tunnel is unregistered.
    pub(super) agent_identity: Option<rpc::Identity>,
    pub(super) rtt: Option<Duration>,
    pub(super) silence: SilenceDetector,
    pub(super) distance: DistanceMeter,
    /// While the tunnel is suspected of being dead, the deadline for the agent to respond.
    pub(super) suspicion_deadline: Option<Instant>,
    /// The deadline for any data to arrive after a call was sent on a substitute.
    pub(super) response_deadline: Option<Instant>,
    /// The token that authorizes the tunnel, and the state of its expiry. `None` if the port
    /// requires no token.
    pub(super) lease: Option<Box<(Token, Lease)>>,
    /// A replacement token that is being verified.
    pub(super) replacement_token: Option<Box<Token>>,
    /// The facts that the history has not received yet.
    pub(super) arrival: Option<Box<Arrival>>,
    pub(super) origin: AgentOrigin,
    /// Why the tunnel stops serving, if its reason for closing does not show that.
    pub(super) close_cause: Option<Cause>,
    /// The agent's latest access report, if it states that the endpoint is not published.
    pub(super) unpublished_report: Option<Box<(AccessReport, Throttle)>>,
}

// Every idle tunnel has one. The limit is a size class of the allocator.
const _: () = assert!(size_of::<Registration>() <= 320);

impl Registration {
    /// Returns the subject of the tunnel's token, or an empty string if unknown.
    pub(super) fn subject(&self) -> &str {
        self.lease.as_deref().map_or("", |(_, lease)| lease.access().name())
    }

    /// Removes the user from the headers of a TCP call, and returns whether that user may connect.
    pub(super) fn admit_user(&self, fields: &mut Fields, registry: &Registry) -> bool {
        let is_owner = self.lease.as_deref().is_some_and(|(_, lease)| {
            fields.get(rules::USER_HEADER).is_some_and(|user| lease.access().admits_client(user))
        });
        let is_listed = |name| {
            let deleted_at = registry.tenants.get(name).map_or(0, |tenant| tenant.deleted_at);
            self.origin.colleagues.as_ref().is_some_and(|list| list.admits(name, deleted_at))
        };
        let is_admitted = if self.origin.private {
            is_owner || colleagues::caller(fields).is_some_and(is_listed)
        } else {
            !colleagues::is_guest_call(fields)
        };
        if is_owner {
            // The agent checks every name that it receives against its current list.
            fields.retain_by_name(|name| name != rules::COLLEAGUE_HEADER.as_bytes());
        }
        // A node of 0.1.6 at security level 1 verifies a client's token, but does not mark the call.
        if fields.get(rules::USER_HEADER).is_some() && checked::read(fields).is_none() {
            checked::mark(fields, true);
        }
        fields.retain_by_name(|name| name != rules::USER_HEADER.as_bytes());
        is_admitted
    }

    /// Returns whether the agent may receive a call, given the entry node's mark. The agent receives
    /// the mark too, because a reload can withdraw its declaration before the tunnel closes.
    #[inline]
    pub(super) fn admit_mark(&self, fields: &mut Fields) -> bool {
        match checked::read(fields) {
            Some(true) => return true,
            // A node of 0.1.6 below security level 3 marks only the calls that it has checked.
            None => checked::mark(fields, false),
            Some(false) => {}
        }
        self.origin.is_declared
    }

    /// Corrects a report if the endpoint's rule lists other users than the agent does. The control
    /// plane cannot do that, because it does not have the agent's list.
    pub(super) fn report_refused_colleagues(&self, report: &mut AccessReport, rules: &Rules) {
        let Some(colleagues) = &self.origin.colleagues else { return };
        let Some(rule) = rules.of_raw(self.key.id.as_str()) else { return };
        let Authentication::Login(allowed) = rule.authentication() else { return };
        if !report.has(Restriction::Login) || colleagues.names.is_subset(allowed.colleagues()) {
            return;
        }
        if colleagues.names.is_disjoint(allowed.colleagues()) {
            report.restrictions.retain(|kind| *kind != Restriction::Login);
        }
        report.restrictions.push(Restriction::Token);
    }

    /// Returns the report to repeat after a call was refused for its mark. The agent never receives
    /// that call, and learns of it only from the repetition (`spec/precedence.md`).
    #[cold]
    pub(super) fn report_to_repeat(&mut self, now: Instant) -> Option<&AccessReport> {
        let (report, throttle) = self.unpublished_report.as_deref_mut()?;
        throttle.admit(now, REPEAT_INTERVAL)?;
        Some(report)
    }

    /// Refuses a TCP call that resumes a connection of another listener. Withdraws the offer of
    /// resumption if no later call could find this listener.
    pub(super) fn check_resumption_ticket(
        &self,
        now: Instant,
        fields: &mut Fields,
    ) -> Result<(), Reason> {
        let terms = self.origin.resumption.as_deref().copied().unwrap_or_default();
        if let Some(Request::Resume(ticket, _)) = Request::from_headers(fields)
            && terms.listener_digest != Some(ticket.listener_digest)
        {
            // An agent that ran beside the connection's agent is a replica, and not its successor.
            let uptime =
                terms.uptime.map(|uptime| uptime.saturating_add(now.since(self.serving_since)));
            let ages = uptime.zip(DurationHeaderName::Silence.read(fields));
            let is_successor = ages.is_some_and(|(uptime, silence)| uptime < silence);
            return Err(if is_successor {
                ResumeReason::AgentReplaced.to_wire()
            } else {
                Reason::NotMine
            });
        }
        if terms.listener_digest.is_none() {
            fields.retain_by_name(|name| name != rules::RESUME_HEADER.as_bytes());
        }
        Ok(())
    }

    /// Returns how long the agent may take to respond: two round trips plus 500 ms.
    pub(super) fn ping_timeout(&self) -> Duration {
        self.rtt.unwrap_or_default().saturating_mul(2).saturating_add(Duration::from_millis(500))
    }

    /// Records that a call is about to be sent. Returns `true` if the tunnel is a substitute that
    /// has been silent for too long after an earlier call, so the new call needs another route.
    pub(super) fn record_call(&mut self, now: Instant) -> bool {
        if self.bypassed_node.is_some() && self.response_deadline.is_none() {
            self.response_deadline = Some(now + self.ping_timeout());
        }
        self.is_serving && self.response_deadline.is_some_and(|due| due <= now)
    }

    /// Returns the action that reports the tunnel's state to the control plane.
    pub(super) fn state_report(&self) -> Action {
        Action::ReportTunnelState(self.key.clone(), Box::new(self.origin.state.clone()))
    }

    /// Returns the event to log when the tunnel starts serving.
    pub(super) fn serving_log_event(&self, peer: SocketAddr) -> LogEvent {
        let endpoint = self.key.id.to_string();
        LogEvent::Registered { endpoint, peer, subject: self.subject().into() }
    }
}

/// The state of an agent that was last reported to the control plane.
///
/// Each report changes the routes of all nodes, so reports are rate limited.
#[derive(Default, Debug)]
pub(super) struct ReportedState {
    state: AgentState,
    /// The earliest time for the next report, while the last one is recent.
    next_report_at: Option<Instant>,
}

impl ReportedState {
    /// Returns `true` if the `current` state must be reported now.
    pub(super) fn update(&mut self, now: Instant, current: AgentState) -> bool {
        self.next_report_at.take_if(|until| *until <= now);
        let is_due = current != self.state && self.next_report_at.is_none();
        if is_due {
            *self = Self { state: current, next_report_at: Some(now + REPORT_INTERVAL) };
        }
        is_due
    }

    /// Returns when [`update`](Self::update) must be called again.
    pub(super) const fn deadline(&self) -> Option<Instant> {
        self.next_report_at
    }
}

/// The minimum time between two notices of refused clients, so that a scanner cannot fill the
/// agent's screen.
const REPEAT_INTERVAL: Duration = Duration::from_mins(1);
/// The minimum time between two reports of an agent's state.
const REPORT_INTERVAL: Duration = Duration::from_millis(100);
