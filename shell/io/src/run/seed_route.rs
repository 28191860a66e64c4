//! Detects a node that reaches its seeds from another address than it advertises.
//!
//! The seeds answer to the advertised address. If that is on another network, as on a machine with a
//! public and a private interface, the join fails although the seeds are reachable.

use crate::driver::mail::Mailboxes;
use crate::log;
use crate::sys::listen::source_ip;
use crate::sys::thread::spawn;
use pico_core::internal::server::ToControlPlane;
use pico_core::node::Message;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs as _};

/// Looks up the routes to the seeds, and tells the node about a mismatch. A DNS lookup can block, so
/// that happens on a thread.
pub(super) fn check(
    advertised: IpAddr,
    seeds: Vec<(String, u16)>,
    mailboxes: Mailboxes<Message>,
) -> io::Result<()> {
    let check = move || {
        let addresses = seeds.iter().flat_map(|seed| seed.to_socket_addrs().into_iter().flatten());
        let sources = addresses.filter_map(source_for);
        if let Some(source) = other_source(advertised, sources) {
            log::seeds_on_other_network(advertised, source);
            mailboxes.send_to_control_plane(ToControlPlane::SeedRoute { advertised, source });
        }
    };
    spawn("pico-seeds", check).map(drop)
}

fn source_for(seed: SocketAddr) -> Option<IpAddr> {
    let any =
        if seed.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    source_ip(any, seed.ip()).ok()
}

/// Returns one of the `sources` of the routes, unless a route starts at the advertised address.
fn other_source(advertised: IpAddr, sources: impl Iterator<Item = IpAddr>) -> Option<IpAddr> {
    let sources: Vec<_> = sources.filter(|source| !source.is_loopback()).collect();
    sources.first().copied().filter(|_| !sources.contains(&advertised))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_routes_from_other_addresses_are_a_mismatch() {
        let [public, private, local] =
            [[192, 0, 2, 1], [10, 0, 0, 1], [127, 0, 0, 1]].map(IpAddr::from);
        assert_eq!(other_source(public, [local, private].into_iter()), Some(private));
        assert_eq!(other_source(public, [private, public].into_iter()), None);
        assert_eq!(other_source(public, [local].into_iter()), None);
    }
}
