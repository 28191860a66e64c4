//! Connects the checks of custom domains to the driver and to the ACME client.

use super::ControlPlane;
use crate::node::api::domains::DomainRecords;
use crate::node::message::DriverRequest;

impl ControlPlane {
    /// Sends the DNS lookups that are due to the driver.
    pub(super) fn start_domain_lookups(&mut self) {
        let (now, peers) = (self.clock.now(), self.peer_count());
        let Some(management) = &mut self.management else { return };
        while let Some(lookup) = management.poll_lookup(now, peers, &self.records) {
            self.actions.push_back(DriverRequest::LookUpDomain(lookup.into()).send());
        }
    }

    pub(super) fn finish_domain_lookup(&mut self, id: u64, answer: &DomainRecords) {
        if let Some(management) = &mut self.management {
            management.on_lookup(self.clock.now(), (id, answer), &mut self.records);
            self.pump_records();
        }
    }

    /// Updates the status of domains after a report of the ACME client.
    pub(super) fn update_domain_certificates(&mut self) {
        let is_shared = self.peer_count() > 0 && !self.lifecycle.is_joining();
        if let Some(management) = &mut self.management {
            management.on_certificates(self.clock.now(), (&self.acme.report, is_shared));
        }
    }

    fn peer_count(&self) -> usize {
        self.cluster.as_ref().map_or(0, |cluster| cluster.peers.len())
    }
}
