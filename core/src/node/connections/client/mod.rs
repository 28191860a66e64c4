//! Client connections on the proxy port, and the rewriting of headers between clients and services.

/// Implements the methods of `Connection` that are the same for all connections that consist of
/// the fields `client` and `exchange`, and so have at most one call.
macro_rules! delegate_to_exchange {
    () => {
        fn role(&self) -> Role {
            Role::Client
        }

        fn call(&self, serial: u64) -> Option<&Call> {
            self.exchange.call(serial)
        }

        fn call_mut(&mut self, serial: u64) -> Option<&mut Call> {
            self.exchange.call(serial)?;
            self.exchange.call_mut()
        }

        fn inspect_calls(&self, inspect: &mut dyn FnMut(u64, &Call)) {
            self.exchange.inspect_call(inspect);
        }

        fn visit_calls(&mut self, visit: &mut dyn FnMut(&mut Call)) {
            self.exchange.call_mut().into_iter().for_each(visit);
        }

        fn admission(&mut self) -> Option<&mut Admission> {
            Some(&mut self.client.admission)
        }

        fn token_endpoints(&self) -> Vec<EndpointId> {
            self.exchange.token_endpoint().into_iter().collect()
        }

        fn tokens_to_reverify(&mut self) -> Vec<(Port, Token)> {
            self.exchange.mark_token_stale().into_iter().collect()
        }

        fn abort_calls(&mut self, _now: Instant) -> VecDeque<Action> {
            self.exchange.abort(&mut self.client, Reason::Draining);
            core::mem::take(&mut self.client.actions)
        }

        fn calls_in_flight(&self) -> usize {
            usize::from(self.exchange.has_request_in_flight())
        }
    };
}

mod chunked_upgrade;
mod exchange;
mod forward;
pub(in crate::node) mod http1;
mod http1_form;
pub(in crate::node) mod http2;
mod max_forwards;
mod redirect;
pub(in crate::node) mod tcp;
mod vary;

use crate::basics::id::{ConnId, WorkerId};
use crate::basics::prelude::*;
use crate::basics::time::{Instant, Monotonic};
use crate::node::connections::admit::Admission;
use crate::node::connections::connection::{Action, Inactivity};
use crate::node::message::CallId;
use crate::node::model::config::NodeConfig;
use crate::protocols::head::RequestHead;
use crate::protocols::rpc::StreamEvent;
use crate::proxy::call::{self, Record, UnsentBody};

/// The state that all requests on one client connection share, including the queue of actions for
/// the worker.
#[derive(Debug)]
pub(in crate::node) struct Client {
    clock: Monotonic,
    id: (WorkerId, ConnId),
    peer: SocketAddr,
    /// The address to which the peer connected, if it is known.
    pub(in crate::node) local_addr: Option<SocketAddr>,
    /// The peer's IP address as text, for `X-Forwarded-For`.
    peer_text: Box<str>,
    /// The scheme of the connection: `http` or `https`.
    scheme: &'static str,
    /// The client certificate, if it is to be forwarded to services.
    certificate: Option<Bytes>,
    /// The number of requests received so far.
    request_count: u64,
    /// A random value that makes this connection's request IDs differ from those of other
    /// connections.
    request_id_salt: u64,
    admission: Admission,
    /// The HTTPS port to redirect all requests to, if the client connected to the redirect port.
    pub(in crate::node) redirect_port: Option<u16>,
    /// Whether the client has used connection-bound authentication (NTLM or Negotiate) on this
    /// connection.
    uses_connection_auth: bool,
    /// Whether the node is shutting down. HTTP/2 clears this flag once it has scheduled GOAWAY.
    is_draining: bool,
    /// Whether a request has left a [`UnsentBody`], which may still be in the action queue.
    has_detached_body: bool,
    /// The number of error pages that wait to be sent.
    pending_error_pages: u8,
    /// When the last request ended, or when the connection was accepted.
    idle_since: Instant,
    /// The time of the last socket event or of the last stream event from a callee.
    last_active: Instant,
    /// The pending actions of the call that is being processed.
    call_actions: VecDeque<call::Action>,
    actions: VecDeque<Action>,
    config: Arc<NodeConfig>,
}

impl Client {
    /// Creates the state for a newly connected client.
    pub(in crate::node) fn new(
        now: Instant,
        id: (WorkerId, ConnId),
        peer: SocketAddr,
        request_id_salt: u64,
        admission: Admission,
    ) -> Self {
        Self {
            clock: Monotonic::starting_at(now),
            id,
            peer,
            local_addr: None,
            peer_text: peer.ip().to_canonical().to_string().into(),
            scheme: "http",
            certificate: None,
            request_count: 0,
            request_id_salt,
            config: Arc::clone(&admission.config),
            admission,
            redirect_port: None,
            uses_connection_auth: false,
            is_draining: false,
            has_detached_body: false,
            pending_error_pages: 0,
            idle_since: now,
            last_active: now,
            call_actions: VecDeque::new(),
            actions: VecDeque::new(),
        }
    }

    /// Returns whether the client is idle or stalled, which makes it a candidate for eviction at
    /// the connection limit. `idle` means that no request is in flight. `waits` means that all
    /// requests are blocked on the client.
    fn eviction_eligibility(&self, idle: bool, waits: bool) -> Option<Inactivity> {
        let stalled = waits.then_some(Inactivity::Stalled(self.last_active));
        let idle = idle.then_some(Inactivity::Idle(self.idle_since));
        idle.or(stalled).filter(|_| self.actions.is_empty())
    }

    /// Creates the log and metrics record for a request whose head has just arrived.
    fn new_request_record(&self, head: &RequestHead) -> Record {
        let id = forward::request_id(&head.fields, self.next_request_id_salt());
        let mut record = Record::new(self.clock.now(), id, Some(head.method.clone()));
        if self.config.log_requests {
            record.path = call::path_for_log(head);
        }
        let peer = self.peer.ip().to_canonical();
        record.client = self.admission.proxies().client_address(peer, &head.fields).or(Some(peer));
        record
    }

    /// Returns the value from which the next request ID is generated. It differs for each request.
    const fn next_request_id_salt(&self) -> u64 {
        self.request_id_salt.wrapping_add(self.request_count)
    }

    /// Builds the node-wide call ID from this connection's ID and the call's serial number.
    const fn call_id(&self, serial: u64) -> CallId {
        CallId { worker: self.id.0, conn: self.id.1, serial }
    }

    /// Passes the rest of a finished request's body to the worker.
    fn detach_body(&mut self, serial: u64, remainder: UnsentBody) {
        self.has_detached_body = true;
        self.actions.push_back(Action::DetachBody(self.call_id(serial), Box::new(remainder)));
    }

    /// Applies a callee's stream event to a remainder that the worker has not taken over yet.
    fn update_detached_body(&mut self, serial: u64, event: &StreamEvent) {
        if !self.has_detached_body {
            return;
        }
        for action in &mut self.actions {
            if let Action::DetachBody(call, remainder) = action
                && call.serial == serial
            {
                remainder.on_callee_event(event);
            }
        }
    }

    /// Converts an action requested by a call into an action for the worker, and queues it. Actions
    /// that do not involve the worker are ignored.
    fn perform_call_action(&mut self, serial: u64, action: call::Action) {
        let call = self.call_id(serial);
        self.actions.push_back(match action {
            call::Action::ToCallee(target, event) => Action::ToCallee(target, call, event),
            call::Action::ReleaseTarget(target, tag) => Action::ReleaseTarget(target, tag),
            call::Action::BeginSession(target, tag) => Action::BeginSession(target, tag),
            call::Action::AvoidTarget(target) => Action::AvoidTarget(target),
            call::Action::MarkBusy(target) => Action::MarkBusy(target),
            // The worker is not involved: `Exchange` handles routing and output to the client.
            // `Over` is unused, because a client's call ends only when its response has been sent.
            call::Action::Route { .. }
            | call::Action::ToCaller(_)
            | call::Action::Refuse(_)
            | call::Action::Finished(_) => return,
        });
    }
}
