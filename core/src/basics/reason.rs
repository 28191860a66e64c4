//! Error reasons, and the HTTP, WebSocket, RPC and gRPC codes that report them.

mod cause;

pub(crate) use cause::Blame;

use cause::Cause;
use strum::VariantArray;
use thiserror::Error;

/// The reason why a request, call, tunnel or connection failed, was rejected or was closed.
///
/// Each reason maps to exactly one HTTP status, one WebSocket close code, one RPC code and one
/// stable error code. `spec/errors.md` lists them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Error, VariantArray)]
#[non_exhaustive]
pub enum Reason {
    // Malformed input.
    /// The request is not valid HTTP.
    #[error("the request is not valid HTTP")]
    BadRequest,
    /// The request's body framing is malformed, or two parsers could interpret it differently.
    #[error("the request's body framing is ambiguous or malformed")]
    BadFraming,
    /// The request does not specify an endpoint.
    #[error(
        "the request specifies no endpoint: set the x-pico-endpoint header or use a host like \
         <endpoint>.<domain>"
    )]
    MissingEndpoint,
    /// The request specifies the endpoint twice, or the endpoint ID is invalid.
    #[error(
        "invalid endpoint ID: specify it once, using 1 to 128 letters, digits, '-', '.', '_' or \
         '~' (not starting with '~')"
    )]
    InvalidEndpoint,
    /// The service sent an invalid HTTP response, or closed the connection without a response.
    #[error("the service sent an invalid response or none: check the agent's log")]
    BadResponse,
    /// A frame, header block or message could not be decoded.
    #[error("a frame could not be decoded")]
    BadFrame,
    /// A WebSocket text message or close reason is not valid UTF-8.
    #[error("a text message is not valid UTF-8")]
    BadText,

    // Rejected requests and protocol violations.
    /// The port does not serve this path, or an endpoint rule does not allow it.
    #[error("path not found")]
    NotFound,
    /// A query parameter is unknown, repeated or out of range.
    #[error("a query parameter is unknown, repeated or out of range")]
    InvalidQuery,
    /// The request method is not allowed for this path.
    #[error("the method is not allowed for this path")]
    MethodNotAllowed,
    /// The path requires a WebSocket upgrade with the subprotocol `pico.rpc.v1`.
    #[error("this path requires WebSocket version 13 with the subprotocol pico.rpc.v1")]
    UpgradeRequired,
    /// The request uses an unsupported method or transfer coding, or a protocol (HTTP or TCP) that
    /// its endpoint does not serve.
    #[error("the method or transfer coding is not supported")]
    NotImplemented,
    /// An HTTP request is for an endpoint that clients must reach by TLS passthrough.
    #[error("this endpoint uses TLS passthrough: open a new TLS connection to its own host name")]
    Misdirected,
    /// The token or password is missing, invalid or expired.
    #[error("a valid token, or a username and password, is required")]
    Unauthenticated,
    /// The token does not grant access to the endpoint, or the client's IP address is not allowed.
    #[error("access to this endpoint is denied for this token, account, link or IP address")]
    Forbidden,
    /// The peer sent a well-formed frame that is not allowed in the current state.
    #[error("the peer sent a frame that is not allowed in this state")]
    ProtocolError,
    /// The peer sent more data than its flow-control credit allows.
    #[error("the peer exceeded its flow-control credit")]
    FlowControl,
    /// The peer sent a WebSocket text message where only binary messages are supported.
    #[error("only binary WebSocket messages are supported")]
    UnsupportedData,
    /// The two peers have no protocol version in common.
    #[error("the peers have no protocol version in common: upgrade the older one")]
    VersionMismatch,

    // Limits and timeouts.
    /// The headers or trailers exceed the limit on their size or number.
    #[error("the headers are too large or too many (proxy.limit.head, proxy.limit.headers)")]
    HeadTooLarge,
    /// The request line alone exceeds the size limit for a request head.
    #[error("the request URL is too long (proxy.limit.head)")]
    TargetTooLong,
    /// The request has passed through Pico repeatedly, which indicates a forwarding loop.
    #[error("request loop detected: the endpoint's service forwards requests back to Pico")]
    LoopDetected,
    /// The request headers did not arrive within the timeout.
    #[error("timed out waiting for the request headers (proxy.timeout.head)")]
    HeadTimeout,
    /// No more of the body arrived within the timeout.
    #[error("timed out waiting for more of the request body (proxy.timeout.body)")]
    BodyTimeout,
    /// The service did not start its response in time, or stopped reading the request.
    #[error(
        "timed out waiting for the service to respond (proxy.timeout.response) or to read the \
         request (service.timeout.write)"
    )]
    UpstreamTimeout,
    /// The peer did not read any data within the write timeout.
    #[error("timed out waiting for the peer to read data")]
    WriteTimeout,
    /// Nothing was received from the peer for two heartbeat intervals.
    #[error("no data received from the peer for two heartbeat intervals")]
    HeartbeatTimeout,
    /// The connection reached the idle timeout.
    #[error("the connection was idle for too long")]
    IdleTimeout,
    /// The peer closed the tunnel with WebSocket close code 1009 (message too big).
    #[error("a message or frame exceeds the size limit")]
    MessageTooBig,
    /// The tunnel's limit on concurrent calls was reached.
    #[error("too many concurrent calls on this tunnel")]
    StreamLimit,
    /// The node or the endpoint's tunnels have reached a capacity limit.
    #[error("the server or the endpoint is overloaded: retry later")]
    Overloaded,
    /// A client address, token or endpoint exceeded its rate limit or quota.
    #[error("rate limit or quota exceeded for this client, token or endpoint: retry later")]
    QuotaExceeded,

    // Unavailable destinations.
    /// No agent serves the endpoint, or none is reachable. The request did not reach a service.
    #[error("no agent is available for this endpoint")]
    NoUpstream,
    /// The tunnel or link was lost before the response started. The request may have reached the
    /// service.
    #[error("the connection to the agent was lost before the response started")]
    UpstreamLost,
    /// The agent cannot connect to its service.
    #[error("the agent cannot reach the local service")]
    ServiceUnreachable,
    /// A request was forwarded to a node that has no tunnel for the endpoint: the route was stale.
    #[error("this node has no tunnel for the endpoint")]
    NotMine,
    /// The cluster has no live node with the requested ID.
    #[error("no live node with this ID was found in the cluster")]
    UnknownNode,
    /// An admin request could not be forwarded to another node.
    #[error("the other node could not be reached")]
    NodeUnreachable,
    /// Another node, or this node's control plane, did not respond to an admin request in time.
    #[error("timed out waiting for the node to respond")]
    NodeTimeout,
    /// The token cannot be verified at the moment, for example because the issuer's keys are
    /// unavailable.
    #[error("token verification is temporarily unavailable: retry later")]
    VerifierUnavailable,

    // Shutdown, cancellation and other causes.
    /// The node or agent is shutting down gracefully, and no other upstream is available.
    #[error("the server or agent is shutting down")]
    Draining,
    /// The agent's owner has paused the endpoint.
    #[error("the endpoint is paused by its owner")]
    Paused,
    /// The caller canceled the call, for example by closing its connection.
    #[error("the caller canceled the request")]
    Canceled,
    /// The connection broke without an orderly close.
    #[error("the connection was lost")]
    ConnectionLost,
    /// The connection or tunnel was closed normally.
    #[error("closed")]
    Closed,
    /// Pico hit an internal error, or a newer peer sent an unknown RPC code.
    #[error("internal error")]
    Internal,
    /// The service reset an established TCP or upgraded connection.
    #[error("the service reset the connection")]
    ServiceReset,
    /// The agent could not connect to the service of a path route. Its other services may work.
    #[error("the agent could not connect to the service for this path")]
    RouteUnreachable,
    /// The folder that the agent serves is missing, or cannot be read.
    #[error("the site's files are unavailable")]
    FolderUnavailable,
}

/// The codes that represent one [`Reason`] in each protocol: a row of `spec/errors.md`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Codes {
    /// The stable error code that appears in error responses, logs and metrics.
    pub code: &'static str,
    /// The HTTP status code.
    pub status: u16,
    /// The WebSocket close code (RFC 6455, section 7.4).
    pub close: u16,
    /// The RPC reset code.
    pub rpc: u8,
}

impl Codes {
    /// Returns the gRPC status code, which is derived from the HTTP status.
    pub const fn grpc(&self) -> u8 {
        match self.status {
            400 => 3,
            401 => 16,
            403 => 7,
            404 | 405 | 426 | 501 => 12,
            408 | 504 => 4,
            414 | 429 | 431 => 8,
            499 => 1,
            421 | 502 | 503 => 14,
            _ => 13,
        }
    }
}

impl Reason {
    /// All reasons, indexed by RPC code.
    #[expect(clippy::as_conversions, clippy::indexing_slicing, reason = "checked when compiling")]
    pub const ALL: [Self; Self::VARIANTS.len()] = {
        let mut all = [Self::Closed; Self::VARIANTS.len()];
        let mut remaining = Self::VARIANTS;
        while let [reason, rest @ ..] = remaining {
            all[reason.codes().rpc as usize] = *reason;
            remaining = rest;
        }
        all
    };

    /// Returns the error code, HTTP status, WebSocket close code and RPC code for this reason.
    pub const fn codes(self) -> Codes {
        row(self).codes
    }

    /// Returns the reason for an RPC code. An unknown code, which a newer peer may send, maps to
    /// [`Internal`](Self::Internal).
    pub fn from_rpc(code: u64) -> Self {
        let known = usize::try_from(code).ok().and_then(|at| Self::ALL.get(at));
        known.copied().unwrap_or(Self::Internal)
    }

    /// Returns how a node treats an attempt that has failed for this reason.
    pub(crate) const fn retry(self) -> Retry {
        row(self).retry
    }

    /// Returns who is at fault, and what operators and visitors can do.
    pub(crate) const fn cause(self) -> Cause {
        row(self).cause
    }

    /// Returns whether `ending` describes a call or tunnel that ends for this reason.
    pub(crate) fn ends_as(self, ending: Ending) -> bool {
        row(self).endings.contains(&ending)
    }

    /// Returns whether a peer's credentials or permissions were insufficient.
    #[doc(hidden)]
    pub const fn is_denial(self) -> bool {
        matches!(self.cause().blame, Blame::Denied)
    }

    /// Returns whether an agent cannot reach its service, or is paused.
    pub(crate) const fn is_service_offline(self) -> bool {
        matches!(self, Self::ServiceUnreachable | Self::Paused)
    }

    /// Returns whether a peer has stopped responding, although its connection was open.
    #[doc(hidden)]
    pub const fn is_silence(self) -> bool {
        matches!(self.retry(), Retry::Silent)
    }
}

/// What a failed attempt shows about its target. The class determines where a retry goes, and
/// which error the client receives if there is none (`proxy/call/retry.rs`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Retry {
    /// The tunnel or link broke.
    Lost,
    /// The tunnel or link stopped responding.
    Silent,
    /// The route was outdated.
    Stale,
    /// The target is shutting down. Like `Stale`, but the client receives the reason.
    Leaving,
    /// The agent cannot reach its service, so other calls avoid the target too.
    ServiceDown,
    /// The agent cannot reach the service for this request, so only this call avoids the target.
    RouteDown,
    /// The agent takes no calls for now, so other calls avoid the target too.
    Unavailable,
    /// The tunnel has no capacity, so other calls avoid it too. The client receives `overloaded`.
    Full,
    /// The target has no capacity for this call. The client receives the reason.
    Busy,
    /// The service failed, which counts toward its ejection. The client receives the reason.
    Failed,
    /// The request is not acceptable. The client receives the reason.
    Rejected,
    /// The reason shows nothing about the target, and is of no use to the client.
    Opaque,
}

/// A way in which the end of an established call or tunnel is not just a failure. Without any, the
/// buffered data is discarded, and a resumable connection or UDP session continues on a new call.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Ending {
    /// The tunnel was closed on purpose, and does not count as lost.
    Orderly,
    /// The client or the service reset its own connection. The data before the reset is delivered,
    /// and the connection is not resumed.
    PeerReset,
    /// Only the callee has gone, so output that had already ended is still delivered. Other resets,
    /// such as a revocation, discard that output.
    CalleeGone,
    /// A tunnel, a link or an eviction ended the call, which does not count against the service.
    Transit,
    /// The ordinary end of a UDP flow.
    FlowEnd,
    /// The agent closes the UDP session instead of keeping it for another call.
    SessionOver,
}

/// Everything that depends on a [`Reason`], except its message.
struct Row {
    codes: Codes,
    retry: Retry,
    cause: Cause,
    endings: &'static [Ending],
}

/// The table of all reasons, in the order of their RPC codes.
#[rustfmt::skip]
#[allow(clippy::enum_glob_use, clippy::wildcard_imports, reason = "keeps the rows short")]
const fn row(reason: Reason) -> Row {
    use {Ending::*, Reason::*, Retry::*, cause::*};
    let (code, status, close, rpc, retry, cause, endings): (_, _, _, _, _, _, &[_]) = match reason {
        Closed => ("closed", 502, 1000, 0, Opaque, CLIENT_LEFT, &[Orderly, CalleeGone]),
        Internal => ("internal", 500, 1011, 1, Opaque, BUG, &[]),
        Canceled => ("canceled", 499, 1001, 2, Opaque, CLIENT_LEFT, &[PeerReset, FlowEnd]),
        ConnectionLost => ("connection_lost", 502, 1011, 3, Lost, CLIENT_LEFT, &[CalleeGone]),
        BadRequest => ("bad_request", 400, 1002, 4, Opaque, BAD_INPUT, &[]),
        BadFraming => ("bad_framing", 400, 1002, 5, Opaque, BAD_INPUT, &[]),
        MissingEndpoint => ("missing_endpoint", 400, 1008, 6, Opaque, WRONG_HOST, &[]),
        InvalidEndpoint => ("invalid_endpoint", 400, 1008, 7, Opaque, WRONG_HOST, &[]),
        BadResponse => ("bad_response", 502, 1011, 8, Failed, BAD_SERVICE, &[]),
        BadFrame => ("bad_frame", 502, 1002, 9, Opaque, BAD_INPUT, &[]),
        BadText => ("bad_text", 502, 1007, 10, Opaque, BAD_INPUT, &[]),
        NotFound => ("not_found", 404, 1008, 11, Opaque, WRONG_PATH, &[]),
        MethodNotAllowed => ("method_not_allowed", 405, 1008, 12, Opaque, WRONG_METHOD, &[]),
        UpgradeRequired => ("upgrade_required", 426, 1008, 13, Opaque, BAD_INPUT, &[]),
        NotImplemented => ("not_implemented", 501, 1008, 14, Rejected, BAD_INPUT, &[]),
        Unauthenticated => ("unauthenticated", 401, 1008, 15, Opaque, NO_CREDENTIALS, &[]),
        Forbidden => ("forbidden", 403, 1008, 16, Rejected, NO_ACCESS, &[SessionOver]),
        ProtocolError => ("protocol_error", 502, 1002, 17, Opaque, BAD_INPUT, &[]),
        FlowControl => ("flow_control", 502, 1008, 18, Opaque, BAD_INPUT, &[]),
        UnsupportedData => ("unsupported_data", 502, 1003, 19, Opaque, BAD_INPUT, &[]),
        VersionMismatch => ("version_mismatch", 505, 1002, 20, Opaque, BAD_INPUT, &[]),
        HeadTooLarge => ("head_too_large", 431, 1009, 21, Rejected, BAD_INPUT, &[]),
        HeadTimeout => ("head_timeout", 408, 1008, 22, Opaque, SLOW_CLIENT, &[]),
        BodyTimeout => ("body_timeout", 408, 1008, 23, Opaque, SLOW_CLIENT, &[]),
        UpstreamTimeout => ("upstream_timeout", 504, 1008, 24, Failed, SLOW_SERVICE, &[]),
        WriteTimeout => ("write_timeout", 504, 1008, 25, Silent, SLOW_CLIENT, &[]),
        HeartbeatTimeout =>
            ("heartbeat_timeout", 504, 1008, 26, Silent, SLOW_CLIENT, &[CalleeGone, Transit]),
        IdleTimeout =>
            ("idle_timeout", 408, 1000, 27, Opaque, SLOW_CLIENT, &[Transit, FlowEnd, SessionOver]),
        MessageTooBig => ("message_too_big", 502, 1009, 28, Opaque, BAD_INPUT, &[]),
        StreamLimit => ("stream_limit", 503, 1013, 29, Full, BAD_INPUT, &[]),
        Overloaded => ("overloaded", 503, 1013, 30, Busy, OVERLOAD, &[]),
        NoUpstream => ("no_upstream", 502, 1011, 31, Opaque, NO_AGENT, &[]),
        UpstreamLost => ("upstream_lost", 502, 1011, 32, Lost, AGENT_LOST, &[CalleeGone, Transit]),
        ServiceUnreachable =>
            ("service_unreachable", 502, 1011, 33, ServiceDown, SERVICE_DOWN, &[]),
        VerifierUnavailable => ("verifier_unavailable", 503, 1013, 34, Opaque, NO_KEYS, &[]),
        Draining =>
            ("draining", 503, 1001, 35, Leaving, RESTART, &[Orderly, CalleeGone, Transit, FlowEnd]),
        NotMine => ("not_mine", 502, 1011, 36, Stale, BAD_INPUT, &[]),
        InvalidQuery => ("invalid_query", 400, 1008, 37, Opaque, BAD_INPUT, &[]),
        UnknownNode => ("unknown_node", 404, 1008, 38, Opaque, BAD_INPUT, &[]),
        NodeUnreachable => ("node_unreachable", 502, 1011, 39, Opaque, BAD_INPUT, &[]),
        NodeTimeout => ("node_timeout", 504, 1011, 40, Opaque, BAD_INPUT, &[]),
        TargetTooLong => ("target_too_long", 414, 1009, 41, Opaque, BAD_INPUT, &[]),
        LoopDetected => ("loop_detected", 508, 1008, 42, Opaque, LOOP, &[]),
        QuotaExceeded => ("quota_exceeded", 429, 1013, 43, Opaque, QUOTA, &[]),
        Paused => ("paused", 503, 1013, 44, Unavailable, PAUSE, &[]),
        Misdirected => ("misdirected", 421, 1008, 45, Opaque, BAD_INPUT, &[]),
        ServiceReset =>
            ("service_reset", 502, 1014, 46, Opaque, BAD_INPUT, &[PeerReset, CalleeGone]),
        RouteUnreachable => ("route_unreachable", 502, 1011, 47, RouteDown, BAD_INPUT, &[]),
        FolderUnavailable => ("folder_unavailable", 503, 1013, 48, Opaque, NO_FOLDER, &[]),
    };
    Row { codes: Codes { code, status, close, rpc }, retry, cause, endings }
}
