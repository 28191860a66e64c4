//! A scriptable HTTP `CONNECT` proxy for tests.

use super::PATIENCE;
use super::relay::Relayed;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;

/// How the proxy responds to a `CONNECT` request.
#[derive(Clone, Debug)]
pub enum Answer {
    /// Sends these bytes, then relays traffic between the client and this address.
    Open(Vec<u8>, SocketAddr),
    /// Sends these bytes and closes the connection.
    Refuse(Vec<u8>),
    /// Sends nothing and waits for the client to disconnect.
    Hang,
}

/// A running `CONNECT` proxy that records the requests it receives.
#[derive(Debug)]
pub struct ConnectProxy {
    /// The proxy's listening address.
    pub address: SocketAddr,
    heads: Receiver<String>,
    relayed: Arc<Mutex<Vec<Arc<Relayed>>>>,
}

impl ConnectProxy {
    /// Starts a proxy that calls `answer` with each request head to decide its response.
    pub fn start(answer: impl Fn(&str) -> Answer + Send + Sync + 'static) -> Self {
        Self::start_at("127.0.0.1:0".parse().expect("a valid address"), answer)
    }

    /// Like [`start`](Self::start), listening on `address`.
    pub fn start_at(
        address: SocketAddr,
        answer: impl Fn(&str) -> Answer + Send + Sync + 'static,
    ) -> Self {
        let listener = TcpListener::bind(address).expect("a loopback port can be bound");
        let address = listener.local_addr().expect("the listener is bound");
        let relayed: Arc<Mutex<Vec<Arc<Relayed>>>> = Arc::default();
        let (sender, heads) = channel();
        let (all, answer) = (Arc::clone(&relayed), Arc::new(answer));
        thread::spawn(move || {
            for near in listener.incoming().flatten() {
                let (all, answer, sender) = (Arc::clone(&all), Arc::clone(&answer), sender.clone());
                thread::spawn(move || serve(near, &*answer, &sender, &all));
            }
        });
        Self { address, heads, relayed }
    }

    /// Waits for the next request and returns its head.
    pub fn request(&self) -> String {
        self.heads.recv_timeout(PATIENCE).expect("timed out waiting for a request")
    }

    /// Returns the request heads that have arrived and not been returned yet, without waiting.
    pub fn requests(&self) -> Vec<String> {
        self.heads.try_iter().collect()
    }

    /// Closes all relayed connections.
    pub fn cut(&self) {
        for relayed in self.relayed.lock().unwrap_or_else(PoisonError::into_inner).drain(..) {
            relayed.cut();
        }
    }
}

fn serve(
    mut near: TcpStream,
    answer: &dyn Fn(&str) -> Answer,
    heads: &Sender<String>,
    all: &Mutex<Vec<Arc<Relayed>>>,
) {
    let _ = near.set_read_timeout(Some(PATIENCE));
    let (mut head, mut byte) = (Vec::new(), [0]);
    while !head.ends_with(b"\r\n\r\n") {
        if near.read_exact(&mut byte).is_err() {
            return;
        }
        head.extend(byte);
    }
    let head = String::from_utf8_lossy(&head).into_owned();
    let answer = answer(&head);
    // Sending fails if the test has dropped the proxy, which is harmless.
    let _ = heads.send(head);
    match answer {
        Answer::Open(words, to) => {
            let Ok(far) = TcpStream::connect(to) else { return };
            let _ = near.set_read_timeout(None);
            if near.write_all(&words).is_ok() {
                // Lock the connection list before relaying starts, so that `cut` cannot miss an
                // active connection.
                all.lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .push(Relayed::between(near, far));
            }
        }
        Answer::Refuse(words) => drop(near.write_all(&words)),
        Answer::Hang => drop(near.read(&mut byte)),
    }
}
