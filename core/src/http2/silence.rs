//! Detection of an unresponsive HTTP/2 server.
//!
//! If the server's machine disappears, the socket keeps accepting requests for many minutes. A busy
//! server is silent too, so after a request has waited, the client sends a liveness probe. The
//! probe is an empty SETTINGS frame, which every server acknowledges as soon as it reads it. PING
//! is unsuitable because gRPC servers close the connection after a few of them.

use super::actions::CommonAction;
use super::connection::Connection;
use super::ending::{Lifecycle, Timer};

/// The state of the liveness check that follows a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Silence {
    /// The server has sent data since the last request, or still has time to do so.
    None,
    /// A liveness probe was sent.
    Probed,
    /// The server did not answer the probe in time.
    Unresponsive,
}

impl<A: CommonAction> Connection<A> {
    /// Starts the silence timer after a request, unless a liveness check is already in progress.
    pub(super) fn start_silence_timer(&mut self) {
        if self.silence == Silence::None && self.timers.get(Timer::Silence).is_none() {
            self.timers.set(Timer::Silence, self.clock.now() + self.limits.silence_timeout);
        }
    }

    /// Ends the liveness check because data has arrived from the server.
    pub(super) fn end_silence(&mut self) {
        self.silence = Silence::None;
        self.timers.clear(Timer::Silence);
    }

    /// Handles the silence timer: sends a probe the first time, and marks the server as
    /// unresponsive the second time.
    pub(super) fn on_silence_timeout(&mut self) {
        if self.lifecycle != Lifecycle::Open {
            return;
        }
        if self.silence == Silence::None {
            self.silence = Silence::Probed;
            self.set(&[]);
            self.timers.set(Timer::Silence, self.clock.now() + self.limits.silence_timeout);
        } else {
            self.silence = Silence::Unresponsive;
        }
    }
}
