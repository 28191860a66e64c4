//! Keeps a worker's listeners in step with the public ports (`spec/management.md`).
//!
//! Each port has one worker, so that thousands of ports need few file descriptors, and so that one
//! thread orders the closing and reopening of a port.

use crate::basics::id::WorkerId;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::cluster::management::port::{BindFailures, key};
use crate::cluster::management::{OpenPort, Registry};
use crate::interface::host::port_change::PortChange;
use crate::node::message::{EnforcedVersion, ToControlPlane};
use crate::node::model::config::NodeConfig;
use crate::routing::{EndpointId, Protocol};

/// The changes that a worker's driver has yet to make, and those that have failed.
#[derive(Debug)]
pub(super) struct PublicPorts {
    worker: WorkerId,
    workers: u16,
    config: Arc<NodeConfig>,
    changes: VecDeque<PortChange>,
    /// The number of changes that the driver has taken and not answered.
    changes_in_flight: usize,
    failures: BTreeMap<(u16, Protocol), String>,
    /// Whether the control plane lacks the current `failures`.
    has_unreported_failures: bool,
    /// The serial number of the registry to acknowledge once its ports are open.
    enforced_serial: u64,
    acknowledged_serial: u64,
    retry_at: Option<Instant>,
    /// The protocols whose ports the shutdown has closed.
    stopped: &'static [Protocol],
}

impl PublicPorts {
    pub(super) fn new(worker: WorkerId, config: Arc<NodeConfig>) -> Self {
        Self {
            worker,
            workers: config.workers.max(1),
            config,
            changes: VecDeque::new(),
            changes_in_flight: 0,
            failures: BTreeMap::new(),
            has_unreported_failures: false,
            enforced_serial: 0,
            acknowledged_serial: 0,
            retry_at: None,
            stopped: &[],
        }
    }

    /// Requests the changes that lead from the registry `before` to `registry`.
    pub(super) fn update(&mut self, before: &Registry, registry: &Registry) {
        for key in registry.ports.changes_since(&before.ports) {
            let old = before.ports.get(key);
            let new = registry.ports.get(key);
            let Some(number) = old.or(new).map(|port| port.number) else { continue };
            for protocol in [Protocol::Tcp, Protocol::Udp] {
                let target = endpoint(new, protocol);
                if number % self.workers == self.worker.0 && target != endpoint(old, protocol) {
                    self.request_change((number, protocol), target, registry);
                }
            }
        }
    }

    /// Acknowledges a registry as soon as the driver has made all requested changes.
    pub(super) const fn acknowledge(&mut self, serial: u64) {
        self.enforced_serial = serial;
    }

    /// Handles the driver's response to a change.
    pub(super) fn on_result(&mut self, now: Instant, change: &PortChange, error: Option<String>) {
        self.changes_in_flight = self.changes_in_flight.saturating_sub(1);
        if error.is_some() {
            self.retry_at.get_or_insert(now + RETRY_INTERVAL);
        }
        let cause = |why| format!("{}: {why}", change.protocol.name().to_ascii_uppercase());
        self.set_failure((change.address.port(), change.protocol), error.map(cause));
    }

    /// Retries the ports that have failed, if that is due.
    pub(super) fn tick(&mut self, now: Instant, registry: &Registry) {
        if self.retry_at.take_if(|at| *at <= now).is_some() {
            for (number, protocol) in self.failures.keys().copied().collect::<Vec<_>>() {
                self.request_change(
                    (number, protocol),
                    endpoint(registry.ports.get(&key(number)), protocol),
                    registry,
                );
            }
        }
    }

    /// Stops opening ports, because the driver closes them together with the proxy port.
    pub(super) fn stop(&mut self, keeps_udp_ports: bool) {
        self.stopped =
            if keeps_udp_ports { &[Protocol::Tcp] } else { &[Protocol::Tcp, Protocol::Udp] };
        self.changes.retain(|change| !self.stopped.contains(&change.protocol));
    }

    pub(super) fn poll_change(&mut self) -> Option<PortChange> {
        self.changes.pop_front().inspect(|_| self.changes_in_flight += 1)
    }

    /// Returns the next message for the control plane, once the driver has made all changes.
    pub(super) fn poll_report(&mut self) -> Option<ToControlPlane> {
        if self.changes_in_flight > 0 || !self.changes.is_empty() {
            return None;
        }
        if core::mem::take(&mut self.has_unreported_failures) {
            let mut all = BindFailures::new();
            for ((number, _), cause) in &self.failures {
                all.entry(cause.clone()).or_default().insert(*number);
            }
            return Some(ToControlPlane::PortFailures(self.worker, all));
        }
        if self.acknowledged_serial == self.enforced_serial {
            return None;
        }
        self.acknowledged_serial = self.enforced_serial;
        Some(ToControlPlane::Enforced(self.worker, EnforcedVersion::Objects(self.enforced_serial)))
    }

    pub(super) const fn deadline(&self) -> Option<Instant> {
        self.retry_at
    }

    fn request_change(
        &mut self,
        (number, protocol): (u16, Protocol),
        endpoint: Option<EndpointId>,
        registry: &Registry,
    ) {
        let Some(address) = self.config.public_address(number) else {
            return self
                .set_failure((number, protocol), endpoint.map(|_| OUT_OF_RANGE_MESSAGE.into()));
        };
        let flow_limits = (self.config.limits.connections, self.config.udp_reply_rate);
        let tenant = endpoint.as_ref().map_or("", |id| registry.charged_tenant(id)).into();
        let change = PortChange { address, protocol, endpoint, flow_limits, tenant };
        if !self.stopped.contains(&protocol) {
            self.changes.push_back(change);
        }
    }

    fn set_failure(&mut self, port: (u16, Protocol), cause: Option<String>) {
        self.has_unreported_failures |= self.failures.get(&port) != cause.as_ref();
        self.failures.insert_or_remove(port, cause);
    }
}

fn endpoint(port: Option<&OpenPort>, protocol: Protocol) -> Option<EndpointId> {
    port.filter(|port| port.protocols.contains(&protocol)).map(|port| port.endpoint.clone())
}

const RETRY_INTERVAL: Duration = Duration::from_secs(2);
const OUT_OF_RANGE_MESSAGE: &str = "the node's proxy.ports does not include the number";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::model::config::PortRange;
    use crate::node::worker::test_kit::{ADDRESS, at, config};

    /// Returns a worker's ports after registry 1 has added a port, and that registry.
    fn with_new_port() -> (PublicPorts, Registry) {
        let mut config = config();
        config.public_ports = Some(PortRange { ip: Some(ADDRESS.ip()), numbers: [2000].into() });
        let mut ports = PublicPorts::new(WorkerId(0), Arc::new(config));
        let port = OpenPort {
            number: 2000,
            endpoint: "db".parse().unwrap(),
            protocols: vec![Protocol::Tcp],
            agent_protocols: Vec::new(),
            plain_name_user: None,
        };
        let mut registry = Registry::default();
        registry.ports.set(&key(2000), Some(port));
        ports.update(&Registry::default(), &registry);
        ports.acknowledge(1);
        (ports, registry)
    }

    #[test]
    fn registry_is_acknowledged_once_its_port_is_open() {
        let (mut ports, _) = with_new_port();
        let change = ports.poll_change().unwrap();
        assert!(ports.poll_report().is_none());
        ports.on_result(at(0), &change, None);
        assert!(matches!(
            ports.poll_report(),
            Some(ToControlPlane::Enforced(_, EnforcedVersion::Objects(1)))
        ));
    }

    #[test]
    fn port_in_use_is_reported_and_retried() {
        let (mut ports, registry) = with_new_port();
        let change = ports.poll_change().unwrap();
        ports.on_result(at(0), &change, Some("in use".into()));
        assert!(matches!(ports.poll_report(), Some(ToControlPlane::PortFailures(..))));
        ports.tick(ports.deadline().unwrap(), &registry);
        assert_eq!(ports.poll_change().map(|retry| retry.address), Some(change.address));
    }
}
