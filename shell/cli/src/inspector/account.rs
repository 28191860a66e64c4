//! Distinguishes the agent's own account from the other accounts of the machine.

use std::net::SocketAddr;

/// Returns whether the agent's account has opened the connection from `peer` to a loopback port.
/// Only Linux reveals that.
#[cfg(target_os = "linux")]
pub(super) fn is_own_connection(peer: SocketAddr, port: u16) -> bool {
    use std::fs::File;
    use std::io::{BufRead as _, BufReader};
    use std::net::{Ipv4Addr, SocketAddrV4};

    let SocketAddr::V4(peer) = peer else { return false };
    let inspector = SocketAddrV4::new(Ipv4Addr::LOCALHOST, port);
    let account = rustix::process::geteuid().as_raw();
    // A client's IPv6 socket reaches the port through IPv4-mapped addresses. The kernel can skip a
    // line while other sockets close, so each table gets a second pass.
    let tables = [("/proc/net/tcp", false), ("/proc/net/tcp6", true)];
    for (table, is_mapped) in tables.into_iter().chain(tables) {
        let Ok(file) = File::open(table) else { continue };
        let local = format_address(peer, is_mapped);
        let remote = format_address(inspector, is_mapped);
        for line in BufReader::new(file).lines().map_while(Result::ok) {
            if let Some(owner) = socket_owner(&line, &local, &remote) {
                return owner == account;
            }
        }
    }
    false
}

#[cfg(not(target_os = "linux"))]
pub(super) const fn is_own_connection(_: SocketAddr, _: u16) -> bool {
    false
}

/// Returns whether standard output is closed to other accounts. A terminal or a pipe is, but a
/// file with read permission for others is not.
#[cfg(unix)]
pub(super) fn is_stdout_private() -> bool {
    use rustix::fs::{FileType, Mode, fstat};

    let Ok(status) = fstat(std::io::stdout()) else { return false };
    let kind = FileType::from_raw_mode(status.st_mode);
    if kind == FileType::RegularFile {
        return !Mode::from_raw_mode(status.st_mode).intersects(Mode::RGRP | Mode::ROTH);
    }
    // On Linux, a socket usually leads to the journal, which several groups can read.
    !(cfg!(target_os = "linux") && kind == FileType::Socket)
}

#[cfg(not(unix))]
pub(super) const fn is_stdout_private() -> bool {
    true
}

/// Returns the user ID in a line of `/proc/net/tcp`, if the line has these addresses.
#[cfg(target_os = "linux")]
fn socket_owner(line: &str, local: &str, remote: &str) -> Option<u32> {
    let columns: Vec<_> = line.split_whitespace().collect();
    let [_, from, to, _, _, _, _, user, _, inode, ..] = columns[..] else { return None };
    // A socket that its process has closed has no inode, and can appear to belong to root.
    if from != local || to != remote || inode == "0" {
        return None;
    }
    user.parse().ok()
}

/// Formats an address as `/proc/net/tcp` does: 32-bit words in native byte order, and the port.
#[cfg(target_os = "linux")]
fn format_address(address: std::net::SocketAddrV4, is_mapped: bool) -> String {
    let ip = u32::from_ne_bytes(address.ip().octets());
    let port = address.port();
    if is_mapped {
        format!("{:024X}{ip:08X}:{port:04X}", u32::from_ne_bytes([0, 0, 0xff, 0xff]))
    } else {
        format!("{ip:08X}:{port:04X}")
    }
}
