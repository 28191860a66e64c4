//! Explains a TCP connection of the load, as the other modules explain a request.

use super::describe;
use super::overview::{Overview, host_name, time};
use super::request_path::RequestPath;
use crate::actors::tcp::{TcpArrival, TcpOutcome, TcpRecord};
use crate::case::Member;
use crate::kernel::{Entry, MachineId, SocketId, Step};
use crate::run::Run;
use pico_core::internal::forward::Report;

/// A connection that has ended at its client.
pub(super) struct TcpConnection<'a> {
    run: &'a Run,
    client: Member,
    machine: MachineId,
    record: &'a TcpRecord,
    /// The service that the connection has reached, if any.
    service: Option<(Member, MachineId, &'a TcpArrival)>,
}

impl<'a> TcpConnection<'a> {
    pub(super) fn find(run: &'a Run, id: u64) -> Option<Self> {
        let (client, machine, record) = run.tcp_client_records().find(|(.., it)| it.id == id)?;
        let service = run.tcp_arrivals().find(|(.., arrival)| arrival.id == id);
        Some(Self { run, client, machine, record, service })
    }

    /// Returns the sockets and hosts that carried the connection.
    pub(super) fn path(&self) -> RequestPath {
        let mut path = RequestPath::during(self.record.began, self.record.ended);
        for (machine, conn) in self.dials() {
            path.add_client_side(self.run, machine, conn);
        }
        path.add_client_side(self.run, self.machine, self.record.conn);
        if let Some((_, machine, arrival)) = self.service {
            path.add_service_side(self.run, machine, arrival.conn);
        }
        path
    }

    /// Returns a paragraph on where the connection went, and what ended it.
    pub(super) fn overview(&self) -> String {
        let record = self.record;
        let mut overview = Overview::new(self.run, record.began..record.ended);
        self.add_dials(&mut overview);
        self.add_service(&mut overview);
        let how = match &record.outcome {
            TcpOutcome::Complete => "both directions were complete".into(),
            TcpOutcome::Refused => match record.status {
                Some(status) => format!("the node refused the connection with the status {status}"),
                None => "the connection was refused".into(),
            },
            TcpOutcome::Broken if self.run.has_tcp_failed_unplanned(record) => {
                "the connection was reset".into()
            }
            TcpOutcome::Broken => "the connection was reset, as planned".into(),
            TcpOutcome::Wrong(why) => format!("the client found the stream incorrect: {why}"),
        };
        overview.conclude(record.began, &how)
    }

    /// Describes the plan of the connection, and its outcome.
    pub(super) fn details(&self) -> Vec<String> {
        let mut lines = describe::tcp_plan(self.run, self.record.id);
        lines.push(describe::tcp_ended(self.record));
        let forwarding = self.run.forwarders.get(&self.record.id);
        for report in forwarding.into_iter().flat_map(|forwarding| &forwarding.reports) {
            lines.push(match report {
                Report::Suspended(_, why) => format!("pico forward suspended it: {why:?}"),
                Report::Resumed(_, pause) => format!("pico forward resumed it after {pause:.1?}"),
                Report::Closed(outcome) => match &outcome.failure {
                    Some(why) => format!("pico forward reset it: {why:?}"),
                    None => continue,
                },
                Report::Opened(_) | Report::TokenRejected | Report::Draining(_) => continue,
            });
        }
        lines
    }

    /// Returns the sockets with which the client, or its forwarder, has dialed the nodes.
    fn dials(&self) -> Vec<SocketId> {
        let Some(forwarding) = self.run.forwarders.get(&self.record.id) else {
            let conns = self.record.tried.iter().chain([&self.record.conn]);
            return conns.map(|conn| (self.machine, *conn)).collect();
        };
        let history = self.run.world.net().history();
        let is_dialer = |socket: &SocketId| {
            history.index_of(*socket).is_some_and(|index| history[index].dialer == *socket)
        };
        history.sockets_of(forwarding.machine).filter(is_dialer).collect()
    }

    fn add_dials(&self, overview: &mut Overview<'a>) {
        let mut name = self.client.name();
        if self.run.forwarders.contains_key(&self.record.id) {
            name = format!("pico forward on {name}");
        }
        for (machine, conn) in self.dials() {
            let legs = overview.legs(machine, conn);
            let Some((last, proxies)) = legs.split_last() else { continue };
            let at = legs[0].dialed;
            let to = host_name(last.to);
            let sentence = if last.acceptor.is_some() {
                let through = proxies.first().map(|leg| format!(" through {}", host_name(leg.to)));
                format!("At {}, {name} connected to {to}{}.", time(at), through.unwrap_or_default())
            } else {
                format!("{name} could not connect to {to}.")
            };
            overview.add(at, sentence);
            for leg in &legs {
                overview.add_faults(leg, leg.to);
            }
        }
    }

    fn add_service(&self, overview: &mut Overview<'a>) {
        let run = self.run;
        let Some((service, machine, arrival)) = self.service else {
            return overview.add(self.record.ended, "No service received it.".into());
        };
        let agent = run.world.net().other_end(machine, arrival.conn);
        if let Some((step, tunnel)) = agent.and_then(|socket| self.tunnel_of_dial(socket)) {
            let legs = overview.legs(tunnel.0, tunnel.1);
            let node = host_name(legs.last().and_then(|leg| leg.to));
            let agent = host_name(legs.first().map(|leg| leg.from));
            let at = step.at;
            overview.add(at, format!("At {}, {node} forwarded it to {agent}.", time(at)));
            for leg in legs {
                overview.add_faults(leg, leg.to);
            }
        }
        if let Some(agent) = agent.and_then(|(machine, _)| run.instances.owner_of(machine)) {
            overview.add_host_faults(agent.member, Some(agent));
        }
        let at = arrival.began;
        overview.add(at, format!("{} received it at {}.", service.name(), time(at)));
        overview.add_host_faults(service, None);
    }

    /// Returns the step in which an agent dialed its service, and the tunnel that it had just read.
    fn tunnel_of_dial(&self, (agent, conn): SocketId) -> Option<(&'a Step, SocketId)> {
        let run = self.run;
        let is_dial = |entry: &Entry| entry.conn == Some(conn) && entry.text.starts_with("Dial");
        let mut steps = run.world.trace().steps().iter();
        let step = steps.find(|step| step.machine == agent && step.actions.iter().any(is_dial))?;
        let reads = step.inputs.iter().filter(|entry| entry.text.starts_with("Received"));
        let is_tunnel = |socket: &SocketId| {
            run.follow(*socket).1.is_some_and(|node| run.tunnels.at(node).is_some())
        };
        let tunnel = reads.filter_map(|entry| Some((agent, entry.conn?))).find(is_tunnel)?;
        Some((step, tunnel))
    }
}
