//! Active health checks of the services.
//!
//! The result only affects load balancing: nodes prefer other agents to one whose service is
//! unhealthy. The agent forwards the calls that it still receives, so a misconfigured check does not
//! take an endpoint offline.
//!
//! # Invariants
//!
//! - A listener has at most one check in progress, with at most one connection.
//! - Every check has exactly one result, at the latest when it times out.
//! - The tunnels of a listener report it as unhealthy exactly while its state is not `Healthy`.

mod banner;
pub(crate) mod options;
mod probe;
mod recovery;

use super::dns_cache::{ResolveResult, Waiter};
use super::io::{Connection, ConnectionEvent, Io, Timer};
use super::listeners::{Listener, ListenerKey, Listeners};
use super::uplinks::Uplinks;
use crate::basics::id::{ConnId, ConnMap};
use crate::basics::limits::Limits;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::interface::host::{Action, Fault, Transport};
use crate::interface::log_event::{HealthFailure, LogEvent};
use crate::protocols::head::{Fields, RequestHead};
use banner::BannerReader;
use http::Method;
use options::{HealthCheck, HealthProbe};
use probe::{Probe, Progress};

/// The health checks of all listeners that have one.
#[derive(Debug)]
pub(super) struct HealthChecker {
    checks: BTreeMap<ListenerKey, ListenerCheck>,
    probes: ConnMap<Probe>,
    /// The number of checks in progress.
    checks_in_progress: usize,
    limits: Arc<Limits>,
}

/// The other parts of the agent that health checks use.
pub(super) struct Context<'a> {
    pub(super) io: &'a mut Io,
    pub(super) listeners: &'a Listeners,
    pub(super) uplinks: &'a mut Uplinks,
}

/// The health check of one listener.
#[derive(Debug)]
struct ListenerCheck {
    options: HealthCheck,
    state: State,
    phase: Phase,
    /// The index of the address that the current check has tried first.
    first_address_index: usize,
    /// Whether the service blocks hosts that complete connections without logging in.
    blocks_probing_hosts: bool,
    /// Whether the check is not configured, and ends when the service has recovered.
    ends_on_recovery: bool,
}

/// The health of a service.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    /// The first check has not finished. Its result decides without a threshold.
    Unknown,
    /// The service is healthy, and has failed this many consecutive checks.
    Healthy(usize),
    /// The service is unhealthy, and has passed this many consecutive checks.
    Unhealthy(usize),
}

/// The progress of a check. The listener's timer ends `Waiting`, and is the timeout of the others.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    Waiting,
    Resolving,
    /// The check is using this connection, after `tried` addresses have failed.
    Probing {
        conn: ConnId,
        tried: usize,
    },
    /// The check has its result, and is reading the rest of the response.
    DiscardingResponse(ConnId),
}

impl HealthChecker {
    pub(super) fn new(limits: &Limits) -> Self {
        let limits = Arc::new(Limits { response_timeout: Duration::MAX, ..limits.clone() });
        Self { checks: BTreeMap::new(), probes: ConnMap::new(), checks_in_progress: 0, limits }
    }

    /// Starts checking a listener's service, which counts as unhealthy until a check has passed.
    pub(super) fn add(&mut self, cx: &mut Context<'_>, key: ListenerKey, options: HealthCheck) {
        let check = ListenerCheck {
            options,
            state: State::Unknown,
            phase: Phase::Waiting,
            first_address_index: 0,
            blocks_probing_hosts: false,
            ends_on_recovery: false,
        };
        self.checks.insert(key, check);
        cx.uplinks.set_healthy(cx.io, key, false);
        schedule_timer(cx.io, key, Duration::ZERO);
    }

    /// Changes a listener's check. A service that stays checked keeps its state.
    pub(super) fn update(
        &mut self,
        cx: &mut Context<'_>,
        key: ListenerKey,
        options: Option<HealthCheck>,
    ) {
        match options {
            Some(options) if self.checks.contains_key(&key) => {
                self.stop_and_reschedule(cx, key);
                let check = self.check_mut(key);
                check.options = options;
                check.ends_on_recovery = false;
                schedule_timer(cx.io, key, Duration::ZERO);
            }
            Some(options) => self.add(cx, key, options),
            None => self.remove(cx, key),
        }
    }

    /// Stops checking a listener's service, if it has a check.
    pub(super) fn remove(&mut self, cx: &mut Context<'_>, key: ListenerKey) {
        if self.checks.contains_key(&key) {
            self.stop_and_reschedule(cx, key);
            self.checks.remove(&key);
            cx.io.timers.forget(Timer::Health(key));
            cx.uplinks.set_healthy(cx.io, key, true);
        }
    }

    /// Stops all checks, because the agent is finishing.
    pub(super) fn clear(&mut self, cx: &mut Context<'_>) {
        while let Some((&key, _)) = self.checks.first_key_value() {
            self.remove(cx, key);
        }
        debug_assert!(
            self.probes.is_empty() && self.checks_in_progress == 0,
            "a probe outlived its check"
        );
    }

    pub(super) fn connection(&self, conn: ConnId) -> Option<&dyn Connection> {
        Some(self.probes.get(conn)?)
    }

    pub(super) fn connection_mut(&mut self, conn: ConnId) -> Option<&mut dyn Connection> {
        Some(self.probes.get_mut(conn)?)
    }

    pub(super) fn is_half_open(&self, conn: ConnId) -> bool {
        self.probes.get(conn).is_some_and(|probe| probe.half_open)
    }

    /// Starts a listener's next check, or times out the current one.
    pub(super) fn on_timer(&mut self, cx: &mut Context<'_>, key: ListenerKey) {
        if self.remove_if_recovered(cx, key) {
            return;
        }
        let is_full = self.checks_in_progress >= self.limits.dials;
        let check = self.check_mut(key);
        match check.phase {
            Phase::Waiting if check.risks_being_blocked(cx.listeners.get(key)) => {
                let listener = cx.listeners.get(key);
                let endpoint = listener.endpoint.clone();
                let service = listener.backend.name.clone();
                cx.io.log(LogEvent::HealthCheckStopped { endpoint, service });
                self.remove(cx, key);
            }
            // Limit the sockets in use if an agent has very many listeners.
            Phase::Waiting if is_full => {
                let delay = Duration::from_millis(1 + cx.io.rng.below(POSTPONE_MAX_MS));
                schedule_timer(cx.io, key, delay);
            }
            Phase::Waiting => {
                check.phase = Phase::Resolving;
                schedule_timer(cx.io, key, check.options.timeout);
                self.checks_in_progress += 1;
                if cx.io.resolve(cx.listeners.get(key).backend.service, Waiter::Health(key)) {
                    self.dial(cx, key, 0, Fault::NoSuchHost);
                }
            }
            // If DNS is slow, check the last known addresses instead.
            Phase::Resolving => {
                let service = cx.listeners.get(key).backend.service;
                let timeout = check.options.timeout;
                cx.io.dns_cache.remove_waiter(service, Waiter::Health(key));
                schedule_timer(cx.io, key, timeout);
                self.dial(cx, key, 0, Fault::TimedOut);
            }
            Phase::Probing { conn, tried } => {
                let first = check.first_address_index;
                let state = check.state;
                let timeout = check.options.timeout;
                if self.probes.get(conn).is_some_and(Probe::is_dialing) {
                    let service = cx.listeners.get(key).backend.service;
                    cx.io.dns_cache.skip_address(service, first + tried);
                    // The first check decides alone, so one silent address must not fail it.
                    if state == State::Unknown
                        && cx.io.dns_cache.nth_address(service, first, tried + 1).is_some()
                    {
                        self.close_probe(cx.io, conn);
                        schedule_timer(cx.io, key, timeout);
                        return self.dial(cx, key, tried + 1, Fault::TimedOut);
                    }
                    cx.io.dns_cache.invalidate(service);
                }
                self.finish_check(cx, key, Err(HealthFailure::Timeout));
            }
            Phase::DiscardingResponse(_) => self.stop_and_reschedule(cx, key),
        }
    }

    /// Continues a check with the result of its DNS lookup.
    pub(super) fn on_resolved(
        &mut self,
        cx: &mut Context<'_>,
        key: ListenerKey,
        found: ResolveResult,
    ) {
        debug_assert_eq!(self.check_mut(key).phase, Phase::Resolving);
        self.dial(cx, key, 0, found.err().unwrap_or(Fault::NoSuchHost));
    }

    /// Handles a change of a probe's connection.
    pub(super) fn on_connection_event(
        &mut self,
        cx: &mut Context<'_>,
        conn: ConnId,
        change: ConnectionEvent,
    ) {
        let probe = self.probes.get_mut(conn).expect("the connection belongs to a probe");
        let key = probe.listener;
        match change {
            ConnectionEvent::Connected if probe.is_dialing() => {
                probe.set_connected();
                self.on_connected(cx, conn, key);
            }
            ConnectionEvent::Lost(fault) if probe.is_dialing() => {
                let Phase::Probing { tried, .. } = self.check_mut(key).phase else {
                    return debug_assert!(false, "only a check without a result dials");
                };
                let service = cx.listeners.get(key).backend.service;
                cx.io.dns_cache.record_dial_failure(
                    service,
                    self.check_mut(key).first_address_index + tried,
                    fault,
                );
                cx.io.set_lost(conn, fault);
                self.close_probe(cx.io, conn);
                self.dial(cx, key, tried + 1, fault);
            }
            ConnectionEvent::Lost(fault) => {
                cx.io.set_lost(conn, fault);
                // A response that arrived before the failure still counts.
                self.poll(cx, conn);
                if self.probes.get(conn).is_some() {
                    self.finish_check(cx, key, Err(HealthFailure::Connection(fault)));
                }
            }
            ConnectionEvent::Connected | ConnectionEvent::Expiring | ConnectionEvent::Timeout => {}
        }
    }

    /// Handles all pending actions of a probe's connection, and then schedules its I/O.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>, conn: ConnId) {
        while let Some(probe) = self.probes.get_mut(conn)
            && let Some(progress) = probe.poll()
        {
            let key = probe.listener;
            match progress {
                Progress::Result(result @ Err(HealthFailure::Response(_))) => {
                    self.finish_check(cx, key, result);
                }
                Progress::Result(result) => {
                    self.record_result(cx, key, result);
                    self.check_mut(key).phase = Phase::DiscardingResponse(conn);
                }
                Progress::Done => {
                    self.finish_check(
                        cx,
                        key,
                        Err(HealthFailure::Response(Reason::ConnectionLost)),
                    );
                }
            }
        }
        cx.io.sync_interest(conn, self.probes.get(conn));
    }

    /// Dials the next address after `tried` have failed. If there is none, the check fails with
    /// `fault`.
    fn dial(&mut self, cx: &mut Context<'_>, key: ListenerKey, tried: usize, fault: Fault) {
        let listener = cx.listeners.get(key);
        let check = self.check_mut(key);
        if tried == 0 {
            check.first_address_index =
                cx.io.dns_cache.first_address_index(listener.backend.service);
        }
        let Some(to) =
            cx.io.dns_cache.nth_address(listener.backend.service, check.first_address_index, tried)
        else {
            cx.io.dns_cache.invalidate(listener.backend.service);
            return self.finish_check(cx, key, Err(HealthFailure::Connection(fault)));
        };
        let transport = match check.options.probe {
            // The kernel accepts connections for a frozen service, but cannot complete TLS.
            HealthProbe::Tcp if check.ends_on_recovery => listener.backend.transport,
            HealthProbe::Tcp => Transport::Plain,
            HealthProbe::Http(_) => http2_transport(listener).unwrap_or(listener.backend.transport),
        };
        let conn = cx.io.allocate_id();
        check.phase = Phase::Probing { conn, tried };
        cx.io.dial_service(conn, listener.backend.service, to, transport);
        let half_open = check.uses_half_open_probe(listener);
        self.probes.insert(conn, Probe::new(key, half_open));
    }

    fn on_connected(&mut self, cx: &mut Context<'_>, conn: ConnId, key: ListenerKey) {
        let HealthProbe::Http(path) = &self.check_mut(key).options.probe else {
            return self.pass_tcp_check(cx, conn, key);
        };
        let listener = cx.listeners.get(key);
        let mut fields = Fields::new();
        fields.push(
            b"Host",
            listener
                .backend
                .host_override
                .as_ref()
                .unwrap_or(&listener.backend.authority)
                .as_bytes(),
        );
        fields.push(b"User-Agent", USER_AGENT.as_bytes());
        fields.push(b"Accept", b"*/*");
        if let Some(rules) = &listener.backend.header_rules {
            rules.apply_to_request(&Method::GET, None, &mut fields);
        }
        let head = RequestHead::new(Method::GET, path.as_bytes(), fields);
        let scheme = if cx.io.is_plain_tcp(conn) { "http" } else { "https" };
        let probe = self.probes.get_mut(conn).expect("the connection belongs to a probe");
        probe.send_request(
            cx.io.now(),
            head,
            http2_transport(listener).map(|_| scheme),
            Arc::clone(&self.limits),
        );
        cx.io.mark_dirty(conn);
    }

    /// Passes a TCP check whose dial has succeeded.
    fn pass_tcp_check(&mut self, cx: &mut Context<'_>, conn: ConnId, key: ListenerKey) {
        let tcp = cx.listeners.get(key).tcp;
        // An HTTP listener may point at MySQL or SSH by mistake. Only repeated checks matter.
        let greets = tcp.is_some() || !self.check_mut(key).ends_on_recovery;
        let probe = self.probes.get_mut(conn).expect("the connection belongs to a probe");
        let Some(service) = cx.io.peer(conn).filter(|_| greets && !probe.half_open) else {
            return self.finish_check(cx, key, Ok(()));
        };
        probe.start_banner_read(BannerReader::new(tcp.and_then(|tcp| tcp.proxy_protocol), service));
        cx.io.sync_interest(conn, Some(&*probe));
        cx.io.push_action(Action::Finish(conn));
        self.record_result(cx, key, Ok(()));
        self.check_mut(key).phase = Phase::DiscardingResponse(conn);
    }

    /// Ends the current check with `result`, unless it already has one.
    fn finish_check(
        &mut self,
        cx: &mut Context<'_>,
        key: ListenerKey,
        result: Result<(), HealthFailure>,
    ) {
        self.record_result(cx, key, result);
        self.stop_and_reschedule(cx, key);
    }

    /// Applies the result of the current check, unless it already has one, and reports a change of
    /// health to the nodes and the log.
    fn record_result(
        &mut self,
        cx: &mut Context<'_>,
        key: ListenerKey,
        result: Result<(), HealthFailure>,
    ) {
        let check = self.check_mut(key);
        debug_assert_ne!(check.phase, Phase::Waiting, "a result belongs to a check in progress");
        if matches!(check.phase, Phase::DiscardingResponse(_)) {
            return;
        }
        let before = check.state;
        check.state = before.next(result.is_ok(), &check.options);
        if core::mem::discriminant(&before) != core::mem::discriminant(&check.state) {
            let listener = cx.listeners.get(key);
            let endpoint = listener.endpoint.clone();
            let service = listener.backend.name.clone();
            cx.io.log(match result {
                Ok(()) => {
                    LogEvent::ServiceHealthy { endpoint, service, first: before == State::Unknown }
                }
                Err(failure) => LogEvent::ServiceUnhealthy { endpoint, service, failure },
            });
            cx.uplinks.set_healthy(cx.io, key, result.is_ok());
        }
        debug_assert_eq!(cx.uplinks.is_healthy(key), matches!(check.state, State::Healthy(_)));
    }

    /// Releases the resources of the current check, and schedules the next one.
    fn stop_and_reschedule(&mut self, cx: &mut Context<'_>, key: ListenerKey) {
        let check = self.check_mut(key);
        schedule_timer(cx.io, key, check.options.interval.max(HealthCheck::INTERVAL_MIN));
        match core::mem::replace(&mut check.phase, Phase::Waiting) {
            Phase::Waiting => return,
            Phase::Resolving => {
                cx.io
                    .dns_cache
                    .remove_waiter(cx.listeners.get(key).backend.service, Waiter::Health(key));
            }
            Phase::Probing { conn, .. } | Phase::DiscardingResponse(conn) => {
                self.close_probe(cx.io, conn);
            }
        }
        self.checks_in_progress -= 1;
        debug_assert!(
            self.probes.len() <= self.checks_in_progress,
            "a check has at most one connection"
        );
    }

    /// Closes a probe's connection, if it is still open.
    fn close_probe(&mut self, io: &mut Io, conn: ConnId) {
        let Some(probe) = self.probes.remove(conn) else { return };
        self.check_mut(probe.listener).blocks_probing_hosts |=
            probe.banner_prefix.blocks_probing_hosts();
        if let Some(greeting) = probe.banner_reader() {
            io.close(conn, false, !greeting.outbox.is_empty());
        } else {
            // A FIN would complete the handshake of a half-open connection.
            io.close(conn, !probe.is_dialing() && !probe.half_open, false);
        }
    }

    fn check_mut(&mut self, key: ListenerKey) -> &mut ListenerCheck {
        self.checks.get_mut(&key).expect("a check outlives its timer, lookup and connection")
    }
}

impl ListenerCheck {
    /// Returns whether the next check stays hidden from the service. A service that uses the PROXY
    /// protocol receives that protocol's own form of a configured check, unless it penalizes that.
    fn uses_half_open_probe(&self, listener: &Listener) -> bool {
        let Some(tcp) = listener.tcp.filter(|_| !listener.backend.is_unix()) else { return false };
        let is_wanted =
            tcp.proxy_protocol.is_none() || self.blocks_probing_hosts || self.ends_on_recovery;
        is_wanted && tcp.half_open && self.options.probe == HealthProbe::Tcp
    }

    /// Returns whether further checks would get the agent blocked by a running service.
    fn risks_being_blocked(&self, listener: &Listener) -> bool {
        // Such a service never passes an HTTP check.
        let is_settled = listener.tcp.is_none() || matches!(self.state, State::Healthy(_));
        // A client of a Unix socket has no address to block.
        self.blocks_probing_hosts
            && !self.uses_half_open_probe(listener)
            && is_settled
            && !listener.backend.is_unix()
    }
}

impl State {
    /// Returns the state after a check has passed or failed.
    const fn next(self, passed: bool, options: &HealthCheck) -> Self {
        match (self, passed) {
            (Self::Healthy(count), false) if count + 1 < options.unhealthy_threshold => {
                Self::Healthy(count + 1)
            }
            (Self::Unhealthy(count), true) if count + 1 < options.healthy_threshold => {
                Self::Unhealthy(count + 1)
            }
            (_, true) => Self::Healthy(0),
            (_, false) => Self::Unhealthy(0),
        }
    }
}

/// Sets a listener's timer to fire after `delay`.
fn schedule_timer(io: &mut Io, key: ListenerKey, delay: Duration) {
    io.timers.forget(Timer::Health(key));
    io.timers.schedule(Timer::Health(key), Some(io.now() + delay));
}

/// Returns the transport if the service receives ordinary requests over HTTP/2.
fn http2_transport(listener: &Listener) -> Option<Transport> {
    listener.backend.http2_transport(&Fields::new(), false)
}

/// Lets a service recognize health checks, for example to omit them from its log.
const USER_AGENT: &str = concat!("pico-health-check/", env!("CARGO_PKG_VERSION"));
/// The maximum time by which a check is postponed while too many are in progress, in milliseconds.
const POSTPONE_MAX_MS: u64 = 500;
