//! Determines how the internet reaches this machine, without sending a packet.

use pico_io::sys::interfaces::default_source_addresses;
use std::fs;
use std::net::{IpAddr, Ipv6Addr};

/// Returns the public addresses of the default routes, for DNS records.
pub(super) fn detect() -> Vec<IpAddr> {
    let table = fs::read_to_string("/proc/net/if_inet6").unwrap_or_default();
    let stable = |ip| match ip {
        IpAddr::V4(_) => Some(ip),
        IpAddr::V6(ip) => stable_address(ip, &table).map(IpAddr::V6),
    };
    default_source_addresses().filter(|ip| is_public(*ip)).filter_map(stable).collect()
}

/// Returns this machine's private IPv4 address if it reaches the internet through NAT.
pub(super) fn address_behind_nat() -> Option<IpAddr> {
    default_source_addresses().find(|ip| ip.is_ipv4() && !is_public(*ip))
}

/// Returns `false` for private addresses, including the shared range of RFC 6598.
pub(super) fn is_public(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => {
            let is_shared = matches!(ip.octets(), [100, 64..128, ..]);
            !(ip.is_private() || ip.is_loopback() || ip.is_link_local() || is_shared)
        }
        IpAddr::V6(ip) => matches!(ip.segments(), [0x2000..0x4000, ..]),
    }
}

/// Replaces a temporary address (RFC 8981), which changes daily, with a stable address of the same
/// network. `table` is Linux's list of addresses. Without it, no address is known to be stable.
fn stable_address(source: Ipv6Addr, table: &str) -> Option<Ipv6Addr> {
    let parse = |line: &str| {
        let mut fields = line.split_whitespace().map(|hex| u128::from_str_radix(hex, 16).ok());
        let bits = fields.next()??;
        let flags = fields.nth(3)??;
        let is_usable = flags & TEMPORARY_ADDRESS_FLAG == 0 && bits >> 64 == source.to_bits() >> 64;
        is_usable.then_some(Ipv6Addr::from_bits(bits))
    };
    table.lines().filter_map(parse).min_by_key(|ip| *ip != source)
}

/// Linux's `IFA_F_TEMPORARY`.
const TEMPORARY_ADDRESS_FLAG: u128 = 1;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn temporary_ipv6_address_is_replaced_by_a_stable_address_of_its_network() {
        let table = "20010db8000000010000000000000001 03 40 00 80 eth1\n\
            20010db8000000000000000000000009 02 40 00 01 eth0\n\
            20010db8000000000000000000000007 02 40 00 00 eth0\n\
            20010db8000000000000000000000008 02 40 00 80 eth0\n";
        let ip = |last| Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, last);
        assert_eq!(stable_address(ip(9), table), Some(ip(7)));
        assert_eq!(stable_address(ip(8), table), Some(ip(8)));
    }
}
