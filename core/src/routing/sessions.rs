//! Counts sessions apart from requests, and the calls to other nodes by endpoint.
//!
//! A *session* is a call that stays open after its response headers, and is idle most of the time:
//! a WebSocket, an event stream, a TCP connection or a UDP flow. Like Tower's `CompleteOnResponse`,
//! load balancing stops counting such a call at its response. Only new sessions consider the
//! existing ones, so that sessions still spread evenly.

use super::key::{Protocol, RouteKey};
use super::routes::Target;
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::basics::seed::{fnv1a, splitmix64};
use crate::protocols::head::RequestHead;

/// How a call is counted. The call keeps its tag, and returns it when it releases its target.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct LoadTag {
    /// The call's endpoint and node, if its upstream is another node.
    route: Option<RouteId>,
    /// The call's resource, if the request gave no sign that it opens a session.
    resource: Option<ResourceId>,
    stage: Stage,
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
enum Stage {
    /// A request that only its target counts, because its endpoint has no other upstream.
    #[default]
    SoleRequest,
    /// A request that its route counts too.
    Request,
    Session,
}

/// A hash of an endpoint and another node. A collision only skews the balance.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct RouteId(u64);

/// A hash of a request's endpoint and path.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct ResourceId(u16);

/// What load balancing knows about a new call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CallProfile {
    endpoint_hash: u64,
    resource: Option<ResourceId>,
    /// Whether the call will probably become a session.
    pub(super) opens_session: bool,
}

/// One worker's sessions, and its calls to other nodes by endpoint.
#[derive(Clone, Default, Debug)]
pub(super) struct Sessions {
    by_target: BTreeMap<Target, u32>,
    by_route: BTreeMap<RouteId, u32>,
    requests_by_route: BTreeMap<RouteId, u32>,
    /// The resources that have recently responded with a stream, newest last. Many clients of event
    /// streams and gRPC streams do not announce one in their request.
    streaming_resources: VecDeque<ResourceId>,
}

impl LoadTag {
    /// Creates the tag of a call to `upstream`. A call has a `profile` if it had a choice.
    #[inline]
    pub(crate) fn new(endpoint: &RouteKey, upstream: Target, profile: Option<CallProfile>) -> Self {
        let route = match upstream {
            Target::Node(node) => Some(RouteId::new(hash_endpoint(endpoint), node)),
            Target::Tunnel { .. } => None,
        };
        let stage = if profile.is_some() { Stage::Request } else { Stage::SoleRequest };
        Self { route, resource: profile.and_then(|profile| profile.resource), stage }
    }

    /// Returns the tag with which the call must be released once it has become a session.
    pub(crate) const fn to_session(self) -> Self {
        Self { stage: Stage::Session, ..self }
    }

    pub(crate) fn is_session(self) -> bool {
        self.stage == Stage::Session
    }

    /// Returns the route whose requests include this call, if any.
    fn counting_route(self) -> Option<RouteId> {
        self.route.filter(|_| self.stage == Stage::Request)
    }
}

impl RouteId {
    const fn new(endpoint_hash: u64, node: InstanceId) -> Self {
        Self(splitmix64(endpoint_hash) ^ node.0)
    }
}

impl Sessions {
    pub(super) const fn new() -> Self {
        Self {
            by_target: BTreeMap::new(),
            by_route: BTreeMap::new(),
            requests_by_route: BTreeMap::new(),
            streaming_resources: VecDeque::new(),
        }
    }

    #[inline]
    pub(super) fn begin_request(&mut self, tag: LoadTag) {
        if let Some(route) = tag.counting_route() {
            increment(&mut self.requests_by_route, route);
        }
    }

    #[inline]
    pub(super) fn end_request(&mut self, tag: LoadTag) {
        if let Some(route) = tag.counting_route() {
            decrement(&mut self.requests_by_route, route);
        }
    }

    pub(super) fn begin_session(&mut self, target: Target, tag: LoadTag) {
        increment(&mut self.by_target, target);
        if let Some(route) = tag.route {
            increment(&mut self.by_route, route);
        }
        if let Some(resource) = tag.resource.filter(|one| !self.streaming_resources.contains(one)) {
            if self.streaming_resources.len() == STREAMING_RESOURCES_MAX {
                self.streaming_resources.pop_front();
            }
            self.streaming_resources.push_back(resource);
        }
    }

    pub(super) fn end_session(&mut self, target: Target, tag: LoadTag) {
        decrement(&mut self.by_target, target);
        if let Some(route) = tag.route {
            decrement(&mut self.by_route, route);
        }
    }

    /// Predicts whether a request opens a session.
    pub(super) fn profile(&self, endpoint: &RouteKey, head: &RequestHead) -> CallProfile {
        let endpoint_hash = hash_endpoint(endpoint);
        let is_announced = endpoint.protocol != Protocol::Http
            || head.fields.get("upgrade").is_some()
            || head.fields.get("accept") == Some(b"text/event-stream");
        if is_announced {
            return CallProfile { endpoint_hash, resource: None, opens_session: true };
        }
        let path = head.target().split(|byte| *byte == b'?').next().unwrap_or_default();
        let [low, high, ..] = splitmix64(endpoint_hash ^ fnv1a(path)).to_le_bytes();
        let resource = ResourceId(u16::from_le_bytes([low, high]));
        let opens_session = self.streaming_resources.contains(&resource);
        CallProfile { endpoint_hash, resource: Some(resource), opens_session }
    }

    /// Returns the number of sessions that the endpoint of a new call has at `upstream`.
    pub(super) fn count(&self, call: CallProfile, upstream: Target) -> u32 {
        let count = match upstream {
            Target::Node(node) => self.by_route.get(&RouteId::new(call.endpoint_hash, node)),
            Target::Tunnel { .. } => self.by_target.get(&upstream),
        };
        count.copied().unwrap_or(0)
    }

    /// Returns the number of requests that the endpoint of a new call has in flight at `node`.
    pub(super) fn requests_at(&self, call: CallProfile, node: InstanceId) -> u32 {
        self.requests_by_route.get(&RouteId::new(call.endpoint_hash, node)).copied().unwrap_or(0)
    }

    /// Iterates over the targets that carry sessions, with the number of sessions on each.
    pub(super) fn by_target(&self) -> impl Iterator<Item = (Target, u32)> {
        self.by_target.iter().map(|(target, count)| (*target, *count))
    }
}

fn hash_endpoint(endpoint: &RouteKey) -> u64 {
    fnv1a(endpoint.id.as_str().as_bytes()) ^ fnv1a(endpoint.protocol.prefix().as_bytes())
}

fn increment<K: Ord>(counts: &mut BTreeMap<K, u32>, key: K) {
    let count = counts.entry(key).or_default();
    *count = count.saturating_add(1);
}

fn decrement<K: Ord + Copy>(counts: &mut BTreeMap<K, u32>, key: K) {
    match counts.get_mut(&key) {
        Some(count) if *count > 1 => *count -= 1,
        Some(_) => _ = counts.remove(&key),
        None => debug_assert!(false, "a call has ended that was not counted"),
    }
}

/// The number of resources that a worker remembers as streaming. Lookups are linear.
const STREAMING_RESOURCES_MAX: usize = 32;
