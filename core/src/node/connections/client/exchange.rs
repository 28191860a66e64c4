//! One client request and its response, independent of the HTTP version.

mod admission;
mod api;
mod classify;
mod colleagues;
mod local;
mod login;
mod proxy;
mod recheck;
mod registration;
mod tcp;
mod tls_permission;
mod tokens;

use super::Client;
use super::vary::Vary;
use crate::basics::memory::{Buffer, Growth};
use crate::basics::prelude::*;
use crate::basics::reason::{Blame, Reason};
use crate::basics::time::Instant;
use crate::interface::log_event::LogEvent;
use crate::node::connections::admit::AdmittedRegistration;
use crate::node::connections::admit::ConnectMethod;
use crate::node::connections::connection::Action;
use crate::proxy::call::{Call, Caller, Record, ResponseProgress};
use crate::routing::RouteKey;
use admission::SuspendedRequest;
pub(super) use classify::ConnectionReuse;
use local::ErrorPageState;
pub(super) use tokens::PresentedToken;

/// Handles one client request at a time, and owns the call that proxies it.
///
/// All exchanges on a connection share one action queue in [`Client`]. The connection must
/// therefore [poll](Self::poll) this exchange until the queue is empty before it passes input to
/// another exchange.
#[derive(Debug, Default)]
pub(super) struct Exchange {
    request: InFlight,
    /// The serial number of the latest call or check. A retry gets the next number.
    serial: u64,
    /// Whether the connection uses HTTP/2.
    http2: bool,
    /// The verified token of the previous request. It applies only to a request that presents it.
    pub(super) cached_token: Option<Box<PresentedToken>>,
    /// An accepted agent registration, stored until the worker converts this client connection into
    /// an agent connection.
    pub(super) registration: Option<Box<AdmittedRegistration>>,
}

/// All state of one request. It is dropped when the request [finishes](Exchange::finish).
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
struct InFlight {
    /// An agent's registration has no call, unless it is refused.
    call: Option<Box<Call>>,
    /// Whether the request is a gRPC call, so that errors must be sent as a gRPC status.
    grpc: bool,
    /// Whether a gRPC response is in progress and, if interrupted, can be ended with a
    /// `grpc-status` trailer instead of a reset.
    can_end_with_grpc_status: bool,
    /// Whether the request is a CORS preflight that needs no credentials.
    is_exempt_preflight: bool,
    /// How the client has asked for a TCP endpoint, or `None` for an HTTP request.
    connect_method: Option<ConnectMethod>,
    /// Whether the request has passed an allowlist or has presented credentials.
    is_restricted: bool,
    /// Whether the call has passed a check or has a grant, so that any agent may serve it.
    is_checked: bool,
    /// Whether the client has connected to a port that only agents have requested.
    is_on_agent_port: bool,
    /// Whether the client is on the machine of a trial server.
    has_trial_grant: bool,
    /// Whether an error response is an HTML page.
    error_page: ErrorPageState,
    /// What the response must declare in `Vary`.
    vary: Vary,
    /// Whether the request's URL belongs to another endpoint, so that no cache may store the response.
    has_host_of_other_endpoint: bool,
    /// The request, while it waits for a decision.
    suspended: Option<Box<SuspendedRequest>>,
    token: Option<Box<PresentedToken>>,
    /// The request's session, or its means to get one.
    login: Option<Box<login::Login>>,
}

impl Exchange {
    /// Creates the request handler for an HTTP/2 stream. Its calls get serial numbers greater than
    /// `serial`.
    pub(super) fn with_serial(serial: u64) -> Self {
        Self { serial, http2: true, ..Self::default() }
    }

    /// Sets whether the request is a gRPC call. Used for malformed requests, whose head is not
    /// available.
    pub(super) fn with_grpc(self, grpc: bool) -> Self {
        Self { request: InFlight { grpc, ..self.request }, ..self }
    }

    /// Records the routing key and path of the request for the traffic statistics.
    fn record_route(&mut self, key: Option<RouteKey>, target: &[u8]) {
        if let Some(call) = &mut self.request.call {
            call.stats.endpoint = key;
            call.stats.path.set(target);
        }
    }

    const fn next_serial(&mut self) -> u64 {
        self.serial += 1;
        self.serial
    }

    /// Creates and counts the call for a new request, which may be malformed.
    fn open_call(&mut self, client: &mut Client, end: bool, upgrade: bool, mut record: Record) {
        record.http2 = self.http2;
        let limits = &client.config.limits;
        let caller = Caller::Client(limits.response_timeout);
        self.request.call =
            Some(Box::new(Call::new(caller, end, upgrade, limits.replay_bytes, record)));
        client.request_count += 1;
        client.actions.push_back(Action::RequestStarted);
    }

    /// Returns the current call if it has this serial number.
    pub(super) fn call(&self, serial: u64) -> Option<&Call> {
        self.request.call.as_deref().filter(|_| serial == self.serial)
    }

    /// Passes the current call and its serial number to `inspect`, if there is a call.
    pub(super) fn inspect_call(&self, inspect: &mut dyn FnMut(u64, &Call)) {
        if let Some(call) = &self.request.call {
            inspect(self.serial, call);
        }
    }

    /// Describes the data that the request holds, plus the `more` bytes that its connection holds
    /// for it.
    pub(super) fn describe_buffer(&self, client: &Client, more: usize) -> Buffer {
        let registry = &client.admission.snapshot.registry;
        match &self.request.call {
            Some(call) => call.describe_buffer(self.serial, more, |id| registry.memory_account(id)),
            None => Buffer::unattributed(self.serial, more),
        }
    }

    /// Creates an empty reservation in the memory account of the request's endpoint.
    pub(super) fn new_growth(&self, client: &Client) -> Growth {
        new_growth(self.request.call.as_deref(), client)
    }

    /// Returns the call in flight, if any.
    pub(super) fn call_mut(&mut self) -> Option<&mut Call> {
        self.request.call.as_deref_mut()
    }

    /// Fails the call if its response has timed out. The timeout is ignored if the call is only
    /// waiting for the client to send more of the request body, which `owes` indicates.
    pub(super) fn tick(&mut self, client: &mut Client, owes: bool) {
        if let Some(call) = &mut self.request.call {
            call.tick(client.clock.now(), owes, &mut client.call_actions);
        }
        if self.request.login.is_some() {
            self.abort_if_session_expired(client);
        }
    }

    /// Returns when `tick` must next be called.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let call = self.request.call.as_ref()?.deadline();
        self.request
            .login
            .as_ref()
            .map_or(call, |login| call.into_iter().chain(login.expires).min())
    }

    /// Returns whether the request body is needed even after the end of the response.
    pub(super) fn is_duplex(&self) -> bool {
        self.request.call.as_ref().is_some_and(|call| call.is_duplex())
    }

    /// Returns whether the request has failed for lack of an upstream while this node is cut off.
    /// The client should then reconnect, so that a TCP load balancer can choose another node.
    #[inline]
    pub(super) fn needs_another_node(&self, client: &Client) -> bool {
        client.admission.snapshot.is_cut_off
            && self.request.call.as_ref().is_some_and(|call| {
                call.record.reason.is_some_and(|reason| reason.cause().blame == Blame::Route)
            })
    }

    /// Returns whether a request is in flight.
    pub(super) const fn has_request_in_flight(&self) -> bool {
        self.request.call.is_some()
    }

    /// Aborts the request because the client has disconnected or is too slow, or because the node
    /// is shutting down.
    pub(super) fn abort(&mut self, client: &mut Client, reason: Reason) {
        if let Some(call) = &mut self.request.call
            && call.record.reason.is_none()
        {
            call.record.reason = Some(reason);
            if call.record.status == 0 {
                call.record.status = reason.codes().status;
            }
        }
        self.finish(client);
    }

    /// Refuses the request to free its memory. Returns `false` if there is no request, or if it is
    /// too late for an error response.
    pub(super) fn shed(&mut self, client: &mut Client) -> bool {
        let progress = self.request.call.as_ref().map(|call| call.response_progress());
        let can_respond = progress.is_some_and(|progress| progress <= ResponseProgress::Interim);
        if can_respond {
            // The request may have reached the service, and `overloaded` would invite a retry.
            let why = "the node has ended the request because it is short of memory (memory-limit)";
            self.refuse_with_message(client, Reason::UpstreamLost, &why);
        }
        can_respond
    }

    /// Ends the request when its connection closes. It counts as canceled unless the response was
    /// complete.
    pub(super) fn close(&mut self, client: &mut Client) {
        if self
            .request
            .call
            .as_ref()
            .is_some_and(|call| call.response_progress() == ResponseProgress::Ended)
        {
            self.finish(client);
        } else {
            self.abort(client, Reason::Canceled);
        }
    }

    /// Ends the request, and counts and logs it.
    pub(super) fn finish(&mut self, client: &mut Client) {
        let InFlight { call, error_page, token, .. } = core::mem::take(&mut self.request);
        client.pending_error_pages -= u8::from(error_page == ErrorPageState::Sending);
        self.cached_token = token.filter(|token| token.is_current());
        let Some(mut call) = call else { return };
        // An agent whose service is offline may still capture the body.
        if call.record.reason.is_none_or(Reason::is_service_offline)
            && let Some(remainder) = call.take_unsent_body(|call| new_growth(Some(call), client))
        {
            client.detach_body(self.serial, remainder);
        }
        call.on_client_disconnect(&mut client.call_actions);
        // Discard the remaining events for the client, which can no longer receive them.
        while self.poll(client).is_some() {}
        let now = client.clock.now();
        let outcome = call.record.outcome(now, call.credit_stalls());
        client.idle_since = now;
        let sample = call.sample_end(now, client.admission.config.sampling());
        client.actions.push_back(Action::RequestEnded(outcome, sample));
        if client.config.log_requests {
            let request = call.record.into_log_event(now);
            client.actions.push_back(Action::log(LogEvent::Request(request)));
        }
    }
}

fn new_growth(call: Option<&Call>, client: &Client) -> Growth {
    let endpoint = call.and_then(|call| call.stats.endpoint.as_ref());
    let account = endpoint.map(|key| client.admission.snapshot.registry.memory_account(&key.id));
    Growth::new(&client.config.memory, account.unwrap_or_default())
}
