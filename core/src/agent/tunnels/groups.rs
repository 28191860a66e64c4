//! The lifecycle of listeners: active from their addition until they are rejected or stopped.

use super::redundancy::{ListenerState, RegistrationGroup};
use crate::agent::io::Io;
use crate::agent::listeners::{ListenerKey, PerListener};
use crate::agent::status::Status;
use crate::basics::prelude::*;

/// The registration group of each listener.
#[derive(Debug)]
pub(in crate::agent) struct Groups {
    all: PerListener<RegistrationGroup>,
    /// The number of listeners that have not been stopped or rejected.
    active_count: usize,
}

impl Groups {
    pub(super) const fn new() -> Self {
        Self { all: PerListener::new(), active_count: 0 }
    }

    pub(super) fn add(&mut self, listener: ListenerKey, group: RegistrationGroup) {
        self.all.insert(listener, group);
        self.active_count += 1;
    }

    /// Records why a listener needs no more tunnels, unless it is inactive already.
    pub(super) fn deactivate(&mut self, listener: ListenerKey, state: ListenerState) {
        let group = self.all.at_mut(listener);
        if group.state == ListenerState::Active {
            group.state = state;
            self.active_count -= 1;
        }
    }

    /// Removes an inactive listener.
    pub(super) fn remove(&mut self, listener: ListenerKey) -> RegistrationGroup {
        self.all.remove(listener)
    }

    /// Reports who can reach a listener, if that has changed.
    pub(super) fn report_access(&mut self, io: &mut Io, listener: ListenerKey) {
        let is_alone = self.all.len() == 1;
        self.at_mut(listener).report_access(io, is_alone);
    }

    pub(super) fn at_mut(&mut self, listener: ListenerKey) -> &mut RegistrationGroup {
        self.all.at_mut(listener)
    }

    pub(super) fn at(&self, listener: ListenerKey) -> &RegistrationGroup {
        self.all.at(listener)
    }

    pub(super) fn keys(&self) -> Vec<ListenerKey> {
        self.all.keys()
    }

    pub(super) const fn has_active(&self) -> bool {
        self.active_count > 0
    }

    /// Returns `true` if there are listeners and the server permanently rejected all of them.
    pub(in crate::agent) fn all_rejected(&self) -> bool {
        let keys = self.keys();
        !keys.is_empty() && keys.iter().all(|key| self.at(*key).state == ListenerState::Rejected)
    }

    /// Adds the number of listeners in each state, and of their tunnels, to `status`. Of the
    /// listeners in `uncounted`, only the tunnels are added.
    pub(in crate::agent) fn add_to_status(
        &self,
        status: &mut Status,
        uncounted: &BTreeSet<ListenerKey>,
    ) {
        for key in self.keys() {
            let group = self.at(key);
            let tunnels =
                group.all().map(|one| one.draining_tunnels.len() + usize::from(one.is_online()));
            let tunnels: usize = tunnels.sum();
            status.tunnels += tunnels;
            match group.state {
                _ if uncounted.contains(&key) => {}
                ListenerState::Rejected => status.rejected_listeners += 1,
                ListenerState::Active | ListenerState::Stopped if tunnels > 0 => {
                    status.online_listeners += 1;
                }
                ListenerState::Active | ListenerState::Stopped => status.offline_listeners += 1,
            }
        }
    }
}
