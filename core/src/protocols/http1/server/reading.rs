//! Reading requests from an HTTP/1 client.

use super::{Action, Exchange, Lifecycle, Machine, Request};
use crate::basics::reason::Reason;
use crate::protocols::head::{RequestHead, valid_name};
use crate::protocols::http1::connection::{BodyError, ReadState, Timer, WriteState};
use crate::protocols::http1::framing;
use crate::protocols::http1::head::{self, HeadProgress, ParseError, Syntax};
use bytes::BytesMut;
use core::time::Duration;
use http::{Method, Version};

impl Machine {
    /// Processes as much buffered input as the current state and the flow-control credit allow.
    pub(super) fn read(&mut self) {
        while match &self.conn.read_state {
            ReadState::Head(start) => self.read_head(*start),
            ReadState::Body(_) => self.read_body(),
            ReadState::Raw => self.conn.read_raw(),
            ReadState::Discard => {
                self.conn.input = BytesMut::new();
                false
            }
            ReadState::Idle
            | ReadState::UpgradePending
            | ReadState::Done
            | ReadState::RawDone
            | ReadState::Closed => false,
        } {}
    }

    /// Clears the state of the previous request and waits for the next one.
    pub(super) fn await_head(&mut self) {
        self.exchange = Exchange::default();
        self.conn.write_state = WriteState::Idle;
        self.conn.read_state = ReadState::Head(HeadProgress::default());
        self.set_head_timer(self.conn.limits.idle_timeout);
    }

    /// Discards all further input from the client.
    pub(super) fn discard_input(&mut self) {
        self.conn.read_state = ReadState::Discard;
    }

    fn set_head_timer(&mut self, span: Duration) {
        self.conn.timers.set(Timer::Head, self.conn.clock.now() + span);
    }

    fn read_head(&mut self, mut start: HeadProgress) -> bool {
        if !start.skip_empty_line(&mut self.conn.input) {
            self.conn.read_state = ReadState::Head(start);
            if self.conn.eof {
                self.conn.close_gracefully(Reason::Closed);
            }
            return false;
        }
        if !start.has_started {
            start.has_started = true;
            if self.lifecycle != Lifecycle::New || self.draining {
                self.set_head_timer(self.conn.limits.head_timeout);
            }
        }
        let bytes_max = self.conn.limits.head_bytes;
        if !self.conn.input.get(..1).is_some_and(valid_name) {
            self.reject(Reason::BadRequest);
            return true;
        }
        if start.scanner.is_at_start() && self.parse_request_head(bytes_max).is_ok() {
            return true;
        }
        match start.scanner.find_section_end(&self.conn.input, bytes_max, Syntax::Strict) {
            Ok(Some(end)) => {
                self.parse_request_head(end).unwrap_or_else(|flaw| self.reject(flaw.reason()));
            }
            Ok(None) => {
                self.conn.read_state = ReadState::Head(start);
                if self.conn.eof {
                    self.conn.close_gracefully(Reason::ConnectionLost);
                }
                return false;
            }
            Err(ParseError::TooLarge) => {
                let within = self.conn.input.get(..bytes_max).unwrap_or_default();
                let target = start.scanner.is_in_first_line() && within.contains(&b' ');
                self.reject(if target { Reason::TargetTooLong } else { Reason::HeadTooLarge });
            }
            Err(ParseError::Malformed) => self.reject(Reason::BadRequest),
        }
        true
    }

    /// Parses a request head of at most `bytes_max` bytes and starts its exchange.
    fn parse_request_head(&mut self, bytes_max: usize) -> Result<(), ParseError> {
        let parsed = head::parse_request(&mut self.conn.input, bytes_max, &self.conn.limits);
        parsed.map(|(head, version)| self.begin_exchange(head, version))
    }

    /// Validates a parsed request head and starts its exchange.
    fn begin_exchange(&mut self, head: RequestHead, version: Version) {
        self.exchange = Exchange {
            version,
            method: head.method.clone(),
            keep_alive: framing::is_persistent(&head.fields, version),
            ..Exchange::default()
        };
        let connects = self.accepts_connect && head.method == Method::CONNECT;
        let framing = if connects { framing::for_connect } else { framing::for_request };
        let body = match framing(&head, version) {
            Ok(body) => body,
            Err(reason) => {
                self.discard_input();
                return self.reject(reason);
            }
        };
        let upgrade = connects
            || framing::offers_supported_upgrade(
                &head,
                version,
                body,
                self.conn.limits.replay_bytes,
            );
        let behind = ReadState::after_head(body, &head.fields, Syntax::Strict);
        self.conn.read_state =
            if upgrade && body.is_empty() { ReadState::UpgradePending } else { behind };
        self.exchange.offers_upgrade = upgrade;
        self.exchange.expects_continue = framing::expects_continue(&head, version, body);
        self.lifecycle = Lifecycle::Reused;
        self.conn.write_state = WriteState::Awaiting;
        self.conn.credit = 0;
        self.conn.timers.clear(Timer::Head);
        let end = body.is_empty() && !upgrade;
        self.conn.actions.push_back(Action::Request(Request { head, version, end, upgrade }));
    }

    /// Pauses reading after the body of an upgrade request. The end of the body is not signaled,
    /// because data of the new protocol may follow.
    fn pause_for_upgrade(&mut self) {
        self.conn.read_state = ReadState::UpgradePending;
        if let Some(Action::Data { bytes, end }) = self.conn.actions.back_mut() {
            *end = false;
            if bytes.is_empty() {
                self.conn.actions.pop_back();
            }
        }
    }

    fn read_body(&mut self) -> bool {
        match self.conn.read_body() {
            Ok(more) => {
                // A client that has started sending the body is no longer waiting for `100
                // Continue`.
                self.exchange.expects_continue &= !more;
                if self.exchange.offers_upgrade && matches!(self.conn.read_state, ReadState::Done) {
                    self.pause_for_upgrade();
                }
                return more;
            }
            Err(BodyError::Invalid(ParseError::Malformed)) => self.reject(Reason::BadFraming),
            Err(BodyError::Invalid(ParseError::TooLarge)) => self.reject(Reason::HeadTooLarge),
            Err(BodyError::Truncated) => {
                // A client that has received a response head may stop sending the body and still
                // expect the rest of the response (RFC 9112, section 9.5).
                if matches!(self.conn.write_state, WriteState::Idle | WriteState::Awaiting) {
                    self.on_client_abandoned();
                }
                return false;
            }
        }
        true
    }
}
