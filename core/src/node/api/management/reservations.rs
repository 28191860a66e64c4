//! Reserves public ports for tenants, and releases them (`spec/management.md`).
//!
//! Only the operator reserves ports, so no request of a tenant can take another tenant's port, even
//! during a partition.

use super::{Error, Output, Transaction};
use crate::basics::prelude::*;
use crate::basics::varint::{to_u64, to_usize};
use crate::cluster::management::Entry;
use crate::cluster::management::port::{PublicPort, Reservation, key};
use crate::cluster::records::{Kind, NEVER_EXPIRES};
use crate::node::model::config::PortRange;

/// A validated change of the ports that are reserved for a tenant.
pub(super) struct Resize {
    /// The tenant's ports after the change.
    pub(super) port_numbers: BTreeSet<u16>,
    writes: Vec<(u16, Option<PublicPort>)>,
    requested_count: usize,
}

impl Resize {
    /// Plans to leave the tenant `name` with `requested_count` ports, or with as many as it has.
    pub(super) fn plan(
        tx: &mut Transaction<'_>,
        name: &str,
        requested_count: Option<usize>,
    ) -> Result<Self, Error> {
        let own: Vec<_> = tx.index.ports.reserved_for(name, tx.registry()).collect();
        let mut numbers: BTreeSet<_> = own.iter().map(|(number, _)| *number).collect();
        let requested_count = requested_count.unwrap_or(own.len());
        let mut writes = Vec::new();
        if requested_count > own.len() {
            if requested_count > PORTS_PER_TENANT_MAX {
                return Err(Error::invalid(
                    "ports",
                    format!("expected at most {PORTS_PER_TENANT_MAX}"),
                ));
            }
            let tenant = Some(name.into());
            let epoch = tx.owner_epoch(name);
            let port = PublicPort::Reserved(Reservation {
                tenant,
                epoch,
                name_epoch: 0,
                used: false,
                target: None,
                conflict: false,
            });
            writes.extend(
                choose_free_ports(tx, requested_count - own.len())?
                    .into_iter()
                    .map(|number| (number, Some(port.clone()))),
            );
            numbers.extend(writes.iter().map(|(number, _)| *number));
        }
        let mut idle: Vec<_> =
            own.iter().rev().filter(|(_, reserved)| reserved.target.is_none()).collect();
        idle.sort_by_key(|(_, reserved)| reserved.used);
        for (number, reservation) in
            idle.into_iter().take(own.len().saturating_sub(requested_count))
        {
            writes.push((*number, released_port(tx, reservation)));
            numbers.remove(number);
        }
        if numbers.len() > requested_count {
            let why = format!("{name} uses {} of its ports; delete some first", numbers.len());
            return Err(Error::conflict(why).with_detail("field", "ports"));
        }
        Ok(Self { port_numbers: numbers, writes, requested_count })
    }

    pub(super) const fn is_change(&self) -> bool {
        !self.writes.is_empty()
    }

    pub(super) fn apply(&self, tx: &mut Transaction<'_>) -> Result<(), Error> {
        // The response reports these ports, although an earlier request may have reserved them.
        for number in &self.port_numbers {
            tx.require_on_all_nodes(Kind::PORT, &key(*number));
        }
        self.writes.iter().try_for_each(|(number, port)| write(tx, *number, port.clone()))
    }

    /// Warns if the tenant gets fewer ports than requested.
    pub(super) fn warn_if_fewer_ports(&self, output: &mut Output) {
        if self.port_numbers.len() < self.requested_count {
            let text = format!(
                "the tenant has {} of {} ports, because {FULL_MESSAGE}",
                self.port_numbers.len(),
                self.requested_count
            );
            output.add_warning("ports_exhausted", &text);
        }
    }
}

/// Releases the ports of a tenant that has been deleted.
pub(super) fn release_tenant_ports(tx: &mut Transaction<'_>, name: &str) {
    for (number, reservation) in tx.index.ports.reserved_for(name, tx.registry()) {
        _ = write(tx, number, released_port(tx, reservation));
    }
}

/// Returns the numbers of `proxy.ports`, or an error if public ports are not enabled.
pub(super) fn port_range<'a>(tx: &Transaction<'a>) -> Result<&'a PortRange, Error> {
    let range = tx.node.config.public_ports.as_ref();
    range.ok_or_else(|| Error::new(409, "ports_disabled", DISABLED_MESSAGE))
}

/// Returns the free ports of the pool, of which there is at least one.
pub(super) fn free_ports(tx: &Transaction<'_>) -> Result<Vec<u16>, Error> {
    let is_free =
        |number: &u16| tx.index.ports.is_free(*number, tx.registry(), tx.request.received_at);
    let all: Vec<_> = port_range(tx)?.pool().into_iter().filter(is_free).collect();
    if all.is_empty() { Err(Error::new(409, "limit_reached", FULL_MESSAGE)) } else { Ok(all) }
}

/// Chooses up to `count` free ports. They are consecutive if possible, because games need
/// neighboring numbers, and random, so that the sides of a partition rarely choose the same.
fn choose_free_ports(tx: &mut Transaction<'_>, count: usize) -> Result<Vec<u16>, Error> {
    let first = port_range(tx)?.pool().first().copied().unwrap_or_default();
    let mut free = free_ports(tx)?;
    tx.require_object_support()?;
    let is_run = |numbers: &&[u16]| {
        numbers.first().zip(numbers.last()).is_some_and(|(a, b)| usize::from(b - a) < count)
    };
    let mut runs: Vec<_> = free.windows(count).filter(is_run).collect();
    // Aligned blocks leave no gaps that are too small for the next tenant.
    let is_aligned =
        |run: &&[u16]| run.first().is_some_and(|start| usize::from(start - first) % count == 0);
    if runs.iter().any(is_aligned) {
        runs.retain(is_aligned);
    }
    if let Some(run) = runs.get(to_usize(tx.rng.below(to_u64(runs.len().max(1))))) {
        return Ok(run.to_vec());
    }
    free.truncate(count);
    Ok(free)
}

/// A released port need not rest if no node, not even an unreachable one, can have opened it.
fn released_port(tx: &Transaction<'_>, reservation: &Reservation) -> Option<PublicPort> {
    (!reservation.used && !tx.node.has_unreachable_nodes).then_some(PublicPort::Free)
}

fn write(tx: &mut Transaction<'_>, number: u16, port: Option<PublicPort>) -> Result<(), Error> {
    let mut entry = Entry::read(tx.records, &key(number));
    tx.write_next_version(&key(number), &mut entry, port, NEVER_EXPIRES)
}

/// The number of ports of one tenant, whose records fit into one push.
const PORTS_PER_TENANT_MAX: usize = 256;

const DISABLED_MESSAGE: &str = "this server has no public ports; its operator must set proxy.ports \
    on all nodes, as in 20000-29999, restart them, and open that range in the firewall";
const FULL_MESSAGE: &str = "all public ports are reserved or resting; the server's operator must \
    widen proxy.ports, or release a tenant's idle ports with pico tenant set NAME --ports NUMBER";
