//! One stream: a request and its response.

use super::flow::{Incoming, Outgoing};
use crate::limits::Limits;
use crate::time::Instant;
use core::time::Duration;

/// What is known of a stream, on either side.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(super) struct Stream {
    pub(super) incoming: Incoming,
    pub(super) outgoing: Outgoing,
    /// Whether the request's method is HEAD.
    pub(super) is_head: bool,
    /// Whether a client calls by gRPC.
    pub(super) is_grpc: bool,
    /// Whether the request was refused for its head.
    pub(super) refused: bool,
    /// Whether the final response has begun.
    pub(super) answered: bool,
    /// Interim responses so far.
    pub(super) interim: usize,
    pub(super) upgrade: Upgrade,
    pub(super) progress: Progress,
    /// How long the peer may take to go on, and how much longer if it waits for permission.
    pub(super) patience: Duration,
    pub(super) permission: Duration,
    /// If the response is complete and the request is not: how long that is waited for, behind the
    /// last that went out.
    pub(super) lingers: Option<Duration>,
    /// Since when the peer is waited for, to send something or to take something.
    pub(super) waits_in: Instant,
    pub(super) waits_out: Instant,
}

/// How much of what goes out on a stream has gone to the socket.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Progress {
    Unsent,
    Begun,
    Gone,
}

/// Whether a stream carries another protocol (RFC 8441).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Upgrade {
    No,
    Offered,
    /// Each direction ends for itself.
    Granted,
}

impl Stream {
    pub(super) fn new(now: Instant, incoming: Incoming, outgoing: Outgoing) -> Self {
        Self {
            incoming,
            outgoing,
            is_head: false,
            is_grpc: false,
            refused: false,
            answered: false,
            interim: 0,
            upgrade: Upgrade::No,
            progress: Progress::Unsent,
            patience: Duration::MAX,
            permission: Duration::ZERO,
            lingers: None,
            waits_in: now,
            waits_out: now,
        }
    }

    /// Whether the protocol knows it no more: both have said all, though some of that may still
    /// wait here.
    pub(super) fn is_over(&self) -> bool {
        self.is_told() || self.outgoing.is_told() && self.incoming.has_ended()
    }

    /// Whether all was passed on, both ways, and nothing more is waited for.
    pub(super) fn is_told(&self) -> bool {
        self.outgoing.is_told() && self.incoming.is_told() && self.lingers.is_none()
    }

    /// When the peer will have been waited for too long, if it is waited for, and for what.
    pub(super) fn deadline(&self, limits: &Limits) -> Option<(Instant, Late)> {
        // A response is due once its request has gone.
        let due = self.incoming.is_expected() && self.progress == Progress::Gone;
        let wanted = self.incoming.is_wanted() || due;
        let patience = self.patience.saturating_add(self.permission);
        let sends = wanted.then(|| (self.waits_in + patience, Late::Sending));
        let takes = if self.outgoing.waits() {
            Some((self.waits_out + limits.write_timeout, Late::Taking))
        } else {
            self.lingers.map(|span| (self.waits_out + span, Late::Ending))
        };
        sends.into_iter().chain(takes).min()
    }
}

/// What a peer was too slow at.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Late {
    Sending,
    Taking,
    /// To end a request that is answered.
    Ending,
}
