//! Tells the inspectors of other processes which local ports an agent exposes as TCP endpoints.
//!
//! A TCP endpoint forwards raw bytes, so an inspector cannot distinguish its clients from local
//! ones. On Linux, an agent therefore marks each such port with an abstract Unix socket, which has
//! the same scope as loopback and disappears with its process. The socket is never read.

use crate::config::Agent;
use crate::sys::clock::Clock;
use crate::sys::thread::lock;
use pico_core::Instant;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Range;
use std::sync::Mutex;
use std::time::Duration;

/// The marks of one agent.
pub(super) struct ExposedPorts {
    clock: Clock,
    /// The port of the agent's own inspector, which needs no mark because the agent never dials it.
    inspector_port: Option<u16>,
    /// How long a removed listener can still have connections.
    linger: Duration,
    marks: Mutex<BTreeMap<u16, Mark>>,
}

struct Mark {
    _socket: Option<system::Mark>,
    /// When the mark is removed, if its port no longer has a listener.
    expires: Option<Instant>,
}

impl ExposedPorts {
    pub(super) fn new(agent: &Agent, clock: Clock) -> Self {
        let inspector_port = agent.inspector.bound_port;
        let linger = agent.options.grace_period + HANDOVER_MARGIN;
        let exposed = Self { clock, inspector_port, linger, marks: Mutex::default() };
        exposed.update(agent);
        exposed
    }

    /// Marks the ports of the TCP listeners of `agent`. Other marks remain until their listeners
    /// have drained.
    pub(super) fn update(&self, agent: &Agent) {
        let sockets = agent.options.listeners.iter().filter(|listener| {
            listener.tcp.is_some_and(|tcp| !tcp.udp) && listener.in_process.is_none()
        });
        let services = sockets
            .map(|listener| &listener.service)
            .filter(|service| needs_mark(&service.host, service.port));
        self.mark(services.map(|service| service.port), self.clock.now());
    }

    /// Removes the marks of listeners that have drained.
    pub(super) fn remove_expired(&self) {
        self.remove_expired_at(self.clock.now());
    }

    fn mark(&self, ports: impl Iterator<Item = u16>, now: Instant) {
        let ports = ports.filter(|port| Some(*port) != self.inspector_port);
        let ports: BTreeSet<_> =
            ports.map(|port| (!DEFAULT_INSPECTOR_PORTS.contains(&port), port)).collect();
        let mut marks = lock(&self.marks);
        for mark in marks.values_mut() {
            mark.expires.get_or_insert(now + self.linger);
        }
        for (_, port) in ports.into_iter().take(MARKS_MAX) {
            let bind = || mark_socket_names(port).find_map(|name| system::mark(&name));
            let mark = marks.entry(port).or_insert_with(|| Mark { _socket: bind(), expires: None });
            mark.expires = None;
        }
    }

    fn remove_expired_at(&self, now: Instant) {
        lock(&self.marks).retain(|_, mark| mark.expires.is_none_or(|at| at > now));
    }
}

/// Returns `true` if an agent on this machine is known to expose `port` as a TCP endpoint.
pub fn is_exposed(port: u16) -> bool {
    mark_socket_names(port).any(|name| system::is_marked(&name))
}

/// Returns the socket names for a port. There are several, because several agents can expose it.
fn mark_socket_names(port: u16) -> impl Iterator<Item = String> {
    (0..4).map(move |slot| format!("pico/tcp/{port}/{slot}"))
}

/// Returns whether a service may be an inspector. Any host name can resolve to loopback.
fn needs_mark(host: &str, port: u16) -> bool {
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    match host.parse::<IpAddr>().map(|ip| ip.to_canonical()) {
        Ok(ip) => ip.is_loopback() || ip.is_unspecified(),
        Err(_) => {
            DEFAULT_INSPECTOR_PORTS.contains(&port)
                || host == "localhost"
                || host.ends_with(".localhost")
        }
    }
}

/// The ports that an inspector tries before it lets the system choose one.
pub const DEFAULT_INSPECTOR_PORTS: Range<u16> = 4040..4140;
/// Exceeds the 10 seconds for which a replaced listener can serve before its grace period starts.
const HANDOVER_MARGIN: Duration = Duration::from_secs(15);
/// The maximum number of marks, each of which needs a file descriptor. The usual ports of an
/// inspector come first.
const MARKS_MAX: usize = 128;

#[cfg(target_os = "linux")]
mod system {
    use std::os::linux::net::SocketAddrExt as _;
    use std::os::unix::net::{SocketAddr, UnixDatagram};

    pub(super) type Mark = UnixDatagram;

    pub(super) fn mark(name: &str) -> Option<Mark> {
        UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(name).ok()?).ok()
    }

    pub(super) fn is_marked(name: &str) -> bool {
        let connect = |address| UnixDatagram::unbound()?.connect_addr(&address);
        SocketAddr::from_abstract_name(name).and_then(connect).is_ok()
    }
}

#[cfg(not(target_os = "linux"))]
mod system {
    pub(super) type Mark = std::convert::Infallible;

    pub(super) const fn mark(_name: &str) -> Option<Mark> {
        None
    }

    pub(super) const fn is_marked(_name: &str) -> bool {
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_host_name_on_a_default_inspector_port_is_marked_as_exposed() {
        assert!(needs_mark("localhost.localdomain", 4040) && needs_mark("localhost", 5432));
        assert!(!needs_mark("db.example", 5432) && !needs_mark("192.0.2.1", 4040));
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn port_stays_marked_as_exposed_while_its_removed_listener_drains() {
        let service = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = service.local_addr().unwrap().port();
        let clock = Clock::start();
        let linger = Duration::from_secs(10);
        let exposed = ExposedPorts { clock, inspector_port: None, linger, marks: Mutex::default() };
        // The listener is removed, added again, and removed for good after 21 seconds.
        for (seconds, has_listener, is_marked) in [
            (0, true, true),
            (1, false, true),
            (2, true, true),
            (21, false, true),
            (30, false, true),
            (31, false, false),
        ] {
            let now = Instant::ZERO + Duration::from_secs(seconds);
            exposed.remove_expired_at(now);
            exposed.mark(has_listener.then_some(port).into_iter(), now);
            assert_eq!(is_exposed(port), is_marked, "after {seconds} s");
        }
    }
}
