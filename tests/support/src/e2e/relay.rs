//! A TCP relay that can silently drop all traffic, to simulate a network black hole.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;

/// A TCP relay that forwards connections to a fixed address.
#[derive(Debug)]
pub struct Relay {
    /// The relay's listening address.
    pub address: SocketAddr,
    relayed: Arc<Mutex<Vec<Arc<Relayed>>>>,
}

/// A relayed connection. Both sockets stay open for as long as this value exists.
#[derive(Debug)]
pub(super) struct Relayed {
    ends: [TcpStream; 2],
    silent: Mutex<bool>,
}

impl Relay {
    /// Starts a relay that forwards connections to `to`.
    pub fn start(to: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a loopback port can be bound");
        let address = listener.local_addr().expect("the listener is bound");
        let relayed: Arc<Mutex<Vec<Arc<Relayed>>>> = Arc::default();
        let all = Arc::clone(&relayed);
        thread::spawn(move || {
            for near in listener.incoming().flatten() {
                let Ok(far) = TcpStream::connect(to) else { continue };
                // Lock the connection list before relaying starts, so that `fall_silent` cannot
                // miss an active connection.
                all.lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .push(Relayed::between(near, far));
            }
        });
        Self { address, relayed }
    }

    /// Drops all further traffic on the existing connections, including FINs and resets. New
    /// connections work normally.
    pub fn fall_silent(&self) {
        for relayed in self.relayed.lock().unwrap_or_else(PoisonError::into_inner).iter() {
            *relayed.silent.lock().unwrap_or_else(PoisonError::into_inner) = true;
        }
    }
}

impl Relayed {
    /// Starts relaying bytes in both directions between two sockets.
    pub(super) fn between(near: TcpStream, far: TcpStream) -> Arc<Self> {
        let relayed = Arc::new(Self { ends: [near, far], silent: Mutex::new(false) });
        for from in [0, 1] {
            let relayed = Arc::clone(&relayed);
            thread::spawn(move || relayed.pass(from));
        }
        relayed
    }

    /// Shuts down both sockets.
    pub(super) fn cut(&self) {
        for end in &self.ends {
            // The socket may already be closed.
            let _ = end.shutdown(Shutdown::Both);
        }
    }

    fn pass(&self, from: usize) {
        let [mut from, mut to] = [&self.ends[from], &self.ends[1 - from]];
        let mut buffer = vec![0; 64 * 1024];
        loop {
            let count = from.read(&mut buffer).unwrap_or(0);
            let silent = self.silent.lock().unwrap_or_else(PoisonError::into_inner);
            match buffer.get(..count) {
                _ if *silent => return,
                Some(bytes) if count > 0 && to.write_all(bytes).is_ok() => {}
                _ => {
                    // Ignore errors, because either socket may already be closed.
                    let _ = to.shutdown(Shutdown::Both);
                    let _ = from.shutdown(Shutdown::Both);
                    return;
                }
            }
        }
    }
}
