//! Reading responses from an HTTP/1 server.

use super::{Action, Machine};
use crate::basics::reason::Reason;
use crate::protocols::head::ResponseHead;
use crate::protocols::http1::connection::{BodyError, Connection, ReadState, WriteState};
use crate::protocols::http1::defect::{Cause, Defect};
use crate::protocols::http1::head::{self, HeadProgress, Syntax};
use crate::protocols::http1::{framing, rules};
use bytes::BytesMut;
use http::{StatusCode, Version};

impl Machine {
    /// Buffers bytes from the server.
    ///
    /// Data that arrives on a reused connection before any of the request was sent is not a
    /// response to that request. For example, it may be a 408 with which the server closes an idle
    /// connection.
    pub(super) fn receive(&mut self, bytes: BytesMut) {
        if self.reused && !self.exchange.has_sent_request_bytes {
            return self.close_lost();
        }
        self.exchange.has_response_bytes = true;
        self.conn.input.unsplit(bytes);
    }

    /// Processes as much buffered input as the current state and the flow-control credit allow.
    pub(super) fn read(&mut self) {
        while match self.conn.read_state {
            ReadState::Idle => self.read_idle(),
            ReadState::Head(ref mut start) => {
                let begun = start.skip_empty_line(&mut self.conn.input);
                (begun || self.conn.eof) && !self.has_early_upgrade_response() && self.read_head()
            }
            ReadState::Body(_) => self.conn.read_body().unwrap_or_else(|broken| {
                self.reject_response(Defect::for_response(match broken {
                    BodyError::Invalid(_) => Cause::Chunk,
                    BodyError::Truncated => Cause::ShortBody,
                }));
                false
            }),
            ReadState::Raw => self.conn.read_raw(),
            ReadState::Done
            | ReadState::RawDone
            | ReadState::Closed
            | ReadState::UpgradePending
            | ReadState::Discard => false,
        } {}
    }

    /// Closes an idle connection if the server sends data or FIN.
    fn read_idle(&mut self) -> bool {
        if !self.conn.input.is_empty() {
            self.conn.close(Reason::BadResponse);
        } else if self.conn.eof {
            self.conn.close_gracefully(Reason::Closed);
        }
        false
    }

    fn read_head(&mut self) -> bool {
        let Connection { read_state, input, limits, eof, .. } = &mut self.conn;
        let ReadState::Head(start) = read_state else { return false };
        if start.scanner.is_at_start()
            && let Ok((head, version)) =
                head::parse_response(input, limits.head_bytes, false, limits)
        {
            self.on_response_head(head, version);
            return true;
        }
        let end = match start.scanner.find_section_end(input, limits.head_bytes, Syntax::Lenient) {
            Ok(Some(end)) => end,
            Ok(None) => {
                match (*eof, input.is_empty()) {
                    (false, _) => {}
                    (true, true) => self.close_lost(),
                    (true, false) => {
                        let defect = Defect::diagnose_head(input, limits.head_fields);
                        self.reject_response(defect);
                    }
                }
                return false;
            }
            Err(_) => {
                self.reject_response(Defect::for_response(Cause::TooLong));
                return false;
            }
        };
        let parsed = head::parse_response(input, end, start.scanner.is_folded(), limits);
        if let Ok((head, version)) = parsed {
            self.on_response_head(head, version);
        } else {
            let head = input.get(..end).unwrap_or_default();
            let defect = Defect::diagnose_head(head, limits.head_fields);
            self.reject_response(defect);
        }
        true
    }

    /// Handles a complete response head.
    fn on_response_head(&mut self, head: ResponseHead, version: Version) {
        if !rules::connection_options_within_limit(&head.fields) {
            self.reject_response(Defect::for_header("Connection", Cause::Options));
        } else if head.status == StatusCode::SWITCHING_PROTOCOLS {
            self.switch_protocols(head);
        } else if head.status.is_informational() {
            self.on_interim_response(head);
        } else {
            self.on_final_response(head, version);
        }
    }

    fn on_interim_response(&mut self, head: ResponseHead) {
        self.exchange.interim_count += 1;
        if self.exchange.interim_count > rules::INTERIM_RESPONSES_MAX {
            return self.reject_response(Defect::for_response(Cause::Interim));
        }
        self.exchange.awaits_continue &= head.status != StatusCode::CONTINUE;
        self.conn.read_state = ReadState::Head(HeadProgress::default());
        self.conn.actions.push_back(Action::Response { head, end: false });
    }

    /// Handles a 101 response: switches both directions to raw bytes if the request offered that
    /// upgrade.
    fn switch_protocols(&mut self, head: ResponseHead) {
        let granted =
            framing::accepts_offered_upgrade(&head.fields, &self.exchange.offered_upgrades);
        if self.conn.write_state != WriteState::Awaiting || !granted {
            return self.reject_response(Defect::for_header("Upgrade", Cause::Switch));
        }
        self.conn.read_state = ReadState::Raw;
        self.conn.write_state = WriteState::Raw;
        self.conn.actions.push_back(Action::Response { head, end: false });
    }

    fn on_final_response(&mut self, mut head: ResponseHead, version: Version) {
        let says = |name| head.fields.get(name).is_some();
        let codings = head.fields.all("transfer-encoding").count();
        let doubtful = codings > usize::from(!says("content-length"));
        let body = match framing::for_response(&mut head, version, &self.exchange.method) {
            Ok(body) => body,
            Err(_) if head.fields.get("transfer-encoding").is_some() => {
                return self
                    .reject_response(Defect::for_header("Transfer-Encoding", Cause::Coding));
            }
            Err(_) => {
                return self.reject_response(Defect::for_header("Content-Length", Cause::Length));
            }
        };
        if self.conn.write_state == WriteState::Awaiting {
            self.conn.write_state = WriteState::Done;
        }
        let persistent = framing::is_persistent(&head.fields, version);
        let clear =
            body != framing::BodyFraming::UntilClose && !self.exchange.awaits_continue && !doubtful;
        self.exchange.keep_alive &= persistent && clear;
        let success = head.status.is_success();
        let sending = self.exchange.keep_alive && self.conn.write_state != WriteState::Done;
        self.exchange.is_body_accepted = sending && rules::accepts_request_body(&head);
        self.exchange.is_body_rejected = self.exchange.has_body && !success;
        self.conn.read_state = ReadState::after_head(body, &head.fields, Syntax::Lenient);
        self.conn.actions.push_back(Action::Response { head, end: body.is_empty() });
    }
}
