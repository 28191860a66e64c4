//! Shortcuts: more tunnels, to the nodes from which many calls of a tunnel come (`spec/shortcuts.md`).
//!
//! No registration knows of one, so whatever becomes of it changes nothing about who is online.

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

/// One that a node has offered.
#[derive(Debug)]
pub(super) struct Shortcut {
    /// The tunnel for which it stands in, and whose that is.
    tunnel: ConnId,
    registration: usize,
    field: ShortcutField,
    /// How often the server was dialled for it.
    dials: usize,
    stage: Stage,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// It waits for the server's addresses: those of its tunnel may be days old.
    Resolving,
    /// It waits for its turn to dial.
    Queued,
    /// From dialling to the answer.
    Trying(ConnId),
    /// It is kept until then, and longer if it has brought many more calls than these by that time.
    Open { conn: ConnId, until: Instant, calls: u64 },
    /// Calls under way end on it.
    Leaving(ConnId),
    /// It is not tried again until then.
    Failed(Instant),
}

impl Shortcut {
    /// Its connection, if it has one.
    const fn conn(&self) -> Option<ConnId> {
        match self.stage {
            Stage::Trying(conn) | Stage::Open { conn, .. } | Stage::Leaving(conn) => Some(conn),
            Stage::Resolving | Stage::Queued | Stage::Failed(_) => None,
        }
    }
}

impl Agent {
    /// The node of a tunnel says whether there should be a shortcut to this other one; if not, only a
    /// spliced one is meant.
    pub(super) fn shortcut_offered(&mut self, tunnel: ConnId, first: Boot, wanted: bool) {
        let Some(uplink) = self.uplink_mut(tunnel) else { return };
        let (registration, Some(holder)) = (uplink.registration, uplink.boot) else { return };
        let known = self.shortcuts.iter_mut().find(|one| {
            (one.tunnel, one.field.first) == (tunnel, first)
                && !matches!(one.stage, Stage::Leaving(_))
        });
        let may_have_more = self.registrations.len() > self.listeners.len();
        if let Some(Shortcut { stage: Stage::Open { conn, until, .. }, .. }) = known {
            // It may get no calls yet, because other tunnels of the holder have none.
            *until = self.clock.now() + KEPT;
            let conn = *conn;
            if !wanted && self.uplink_mut(conn).is_some_and(|its| its.boot == Some(holder)) {
                self.leave_shortcut(conn);
            }
        } else if wanted && known.is_none() && may_have_more && self.shortcuts.len() < SHORTCUTS_MAX
        {
            let (field, stage) = (ShortcutField { first, holder, splice: false }, Stage::Resolving);
            self.shortcuts.push(Shortcut { tunnel, registration, field, dials: 0, stage });
            self.names.leave(self.server, Waiter::Shortcuts);
            if self.look(self.server, Waiter::Shortcuts) == Lookup::Known {
                self.shortcuts_resolved();
            }
        }
    }

    /// The server's addresses are as fresh as they can be had.
    pub(super) fn shortcuts_resolved(&mut self) {
        for one in self.shortcuts.iter_mut().filter(|one| one.stage == Stage::Resolving) {
            one.stage = Stage::Queued;
        }
        self.shortcuts_changed = true;
    }

    /// What is asked for on this connection, if it is dialled for a shortcut.
    pub(super) fn shortcut_field(&self, conn: ConnId) -> Option<ShortcutField> {
        self.shortcuts.iter().find(|one| one.conn() == Some(conn)).map(|one| one.field)
    }

    /// A node has granted it.
    pub(super) fn shortcut_opened(&mut self, conn: ConnId) {
        let until = self.clock.now() + KEPT;
        self.move_shortcut(conn, |_| Stage::Open { conn, until, calls: 0 });
    }

    /// A connection is over. Says whether it was that of a shortcut.
    pub(super) fn shortcut_ended(&mut self, conn: ConnId, failure: Failure) -> bool {
        let now = self.clock.now();
        // Another address, or another node behind it, may do.
        let unreached = matches!(failure.why, Why::Fault(_)) && self.proxy.is_none();
        let known = self.move_shortcut(conn, |stage| match stage {
            Stage::Trying(_) if failure.taken || unreached => Stage::Queued,
            Stage::Leaving(_) => Stage::Failed(now),
            Stage::Resolving
            | Stage::Queued
            | Stage::Trying(_)
            | Stage::Open { .. }
            | Stage::Failed(_) => Stage::Failed(now + KEPT.max(failure.after)),
        });
        if known && failure.is_of_user() {
            self.leave_proxy_alone();
        }
        known
    }

    /// Leaves this connection in good order, if it is that of a shortcut.
    pub(super) fn leave_shortcut(&mut self, conn: ConnId) {
        let now = self.clock.now();
        if self.uplink_mut(conn).is_some_and(|uplink| uplink.stage.is_open()) {
            if self.move_shortcut(conn, |_| Stage::Leaving(conn)) {
                self.tell_rpc(conn, rpc::Input::Drain);
            }
        } else if self.move_shortcut(conn, |_| Stage::Failed(now)) {
            self.remove(conn);
        }
    }

    /// Leaves those that are of no more use, and dials for the next one.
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
                    one.stage = conn.map_or(Stage::Failed(now + KEPT), Stage::Trying);
                }
                Stage::Open { conn, until, calls: before } if until <= now => {
                    let calls = self.uplink_mut(conn).map_or(0, |one| one.stage.calls_accepted());
                    one.stage = Stage::Open { conn, until: now + KEPT, calls };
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

    /// Dials the server's next address. Nobody can say which node is behind it, so it tries for a while
    /// to reach the first node itself, before it is content with a splice.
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

    /// Moves the shortcut of this connection on. Says whether there is one.
    fn move_shortcut(&mut self, conn: ConnId, next: impl FnOnce(Stage) -> Stage) -> bool {
        let found = self.shortcuts.iter_mut().find(|one| one.conn() == Some(conn));
        self.shortcuts_changed |= found.is_some();
        found.map(|one| one.stage = next(one.stage)).is_some()
    }
}

/// How long a shortcut is kept at least, and none is tried in the place of one that failed.
const KEPT: Duration = Duration::from_mins(1);
/// Calls in that time for which it is kept as long again.
const CALLS_MIN: u64 = 100;
/// Shortcuts in any stage.
const SHORTCUTS_MAX: usize = 32;
