//! Detection of an unresponsive HTTP/2 server.
//!
//! If the server's machine disappears, the socket keeps accepting requests for many minutes. A busy
//! server is silent too, so after a request has waited, the client sends a liveness probe. The
//! probe is an empty SETTINGS frame, which every server acknowledges as soon as it reads it. PING
//! is unsuitable because gRPC servers close the connection after a few of them.
//!
//! The client also probes regularly while a gRPC stream is open, unless the server is
//! [strict](super::overhead). The node answers the keepalive pings of gRPC clients itself, so those
//! clients cannot detect a frozen service.

use super::StreamId;
use super::actions::CommonAction;
use super::connection::Connection;
use super::ending::{Lifecycle, Timer};
use super::frame::ErrorCode;
use super::overhead::Tolerance;
use super::stream::Stream;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;

/// The state of the liveness check.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum LivenessState {
    /// The server has sent data since the last request.
    Responsive,
    /// The server has sent nothing since the last request, but still has time to do so.
    Waiting,
    /// A liveness probe was sent.
    Probed,
    /// The server did not answer the probe in time.
    Unresponsive,
}

impl<A: CommonAction> Connection<A> {
    /// Starts the silence timer after a request, unless a liveness check is already in progress.
    pub(super) fn start_liveness_timer(&mut self) {
        if self.liveness == LivenessState::Responsive {
            self.set_liveness(LivenessState::Waiting, self.limits.silence_timeout);
        }
    }

    /// Ends the liveness check because data has arrived from the server, and schedules the next.
    pub(super) fn mark_responsive(&mut self) {
        self.set_liveness(LivenessState::Responsive, PROBE_INTERVAL);
        if self.streams.is_empty() {
            self.timers.clear(Timer::Liveness);
        }
    }

    /// Handles the silence timer: first sends a probe, then marks the server as unresponsive, and
    /// finally fails the gRPC streams.
    pub(super) fn on_liveness_timeout(&mut self) {
        if matches!(self.lifecycle, Lifecycle::Closing(_)) {
            return;
        }
        let short = self.limits.silence_timeout;
        let is_strict = self.tolerance == Tolerance::Strict;
        match self.liveness {
            LivenessState::Responsive
                if is_strict || !self.streams.values().any(is_grpc_stream) => {}
            LivenessState::Responsive | LivenessState::Waiting => {
                self.send_settings(&[]);
                self.set_liveness(LivenessState::Probed, short.min(self.unresponsive_timeout));
            }
            LivenessState::Probed => {
                self.set_liveness(
                    LivenessState::Unresponsive,
                    self.unresponsive_timeout.saturating_sub(short),
                );
            }
            LivenessState::Unresponsive => {
                let streams = self.streams.iter().filter(|(_, stream)| is_grpc_stream(stream));
                for id in streams.map(|(id, _)| *id).collect::<Vec<StreamId>>() {
                    self.reset_and_fail(id, ErrorCode::Cancel, Reason::HeartbeatTimeout);
                }
            }
        }
    }

    fn set_liveness(&mut self, state: LivenessState, timeout: Duration) {
        self.liveness = state;
        self.timers.set(Timer::Liveness, self.clock.now() + timeout);
    }
}

/// Returns whether a stream is a gRPC call in progress that the response timeout does not limit.
/// A complete request without a response may be the very work that keeps the server busy.
fn is_grpc_stream(stream: &Stream) -> bool {
    stream.is_grpc
        && !stream.incoming.has_ended()
        && (stream.has_final_response || stream.outgoing.is_open())
}

/// How long a server with open gRPC streams may be silent before it is probed. This is the shortest
/// keepalive interval that gRPC clients allow.
const PROBE_INTERVAL: Duration = Duration::from_secs(10);

/// The default time for a server to acknowledge a probe, equal to gRPC's default keepalive timeout.
pub(crate) const UNRESPONSIVE_TIMEOUT: Duration = Duration::from_secs(20);
