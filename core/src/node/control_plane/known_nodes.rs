//! Keeps the records of departed nodes true, and warns when missing nodes make a read uncertain
//! (`spec/known-nodes.md`).

use super::ControlPlane;
use crate::basics::prelude::*;
use crate::basics::unix_time::UnixTime;
use crate::cluster::departures;
use crate::cluster::gossip::Machine;
use crate::cluster::management::usage::Watermark;
use crate::cluster::records::{Kind, NEVER_EXPIRES, Record};
use crate::node::model::roster::Roster;
use crate::node::model::stored_state::IDENTITY_KEY;

impl ControlPlane {
    /// Returns which of the known nodes are missing.
    pub(in crate::node) fn roster(&self) -> Roster {
        let cluster = self.cluster.as_ref();
        cluster.map(|cluster| cluster.roster(self.clock.now(), &self.records)).unwrap_or_default()
    }

    /// Tells the workers when this node has lost or regained contact with all other nodes.
    pub(super) fn publish_cut_off(&mut self) {
        let is_serving = self.lifecycle.is_serving();
        let Some(cluster) = self.cluster.as_ref().filter(|_| is_serving) else { return };
        // A node that has just regained contact still lacks the routes of the other nodes.
        let is_rejoining = self.snapshot.is_cut_off && self.is_catching_up();
        let is_cut_off = is_rejoining || cluster.is_cut_off(self.clock.now(), &self.records);
        if is_cut_off != self.snapshot.is_cut_off {
            self.publish_snapshot(|snapshot| snapshot.is_cut_off = is_cut_off);
        }
    }

    /// Returns whether this node may still lack the changes of a node that was missing.
    pub(super) fn is_catching_up(&self) -> bool {
        let now = self.clock.now();
        let Some(at) = self.cluster.as_ref().and_then(|cluster| cluster.last_reunion(now)) else {
            return false;
        };
        let elapsed = now.since(at);
        elapsed < SUMMARY_DELAY || elapsed < CATCH_UP_MAX && self.records.is_lagging()
    }

    /// Handles the discovery of a node that was not live.
    pub(super) fn on_member_found(&mut self, addr: SocketAddr) {
        // A node with a watermark has been running, or has crashed, without this node noticing.
        let watermark = Watermark::record_at(&self.records, &addr.to_string());
        if watermark.is_some_and(|record| record.value.is_some())
            && self.lifecycle.is_serving()
            && let Some(cluster) = &mut self.cluster
        {
            cluster.reunited_at = Some(self.clock.now());
        }
        // Nodes before version 0.1.5 do not refute their own departure.
        if departures::is_vacated(&self.records, &addr.to_string()) {
            let deleted = self.records.delete(Kind::DEPARTURE, addr.to_string().as_bytes());
            debug_assert!(deleted.is_ok(), "a tombstone needs no more space");
            self.pump_records();
        }
        self.retire_previous_run();
    }

    /// Stores this node's address and ID. If the previous run on this disk had another address, the
    /// other nodes cannot recognize the restart, so that run's departure is recorded.
    ///
    /// A node with seeds first waits for another member, because its disk could be a copy of a
    /// running node's, which must be able to refute the departure.
    pub(super) fn retire_previous_run(&mut self) {
        let Some(me) = self.gossip().filter(|_| self.records.has_storage()).map(Machine::me) else {
            return;
        };
        let own_address = me.addr.to_string();
        let identity = format!("{own_address} {}", me.id);
        let stored = self.records.get(Kind::LOCAL, IDENTITY_KEY).unwrap_or_default();
        let previous = String::from_utf8_lossy(stored).into_owned();
        if previous == identity {
            return;
        }
        // If a write fails, the previous run is reported as dead until the operator forgets it.
        if let Some((address, id)) = previous.split_once(' ')
            && address != own_address
        {
            let expires = self.records.unix_time().as_unix() + RETIREMENT_SECONDS;
            _ = departures::record(&mut self.records, address, id, UnixTime::from_unix(expires));
        }
        _ = self.records.put(Kind::LOCAL, IDENTITY_KEY, identity.as_bytes(), NEVER_EXPIRES);
        self.pump_records();
    }

    /// Deletes a record that states that the node at this node's address is gone.
    pub(super) fn refute_departure(&mut self, record: &Record) {
        if self.gossip().is_some_and(|gossip| gossip.me().addr.to_string() == record.key_text()) {
            let deleted = self.records.delete(Kind::DEPARTURE, &record.key);
            debug_assert!(deleted.is_ok(), "a tombstone needs no more space");
        }
    }
}

/// How long it takes to learn by gossip whether a returning node has newer records.
const SUMMARY_DELAY: Duration = Duration::from_secs(2);
/// The time after which a lag is no longer attributed to a node's return.
const CATCH_UP_MAX: Duration = Duration::from_mins(1);
/// How long the departure of a previous run is kept. It outlasts that run's traces in gossip.
const RETIREMENT_SECONDS: u64 = 3 * 24 * 60 * 60;
