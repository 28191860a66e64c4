//! Publishes which tunnels and links have gone silent, so that new calls avoid them.

use super::ControlPlane;
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::interface::event::Event;
use crate::node::message::ToWorker;
use crate::routing::{RouteKey, ShortKey, Target};

impl ControlPlane {
    /// Handles a worker's report that a tunnel has gone silent or responds again.
    pub(super) fn on_tunnel_silence(
        &mut self,
        endpoint: &RouteKey,
        target: Target,
        is_silent: bool,
    ) {
        let key = ShortKey::from_route_key(endpoint);
        self.set_responsive(key, target, is_silent.then_some(0));
        self.advertise_tunnel_states(endpoint);
        let endpoint = Some(endpoint.encode().into_owned());
        let upstream = self.target_name(target);
        self.events.push(Event::SilenceChanged { endpoint, upstream, is_silent });
    }

    /// Handles a worker's report that its links to a node have gone silent or respond again.
    pub(super) fn on_link_silence(&mut self, node: InstanceId, is_silent: bool) {
        if is_silent {
            let now = self.clock.now();
            self.cluster.iter_mut().for_each(|cluster| cluster.on_link_failure(now, node));
            self.broadcast(&ToWorker::LinkLost(node));
        }
        let upstream = self.target_name(Target::Node(node));
        self.events.push(Event::SilenceChanged { endpoint: None, upstream, is_silent });
    }

    /// Records how many tunnels behind `target` are available and respond, unless none is silent.
    ///
    /// A silent agent usually has more tunnels, which have no pings while they have no calls. They
    /// would attract the calls that now avoid `target`, so they are tested first.
    pub(super) fn set_responsive(&mut self, key: ShortKey, target: Target, count: Option<u32>) {
        let previous = self.routes.set_responsive(&key, target, count);
        self.has_route_changes = true;
        if count.is_none_or(|count| previous.is_some_and(|previous| previous <= count)) {
            return;
        }
        let endpoint = RouteKey::decode(key.0);
        let upstreams = self.routes.upstreams(&endpoint).iter().map(|upstream| upstream.place);
        let shortcuts = self.routes.substitutes(&endpoint).iter().map(|(target, _)| *target);
        let tunnels = upstreams.chain(shortcuts).filter_map(|target| match target {
            Target::Tunnel { worker, conn } => Some((worker, conn)),
            Target::Node(_) => None,
        });
        for (worker, conn) in tunnels.take(PROBED_MAX).collect::<Vec<_>>() {
            self.send_to_worker(worker, ToWorker::ProbeTunnel(conn));
        }
    }
}

/// The maximum number of an endpoint's tunnels that one silence causes to be tested.
const PROBED_MAX: usize = 64;
