//! Binds the port of the DNS responder, which it may have to share with a local resolver.

use crate::log;
use crate::sys::{interfaces, listen};
use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};

/// The sockets on one address.
pub(super) type Sockets = (TcpListener, UdpSocket);

/// The bound port.
pub(super) struct DnsPort {
    pub(super) sockets: Vec<Sockets>,
    /// Present if each address has its own sockets, instead of one pair for all interfaces.
    pub(super) scanner: Option<AddressScanner>,
}

/// Binds each address of the machine separately, as addresses appear.
pub(super) struct AddressScanner {
    wildcard: SocketAddr,
    bound: BTreeSet<IpAddr>,
    /// The addresses at which another program has the port. They are not tried again, because that
    /// program must get its port back after a restart.
    used_by_others: BTreeSet<IpAddr>,
}

impl DnsPort {
    /// Binds `address`. A program that has the port on one address, such as systemd-resolved on
    /// 127.0.0.53, prevents a bind to all interfaces. Each other address is then bound instead.
    pub(super) fn bind(address: SocketAddr) -> io::Result<Self> {
        let error = match listen::bind_both(address) {
            Ok(sockets) => return Ok(Self { sockets: vec![sockets], scanner: None }),
            Err(error) => error,
        };
        if error.kind() != ErrorKind::AddrInUse || !address.ip().is_unspecified() {
            return Err(error);
        }
        let mut scanner = AddressScanner {
            wildcard: address,
            bound: BTreeSet::new(),
            used_by_others: BTreeSet::new(),
        };
        let sockets = scanner.scan();
        // The other program would receive the CA's queries.
        let is_displaced =
            interfaces::default_source_addresses().any(|ip| scanner.used_by_others.contains(&ip));
        if sockets.is_empty() || is_displaced {
            return Err(error);
        }
        Ok(Self { sockets, scanner: Some(scanner) })
    }

    pub(super) fn log(&self) -> io::Result<()> {
        for (listener, _) in &self.sockets {
            log::listening("dns", listener.local_addr()?, false);
        }
        Ok(())
    }
}

impl AddressScanner {
    /// Forgets the addresses that the machine has lost, and returns sockets for the new addresses.
    pub(super) fn scan(&mut self) -> Vec<Sockets> {
        let Ok(listed) = interfaces::addresses() else { return Vec::new() };
        // The main addresses come first, in case there are too many.
        let mut all: Vec<_> = interfaces::default_source_addresses().chain(listed).collect();
        all.retain(|ip| ip.is_ipv4() || self.wildcard.is_ipv6());
        self.bound.retain(|ip| all.contains(ip));
        let mut new = Vec::new();
        for ip in all {
            if self.is_bound(ip)
                || self.used_by_others.contains(&ip)
                || self.bound.len() >= ADDRESSES_MAX
            {
                continue;
            }
            match listen::bind_both((ip, self.wildcard.port()).into()) {
                Ok(sockets) => {
                    self.bound.insert(ip);
                    new.push(sockets);
                }
                Err(error) if error.kind() == ErrorKind::AddrInUse => {
                    _ = self.used_by_others.insert(ip);
                }
                // A new IPv6 address is unavailable until duplicate address detection ends.
                Err(_) => {}
            }
        }
        new
    }

    /// Makes the next scan bind `ip` again.
    pub(super) fn release(&mut self, ip: IpAddr) {
        self.bound.remove(&ip);
    }

    pub(super) fn is_bound(&self, ip: IpAddr) -> bool {
        self.bound.contains(&ip)
    }
}

/// The maximum number of addresses that are bound separately. Each needs two threads.
const ADDRESSES_MAX: usize = 32;
