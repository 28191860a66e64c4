//! Decides whether a fault excuses a request, a TCP connection or a visit, by what happened to it.
//!
//! There are two ways to be excused. The request has used a connection or a process that a fault
//! affected at the time, or it had no [route](super::routes) that was free of faults.

use super::disruptions::{self, Effect, TRANSIT};
use super::routes::{Destination, is_service_up};
use super::{Excuse, restarted};
use crate::actors::CONNECT;
use crate::case::{Member, Role};
use crate::kernel::{Call, Connection, SocketId};
use crate::run::{Instance, Run};
use core::ops::Range;
use pico_core::Instant;
use std::collections::BTreeSet;

/// What identifies a request in the records of the network.
#[derive(Clone, Debug)]
pub(super) struct Path {
    pub(super) client: Member,
    /// The client's sockets that have carried the request, or have tried to, oldest first.
    pub(super) sockets: Vec<SocketId>,
    /// The only node that the client tries, if it has no choice.
    pub(super) pinned: Option<Member>,
    pub(super) destination: Destination,
    /// The ID of an HTTP request of the load. Other calls carry no ID, so any call for the endpoint
    /// from `began` to `decided` can be theirs.
    pub(super) request: Option<u64>,
    /// Whether the client has received a complete error response.
    pub(super) is_answered: bool,
    pub(super) began: Instant,
    /// When the request had reached a service at the latest, or else when it ended.
    pub(super) decided: Instant,
    pub(super) ended: Instant,
}

/// How a request has failed, which limits the causes that can excuse it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Failure {
    /// No node or upstream has accepted the request.
    Refused,
    /// The request was lost or timed out, or its response was cut.
    Interrupted,
    /// The service has responded with an error.
    Sick,
    /// The status is 502 or 503, but the response has no body that tells the three above apart.
    WithoutCode,
    /// The credentials were rejected.
    Denied,
    /// No fault can cause the error.
    Other,
}

impl Failure {
    /// Classifies a failure by its status code, if it has one.
    pub(super) const fn of(status: Option<u16>, has_reached_service: bool) -> Self {
        match status {
            Some(502 | 503) | None if !has_reached_service => Self::Refused,
            Some(503) => Self::Sick,
            Some(..300 | 408 | 502 | 504) | None => Self::Interrupted,
            Some(401 | 407) => Self::Denied,
            Some(_) => Self::Other,
        }
    }
}

impl Path {
    /// Returns the path through one node of a call whose sockets are unknown.
    pub(super) const fn through(
        client: Member,
        node: Member,
        destination: Destination,
        period: Range<Instant>,
    ) -> Self {
        Self {
            client,
            sockets: Vec::new(),
            pinned: Some(node),
            destination,
            request: None,
            is_answered: false,
            began: period.start,
            decided: period.end,
            ended: period.end,
        }
    }

    pub(super) fn overlaps(&self, period: &Range<Instant>) -> bool {
        self.began < period.end && period.start <= self.ended
    }

    /// Returns why the request may fail in this way or, without a failure, in any way.
    pub(super) fn excuse(&self, run: &Run, failure: Option<Failure>) -> Option<Excuse> {
        let may_be = |kind| match failure {
            Some(Failure::WithoutCode) => kind != Failure::Denied,
            Some(failure) => failure == kind,
            None => true,
        };
        if may_be(Failure::Refused)
            && let Some(excuse) = self.outage(run)
        {
            return Some(excuse);
        }
        let used = self.connections(run);
        let is_gateway_error = may_be(Failure::Refused) || may_be(Failure::Interrupted);
        let mut period = self.exposure();
        if self.request.is_some() && used.is_empty() {
            // The request may have waited for a DNS lookup that an earlier request had started.
            period.start = disruptions::earlier(period.start, CONNECT);
        }
        if is_gateway_error && let Some(damage) = used.iter().find_map(|it| it.damage_in(&period)) {
            return Some(if damage.is_crash { Excuse::Crash } else { Excuse::Network });
        }
        let is_used = |host| uses(&used, host) || host == self.client || Some(host) == self.pinned;
        for fault in disruptions::all(run) {
            let covers = if fault.excuse == Excuse::SickService {
                // A sick TCP service resets its connections.
                may_be(Failure::Sick) || run.case.shape.tcp && is_gateway_error
            } else {
                is_gateway_error || fault.excuse == Excuse::WrongDate && may_be(Failure::Denied)
            };
            // The client's DNS and clock do not explain an error that a node has sent.
            let ignores_client = self.is_answered && fault.excuse != Excuse::Frozen;
            let is_exposed = |host| is_used(host) && !(ignores_client && host == self.client);
            if covers && fault.effect == Effect::Breaks && fault.is_on_host(is_exposed, &period) {
                return Some(fault.excuse);
            }
        }
        let grace_period = run.case.shape.grace_period.0;
        let is_overdue = |process: &Instance| {
            is_used(process.member)
                && process.ran_within(self.began, self.ended)
                && process
                    .stop_requested
                    .is_some_and(|at| at + grace_period <= self.ended + TRANSIT)
        };
        let mut processes = run.instances.of(Role::Node).chain(run.instances.of(Role::Agent));
        Excuse::GracePeriod
            .when(is_gateway_error && processes.any(is_overdue))
            .or_else(|| self.retry_limit(run).filter(|_| may_be(Failure::Refused)))
    }

    /// Returns the excuse of any fault among the hosts that could have carried the request, even of
    /// one that must only cause a delay.
    pub(super) fn nearby_fault(&self, run: &Run) -> Option<Excuse> {
        let can_carry = |host| self.destination.involves(host) || host == self.client;
        let tolerated = [Excuse::Starting, Excuse::Converging, Excuse::LostState];
        disruptions::among_except(run, can_carry, self.began..self.ended, &tolerated)
    }

    /// Lists the connections that the request has used, and says whether it had a route.
    pub(super) fn describe(&self, run: &Run) -> String {
        let describe = |connection: &&Connection| {
            let to = connection.to.map_or("nobody".into(), Member::name);
            format!("{} to {to}", connection.from.name())
        };
        let connections: Vec<_> = self.connections(run).iter().map(describe).collect();
        let route =
            if self.has_route(run) { "a route was available" } else { "no route was available" };
        format!("connections: {}; {route}", connections.join(", "))
    }

    /// Returns the host whose address the entry node has seen: the client or its load balancer.
    pub(super) fn source(&self, run: &Run) -> Member {
        let last_leg = self.sockets.last().and_then(|socket| run.follow(*socket).0.pop());
        last_leg.map_or(self.client, |leg| run.world.net().history()[leg].from)
    }

    /// Returns the process of the node that the client has reached.
    pub(super) fn entry<'a>(&self, run: &'a Run) -> Option<&'a Instance> {
        if let Some(pinned) = self.pinned {
            let mut nodes = run.instances.of(Role::Node);
            return nodes.find(|it| it.member == pinned && it.ran_within(self.began, self.began));
        }
        let (_, far) = run.follow(*self.sockets.last()?);
        run.instances.owner_of(far?.0).filter(|process| process.member.role == Role::Node)
    }

    /// Returns whether a route that no fault has affected led from the client to a service.
    pub(super) fn has_route(&self, run: &Run) -> bool {
        let period = self.began..self.decided;
        self.entries(run).into_iter().any(|entry| self.destination.has_route(run, entry, &period))
    }

    /// Returns whether the entry node was ready and reachable. A refusal needs nothing else.
    pub(super) fn has_sound_entry(&self, run: &Run) -> bool {
        let Some(entry) = self.entry(run).filter(|entry| !entry.foreign) else { return false };
        let is_involved = |host| host == self.client || host == entry.member;
        let tolerated = [Excuse::Starting, Excuse::LostState];
        run.views.ready_at(entry).is_some_and(|ready| ready <= self.began)
            && entry.serves_until(self.ended)
            && disruptions::among_except(run, is_involved, self.began..self.ended, &tolerated)
                .is_none()
    }

    /// Iterates over the nodes, and the endpoint's agents, that were draining during the request.
    pub(super) fn draining<'a>(&'a self, run: &'a Run) -> impl Iterator<Item = &'a Instance> {
        run.instances.of(Role::Node).chain(self.destination.agents(run)).filter(|process| {
            process.stop_requested.is_some_and(|stop| stop <= self.ended)
                && process.ran_within(self.began, self.ended)
        })
    }

    /// Returns the excuse of an upgraded or TCP connection that was open through a single
    /// server, or the last node of a cluster, when that node closed its ports.
    pub(super) fn single_server_exit(&self, run: &Run) -> Option<Excuse> {
        let has_closed = |node: &Instance| {
            run.ports_closed_at(node) <= self.ended
                && restarted::may_be_last(run, node, self.ended)
                && uses(&self.connections(run), node.member)
        };
        let mut nodes = self.draining(run).filter(|process| process.member.role == Role::Node);
        Excuse::SingleServer.when(nodes.any(has_closed))
    }

    /// Returns the nodes that have received the request or, if none has, that could have.
    fn entries<'a>(&self, run: &'a Run) -> Vec<&'a Instance> {
        if let Some(entry) = self.entry(run).filter(|_| self.pinned.is_none()) {
            return vec![entry];
        }
        let is_open = |node: &&Instance| {
            // A load balancer avoids a node from the start of its shutdown.
            let is_retired = self.pinned.is_none()
                && run.case.shape.balancer
                && !node.serves_until(self.decided);
            self.pinned.is_none_or(|pinned| pinned == node.member)
                && node.started <= self.began
                && self.decided < run.ports_closed_at(node)
                && !is_retired
        };
        run.instances.of(Role::Node).filter(is_open).collect()
    }

    /// Returns why the request had no route, if it had none and something explains that.
    fn outage(&self, run: &Run) -> Option<Excuse> {
        if self.has_route(run) {
            return None;
        }
        let entries = self.entries(run);
        if self.pinned.is_some() && entries.is_empty() {
            return Some(Excuse::Unserved);
        }
        self.destination.outage(run, self.began..self.decided).cause(&entries)
    }

    /// Returns the excuse of a request that has used up its retries on upstreams that were down.
    fn retry_limit(&self, run: &Run) -> Option<Excuse> {
        let entry = self.entry(run)?;
        let period = self.began..self.decided;
        let is_own = |socket: &SocketId| entry.machines.contains(&socket.0);
        let mut attempts: Vec<_> = self.calls(run).map(|call| call.socket).filter(is_own).collect();
        // A node must not use a tunnel twice, but may retry at another node that has several.
        let mut tunnels = BTreeSet::new();
        attempts.retain(|socket| {
            run.tunnels.at(*socket).is_none_or(|tunnel| {
                tunnels.insert(*socket) && !is_service_up(run, tunnel.agent.at, &period)
            })
        });
        // A call that waits for a link is not visible on the network, but the attempt to connect is.
        let dials = run.world.net().history().dialed_by(entry.member, &period);
        // Each worker has its own links, and only those to the endpoint's nodes can carry the call.
        let accepted = self.sockets.last().and_then(|socket| run.follow(*socket).1);
        let links = dials.filter(|dial| {
            let mut tunnels = run.tunnels.of(&self.destination.endpoint);
            entry.workers().contains(&dial.dialer.0)
                && accepted.is_none_or(|(worker, _)| worker == dial.dialer.0)
                && tunnels.any(|tunnel| Some(run.node_of(tunnel).member) == dial.to)
        });
        let lost = links.filter(|link| link.closed_by(entry.member) <= period.end).count();
        let is_spent = attempts.len() + lost > RETRIES;
        let has_fault = || self.destination.outage(run, period.clone()).recent_fault().is_some();
        Excuse::RetryLimit.when(
            is_spent && self.destination.has_dead_service(run, &period)
                || (is_spent || lost > RETRIES_AFTER_LOSS) && has_fault(),
        )
    }

    /// Iterates over the calls that have carried the request, on all hops and in all attempts.
    fn calls<'a>(&'a self, run: &'a Run) -> Box<dyn Iterator<Item = &'a Call> + 'a> {
        let capture = run.world.capture();
        if let Some(id) = self.request {
            let indexes = capture.calls_by_request.get(&id).into_iter().flatten();
            return Box::new(indexes.map(|index| &capture.calls[*index]));
        }
        let first = capture.calls.partition_point(|call| call.at < self.began);
        let calls = capture.calls[first..].iter().take_while(|call| call.at <= self.decided);
        Box::new(calls.filter(|call| {
            let of_tunnel = run.tunnels.at(call.socket).map(|tunnel| &tunnel.endpoint);
            call.request.is_none()
                && of_tunnel.or(call.endpoint.as_ref()) == Some(&self.destination.endpoint)
        }))
    }

    /// Returns the connections that the request has used. Between an agent and its service, any
    /// damaged connection counts that the agent had open.
    fn connections<'a>(&'a self, run: &'a Run) -> Vec<&'a Connection> {
        let history = run.world.net().history();
        let sockets = self.sockets.iter().copied().chain(self.calls(run).map(|call| call.socket));
        let legs = sockets.flat_map(|socket| run.follow(socket).0);
        let mut used: Vec<_> = legs.map(|leg| &history[leg]).collect();
        let to_services: Vec<_> = history
            .damaged()
            .filter(|it| it.to.is_some_and(|to| to.role == Role::Service))
            .filter(|it| self.exposure().start <= it.closed_by(it.from) && uses(&used, it.from))
            .collect();
        used.extend(to_services);
        used
    }

    /// Returns the period in which a fault can affect the request. The consequences of a fault,
    /// such as a reset, arrive shortly after its end.
    fn exposure(&self) -> Range<Instant> {
        disruptions::earlier(self.began, TRANSIT)..self.ended
    }
}

/// Returns whether a host is at an end of a connection, or is the service of such an agent.
fn uses(connections: &[&Connection], mut host: Member) -> bool {
    if host.role == Role::Service {
        host.role = Role::Agent;
    }
    connections.iter().any(|connection| connection.from == host || connection.to == Some(host))
}

/// The number of refusals after which a node still retries a call (`spec/errors.md`).
const RETRIES: usize = 3;
/// The same number for a call whose link has failed.
const RETRIES_AFTER_LOSS: usize = 1;
