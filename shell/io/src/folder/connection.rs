//! One connection from the agent. This code runs on the driver's thread, and never blocks.

use super::download::Download;
use super::message::{self, Chunk, Framing};
use super::pool::Task;
use super::response::{Body, Request, Response};
use super::root::Root;
use super::{Server, SharedRoot, Site};
use crate::driver::in_process;
use crate::sys::platform::READ_MAX;
use bytes::BytesMut;
use std::io::{self, ErrorKind, IoSlice};
use std::mem;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

/// Answers one request at a time. The agent does not pipeline requests.
pub(super) struct Connection {
    server: Arc<Server>,
    state: State,
    /// Whether the connection closes after the current response.
    is_last: bool,
    /// The driver's waker, while no request has arrived.
    read_waker: Option<Waker>,
}

enum State {
    /// The request head is incomplete.
    Receiving(Vec<u8>),
    Waiting(Task<SharedRoot, Outcome>),
    /// The agent has yet to ask for the rest of a file.
    Sending(Download),
    Closed,
}

/// The result of a job.
enum Outcome {
    Chunk(Chunk),
    /// A request that the threads for listings must answer.
    Listing(Request, Framing),
}

impl Connection {
    pub(super) const fn new(server: Arc<Server>) -> Self {
        Self { server, state: State::Receiving(Vec::new()), is_last: false, read_waker: None }
    }

    fn start_request(&mut self, head: &[u8]) {
        let (request, framing) = message::parse(head);
        self.is_last = framing.is_last;
        let server = Arc::clone(&self.server);
        self.state = State::Waiting(self.server.files.submit(move |root: &SharedRoot| {
            let response = match request {
                Ok(request) => {
                    let response = respond(&request, &server.site, root);
                    if matches!(response.body, Body::Listing(..)) {
                        return Ok(Outcome::Listing(request, framing));
                    }
                    response
                }
                Err(status) => Response::from_status(status),
            };
            message::encode(response, framing).map(Outcome::Chunk)
        }));
        // The driver polls the task in its next turn, when it has written all of this turn's
        // requests. They then form one batch.
        self.wake_driver();
    }

    /// The job repeats the lookup, because the folder can change while other listings are rendered.
    fn start_listing(&mut self, request: Request, framing: Framing) {
        let server = Arc::clone(&self.server);
        self.state = State::Waiting(self.server.listings.submit(move |root: &SharedRoot| {
            message::encode(respond(&request, &server.site, root), framing).map(Outcome::Chunk)
        }));
    }

    fn start_read(&mut self, mut download: Download, most: usize) {
        self.state = State::Waiting(self.server.files.submit(move |_: &SharedRoot| {
            let mut bytes = BytesMut::new();
            download.read(&mut bytes, most)?;
            Ok(Outcome::Chunk(Chunk { bytes, rest: Some(download) }))
        }));
    }

    /// Moves on to what follows `chunk`, and returns the bytes for the driver.
    fn deliver(&mut self, chunk: Chunk) -> BytesMut {
        self.state = match chunk.rest {
            Some(download) if !download.is_complete() => State::Sending(download),
            _ if self.is_last => State::Closed,
            _ => State::Receiving(Vec::new()),
        };
        chunk.bytes
    }

    fn wake_driver(&mut self) {
        if let Some(waker) = self.read_waker.take() {
            waker.wake();
        }
    }
}

impl in_process::Connection for Connection {
    fn poll_read(&mut self, cx: &mut Context<'_>, capacity: usize) -> Poll<io::Result<BytesMut>> {
        loop {
            match mem::replace(&mut self.state, State::Closed) {
                State::Receiving(head) => {
                    self.state = State::Receiving(head);
                    self.read_waker = Some(cx.waker().clone());
                    return Poll::Pending;
                }
                State::Waiting(task) => match task.poll(cx) {
                    Poll::Pending => {
                        self.state = State::Waiting(task);
                        return Poll::Pending;
                    }
                    Poll::Ready(Ok(Outcome::Chunk(chunk))) => {
                        return Poll::Ready(Ok(self.deliver(chunk)));
                    }
                    Poll::Ready(Ok(Outcome::Listing(request, framing))) => {
                        self.start_listing(request, framing);
                    }
                    // A response that is cut short must not appear complete.
                    Poll::Ready(Err(_)) => {
                        return Poll::Ready(Err(ErrorKind::ConnectionReset.into()));
                    }
                },
                State::Sending(mut download) => {
                    let wanted = capacity.saturating_add(READ_AHEAD_BYTES);
                    if let Some(bytes) = download.read_cached(wanted.min(READ_MAX)) {
                        let chunk = Chunk { bytes, rest: Some(download) };
                        return Poll::Ready(Ok(self.deliver(chunk)));
                    }
                    self.start_read(download, wanted.min(BLOCKING_READ_MAX));
                }
                State::Closed => return Poll::Ready(Ok(BytesMut::new())),
            }
        }
    }

    fn poll_write(
        &mut self,
        _: &mut Context<'_>,
        slices: &[IoSlice<'_>],
        _: bool,
    ) -> Poll<io::Result<usize>> {
        // In the other states, the bytes belong to a request body, which is discarded.
        if let State::Receiving(head) = &mut self.state {
            for slice in slices {
                head.extend_from_slice(&slice[..slice.len().min(HEAD_MAX_BYTES - head.len())]);
            }
            let end = head.windows(4).position(|bytes| bytes == b"\r\n\r\n").map(|at| at + 4);
            if end.is_some() || head.len() == HEAD_MAX_BYTES {
                let head = mem::take(head);
                self.start_request(&head[..end.unwrap_or(HEAD_MAX_BYTES)]);
            }
        }
        Poll::Ready(Ok(slices.iter().map(|slice| slice.len()).sum()))
    }

    fn finish(&mut self) {
        self.is_last = true;
        if let State::Receiving(_) = self.state {
            self.state = State::Closed;
            self.wake_driver();
        }
    }
}

/// Looks up the response to a request. This blocks, and so runs only in a job.
fn respond(request: &Request, site: &Site, root: &SharedRoot) -> Response {
    let root = root.get_or_init(|| Root::new(&site.path).ok());
    Response::for_request(request, site, root.as_ref())
}

const HEAD_MAX_BYTES: usize = 128 << 10;
/// How much more is read than the agent can forward. The agent stops reading only when it holds
/// such a remainder, so this saves a read. It is all the data that a paused download keeps.
const READ_AHEAD_BYTES: usize = 512;
/// The maximum size of a read on another thread, which is large to save wakeups.
const BLOCKING_READ_MAX: usize = 4 * READ_MAX;
