//! Invariant 34: a public port leads only to the tenant for whom the operator has reserved it.

use super::{Violation, gossipers};
use crate::actors::{Answer, Query};
use crate::run::{Instance, Phase, Run};
use http::Method;
use pico_core::internal::management::owning_tenant;
use std::collections::{BTreeMap, BTreeSet};

/// Compares the nodes' listeners with the vendor's reservations, and with the nodes' objects.
#[derive(Debug, Default)]
pub(super) struct Checker {
    /// The first tenant to whom each port has led.
    tenants: BTreeMap<u16, String>,
}

impl Checker {
    pub(super) fn check(&mut self, run: &Run) -> Result<(), Violation> {
        for node in gossipers::running(run).into_iter().filter(|_| run.case.shape.public_ports) {
            self.check_node(run, node)
                .map_err(|why| Violation::new(run, format!("{} {why}", node.name)))?;
        }
        Ok(())
    }

    fn check_node(&mut self, run: &Run, node: &Instance) -> Result<(), String> {
        let open: BTreeSet<_> =
            node.machines.iter().flat_map(|it| run.world.public_ports(*it)).collect();
        for &(port, _, endpoint) in &open {
            run.verdicts.judge();
            let tenant = owning_tenant(endpoint);
            if !may_have(run, tenant, port) {
                return Err(format!(
                    "leads port {port} to {endpoint}, for whom it is not reserved"
                ));
            }
            // Only a partition or lost state lets the operator reserve a port twice.
            let first = self.tenants.entry(port).or_insert_with(|| tenant.into());
            if first != tenant && run.is_fault_free() && !run.has_short_warm_up() {
                return Err(format!("leads port {port} to {tenant}, after it has led to {first}"));
            }
        }
        let Some(control) = run.node(node).filter(|_| run.phase == Phase::Idle) else {
            return Ok(());
        };
        let assigned = control.snapshot().registry.ports.iter().flat_map(|(_, port)| {
            port.protocols.iter().map(|it| (port.number, it.name(), port.endpoint.as_str()))
        });
        let assigned: BTreeSet<_> = assigned.collect();
        if open == assigned {
            Ok(())
        } else {
            Err(format!("listens on {open:?}, not {assigned:?}"))
        }
    }
}

/// Returns whether the vendor's request has reserved `port` for `tenant`, or got no clear response.
fn may_have(run: &Run, tenant: &str, port: u16) -> bool {
    let is_creation =
        |it: &&Query| it.method == Method::PUT && it.path.strip_prefix("/tenants/") == Some(tenant);
    let includes = |range: &str| {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        first.parse().is_ok_and(|it: u16| it <= port)
            && last.parse().is_ok_and(|it: u16| port <= it)
    };
    run.vendor_queries().iter().filter(is_creation).any(|it| {
        !matches!(it.answer, Answer::Said(200 | 201, _))
            || it.body["port_ranges"].as_str().is_some_and(|all| all.split(", ").any(includes))
    })
}
