//! Addresses at which tests do not meet each other.
//!
//! Agents and nodes go on dialling a node that has ended. If the system gave its ports to another test
//! meanwhile, that one would be called by strangers.

use pico_shell::listen;
use socket2::Socket;
use std::cell::RefCell;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::sync::atomic::{AtomicU16, Ordering};

/// An address at which nobody listens and which no other test is given.
pub fn dead_address() -> SocketAddr {
    reserve(unique_loopback())
}

/// The same at 127.0.0.1, which names and certificates stand for, until the calling thread ends.
pub fn reserved_address() -> SocketAddr {
    reserve(Ipv4Addr::LOCALHOST)
}

/// Another one each time, where the platform has more than one.
pub(super) fn unique_loopback() -> Ipv4Addr {
    static SO_FAR: AtomicU16 = AtomicU16::new(1);
    let [high, low] = SO_FAR.fetch_add(1, Ordering::Relaxed).to_be_bytes();
    let process = u8::try_from(std::process::id() % 251).expect("it is below 251");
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
        // One that was free just now has to do.
        Err(_) => TcpListener::bind((ip, 0)).and_then(|bound| bound.local_addr()).ok(),
    };
    address.expect("a loopback port can be bound")
}
