//! Holding, retrying and failing calls whose connection to the service has failed.

use super::diagnosis::report_mismatch;
use super::{CallContext, CallId};
use crate::agent::backends::BackendKey;
use crate::agent::io::Timer;
use crate::agent::settings::describe_unix_socket_fault;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::interface::host::Fault;
use crate::protocols::rpc::Reset;
use crate::proxy::call::ResponseProgress;

impl CallContext<'_> {
    /// Handles a call for which no connection to its service could be established: holds the call
    /// if it has time left to retry, and fails it otherwise.
    pub(crate) fn on_unreachable(&mut self, id: CallId, fault: Fault) {
        let Some(call) = self.calls.get_mut(id) else { return };
        let backend = call.route.backend;
        self.listeners.set_unreachable(self.io, backend, fault);
        if let Some(mismatch) = call.mismatch_detector.on_unreachable(fault) {
            report_mismatch(self.io, self.listeners, backend, mismatch);
        }
        call.route.mark_disconnected();
        // With HTTP/2, a timeout can also concern a service that accepts connections.
        if matches!(fault, Fault::TimedOut | Fault::Unreachable)
            && !call.route.http2
            && self.listeners.backend(backend).in_process_transport.is_none()
            && !self.listeners.is_route_backend(backend)
        {
            self.calls.unresponsive_listeners.push((backend.listener, fault));
        }
        let cause = describe_unix_socket_fault(&self.listeners.backend(backend).name, fault);
        self.calls.with_capture(id, |_, tap| {
            tap.failure_detail = Some(cause.map_or_else(|| fault.to_string(), String::from));
        });
        if self.check_retry_deadline(id) {
            self.hold_for_retry(backend, id);
        }
    }

    /// Returns the held calls of a backend that must try to connect now: all of them if the service
    /// is reachable again, and otherwise one. Fails the calls that have no time left.
    pub(crate) fn held_calls_to_retry(&mut self, backend: BackendKey) -> Vec<CallId> {
        let is_back = !self.listeners.backend(backend).unreachable;
        let mut released = Vec::new();
        for id in self.calls.held_for_retry.remove(&backend).unwrap_or_default() {
            if is_back && self.calls.get_mut(id).is_some() {
                released.push(id);
            } else if self.check_retry_deadline(id) {
                if released.is_empty() {
                    released.push(id);
                } else {
                    self.hold_for_retry(backend, id);
                }
            }
        }
        released
    }

    /// Returns `true` if a call without a connection has time left to retry, and fails it otherwise.
    fn check_retry_deadline(&mut self, id: CallId) -> bool {
        let Some(call) = self.calls.get_mut(id) else { return false };
        let has_time = self.io.now() < call.retry_until;
        let started = call.request.may_have_reached_service();
        if !has_time {
            self.reset_unreachable(id, started);
        }
        has_time
    }

    fn hold_for_retry(&mut self, backend: BackendKey, id: CallId) {
        self.calls.held_for_retry.entry(backend).or_default().push_back(id);
        self.io.timers.schedule(Timer::ServiceRetry(backend), Some(self.io.now() + RETRY_INTERVAL));
    }

    /// Fails a call in flight because its service has stopped answering liveness probes.
    pub(crate) fn fail_unresponsive(&mut self, id: CallId) {
        let Some(call) = self.calls.get_mut(id) else { return };
        self.listeners.set_unreachable(self.io, call.route.backend, Fault::TimedOut);
        self.reset_unreachable(id, true);
    }

    /// Fails a call whose service is unreachable. For a path route, the node gets another reason, so
    /// that it retries the call but keeps using the tunnel for the other paths.
    fn reset_unreachable(&mut self, id: CallId, started: bool) {
        let is_route = self
            .calls
            .get_mut(id)
            .is_some_and(|call| self.listeners.is_route_backend(call.route.backend));
        let reason = if is_route { Reason::RouteUnreachable } else { Reason::ServiceUnreachable };
        self.fail(id, Reset { reason, started }, Reason::ServiceUnreachable);
    }

    /// Handles a connection failure during a call. Returns `true` if the call must be retried on
    /// another connection, and otherwise finishes it.
    pub(crate) fn retry_or_fail(
        &mut self,
        id: CallId,
        reason: Reason,
        may_retry: bool,
        sent: bool,
    ) -> bool {
        let Some(call) = self.calls.get_mut(id) else { return false };
        call.route.mark_disconnected();
        if call
            .request
            .try_prepare_retry(may_retry && call.response_progress == ResponseProgress::None, sent)
        {
            return true;
        }
        let started = call.request.may_have_reached_service();
        let backend = call.route.backend;
        if reason == Reason::ConnectionLost
            && call.response_progress == ResponseProgress::None
            && let Some(mismatch) =
                call.mismatch_detector.on_closed(self.listeners.backend(backend))
        {
            report_mismatch(self.io, self.listeners, backend, mismatch);
        }
        if call.response_progress < ResponseProgress::HeadersSent && reason == Reason::WriteTimeout
        {
            // Report `UpstreamTimeout` instead of `WriteTimeout`, which the node would take for a
            // failure of the tunnel rather than of the service.
            self.fail(id, Reset { reason: Reason::UpstreamTimeout, started }, reason);
        } else if call.response_progress < ResponseProgress::HeadersSent {
            // Report `BadResponse`, unless the request's own framing caused the failure.
            let is_request_error = reason == Reason::BadFraming;
            self.reset(id, if is_request_error { reason } else { Reason::BadResponse }, started);
        } else if call.response_progress == ResponseProgress::Ended {
            // The service responded in full and closed without reading the rest of the request.
            self.stop_request_body(id);
        } else {
            self.reset(id, reason, true);
        }
        false
    }
}

/// The interval between attempts to connect, however many calls are held.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
