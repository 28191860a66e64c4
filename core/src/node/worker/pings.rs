//! Service pings: tests an ejected target that has stopped responding, without a client's request.
//!
//! A probe is a real request, which such a target would delay until a timeout. The worker therefore
//! first sends `OPTIONS /`, which has no side effects (RFC 9110, section 9.2.1). Any response allows
//! the probe, and only the probe can end the ejection.

use super::Worker;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::node::message::{CallId, PendingCall};
use crate::protocols::head::{Fields, RequestHead};
use crate::protocols::http1::rules;
use crate::protocols::rpc::{Reset, StreamEvent};
use crate::routing::{self, RouteKey, Target};
use alloc::collections::BTreeMap;
use core::time::Duration;
use http::Method;

/// A worker's pings in flight, of which each ejected target has at most one.
#[derive(Default, Debug)]
pub(super) struct Pings {
    /// The pings by serial number, which is also the order of their deadlines.
    in_flight: BTreeMap<u64, Ping>,
    sent_count: u64,
}

#[derive(Debug)]
struct Ping {
    call: CallId,
    endpoint: RouteKey,
    target: Target,
    deadline: Instant,
}

impl Pings {
    pub(super) const fn is_ping(call: CallId) -> bool {
        call.serial >= SERIAL_MIN
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.in_flight.first_key_value().map(|(_, ping)| ping.deadline)
    }
}

impl Worker {
    /// Pings the service behind `target`, which the call `bypassing` would otherwise have probed.
    pub(super) fn send_ping(&mut self, bypassing: &PendingCall, target: Target) {
        let (endpoint, mut fields) = (bypassing.endpoint.clone(), Fields::new());
        // The agent's access rule may require the client's address.
        for name in ["host", rules::CLIENT_IP_HEADER] {
            if let Some(value) = bypassing.head.fields.get(name) {
                fields.push(name.as_bytes(), value);
            }
        }
        fields.push(b"user-agent", USER_AGENT.as_bytes());
        if target.is_remote() {
            fields.push(routing::HEADER.as_bytes(), endpoint.encode().as_str().as_bytes());
        }
        let call = CallId { serial: SERIAL_MIN + self.pings.sent_count, ..bypassing.call };
        self.pings.sent_count += 1;
        let deadline = self.clock.now() + TIMEOUT;
        self.pings.in_flight.insert(call.serial, Ping { call, endpoint, target, deadline });
        // The target `*` crashes Node.js services that pass it to a URL parser.
        let head = RequestHead::new(Method::OPTIONS, b"/", fields);
        self.send_to_callee(target, call, StreamEvent::Request { head, end: true });
    }

    /// Handles a stream event from the target of a ping.
    pub(super) fn on_ping_event(&mut self, call: CallId, event: &StreamEvent) {
        if let StreamEvent::Reset(reset) = event {
            // A service that accepts only gRPC rejects the ping in this way.
            self.finish_ping(call.serial, reset.reason == Reason::BadResponse);
        } else if matches!(event, StreamEvent::Response { .. }) {
            self.finish_ping(call.serial, true);
        }
    }

    pub(super) fn tick_pings(&mut self, now: Instant) {
        while let Some((&serial, ping)) = self.pings.in_flight.first_key_value()
            && ping.deadline <= now
        {
            self.finish_ping(serial, false);
        }
    }

    fn finish_ping(&mut self, serial: u64, responded: bool) {
        let Some(Ping { call, endpoint, target, .. }) = self.pings.in_flight.remove(&serial) else {
            return;
        };
        self.health.record_ping(self.clock.now(), &endpoint, target, responded);
        // The target ignores the reset if the call has already ended.
        let reset = Reset { reason: Reason::Canceled, started: true };
        self.send_to_callee(target, call, StreamEvent::Reset(reset));
    }
}

/// The first serial number of a ping. Those of other calls are counters or 62-bit stream IDs.
const SERIAL_MIN: u64 = 1 << 63;
const TIMEOUT: Duration = Duration::from_secs(10);
const USER_AGENT: &str = concat!("pico-health-check/", env!("CARGO_PKG_VERSION"));
