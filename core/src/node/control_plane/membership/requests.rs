//! Sends requests to other nodes, and derives from the results which nodes are reachable.

use super::peer_request::{PeerRequest, Progress, Purpose};
use super::reachability::PROBE_TIMEOUT;
use super::{Event, Membership};
use crate::basics::id::{ConnId, InstanceId};
use crate::basics::machine::Machine as _;
use crate::basics::outbox::Outbox;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::cluster::{gossip, records};
use crate::interface::host::{Action, Fault, Transport};
use crate::interface::log_event::JoinError;
use crate::node::api::admin::{RequestId, Response};
use crate::node::control_plane::io::Io;
use crate::node::model::roster::SILENCE;
use crate::protocols::http1::client;

impl Membership {
    /// Forwards an operator's status query to the node with the name `node`.
    pub(in crate::node::control_plane) fn forward_status_query(
        &mut self,
        now: Instant,
        id: RequestId,
        node: &str,
        target: String,
    ) -> Result<(), Reason> {
        let peer = self.peers.values().find(|peer| peer.id == node).ok_or(Reason::UnknownNode)?;
        if self.peer_requests.len() >= REQUESTS_MAX {
            return Err(Reason::Overloaded);
        }
        let due = now + self.limits.status_remote_timeout;
        self.start_peer_request(now, Purpose::Status(id, target), peer.addr, due);
        Ok(())
    }

    /// Sends a request for records to another node. Returns `false` if that node is no longer live.
    pub(in crate::node::control_plane) fn pull_records(
        &mut self,
        io: &mut Io,
        request: records::Request,
    ) -> bool {
        let Some(peer) = self.peers.get(&request.to) else { return false };
        let purpose = Purpose::PullRecords(request.to, request.encode());
        let due = io.now() + self.sync_timeout;
        self.send_request(io, purpose, peer.addr, due);
        true
    }

    /// Starts a request to another node. Its result follows as an [`Event`], at the latest at `due`.
    pub(in crate::node::control_plane) fn send_request(
        &mut self,
        io: &mut Io,
        purpose: Purpose,
        to: SocketAddr,
        due: Instant,
    ) {
        self.start_peer_request(io.now(), purpose, to, due);
        self.flush(io);
    }

    pub(super) fn start_peer_request(
        &mut self,
        now: Instant,
        purpose: Purpose,
        to: SocketAddr,
        due: Instant,
    ) {
        let conn = self.conn_ids.issue();
        self.peer_requests.insert(conn, PeerRequest::new(now, purpose, to, due));
        self.actions.push_back(Action::Dial { conn, to, wire: Transport::Cluster });
    }

    pub(super) fn on_socket_event(&mut self, now: Instant, conn: ConnId, input: client::Input) {
        if let Some(request) = self.peer_requests.get_mut(conn) {
            request.on_socket_event(now, input);
        }
    }

    /// Handles a connection that was lost or could not be established.
    pub(super) fn on_connection_lost(&mut self, now: Instant, conn: ConnId, fault: Fault) {
        // Treat a reset as a peer that is not part of this cluster: a node with different keys or a
        // different cluster name resets the connection during the handshake.
        let is_foreign = fault == Fault::Reset;
        let missing = if is_foreign { JoinError::Other } else { JoinError::Silent(fault) };
        self.complete_request(now, conn, Err(Reason::NodeUnreachable), missing);
    }

    /// Completes a request to another node with its response or error. If a gossip sync request
    /// failed, `missing` is stored as the cause, for the warning about unreachable seed nodes.
    fn complete_request(
        &mut self,
        now: Instant,
        conn: ConnId,
        answer: Result<(u16, Bytes), Reason>,
        missing: JoinError,
    ) {
        let Some(request) = self.peer_requests.remove(conn) else { return };
        self.conn_ids.release(conn);
        self.update_reachability(now, &request, answer.is_err().then_some(&missing));
        let body = answer.clone().ok().filter(|(status, _)| *status == 200).map(|(_, body)| body);
        let addr = request.addr();
        match request.into_purpose() {
            Purpose::Gossip(ask, _) => {
                match body.as_deref().map(gossip::wire::open) {
                    None => self.seeds.record_failure(now, addr, missing),
                    Some(Ok((envelope, _))) => {
                        self.seeds.record_responder(addr, envelope.from);
                    }
                    Some(Err(_)) => {}
                }
                self.gossip.handle(now, gossip::Input::Answered { ask, answer: body });
            }
            Purpose::PullRecords(peer, _) => {
                self.pending_events.push(Event::Records(records::Input::Pulled(peer, body)));
            }
            Purpose::WriteLock(request, _) => {
                self.pending_events.push(Event::WriteLockResponse(request, body));
            }
            Purpose::PushRecords(push, peer, _) => {
                self.pending_events.push(Event::PushResponse(push, peer, body));
            }
            Purpose::SeedProbe(_) if answer.is_err() => {
                self.seeds.record_failure(now, addr, missing);
            }
            Purpose::Probe(..) | Purpose::SeedProbe(_) => {}
            Purpose::UsageHandover(to, _) => {
                self.pending_events.push(Event::UsageHandedOver(to, body.is_some()));
            }
            Purpose::QueryPart(query, node, _) => {
                self.pending_events.push(Event::QueryPart(query, node, answer));
            }
            Purpose::Status(id, _) => {
                let response = answer.map_or_else(Response::Error, Response::from);
                self.pending_events.push(Event::ForwardedResponse(id, response));
            }
        }
    }

    fn update_reachability(
        &mut self,
        now: Instant,
        request: &PeerRequest,
        failure: Option<&JoinError>,
    ) {
        let at_address = self.peers.iter().filter(|(_, peer)| peer.addr == request.addr());
        for node in at_address.map(|(node, _)| *node) {
            if failure.is_none() {
                if self.reachability.clear(node).is_some_and(|since| since + SILENCE <= now) {
                    self.reunited_at = Some(now);
                }
            } else if matches!(request.purpose(), Purpose::Probe(probed, _) if *probed == node) {
                let is_rejected = matches!(failure, Some(JoinError::Other));
                self.reachability.on_probe_failed(now, node, is_rejected);
            } else if !(request.is_connected()
                && matches!(request.purpose(), Purpose::WriteLock(..)))
            {
                // A node holds a request for the write lock for as long as it needs the lock.
                self.reachability.on_failure(now, node);
            }
        }
    }

    /// Tests whether a node is reachable, because a worker's link to it has failed.
    pub(in crate::node::control_plane) fn on_link_failure(
        &mut self,
        now: Instant,
        node: InstanceId,
    ) {
        if self.peers.contains_key(&node) {
            self.reachability.on_failure(now, node);
        }
    }

    pub(super) fn start_probes(&mut self, now: Instant) {
        while let Some(node) = self.reachability.poll_probe(now) {
            let Some(peer) = self.peers.get(&node) else { continue };
            let purpose = Purpose::Probe(node, records::Push::default().encode());
            self.start_peer_request(now, purpose, peer.addr, now + PROBE_TIMEOUT);
        }
    }

    /// Probes the seeds that are not members. Once gossip has found a node, it tries the other seeds
    /// only rarely.
    pub(super) fn probe_seeds(&mut self, now: Instant) {
        while !self.peers.is_empty()
            && let Some(addr) = self.seeds.poll_untried()
        {
            if addr != self.gossip.me().addr && self.peers.values().all(|peer| peer.addr != addr) {
                let purpose = Purpose::SeedProbe(records::Push::default().encode());
                self.start_peer_request(now, purpose, addr, now + PROBE_TIMEOUT);
            }
        }
    }

    /// Advances each request to another node, and completes those that have finished.
    pub(super) fn pump_requests(&mut self, now: Instant) {
        for conn in self.peer_requests.ids().collect::<Vec<_>>() {
            while let Some(request) = self.peer_requests.get_mut(conn) {
                match request.pump(now) {
                    Progress::Pending => {
                        request.update_interest(conn, &mut self.actions);
                        break;
                    }
                    Progress::SendFin => self.actions.push_back(Action::Finish(conn)),
                    Progress::Done(answer) => {
                        let missing = request.join_error();
                        self.actions.push_back(Action::Close(conn));
                        self.complete_request(now, conn, answer, missing);
                    }
                }
            }
        }
    }

    pub(in crate::node::control_plane) fn outbox(&self, conn: ConnId) -> Option<&Outbox> {
        self.peer_requests.get(conn).and_then(PeerRequest::outbox)
    }

    pub(in crate::node::control_plane) fn read_capacity(&self, conn: ConnId) -> usize {
        self.peer_requests.get(conn).map_or(0, PeerRequest::read_capacity)
    }
}

/// The number of concurrent requests to other nodes at which further status queries are refused.
const REQUESTS_MAX: usize = 64;
