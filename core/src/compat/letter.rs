//! The released message type of a node, and its conversion to and from [`Message`].

use super::quotas::{Ruling, Usage};
use super::status_types::{Inquiry, Part};
use crate::access::auth::principal::{Principal, TokenError};
use crate::access::auth::{Grant, Revocation, Token};
use crate::access::endpoints::EndpointRules;
use crate::basics::id::{ConnId, InstanceId, QueryId, WorkerId};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::interface::host::{Address, Port};
use crate::node::message::{self, CallId, Message, ToControlPlane, ToVerifier, ToWorker};
use crate::node::model::snapshot::Snapshot;
use crate::protocols::head::RequestHead;
use crate::protocols::rpc::StreamEvent;
use crate::routing::{Change, EndpointId, FailedAttempt, Peers, RouteKey, Routes, Target};

/// The messages of 0.1.1. Use [`node::Message`](crate::node::Message) in new code.
///
/// A message between the state machines of one node.
///
/// The driver delivers messages between the workers, the control plane and the token verifier. A
/// machine ignores messages that are meant for another kind of machine.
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
        word: StreamEvent,
    },
    /// Carries a request forwarded by another node to the worker that owns the tunnel. Unlike
    /// `Ask`, the request is not queued if the tunnel is at its stream limit.
    Relay {
        /// The tunnel's connection.
        to: ConnId,
        /// The call that the request starts.
        call: CallId,
        /// The stream event that holds the request head.
        word: StreamEvent,
    },
    /// Carries a callee's stream event to the caller's worker.
    Answer {
        /// The call that the event belongs to.
        call: CallId,
        /// The stream event.
        word: StreamEvent,
    },
    /// Worker to control plane: the worker found no upstream for this call, and requests newer
    /// routes before failing it.
    Seek(Box<PendingCall>),
    /// Control plane to worker: hands back a call that was sent in `Seek`, so that the worker tries
    /// to route it again. The latest routes are sent before this message.
    Sought(Box<PendingCall>),
    /// Worker to control plane: a local upstream was added or removed.
    Changed(Change),
    /// Worker to control plane: a shortcut (an agent's direct tunnel to this node, bypassing
    /// another node) was added or removed.
    Shortcut {
        /// The endpoint that the shortcut serves.
        endpoint: EndpointId,
        /// The tunnel that is used as a shortcut.
        place: Target,
        /// The node that the shortcut bypasses, or `None` if the shortcut was removed.
        holder: Option<InstanceId>,
    },
    /// Asks the worker that owns a tunnel to offer the agent a shortcut (a direct tunnel to the
    /// entry node), or to withdraw the offer.
    OfferShortcut {
        /// The agent's tunnel.
        tunnel: Target,
        /// The entry node to which the agent should open a direct tunnel.
        first: InstanceId,
        /// `true` to ask the agent to open the direct tunnel (shortcut), `false` to withdraw that
        /// offer.
        wanted: bool,
    },
    /// Control plane to workers: the new routing table.
    Routes(Arc<Routes>),
    /// Control plane to workers: the new list of the other nodes.
    Peers(Arc<Peers>),
    /// Worker to control plane, then to all workers: connecting to this node failed, or the link to
    /// it broke.
    LinkLost(InstanceId),
    /// To one worker, for metrics: the earliest expiry of this port's certificates, in seconds
    /// since the Unix epoch.
    CertificateEnds(Port, u64),
    /// To one worker, for metrics: the number of settings whose files failed to reload and that
    /// keep their previous values.
    UnusableFiles(u64),
    /// Worker to control plane: a gossip sync request has arrived from another node.
    Asked {
        /// The worker that received the request.
        worker: WorkerId,
        /// The connection on which the request arrived.
        conn: ConnId,
        /// The request body.
        bytes: Bytes,
    },
    /// Control plane to worker: the response to the gossip sync request in `Asked`.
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
    /// Keys, rules or revocations have changed, so all tokens in use must be verified again. Sent
    /// from `pico-shell` to the token verifier, and from the verifier to the workers.
    VerifyAgain,
    /// A token revocation. The control plane sends it to the workers, which enforce it. It is also
    /// sent to the control plane to restore a revocation from an earlier run.
    Revoked(Revocation),
    /// Control plane to verifier: the complete set of revocations.
    Revocations(Arc<BTreeSet<Revocation>>),
    /// Control plane to workers: close all tunnels of this endpoint.
    Disconnect(EndpointId),
    /// To the workers: the new endpoint rules for the proxy port.
    Endpoints(Arc<EndpointRules>),
    /// Worker to control plane: a quota usage report or request.
    Usage(Usage),
    /// Control plane to workers: a quota decision or rate limit update.
    Ruling(Ruling),
    /// This tunnel may be dead: ping it, and avoid it until it responds. The control plane sends
    /// this message to all workers. A worker sends it to the control plane if one of its own
    /// tunnels stops responding.
    Suspect(Target),
    /// Worker to control plane, then to all workers: this tunnel was suspected of being dead, and
    /// has now responded or closed.
    Trust(Target),
    /// Worker to control plane, then to all workers: large bodies congest this target, so prefer
    /// other targets.
    Busy(Target),
    /// Control plane to worker: ask this many agents to reconnect, to rebalance the cluster.
    Shed(u64),
    /// Worker to control plane, then to the other workers: an operator's status query.
    Inquire(Box<Inquiry>),
    /// One worker's or the control plane's part of a status query's result, sent to the worker that
    /// assembles the response.
    Reported(QueryId, Box<Part>),
    /// Control plane to workers: the readiness that the admin port reports.
    Ready(bool),
    /// Start a graceful shutdown. Sent from `pico-shell` to the control plane, which forwards it to
    /// the workers.
    Drain,
    /// Worker to control plane: the number of calls in flight when the worker started draining.
    Draining(u64),
    /// Worker to control plane, during a graceful shutdown: no clients or forwarding nodes remain
    /// on this worker.
    Quiet(WorkerId),
    /// Control plane to workers: close all connections, because all clients and forwarding nodes
    /// have finished or the shutdown grace period has expired.
    Part,
    /// Worker to control plane: the number of calls that were interrupted when the worker closed
    /// its connections for shutdown.
    Parted(u64),
    /// Control plane to workers, as the last step of shutdown: the cluster has learned that this
    /// node has left, so stop answering other nodes.
    Left,
}

/// A call for which an upstream has yet to be chosen.
#[derive(Clone, Debug)]
pub struct PendingCall {
    /// The call's ID.
    pub call: CallId,
    /// The endpoint that the call is for.
    pub endpoint: EndpointId,
    /// The target at which the previous attempt failed, if this is a retry.
    pub tried: Option<FailedAttempt>,
    /// The request head.
    pub head: RequestHead,
    /// Whether the request has no body.
    pub end: bool,
}

impl From<Box<PendingCall>> for Box<message::PendingCall> {
    fn from(released: Box<PendingCall>) -> Self {
        let PendingCall { call, endpoint, tried, head, end } = *released;
        let endpoint = RouteKey::decode(endpoint);
        Self::new(message::PendingCall { call, endpoint, tried, head, end })
    }
}

impl From<Box<message::PendingCall>> for Box<PendingCall> {
    fn from(pending: Box<message::PendingCall>) -> Self {
        let message::PendingCall { call, endpoint, tried, head, end } = *pending;
        Self::new(PendingCall { call, endpoint: endpoint.encode().into_owned(), tried, head, end })
    }
}

/// Generates both conversions from rows of the form `[Letter = Message fields]`. The `status` module
/// converts `Inquire` and `Reported`.
///
/// A field with two names is written as `name_in_message: name_in_letter`.
macro_rules! conversions {
    ($($to:pat => $machine:ident($kind:ident) {
        $([$old:ident = $new:ident $(($($arg:ident),*))?
            $({ $($field:ident $(: $was:ident)?),* })?])*
    })*) => {
        impl Letter {
            /// Converts the letter, or returns `None` if it means nothing to the recipient `to`.
            #[doc(hidden)]
            #[allow(unreachable_patterns, reason = "of several rows for a letter, the first applies")]
            pub fn into_message(self, to: Address) -> Option<Message> {
                Some(match (to, self) {
                    $($(($to, Self::$old $(($($arg),*))? $({ $($($was:)? $field),* })?) => {
                        Message::$machine($kind::$new $(($($arg.into()),*))? $({ $($field),* })?)
                    })*)*
                    (Address::Verifier, Self::Verify { worker, port, token, again }) => {
                        let registry = Some(Arc::default());
                        let message =
                            ToVerifier::Verify { worker, port, token, is_recheck: again, registry };
                        Message::Verifier(message)
                    }
                    (Address::Worker(_), Self::Verified { port, token, found }) => {
                        let found = match found {
                            Ok(grant) => Ok(Principal::from_grant(port, (*grant).clone()).into()),
                            Err(reason) => Err(TokenError::from_released(port, reason)),
                        };
                        Message::Worker(ToWorker::Verified { port, token, result: found })
                    }
                    (Address::Node, Self::Usage(usage)) => {
                        Message::ControlPlane(ToControlPlane::Quota(usage.into_request()))
                    }
                    (Address::Worker(_), Self::Ruling(ruling)) => {
                        Message::Worker(ToWorker::Quota(ruling.into_decision()))
                    }
                    // The rules are all that a released worker has of the snapshot.
                    (Address::Worker(_), Self::Endpoints(rules)) => {
                        let file_rules = rules.rules();
                        let rules = rules.rules();
                        let snapshot = Snapshot { rules, file_rules, ..Snapshot::default() };
                        Message::Worker(ToWorker::Snapshot(Arc::new(snapshot)))
                    }
                    _ => return None,
                })
            }

            /// Converts a message, or returns `None` if it is newer than this type.
            #[doc(hidden)]
            #[allow(unreachable_patterns, reason = "any new message lacks a row")]
            pub fn from_message(message: Message) -> Option<Self> {
                Some(match message {
                    $($(Message::$machine($kind::$new $(($($arg),*))? $({ $($field),* })?) => {
                        Self::$old $(($($arg.into()),*))? $({ $($($was:)? $field),* })?
                    })*)*
                    Message::ControlPlane(ToControlPlane::Quota(request)) => {
                        Self::Usage(Usage::from_request(request))
                    }
                    Message::Worker(ToWorker::Quota(decision)) => {
                        Self::Ruling(Ruling::from_decision(decision)?)
                    }
                    Message::Verifier(ToVerifier::Verify {
                        worker, port, token, is_recheck: again, ..
                    }) => {
                        Self::Verify { worker, port, token, again }
                    }
                    Message::Worker(ToWorker::Verified { port, token, result: found }) => {
                        let found = match found {
                            Ok(holder) => Ok(holder.to_grant().into()),
                            Err(error) => Err(error.to_released()),
                        };
                        Self::Verified { port, token, found }
                    }
                    _ => return None,
                })
            }
        }
    };
}

conversions! {
    Address::Node => ControlPlane(ToControlPlane) {
        [Seek = FindUpstream (a)]
        [Changed = UpstreamChanged (a)]
        [Shortcut = Shortcut { endpoint, target: place, bypassed_node: holder }]
        [LinkLost = LinkLost (a)]
        [Suspect = SuspectTunnel (a)]
        [Trust = ClearSuspicion (a)]
        [Busy = TargetBusy (a)]
        [Asked = SyncRequest { worker, conn, bytes }]
        [Revoked = Revoked (a)]
        [Drain = Drain]
        [Draining = Draining (a)]
        [Quiet = WorkerIdle (a)]
        [Parted = Closed (a)]
    }
    Address::Worker(_) => Worker(ToWorker) {
        [Ask = CallerEvent { to, call, event: word }]
        [Relay = RelayedRequest { to, call, event: word }]
        [Answer = CalleeEvent { call, event: word }]
        [Sought = RetryRouting (a)]
        [OfferShortcut = OfferShortcut { tunnel, entry_node: first, should_open: wanted }]
        [Routes = Routes (a)]
        [Peers = Peers (a)]
        [LinkLost = LinkLost (a)]
        [Suspect = SuspectTunnel (a)]
        [Trust = ClearSuspicion (a)]
        [Busy = TargetBusy (a)]
        [Shed = ShedAgents (a)]
        [Consulted = SyncResponse { to, bytes }]
        [VerifyAgain = VerifyAgain]
        [Revoked = Revoked (a)]
        [Disconnect = Disconnect (a)]
        [CertificateEnds = CertificateExpiry (a, b)]
        [UnusableFiles = UnusableFiles (a)]
        [Ready = Ready (a)]
        [Drain = Drain]
        [Part = CloseAll]
        [Left = Stop]
    }
    Address::Verifier => Verifier(ToVerifier) {
        [VerifyAgain = VerifyAgain]
        [Revocations = Revocations (a)]
        [Left = Stop]
    }
}
