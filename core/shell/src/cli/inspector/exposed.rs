//! Tells the inspectors of other processes which local ports an agent exposes as TCP endpoints.
//!
//! A TCP endpoint forwards raw bytes, so an inspector cannot distinguish its clients from local
//! ones. On Linux, an agent therefore marks each such port with an abstract Unix socket, which has
//! the same scope as loopback and disappears with its process. The socket is never read.

use super::USUAL_PORTS;
use crate::config::Agent;
use pico_core::internal::agent::ListenerOptions;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};

/// The marks of one agent.
pub(in crate::cli) struct Exposed {
    /// The port of the agent's own inspector, which needs no mark because the agent never dials it.
    own: Option<u16>,
    marks: Mutex<BTreeMap<u16, Option<system::Mark>>>,
}

impl Exposed {
    pub(in crate::cli) fn new(agent: &Agent, listeners: &[ListenerOptions]) -> Self {
        let exposed = Self { own: agent.inspector.bound, marks: Mutex::default() };
        exposed.update(listeners);
        exposed
    }

    /// Marks the local ports of the TCP listeners among `listeners`, and no others.
    pub(in crate::cli) fn update(&self, listeners: &[ListenerOptions]) {
        let local = listeners.iter().filter(|it| it.tcp.is_some() && is_local(&it.service.host));
        let ports = local.map(|it| it.service.port).filter(|port| Some(*port) != self.own);
        let ports: BTreeSet<_> = ports.map(|port| (!USUAL_PORTS.contains(&port), port)).collect();
        let ports: BTreeSet<_> = ports.into_iter().take(MARKS_MAX).map(|(_, port)| port).collect();
        let mut marks = self.marks.lock().unwrap_or_else(PoisonError::into_inner);
        marks.retain(|port, _| ports.contains(port));
        for port in ports {
            marks.entry(port).or_insert_with(|| names(port).find_map(|name| system::mark(&name)));
        }
    }
}

/// Returns `true` if an agent on this machine is known to expose `port` as a TCP endpoint.
pub(super) fn is_exposed(port: u16) -> bool {
    names(port).any(|name| system::is_marked(&name))
}

/// Returns the socket names for a port. There are several, because several agents can expose it.
fn names(port: u16) -> impl Iterator<Item = String> {
    (0..4).map(move |slot| format!("pico/tcp/{port}/{slot}"))
}

fn is_local(host: &str) -> bool {
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    match host.parse::<IpAddr>().map(|ip| ip.to_canonical()) {
        Ok(ip) => ip.is_loopback() || ip.is_unspecified(),
        Err(_) => host == "localhost" || host.ends_with(".localhost"),
    }
}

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
