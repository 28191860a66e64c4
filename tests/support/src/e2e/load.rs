//! A load generator that sends requests at a steady rate and counts their outcomes.

use super::PATIENCE;
use super::wire::{Body, Head, set_timeouts};
use std::io::{self, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// A running load: client threads that send requests at a steady rate over keep-alive connections.
#[derive(Debug)]
pub struct Load {
    clients: Vec<(Sender<()>, JoinHandle<Counters>)>,
    progress: Arc<(Mutex<usize>, Condvar)>,
}

/// The outcomes of a load's requests.
#[derive(Debug, Default)]
pub struct Counters {
    /// The number of requests that got status 200 from one of the expected services.
    pub answered: usize,
    /// A description of each failed request.
    pub failed: Vec<String>,
}

/// The request rate, concurrency and method of a load.
#[derive(Clone, Copy, Debug)]
pub struct Pace {
    /// The target rate of all clients together, in requests per second. A busy machine achieves
    /// less.
    pub per_second: u32,
    /// The number of concurrent clients.
    pub clients: u32,
    /// The HTTP method. Pico repeats only GET, HEAD and OPTIONS.
    pub method: &'static str,
}

impl Load {
    /// Starts sending requests for `endpoint` to `to`. Each response body must be one of the
    /// service names in `names`.
    pub fn start(to: SocketAddr, endpoint: &str, names: &[&str], pace: Pace) -> Self {
        Self::start_with(to, endpoint, names, pace, "")
    }

    /// Like [`start`](Self::start), with extra header lines that each end in CRLF.
    pub fn start_with(
        to: SocketAddr,
        endpoint: &str,
        names: &[&str],
        pace: Pace,
        fields: &str,
    ) -> Self {
        let gap = Duration::from_secs(1) * pace.clients / pace.per_second;
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let body = if pace.method == "POST" { "content-length: 3\r\n\r\nabc" } else { "\r\n" };
        let request = format!(
            "{} / HTTP/1.1\r\nhost: load\r\nx-pico-endpoint: {endpoint}\r\n{fields}{body}",
            pace.method
        );
        let progress: Arc<(Mutex<usize>, Condvar)> = Arc::default();
        let clients = (0..pace.clients).map(|_| {
            let (names, request) = (names.clone(), request.clone());
            let progress = Arc::clone(&progress);
            let (sender, stop) = channel();
            let thread = thread::spawn(move || {
                let mut counters = Counters::default();
                let mut conn = None;
                while stop.recv_timeout(gap) == Err(RecvTimeoutError::Timeout) {
                    match send_request(&mut conn, to, &request) {
                        Ok((200, text)) if names.contains(&text) => {
                            counters.answered += 1;
                            *progress.0.lock().unwrap_or_else(PoisonError::into_inner) += 1;
                            progress.1.notify_all();
                        }
                        Ok((status, text)) => counters.failed.push(format!("{status} {text}")),
                        Err(error) => {
                            conn = None;
                            counters.failed.push(error.to_string());
                        }
                    }
                }
                counters
            });
            (sender, thread)
        });
        let clients = clients.collect();
        Self { clients, progress }
    }

    /// Waits until `count` more requests have succeeded.
    pub fn wait_for_more(&self, count: usize) {
        let answered = self.progress.0.lock().unwrap_or_else(PoisonError::into_inner);
        let enough = *answered + count;
        let waited =
            self.progress.1.wait_timeout_while(answered, PATIENCE, |answered| *answered < enough);
        let timed_out = waited.unwrap_or_else(PoisonError::into_inner).1.timed_out();
        assert!(!timed_out, "timed out waiting for {count} more successful requests");
    }

    /// Stops the load, waits for the requests in flight, and returns the outcomes.
    pub fn stop(self) -> Counters {
        let (senders, threads): (Vec<_>, Vec<_>) = self.clients.into_iter().unzip();
        drop(senders);
        let all_counters =
            threads.into_iter().map(|thread| thread.join().expect("a load client panicked"));
        all_counters.fold(Counters::default(), |mut all, one| {
            all.answered += one.answered;
            all.failed.extend(one.failed);
            all
        })
    }
}

/// Sends one request and reads its response, connecting first if `conn` is `None`.
fn send_request(
    conn: &mut Option<BufReader<TcpStream>>,
    to: SocketAddr,
    request: &str,
) -> io::Result<(u16, String)> {
    if conn.is_none() {
        let stream = TcpStream::connect_timeout(&to, PATIENCE)?;
        set_timeouts(&stream);
        *conn = Some(BufReader::new(stream));
    }
    let stream = conn.as_mut().ok_or(io::ErrorKind::NotConnected)?;
    stream.get_mut().write_all(request.as_bytes())?;
    let head = Head::read(stream)?.ok_or(io::ErrorKind::UnexpectedEof)?;
    let mut text = String::new();
    Body::of_response(&head, "GET", stream)?.read_to_string(&mut text)?;
    if head.get("connection").is_some_and(|value| value.eq_ignore_ascii_case("close")) {
        *conn = None;
    }
    let status = head.word(1).parse();
    Ok((status.map_err(|_| io::Error::from(io::ErrorKind::InvalidData))?, text))
}
