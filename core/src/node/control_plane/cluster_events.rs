//! Drives gossip, and passes its events and the entries of other nodes' directories to the parts
//! that use them.

use super::cluster::Event;
use super::revocations::Input as RevocationsInput;
use super::routing::Signal;
use super::{ControlPlane, Lifecycle};
use crate::basics::id::InstanceId;
use crate::basics::machine::Machine as _;
use crate::basics::prelude::*;
use crate::cluster::{gossip, records};
use crate::interface::event::Event as HostEvent;
use crate::node::api::admin::queries;
use crate::node::message::ToWorker;
use crate::node::model::directory_entry::DirectoryEntry;
use crate::routing::{RouteChange, Target};

impl ControlPlane {
    pub(super) fn send_to_gossip(&mut self, input: gossip::Input) {
        if let Some(cluster) = &mut self.cluster {
            cluster.gossip.handle(self.clock.now(), input);
        }
    }

    /// Changes an entry in this node's gossip directory.
    pub(super) fn advertise(&mut self, entry: DirectoryEntry) {
        self.send_to_gossip(entry.encode());
    }

    /// Drives the cluster state and handles its events.
    pub(super) fn pump(&mut self) {
        let Some(cluster) = &mut self.cluster else { return };
        let events = cluster.pump(self.clock.now());
        self.actions.append(&mut cluster.actions);
        let distances = cluster.gossip.take_distances();
        if events.iter().any(|event| matches!(event, Event::MemberChanged(_))) {
            let peers = Arc::new(cluster.peers.clone());
            self.routing.on_peers_changed(self.clock.now(), &peers);
            self.update_lifecycle(Lifecycle::on_peers_changed);
            self.broadcast(&ToWorker::Peers(peers));
            let me = &self.config.node_id;
            self.acme.report_members(me, self.cluster.as_ref(), &mut self.actions);
        }
        if let Some(distances) = distances {
            self.broadcast(&ToWorker::NodeDistances(Arc::new(distances)));
        }
        for event in events {
            self.handle_cluster_event(event);
        }
        let Some(cluster) = &mut self.cluster else { return };
        if !self.lifecycle.is_stopped()
            && let Some(event) = cluster.finish_join(self.clock.now(), &self.records)
        {
            self.actions.append(&mut cluster.actions);
            self.handle_cluster_event(event);
        }
    }

    fn handle_cluster_event(&mut self, event: Event) {
        match event {
            Event::DirectoryChanged(node, entry) => self.handle_directory_entry(node, entry),
            Event::Records(input) => self.send_to_records(input),
            Event::WriteLockResponse(request, body) => self.on_write_lock_response(request, body),
            Event::PushResponse(push, node, body) => self.on_push_response(push, node, body),
            Event::MemberFound(addr) => self.on_member_found(addr),
            Event::UsageHandedOver(to, success) => self.continue_handover(to, success),
            Event::QueryPart(id, node, result) => {
                self.send_to_queries(queries::Input::PeerPart(id, node, result));
            }
            Event::ForwardedResponse(id, response) => self.respond(id, response),
            Event::MemberChanged(member) => {
                self.unmark_single_server();
                self.report_member(&member);
                self.infer_peer_stage(&member);
            }
            Event::IdTakenOver { node, previous, successor } => {
                self.events.push(HostEvent::NodeIdTakenOver { node, previous, successor });
            }
            Event::Ready => self.mark_ready(),
            Event::DuplicateId => {
                self.update_lifecycle(|lifecycle, cx| lifecycle.on_duplicate_id(cx.now))
            }
            Event::JoinFailed => self.update_lifecycle(|lifecycle, cx| lifecycle.close_all(cx.now)),
            Event::Left => self.update_lifecycle(|lifecycle, _| lifecycle.on_left()),
        }
    }

    /// Handles a change in the directory of another node.
    fn handle_directory_entry(&mut self, node: InstanceId, entry: DirectoryEntry) {
        match entry {
            DirectoryEntry::Route(key, tunnels) => {
                let target = Target::Node(node);
                let change = RouteChange { key, target, weight: (tunnels > 0).then_some(tunnels) };
                self.update_routing(|routing, cx| routing.on_remote_upstream(cx, &change));
            }
            DirectoryEntry::Available(key, count) => {
                self.signal(Signal::PeerAvailable(key, node, count))
            }
            DirectoryEntry::Responsive(key, count) => {
                self.signal(Signal::PeerResponsive(key, node, count))
            }
            DirectoryEntry::AgentDistance(key, distance) => {
                self.signal(Signal::PeerDistance(key, node, distance))
            }
            DirectoryEntry::Protection(key, level) => {
                self.update_routing(|routing, cx| routing.on_peer_protection(cx, key, node, level));
            }
            DirectoryEntry::PlainName(tenant, name, is_set) => {
                self.limiter.on_peer_plain_name(node, &tenant, &name, is_set);
            }
            DirectoryEntry::NameClaim(claim, is_set) => {
                self.update_routing(|routing, cx| routing.on_peer_claim(cx, node, claim, is_set))
            }
            DirectoryEntry::Records(summary, true) => {
                self.send_to_records(records::Input::Advertised(node, summary));
            }
            DirectoryEntry::ObjectSupport(support) => {
                self.management.iter_mut().for_each(|it| it.set_peer_support(node, support));
            }
            DirectoryEntry::Bootstrap(stage) => self.on_peer_stage(node, stage),
            // A stand-in would widen its revocation to all issuers.
            DirectoryEntry::Revocation(one, true) if !one.is_placeholder() => {
                self.send_to_revocations(RevocationsInput::Import(one));
            }
            // A newer summary follows, and each node expires revocations on its own.
            DirectoryEntry::Records(_, false) | DirectoryEntry::Revocation(..) => {}
        }
    }
}
