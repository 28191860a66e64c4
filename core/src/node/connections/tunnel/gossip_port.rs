//! The first request on a connection to the gossip port, which is a query or opens a link.

use super::handshake::{Event, ServerHandshake};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::interface::host::Port;
use crate::interface::log_event::LogEvent;
use crate::interface::resource_limit::ResourceLimit;
use crate::node::api::admin;
use crate::node::connections::admit::{Admission, PeerQuery};
use crate::node::connections::connection::Action;
use crate::protocols::head::{Fields, ResponseHead};
use crate::protocols::http1::server::Request;
use crate::proxy::local_response;

/// Dispatches another node's request. It passes a query to the worker, refuses a request that is
/// not admitted, and leaves the opening of a link to the connection.
pub(super) struct Dispatcher<'a> {
    pub(super) now: Instant,
    pub(super) peer: SocketAddr,
    pub(super) admission: &'a Admission,
    pub(super) handshake: &'a mut ServerHandshake,
    pub(super) actions: &'a mut VecDeque<Action>,
}

/// How the handshake on the gossip port has ended.
pub(super) enum Outcome {
    /// The request with these headers is admitted as a link, which `response` opens.
    Link {
        headers: Fields,
        response: ResponseHead,
    },
    Closed,
}

impl Dispatcher<'_> {
    /// Processes the events of the handshake. Returns `None` while the handshake continues.
    pub(super) fn run(mut self) -> Option<Outcome> {
        loop {
            match self.handshake.poll(self.now)? {
                Event::Request(request) => match self.admission.admit_peer_query(&request.head) {
                    Some(admitted) => self.begin_query(admitted, &request),
                    None => match self.admission.accept_link_upgrade(&request) {
                        Ok(response) => {
                            return Some(Outcome::Link { headers: request.head.fields, response });
                        }
                        Err(reason) => self.refuse(reason),
                    },
                },
                Event::Malformed(reason) => self.refuse(reason),
                Event::PeerQuery(query, body) => self.submit_query(query, body),
                Event::SendFin => self.actions.push_back(Action::SendFin),
                Event::Closed => return Some(Outcome::Closed),
            }
        }
    }

    /// Starts reading the body of a query, or refuses the query.
    fn begin_query(&mut self, admitted: Result<PeerQuery, Reason>, request: &Request) {
        match admitted {
            Ok(query) => {
                if let Some(query) = self.handshake.begin_peer_query(self.now, query, request.end) {
                    self.submit_query(query, Bytes::new());
                }
            }
            Err(reason) => {
                if reason == Reason::Overloaded && self.admission.is_query_limit_reached {
                    self.actions.push_back(Action::LimitReached(ResourceLimit::PeerQueries, None));
                }
                self.refuse(reason);
            }
        }
    }

    /// Passes a complete gossip sync request or status query to the worker.
    fn submit_query(&mut self, query: PeerQuery, body: Bytes) {
        match query {
            PeerQuery::Gossip => self.actions.push_back(Action::SyncRequest(body)),
            PeerQuery::Status(target) => match admin::parse_peer_request(&target) {
                Ok(request) => self.actions.push_back(Action::AdminRequest(Box::new(request))),
                Err(reply) => self.handshake.reply(self.now, reply),
            },
        }
    }

    fn refuse(&mut self, reason: Reason) {
        self.handshake.reply(self.now, local_response::error_response(reason, ""));
        let event =
            LogEvent::Refused { port: Port::Gossip, peer: self.peer, reason, suppressed: 0 };
        self.actions.push_back(Action::log(event));
    }
}
