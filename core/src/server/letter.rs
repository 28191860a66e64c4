//! Messages between the state machines of one node: its workers, control plane and token verifier.

use super::status::{Inquiry, Part};
use crate::auth::{Grant, Revocation, Token};
use crate::endpoints::EndpointRules;
use crate::head::RequestHead;
use crate::host::Port;
use crate::id::{AskId, Boot, ConnId, WorkerId};
use crate::quotas::{Ruling, Usage};
use crate::reason::Reason;
use crate::routing::{Change, EndpointId, Peers, Place, Routes, Tried};
use crate::rpc::Word;
use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use bytes::Bytes;

/// Identifies a call by its caller. Unique for the lifetime of the process.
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
    pub endpoint: EndpointId,
    /// The target at which the previous attempt failed, if this is a retry.
    pub tried: Option<Tried>,
    /// The request head.
    pub head: RequestHead,
    /// Whether the request has no body.
    pub end: bool,
}

/// A message between the state machines of one node.
///
/// The driver delivers messages between the [`Worker`](super::Worker)s, the [`Node`](super::Node)
/// and the token verifier.
#[derive(Clone, Debug)]
#[doc(alias = "Message")]
pub enum Letter {
    /// Carries a caller's stream event to the worker that owns the tunnel.
    Ask {
        /// The tunnel's connection.
        to: ConnId,
        /// The call that the event belongs to.
        call: CallId,
        /// The stream event.
        word: Word,
    },
    /// Carries a request forwarded by another node to the worker that owns the tunnel. Unlike
    /// `Ask`, the request is not queued if the tunnel is at its stream limit.
    Relay {
        /// The tunnel's connection.
        to: ConnId,
        /// The call that the request starts.
        call: CallId,
        /// The stream event that holds the request head.
        word: Word,
    },
    /// Carries a callee's stream event to the caller's worker.
    Answer {
        /// The call that the event belongs to.
        call: CallId,
        /// The stream event.
        word: Word,
    },
    /// Worker to node: the worker has no upstream for this call, and the node may have newer
    /// routes.
    Seek(Box<PendingCall>),
    /// Node to worker: returns the call from `Seek`. The worker receives the node's latest routes
    /// first.
    Sought(Box<PendingCall>),
    /// Worker to node: a local upstream was added or removed.
    Changed(Change),
    /// Worker to node: a shortcut was added or removed.
    Shortcut {
        /// The endpoint that the shortcut serves.
        endpoint: EndpointId,
        /// The shortcut's tunnel.
        place: Place,
        /// The node whose tunnel the shortcut stands in for, or `None` if the shortcut was removed.
        holder: Option<Boot>,
    },
    /// Asks the worker that owns a tunnel to offer a shortcut to the agent, or to withdraw the
    /// offer.
    OfferShortcut {
        /// The agent's tunnel.
        tunnel: Place,
        /// The entry node at which the shortcut would end.
        first: Boot,
        /// `true` to offer the shortcut, `false` to withdraw it.
        wanted: bool,
    },
    /// Node to workers: the new routing table.
    Routes(Arc<Routes>),
    /// Node to workers: the new list of the other nodes.
    Peers(Arc<Peers>),
    /// Worker to node, then node to all workers: connecting to this peer failed, or the link to it
    /// broke.
    LinkLost(Boot),
    /// To one worker, for metrics: the earliest expiry of this port's certificates, in seconds
    /// since the Unix epoch.
    CertificateEnds(Port, u64),
    /// To one worker, for metrics: the number of settings whose files failed to reload and that
    /// keep their previous values.
    UnusableFiles(u64),
    /// Worker to node: a gossip sync request has arrived from another node.
    Asked {
        /// The worker that received the request.
        worker: WorkerId,
        /// The connection on which the request arrived.
        conn: ConnId,
        /// The request body.
        bytes: Bytes,
    },
    /// Node to worker: the response to the gossip sync request in `Asked`.
    Consulted {
        /// The connection on which the request arrived.
        to: ConnId,
        /// The response body.
        bytes: Bytes,
    },
    /// Worker to verifier: verify a token. The verifier always replies with `Verified`.
    Verify {
        /// The worker to reply to.
        worker: WorkerId,
        /// The port on which the token was presented.
        port: Port,
        /// The token to verify.
        token: Token,
        /// Whether the token was valid before and is being verified again.
        again: bool,
    },
    /// Verifier to worker: the reply to `Verify`.
    Verified {
        /// The port on which the token was presented.
        port: Port,
        /// The token that was checked.
        token: Token,
        /// The token's permissions, or the reason why it was rejected.
        found: Result<Arc<Grant>, Reason>,
    },
    /// Shell to verifier, and verifier to workers: keys, rules or revocations have changed, so all
    /// tokens in use must be verified again.
    VerifyAgain,
    /// A revocation. Sent to the node to restore it from an earlier run, and from the node to the
    /// workers to enforce it.
    Revoked(Revocation),
    /// Node to verifier: the complete set of revocations.
    Revocations(Arc<BTreeSet<Revocation>>),
    /// Node to workers: close all tunnels of this endpoint.
    Disconnect(EndpointId),
    /// To the workers: the new endpoint rules for the proxy port.
    Endpoints(Arc<EndpointRules>),
    /// Worker to node: a quota usage report or request.
    Usage(Usage),
    /// Node to workers: a quota decision or rate limit update.
    Ruling(Ruling),
    /// This tunnel may be dead: ping it, and avoid it until it responds. Sent from the node to all
    /// workers, and to the node if the tunnel's own worker raises the suspicion.
    Suspect(Place),
    /// Worker to node, then node to all workers: this suspected tunnel has responded or has closed.
    Trust(Place),
    /// Worker to node, then node to all workers: large bodies keep this target busy.
    Busy(Place),
    /// Node to worker: ask this many agents to reconnect, to rebalance the cluster.
    Shed(u64),
    /// Worker to node, then node to the other workers: an operator's status query.
    Inquire(Box<Inquiry>),
    /// To the worker that received a status query: one part of the result.
    Reported(AskId, Box<Part>),
    /// Node to workers: the readiness that the admin port reports.
    Ready(bool),
    /// Shell to node, then node to workers: start a graceful shutdown.
    Drain,
    /// Worker to node: the number of calls in flight when the worker started draining.
    Draining(u64),
    /// Worker to node, after `Drain`: the worker has no callers left.
    Quiet(WorkerId),
    /// Node to workers: close all connections, because no worker has callers left or the grace
    /// period has expired.
    Part,
    /// Worker to node: the number of calls that `Part` interrupted.
    Parted(u64),
    /// Node to workers, after `Part`: the cluster has learned that this node has left, so stop
    /// answering other nodes.
    Left,
}
