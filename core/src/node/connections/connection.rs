//! The interface between a worker and its connections, independent of their protocol.

use crate::access::auth::{Revocation, Token, TokenName};
use crate::basics::id::InstanceId;
use crate::basics::memory::{Buffer, BufferOwner};
use crate::basics::outbox::Outbox;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::basics::unix_time::UnixTime;
use crate::interface::host::{Event, Port};
use crate::interface::log_event::{DisconnectReason, LogEvent};
use crate::interface::resource_limit::ResourceLimit;
use crate::node::api::admin;
use crate::node::connections::admit::{Admission, AdmittedRegistration};
use crate::node::connections::check::{Check, Decision};
use crate::node::message::{CallId, PendingCall};
use crate::protocols::http1::server::Request;
use crate::protocols::rpc::StreamEvent;
use crate::proxy::call::{Call, Outcome, RoutingResult, UnsentBody};
use crate::proxy::local_response::Reply;
use crate::proxy::traffic::Sample;
use crate::routing::{EndpointId, LoadTag, RouteKey, Target, TunnelState};

/// One connection of a worker. To add a kind of connection, implement this trait and add a variant
/// to the worker's `Kind`.
///
/// The worker may deliver inputs in any order, and polls the connection until it has no more
/// actions before going idle. A connection ignores inputs that do not apply to it, as the default
/// methods do.
pub(in crate::node) trait Connection {
    /// Starts a connection that does not wait for a request, once its quota check is complete.
    fn start(&mut self, _now: Instant) {}

    /// Handles a socket event.
    fn on_socket_event(&mut self, now: Instant, event: Event);

    /// Handles the completion of an outgoing connection attempt.
    fn on_connected(&mut self, _now: Instant) {}

    /// Records that the connection uses TLS, and the client certificate, if any. Called before any
    /// data is delivered.
    fn on_tls_established(&mut self, _certificate: Option<Bytes>) {}

    /// Fires the timers that have expired.
    fn tick(&mut self, now: Instant);

    /// Returns the next action for the worker.
    ///
    /// Tunnels encode their pending frames here, so that the frames of one event loop turn share a
    /// WebSocket message. Handle all other inputs of the turn before polling.
    fn poll(&mut self) -> Option<Action>;

    /// Returns when `tick` must next be called.
    fn deadline(&self) -> Option<Instant>;

    /// Returns the bytes that are waiting to be written to the socket.
    fn outbox(&self) -> Option<&Outbox>;

    /// Returns the read capacity: how many bytes the connection can accept now.
    fn read_capacity(&self) -> usize;

    /// Returns the minimum round-trip time, if the connection is a tunnel that has measured it.
    fn min_rtt(&self) -> Option<Duration> {
        None
    }

    /// Returns `true` if the connection is a tunnel on which several transfers wait to be sent.
    fn is_contended(&self) -> bool {
        false
    }

    /// Returns the connection's current role.
    fn role(&self) -> Role;

    /// Handles the start of the next step of the node's graceful shutdown.
    fn drain(&mut self, now: Instant, step: ShutdownStep);

    /// Asks the peer to move to a new connection, without interrupting calls in flight. Called when
    /// the connection's encryption keys approach their usage limit, or to shed load.
    fn request_reconnect(&mut self, _now: Instant) {}

    /// Returns whether the connection is closed and will start no more calls.
    fn is_closed(&self) -> bool;

    /// Returns whether the connection was closed before all its output was written. Connections
    /// that send only frames or responses with a length need not report this: the peer detects it.
    fn was_truncated(&self) -> bool {
        false
    }

    /// Sets the wall-clock time, which is used for the `Date` header of responses.
    fn set_unix_time(&mut self, _now: Instant, _unix_time: UnixTime) {}

    /// Delivers the routing result that [`Action::RouteCall`] requested, for the call with serial
    /// number `serial`. Returns `false` if the caller no longer waits for the call, which must then
    /// not be sent.
    fn on_routed(
        &mut self,
        _now: Instant,
        _serial: u64,
        _placement: Option<RoutingResult>,
    ) -> bool {
        false
    }

    /// Takes the place of [`on_routed`](Self::on_routed) if a client's call has no upstream because
    /// its endpoint serves the other of the two protocols, HTTP and TCP.
    fn on_wrong_protocol(&mut self, _now: Instant, _serial: u64) {}

    /// Returns the call with this serial number, if it arrived on this connection and is in flight.
    fn call(&self, _serial: u64) -> Option<&Call> {
        None
    }

    /// Like [`call`](Self::call), for a change that causes no action.
    fn call_mut(&mut self, _serial: u64) -> Option<&mut Call> {
        None
    }

    /// Passes each call in flight that arrived on this connection to `visit`.
    fn visit_calls(&mut self, _visit: &mut dyn FnMut(&mut Call)) {}

    /// Passes each call and its serial number to `inspect`.
    fn inspect_calls(&self, _inspect: &mut dyn FnMut(u64, &Call)) {}

    /// Handles a stream event from the callee, for the call with serial number `serial`.
    fn on_callee_event(&mut self, _now: Instant, _serial: u64, _event: StreamEvent) {}

    /// Delivers the response to an admin request ([`Action::AdminRequest`]) or gossip sync request
    /// ([`Action::SyncRequest`]).
    fn on_reply(&mut self, _now: Instant, _reply: Reply) {}

    /// Delivers the result of an [`Action::Check`]. A connection also receives a decision if its
    /// [`Action::RouteCall`] exceeds a rate limit, and for each of its
    /// [`tokens_to_reverify`](Self::tokens_to_reverify).
    fn on_decision(&mut self, _now: Instant, _decision: &Decision) {}

    /// Ends the calls that the current snapshot no longer admits, and returns their number.
    fn recheck_access(&mut self, _now: Instant) -> usize {
        0
    }

    /// Handles a revocation by an operator.
    fn on_revocation(&mut self, _now: Instant, _revocation: &Revocation) {}

    /// Returns the endpoints for which the connection uses tokens or awaits their verification.
    fn token_endpoints(&self) -> Vec<EndpointId> {
        Vec::new()
    }

    /// Returns the tokens in use, which must be verified again because keys or rules have changed.
    fn tokens_to_reverify(&mut self) -> Vec<(Port, Token)> {
        Vec::new()
    }

    /// Returns the state that admits the requests of a client or an agent.
    fn admission(&mut self) -> Option<&mut Admission> {
        None
    }

    /// Aborts all calls in flight because the worker is dropping the connection. Returns the
    /// remaining actions, of which the worker uses only those for metrics and logging.
    fn abort_calls(&mut self, _now: Instant) -> VecDeque<Action> {
        VecDeque::new()
    }

    /// Returns whether and since when the peer has been idle, silent or stalled. Such connections
    /// are candidates for eviction at the connection limit.
    fn eviction_eligibility(&self) -> Option<Inactivity> {
        None
    }

    /// Closes the connection at once, to free a slot for a new one.
    fn evict(&mut self, _now: Instant) {}

    /// Adds the data that the connection holds to `buffers`, for the memory budget.
    fn list_buffers(&self, buffers: &mut Vec<Buffer>) {
        buffers.push(Buffer::shared(self.outbox().map_or(0, Outbox::memory_bytes)));
    }

    /// Frees a [listed](Self::list_buffers) buffer at once, by resetting its call.
    fn shed_buffer(&mut self, _now: Instant, _owner: BufferOwner) {}

    /// Returns the number of calls in flight that arrived on this connection.
    fn calls_in_flight(&self) -> usize {
        0
    }
}

/// Why a connection is a candidate for eviction (idle, no first request yet, or stalled), and since
/// when.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::node) enum Inactivity {
    /// No request is in flight, so closing the connection loses nothing.
    Idle(Instant),
    /// An agent or operator has not sent its first request yet. It gets a short time to do so
    /// before it can be evicted.
    AwaitingFirstRequest(Instant),
    /// All requests are blocked until the peer sends or reads more data.
    Stalled(Instant),
}

/// An action that a connection requests from its worker.
#[derive(Debug)]
pub(in crate::node) enum Action {
    /// Choose a target for this call, report it with [`Connection::on_routed`], and start the call
    /// there. The second field is the subject of the caller's token, if tokens are rate limited.
    RouteCall(Box<PendingCall>, Option<TokenName>),
    /// Decide on a suspended request, and deliver the result with [`Connection::on_decision`].
    Check(Check),
    /// Log an event of a login.
    LogLogin(Box<crate::node::model::login::LoginEvent>),
    /// Send a stream event of a call to the callee.
    ToCallee(Target, CallId, StreamEvent),
    /// Send a stream event of a call to the caller.
    ToCaller(CallId, StreamEvent),
    /// Forward the rest of this call's request body, for which the client no longer waits.
    DetachBody(CallId, Box<UnsentBody>),
    /// A proxied call has ended, so the load balancer counts one call fewer in flight at this
    /// target.
    ReleaseTarget(Target, LoadTag),
    /// A proxied call has become a session, which the load balancer counts apart from requests.
    BeginSession(Target, LoadTag),
    /// This target is full, or its agent cannot reach its service. Prefer other targets for a while.
    AvoidTarget(Target),
    /// The state of this tunnel for the endpoint: before [`AddUpstream`](Self::AddUpstream), and
    /// after each change.
    ReportTunnelState(RouteKey, Box<TunnelState>),
    /// Something has happened to an agent that belongs in the history.
    ReportHistory(Box<crate::node::connections::history::Report>),
    /// Mark this target as congested by a large body, so that load balancing steers other calls
    /// away from it.
    MarkBusy(Target),
    /// A request has arrived. A matching [`RequestEnded`](Self::RequestEnded) or
    /// [`RelayedCallEnded`](Self::RelayedCallEnded) follows.
    RequestStarted,
    /// A client request has ended.
    RequestEnded(Outcome, Sample),
    /// A call forwarded by another node has ended.
    RelayedCallEnded {
        /// Whether the response was complete.
        is_complete: bool,
        /// How often a body of the call ran out of flow-control credit.
        stalls: u64,
    },
    /// Pass this request to the node, and deliver the response with [`Connection::on_reply`].
    AdminRequest(Box<admin::Request>),
    /// Pass this gossip sync request to the node, and deliver the response with
    /// [`Connection::on_reply`].
    SyncRequest(Bytes),
    /// Convert this client connection into an agent connection: an agent has registered on the
    /// proxy port.
    RegisterAgent(Box<AdmittedRegistration>),
    /// Convert this client connection into a connection to the TCP endpoint that it has requested.
    ConnectTcp(Box<Request>),
    /// The tunnel has started serving this endpoint, possibly as a substitute for another node.
    AddUpstream(RouteKey, Option<InstanceId>),
    /// The tunnel no longer accepts calls for this endpoint.
    RemoveUpstream(RouteKey, Reason),
    /// An agent has tried to register for this routing key, although the node is draining.
    AgentReturned(RouteKey),
    /// The agent has not responded in time, so its tunnel may be dead.
    TunnelUnresponsive,
    /// The agent has responded after its tunnel was suspected to be dead.
    TunnelResponsive,
    /// The tunnel has timed out, and stays open only for its TCP connections and upgraded calls.
    TunnelRetired,
    /// The outbound link to this node is open, and the peer has the expected instance ID.
    LinkUp(InstanceId),
    /// The outbound link to this node has gone silent or responds again.
    LinkSilenceChanged(InstanceId),
    /// The linked node is draining and accepts no new calls.
    LinkDraining(InstanceId),
    /// The outbound link can carry no more calls. Holds the error, unless either side closed the
    /// link on purpose.
    LinkDown(InstanceId, Option<DisconnectReason>),
    /// This limit has refused or dropped something, for this endpoint if it is known.
    LimitReached(ResourceLimit, Option<EndpointId>),
    /// This peer has passed the allowlist of this endpoint with a request that it has forwarded.
    UntrustedProxy(Box<(EndpointId, IpAddr)>),
    /// Log this event, unless there are too many like it.
    Log(Box<LogEvent>),
    /// Send FIN once the outbox is empty.
    SendFin,
    /// Drop the connection.
    Closed,
}

impl Action {
    /// Creates the action that logs `log_event`.
    pub(in crate::node) fn log(log_event: LogEvent) -> Self {
        Self::Log(Box::new(log_event))
    }
}

// Up to this size, the compiler moves an `Action` inline instead of calling `memcpy`. Each request
// moves about a dozen.
const _: () = assert!(size_of::<Action>() <= 128);

/// The purpose of a connection, which determines how it is counted and in which order it is served.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::node) enum Role {
    /// A client's connection.
    Client,
    /// An agent's connection, during or after its handshake.
    Agent,
    /// An operator's connection to the admin port.
    Operator,
    /// A connection from another node that has not sent its request yet.
    Peer,
    /// A link on which another node forwards calls to this node.
    InboundLink,
    /// A connection on which another node sends a single gossip sync request or status query.
    PeerQuery,
    /// A link on which this node forwards calls to another node.
    OutboundLink,
}

/// A step of a node's graceful shutdown. A connection accepted during shutdown receives only the
/// latest step.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(in crate::node) enum ShutdownStep {
    /// The node will stop. Agents should reconnect elsewhere, and clients should send further
    /// requests elsewhere.
    Announce,
    /// Clients and other nodes finish their calls in flight.
    FinishCalls,
    /// No clients or forwarding nodes remain, so the agents' tunnels close.
    CloseTunnels,
    /// The other nodes have learned that this node has left.
    Leave,
}
