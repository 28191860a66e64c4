//! Messages between the state machines of one node: its workers, control plane and token verifier.

mod acme;
mod driver;
mod token_check;

pub use acme::{CertificateUpdate, ToAcme};
pub use driver::DriverRequest;
pub use token_check::TokenCheck;

use crate::access::auth::claims::TokenClaims;
use crate::access::auth::index::Update;
use crate::access::auth::principal::{Principal, TokenError};
use crate::access::auth::{Revocation, Token, TokenName};
use crate::access::endpoints::Rules;
use crate::access::endpoints::passwords::PasswordResult;
use crate::access::login::Identity;
use crate::access::quotas::{Claim, QuotaDecision, QuotaRequest, RateKey, RateReceipt};
use crate::basics::id::{ConnId, InstanceId, QueryId, WorkerId};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::cluster::gossip::Keyring;
use crate::cluster::management::Registry;
use crate::cluster::management::port::BindFailures;
use crate::cluster::records::Record;
use crate::interface::host::port_change::PortChange;
use crate::interface::host::{Action, Address, Port};
use crate::interface::resource_limit::ResourceLimit;
use crate::node::api::admin::{Request, Response};
use crate::node::api::domains::DomainRecords;
use crate::node::api::query::Job;
use crate::node::model::login;
use crate::node::model::snapshot::Snapshot;
use crate::protocols::head::RequestHead;
use crate::protocols::protection::AccessReport;
use crate::protocols::rpc::StreamEvent;
use crate::proxy::error_page::ErrorPage;
use crate::routing::{
    EjectionChange, EndpointId, FailedAttempt, NodeDistances, Peers, RouteChange, RouteKey, Routes,
    Target, TunnelState,
};

/// Identifies a call by the worker and connection on which it arrived, and a serial number. Unique
/// for the lifetime of the process.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct CallId {
    /// The worker that owns the caller's connection.
    pub worker: WorkerId,
    /// The caller's connection: a client connection or an inbound link.
    pub conn: ConnId,
    /// The call's serial number: counted from 1 on a client connection, and the stream ID on a
    /// link.
    pub serial: u64,
}

/// A call for which an upstream has yet to be chosen.
#[derive(Clone, Debug)]
pub struct PendingCall {
    /// The call's ID.
    pub call: CallId,
    /// The endpoint that the call is for.
    pub endpoint: RouteKey,
    /// The target at which the previous attempt failed, if this is a retry.
    pub tried: Option<FailedAttempt>,
    /// The request head.
    pub head: RequestHead,
    /// Whether the request has no body.
    pub end: bool,
}

/// A message from one state machine of a node to another, or to the driver.
///
/// Messages between state machines are opaque: deliver each one to the [`Address`] in its action.
/// Only [`Message::Driver`] is for the driver itself, so match that variant first, and ignore its
/// address. The constructors create the messages that a driver sends.
///
/// A message to the wrong state machine panics in debug builds, and is otherwise ignored.
// Each recipient has its own message type, whose `send` method chooses the address. Sending a
// message to a machine that cannot handle it is therefore a compile error.
#[derive(Clone)]
#[non_exhaustive]
pub enum Message {
    /// A message to the control plane.
    #[doc(hidden)]
    ControlPlane(ToControlPlane),
    /// A message to a worker.
    #[doc(hidden)]
    Worker(ToWorker),
    /// A message to the token verifier.
    #[doc(hidden)]
    Verifier(ToVerifier),
    /// Work that the driver must do.
    Driver(DriverRequest),
}

/// A message to the control plane.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum ToControlPlane {
    /// A worker found no upstream for this call, and requests newer routes before failing it.
    FindUpstream(Box<PendingCall>),
    /// A local upstream was added or removed.
    UpstreamChanged(RouteChange),
    /// A shortcut was added or removed.
    Shortcut {
        /// The HTTP endpoint that the shortcut serves.
        endpoint: EndpointId,
        /// The tunnel that is used as a shortcut.
        target: Target,
        /// The node that the shortcut bypasses, or `None` if the shortcut was removed.
        bypassed_node: Option<InstanceId>,
    },
    /// The state of a local tunnel for this endpoint. The first report precedes the message that
    /// adds the tunnel, and another follows each change.
    TunnelState(RouteKey, Target, Box<TunnelState>),
    /// For logs and status queries: a worker has ejected or restored a target.
    Ejection(EjectionChange),
    /// A worker failed to connect to this node, or lost its link to it.
    LinkLost(InstanceId),
    /// A worker's links to a node have gone silent, or respond again.
    LinkSilence {
        /// The other node.
        node: InstanceId,
        /// Whether one of the links is silent.
        is_silent: bool,
    },
    /// A worker's shortcut has stopped responding.
    SuspectTunnel(Target),
    /// This tunnel was suspected of being dead, and has now responded or closed.
    ClearSuspicion(Target),
    /// Large bodies congest this target.
    TargetBusy(Target),
    /// The endpoints of the idle tunnels that a worker has asked to move for
    /// [`ToWorker::ShedAgents`].
    AskedToMove(Vec<RouteKey>),
    /// An overloaded worker requests permission to move agents. The control plane grants it with
    /// [`ToWorker::MoveAgents`], or does not respond.
    MoveAgents {
        /// The overloaded worker.
        worker: WorkerId,
        /// The start of the latest load measurement.
        since: Instant,
    },
    /// A gossip sync request has arrived from another node.
    SyncRequest {
        /// The worker that received the request.
        worker: WorkerId,
        /// The connection on which the request arrived.
        conn: ConnId,
        /// The request body.
        bytes: Bytes,
    },
    /// Adds a revocation from an earlier run, or one that a worker has extended to a later time.
    Revoked(Revocation),
    /// For metrics: the name of a port, and the earliest time at which the renewal of one of its
    /// certificates is overdue, in Unix seconds, or 0 if the port has no certificate.
    CertificateRenewal(&'static str, u64),
    /// A message from the ACME client, or about certificate files.
    Certificates(CertificateUpdate),
    /// The response to the [`DriverRequest::LookUpDomain`] with this ID.
    DomainLookedUp(u64, Box<DomainRecords>),
    /// All public ports of this worker on which it cannot listen.
    PortFailures(WorkerId, BindFailures),
    /// This worker enforces a change of access.
    Enforced(WorkerId, EnforcedVersion),
    /// The credential with this key was presented.
    CredentialUsed(String),
    /// The response to [`ToWorker::SurveyCredentials`]: the credentials of a worker's tunnels.
    CredentialsInUse(BTreeSet<String>),
    /// From the verifier: the issuers that the token rules name.
    TrustedIssuers(BTreeSet<TokenName>),
    /// The new endpoint rules for the proxy port.
    Rules(Arc<Rules>),
    /// The digest of what a configuration key has loaded, or `None` if it has loaded nothing.
    ConfigDigest(String, Option<String>),
    /// How the node differs from what its files specify.
    FileStatus(crate::node::api::problems::FileStatus),
    /// The node reaches its seeds from another address than it advertises.
    SeedRoute {
        /// The address that the node has detected, and advertises.
        advertised: IpAddr,
        /// The source address of the routes to the seeds.
        source: IpAddr,
    },
    /// The new contents of the file of trusted proxies.
    ListedProxies(crate::access::endpoints::networks::NetworkSet),
    /// The new template of the error pages.
    ErrorPage(ErrorPage),
    /// The new settings for browser login.
    Login(Arc<login::Settings>),
    /// New keys for gossip datagrams. A node that started without keys ignores them.
    ClusterKeys(Keyring),
    /// Restores the records of an earlier run.
    Restore(Vec<Record>),
    /// Whether the records of the last [`DriverRequest::Store`] are now durable.
    Stored(bool),
    /// An input for the history.
    History(Box<crate::cluster::history::Input>),
    /// The traffic that a worker has counted since its previous report.
    Traffic(crate::proxy::traffic::Batch),
    /// Reserves or releases the quota of an agent's connection.
    Quota(QuotaRequest),
    /// A request to the admin API. The control plane responds with [`ToWorker::AdminResponse`].
    AdminRequest(Arc<Request>),
    /// The response to the [`ToWorker::Query`] with this ID.
    QueryResult(u64, Job),
    /// Start a graceful shutdown.
    Drain,
    /// The number of calls in flight when a worker started draining.
    Draining(u64),
    /// A worker's response to [`ToWorker::ReportActivity`].
    Activity(Activity),
    /// A draining worker has refused a registration for this routing key.
    AgentReturned(RouteKey),
    /// No clients or forwarding nodes remain on this draining worker.
    WorkerIdle(WorkerId),
    /// The number of calls that a worker interrupted when it closed its connections for shutdown.
    Closed(u64),
}

/// What a worker enforces, by serial number.
#[derive(Clone, Copy, Debug)]
pub enum EnforcedVersion {
    /// The registry with this number.
    Objects(u64),
    /// All revocation updates up to this number.
    Revocations(u64),
}

/// A message to a worker.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum ToWorker {
    /// The driver has these facts about the connection that it reports next.
    ConnectionInfo(ConnId, Box<crate::interface::host::ConnectionInfo>),
    /// A limit of the driver has refused or dropped something.
    LimitReached(ResourceLimit, Option<crate::routing::EndpointId>),
    /// A caller's stream event, for a tunnel of this worker.
    CallerEvent {
        /// The tunnel's connection.
        to: ConnId,
        /// The call that the event belongs to.
        call: CallId,
        /// The stream event.
        event: StreamEvent,
    },
    /// A request that another node forwarded, for a tunnel of this worker. Unlike a
    /// `CallerEvent`, the request is not queued if the tunnel is at its stream limit.
    RelayedRequest {
        /// The tunnel's connection.
        to: ConnId,
        /// The call that the request starts.
        call: CallId,
        /// The stream event that holds the request head.
        event: StreamEvent,
    },
    /// A callee's stream event, for a caller on this worker.
    CalleeEvent {
        /// The call that the event belongs to.
        call: CallId,
        /// The stream event.
        event: StreamEvent,
    },
    /// Returns a call from [`ToControlPlane::FindUpstream`], so that the worker routes it again. The
    /// latest routes are sent before this message.
    RetryRouting(Box<PendingCall>),
    /// Asks the worker that owns a tunnel to offer its agent a shortcut.
    OfferShortcut {
        /// The agent's tunnel.
        tunnel: Target,
        /// The entry node to which the agent should open a direct tunnel.
        entry_node: InstanceId,
    },
    /// The new routing table.
    Routes(Arc<Routes>),
    /// The new list of the other nodes.
    Peers(Arc<Peers>),
    /// The new round-trip times to the other nodes.
    NodeDistances(Arc<NodeDistances>),
    /// A worker failed to connect to this node, or its link to the node is lost or silent.
    LinkLost(InstanceId),
    /// Another tunnel of this tunnel's endpoint has gone silent, so test this one too.
    ProbeTunnel(ConnId),
    /// This tunnel may be dead: ping it, and avoid it until it responds.
    SuspectTunnel(Target),
    /// This tunnel was suspected of being dead, and has now responded or closed.
    ClearSuspicion(Target),
    /// Send this report to the tunnel's agent.
    ReportAccess(ConnId, Box<AccessReport>),
    /// Large bodies congest this target, so prefer other targets.
    TargetBusy(Target),
    /// Ask this many agents to reconnect, to rebalance the cluster.
    ShedAgents(u64),
    /// Ask the agent of this tunnel to reconnect elsewhere.
    AskToMove(ConnId),
    /// Do not ask the current agents to move when the drain starts. The control plane asks them
    /// gradually, and finally sends [`ToWorker::AskAllToMove`].
    DeferMoves,
    /// Ask all agents to reconnect elsewhere.
    AskAllToMove,
    /// From the driver: shed some of the connections that have been active since this time.
    Overloaded(Instant),
    /// Grants a [`ToControlPlane::MoveAgents`]: ask some agents that have been active since this time to
    /// reconnect.
    MoveAgents(Instant),
    /// The response to a [`ToControlPlane::SyncRequest`].
    SyncResponse {
        /// The connection on which the request arrived.
        to: ConnId,
        /// The response body.
        bytes: Bytes,
    },
    /// The response to a [`ToVerifier::Verify`].
    Verified {
        /// The port on which the token was presented.
        port: Port,
        /// The token that was checked.
        token: Token,
        /// The token's permissions, or the reason why it was rejected.
        result: Result<Arc<Principal>, TokenError>,
    },
    /// Precedes the [`ToWorker::Verified`] for an agent's token that has a valid signature, but has
    /// expired or was revoked. Holds what the token would otherwise allow.
    TokenExpiredOrRevoked(Token, crate::cluster::history::Cause, Arc<Principal>),
    /// From the driver: a TLS handshake has failed.
    HandshakeFailed(Box<crate::interface::host::HandshakeFailure>),
    /// Keys or rules have changed, so all tokens in use must be verified again.
    VerifyAgain,
    /// Report the credentials that are in use.
    SurveyCredentials,
    /// Changes to the revocations, which the verifier has already applied. The worker responds with
    /// [`ToControlPlane::Enforced`].
    UpdateRevocations(Arc<Update>),
    /// The response to a [`DriverRequest::CheckPassword`] of any worker.
    PasswordChecked(PasswordResult),
    /// The response to the [`DriverRequest::RedeemCode`] with this ID.
    CodeRedeemed(u64, Box<Result<Identity, login::Failure>>),
    /// Close all tunnels of this endpoint.
    Disconnect(EndpointId),
    /// The new configuration.
    Snapshot(Arc<Snapshot>),
    /// From the driver: the result of opening or closing a public port.
    PortChanged(Box<PortChange>, Result<(), String>),
    /// A quota decision or rate limit update.
    Quota(QuotaDecision),
    /// To the first worker: what the clients of a worker have used of the node's limits.
    ClientUsage(WorkerId, ClientUsage),
    /// The response to a worker's report of its requests.
    RateReceipts(Vec<RateReceipt>),
    /// The bandwidth of tenants that another worker has used.
    Bandwidth(Arc<BandwidthUsage>),
    /// For metrics, to one worker: the earliest expiry of this port's certificates, in Unix
    /// seconds.
    CertificateExpiry(Port, u64),
    /// For metrics, to one worker: the number of settings whose files failed to reload and that
    /// keep their previous values.
    UnusableFiles(u64),
    /// The response to a [`ToControlPlane::AdminRequest`].
    AdminResponse(QueryId, Response),
    /// Requests the worker's part of the query with this ID.
    Query(u64, Arc<Request>),
    /// The readiness that the admin port reports.
    Ready(bool),
    /// Whether a draining worker must keep serving, because agents are still moving to other nodes.
    AwaitAgents(bool),
    /// Start the graceful shutdown of a single server, which serves until [`Self::ClosePorts`].
    DrainSingle,
    /// Report what keeps the ports of a draining single server open.
    ReportActivity,
    /// Stop accepting connections on a single server, and finish the requests in flight.
    ClosePorts,
    /// Start or continue a graceful shutdown in which other nodes take over.
    Drain,
    /// Close all connections, because all clients and forwarding nodes have finished or the
    /// shutdown grace period has expired.
    CloseAll,
    /// The cluster has learned that this node has left, so stop answering other nodes. This is the
    /// last step of shutdown.
    Stop,
}

/// A message to the token verifier.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum ToVerifier {
    /// Verify a token. The verifier always responds with [`ToWorker::Verified`].
    Verify {
        /// The worker to reply to.
        worker: WorkerId,
        /// The port on which the token was presented.
        port: Port,
        /// The token to verify.
        token: Token,
        /// Whether the token was valid before and is being verified again. Its expiry is then no
        /// reason for rejection, and results in a grant without any remaining time.
        is_recheck: bool,
        /// The worker's managed objects, or `None` while the node may lack some.
        registry: Option<Arc<Registry>>,
    },
    /// The response to a [`DriverRequest::CheckToken`]: the claims, if the token is genuine.
    TokenChecked(Box<TokenCheck>, Result<Box<TokenClaims>, Reason>),
    /// Keys or rules may have changed.
    VerifyAgain,
    /// Changes to the revocations. The verifier forwards them to the workers, so that they arrive
    /// after all results that are based on the earlier revocations.
    UpdateRevocations(Arc<Update>),
    /// The node has stopped.
    Stop,
}

impl Message {
    /// Reports, in debug builds, that a driver delivered this message to the wrong machine.
    #[doc(hidden)]
    #[track_caller]
    pub fn report_misaddressed(&self) {
        debug_assert!(false, "delivered to the wrong machine: {self:?}");
    }
}

impl ToControlPlane {
    /// Returns the action that sends this message.
    pub fn send(self) -> Action<Message> {
        Action::Letter { to: Address::Node, letter: Message::ControlPlane(self) }
    }
}

impl ToWorker {
    /// Returns the action that sends this message to `worker`.
    pub fn send(self, worker: WorkerId) -> Action<Message> {
        Action::Letter { to: Address::Worker(worker), letter: Message::Worker(self) }
    }
}

impl ToVerifier {
    /// Returns the action that sends this message.
    pub fn send(self) -> Action<Message> {
        Action::Letter { to: Address::Verifier, letter: Message::Verifier(self) }
    }
}

/// Omits the recipient, which traces show next to the message.
impl fmt::Debug for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ControlPlane(message) => message.fmt(f),
            Self::Worker(message) => message.fmt(f),
            Self::Verifier(message) => message.fmt(f),
            Self::Driver(message) => message.fmt(f),
        }
    }
}

/// A change in the usage of the quotas and rate limits that apply to clients.
#[derive(Clone, Debug)]
pub enum ClientUsage {
    /// A new connection, which waits for a [`QuotaDecision::Reservation`].
    Connected(ConnId, Claim),
    /// Such a connection has closed.
    Disconnected(ConnId),
    /// The new usage of each rate limit, as the time that the token bucket needs to refill it.
    Requests(Vec<(RateKey, Duration)>),
}

/// The bandwidth that one worker has used, by tenant, as the time that a bucket needs to refill it.
#[derive(Debug)]
pub struct BandwidthUsage {
    pub(super) downloads: Vec<(Arc<str>, Duration)>,
    pub(super) uploads: Vec<(Arc<str>, Duration)>,
}

/// What keeps the ports of a draining single server open.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Activity {
    pub(super) is_in_drain_delay: bool,
    /// The age of the oldest request in flight.
    pub(super) oldest_request: Option<Duration>,
}

/// The interval between the surveys of a draining node, each of which visits all connections.
pub(super) const SURVEY_INTERVAL: Duration = Duration::from_millis(100);
