//! Keeps each listener online: opens its tunnels, and replaces those that fail or drain.

mod access;
mod attempts;
mod backoff;
mod dials;
mod displacement;
mod extra_tunnel;
mod groups;
mod introduction;
mod migration;
mod outage;
mod redundancy;
mod refusals;
mod registration;
mod replacement;

use super::dns_cache::{NameId, Waiter};
use super::io::{Io, Timer};
use super::listeners::{Listener, ListenerKey};
use super::message::BearerToken;
use super::options::Options;
use super::settings::authority;
use super::uplinks::{UplinkEvent, Uplinks};
use crate::access::login::wire;
use crate::basics::id::ConnId;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::interface::host::Transport;
use crate::interface::log_event::{DisconnectReason, LogEvent};
use crate::protocols::head::Fields;
use crate::protocols::http1::rules::REPLICA_HEADER;
use crate::protocols::protection::ACCESS_REPORTS_HEADER;
use crate::protocols::rpc;
use crate::routing::EndpointId;
use attempts::Failure;
use backoff::{JITTER_WINDOW, jitter};
use dials::DialQueue;
use groups::Groups;
use introduction::Introduction;
use migration::MigrationLimiter;
use redundancy::{ListenerState, RegistrationGroup};
use refusals::{RefusalPolicy, Verdict};
use registration::{Registration, Stage};

/// Identifies one of a listener's registrations. The first slots of all listeners sort first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct RegistrationId {
    index: usize,
    pub(super) listener: ListenerKey,
}

/// The registrations of all listeners with the server.
#[derive(Debug)]
pub(super) struct Tunnels {
    pub(super) uplinks: Uplinks,
    groups: Groups,
    introduction: Introduction,
    refusal_policy: RefusalPolicy,
    dial_queue: DialQueue,
    migration_limiter: MigrationLimiter,
    /// The DNS cache entry of the host that tunnels dial: the server, or the proxy if one is
    /// configured.
    server_name_id: NameId,
    /// The server's host, as it appears in a URL.
    server_host: String,
    /// The proxy's host and port, if a proxy is configured.
    proxy: Option<String>,
    max_per_listener: usize,
    serves_while_stopping: bool,
    has_displaced_listener: bool,
    /// Whether a registration's stage was set since
    /// [`take_stage_changed`](Self::take_stage_changed).
    stage_changed: bool,
}

impl Tunnels {
    pub(super) fn new(io: &mut Io, options: &Options, uplinks: Uplinks) -> Self {
        let Options { server, proxy, .. } = options;
        Self {
            uplinks,
            groups: Groups::new(),
            introduction: Introduction::new(options),
            refusal_policy: RefusalPolicy::new(options.can_refresh_token),
            dial_queue: DialQueue::new(proxy.is_some()),
            migration_limiter: MigrationLimiter::default(),
            server_host: if server.host.contains(':') {
                format!("[{}]", server.host)
            } else {
                server.host.clone()
            },
            server_name_id: match proxy {
                Some(proxy) => io.dns_cache.add(&proxy.host, proxy.port),
                None => io.dns_cache.add(&server.host, server.port),
            },
            proxy: proxy.as_ref().map(|proxy| authority(&proxy.host, proxy.port, Transport::Plain)),
            max_per_listener: options.tunnels,
            serves_while_stopping: options.serves_while_stopping,
            has_displaced_listener: false,
            stage_changed: false,
        }
    }

    pub(super) fn listeners(&self) -> Vec<ListenerKey> {
        self.groups.keys()
    }

    /// Returns `true` if no connection to the server is open, and none will be opened.
    pub(super) fn is_finished(&self) -> bool {
        !self.groups.has_active() && self.uplinks.is_empty()
    }

    /// Returns the state of all listeners.
    pub(super) const fn groups(&self) -> &Groups {
        &self.groups
    }

    pub(super) fn is_online(&self, listener: ListenerKey) -> bool {
        self.groups.at(listener).is_online()
    }

    /// Returns whether a listener has an online or draining tunnel.
    pub(super) fn is_serving(&self, listener: ListenerKey) -> bool {
        self.groups.at(listener).is_serving()
    }

    /// Returns the DNS cache entry of the host that tunnels dial.
    pub(super) const fn server_name_id(&self) -> NameId {
        self.server_name_id
    }

    pub(super) fn endpoint(&self, at: RegistrationId) -> EndpointId {
        self.group(at).endpoint.clone()
    }

    pub(super) const fn uses_proxy(&self) -> bool {
        self.proxy.is_some()
    }

    /// Returns `true` if a listener may have more than one tunnel.
    pub(super) const fn allows_multiple_tunnels(&self) -> bool {
        self.max_per_listener > 1
    }

    /// If `conn` is the current tunnel of its registration, returns the registration and the
    /// cluster size that the node reported.
    pub(super) fn current_registration(&self, conn: ConnId) -> Option<(RegistrationId, usize)> {
        let at = self.uplinks.registration(conn)?;
        let registration = self.registration(at);
        (registration.conn() == Some(conn)).then_some((at, registration.cluster_size))
    }

    /// Returns `true` if the result of [`current_registration`](Self::current_registration) may
    /// have changed since the last call.
    pub(super) fn take_stage_changed(&mut self) -> bool {
        core::mem::take(&mut self.stage_changed)
    }

    /// Adds a listener, which connects after [`start_listener`](Self::start_listener).
    pub(super) fn add_listener(&mut self, now: Instant, key: ListenerKey, listener: &Listener) {
        self.groups.add(key, RegistrationGroup::new(now, key, listener, self.max_per_listener));
    }

    /// Reports the access of a listener that has been updated in place.
    pub(super) fn update_listener(&mut self, io: &mut Io, key: ListenerKey, listener: &Listener) {
        let access = &mut self.groups.at_mut(key).access;
        let before = access.own_report();
        access.update(listener);
        let report = access.own_report();
        if self.introduction.report_access {
            if report != before {
                for conn in self.uplinks.conns_for_listener(Some(key)) {
                    self.uplinks.send_access_report(io, conn, &report);
                }
            }
            self.groups.report_access(io, key);
        }
    }

    /// Stops reporting the access of a listener that has a successor.
    pub(super) fn mark_superseded(&mut self, listener: ListenerKey) {
        self.groups.at_mut(listener).access.superseded = true;
    }

    pub(super) fn is_superseded(&self, listener: ListenerKey) -> bool {
        self.groups.at(listener).access.superseded
    }

    /// Reports a private link for which no public URL has arrived.
    pub(super) fn on_link_url_timeout(&mut self, io: &mut Io, listener: ListenerKey) {
        self.groups.report_access(io, listener);
    }

    /// Reports that a listener's private link has expired.
    pub(super) fn report_link_expiry(&self, io: &mut Io, listener: ListenerKey) {
        let group = self.groups.at(listener);
        if !group.access.superseded {
            let endpoint = group.endpoint.clone();
            let (_, service) = group.endpoint_and_service_names();
            io.log(LogEvent::LinkExpired { endpoint, service });
        }
    }

    pub(super) fn start_listener(&mut self, io: &mut Io, listener: ListenerKey) {
        self.on_timer(io, RegistrationId { index: 0, listener });
    }

    /// Records whether suspended connections wait for a registration to reconnect.
    pub(super) fn set_has_suspended_connections(&mut self, at: RegistrationId, is_awaited: bool) {
        self.registration_mut(at).has_suspended_connections = is_awaited;
    }

    /// Returns whether a listener may serve during the shutdown, because no other agent could take
    /// over its clients.
    pub(super) fn serves_while_stopping(&self, listener: ListenerKey) -> bool {
        let group = self.groups.at(listener);
        self.serves_while_stopping
            && group.state == ListenerState::Active
            && group.is_online()
            && group.access.is_unshared()
    }

    /// Returns whether no other agent could serve a request that a listener refuses. The nodes'
    /// reports ignore a standby, but each request for an endpoint with a standby names a replica.
    pub(super) fn is_only_agent(&self, listener: ListenerKey, request: &Fields) -> bool {
        self.groups.at(listener).access.is_unshared() && request.get(REPLICA_HEADER).is_none()
    }

    pub(super) fn is_stopped(&self, listener: ListenerKey) -> bool {
        self.groups.at(listener).state == ListenerState::Stopped
    }

    /// Stops dialing for these listeners, and asks the server to send no new calls to them.
    pub(super) fn stop_listeners(&mut self, io: &mut Io, listeners: &[ListenerKey]) {
        for listener in listeners {
            self.groups.deactivate(*listener, ListenerState::Stopped);
        }
        self.uplinks.mark_stopping(io, listeners);
        self.dial_queue.retain(|at| self.groups.at(at.listener).state == ListenerState::Active);
        for index in 0..self.max_per_listener {
            for &listener in listeners {
                let at = RegistrationId { index, listener };
                let conn = self.registration(at).conn();
                self.set_stage(io, at, Stage::Ended);
                match conn {
                    Some(conn) if self.uplinks.tunnel(conn).is_some() => {
                        self.registration_mut(at).draining_tunnels.push(conn);
                    }
                    Some(conn) => _ = self.uplinks.remove(io, conn),
                    None => {}
                }
                for conn in self.registration(at).draining_tunnels.clone() {
                    self.uplinks.handle_rpc_input(io, conn, rpc::Input::Drain);
                }
            }
        }
    }

    /// Forgets a stopped listener whose connections have all closed.
    pub(super) fn remove_listener(&mut self, io: &mut Io, listener: ListenerKey) {
        io.timers.forget(Timer::LinkUrlWait(listener));
        for at in self.groups.remove(listener).matching_ids(|_| true) {
            io.timers.forget(Timer::Registration(at));
            io.dns_cache.remove_waiter(self.server_name_id, Waiter::Registration(at));
        }
    }

    /// Replaces the agent's token and sends the new one on all open tunnels. Registrations that are
    /// backing off after a rejected token retry immediately.
    pub(super) fn replace_token(&mut self, io: &mut Io, token: BearerToken) {
        if self.uplinks.replace_token(io, token) {
            for listener in self.listeners() {
                for at in self.groups.at(listener).matching_ids(Registration::waits_for_token) {
                    self.schedule_retry(io, at, Duration::ZERO);
                }
            }
        }
    }

    /// Starts the handshake, with the additional headers `more`, on a connection that reached the
    /// server. If other attempts were waiting for it to confirm the proxy credentials, starts them.
    pub(super) fn on_connected(
        &mut self,
        io: &mut Io,
        conn: ConnId,
        at: RegistrationId,
        mut more: Fields,
    ) {
        self.group_mut(at).access.write_colleagues(io.unix_time(), &mut more);
        let group = self.groups.at(at.listener);
        self.introduction.write_headers(io.now(), group, &mut more);
        self.uplinks.start_handshake(io, conn, group.endpoint.as_str(), group.tcp, more);
        if self.dial_queue.on_proxy_accepted() {
            self.start_queued_dials(io);
        }
    }

    /// Handles a change of a connection that was dialed for the registration `at`.
    pub(super) fn handle_uplink_event(
        &mut self,
        io: &mut Io,
        conn: ConnId,
        at: RegistrationId,
        event: UplinkEvent,
    ) {
        match event {
            UplinkEvent::Accepted(answer) => self.on_handshake_accepted(io, at, conn, &answer),
            UplinkEvent::AccessReported(report) => self.on_access_report(io, at, conn, *report),
            UplinkEvent::Rpc(rpc::Action::RoundTrip(rtt)) => self.on_round_trip(io, at, conn, rtt),
            UplinkEvent::Rpc(rpc::Action::Nodes(nodes)) => self.on_cluster_size(io, at, nodes),
            UplinkEvent::Rpc(rpc::Action::Urls(urls)) => {
                // A node without a public URL does not know the host of its public ports.
                let host = format!("://{}:", self.server_host);
                let urls = urls.iter().map(|url| url.replacen("://*:", &host, 1)).collect();
                self.group_mut(at).set_urls(io, urls);
            }
            UplinkEvent::ReplacementNeeded => self.replace(io, at, conn),
            UplinkEvent::Liveness(change) => self.on_liveness_change(io, at, conn, change),
            UplinkEvent::Timeout if !self.registration(at).draining_tunnels.contains(&conn) => {
                self.uplinks.close(io, conn, Reason::HeartbeatTimeout);
            }
            // Drain a replaced tunnel only while the listener has another online tunnel.
            UplinkEvent::Timeout if self.group(at).is_online() => {
                self.uplinks.handle_rpc_input(io, conn, rpc::Input::Drain);
            }
            UplinkEvent::Rpc(_) | UplinkEvent::Timeout => {}
            UplinkEvent::Unreachable(fault) => self.on_dial_failed(io, at, conn, fault.into()),
            UplinkEvent::Refused(refusal, token) => {
                let group = self.groups.at_mut(at.listener);
                let verdict = self.refusal_policy.judge(group, &refusal, token);
                self.on_refused(io, at, conn, verdict);
            }
            UplinkEvent::Closed(why) => self.on_closed(io, at, conn, why),
        }
        if self.introduction.report_access {
            self.groups.report_access(io, at.listener);
        }
    }

    /// Handles a successful WebSocket handshake. Closes the connection instead of opening a tunnel
    /// if the listener already has a tunnel to this node.
    fn on_handshake_accepted(
        &mut self,
        io: &mut Io,
        at: RegistrationId,
        conn: ConnId,
        answer: &Fields,
    ) {
        let instance = self.uplinks.get(conn).and_then(|uplink| uplink.node_instance);
        if self.group(at).access.needs_login() && !wire::is_support_announced(answer) {
            self.uplinks.remove(io, conn);
            let verdict = refusals::judge_missing_login(self.group_mut(at), instance.is_some());
            return self.on_refused(io, at, conn, verdict);
        }
        self.group_mut(at).unsupported_retries_remaining = None;
        if let Registration {
            stage: Stage::Connecting { slow_at: None, .. },
            last_dialed_address: Some(to),
            ..
        } = *self.registration(at)
        {
            self.dial_queue.record_backlog(io.now(), to);
        }
        let taken = self.group(at).has_tunnel_to(&self.uplinks, at, instance);
        if taken && !self.registration(at).is_extra_tunnel {
            self.uplinks.remove(io, conn);
            let failure = Failure {
                is_duplicate_node: true,
                ..DisconnectReason::Reason(Reason::Closed).into()
            };
            return self.on_dial_failed(io, at, conn, failure);
        }
        if instance.is_some() && !taken {
            // If a second tunnel meant for the same node reached a new node instead, keep it as a
            // regular tunnel.
            self.registration_mut(at).is_extra_tunnel = false;
        }
        let sends_reports = answer.get(ACCESS_REPORTS_HEADER).is_some();
        if self.introduction.report_access {
            self.group_mut(at).access.add_tunnel(conn, instance, sends_reports);
        }
        self.uplinks.open_tunnel(io, conn);
        let report = self.group(at).access.own_report();
        if sends_reports && !report.restrictions.is_empty() {
            self.uplinks.send_access_report(io, conn, &report);
        }
    }

    fn on_refused(&mut self, io: &mut Io, at: RegistrationId, conn: ConnId, verdict: Verdict) {
        match verdict {
            Verdict::Retry(failure) => self.on_dial_failed(io, at, conn, failure),
            Verdict::AwaitToken { generation, failure } => {
                self.registration_mut(at).rejected_token_generation = Some(generation);
                self.on_dial_failed(io, at, conn, failure);
            }
            Verdict::Reject { .. } if self.registration(at).conn() != Some(conn) => {}
            // The registration ends for good, and so does its listener unless another is active.
            Verdict::Reject { status, code } => {
                self.set_stage(io, at, Stage::Ended);
                if self.group(at).others(at).all(Registration::is_inactive) {
                    self.groups.deactivate(at.listener, ListenerState::Rejected);
                    let (endpoint, service) = self.group(at).endpoint_and_service_names();
                    io.log(LogEvent::Rejected { endpoint, service, status, code });
                }
            }
        }
    }

    /// Brings a registration online after the first ping round trip on its connection.
    fn on_round_trip(&mut self, io: &mut Io, at: RegistrationId, conn: ConnId, rtt: Duration) {
        if self.registration(at).conn() == Some(conn) && !self.registration(at).is_online() {
            self.set_online(io, at, conn, rtt);
        }
    }

    /// Brings a registration online, reports that, and updates the listener's other registrations.
    fn set_online(&mut self, io: &mut Io, at: RegistrationId, conn: ConnId, rtt: Duration) {
        self.set_stage(io, at, Stage::Online { conn, since: io.now() });
        self.uplinks.set_deadline(conn, None);
        let other_online = self.group(at).others(at).any(Registration::is_online);
        if self.registration(at).is_extra_tunnel && other_online {
            // Do not report an extra tunnel to the user, because the listener already has a tunnel
            // to this node.
            return self.reconcile_extra_tunnel(io, at);
        }
        let (endpoint, service) = self.group(at).endpoint_and_service_names();
        let node = self.uplinks.node_name(conn);
        let registration = self.registration_mut(at);
        registration.node_name.clone_from(&node);
        registration.is_extra_tunnel = false;
        self.refusal_policy.on_online();
        self.group_mut(at).was_online = true;
        self.group_mut(at).outage.end();
        io.log(if other_online {
            LogEvent::TunnelUp { endpoint, service, node, rtt }
        } else {
            LogEvent::Online { endpoint, service, node, rtt }
        });
        self.group_mut(at).report_urls(io);
        for at in self.group(at).matching_ids(|_| true) {
            self.schedule_drain(io, at);
        }
        self.restart_waiting_attempts(io, at.listener);
    }

    /// Handles the cluster size reported by a registration's node, and adds tunnels if the cluster
    /// has grown.
    fn on_cluster_size(&mut self, io: &mut Io, at: RegistrationId, nodes: usize) {
        let before = self.group(at).cluster_size();
        if nodes > core::mem::replace(&mut self.registration_mut(at).cluster_size, nodes) {
            // A tunnel to a new node is more valuable than an extra tunnel to the same node.
            let more = self.group(at).cluster_size() > before;
            for at in self.group(at).matching_ids(|_| more) {
                if self.registration(at).is_extra_tunnel {
                    self.drain_extra_tunnel(io, at);
                }
            }
            self.restart_waiting_attempts(io, at.listener);
            self.retry_replacement(io, at);
        }
    }

    /// Restarts an online listener's attempts to open more tunnels, without waiting for their
    /// backoff, because another node may have become available.
    fn restart_waiting_attempts(&mut self, io: &mut Io, listener: ListenerKey) {
        if !self.groups.at(listener).is_online() {
            return;
        }
        // Also retry a registration that a node rejected while another was still connecting.
        let restarts =
            |one: &Registration| matches!(one.stage, Stage::Ended | Stage::BackingOff(_));
        for at in self.groups.at(listener).matching_ids(restarts) {
            self.set_stage(io, at, Stage::Inactive);
        }
        for at in self.groups.at(listener).registrations_to_connect() {
            let registration = self.registration_mut(at);
            registration.consecutive_failures = 0;
            registration.quick_retries = 0;
            registration.is_extra_tunnel = false;
            let wait = jitter(&mut io.rng, JITTER_WINDOW);
            self.schedule_retry(io, at, wait);
        }
    }

    /// Schedules a registration's replaced tunnels to drain after `leave_delay`, now that the
    /// listener is online again.
    fn schedule_drain(&mut self, io: &mut Io, at: RegistrationId) {
        for conn in self.registration(at).draining_tunnels.clone() {
            self.uplinks.set_deadline(conn, Some(io.now() + io.limits.leave_delay));
            io.mark_dirty(conn);
        }
    }

    /// Handles the close of an established connection to the server.
    fn on_closed(&mut self, io: &mut Io, at: RegistrationId, conn: ConnId, why: DisconnectReason) {
        self.dial_queue.reconfirm_proxy_auth();
        self.group_mut(at).access.remove_tunnel(conn);
        let registration = self.registration_mut(at);
        let was_draining = registration.draining_tunnels.contains(&conn);
        registration.draining_tunnels.retain(|old| *old != conn);
        if registration.conn() == Some(conn) {
            let retry_after = registration.retry_after();
            self.choose_next_address(io, at);
            self.on_failure(io, at, Failure { retry_after, ..why.into() });
        } else if was_draining && let Some(retry) = self.group(at).reconnect_delay(io.now()) {
            // The agent has dialed other addresses since the closed tunnel was opened, so the last
            // dialed address would be misleading. Report the server's name instead.
            self.registration_mut(at).last_dialed_address = None;
            self.report_offline(io, at, why, retry);
        }
    }

    fn group(&self, at: RegistrationId) -> &RegistrationGroup {
        self.groups.at(at.listener)
    }

    fn group_mut(&mut self, at: RegistrationId) -> &mut RegistrationGroup {
        self.groups.at_mut(at.listener)
    }

    fn registration(&self, at: RegistrationId) -> &Registration {
        self.group(at).get(at)
    }

    fn registration_mut(&mut self, at: RegistrationId) -> &mut Registration {
        self.group_mut(at).get_mut(at)
    }
}
