//! Handling of HTTP/2 control frames, such as SETTINGS, `WINDOW_UPDATE`, PING and `RST_STREAM` (RFC
//! 9113, section 6).

use super::StreamId;
use super::actions::CommonAction;
use super::connection::{Connection, SMALL_WINDOW_INCREMENT, Side};
use super::ending::{Lifecycle, SHUTDOWN_PING_PAYLOAD};
use super::frame::{self, ACK, ErrorCode, FrameHeader, Kind, U31_MAX};
use super::goaway::GoAwayError;
use super::read_ahead::RoundTrip;
use super::settings;
use crate::basics::prelude::*;

impl<A: CommonAction> Connection<A> {
    /// Handles a frame that carries neither headers nor data.
    pub(super) fn on_control_frame(
        &mut self,
        head: FrameHeader,
        payload: &[u8],
    ) -> Result<(), ErrorCode> {
        let of_connection = matches!(head.kind, Kind::Settings | Kind::Ping | Kind::GoAway);
        let of_stream = matches!(head.kind, Kind::Reset | Kind::Priority);
        if of_connection && head.stream != 0 || of_stream && head.stream == 0 {
            return Err(ErrorCode::Protocol);
        }
        match (head.kind, payload.len()) {
            (Kind::Settings, 0) if head.has_flag(ACK) => self.on_settings_ack(),
            (Kind::Settings, len) if !head.has_flag(ACK) && len.is_multiple_of(6) => {
                self.charge_frame_budget()?;
                self.apply_settings(payload)?;
                frame::put(&mut self.sender.outbox, Kind::Settings, ACK, 0, &[]);
                if self.side == Side::Client {
                    self.classify_server(payload);
                }
                Ok(())
            }
            (Kind::Ping, 8) if head.has_flag(ACK) => {
                if payload == SHUTDOWN_PING_PAYLOAD {
                    self.send_final_goaway();
                }
                self.charge_frame_budget()
            }
            (Kind::Ping, 8) => {
                frame::put(&mut self.sender.outbox, Kind::Ping, ACK, 0, payload);
                self.charge_frame_budget()
            }
            (Kind::WindowUpdate, 4) => self.on_window_update(head.stream, frame::read_u31(payload)),
            (Kind::Reset, 4) => self.on_reset_frame(head.stream, payload),
            // Only a client acts on GOAWAY. A server can ignore it, because the client then sends
            // no new requests and closes the connection after the last response.
            (Kind::GoAway, 8..) if self.side == Side::Client => {
                if let Some(error) = GoAwayError::parse(payload) {
                    self.goaway_error = Some(Box::new(error));
                }
                self.on_goaway(frame::read_u31(payload));
                Ok(())
            }
            (Kind::Priority, 5) if frame::read_u31(payload) == head.stream => {
                let unborn = self.is_idle_stream(head.stream);
                if unborn {
                    Err(ErrorCode::Protocol)
                } else {
                    self.on_stream_error(head.stream, ErrorCode::Protocol)
                }
            }
            (Kind::Priority, 5) | (Kind::GoAway, 8..) | (Kind::Other, _) => {
                self.charge_frame_budget()
            }
            (Kind::Priority, _) if self.is_idle_stream(head.stream) => Err(ErrorCode::FrameSize),
            (Kind::Priority, _) => self.on_stream_error(head.stream, ErrorCode::FrameSize),
            (Kind::Settings | Kind::Ping | Kind::WindowUpdate | Kind::Reset | Kind::GoAway, _) => {
                Err(ErrorCode::FrameSize)
            }
            // `PUSH_PROMISE` is always an error: a client cannot push, and Pico's client disables
            // server push (RFC 9113, section 8.4).
            (Kind::PushPromise | Kind::Data | Kind::Headers | Kind::Continuation, _) => {
                Err(ErrorCode::Protocol)
            }
        }
    }

    /// Handles a SETTINGS acknowledgment, which proves that the peer has read all frames sent
    /// before those settings.
    fn on_settings_ack(&mut self) -> Result<(), ErrorCode> {
        let Some(left) = self.unacked_settings.checked_sub(1) else {
            return self.charge_frame_budget();
        };
        self.unacked_settings = left;
        self.round_trip = RoundTrip::Measured(self.round_trip.estimate(self.clock.now()));
        if left == 0 && self.pending_resets.is_batch_full() {
            self.pending_resets.on_batch_ack();
            self.send_pending_resets();
        }
        Ok(())
    }

    /// Applies the peer's settings (RFC 9113, section 6.5.2).
    fn apply_settings(&mut self, payload: &[u8]) -> Result<(), ErrorCode> {
        for (setting, value) in settings::parse(payload) {
            match setting {
                settings::HEADER_TABLE_SIZE => {
                    self.sender.resize_table(usize::try_from(value).unwrap_or(usize::MAX));
                }
                settings::ENABLE_PUSH if value > u32::from(self.side == Side::Server) => {
                    return Err(ErrorCode::Protocol);
                }
                settings::MAX_CONCURRENT_STREAMS => self.peer_streams_max = value,
                settings::INITIAL_WINDOW_SIZE => {
                    let window = Some(value).filter(|value| *value <= U31_MAX);
                    self.resize_windows(i64::from(window.ok_or(ErrorCode::FlowControl)?))?;
                }
                settings::MAX_FRAME_SIZE if !(1 << 14..1 << 24).contains(&value) => {
                    return Err(ErrorCode::Protocol);
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Applies a new initial window size from the peer. The change also affects open streams, whose
    /// send windows can become negative (RFC 9113, section 6.9.2).
    fn resize_windows(&mut self, window: i64) -> Result<(), ErrorCode> {
        let more = window - core::mem::replace(&mut self.sender.initial_stream_window, window);
        if more == 0 {
            return Ok(());
        }
        // Charge flood-protection tokens for each window size change. One SETTINGS frame can
        // contain thousands of changes, and each change touches every stream.
        for _ in 0..=self.streams.len() / RESIZED_STREAMS_PER_TOKEN {
            self.charge_frame_budget()?;
        }
        for (id, stream) in self.streams.iter_mut().filter(|(_, stream)| !stream.is_closed()) {
            stream.outgoing.window += more;
            if stream.outgoing.window > i64::from(U31_MAX) {
                return Err(ErrorCode::FlowControl);
            }
            self.sender.mark_ready(*id);
        }
        // Send immediately, so that the output does not depend on how the input was split across
        // reads.
        self.send_ready_streams();
        Ok(())
    }

    /// Handles `WINDOW_UPDATE` for a stream, or for the connection if `id` is 0 (RFC 9113, section
    /// 6.9).
    fn on_window_update(&mut self, id: StreamId, more: u32) -> Result<(), ErrorCode> {
        if usize::try_from(more).is_ok_and(|more| more < SMALL_WINDOW_INCREMENT) {
            self.charge_frame_budget()?;
        }
        let most = i64::from(U31_MAX);
        if id == 0 {
            let held_up = self.sender.window <= 0;
            self.sender.window += i64::from(more);
            if more == 0 || self.sender.window > most {
                return Err(if more == 0 { ErrorCode::Protocol } else { ErrorCode::FlowControl });
            }
            self.sender.peak_window = self.sender.peak_window.max(self.sender.window);
            if held_up {
                let waiting =
                    self.streams.iter().filter(|(_, stream)| stream.outgoing.has_pending());
                waiting.for_each(|(id, _)| self.sender.mark_ready(*id));
                self.send_ready_streams();
            }
            return Ok(());
        }
        if self.is_idle_stream(id) {
            return Err(ErrorCode::Protocol);
        }
        let Some(stream) = self.live_stream(id) else { return Ok(()) };
        stream.outgoing.window += i64::from(more);
        if more == 0 {
            return self.on_stream_error(id, ErrorCode::Protocol);
        }
        if stream.outgoing.window > most {
            return self.on_stream_error(id, ErrorCode::FlowControl);
        }
        self.sender.mark_ready(id);
        self.send_ready_streams();
        Ok(())
    }

    /// Handles a `RST_STREAM` frame from the peer.
    fn on_reset_frame(&mut self, id: StreamId, payload: &[u8]) -> Result<(), ErrorCode> {
        if self.is_idle_stream(id) {
            return Err(ErrorCode::Protocol);
        }
        self.pending_resets.forget(id);
        let refused = payload == ErrorCode::RefusedStream.to_u32().to_be_bytes();
        // Resets of our own requests are not rate-limited: a server cannot reset more streams than
        // we open. Neither is a client that waited before it canceled. Like a client whose request
        // completes, it is limited by the number of concurrent streams.
        let now = self.clock.now();
        let is_free = self.streams.get(&id).is_some_and(|stream| {
            let waited =
                stream.has_final_response || now >= stream.opened_at + RAPID_RESET_THRESHOLD;
            self.side == Side::Client || waited && !stream.is_closed()
        });
        self.stop_lingering(id);
        self.fail_stream_if_open(id, self.abandoned_reason(), !refused);
        if !is_free {
            return self.charge_reset_budget();
        }
        // Some clients send a PING with each reset.
        self.frame_budget.add_tokens(1);
        Ok(())
    }

    /// Handles a stream error that the peer caused: resets the stream and emits an action that
    /// reports the failure.
    pub(super) fn on_stream_error(
        &mut self,
        id: StreamId,
        code: ErrorCode,
    ) -> Result<(), ErrorCode> {
        self.reset_and_fail(id, code, self.reason_for(code));
        self.charge_reset_budget()
    }

    /// Returns whether a stream is in the idle state, meaning that it was never opened. Always
    /// `false` in the last phase of a graceful shutdown, when new stream IDs are no longer tracked.
    pub(super) fn is_idle_stream(&self, id: StreamId) -> bool {
        self.lifecycle != Lifecycle::Draining && (id > self.last_stream_id || id.is_multiple_of(2))
    }

    pub(super) fn charge_reset_budget(&mut self) -> Result<(), ErrorCode> {
        let may = self.reset_budget.try_acquire(self.clock.now());
        if may { Ok(()) } else { Err(ErrorCode::EnhanceYourCalm) }
    }

    pub(super) fn charge_frame_budget(&mut self) -> Result<(), ErrorCode> {
        let may = self.frame_budget.try_acquire(self.clock.now());
        if may { Ok(()) } else { Err(ErrorCode::EnhanceYourCalm) }
    }
}

/// A reset counts as rapid (CVE-2023-44487) if it cancels an unanswered request within this time.
const RAPID_RESET_THRESHOLD: Duration = Duration::from_secs(1);

/// A change of the initial window size costs one more flood-protection token per this many streams.
const RESIZED_STREAMS_PER_TOKEN: usize = 128;
