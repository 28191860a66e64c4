//! Invariant 12: an idle cluster leaks no resources, and every graceful shutdown finishes.

use super::{Broken, Invariant, Judge};
use crate::actors::Client;
use crate::case::Role;
use crate::kernel::SeatId;
use crate::run::{Life, Moment, Run};
use pico_core::internal::agent::Agent;
use pico_core::internal::server::Worker;

/// Checks for leaked resources once the cluster is idle, and for running processes after the final
/// shutdown.
#[derive(Debug, Default)]
pub(super) struct Checker;

impl Judge for Checker {
    fn invariant(&self) -> Invariant {
        Invariant {
            number: 12,
            name: "rest",
            sentence: "an idle cluster leaks no streams, timers, buffers or routes, and every \
                       drain finishes",
        }
    }

    fn look(&mut self, run: &Run) -> Result<(), Broken> {
        let found = match run.moment {
            Moment::Chaos | Moment::Healed | Moment::Stopping => None,
            Moment::Rest => run.cast.alive().find_map(|life| find_leak(run, life)),
            Moment::Over => {
                run.cast.of(Role::Node).chain(run.cast.of(Role::Agent)).find_map(still_running)
            }
        };
        match found {
            Some((seat, detail)) => {
                let request = request_at(run, seat);
                Err(Broken { request, ..self.broken(run, detail).by(seat) })
            }
            None => Ok(()),
        }
    }
}

/// Describes the calls or connections that an idle process has leaked, if any.
fn find_leak(run: &Run, life: &Life) -> Option<(SeatId, String)> {
    match life.member.role {
        Role::Node => life
            .workers()
            .iter()
            .find_map(|seat| {
                let worker = run.world.host::<Worker>(*seat);
                let (calls, knows) = (worker.calls(), worker.connections());
                let holds = run.world.connections(*seat);
                let busy = worker.counts().under_way;
                let fine = calls == 0 && busy == 0 && knows == holds;
                let what = format!(
                    "{calls} calls and {busy} requests are open; the worker tracks {knows} of \
                     {holds} connections"
                );
                (!fine).then_some((*seat, what))
            })
            .or_else(|| {
                let of = |seat: &SeatId| {
                    let links = run.world.host::<Worker>(*seat).links();
                    run.world.connections(*seat).saturating_sub(links)
                };
                let held: usize = life.workers().iter().map(of).sum();
                let agents =
                    run.cast.alive().filter(|life| life.member.role == Role::Agent).count();
                // Allow one connection for the load balancer's health check.
                let asks = usize::from(run.case.shape.balancer);
                let what = format!("{held} connections are open for {agents} agents");
                (held > agents + asks).then_some((life.seats[0], what))
            }),
        Role::Agent => {
            let seat = life.seats[0];
            let (calls, holds) =
                (run.world.host::<Agent>(seat).calls(), run.world.connections(seat));
            let what = format!("{calls} calls and {holds} connections are open");
            (calls > 0 || holds > run.case.shape.tunnels).then_some((seat, what))
        }
        Role::Service | Role::Client | Role::Balancer | Role::Operator => None,
    }
}

/// Returns the last request on a client connection that is still open, which is the most likely
/// cause of a leak.
fn request_at(run: &Run, seat: SeatId) -> Option<u64> {
    let ends = run.world.conns(seat).into_iter().filter_map(|c| run.world.net().other_end(seat, c));
    let clients = ends.filter(|(far, _)| {
        run.cast.whose(*far).is_some_and(|life| life.member.role == Role::Client)
    });
    let mut last = clients.filter_map(|(far, conn)| {
        let records = run.world.host::<Client>(far).records().iter();
        records.filter(|record| record.conn == conn).map(|record| record.id).next_back()
    });
    last.next()
}

/// Reports a process that is still running after the final shutdown.
fn still_running(life: &Life) -> Option<(SeatId, String)> {
    let seat = life.seats[0];
    life.is_alive().then(|| (seat, format!("{} is still running after its shutdown", life.name)))
}
