//! The [shortcuts](crate::node::connections::shortcuts) of one worker.

use super::io::Io;
use crate::basics::id::{ConnId, InstanceId};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::interface::log_event::{LogEvent, Shortcut};
use crate::node::message::ToControlPlane;
use crate::routing::{EXACT_WEIGHT_MAX, RouteKey, Target};

/// A worker's shortcuts: those that end at it, and those that it may offer.
#[derive(Debug, Default)]
pub(super) struct Shortcuts {
    /// The shortcuts that accept calls.
    open: BTreeMap<ConnId, Shortcut>,
    /// How many calls each inbound link has forwarded to each tunnel in the current period. The
    /// Misra-Gries algorithm (1982) finds the frequent pairs in bounded memory.
    relayed_call_counts: BTreeMap<(ConnId, Target), u32>,
    period_end: Option<Instant>,
}

impl Shortcuts {
    /// Makes the tunnel `conn` a substitute for `bypassed_node`, and reports that.
    pub(super) fn add(
        &mut self,
        io: &mut Io,
        conn: ConnId,
        shortcut: Shortcut,
        bypassed_node: InstanceId,
    ) {
        let endpoint = shortcut.endpoint.clone();
        self.open.insert(conn, shortcut.clone());
        io.log(LogEvent::ShortcutOpened { shortcut, is_agent: false });
        let target = io.tunnel(conn);
        let bypassed_node = Some(bypassed_node);
        io.send_to_control_plane(ToControlPlane::Shortcut { endpoint, target, bypassed_node });
    }

    /// Stops using the tunnel `conn` as a substitute. Returns `false` if it is a regular tunnel.
    pub(super) fn remove(&mut self, io: &mut Io, conn: ConnId, reason: Reason) -> bool {
        let Some(shortcut) = self.open.remove(&conn) else { return false };
        let endpoint = shortcut.endpoint.clone();
        io.log(LogEvent::ShortcutClosed { shortcut, reason, is_agent: false });
        let target = io.tunnel(conn);
        io.send_to_control_plane(ToControlPlane::Shortcut {
            endpoint,
            target,
            bypassed_node: None,
        });
        true
    }

    /// Counts a call that `link` has forwarded to `tunnel`, one of the node's `tunnel_count` tunnels
    /// for `endpoint`. Returns whether the tunnel's agent is now due the offer of a shortcut.
    pub(super) fn should_offer(
        &mut self,
        io: &Io,
        link: ConnId,
        tunnel: Target,
        endpoint: &RouteKey,
        tunnel_count: impl FnOnce() -> usize,
    ) -> bool {
        let registry = &io.snapshot.registry;
        self.count_relayed(io.now(), link, tunnel) == io.config.shortcut_requests
            && tunnel_count() <= EXACT_WEIGHT_MAX
            && registry
                .tunnel_limits(registry.charged_tenant(&endpoint.id))
                .is_none_or(|limits| limits.tunnels.is_none())
    }

    pub(super) fn open_count(&self) -> usize {
        self.open.len()
    }

    /// Counts one forwarded call for a (link, tunnel) pair, and returns the pair's count.
    fn count_relayed(&mut self, now: Instant, link: ConnId, tunnel: Target) -> u32 {
        if self.period_end.is_none_or(|end| end <= now) {
            self.relayed_call_counts = BTreeMap::new();
            self.period_end = Some(now + COUNTING_PERIOD);
        }
        let calls = self.relayed_call_counts.entry((link, tunnel)).or_default();
        *calls = calls.saturating_add(1);
        let count = *calls;
        if self.relayed_call_counts.len() > PAIRS_MAX {
            self.relayed_call_counts.retain(|_, calls| {
                *calls -= 1;
                *calls > 0
            });
        }
        count
    }
}

const COUNTING_PERIOD: Duration = Duration::from_secs(10);
const PAIRS_MAX: usize = 1_024;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::worker::test_kit::{at, config, conns, io};

    #[test]
    fn shortcut_is_offered_once_per_period_after_enough_calls() {
        let mut config = config();
        config.shortcut_requests = 3;
        let mut io = io(&config);
        let mut shortcuts = Shortcuts::default();
        let [link, tunnel] = conns();
        let endpoint = RouteKey::http("shop".parse().unwrap());
        for start in [at(0), at(0) + COUNTING_PERIOD] {
            io.clock.advance(start);
            let offers = [(); 4]
                .map(|()| shortcuts.should_offer(&io, link, io.tunnel(tunnel), &endpoint, || 1));
            assert_eq!(offers, [false, false, true, false]);
        }
    }
}
