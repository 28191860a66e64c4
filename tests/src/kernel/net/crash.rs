//! Network effects of process crashes, power loss and power restoration.

use super::{EventQueue, Listener, NEVER, Net, Socket};
use crate::case::Way;
use crate::kernel::ProcessId;
use pico_core::Instant;

impl Net {
    /// Handles a process exit: closes its listeners and resets its connections.
    pub(in crate::kernel) fn crash(
        &mut self,
        now: Instant,
        process: ProcessId,
        events: EventQueue<'_>,
    ) {
        for socket in self.leave(now, process) {
            self.abort(now, socket, 0, events);
            self.release_socket(now, socket);
        }
    }

    /// Handles a power loss: the host's connections disappear without notifying their peers.
    pub(in crate::kernel) fn power_off(&mut self, now: Instant, process: ProcessId) {
        self.hosts[process.0].on = false;
        for socket in self.leave(now, process) {
            if let Some(link) = self.links.get_mut(socket.link) {
                link.flow_mut(socket.way).cancel_unsent(now);
                link.end_mut(socket.way).aborted = true;
            }
            self.release_socket(now, socket);
        }
    }

    /// Restores power to a host.
    pub(in crate::kernel) fn power_on(&mut self, process: ProcessId) {
        self.hosts[process.0].on = true;
    }

    /// Closes a process's listeners and UDP sockets, cancels its connection attempts, and returns
    /// its open TCP sockets, which are now damaged.
    fn leave(&mut self, now: Instant, process: ProcessId) -> Vec<Socket> {
        self.cancel_all(now, process);
        self.unbind(process);
        let is_kept = |listener: &Listener| listener.process == process && listener.is_kept;
        let mut sockets = Vec::new();
        for (key, link) in self.links.iter() {
            if link.queued && self.listeners.get(&link.to).is_some_and(is_kept) {
                continue;
            }
            for way in [Way::Up, Way::Down] {
                if link.end(way).process == process && link.end(way).open {
                    sockets.push(Socket { link: key, way });
                    self.history.damage_by_crash(link.index, now..NEVER);
                }
            }
        }
        for socket in &sockets {
            self.hit(socket.link);
        }
        self.listeners.retain(|_, listener| listener.process != process || listener.is_kept);
        sockets
    }
}
