//! Service pings: tests an ejected target that has stopped responding, without a client's request.
//!
//! A probe is a real request, which such a target would delay until a timeout. The worker therefore
//! first sends `OPTIONS /`, which has no side effects (RFC 9110, section 9.2.1). Any response allows
//! the probe, and only the probe can end the ejection.

use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::node::message::{CallId, PendingCall};
use crate::protocols::head::{Fields, RequestHead};
use crate::protocols::http1::rules;
use crate::protocols::rpc::StreamEvent;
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
pub(super) struct Ping {
    pub(super) call: CallId,
    pub(super) endpoint: RouteKey,
    pub(super) target: Target,
    deadline: Instant,
}

/// A stream event of a ping, which the worker must send.
#[derive(Debug)]
pub(in crate::node::worker) struct PingEvent {
    pub(in crate::node::worker) target: Target,
    pub(in crate::node::worker) call: CallId,
    pub(in crate::node::worker) event: StreamEvent,
}

impl Pings {
    /// Starts a ping of the service behind `target`, which the call `bypassing` would otherwise
    /// have probed.
    pub(super) fn start(
        &mut self,
        now: Instant,
        bypassing: &PendingCall,
        target: Target,
    ) -> PingEvent {
        let endpoint = bypassing.endpoint.clone();
        let mut fields = Fields::new();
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
        let call = CallId { serial: SERIAL_MIN + self.sent_count, ..bypassing.call };
        self.sent_count += 1;
        self.in_flight
            .insert(call.serial, Ping { call, endpoint, target, deadline: now + TIMEOUT });
        // The target `*` crashes Node.js services that pass it to a URL parser.
        let head = RequestHead::new(Method::OPTIONS, b"/", fields);
        PingEvent { target, call, event: StreamEvent::Request { head, end: true } }
    }

    /// Handles a stream event from the target of a ping. If the event ends the ping, returns the
    /// ping and whether the service has responded.
    pub(super) fn on_event(&mut self, call: CallId, event: &StreamEvent) -> Option<(Ping, bool)> {
        let has_responded = if let StreamEvent::Reset(reset) = event {
            // A service that accepts only gRPC rejects the ping in this way.
            reset.reason == Reason::BadResponse
        } else if matches!(event, StreamEvent::Response { .. }) {
            true
        } else {
            return None;
        };
        Some((self.in_flight.remove(&call.serial)?, has_responded))
    }

    /// Removes and returns a ping that has timed out.
    pub(super) fn expire(&mut self, now: Instant) -> Option<Ping> {
        let oldest = self.in_flight.first_entry()?;
        (oldest.get().deadline <= now).then(|| oldest.remove())
    }

    pub(super) const fn is_ping(call: CallId) -> bool {
        call.serial >= SERIAL_MIN
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.in_flight.first_key_value().map(|(_, ping)| ping.deadline)
    }
}

/// The first serial number of a ping. Those of other calls are counters or 62-bit stream IDs.
const SERIAL_MIN: u64 = 1 << 63;
const TIMEOUT: Duration = Duration::from_secs(10);
const USER_AGENT: &str = concat!("pico-health-check/", env!("CARGO_PKG_VERSION"));
