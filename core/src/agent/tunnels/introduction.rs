//! What the agent declares about itself and a listener in each handshake (`spec/precedence.md`).

use super::displacement::Role;
use super::redundancy::RegistrationGroup;
use crate::agent::options::Options;
use crate::basics::seed::{fnv1a, splitmix64};
use crate::basics::time::Instant;
use crate::cluster::history::AgentReport;
use crate::protocols::agent_run::AgentRun;
use crate::protocols::head::Fields;
use crate::protocols::protection::{ACCESS_REPORTS_HEADER, Protection, SharingTerms};
use crate::protocols::replica::Replica;

/// The declarations that are the same for all listeners.
#[derive(Debug)]
pub(super) struct Introduction {
    /// The instance ID of the process, if the agent introduces itself to the nodes' history.
    instance: Option<u64>,
    host_id: Option<u64>,
    /// Replaces a missing `host_id` for a listener that has a role.
    identity_hash: u64,
    pub(super) report_access: bool,
    prefer_protected_agents: bool,
    machine: Option<u64>,
    run: Option<AgentRun>,
}

impl Introduction {
    pub(super) fn new(options: &Options) -> Self {
        let Options {
            instance, host_id, report_access, prefer_protected_agents, machine, run, ..
        } = *options;
        let identity_hash = fnv1a(options.identity.id.as_bytes());
        Self {
            instance,
            host_id,
            identity_hash,
            report_access,
            prefer_protected_agents,
            machine,
            run,
        }
    }

    pub(super) fn write_headers(&self, now: Instant, group: &RegistrationGroup, to: &mut Fields) {
        group.access.protection(self.prefer_protected_agents).write_header(to);
        if let Some(declaration) = group.access.declaration {
            declaration.write_headers(to, group.tcp.is_none());
        }
        self.sharing_terms(group).write_headers(to);
        // Another agent can make the endpoint sticky, so a listener without a role needs a name.
        if self.host_id.is_some() || group.access.role.is_special() {
            self.replica(group).write_header(to);
        }
        if self.report_access {
            to.push(ACCESS_REPORTS_HEADER.as_bytes(), b"1");
        }
        if self.instance.is_some() {
            AgentReport { instance: self.instance, outage: group.outage.report(now) }.write(to);
        }
    }

    pub(super) fn sharing_terms(&self, group: &RegistrationGroup) -> SharingTerms {
        let protection = group.access.protection(self.prefer_protected_agents);
        let yields = protection < Protection::Password;
        let is_displacement_final = yields && group.role != Some(Role::Fallback);
        // A listener with a role means to share its name, even a generated one.
        let machine = self.machine.filter(|_| !group.access.role.is_special());
        SharingTerms { machine, is_displacement_final, run: self.run }
    }

    fn replica(&self, group: &RegistrationGroup) -> Replica {
        let host = splitmix64(self.host_id.unwrap_or(self.identity_hash));
        Replica {
            name: splitmix64(host ^ fnv1a(group.service_name.as_bytes())),
            run: splitmix64(self.instance.unwrap_or(host)) ^ group.listener.number(),
            role: group.access.role,
        }
    }
}
