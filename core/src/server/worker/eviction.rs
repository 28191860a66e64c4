//! Room for one more connection: the client that was idle for longest makes it.

use super::{Entry, Worker};
use crate::host::Action;
use crate::id::ConnId;
use crate::time::Instant;
use alloc::vec::Vec;

impl Worker {
    /// Closes the client's connection that has been idle for longest, if there is one.
    pub(super) fn evict_idle(&mut self) {
        loop {
            while let Some((since, conn)) = self.longest_idle.pop() {
                let idle = self.conns.get(conn).and_then(|entry| entry.connection().idle_since());
                if idle == Some(since) {
                    self.actions.push_back(Action::Finish(conn));
                    return self.remove(conn);
                }
            }
            let idle =
                |(conn, entry): (ConnId, &Entry)| Some((entry.connection().idle_since()?, conn));
            let mut all: Vec<(Instant, ConnId)> = self.conns.iter().filter_map(idle).collect();
            if all.is_empty() {
                return;
            }
            // To look through all of them for each one would take long.
            all.sort_unstable();
            all.truncate(LOOKED_UP);
            all.reverse();
            self.longest_idle = all;
        }
    }
}

/// Idle connections that are found at once.
const LOOKED_UP: usize = 64;
