//! Streams that *linger*: their response is complete, and their request is not.
//!
//! A server tells the client to stop by a reset (RFC 9113, section 8.1). Some clients lose the answer
//! if that comes with it, and others read only when they have sent all. So what still comes is welcome
//! for a moment, and is thrown away.
//!
//! A server that answers with a success and sends no reset may well read the body afterwards. For all
//! others on the way the end of a response is the end of its exchange, so they hear of it only when the
//! body is through.

use super::StreamId;
use super::actions::Common;
use super::connection::{Connection, Side};
use super::frame::{self, Code, Kind};
use super::stream::{Progress, Upgrade};
use core::time::Duration;

impl<A: Common> Connection<A> {
    /// All of our half is on its way.
    pub(super) fn said_all(&mut self, id: StreamId) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        if self.side == Side::Client {
            stream.lingers = None;
            stream.incoming.hold_end(false);
            return self.deliver(id);
        }
        if stream.upgrade == Upgrade::Granted {
            return;
        }
        stream.incoming.discard();
        if stream.incoming.is_open() && stream.is_grpc {
            // Such clients expect to hear it at once.
            self.reset(id, Code::NoError);
        } else if stream.incoming.is_open() {
            let more = stream.incoming.open_wide();
            if more > 0 {
                frame::put(&mut self.sender.outbox, Kind::WindowUpdate, 0, id, &more.to_be_bytes());
            }
            self.linger(id, self.limits.linger_timeout / 4);
        }
    }

    /// The peer's half is complete.
    pub(super) fn heard_all(&mut self, id: StreamId) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        match self.side {
            Side::Server if stream.lingers.take().is_some() => {
                // curl 7.88 sees that it is done only when anything more comes.
                frame::put(&mut self.sender.outbox, Kind::Ping, 0, 0, &[0; 8]);
                self.frames.earn(1);
            }
            Side::Client if stream.incoming.holds_end() => {
                self.linger(id, self.limits.linger_timeout);
            }
            Side::Client if !stream.outgoing.is_told() => {
                stream.outgoing.discard();
                stream.progress = Progress::Gone;
                // Some take one without an error for the end of the body.
                self.reset(id, Code::Cancel);
            }
            Side::Client | Side::Server => {}
        }
        self.deliver(id);
    }

    /// If a stream lingers, nothing more comes of its request. Its response is whole all the same.
    pub(super) fn stop_lingering(&mut self, id: StreamId) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        if stream.lingers.take().is_none() {
            return;
        }
        if self.side == Side::Client {
            stream.outgoing.discard();
            stream.progress = Progress::Gone;
            stream.incoming.hold_end(false);
        }
        self.deliver(id);
    }

    fn linger(&mut self, id: StreamId, span: Duration) {
        if let Some(stream) = self.streams.get_mut(&id) {
            let now = self.clock.now();
            (stream.lingers, stream.waits_in, stream.waits_out) = (Some(span), now, now);
            self.watch(id);
        }
    }
}
