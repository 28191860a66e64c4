//! The worker's hooks for [shortcuts](crate::node::connections::shortcuts).

use super::Worker;
use super::connections::{Entry, Kind};
use super::health::Ranking;
use crate::basics::id::{ConnId, InstanceId};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::interface::event::{self, Shortcut};
use crate::interface::host::Event;
use crate::node::connections::admit::AdmittedRegistration;
use crate::node::connections::connection::{Connection as _, Role};
use crate::node::connections::shortcuts::{AGENT_ADDRESS_HEADER, Action, splice::SpliceHalf};
use crate::node::message::{PendingCall, ToControlPlane, ToWorker};
use crate::protocols::head::Fields;
use crate::protocols::http1::server::Request;
use crate::protocols::rpc;
use crate::protocols::tunnel::ClientHandshake;
use crate::routing::{
    EXACT_WEIGHT_MAX, EndpointId, FailedAttempt, Failure, RouteKey, Target, Upstream,
};

impl Worker {
    /// Performs a request of the connection `conn`.
    pub(super) fn handle_shortcut(&mut self, conn: ConnId, action: Action) {
        match action {
            Action::Splice(admitted) => self.start_splice(conn, *admitted),
            Action::AcceptSplice(request) => self.accept_splice(conn, &request),
            Action::Relay(to, passed) => {
                if let Some(Kind::Splice(half)) = self.conns.get_mut(to).map(|one| &mut one.kind) {
                    half.on_splice_message(self.clock.now(), passed);
                    self.conns.mark_dirty(to);
                }
            }
        }
    }

    /// Makes the tunnel `conn` a substitute for the node `holder`, and reports that.
    pub(super) fn add_substitute(
        &mut self,
        conn: ConnId,
        endpoint: EndpointId,
        holder: InstanceId,
    ) {
        let Some(kind) = self.conns.agent(conn).map(|agent| agent.shortcut_kind) else { return };
        let node = self.links.node_name(holder).unwrap_or_else(|| format!("{:016x}", holder.0));
        let shortcut = Shortcut { endpoint: endpoint.clone(), node, kind };
        self.shortcuts.open.insert(conn, shortcut.clone());
        self.events.push(event::Event::ShortcutOpened { shortcut });
        let target = Target::Tunnel { worker: self.id, conn };
        self.send_to_control_plane(ToControlPlane::Shortcut {
            endpoint,
            target,
            bypassed_node: Some(holder),
        });
    }

    /// Stops using the tunnel `conn` as a substitute. Returns `false` if it is a regular tunnel.
    pub(super) fn remove_substitute(&mut self, conn: ConnId, reason: Reason) -> bool {
        let Some(shortcut) = self.shortcuts.open.remove(&conn) else { return false };
        let (endpoint, target) =
            (shortcut.endpoint.clone(), Target::Tunnel { worker: self.id, conn });
        self.events.push(event::Event::ShortcutClosed { shortcut, reason });
        self.send_to_control_plane(ToControlPlane::Shortcut {
            endpoint,
            target,
            bypassed_node: None,
        });
        true
    }

    /// Returns the target for a call to the `chosen` upstream and, if that target is a shortcut,
    /// the node that it bypasses. A call that another node `forwarded` counts toward the offer of a
    /// shortcut to that node. Calls that skip this method neither use nor cause shortcuts.
    pub(super) fn resolve_shortcut(
        &mut self,
        pending: &PendingCall,
        chosen: Upstream,
        ranking: &Ranking,
        forwarded: bool,
    ) -> (Target, Option<InstanceId>) {
        let (now, link, endpoint) = (self.clock.now(), pending.call.conn, &pending.endpoint);
        let rank = |target| ranking.rank(target);
        if let Target::Node(instance) = chosen.place
            && let Some(shortcut) =
                self.routes.choose_shortcut(endpoint, chosen, &self.loads, rank, &mut self.rng)
            && self.is_healthy(chosen.place)
        {
            return (shortcut, Some(instance));
        }
        if forwarded
            && let Some(Kind::Inbound(inbound)) = self.conns.get(link).map(|entry| &entry.kind)
            && let Some(first) = inbound.entry_node
            && self.shortcuts.count_relayed(now, (link, chosen.place))
                == self.config.shortcut_requests
            && self.local_tunnel_count(endpoint) <= EXACT_WEIGHT_MAX
            && let tenant = self.snapshot.registry.charged_tenant(&endpoint.id)
            && self
                .snapshot
                .registry
                .tunnel_limits(tenant)
                .is_none_or(|limits| limits.tunnels.is_none())
        {
            self.offer_shortcut(chosen.place, first, true);
        }
        (chosen.place, None)
    }

    /// Returns the upstreams that a call should use only as a last resort, because a shortcut
    /// indicates that an agent may be dead. Returns none while all shortcuts work.
    ///
    /// The owning node does not see the calls that hang on a shortcut, so its load balancing would
    /// send the dead agent as many calls again.
    pub(super) fn last_resort_upstreams(
        &self,
        call: &PendingCall,
        may_substitute: bool,
    ) -> Vec<Target> {
        let shortcuts = self.routes.substitutes(&call.endpoint);
        // A call can find a shortcut silent before the control plane has told this worker.
        let fails = |&(target, _): &(Target, InstanceId)| {
            self.loads.is_degraded(target) || call.tried.is_some_and(|tried| tried.place == target)
        };
        if !shortcuts.iter().any(fails) {
            return Vec::new();
        }
        let is_doubted = |node| {
            let mut its = shortcuts.iter().filter(|(_, holder)| Target::Node(*holder) == node);
            its.clone().any(fails) && (!may_substitute || its.all(fails))
        };
        let targets = self.routes.upstreams(&call.endpoint).iter().map(|upstream| upstream.place);
        targets.filter(|target| is_doubted(*target) || !self.is_healthy(*target)).collect()
    }

    fn is_healthy(&self, target: Target) -> bool {
        self.links.is_healthy(self.clock.now(), target, &self.loads)
    }

    /// Returns the number of tunnels that this node holds for `endpoint`.
    pub(super) fn local_tunnel_count(&self, endpoint: &RouteKey) -> usize {
        self.routes.upstreams(endpoint).iter().filter(|one| !one.place.is_remote()).count()
    }

    /// Offers the agent of `tunnel` a shortcut to the entry node `entry_node`, or withdraws the
    /// offer.
    pub(super) fn offer_shortcut(
        &mut self,
        tunnel: Target,
        entry_node: InstanceId,
        should_open: bool,
    ) {
        let Target::Tunnel { worker, conn } = tunnel else { return };
        if worker == self.id {
            self.with_agent(conn, |it, now| {
                it.send_control_frame(now, rpc::Input::Shortcut(entry_node, should_open));
            });
        } else {
            let message = ToWorker::OfferShortcut { tunnel, entry_node, should_open };
            self.actions.push_back(message.send(worker));
        }
    }

    /// Starts relaying an agent's connection to the entry node, or closes it if that is impossible.
    fn start_splice(&mut self, conn: ConnId, admitted: AdmittedRegistration) {
        let (now, AdmittedRegistration { key, response, token, shortcut, origin }) =
            (self.clock.now(), admitted);
        let may = self.shortcuts.may_splice(&key) && self.local_tunnel_count(&key) > 0;
        if let Some(shortcut) =
            shortcut.filter(|one| may && self.is_healthy(Target::Node(one.entry_node)))
            && let Some(Kind::Agent(agent)) = self.conns.get_mut(conn).map(|one| &mut one.kind)
            && let Some((peer, early, outbox)) = agent.switch_to_raw(now, response)
            && let Some((other, to, seed)) = self.dial_peer(shortcut.entry_node)
        {
            let mut more = Fields::new();
            shortcut.write_header(&mut more);
            origin.protection.write_header(&mut more);
            more.push(AGENT_ADDRESS_HEADER.as_bytes(), peer.to_string().as_bytes());
            if let Some((token, _)) = token {
                more.push(b"Authorization", &[b"Bearer ", token.as_bytes()].concat());
            }
            let limits = || Arc::clone(&self.config.limits);
            let (host, target) = (to.to_string(), format!("/pico/v1/listener/{}", key.id));
            let asks =
                ClientHandshake::new(now, &mut seed.into_rng(), &host, &target, &more, limits());
            let half = SpliceHalf::for_node(now, conn, asks, limits());
            self.conns.insert(other, Entry::new(Kind::Splice(Box::new(half))));
            let mut half = SpliceHalf::for_agent(now, other, outbox, limits());
            half.on_socket_event(now, Event::Received(early));
            if let Some(entry) = self.conns.get_mut(conn) {
                entry.kind = Kind::Splice(Box::new(half));
            }
            self.shortcuts.splices.insert(conn, (shortcut.entry_node, key));
            self.update_role_counts(other);
            self.conns.mark_dirty(other);
        } else {
            self.remove_connection(conn);
        }
    }

    /// Asks an agent to close the connection `conn`, if it is spliced. This node cannot insert
    /// frames into a splice, so it sends the request on the endpoint's regular tunnels.
    pub(super) fn expire_splice(&mut self, conn: ConnId) {
        let Some((first, endpoint)) = self.shortcuts.splices.get(&conn).cloned() else { return };
        for upstream in Arc::clone(&self.routes).upstreams(&endpoint) {
            self.offer_shortcut(upstream.place, first, false);
        }
    }

    /// Converts a connection on which another node relays a shortcut into an agent connection.
    fn accept_splice(&mut self, conn: ConnId, request: &Request) {
        if let Some(entry) = self.conns.get_mut(conn)
            && let Kind::Inbound(link) = &mut entry.kind
            && let Some(agent) = link.switch_to_agent(request)
        {
            entry.kind = Kind::Agent(Box::new(agent));
            self.count_as_agent(conn, Role::Peer);
            self.sync_drain_step(conn);
        }
    }

    /// Prepares the retry of a call that was lost on a shortcut. `holder` is the node that the
    /// shortcut bypassed, which may be down too.
    ///
    /// Sets `call.tried` to control whether the retry may go to that node. Returns `true` to retry
    /// now, or `false` to wait for a route update.
    pub(super) fn reroute_lost_call(
        &self,
        holder: InstanceId,
        call: &mut PendingCall,
        waited: bool,
    ) -> bool {
        let target = Target::Node(holder);
        let mut others =
            self.routes.upstreams(&call.endpoint).iter().filter(|one| one.place != target);
        let better = others.clone().any(|one| self.is_healthy(one.place));
        if waited {
            let last = FailedAttempt { place: target, failure: Failure::Unreached };
            call.tried = (better || !self.is_healthy(target)).then_some(last);
        } else if others.next().is_some() {
            // Record the bypassed node as no longer serving the endpoint. That makes the call wait
            // for a route update even though other upstreams are known.
            call.tried = Some(FailedAttempt { place: target, failure: Failure::Stale });
        }
        waited || better
    }
}
