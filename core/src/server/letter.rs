//! What the machines of one node write to each other.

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

/// A call as its caller names it: unique for as long as the process lives.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct CallId {
    /// The caller's worker.
    pub worker: WorkerId,
    /// The client's connection, or another node's link to us.
    pub conn: ConnId,
    /// The number of the call: on a client's connection from 1, on a link that of its stream.
    pub serial: u64,
}

/// A call whose upstream is being looked for.
#[derive(Clone, Debug)]
pub struct PendingCall {
    /// The call.
    pub call: CallId,
    /// Whose upstream.
    pub endpoint: EndpointId,
    /// Where it has failed before.
    pub tried: Option<Tried>,
    /// The request.
    pub head: RequestHead,
    /// Whether no body follows.
    pub end: bool,
}

/// A message between the machines of one node.
#[derive(Clone, Debug)]
pub enum Letter {
    /// A caller's word, for a tunnel.
    Ask {
        /// The tunnel.
        to: ConnId,
        /// The call.
        call: CallId,
        /// The word.
        word: Word,
    },
    /// Another node's request, for a tunnel that takes it at once or not at all.
    Relay {
        /// The tunnel.
        to: ConnId,
        /// The call.
        call: CallId,
        /// The request.
        word: Word,
    },
    /// A callee's word, for the call's worker.
    Answer {
        /// The call.
        call: CallId,
        /// The word.
        word: Word,
    },
    /// A call for which a worker knows no upstream: for the node, which may know more.
    Seek(Box<PendingCall>),
    /// The same, once the worker has the routes that the node had when it was asked.
    Sought(Box<PendingCall>),
    /// A worker's upstream came or went: for the node.
    Changed(Change),
    /// A worker's shortcut came or went: for the node.
    Shortcut {
        /// What it serves.
        endpoint: EndpointId,
        /// Where it is.
        place: Place,
        /// For which node it stands in, unless it is gone.
        holder: Option<Boot>,
    },
    /// Tell an agent whether it should have a shortcut: for the worker of its tunnel.
    OfferShortcut {
        /// The tunnel.
        tunnel: Place,
        /// To which node.
        first: Boot,
        /// Whether it should.
        wanted: bool,
    },
    /// Who serves what from now on: for the workers.
    Routes(Arc<Routes>),
    /// Who the other nodes are from now on: for the workers.
    Peers(Arc<Peers>),
    /// A worker could not dial this node, or its link to it broke: for the node, which tells the
    /// workers.
    LinkLost(Boot),
    /// The first of the certificates that this port shows ends then, in seconds since 1970: for one
    /// worker, which counts it.
    CertificateEnds(Port, u64),
    /// So many of what was configured have files that cannot be used, and hold what those said before:
    /// for one worker, which counts it.
    UnusableFiles(u64),
    /// Another node consults this one, on this connection of this worker: for the node.
    Asked {
        /// The worker.
        worker: WorkerId,
        /// The connection.
        conn: ConnId,
        /// What it says.
        bytes: Bytes,
    },
    /// The node's answer to that: for the worker.
    Consulted {
        /// The connection.
        to: ConnId,
        /// What the node says.
        bytes: Bytes,
    },
    /// Is this token valid at this port, and what does it allow? For the verifier, which always
    /// answers.
    Verify {
        /// Who asks.
        worker: WorkerId,
        /// The port where it was shown.
        port: Port,
        /// The token.
        token: Token,
        /// Whether it was valid, and may not be any more.
        again: bool,
    },
    /// The verifier's answer to that: for the worker.
    Verified {
        /// The port.
        port: Port,
        /// The token.
        token: Token,
        /// What it allows, or why it is not valid.
        found: Result<Arc<Grant>, Reason>,
    },
    /// The verifier would answer otherwise now: for the workers, which ask again.
    VerifyAgain,
    /// This was ended: for the node, if it was in an earlier run, and from the node for the workers.
    Revoked(Revocation),
    /// All that was ended: for the verifier.
    Revocations(Arc<BTreeSet<Revocation>>),
    /// Close the tunnels of this endpoint: for the workers.
    Disconnect(EndpointId),
    /// What is said of endpoints at the port for clients from now on: for the workers.
    Endpoints(Arc<EndpointRules>),
    /// What is used of quotas: for the node.
    Usage(Usage),
    /// What the node says to that: for the workers.
    Ruling(Ruling),
    /// Ask this tunnel whether it is still there, and avoid it until it has answered: for the
    /// workers, and for the node if its own worker has the doubt.
    Suspect(Place),
    /// It has answered, or is gone: from its worker to the node, and from that to all workers.
    Trust(Place),
    /// Large bodies keep this place busy: from a worker to the node, and from that to all workers.
    Busy(Place),
    /// Have so many agents move to other nodes: for a worker.
    Shed(u64),
    /// An operator asks: for the node, and from it for its other workers.
    Inquire(Box<Inquiry>),
    /// A part of the answer: for the worker that was asked.
    Reported(AskId, Box<Part>),
    /// Be ready, or not: for the workers, whose admin port says so.
    Ready(bool),
    /// Stop, in good order: from the shell to the node, and from the node to its workers.
    Drain,
    /// So many calls were under way when a worker heard of the drain: for the node.
    Draining(u64),
    /// The worker has no client left: for the node, after `Drain`.
    Quiet(WorkerId),
    /// No worker has a client left, or patience has ended: close everything.
    Part,
    /// So many calls were cut off by that: for the node.
    Parted(u64),
    /// The other nodes know that this one is gone, so none of them is answered any more: for the
    /// workers, after `Part`.
    Left,
}
