//! What a worker needs of a connection, whatever is spoken on it.

use super::access::Access;
use super::admin::AdminConnection;
use super::answer::Reply;
use super::client::{http1::Http1Connection, http2::Http2Connection};
use super::letter::{CallId, PendingCall};
use super::status::{Format, Query};
use super::tunnel::agent::AgentConnection;
use super::tunnel::inbound::InboundLink;
use super::tunnel::outbound::OutboundLink;
use super::tunnel::splice::{Passed, SpliceHalf};
use crate::auth::{Revocation, RevokedName, Token};
use crate::call::{Call, Outcome, Placement};
use crate::endpoints::EndpointRules;
use crate::head::ResponseHead;
use crate::host::{self, Event, Interest, Port};
use crate::http1::server::Request;
use crate::id::{Boot, ConnId};
use crate::note::{Note, Why};
use crate::outbox::Outbox;
use crate::prefetch::Prefetch;
use crate::quotas::{Claim, Quota};
use crate::reason::Reason;
use crate::routing::{EndpointId, Place};
use crate::rpc::Word;
use crate::seed::Seed;
use crate::time::Instant;
use crate::tunnel::shortcut::ShortcutField;
use crate::wall::Wall;
use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;
use core::net::IpAddr;
use core::time::Duration;

/// One connection of a worker: a further kind is one more type that implements this, and one more
/// variant of [`Kind`].
///
/// It is told things in any order, and is polled until it asks for nothing more before the worker
/// waits. What it has no use for it ignores, as the methods do that have a body here.
pub(super) trait Connection {
    /// Something happened on its socket.
    fn event(&mut self, now: Instant, event: Event);

    /// It is there, if it was dialled.
    fn connected(&mut self, _now: Instant) {}

    /// What is said on it is protected by TLS, and this certificate was shown. Told before any bytes.
    fn negotiated(&mut self, _certificate: Option<Bytes>) {}

    /// Fires what is due.
    fn tick(&mut self, now: Instant);

    /// The next thing that it asks of its worker. Tunnels frame here what the turn produced, so
    /// that it shares a message: do not poll before the turn's other inputs were handled.
    fn poll(&mut self) -> Option<Action>;

    /// When it wants to be ticked.
    fn deadline(&self) -> Option<Instant>;

    /// What waits to be written.
    fn outbox(&self) -> Option<&Outbox>;

    /// How many bytes would be taken now.
    fn room(&self) -> usize;

    /// The shortest round trip, if it is a tunnel and has measured one.
    fn min_rtt(&self) -> Option<Duration> {
        None
    }

    /// Whose word it will pass on after so many others, if it is a tunnel that has heard as many.
    fn upcoming(&self, _others: usize) -> Option<CallId> {
        None
    }

    /// What it is for, as far as that is known.
    fn role(&self) -> Role;

    /// Another step of the node's drain has begun.
    fn drain(&mut self, now: Instant, step: Step);

    /// Whoever is at its other end is to go on by another one, and nothing is cut off.
    fn expire(&mut self, _now: Instant) {}

    /// Whether it is over: it begins no call any more.
    fn is_closed(&self) -> bool;

    /// Whether it was closed before all was written that had been said. Frames, and answers with a
    /// length, say themselves where they end.
    fn was_cut(&self) -> bool {
        false
    }

    /// What time of day it is: who dates answers wants to know.
    fn wall(&mut self, _now: Instant, _wall: Wall) {}

    /// Where the call of this number goes, if anywhere: the answer to [`Action::Begin`]. Returns whether
    /// it is to go there; if not, nobody waits for it any more.
    fn placed(&mut self, _now: Instant, _serial: u64, _place: Option<Placement>) -> bool {
        false
    }

    /// The call of this number, if it came by this connection and is not over.
    fn call(&self, _serial: u64) -> Option<&Call> {
        None
    }

    /// The callee's word in the call of this number.
    fn answered(&mut self, _now: Instant, _serial: u64, _word: Word) {}

    /// The answer to [`Action::Inquire`] or [`Action::Consult`].
    fn replied(&mut self, _now: Instant, _reply: Reply) {}

    /// What its token allows, or why it is not valid: the answer to [`Action::Verify`], and to what
    /// [`tokens`](Self::tokens) returned.
    fn verified(&mut self, _now: Instant, _at: &(Port, Token), _access: Result<Access, Reason>) {}

    /// Operators have ended this.
    fn revoked(&mut self, _now: Instant, _revocation: &Revocation) {}

    /// What made tokens valid has changed: returns those by which something is under way.
    fn tokens(&mut self) -> Vec<(Port, Token)> {
        Vec::new()
    }

    /// Whether a quota allows what it wanted, or which does not: the answer to [`Action::Charge`], [`Action::Begin`] and
    /// [`Action::Claim`], with the number that was said there. A call that may begin is told nothing.
    fn ruled(&mut self, _now: Instant, _serial: u64, _ruling: Result<(), Quota>) {}

    /// There are more connections of its address than there may be: it is to be told so, and to go.
    fn exceed(&mut self) {}

    /// These rules for endpoints hold for what comes from now on: told when it was accepted, and when
    /// they change.
    fn obey(&mut self, _rules: &Arc<EndpointRules>) {}

    /// Its worker drops it, and what is under way is over. Returns all that it has yet to say, of
    /// which only what is to be counted or told matters.
    fn abandon(&mut self, _now: Instant) -> VecDeque<Action> {
        VecDeque::new()
    }

    /// Whether it is a client's that does nothing with it.
    fn inactivity(&self) -> Option<Inactivity> {
        None
    }

    /// Closes one that is [inactive](Self::inactivity), to make room.
    fn evict(&mut self, _now: Instant) {}

    /// Calls that came by it and are not over.
    fn under_way(&self) -> usize {
        0
    }
}

/// In which way a client does nothing, and since when.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Inactivity {
    /// It asks for nothing: its connection could be closed without a loss.
    Idle(Instant),
    /// An agent or an operator has yet to say anything, and is not sent away for that at once.
    Silent(Instant),
    /// All waits for it, to send more or to read.
    Stalled(Instant),
}

/// What a connection asks of its worker.
#[derive(Debug)]
pub(super) enum Action {
    /// Choose a place for this call, say it by [`Connection::placed`], and begin the call there. It is
    /// made by a token of this subject, if that matters.
    Begin(Box<PendingCall>, Option<RevokedName>),
    /// Count a request of this address, and say by [`Connection::ruled`] whether it may go on.
    Charge(u64, IpAddr),
    /// Find out whether a tunnel of this endpoint may have this, and say it by [`Connection::ruled`].
    Claim(EndpointId, Vec<Claim>),
    /// Say the next word of a call to its callee.
    Ask(Place, CallId, Word),
    /// Say the next word of a call to its caller.
    Answer(CallId, Word),
    /// A call that was placed there is over.
    Leave(Place),
    /// The agent at that place cannot reach its service: others are better for a while.
    Avoid(Place),
    /// So much of a body has gone by this place that others wait behind it.
    Busy(Place),
    /// A request has come. Each is over with [`Ended`](Self::Ended) or [`Relayed`](Self::Relayed).
    Begun,
    /// A client's request is over.
    Ended(Outcome),
    /// A call that another node forwarded is over.
    Relayed {
        /// Whether it was answered in full.
        answered: bool,
        /// Times that a body of it had used up its credit.
        stalls: u64,
    },
    /// Find this out, of another node if one is named, and say it by [`Connection::replied`].
    Inquire(Query, Option<String>, Format),
    /// Another node's gossip consults ours: answer by [`Connection::replied`].
    Consult(Bytes),
    /// Find out what this token allows at this port, and say it by [`Connection::verified`].
    Verify(Port, Token),
    /// This client is an agent, which registers for this endpoint and is answered so: go on with it
    /// as with one.
    Register(Box<Admitted>),
    /// This agent is let in, and its shortcut is to run through this node.
    Splice(Box<Admitted>),
    /// This node asks so for an agent whose shortcut it splices: go on with it as with that agent.
    AcceptSplice(Box<Request>),
    /// Say this to the other half of a splice.
    Pass(ConnId, Passed),
    /// An agent's connection of this number serves this endpoint from now on, as a shortcut if it stands in
    /// for that node.
    Serves(EndpointId, u64, Option<Boot>),
    /// It takes no new calls for the endpoint from now on.
    Leaves(EndpointId, u64, Option<Boot>),
    /// The agent should have said something by now.
    Silent,
    /// The agent has answered although it was in doubt.
    Alive,
    /// Our link to this node is open, and the node is who it should be.
    LinkUp(Boot),
    /// The node wants no new calls.
    LinkLeaving(Boot),
    /// No call can be made by our link any more. Says what broke, unless one of the sides meant it
    /// to end.
    LinkDown(Boot, Option<Why>),
    /// Tell people.
    Note(Box<Note>),
    /// Send FIN when the outbox is empty.
    Finish,
    /// Drop the connection.
    Closed,
}

impl Action {
    /// Has people told this.
    pub(super) fn note(note: Note) -> Self {
        Self::Note(Box::new(note))
    }
}

// Up to this size the compiler moves one without a call, as it does a dozen times for each request.
const _: () = assert!(size_of::<Action>() <= 128);

/// An agent's request to serve an endpoint, which is granted.
#[derive(Debug)]
pub(super) struct Admitted {
    pub(super) endpoint: EndpointId,
    /// What opens the tunnel.
    pub(super) answer: ResponseHead,
    /// By which token, if one was asked for.
    pub(super) token: Option<(Token, Access)>,
    /// As which shortcut, if it is one.
    pub(super) shortcut: Option<ShortcutField>,
}

/// What a connection is for, which says as what it is counted and when its turn comes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Role {
    /// A client calls by it.
    Client,
    /// An agent is called by it, or will be.
    Agent,
    /// An operator asks.
    Operator,
    /// Another node has connected, and has yet to say what it wants.
    Peer,
    /// Another node calls by it.
    InboundLink,
    /// Another node asks something, and nothing else.
    Consultation,
    /// Another node is called by it.
    OutboundLink,
    /// Another node calls an agent by it, unread.
    Splice,
}

/// A step of a node's drain. Who was accepted since hears of the last one that has begun.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Step {
    /// The node will stop: agents, and clients who ask again, are to do so elsewhere.
    Announce,
    /// Clients and other nodes finish what is under way.
    Finish,
    /// Nobody calls any more: tunnels close.
    Close,
    /// The other nodes know that this one is gone.
    Leave,
}

/// The connections that there are.
#[derive(Debug)]
pub(super) enum Kind {
    /// A client's, by HTTP/1.
    Http1(Box<Http1Connection>),
    /// A client's, by HTTP/2.
    Http2(Box<Http2Connection>),
    /// An agent's.
    Agent(Box<AgentConnection>),
    /// An operator's.
    Admin(Box<AdminConnection>),
    /// Ours to another node.
    Outbound(Box<OutboundLink>),
    /// Another node's to us.
    Inbound(Box<InboundLink>),
    /// Either of the two by which a shortcut runs through this node.
    Splice(Box<SpliceHalf>),
}

/// A connection and what its worker has noted of it.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) kind: Kind,
    /// What the driver knows of it.
    told: Interest,
    /// Whether it stands in one of the lists of touched ones.
    pub(super) touched: bool,
    /// As what the worker has counted it.
    pub(super) counted: Option<Role>,
    /// What time of day it was told last.
    wall: Option<Wall>,
    /// The earliest tick that the agenda holds for it.
    pub(super) due: Option<Instant>,
    /// Whether its node counts it.
    pub(super) standing: Standing,
}

/// Whether a node counts a connection, because of a quota.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(super) enum Standing {
    /// It does not.
    #[default]
    Uncounted,
    /// It has yet to say whether there are too many of that address. Nothing is read until then.
    Asked,
    /// It does.
    Counted,
}

impl Entry {
    /// A connection of which the driver knows nothing yet.
    pub(super) fn new(kind: Kind) -> Self {
        let (told, standing) = (Interest::default(), Standing::default());
        Self { kind, told, touched: false, counted: None, wall: None, due: None, standing }
    }

    /// The same client, who turns out to speak HTTP/2.
    pub(super) fn into_http2(self, seed: Seed) -> Self {
        let kind = match self.kind {
            Kind::Http1(client) => Kind::Http2(Box::new(client.into_http2(seed))),
            other @ (Kind::Http2(_)
            | Kind::Agent(_)
            | Kind::Admin(_)
            | Kind::Outbound(_)
            | Kind::Inbound(_)
            | Kind::Splice(_)) => other,
        };
        Self { kind, wall: None, ..self }
    }

    /// The connection, to look at.
    pub(super) fn connection(&self) -> &dyn Connection {
        match &self.kind {
            Kind::Http1(client) => &**client,
            Kind::Http2(client) => &**client,
            Kind::Agent(agent) => &**agent,
            Kind::Admin(admin) => &**admin,
            Kind::Outbound(link) => &**link,
            Kind::Inbound(link) => &**link,
            Kind::Splice(half) => &**half,
        }
    }

    /// The connection, to tell it something.
    pub(super) fn connection_mut(&mut self) -> &mut dyn Connection {
        match &mut self.kind {
            Kind::Http1(client) => &mut **client,
            Kind::Http2(client) => &mut **client,
            Kind::Agent(agent) => &mut **agent,
            Kind::Admin(admin) => &mut **admin,
            Kind::Outbound(link) => &mut **link,
            Kind::Inbound(link) => &mut **link,
            Kind::Splice(half) => &mut **half,
        }
    }

    /// The connection, which has been told what time of day it is, if it may have to date an
    /// answer.
    pub(super) fn dated(&mut self, now: Instant, wall: Option<Wall>) -> &mut dyn Connection {
        let news = wall.filter(|_| core::mem::replace(&mut self.wall, wall) != wall);
        let connection = self.connection_mut();
        if let Some(wall) = news {
            connection.wall(now, wall);
        }
        connection
    }

    /// How many bytes would be taken now.
    pub(super) fn room(&self) -> usize {
        if self.standing == Standing::Asked { 0 } else { self.connection().room() }
    }

    /// Tells the driver what has changed.
    pub(super) fn tell<L>(&mut self, conn: ConnId, actions: &mut VecDeque<host::Action<L>>) {
        let mut told = self.told;
        let connection = self.connection();
        told.tell(conn, connection.outbox(), self.room(), actions);
        self.told = told;
    }
}

impl Prefetch for Entry {
    #[inline]
    fn prefetch(&self, depth: usize) {
        // Others carry many calls each, and stay in the cache.
        if let Kind::Http1(client) = &self.kind {
            client.prefetch(depth);
        }
    }
}
