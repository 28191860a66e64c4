//! Decides which public ports are open, reserved, resting or free.

use super::port::{BindFailures, PublicPort, Reservation, key};
use super::{Entry, OpenPort, Registry, owning_tenant};
use crate::basics::prelude::*;
use crate::cluster::records::Record;

/// The decoded records of the public ports.
#[derive(Default, Debug)]
pub(crate) struct PortIndex {
    /// Each port's state, and the time of its last change in Unix seconds.
    all: BTreeMap<u16, (Option<PublicPort>, u64)>,
    /// The ports that depend on each tenant's name: as their holder, or as their endpoint's owner.
    by_tenant_name: BTreeSet<(String, u16)>,
    /// What each node has reported, including nodes that have since stopped.
    pub(crate) bind_failures: BTreeMap<String, BindFailures>,
}

impl PortIndex {
    /// Applies a record that has changed.
    pub(super) fn apply(&mut self, record: &Record, registry: &mut Registry) {
        if let Some(node) = record.key_text().strip_prefix('~') {
            let failures = record.value.as_ref().and_then(|json| serde_json::from_slice(json).ok());
            self.bind_failures.insert_or_remove(node.into(), failures);
            return;
        }
        let number =
            record.key_text().parse().ok().filter(|number| key(*number) == record.key_text());
        let Some(number) = number else { return };
        for name in self.related_tenant_names(number) {
            self.by_tenant_name.remove(&(name, number));
        }
        // A port whose record cannot be decoded stays closed, and is never free.
        let entry = Entry::<PublicPort>::decode(record);
        let disconnected = entry.as_ref().and_then(|entry| entry.disconnected);
        if disconnected > Some(registry.last_disconnection(number)) {
            registry.port_disconnections.set(record.key_text(), disconnected);
        }
        let state = entry
            .map_or((None, u64::MAX), |entry| (entry.object, entry.updated.max(entry.deleted)));
        self.all.insert(number, state);
        for name in self.related_tenant_names(number) {
            self.by_tenant_name.insert((name, number));
        }
        self.update_registry(number, registry);
    }

    /// Opens and closes ports after a tenant with this name has changed.
    pub(super) fn on_tenant_changed(&self, name: &str, registry: &mut Registry) {
        self.ports_depending_on(name).for_each(|number| self.update_registry(number, registry));
    }

    /// Returns a port's reservation, unless its tenant has been deleted.
    pub(crate) fn reservation(&self, number: u16, registry: &Registry) -> Option<&Reservation> {
        let epoch = |name: &String| registry.tenants.get(name).map_or(0, |tenant| tenant.epoch);
        self.stored_reservation(number).filter(|reservation| {
            reservation.tenant.as_ref().is_none_or(|t| reservation.epoch >= epoch(t))
        })
    }

    /// Iterates over the ports that are reserved for a tenant.
    pub(crate) fn reserved_for<'a>(
        &'a self,
        name: &'a str,
        registry: &'a Registry,
    ) -> impl Iterator<Item = (u16, &'a Reservation)> {
        let all =
            self.ports_depending_on(name).filter_map(|n| Some((n, self.reservation(n, registry)?)));
        all.filter(move |(_, reservation)| reservation.tenant.as_deref() == Some(name))
    }

    /// Returns whether any tenant may get the port at this Unix time.
    pub(crate) fn is_free(&self, number: u16, registry: &Registry, unix: u64) -> bool {
        let Some((state, changed)) = self.all.get(&number) else { return true };
        let tenant = self
            .stored_reservation(number)
            .and_then(|reservation| registry.tenants.get(reservation.tenant.as_ref()?));
        let since = tenant.map_or(*changed, |tenant| tenant.deleted_at.max(*changed));
        *state == Some(PublicPort::Free)
            || self.reservation(number, registry).is_none() && has_cooled_down(since, unix)
    }

    /// Returns whether a port is closed because of a conflict that has not been cleared.
    pub(crate) fn has_conflict(&self, number: u16, registry: &Registry, unix: u64) -> bool {
        let state = self.all.get(&number);
        matches!(state, Some((Some(PublicPort::Contested), since))
            if !has_cooled_down(*since, unix))
            || self.reservation(number, registry).is_some_and(|reservation| reservation.conflict)
    }

    /// Iterates over the numbers that have a record.
    pub(crate) fn numbers(&self) -> impl Iterator<Item = u16> {
        self.all.keys().copied()
    }

    fn stored_reservation(&self, number: u16) -> Option<&Reservation> {
        let (Some(PublicPort::Reserved(reservation)), _) = self.all.get(&number)? else {
            return None;
        };
        Some(reservation)
    }

    fn related_tenant_names(&self, number: u16) -> Vec<String> {
        let Some(Reservation { tenant, target, .. }) = self.stored_reservation(number) else {
            return vec![];
        };
        tenant
            .iter()
            .cloned()
            .chain(target.iter().map(|target| owning_tenant(&target.endpoint).into()))
            .collect()
    }

    fn ports_depending_on(&self, name: &str) -> impl Iterator<Item = u16> + use<'_> {
        self.by_tenant_name
            .range((name.into(), 0)..=(name.into(), u16::MAX))
            .map(|(_, number)| *number)
    }

    fn update_registry(&self, number: u16, registry: &mut Registry) {
        let key = key(number);
        let new = self.open_port(number, registry);
        let old = registry.ports.get(&key).cloned();
        for (port, is_open) in [(&old, false), (&new, true)] {
            let Some(OpenPort { endpoint, .. }) = port else { continue };
            let mut all =
                registry.ports_by_endpoint.get(endpoint.as_str()).cloned().unwrap_or_default();
            _ = if is_open { all.insert(number) } else { all.remove(&number) };
            registry.ports_by_endpoint.set(endpoint.as_str(), (!all.is_empty()).then_some(all));
        }
        registry.ports.set(&key, new);
    }

    /// A port is open only while its tenant exists, and until another tenant takes its endpoint.
    fn open_port(&self, number: u16, registry: &Registry) -> Option<OpenPort> {
        let port = self
            .stored_reservation(number)
            .filter(|reservation| !reservation.is_endpoint_taken_over(registry))?;
        let exists =
            |name: &String| registry.tenant(name).is_some_and(|tenant| tenant.epoch == port.epoch);
        let target = port.target.as_ref().filter(|_| port.tenant.as_ref().is_none_or(exists))?;
        if port.is_plain_name_suspended(registry) {
            return None;
        }
        let endpoint = target.endpoint.parse().ok()?;
        Some(OpenPort {
            number,
            endpoint,
            protocols: target.protocols().collect(),
            agent_protocols: target.protocols().filter(|one| target.is_of_agent(*one)).collect(),
            plain_name_user: port.plain_name_user().map(Arc::from),
        })
    }
}

const fn has_cooled_down(since: u64, unix: u64) -> bool {
    unix >= since.saturating_add(COOLDOWN_SECONDS)
}

/// How long a released port stays unused, because its former clients may still send passwords.
const COOLDOWN_SECONDS: u64 = 30 * 24 * 60 * 60;
