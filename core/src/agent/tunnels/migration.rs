//! Moves tunnels away from addresses that the server's name no longer has.

use super::Tunnels;
use crate::agent::io::Io;
use crate::basics::time::Instant;
use core::time::Duration;

/// Limits how often DNS changes move tunnels.
#[derive(Default, Debug)]
pub(super) struct MigrationLimiter {
    /// Whether a tunnel may lead to an address that has been removed.
    is_pending: bool,
    not_before: Instant,
}

impl Tunnels {
    /// Handles the outcome of a lookup of the server's name, which may have `lost_addresses`.
    pub(crate) fn on_server_resolved(&mut self, io: &mut Io, lost_addresses: bool) {
        if self.groups.has_active() {
            io.touch_dns_entry(self.server_name_id);
        }
        // With a proxy, the addresses are the proxy's and do not determine the node.
        self.migration_limiter.is_pending |= lost_addresses && self.proxy.is_none();
        if io.now() < self.migration_limiter.not_before
            || !core::mem::take(&mut self.migration_limiter.is_pending)
        {
            return;
        }
        for listener in self.listeners() {
            for at in self.groups.at(listener).matching_ids(|_| true) {
                let registration = self.registration(at);
                let Some(conn) = registration.conn() else { continue };
                if io
                    .peer(conn)
                    .is_none_or(|peer| io.dns_cache.has_address(self.server_name_id, peer))
                {
                    continue;
                }
                // The number of draining tunnels is limited, so another could abort their calls.
                if registration.is_online() && registration.draining_tunnels.is_empty() {
                    self.migration_limiter.not_before = io.now() + INTERVAL_MIN;
                    self.replace(io, at, conn);
                } else {
                    self.migration_limiter.is_pending = true;
                }
            }
        }
    }
}

/// The minimum time between two moves. Some DNS services answer each lookup with a different subset
/// of their addresses, which would otherwise make the agent reconnect constantly.
const INTERVAL_MIN: Duration = Duration::from_mins(10);
