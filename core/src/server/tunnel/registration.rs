//! What an agent serves by its tunnel, and what is known of it.

use crate::auth::Token;
use crate::id::Boot;
use crate::note::Note;
use crate::routing::EndpointId;
use crate::rpc;
use crate::server::access::Lease;
use crate::time::Instant;
use alloc::boxed::Box;
use alloc::string::ToString as _;
use core::net::SocketAddr;
use core::time::Duration;

/// What an agent serves by its tunnel.
#[derive(Debug)]
pub(super) struct Registration {
    pub(super) endpoint: EndpointId,
    /// The node for whose tunnel it stands in, if it is a shortcut.
    pub(super) holder: Option<Boot>,
    /// Whether the worker was told that it serves.
    pub(super) serves: bool,
    /// Whether the agent was asked to connect elsewhere.
    pub(super) asked: bool,
    /// Whether its owner lets no calls through.
    pub(super) paused: bool,
    /// Since when it serves.
    pub(super) since: Instant,
    /// What the agent says of itself.
    pub(super) agent: Option<rpc::Identity>,
    pub(super) rtt: Option<Duration>,
    /// By when it should show that it is there, if it has yet to.
    pub(super) suspected: Option<Instant>,
    /// By when a shortcut should say something, if it has not since a call was made.
    pub(super) awaited: Option<Instant>,
    /// The token by which the tunnel is open, if one was asked for, and how long that lasts.
    pub(super) lease: Option<Box<(Token, Lease)>>,
    /// Another one, which is being verified.
    pub(super) fresh: Option<Box<Token>>,
}

impl Registration {
    /// Whom its token is for, if that is known.
    pub(super) fn subject(&self) -> &str {
        self.lease.as_deref().map_or("", |(_, lease)| lease.access().name())
    }

    /// How long its agent may take to show that it is there.
    pub(super) fn patience(&self) -> Duration {
        self.rtt.unwrap_or_default().saturating_mul(2).saturating_add(Duration::from_millis(500))
    }

    /// A call is to be made. Returns whether it is a shortcut that has been silent for long after an earlier
    /// one: there is another way, so nobody need wait for its heartbeat to fail.
    pub(super) fn called(&mut self, now: Instant) -> bool {
        if self.holder.is_some() && self.awaited.is_none() {
            self.awaited = Some(now + self.patience());
        }
        self.serves && self.awaited.is_some_and(|due| due <= now)
    }

    /// What people are told when it begins to serve.
    pub(super) fn note(&self, peer: SocketAddr) -> Note {
        let (endpoint, subject) = (self.endpoint.to_string(), self.subject());
        if subject.is_empty() {
            Note::Registered { endpoint, peer }
        } else {
            Note::RegisteredBy { endpoint, peer, subject: subject.into() }
        }
    }
}
