//! The part of a worker that records what has happened: metrics, logs, traffic, the limits that were
//! reached, and the history of agents.

mod counters;
mod history;
#[cfg(test)]
mod tests;
mod throttles;
mod tunnel_losses;
mod untrusted_proxies;

pub(super) use counters::Count;

use super::connections::Connections;
use super::io::Io;
use crate::access::auth::Token;
use crate::access::auth::principal::Principal;
use crate::access::quotas::Limit;
use crate::basics::id::{ConnId, InstanceId};
use crate::basics::prelude::*;
use crate::basics::reason::{Ending, Reason};
use crate::basics::time::Instant;
use crate::cluster::history::{Cause, Observation};
use crate::cluster::management::{Registry, owning_tenant};
use crate::interface::host::{Action, Event, HandshakeFailure};
use crate::interface::limit_hits::LimitHits;
use crate::interface::log_event::LogEvent;
use crate::interface::resource_limit::ResourceLimit;
use crate::node::connections::connection::Role;
use crate::node::connections::history::Report;
use crate::node::message::ToControlPlane;
use crate::node::model::counters::Counters;
use crate::node::model::snapshot::Snapshot;
use crate::proxy::call::Outcome;
use crate::proxy::traffic::{Batch, Meter, Sample};
use crate::routing::{EndpointId, Peers, Target};
use history::Refusals;
use throttles::RefusalLogThrottles;
use tunnel_losses::TunnelLosses;
use untrusted_proxies::UntrustedProxies;

/// The metrics, log throttles and traffic statistics of one worker.
#[derive(Default, Debug)]
pub(super) struct Reporter {
    counters: Counters,
    traffic_meter: Meter,
    throttles: RefusalLogThrottles,
    limit_hits: LimitHits,
    tunnel_losses: TunnelLosses,
    refusals: Refusals,
    untrusted_proxies: UntrustedProxies,
}

impl Reporter {
    #[inline]
    pub(super) fn count(&mut self, count: Count) {
        self.counters.count(count);
    }

    /// Counts the bytes of a socket event.
    #[inline]
    pub(super) fn count_io(&mut self, role: Role, event: &Event) {
        self.counters.count_io(role, event);
    }

    /// Counts the start of a client request or of a call forwarded by another node.
    pub(super) fn count_request_start(&mut self, now: Instant, role: Option<Role>) {
        if role == Some(Role::Client) {
            self.counters.count_request_start();
            self.traffic_meter.schedule_report(now);
        } else {
            self.counters.relayed.accepted += 1;
            self.counters.relayed.in_flight += 1;
        }
    }

    /// Counts the end of a client request.
    pub(super) fn count_request_end(
        &mut self,
        io: &mut Io,
        peers: &Peers,
        outcome: &Outcome,
        mut sample: Sample,
    ) {
        self.counters.count_request_end(outcome);
        if let Some(trace) = &mut sample.trace {
            for (attempt, node) in &mut trace.attempts {
                let holder = match attempt.target {
                    Target::Node(instance) => Some(instance),
                    Target::Tunnel { .. } => attempt.bypassed_node,
                };
                *node = holder.and_then(|instance| node_name(peers, instance));
            }
        }
        if let Some(batch) = self.traffic_meter.add(io.now(), sample) {
            io.send_to_control_plane(ToControlPlane::Traffic(batch));
        }
    }

    /// Sends all traffic so far to the control plane, including the progress of open calls.
    pub(super) fn report_traffic(&mut self, io: &mut Io, conns: &mut Connections) {
        let now = io.now();
        let sampling = io.config.sampling();
        let has_calls = self.counters.requests.in_flight > 0;
        let mut send = |batch: Option<Batch>| {
            io.actions.extend(batch.map(|batch| ToControlPlane::Traffic(batch).send()));
        };
        if has_calls {
            let clients =
                conns.values_mut().filter(|entry| entry.connection().role() == Role::Client);
            for entry in clients {
                entry.connection_mut().visit_calls(&mut |call| {
                    let sample = call.sample_progress(now, sampling);
                    send(sample.and_then(|sample| self.traffic_meter.add(now, sample)));
                });
            }
        }
        send(self.traffic_meter.take_batch(now));
        if has_calls {
            self.traffic_meter.schedule_report(now);
        }
    }

    /// Prepares for the registry `new`. If that deletes a tenant, a new tenant with the same name
    /// must inherit neither the last seconds of usage nor the limits that were reached.
    pub(super) fn forget_deleted_tenants(
        &mut self,
        io: &mut Io,
        conns: &mut Connections,
        new: &Registry,
    ) {
        let old = Arc::clone(&io.snapshot.registry);
        let is_deleted = |name: &str| old.tenant(name).is_some() && new.tenant(name).is_none();
        if self.traffic_meter.deadline().is_some()
            && new.tenants.changes_since(&old.tenants).into_iter().any(is_deleted)
        {
            self.report_traffic(io, conns);
        }
        self.limit_hits.forget_endpoints(|endpoint| is_deleted(endpoint.tenant_name()));
    }

    /// Updates the metrics for an event and logs it, unless log throttling suppresses it.
    pub(super) fn log(&mut self, io: &mut Io, peers: &Peers, mut event: LogEvent) {
        if let LogEvent::Request(request) = &mut event {
            let exceeds = request.reason == Some(Reason::QuotaExceeded);
            if exceeds && !self.throttles.should_log_over_quota(io.now()) {
                return;
            }
            request.node = match request.upstream {
                Some(Target::Node(instance)) => node_name(peers, instance),
                Some(Target::Tunnel { .. }) | None => None,
            };
        } else if let LogEvent::Refused { reason, .. } | LogEvent::AgentRefused { reason, .. } =
            &event
        {
            self.counters.refused.add(*reason, 1);
        } else if let LogEvent::Unregistered { reason, .. } = &event {
            self.counters.tunnels.closed.add(*reason, 1);
            // An eviction is reported as a reached limit.
            if !reason.ends_as(Ending::Orderly) && *reason != Reason::Overloaded {
                self.tunnel_losses.record(io.now());
            }
        }
        // The message for `Forbidden` would blame the token, which may be valid.
        if let LogEvent::AgentRefused { endpoint, subject, peer, reason: Reason::Forbidden, .. } =
            &event
            && let suspended = &io.snapshot.registry.suspended
            && suspended.get(owning_tenant(endpoint)).or(suspended.get(subject)).is_some()
        {
            if let Some(suppressed) = self.throttles.throttle_suspension(io.now()) {
                let endpoint = endpoint.clone();
                let peer = *peer;
                io.log(LogEvent::SuspendedAgentRefused { endpoint, peer, suppressed });
            }
        } else if self.throttles.throttle(io.now(), &mut event) {
            io.log(event);
        }
    }

    pub(super) fn report_untrusted_proxy(
        &mut self,
        io: &mut Io,
        endpoint: EndpointId,
        proxy: IpAddr,
    ) {
        if self.untrusted_proxies.record(io.now(), &endpoint, proxy) {
            io.log(LogEvent::UntrustedProxy { endpoint, proxy });
        }
    }

    pub(super) fn untrusted_proxies(
        &self,
        now: Instant,
    ) -> impl Iterator<Item = (&EndpointId, IpAddr)> {
        self.untrusted_proxies.recent(now)
    }

    /// Drops the log throttles of the rules that `snapshot` lacks.
    pub(super) fn forget_deleted_rules(&mut self, snapshot: &Snapshot) {
        self.throttles.retain_rules(|rule| {
            snapshot.file_rules.combine(rule).is_some()
                || snapshot.registry.rules.get(rule).is_some()
        });
    }

    /// Resets the log throttles of all rules, after the endpoints file has changed.
    pub(super) fn forget_rules(&mut self) {
        self.throttles.forget_rules();
    }

    /// Names a limit in the log and in the list of problems.
    pub(super) fn report_limit(
        &mut self,
        io: &mut Io,
        limit: ResourceLimit,
        endpoint: Option<&EndpointId>,
    ) {
        if let Some(event) = self.limit_hits.report(io.now(), limit, endpoint) {
            io.log(event);
        }
    }

    /// Reports an exceeded quota, whose log event also names the address, token or endpoint that
    /// the quota counts.
    pub(super) fn report_quota(
        &mut self,
        io: &mut Io,
        limit: Limit,
        endpoint: Option<&EndpointId>,
        owner: impl FnOnce() -> String,
    ) {
        let now = io.now();
        self.limit_hits.record(now, limit.to_resource_limit(), endpoint);
        if let Some(suppressed) = self.throttles.throttle_limit(limit, now) {
            let event = LogEvent::Exceeded { quota: limit.key(), owner: owner(), suppressed };
            io.actions.push_back(Action::Note(event));
        }
    }

    /// Passes a report of the agent's connection `conn` to the node's history, if it keeps one.
    /// `holder_of` returns the holder of an agent's token, if the token is cached.
    pub(super) fn report_to_history(
        &mut self,
        io: &mut Io,
        conn: ConnId,
        report: Report,
        holder_of: impl FnOnce(&Token) -> Option<Arc<Principal>>,
    ) {
        match report {
            Report::TokenEnded(event) => io.log(event),
            Report::Tunnel(..) | Report::Refused(_) if io.config.history.is_none() => {}
            Report::Tunnel(endpoint, change) => {
                history::send_observation(
                    io,
                    Observation::Tunnel(endpoint, io.tunnel(conn), change),
                );
            }
            Report::Refused(refusal) => {
                let holder = refusal.token.as_ref().and_then(holder_of);
                self.refusals.report_refusal(io, refusal, holder);
            }
        }
    }

    /// Passes a failed TLS handshake to the node's history, if it keeps one.
    pub(super) fn report_handshake_failure(&mut self, io: &mut Io, failure: &HandshakeFailure) {
        if io.config.history.is_some() {
            self.refusals.report_handshake_failure(io, failure);
        }
    }

    /// Records why the verifier is about to reject an agent's token, and what the token would allow.
    pub(super) fn explain_token(&mut self, token: Token, cause: Cause, holder: Arc<Principal>) {
        self.refusals.set_explanation(token, cause, holder);
    }

    /// Handles the verifier's result for an agent's token.
    pub(super) fn on_token_verified(&mut self, token: &Token) {
        self.refusals.on_verified(token);
    }

    /// Returns when [`Self::report_traffic`] is due.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.traffic_meter.deadline()
    }

    /// Returns the metrics, without those that other parts compute on demand.
    pub(super) const fn counters(&self) -> &Counters {
        &self.counters
    }

    pub(super) const fn limit_hits(&self) -> &LimitHits {
        &self.limit_hits
    }

    /// Returns the ages and numbers of recently broken tunnels, unless the losses have stopped.
    pub(super) fn lost_tunnels(&self, now: Instant) -> Vec<(Duration, u64)> {
        self.tunnel_losses.ongoing(now)
    }
}

fn node_name(peers: &Peers, instance: InstanceId) -> Option<String> {
    peers.get(&instance).map(|peer| peer.id.clone())
}
