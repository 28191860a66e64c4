//! An HTTP proxy that opens ways by `CONNECT`, as a test has it.

use super::PATIENCE;
use super::relay::Passing;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;

/// What a proxy does with a request.
#[derive(Clone, Debug)]
pub enum Answer {
    /// Says this, and passes on what either end says from then on.
    Open(Vec<u8>, SocketAddr),
    /// Says this, and ends the connection.
    Refuse(Vec<u8>),
    /// Says nothing until the other has gone.
    Hang,
}

/// Such a proxy.
#[derive(Debug)]
pub struct ConnectProxy {
    /// Where it listens.
    pub address: SocketAddr,
    heads: Receiver<String>,
    passing: Arc<Mutex<Vec<Arc<Passing>>>>,
}

impl ConnectProxy {
    /// Starts one that answers each head so.
    pub fn start(answer: impl Fn(&str) -> Answer + Send + Sync + 'static) -> Self {
        Self::start_at("127.0.0.1:0".parse().expect("it is an address"), answer)
    }

    /// The same, at this address.
    pub fn start_at(
        address: SocketAddr,
        answer: impl Fn(&str) -> Answer + Send + Sync + 'static,
    ) -> Self {
        let listener = TcpListener::bind(address).expect("a loopback port can be bound");
        let address = listener.local_addr().expect("it is bound");
        let passing: Arc<Mutex<Vec<Arc<Passing>>>> = Arc::default();
        let (sender, heads) = channel();
        let (all, answer) = (Arc::clone(&passing), Arc::new(answer));
        thread::spawn(move || {
            for near in listener.incoming().flatten() {
                let (all, answer, sender) = (Arc::clone(&all), Arc::clone(&answer), sender.clone());
                thread::spawn(move || serve(near, &*answer, &sender, &all));
            }
        });
        Self { address, heads, passing }
    }

    /// The next request that was not told before.
    pub fn request(&self) -> String {
        self.heads.recv_timeout(PATIENCE).expect("a request arrives")
    }

    /// The requests that have come since, as far as they are known.
    pub fn requests(&self) -> Vec<String> {
        self.heads.try_iter().collect()
    }

    /// Ends all connections that there are.
    pub fn cut(&self) {
        for passing in self.passing.lock().unwrap_or_else(PoisonError::into_inner).drain(..) {
            passing.cut();
        }
    }
}

fn serve(
    mut near: TcpStream,
    answer: &dyn Fn(&str) -> Answer,
    heads: &Sender<String>,
    all: &Mutex<Vec<Arc<Passing>>>,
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
    // Nobody needs to listen.
    let _ = heads.send(head);
    match answer {
        Answer::Open(words, to) => {
            let Ok(far) = TcpStream::connect(to) else { return };
            let _ = near.set_read_timeout(None);
            if near.write_all(&words).is_ok() {
                // Nothing passes before it can be found.
                all.lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .push(Passing::between(near, far));
            }
        }
        Answer::Refuse(words) => drop(near.write_all(&words)),
        Answer::Hang => drop(near.read(&mut byte)),
    }
}
