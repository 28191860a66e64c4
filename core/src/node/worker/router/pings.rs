//! Pings: calls that the router makes itself, without a client's request.
//!
//! A service ping tests an ejected target that has stopped responding. A probe is a real request,
//! which such a target would delay until a timeout. The worker therefore first sends `OPTIONS /`,
//! which has no side effects (RFC 9110, section 9.2.1). Any response allows the probe, and only the
//! probe can end the ejection.
//!
//! A session ping asks a tunnel for the session of a UDP flow whose route is silent.

use super::OwnEvent;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::node::message::{CallId, PendingCall};
use crate::protocols::head::{Fields, RequestHead};
use crate::protocols::http1::rules;
use crate::protocols::rpc::StreamEvent;
use crate::routing::{self, RouteKey, Target};
use alloc::collections::BTreeMap;
use core::time::Duration;
use http::{Method, StatusCode};

/// A worker's pings in flight, of which each ejected target has at most one, and each UDP flow a few.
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
    pub(super) purpose: Purpose,
    deadline: Instant,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Purpose {
    /// Tests whether the service behind an ejected target responds.
    Service,
    /// Tests whether a tunnel leads to the [session of a UDP flow](super::flow_moves).
    Session,
}

impl Pings {
    /// Starts a ping of the service behind `target`, which the call `bypassing` would otherwise
    /// have probed.
    pub(super) fn start(
        &mut self,
        now: Instant,
        bypassing: &PendingCall,
        target: Target,
    ) -> OwnEvent {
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
        // The target `*` crashes Node.js services that pass it to a URL parser.
        let head = RequestHead::new(Method::OPTIONS, b"/", fields);
        let request = PendingCall { call: bypassing.call, endpoint, tried: None, head, end: true };
        self.send(now, Purpose::Service, request, target)
    }

    /// Starts a ping with any request, on the connection of that request's call.
    pub(super) fn send(
        &mut self,
        now: Instant,
        purpose: Purpose,
        request: PendingCall,
        target: Target,
    ) -> OwnEvent {
        let PendingCall { call, endpoint, head, end, .. } = request;
        let call = CallId { serial: SERIAL_MIN + self.sent_count, ..call };
        self.sent_count += 1;
        let ping = Ping { call, endpoint, target, purpose, deadline: now + TIMEOUT };
        self.in_flight.insert(call.serial, ping);
        OwnEvent { target, call, event: StreamEvent::Request { head, end } }
    }

    /// Handles a stream event from the target of a ping. If the event ends the ping, returns the
    /// ping and whether it has succeeded.
    pub(super) fn on_event(&mut self, call: CallId, event: &StreamEvent) -> Option<(Ping, bool)> {
        let has_succeeded = match (self.in_flight.get(&call.serial)?.purpose, event) {
            // A service that accepts only gRPC rejects the ping in this way.
            (Purpose::Service, StreamEvent::Reset(reset)) => reset.reason == Reason::BadResponse,
            (Purpose::Service, StreamEvent::Response { .. }) => true,
            (Purpose::Session, StreamEvent::Reset(_)) => false,
            (Purpose::Session, StreamEvent::Response { head, .. }) => {
                head.status == StatusCode::SWITCHING_PROTOCOLS
            }
            _ => return None,
        };
        Some((self.in_flight.remove(&call.serial)?, has_succeeded))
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
