//! Requests that are answered before their end.
//!
//! Their clients are told to stop by a reset (RFC 9113, section 8.1). Some lose the answer if that
//! comes with it, and others read only when they have sent all. So what still comes is welcome for a
//! moment, and is thrown away.

use super::StreamId;
use super::actions::Common;
use super::connection::Connection;
use super::ending::Timer;
use super::frame::{self, Code, Kind};

impl<A: Common> Connection<A> {
    /// A stream is answered in full, and its client may send so many `more` bytes for nobody.
    pub(super) fn linger(&mut self, id: StreamId, more: u32) {
        if self.lingering.len() >= LINGERING_MAX {
            self.decline();
        }
        self.ignore(id);
        if more > 0 {
            frame::put(&mut self.sender.outbox, Kind::WindowUpdate, 0, id, &more.to_be_bytes());
        }
        self.lingering.push_back((id, self.clock.now() + self.limits.linger_timeout / 4));
        self.time_lingering();
    }

    /// The client has ended a stream by itself, so that nothing may be said on it any more.
    pub(super) fn stop_lingering(&mut self, id: StreamId) {
        let Some(at) = self.lingering.iter().position(|(other, _)| *other == id) else { return };
        self.lingering.remove(at);
        self.time_lingering();
        // curl 7.88 sees that it is done only when anything more comes.
        frame::put(&mut self.sender.outbox, Kind::Ping, 0, 0, &[0; 8]);
    }

    /// Resets the stream that has lingered for longest. Returns whether there was one.
    pub(super) fn decline(&mut self) -> bool {
        let Some((id, _)) = self.lingering.pop_front() else { return false };
        self.reset(id, Code::NoError);
        self.time_lingering();
        true
    }

    fn time_lingering(&mut self) {
        match self.lingering.front() {
            Some((_, until)) => self.timers.set(Timer::Decline, *until),
            None => self.timers.clear(Timer::Decline),
        }
    }
}

/// Streams that linger at once: each takes one of the places that its client has.
const LINGERING_MAX: usize = 16;
