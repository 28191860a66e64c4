//! The client of a TCP endpoint, which forwards each local connection over a WebSocket to the proxy
//! port (`spec/tcp.md`).

mod dialer;
mod handshake;
mod io;
mod machine;
mod resumable;
mod session;

pub use machine::Forwarder;

use crate::agent::message::BearerToken;
use crate::agent::{Proxy, Server};
use crate::basics::memory::MemoryBudget;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::interface::host::{Fault, Transport};
use crate::protocols::resume::FINAL_REFUSALS;
use crate::protocols::tunnel::Refusal;
use crate::routing::EndpointId;

/// The settings of a [`Forwarder`].
#[derive(Clone, Debug)]
pub struct Options {
    /// The TCP endpoint to which all connections are forwarded.
    pub endpoint: EndpointId,
    /// The name for which `endpoint` may be short. Only the server knows whether the token reaches
    /// another user's endpoint, so this name is tried after the server has refused `endpoint`.
    pub full_name: Option<EndpointId>,
    /// The proxy port of a node or load balancer.
    pub server: Server,
    /// The transport to the server.
    pub transport: Transport,
    /// The HTTP proxy to dial instead of the server.
    pub proxy: Option<Proxy>,
    /// The token to present.
    pub token: Option<BearerToken>,
    /// How long open connections may continue after [`Message::Drain`].
    pub grace_period: Duration,
    /// The memory for the buffers of resumable connections, which forwarders can share.
    pub memory_budget: MemoryBudget,
}

/// A control message for a [`Forwarder`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Message {
    /// Stop accepting connections, and reset those that outlast the grace period.
    Drain,
    /// Like `Drain`, without a grace period.
    Stop,
    /// The machine has slept or has a new address, so sockets to the server may be dead.
    NetworkChanged,
    /// Use this token for new connections, and for attempts to resume.
    Token(BearerToken),
}

/// An event for the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Report {
    /// The service has accepted the connection of the client at this address.
    Opened(SocketAddr),
    /// A resumable connection has lost its path to the agent, for this reason.
    Suspended(SocketAddr, Failure),
    /// A connection continues after it was suspended for this long.
    Resumed(SocketAddr, Duration),
    /// An attempt to resume was denied, which a [`Message::Token`] can still save.
    TokenRejected,
    /// Both sockets of a connection have closed.
    Closed(Outcome),
    /// A shutdown is waiting for this many connections.
    Draining(usize),
}

/// The result of one forwarded connection.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Outcome {
    /// The client's address.
    pub peer: SocketAddr,
    /// The number of bytes from the client.
    pub bytes_sent: u64,
    /// The number of bytes from the service.
    pub bytes_received: u64,
    /// The first failure, or `None` if both directions ended cleanly.
    pub failure: Option<Failure>,
}

/// Why a client's connection was reset.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Failure {
    /// The DNS lookup, the connection to the server or its TLS handshake failed.
    Unreachable(Fault),
    /// The DNS lookup got no response in time.
    LookupTimeout,
    /// The opening handshake or a ping timed out.
    NoResponse,
    /// The server closed the connection during the opening handshake, or its response was invalid.
    Handshake(Reason),
    /// The server sent an error response.
    Refused {
        /// The HTTP status code.
        status: u16,
        /// The start of the body, which is untrusted.
        body: Vec<u8>,
    },
    /// The node does not support TCP endpoints.
    Unsupported,
    /// The server reset an established connection, or the connection to the server was lost.
    Reset(Reason),
    /// The agent that held the connection is offline, and another agent has started since.
    AgentReplaced,
    /// The connection lost its call while its agent was shutting down.
    AgentStopped,
    /// A suspended connection was refused or has expired. Contains the last attempt's failure.
    NotResumed(Box<Failure>),
    /// The client reset its connection.
    Canceled,
    /// The connection outlasted the grace period.
    Stopped,
    /// The forwarder has reached its connection limit.
    Overloaded,
}

impl Failure {
    /// Returns the error to report if a gateway or captive portal denied access, and not a node.
    pub fn gateway_fault(&self) -> Option<Fault> {
        self.refusal()?.gateway_fault()
    }

    /// Returns whether every node would refuse the same request.
    fn is_final_refusal(&self) -> bool {
        self.is_refusal_for(&FINAL_REFUSALS[..])
    }

    /// Returns whether a wrong endpoint name can have caused the failure.
    fn refuses_name(&self) -> bool {
        self.is_refusal_for(&[Reason::NoUpstream, Reason::Forbidden])
    }

    fn is_refusal_for(&self, reasons: &[Reason]) -> bool {
        let refusal = self.refusal().filter(Refusal::is_from_node);
        refusal.is_some_and(|refusal| {
            reasons.iter().any(|reason| refusal.error_code() == reason.codes().code)
        })
    }

    fn refusal(&self) -> Option<Refusal> {
        let Self::Refused { status, body } = self else { return None };
        Some(Refusal { status: *status, body: body.as_slice().into(), ..Refusal::default() })
    }
}
