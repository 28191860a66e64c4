//! Handling of *lingering* streams, whose response is complete while their request is not.
//!
//! As a server, Pico keeps delivering the request body if its consumer needs it. Otherwise it stops
//! the upload with `RST_STREAM` (RFC 9113, section 8.1). Some clients lose a response that arrives
//! together with the reset, and others read only after sending everything. The server therefore
//! accepts and discards request data for a short time before the reset.
//!
//! As a client, Pico assumes that a server that sends a 2xx response and no reset may read the body
//! afterwards, and keeps sending it.

use super::StreamId;
use super::actions::CommonAction;
use super::connection::{Connection, Side};
use super::frame::{self, ErrorCode, Kind};
use super::stream::{SendProgress, Upgrade};
use core::time::Duration;

impl<A: CommonAction> Connection<A> {
    /// Handles the end of the outgoing message, once its last frame is in the outbox.
    pub(super) fn on_send_end(&mut self, id: StreamId) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        if self.side == Side::Client {
            stream.linger_timeout = None;
            return self.deliver_body(id);
        }
        if stream.upgrade == Upgrade::Accepted {
            return;
        }
        if stream.duplex {
            return self.deliver_remaining_request(id);
        }
        stream.incoming.discard();
        if stream.incoming.is_open() && stream.is_grpc {
            // gRPC clients expect the reset immediately.
            self.reset_stream(id, ErrorCode::NoError);
        } else if stream.incoming.is_open() {
            let more = stream.incoming.open_window_fully();
            if more > 0 {
                frame::put(&mut self.sender.outbox, Kind::WindowUpdate, 0, id, &more.to_be_bytes());
            }
            self.linger(id, self.limits.linger_timeout / 4);
        }
    }

    /// Handles the end of the incoming message.
    pub(super) fn on_receive_end(&mut self, id: StreamId) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        let outlived = stream.duplex && stream.outgoing.is_forwarded();
        match self.side {
            Side::Server if stream.linger_timeout.take().is_some() || outlived => {
                // Send a PING, because curl 7.88 does not notice that its request is complete until
                // another frame arrives.
                frame::put(&mut self.sender.outbox, Kind::Ping, 0, 0, &[0; 8]);
                self.frame_budget.add_tokens(1);
                self.deliver_remaining_request(id);
            }
            Side::Client if stream.duplex && !outlived => {
                self.linger(id, self.limits.stall_timeout);
            }
            Side::Client if !stream.outgoing.is_forwarded() => {
                stream.outgoing.discard();
                stream.send_progress = SendProgress::Sent;
                // Use `CANCEL`, because some servers mistake a `NO_ERROR` reset for the end of the
                // body.
                self.reset_stream(id, ErrorCode::Cancel);
            }
            Side::Client | Side::Server => {}
        }
        self.deliver_body(id);
    }

    /// Sets whether a server delivers a request body after the end of the response.
    pub(super) fn set_duplex(&mut self, id: StreamId, duplex: bool) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        let duplex = duplex && !stream.is_grpc;
        let is_stopped = core::mem::replace(&mut stream.duplex, duplex) && !duplex;
        if is_stopped && stream.outgoing.is_forwarded() {
            self.on_send_end(id);
            self.deliver_body(id);
        }
    }

    /// Delivers the buffered rest of an answered request regardless of credit, if that request has
    /// ended. The client considers the exchange complete and may close the connection.
    fn deliver_remaining_request(&mut self, id: StreamId) {
        if let Some(stream) = self.streams.get_mut(&id).filter(|one| one.incoming.has_ended()) {
            stream.incoming.add_credit(usize::MAX);
            self.deliver_body(id);
        }
    }

    /// Abandons the rest of a request whose response has already ended. The response still counts
    /// as complete.
    pub(super) fn stop_lingering(&mut self, id: StreamId) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        if stream.linger_timeout.take().is_none() {
            return;
        }
        if self.side == Side::Client {
            stream.outgoing.discard();
            stream.send_progress = SendProgress::Sent;
        }
        self.deliver_body(id);
    }

    fn linger(&mut self, id: StreamId, span: Duration) {
        if let Some(stream) = self.streams.get_mut(&id) {
            let now = self.clock.now();
            stream.linger_timeout = Some(span);
            stream.read_wait_start = now;
            stream.write_wait_start = now;
            self.schedule_stream_timeout(id);
        }
    }
}
