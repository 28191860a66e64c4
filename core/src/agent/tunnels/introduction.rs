//! What the agent declares about itself and a listener in each handshake (`spec/precedence.md`).

use super::displacement::Role;
use super::redundancy::RegistrationGroup;
use crate::agent::options::Options;
use crate::basics::time::Instant;
use crate::cluster::history::AgentReport;
use crate::protocols::agent_run::AgentRun;
use crate::protocols::head::Fields;
use crate::protocols::protection::{ACCESS_REPORTS_HEADER, Protection, SharingTerms};

/// The declarations that are the same for all listeners.
#[derive(Debug)]
pub(super) struct Introduction {
    /// The instance ID of the process, if the agent introduces itself to the nodes' history.
    instance: Option<u64>,
    pub(super) report_access: bool,
    prefer_protected_agents: bool,
    machine: Option<u64>,
    run: Option<AgentRun>,
}

impl Introduction {
    pub(super) const fn new(options: &Options) -> Self {
        let Options { instance, report_access, prefer_protected_agents, machine, run, .. } =
            *options;
        Self { instance, report_access, prefer_protected_agents, machine, run }
    }

    pub(super) fn write_headers(&self, now: Instant, group: &RegistrationGroup, to: &mut Fields) {
        group.access.protection(self.prefer_protected_agents).write_header(to);
        if let Some(declaration) = group.access.declaration {
            declaration.write_headers(to, group.tcp.is_none());
        }
        self.sharing_terms(group).write_headers(to);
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
        SharingTerms { machine: self.machine, is_displacement_final, run: self.run }
    }
}
