//! Reserves addresses so that concurrent tests do not interfere with each other.
//!
//! Agents and nodes keep reconnecting to a node that has exited. If the operating system gave that
//! node's ports to another test, the other test would receive unexpected connections.

use pico_io::sys::listen;
use socket2::Socket;
use std::cell::RefCell;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::sync::atomic::{AtomicU16, Ordering};

/// Returns an address on which nothing listens and that no other test can get.
pub fn dead_address() -> SocketAddr {
    reserve(unique_loopback())
}

/// Like [`dead_address`], but on 127.0.0.1, which the tests' host names and certificates refer to.
/// The port stays reserved until the calling thread exits.
pub fn reserved_address() -> SocketAddr {
    reserve(Ipv4Addr::LOCALHOST)
}

/// Returns a different loopback address on each call on Linux, and 127.0.0.1 on other platforms.
pub(super) fn unique_loopback() -> Ipv4Addr {
    static SO_FAR: AtomicU16 = AtomicU16::new(1);
    let [high, low] = SO_FAR.fetch_add(1, Ordering::Relaxed).to_be_bytes();
    let process = u8::try_from(std::process::id() % 251).expect("the remainder is below 251");
    let own = Ipv4Addr::new(127, 1 + process, high, low);
    if cfg!(target_os = "linux") { own } else { Ipv4Addr::LOCALHOST }
}

fn reserve(ip: Ipv4Addr) -> SocketAddr {
    thread_local!(static RESERVED: RefCell<Vec<Socket>> = RefCell::default());
    let address = match listen::reserve((ip, 0).into()) {
        Ok(socket) => {
            let address = socket.local_addr().ok().and_then(|address| address.as_socket());
            RESERVED.with_borrow_mut(|reserved| reserved.push(socket));
            address
        }
        // If ports cannot be reserved, fall back to one that is free right now.
        Err(_) => TcpListener::bind((ip, 0)).and_then(|bound| bound.local_addr()).ok(),
    };
    address.expect("a loopback port can be bound")
}
