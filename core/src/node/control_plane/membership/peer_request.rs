//! HTTP requests to another node's gossip port (`spec/gossip.md`, `spec/admin.md`).

use crate::basics::id::{ConnId, InstanceId, QueryId};
use crate::basics::limits::Limits;
use crate::basics::machine::Machine as _;
use crate::basics::outbox::Outbox;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::cluster::gossip::SYNC_BYTES_MAX;
use crate::cluster::records::WriteLockRequest;
use crate::interface::host::{Action, Fault, Interest};
use crate::interface::log_event::JoinError;
use crate::node::api::admin::RequestId;
use crate::node::message::Message;
use crate::protocols::head::{Fields, RequestHead};
use crate::protocols::http1::client;
use crate::protocols::tunnel::node::SYNC_PATH;
use http::Method;

/// An HTTP request to another node, on a dedicated connection.
#[derive(Debug)]
pub(super) struct PeerRequest {
    purpose: Purpose,
    interest: Interest,
    addr: SocketAddr,
    /// The HTTP client, once the connection is established.
    http: Option<client::Machine>,
    response_body: BytesMut,
    /// The response's status code, once its head has arrived.
    status: Option<u16>,
    /// When the request times out.
    deadline: Instant,
    /// When the request times out unless its connection is established.
    connect_deadline: Instant,
}

/// The content of a request to another node, and the recipient of the response.
#[derive(Debug)]
pub(in crate::node::control_plane) enum Purpose {
    /// A gossip sync request with this body.
    Gossip(QueryId, Bytes),
    /// A request for the records of this instance, with this body.
    PullRecords(InstanceId, Bytes),
    /// A request for the write lock to change objects, and its encoding.
    WriteLock(WriteLockRequest, Bytes),
    /// The records of the push with this number, for this instance.
    PushRecords(u64, InstanceId, Bytes),
    /// An empty push, which tests whether this instance is reachable.
    Probe(InstanceId, Bytes),
    /// An empty push, which tests whether any node answers at a seed's address.
    SeedProbe(Bytes),
    /// The usage records that a stopping node sends to this address.
    UsageHandover(SocketAddr, Bytes),
    /// An operator's status query: its ID and its request target.
    Status(RequestId, String),
    /// A request for a part of a cluster-wide query: its number, the node and the request target.
    QueryPart(u64, String, String),
}

/// The result of advancing a request to another node: still waiting, ready to send FIN, or
/// finished.
#[derive(Debug)]
pub(super) enum Progress {
    /// The request is waiting for socket I/O.
    Pending,
    /// Send FIN once the outbox is empty.
    SendFin,
    /// The request has finished, with either a status code and body or an error.
    Done(Result<(u16, Bytes), Reason>),
}

impl PeerRequest {
    pub(super) fn new(now: Instant, purpose: Purpose, addr: SocketAddr, deadline: Instant) -> Self {
        let is_for_change = matches!(purpose, Purpose::WriteLock(..) | Purpose::PushRecords(..));
        Self {
            purpose,
            interest: Interest::default(),
            addr,
            http: None,
            response_body: BytesMut::new(),
            status: None,
            deadline,
            connect_deadline: if is_for_change {
                deadline.min(now + CHANGE_CONNECT_TIMEOUT)
            } else {
                deadline
            },
        }
    }

    pub(super) const fn is_connected(&self) -> bool {
        self.http.is_some()
    }

    pub(super) fn on_connected(&mut self, now: Instant, limits: &Arc<Limits>) {
        let mut http = client::Machine::new(now, Arc::clone(limits));
        let mut fields = Fields::with_capacity(3, 96);
        fields.push(b"host", format!("{}", self.addr).as_bytes());
        let capacity = match &self.purpose {
            Purpose::Gossip(_, query)
            | Purpose::PullRecords(_, query)
            | Purpose::WriteLock(_, query)
            | Purpose::PushRecords(_, _, query)
            | Purpose::Probe(_, query)
            | Purpose::SeedProbe(query)
            | Purpose::UsageHandover(_, query) => {
                fields.push(b"content-type", b"application/octet-stream");
                fields.push(b"content-length", format!("{}", query.len()).as_bytes());
                let head = RequestHead::new(Method::POST, SYNC_PATH.as_bytes(), fields);
                http.handle(now, client::Input::Request { head, end: false, upgrade: false });
                let bytes = BytesMut::from(&query[..]);
                http.handle(now, client::Input::Data { bytes, end: true });
                SYNC_BYTES_MAX
            }
            Purpose::Status(.., target) | Purpose::QueryPart(.., target) => {
                let head = RequestHead::new(Method::GET, target.as_bytes(), fields);
                http.handle(now, client::Input::Request { head, end: true, upgrade: false });
                STATUS_MAX_BYTES
            }
        };
        http.handle(now, client::Input::Credit(capacity));
        self.http = Some(http);
    }

    pub(super) fn on_socket_event(&mut self, now: Instant, input: client::Input) {
        if let Some(http) = &mut self.http {
            http.handle(now, input);
        }
    }

    pub(super) fn tick(&mut self, now: Instant) {
        if let Some(http) = &mut self.http {
            http.tick(now);
        }
    }

    /// Advances the request to another node. Call this repeatedly until it returns
    /// `Progress::Pending`, which means that the request is waiting for socket I/O.
    pub(super) fn pump(&mut self, now: Instant) -> Progress {
        if self.deadline <= now || !self.is_connected() && self.connect_deadline <= now {
            return Progress::Done(Err(Reason::NodeTimeout));
        }
        let Some(http) = &mut self.http else { return Progress::Pending };
        while let Some(action) = http.poll() {
            match action {
                client::Action::Response { head, end } => {
                    self.status = Some(head.status.as_u16());
                    if end && !head.status.is_informational() {
                        return Progress::Done(Err(Reason::NodeUnreachable));
                    }
                }
                client::Action::Data { bytes, end } => {
                    self.response_body.extend_from_slice(&bytes);
                    if end {
                        let answer = core::mem::take(&mut self.response_body).freeze();
                        let status = self.status.unwrap_or_default();
                        return Progress::Done(Ok((status, answer)));
                    }
                }
                client::Action::Finish => return Progress::SendFin,
                client::Action::Trailers(_)
                | client::Action::Failed { .. }
                | client::Action::Closed(_)
                | client::Action::Idle => return Progress::Done(Err(Reason::NodeUnreachable)),
                client::Action::Taken(_) => {}
            }
        }
        Progress::Pending
    }

    /// Tells the driver if the request has bytes to send or can receive again.
    pub(super) fn update_interest(&mut self, conn: ConnId, out: &mut VecDeque<Action<Message>>) {
        let mut interest = self.interest;
        interest.update(conn, self.outbox(), self.read_capacity(), out);
        self.interest = interest;
    }

    pub(super) fn into_purpose(self) -> Purpose {
        self.purpose
    }

    pub(super) const fn purpose(&self) -> &Purpose {
        &self.purpose
    }

    pub(super) const fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Returns why the request failed to reach a node of this cluster: either some other server
    /// responded, or the request timed out.
    pub(super) const fn join_error(&self) -> JoinError {
        if self.status.is_some() { JoinError::Other } else { JoinError::Silent(Fault::TimedOut) }
    }

    pub(super) fn outbox(&self) -> Option<&Outbox> {
        self.http.as_ref().map(client::Machine::outbox)
    }

    pub(super) fn read_capacity(&self) -> usize {
        self.http.as_ref().map_or(0, client::Machine::read_capacity)
    }

    pub(super) fn deadline(&self) -> Instant {
        let Some(http) = &self.http else { return self.connect_deadline };
        http.deadline().map_or(self.deadline, |at| at.min(self.deadline))
    }
}

/// How long a change waits for a connection to another node. It is much shorter than the wait for
/// the write lock, or all waiting nodes would time out together with the lock's holder.
const CHANGE_CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The size limit for another node's status response. It fits a page of 1,000 tunnels, each with a
/// 128-byte endpoint ID, two 255-byte names that JSON escapes to six bytes per byte, and the
/// remaining fields.
const STATUS_MAX_BYTES: usize = 4 << 20;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::basics::id::WorkerId;
    use alloc::vec;

    /// Feeds a status response with a body of `bytes` bytes to a request, and returns the outcome.
    fn receive(bytes: usize) -> Progress {
        let now = Instant::ZERO;
        let due = now + core::time::Duration::from_secs(1);
        let purpose = Purpose::Status((WorkerId(0), QueryId(1)), "/status/tunnels".into());
        let mut request = PeerRequest::new(now, purpose, ([127, 0, 0, 1], 1).into(), due);
        request.on_connected(now, &Arc::default());
        let out = request.outbox().map_or(0, Outbox::len);
        request.on_socket_event(now, client::Input::Sent(out));
        let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {bytes}\r\n\r\n");
        request.on_socket_event(now, client::Input::Received(BytesMut::from(head.as_bytes())));
        let body = vec![b'x'; bytes];
        let mut left = &body[..];
        loop {
            match request.pump(now) {
                Progress::Pending => {}
                over @ (Progress::SendFin | Progress::Done(_)) => return over,
            }
            let (piece, rest) = left.split_at(request.read_capacity().min(left.len()));
            if piece.is_empty() {
                return Progress::Pending;
            }
            request.on_socket_event(now, client::Input::Received(BytesMut::from(piece)));
            left = rest;
        }
    }

    #[test]
    fn peer_status_response_may_be_large_but_is_bounded() {
        let whole = |progress| matches!(progress, Progress::Done(Ok((200, _))));
        assert!(whole(receive(3_500_000)));
        assert!(!whole(receive(STATUS_MAX_BYTES + (1 << 18))), "the response size must be limited");
    }
}
