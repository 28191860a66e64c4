//! The IP addresses of this machine. No function here sends a packet.

use super::listen::source_ip;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Returns the addresses of all interfaces, except link-local addresses.
pub fn addresses() -> io::Result<Vec<IpAddr>> {
    let all = if_addrs::get_if_addrs()?;
    Ok(all
        .iter()
        .filter(|interface| !interface.is_link_local())
        .map(if_addrs::Interface::ip)
        .collect())
}

/// Returns the source addresses of the default routes for IPv4 and IPv6, as far as they exist.
pub fn default_source_addresses() -> impl Iterator<Item = IpAddr> {
    // Addresses that are reserved for documentation have no route of their own.
    let v4 = source_ip(Ipv4Addr::UNSPECIFIED.into(), Ipv4Addr::new(192, 0, 2, 1).into());
    let v6 = source_ip(Ipv6Addr::UNSPECIFIED.into(), [0x2001, 0xdb8, 0, 0, 0, 0, 0, 1].into());
    v4.into_iter().chain(v6)
}
