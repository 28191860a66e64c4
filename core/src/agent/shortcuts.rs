//! Shortcuts: direct tunnels from the agent to an entry node that would otherwise forward many
//! calls through the owning node (`spec/shortcuts.md`).
//!
//! Shortcuts are tracked separately from registrations, so their state never affects whether a
//! listener is online.

use super::dns_cache::Waiter;
use super::io::{Io, Timer};
use super::settings::TUNNELS_MAX;
use super::tunnels::Tunnels;
use super::uplinks::UplinkEvent;
use crate::basics::id::{ConnId, InstanceId};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::interface::log_event::{self, DisconnectReason, LogEvent};
use crate::protocols::head::Fields;
use crate::protocols::rpc;
use crate::protocols::tunnel::shortcut::ShortcutHeader;

/// The shortcuts of an agent.
#[derive(Default, Debug)]
pub(super) struct Shortcuts {
    all: Vec<Shortcut>,
    /// Whether a state change may require opening or closing a shortcut.
    needs_reconcile: bool,
}

/// The state of a shortcut that the owning node has offered.
#[derive(Debug)]
struct Shortcut {
    /// The regular tunnel on which the shortcut was offered. The shortcut carries calls that would
    /// otherwise use this tunnel.
    offering_tunnel: ConnId,
    header: ShortcutHeader,
    /// The number of connection attempts made for this shortcut to an entry node.
    dial_attempts: usize,
    stage: Stage,
    /// How the shortcut was reported as open, until it is reported as closed.
    reported_open: Option<log_event::Shortcut>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// Waiting for a DNS lookup of the server, because the cached addresses may be days old.
    Resolving,
    /// Waiting to dial, because only one shortcut connects at a time.
    Queued,
    /// Connecting, from the dial to the handshake response.
    Connecting(ConnId),
    /// The shortcut is open. At the time `until`, it is closed if it is idle and has carried fewer
    /// than `KEEP_OPEN_CALLS_MIN` calls in the current period. `calls` is its total call count at
    /// the start of that period.
    Open { conn: ConnId, until: Instant, calls: u64 },
    /// Draining: calls in flight can still finish.
    Draining(ConnId),
    /// The shortcut failed, and is not retried before this time.
    Failed(Instant),
}

impl Shortcuts {
    /// Returns the additional handshake headers for `conn`, which are empty for a regular tunnel.
    pub(super) fn handshake_headers(&self, conn: ConnId) -> Fields {
        let mut fields = Fields::new();
        if let Some(one) = self.all.iter().find(|one| one.conn() == Some(conn)) {
            one.header.write_header(&mut fields);
        }
        fields
    }

    /// Handles an event of a connection to the server if it concerns a shortcut. Returns `false` if
    /// `tunnels` must handle the event instead.
    pub(super) fn handle_uplink_event(
        &mut self,
        io: &mut Io,
        tunnels: &mut Tunnels,
        conn: ConnId,
        event: &UplinkEvent,
    ) -> bool {
        if let UplinkEvent::Rpc(rpc::Action::Shortcut(entry_node)) = event {
            self.on_offer(io, tunnels, conn, *entry_node);
            return true;
        }
        let Some(one) = self.find(conn) else { return false };
        let now = io.now();
        let failed = |retry_after| Stage::Failed(now + MIN_LIFETIME.max(retry_after));
        one.stage = match event {
            UplinkEvent::Accepted(answer)
                if ShortcutHeader::from_headers(answer) == Some(one.header) =>
            {
                tunnels.uplinks.open_tunnel(io, conn);
                Stage::Open { conn, until: now + MIN_LIFETIME, calls: 0 }
            }
            // The node did not grant the shortcut. The next attempt may reach another node.
            UplinkEvent::Accepted(_) => {
                tunnels.uplinks.remove(io, conn);
                Stage::Queued
            }
            UplinkEvent::Refused(refusal, _) => failed(refusal.retry_after),
            UplinkEvent::Unreachable(fault) => {
                one.stage_after_close(io, tunnels, DisconnectReason::Fault(*fault))
            }
            UplinkEvent::Closed(why) => one.stage_after_close(io, tunnels, *why),
            // A pong, cluster size or URL list only confirms that the connection works. The agent
            // takes those values from its regular tunnel.
            UplinkEvent::Rpc(
                rpc::Action::RoundTrip(_) | rpc::Action::Nodes(_) | rpc::Action::Urls(_),
            ) => {
                tunnels.uplinks.set_deadline(conn, None);
                one.report_open(io, tunnels, conn);
                return true;
            }
            UplinkEvent::AccessReported(_) | UplinkEvent::Liveness(_) => return true,
            UplinkEvent::ReplacementNeeded => {
                self.drain(io, tunnels, conn, Reason::Draining);
                return true;
            }
            UplinkEvent::Rpc(_) | UplinkEvent::Timeout => return false,
        };
        self.needs_reconcile = true;
        true
    }

    /// Queues the shortcuts that were waiting for the server's DNS lookup, whether or not it
    /// succeeded.
    pub(super) fn on_resolved(&mut self) {
        for one in self.all.iter_mut().filter(|one| one.stage == Stage::Resolving) {
            one.stage = Stage::Queued;
        }
        self.needs_reconcile = true;
    }

    pub(super) fn on_timer(&mut self) {
        self.needs_reconcile = true;
    }

    /// Opens and closes shortcuts as needed, if they or the regular tunnels have changed.
    #[inline]
    pub(super) fn update(&mut self, io: &mut Io, tunnels: &mut Tunnels) {
        while core::mem::take(&mut self.needs_reconcile) | tunnels.take_stage_changed() {
            self.reconcile(io, tunnels);
        }
    }

    /// Handles the offer of a shortcut to `entry_node`, which has arrived on `tunnel`.
    fn on_offer(
        &mut self,
        io: &mut Io,
        tunnels: &mut Tunnels,
        tunnel: ConnId,
        entry_node: InstanceId,
    ) {
        let owning_node = tunnels.uplinks.get(tunnel).and_then(|uplink| uplink.node_instance);
        let Some(owning_node) = owning_node else { return };
        let may_add = tunnels.allows_multiple_tunnels() && self.all.len() < SHORTCUTS_MAX;
        let known = self.all.iter_mut().find(|one| {
            (one.offering_tunnel, one.header.entry_node) == (tunnel, entry_node)
                && !matches!(one.stage, Stage::Draining(_))
        });
        if let Some(Shortcut { stage: Stage::Open { until, .. }, .. }) = known {
            // Extend the shortcut's lifetime even if it is idle. It may start receiving calls once
            // the owning node's other tunnels have shortcuts too.
            *until = io.now() + MIN_LIFETIME;
        } else if may_add && known.is_none() {
            self.all.push(Shortcut {
                offering_tunnel: tunnel,
                header: ShortcutHeader { entry_node, owning_node },
                dial_attempts: 0,
                stage: Stage::Resolving,
                reported_open: None,
            });
            io.dns_cache.remove_waiter(tunnels.server_name_id(), Waiter::Shortcuts);
            if io.resolve(tunnels.server_name_id(), Waiter::Shortcuts) {
                self.on_resolved();
            }
        }
    }

    /// Drains an open shortcut, or closes one that is still connecting.
    fn drain(&mut self, io: &mut Io, tunnels: &mut Tunnels, conn: ConnId, reason: Reason) {
        self.needs_reconcile = true;
        let Some(one) = self.find(conn) else { return debug_assert!(false, "not a shortcut") };
        one.report_closed(io, reason);
        if tunnels.uplinks.tunnel(conn).is_some() {
            one.stage = Stage::Draining(conn);
            tunnels.uplinks.handle_rpc_input(io, conn, rpc::Input::Drain);
        } else {
            one.stage = Stage::Failed(io.now());
            tunnels.uplinks.remove(io, conn);
        }
    }

    /// Closes shortcuts that are no longer useful, and dials the next queued shortcut.
    fn reconcile(&mut self, io: &mut Io, tunnels: &mut Tunnels) {
        let now = io.now();
        let mut useless = Vec::new();
        let mut dialing = self.all.iter().any(|one| matches!(one.stage, Stage::Connecting(_)));
        self.all.retain_mut(|one| {
            let needed = tunnels.current_registration(one.offering_tunnel).is_some();
            match one.stage {
                Stage::Queued | Stage::Failed(_) if !needed => return false,
                Stage::Failed(until) if until <= now => return false,
                Stage::Connecting(conn) | Stage::Open { conn, .. } if !needed => {
                    useless.push((conn, Reason::Closed));
                }
                Stage::Queued if !dialing => {
                    let conn = one.dial(io, tunnels);
                    dialing = conn.is_some();
                    one.stage = conn.map_or(Stage::Failed(now + MIN_LIFETIME), Stage::Connecting);
                }
                Stage::Open { conn, until, calls: before } if until <= now => {
                    let tunnel = tunnels.uplinks.tunnel(conn);
                    let calls = tunnel.map_or(0, |one| one.rpc().calls_accepted());
                    one.stage = Stage::Open { conn, until: now + MIN_LIFETIME, calls };
                    let idle = tunnel.is_none_or(|one| one.calls() == 0);
                    let unused = idle && calls < before + KEEP_OPEN_CALLS_MIN;
                    useless.extend(unused.then_some((conn, Reason::IdleTimeout)));
                }
                Stage::Resolving
                | Stage::Queued
                | Stage::Connecting(_)
                | Stage::Open { .. }
                | Stage::Draining(_)
                | Stage::Failed(_) => {}
            }
            if let Stage::Open { until, .. } | Stage::Failed(until) = one.stage {
                io.timers.schedule(Timer::Shortcuts, Some(until));
            }
            true
        });
        for (conn, reason) in useless {
            self.drain(io, tunnels, conn, reason);
        }
    }

    fn find(&mut self, conn: ConnId) -> Option<&mut Shortcut> {
        self.all.iter_mut().find(|one| one.conn() == Some(conn))
    }
}

impl Shortcut {
    /// Returns the shortcut's connection, if it has one.
    const fn conn(&self) -> Option<ConnId> {
        match self.stage {
            Stage::Connecting(conn) | Stage::Open { conn, .. } | Stage::Draining(conn) => {
                Some(conn)
            }
            Stage::Resolving | Stage::Queued | Stage::Failed(_) => None,
        }
    }

    /// Dials the server's next address. The agent cannot choose which node it reaches, so it makes
    /// up to two attempts for each node.
    fn dial(&mut self, io: &mut Io, tunnels: &mut Tunnels) -> Option<ConnId> {
        let (registration, nodes) = tunnels.current_registration(self.offering_tunnel)?;
        let attempts_max = 2 * nodes.clamp(2, TUNNELS_MAX);
        if self.dial_attempts >= attempts_max || tunnels.is_dialing_suspended(io) {
            return None;
        }
        let to = io.dns_cache.nth_address(tunnels.server_name_id(), self.dial_attempts, 0)?;
        self.dial_attempts += 1;
        Some(tunnels.uplinks.dial(io, registration, to))
    }

    /// Reports that the shortcut is open, once its node has identified itself.
    fn report_open(&mut self, io: &mut Io, tunnels: &Tunnels, conn: ConnId) {
        if let (Stage::Open { .. }, None) = (self.stage, &self.reported_open)
            && let Some(at) = tunnels.uplinks.registration(conn)
        {
            let endpoint = tunnels.endpoint(at);
            let node = tunnels.uplinks.node_name(conn);
            let shortcut =
                self.reported_open.insert(log_event::Shortcut { endpoint, node }).clone();
            io.log(LogEvent::ShortcutOpened { shortcut, is_agent: true });
        }
    }

    fn report_closed(&mut self, io: &mut Io, reason: Reason) {
        if let Some(shortcut) = self.reported_open.take() {
            io.log(LogEvent::ShortcutClosed { shortcut, reason, is_agent: true });
        }
    }

    /// Returns the next stage after the shortcut's connection has failed or closed.
    fn stage_after_close(
        &mut self,
        io: &mut Io,
        tunnels: &mut Tunnels,
        why: DisconnectReason,
    ) -> Stage {
        self.report_closed(
            io,
            if let DisconnectReason::Reason(reason) = why {
                reason
            } else {
                Reason::ConnectionLost
            },
        );
        tunnels.suspend_if_proxy_auth_failed(io, why);
        // Retry if the attempt could not connect, because the next one uses another address.
        let unreached = matches!(
            why,
            DisconnectReason::Fault(_)
                | DisconnectReason::TlsTimeout
                | DisconnectReason::HandshakeTimeout
        ) && !tunnels.uses_proxy();
        let delay =
            if matches!(self.stage, Stage::Draining(_)) { Duration::ZERO } else { MIN_LIFETIME };
        let retries = unreached && matches!(self.stage, Stage::Connecting(_));
        if retries { Stage::Queued } else { Stage::Failed(io.now() + delay) }
    }
}

/// How long a shortcut stays open at least, and the delay before a failed one can be tried again.
const MIN_LIFETIME: Duration = Duration::from_mins(1);
/// The number of calls that a shortcut must carry per `MIN_LIFETIME` period to stay open.
const KEEP_OPEN_CALLS_MIN: u64 = 100;
/// The maximum number of shortcuts that an agent tracks, including connecting and failed ones.
const SHORTCUTS_MAX: usize = 32;
