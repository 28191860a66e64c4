//! Invariants 51 and 52: which replica serves a call, if its endpoint has a standby or is sticky.

use super::disruptions::{among_except, earlier, slow_link};
use super::path::Path;
use super::routes::{Destination, is_service_up};
use super::{Cursor, Excuse, Violation, connections};
use crate::actors::Service;
use crate::case::{Member, Role};
use crate::run::Run;
use core::time::Duration;
use pico_core::Instant;
use std::collections::BTreeMap;

/// The first arrival of a request or a connection at a service.
#[derive(Debug)]
struct Delivery {
    id: u64,
    path: Path,
    replica: usize,
    arrived: Instant,
}

/// Checks that no standby has received a call that a primary could have served.
pub(super) fn check_standby(run: &Run) -> Result<(), Violation> {
    let shape = &run.case.shape;
    if !shape.standby {
        return Ok(());
    }
    for delivery in deliveries(run) {
        let primary = delivery.usable_replicas(run).find(|replica| !shape.is_standby(*replica));
        let excuse = delivery.excuse(run).or(Excuse::Unserved.when(primary.is_none()));
        if run.verdicts.judge_unless(excuse) && shape.is_standby(delivery.replica) {
            return Err(delivery.violation(run, "which is a standby, while a primary was usable"));
        }
    }
    Ok(())
}

/// Checks that no client address has got each of two replicas while the other was usable.
///
/// The law needs no knowledge of the hash. It implies that a replica's failure or return moves only
/// that replica's clients, and that restarts and moving tunnels move nobody.
pub(super) fn check_sticky(run: &Run) -> Result<(), Violation> {
    let shape = &run.case.shape;
    // In these shapes, one client can have several addresses.
    if !shape.sticky || shape.proxy_protocol || shape.count(Role::Balancer) > 1 {
        return Ok(());
    }
    let mut preferences = BTreeMap::new();
    for delivery in deliveries(run) {
        let usable: Vec<_> = delivery.usable_replicas(run).collect();
        // Only the first agent asks for sticky routing.
        let is_sticky = usable.iter().any(|replica| *replica < shape.endpoints);
        let excuse = delivery.excuse(run).or(Excuse::Unserved.when(!is_sticky));
        if !run.verdicts.judge_unless(excuse) {
            continue;
        }
        let source = delivery.path.source(run);
        for other in usable.into_iter().filter(|other| *other != delivery.replica) {
            if let Some(id) = preferences.get(&(source, other, delivery.replica)) {
                let what =
                    format!("although call {id} from its address has reached service-{other}");
                return Err(delivery.violation(run, &what));
            }
            preferences.insert((source, delivery.replica, other), delivery.id);
        }
    }
    Ok(())
}

impl Delivery {
    /// Iterates over the replicas to which the entry node had a route that no fault affected.
    fn usable_replicas(&self, run: &Run) -> impl Iterator<Item = usize> {
        let period = self.path.began..self.arrived;
        let checks = if run.case.shape.health_checks { HEALTH_RECOVERY } else { Duration::ZERO };
        let checked = earlier(period.start, checks)..period.end;
        let Destination { endpoint, replicas } = self.path.destination.clone();
        let entry = self.path.entry(run);
        replicas.into_iter().filter(move |replica| {
            let alone = Destination { endpoint: endpoint.clone(), replicas: vec![*replica] };
            let is_own = |host: Member| host.at == *replica && host.role == Role::Service;
            entry.is_some_and(|entry| alone.has_route(run, entry, &period))
                && is_service_up(run, *replica, &checked)
                && among_except(run, is_own, checked.clone(), &[]).is_none()
        })
    }

    /// Returns why a usable replica may have seemed silent. The start, shutdown or crash of a node
    /// is no such reason.
    fn excuse(&self, run: &Run) -> Option<Excuse> {
        let tolerated = [Excuse::Starting, Excuse::Converging, Excuse::Crash];
        let is_node = |host: Member| host.role == Role::Node;
        slow_link(run, self.path.began)
            .or_else(|| among_except(run, is_node, self.path.began..self.arrived, &tolerated))
    }

    fn violation(&self, run: &Run, what: &str) -> Violation {
        let detail = format!("call {} has reached service-{}, {what}", self.id, self.replica);
        Violation::new(run, detail).at(self.arrived).seen(format_args!("{self:?}"))
    }
}

fn deliveries(run: &Run) -> Vec<Delivery> {
    let mut first_arrivals = BTreeMap::new();
    for service in run.instances.of(Role::Service) {
        for arrival in run.world.host::<Service>(service.machines[0]).arrivals() {
            let this = (arrival.began, service.member.at);
            let first = first_arrivals.entry(arrival.id).or_insert(this);
            *first = this.min(*first);
        }
    }
    let mut all = Vec::new();
    for request in Cursor::default().requests(run) {
        let id = request.record.id;
        if let Some(&(arrived, replica)) = first_arrivals.get(&id) {
            all.push(Delivery { id, path: request.path, replica, arrived });
        }
    }
    for connection in connections::all(run) {
        if let Some((service, record)) = connection.service {
            let path = connection.path;
            all.push(Delivery { id: record.id, path, replica: service.at, arrived: record.began });
        }
    }
    all
}

/// The time in which a service that has recovered passes enough health checks.
const HEALTH_RECOVERY: Duration = Duration::from_secs(8);
