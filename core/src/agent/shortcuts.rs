//! Shortcuts: direct tunnels from the agent to an entry node that would otherwise forward many
//! calls through the owning node (`spec/shortcuts.md`).
//!
//! Shortcuts are tracked separately from registrations, so their state never affects whether a
//! listener is online.

use super::conn::Conn;
use super::failure::Failure;
use super::names::{Lookup, Waiter};
use super::{Agent, Alarm};
use crate::id::{Boot, ConnId};
use crate::note::Why;
use crate::rpc;
use crate::time::Instant;
use crate::tunnel::shortcut::ShortcutField;
use alloc::vec::Vec;
use core::time::Duration;

/// The state of a shortcut (a direct tunnel to an entry node) that the owning node has offered.
#[derive(Debug)]
pub(super) struct Shortcut {
    /// The regular tunnel on which the shortcut was offered. The shortcut carries calls that would
    /// otherwise use this tunnel.
    tunnel: ConnId,
    registration: usize,
    field: ShortcutField,
    /// The number of connection attempts made for this shortcut to an entry node.
    dials: usize,
    stage: Stage,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// Waiting for a DNS lookup of the server, because the cached addresses may be days old.
    Resolving,
    /// Waiting to dial, because only one shortcut connects at a time.
    Queued,
    /// Connecting, from the dial to the handshake response.
    Trying(ConnId),
    /// The shortcut is open. At the time `until`, it is closed if it is idle and has carried fewer
    /// than `CALLS_MIN` calls in the current period. `calls` is its total call count at the start
    /// of that period.
    Open { conn: ConnId, until: Instant, calls: u64 },
    /// Draining: calls in flight can still finish.
    Leaving(ConnId),
    /// The shortcut failed, and is not retried before this time.
    Failed(Instant),
}

impl Shortcut {
    /// Returns the shortcut's connection, if it has one.
    const fn conn(&self) -> Option<ConnId> {
        match self.stage {
            Stage::Trying(conn) | Stage::Open { conn, .. } | Stage::Leaving(conn) => Some(conn),
            Stage::Resolving | Stage::Queued | Stage::Failed(_) => None,
        }
    }
}

impl Agent {
    /// Handles a node's request to open or close a shortcut (a direct tunnel) to the entry node
    /// `first`. If `wanted` is set, opens the shortcut. Otherwise drains the existing one, but only
    /// if the owning node relays its bytes (a splice).
    pub(super) fn shortcut_offered(&mut self, tunnel: ConnId, first: Boot, wanted: bool) {
        let Some(uplink) = self.uplink_mut(tunnel) else { return };
        let (registration, Some(holder)) = (uplink.registration, uplink.boot) else { return };
        let known = self.shortcuts.iter_mut().find(|one| {
            (one.tunnel, one.field.first) == (tunnel, first)
                && !matches!(one.stage, Stage::Leaving(_))
        });
        let may_have_more = self.registrations.len() > self.listeners.len();
        if let Some(Shortcut { stage: Stage::Open { conn, until, .. }, .. }) = known {
            // Extend the shortcut's lifetime even if it is idle. It may start receiving calls once
            // the owning node's other tunnels have shortcuts too.
            *until = self.clock.now() + MIN_LIFETIME;
            let conn = *conn;
            if !wanted && self.uplink_mut(conn).is_some_and(|its| its.boot == Some(holder)) {
                self.leave_shortcut(conn);
            }
        } else if wanted && known.is_none() && may_have_more && self.shortcuts.len() < SHORTCUTS_MAX
        {
            let (field, stage) = (ShortcutField { first, holder, splice: false }, Stage::Resolving);
            self.shortcuts.push(Shortcut { tunnel, registration, field, dials: 0, stage });
            self.names.leave(self.server, Waiter::Shortcuts);
            if self.lookup(self.server, Waiter::Shortcuts) == Lookup::Known {
                self.shortcuts_resolved();
            }
        }
    }

    /// Queues the shortcuts that were waiting for the server's DNS lookup, whether or not it
    /// succeeded.
    pub(super) fn shortcuts_resolved(&mut self) {
        for one in self.shortcuts.iter_mut().filter(|one| one.stage == Stage::Resolving) {
            one.stage = Stage::Queued;
        }
        self.shortcuts_changed = true;
    }

    /// Returns the `x-pico-shortcut` handshake header to send on `conn`, or `None` if `conn` is a
    /// regular tunnel.
    pub(super) fn shortcut_field(&self, conn: ConnId) -> Option<ShortcutField> {
        self.shortcuts.iter().find(|one| one.conn() == Some(conn)).map(|one| one.field)
    }

    /// Marks a shortcut as open after a node granted it.
    pub(super) fn shortcut_opened(&mut self, conn: ConnId) {
        let until = self.clock.now() + MIN_LIFETIME;
        self.move_shortcut(conn, |_| Stage::Open { conn, until, calls: 0 });
    }

    /// Updates the shortcut whose connection `conn` has closed. Returns `false` if `conn` was not a
    /// shortcut.
    pub(super) fn shortcut_ended(&mut self, conn: ConnId, failure: Failure) -> bool {
        let now = self.clock.now();
        // Retry if the attempt reached a node that did not grant the shortcut, or could not
        // connect. The next attempt may reach another address or node.
        let unreached = matches!(failure.why, Why::Fault(_)) && self.proxy.is_none();
        let known = self.move_shortcut(conn, |stage| match stage {
            Stage::Trying(_) if failure.wrong_node || unreached => Stage::Queued,
            Stage::Leaving(_) => Stage::Failed(now),
            Stage::Resolving
            | Stage::Queued
            | Stage::Trying(_)
            | Stage::Open { .. }
            | Stage::Failed(_) => Stage::Failed(now + MIN_LIFETIME.max(failure.retry_after)),
        });
        if known && failure.is_auth_failure() {
            self.back_off_from_proxy();
        }
        known
    }

    /// Drains `conn` if it is an open shortcut, or closes it if it is a shortcut that is still
    /// connecting.
    pub(super) fn leave_shortcut(&mut self, conn: ConnId) {
        let now = self.clock.now();
        if self.uplink_mut(conn).is_some_and(|uplink| uplink.stage.is_open()) {
            if self.move_shortcut(conn, |_| Stage::Leaving(conn)) {
                self.feed_rpc(conn, rpc::Input::Drain);
            }
        } else if self.move_shortcut(conn, |_| Stage::Failed(now)) {
            self.remove(conn);
        }
    }

    /// Closes shortcuts that are no longer useful, and dials the next queued shortcut.
    pub(super) fn review_shortcuts(&mut self) {
        let now = self.clock.now();
        let (mut all, mut useless) = (core::mem::take(&mut self.shortcuts), Vec::new());
        let mut dialing = all.iter().any(|one| matches!(one.stage, Stage::Trying(_)));
        all.retain_mut(|one| {
            let registration = self.registrations.get(one.registration);
            let needed = registration.is_some_and(|its| its.conn() == Some(one.tunnel));
            match one.stage {
                Stage::Queued | Stage::Failed(_) if !needed => return false,
                Stage::Failed(until) if until <= now => return false,
                Stage::Trying(conn) | Stage::Open { conn, .. } if !needed => useless.push(conn),
                Stage::Queued if !dialing => {
                    let conn = self.dial_shortcut(one);
                    dialing = conn.is_some();
                    one.stage = conn.map_or(Stage::Failed(now + MIN_LIFETIME), Stage::Trying);
                }
                Stage::Open { conn, until, calls: before } if until <= now => {
                    let calls = self.uplink_mut(conn).map_or(0, |one| one.stage.calls_accepted());
                    one.stage = Stage::Open { conn, until: now + MIN_LIFETIME, calls };
                    let tunnel = self.conns.get_mut(conn).and_then(Conn::tunnel_mut);
                    let idle = tunnel.is_none_or(|tunnel| tunnel.calls() == 0);
                    useless.extend((idle && calls < before + CALLS_MIN).then_some(conn));
                }
                Stage::Resolving
                | Stage::Queued
                | Stage::Trying(_)
                | Stage::Open { .. }
                | Stage::Leaving(_)
                | Stage::Failed(_) => {}
            }
            if let Stage::Open { until, .. } | Stage::Failed(until) = one.stage {
                self.agenda.want(Alarm::Shortcuts, Some(until));
            }
            true
        });
        self.shortcuts = all;
        for conn in useless {
            self.leave_shortcut(conn);
        }
    }

    /// Dials the server's next address for a shortcut (a direct tunnel to an entry node). The agent
    /// cannot choose which node it reaches, so it makes several attempts. After that, it also lets
    /// the owning node relay the connection to the entry node (a splice).
    fn dial_shortcut(&mut self, shortcut: &mut Shortcut) -> Option<ConnId> {
        let nodes = self.registrations.get(shortcut.registration)?.nodes;
        let direct = 2 * nodes.clamp(2, super::TUNNELS_MAX);
        if shortcut.dials >= 2 * direct || !self.dials.refused_for(self.clock.now()).is_zero() {
            return None;
        }
        let to = self.names.address(self.server, shortcut.dials, 0)?;
        shortcut.field.splice = shortcut.dials >= direct;
        shortcut.dials += 1;
        Some(self.dial_uplink(shortcut.registration, to))
    }

    /// Changes the stage of the shortcut that uses `conn` to the one that `next` returns. Returns
    /// `false` if `conn` is not a shortcut.
    fn move_shortcut(&mut self, conn: ConnId, next: impl FnOnce(Stage) -> Stage) -> bool {
        let found = self.shortcuts.iter_mut().find(|one| one.conn() == Some(conn));
        self.shortcuts_changed |= found.is_some();
        found.map(|one| one.stage = next(one.stage)).is_some()
    }
}

/// How long a shortcut (a direct tunnel to an entry node) stays open at least. This is also the
/// delay before a failed shortcut can be tried again.
const MIN_LIFETIME: Duration = Duration::from_mins(1);
/// The number of calls that a shortcut (a direct tunnel to an entry node) must carry per
/// `MIN_LIFETIME` period to stay open.
const CALLS_MIN: u64 = 100;
/// The maximum number of shortcuts (direct tunnels to entry nodes) that an agent tracks, including
/// connecting and failed ones.
const SHORTCUTS_MAX: usize = 32;
