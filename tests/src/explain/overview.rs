//! The first paragraph of a request's explanation: where the request went, and what ended it.

use super::describe;
use super::request_path::{arrivals, records};
use crate::actors::{Outcome, Record};
use crate::case::{Fault, Member, Role};
use crate::kernel::{Connection, MachineId};
use crate::run::{Exit, Instance, Run};
use core::ops::Range;
use core::time::Duration;
use pico_core::log_event::{Departure, LogEvent};
use pico_core::{Instant, Reason};

/// Returns the paragraph, or `None` if the request has not finished at its client.
pub(super) fn of(run: &Run, id: u64) -> Option<String> {
    let (machine, record) = records(run, id).pop()?;
    let mut overview = Overview::new(run, record.began..record.ended);
    let entry = overview.add_client(machine, record);
    overview.add_attempts(record);
    let how = overview.describe_end(record, entry);
    Some(overview.conclude(record.due, &how))
}

/// The paragraph about a request or a TCP connection, while it is written.
pub(super) struct Overview<'a> {
    run: &'a Run,
    /// When the request began and ended at its client.
    period: Range<Instant>,
    /// The sentences, with the times that determine their order.
    sentences: Vec<(Instant, String)>,
    /// The nodes that have forwarded the request so far.
    senders: Vec<Member>,
    /// The workers of those nodes that had the tunnels and links.
    workers: Vec<MachineId>,
}

impl<'a> Overview<'a> {
    pub(super) const fn new(run: &'a Run, period: Range<Instant>) -> Self {
        Self { run, period, sentences: Vec::new(), senders: Vec::new(), workers: Vec::new() }
    }

    /// Adds how a request that was scheduled for the time `due` has ended, and returns the paragraph.
    pub(super) fn conclude(mut self, due: Instant, how: &str) -> String {
        let ended = self.period.end;
        self.add(ended, format!("At {}, after {:.1?}, {how}.", time(ended), ended.since(due)));
        self.sentences.sort_by_key(|(at, _)| *at);
        let sentences: Vec<_> = self.sentences.into_iter().map(|(_, text)| text).collect();
        sentences.join(" ")
    }

    /// Describes the client's connection attempts, and returns the last host that it has reached.
    fn add_client(&mut self, client: MachineId, record: &Record) -> Option<Member> {
        let run = self.run;
        let name = run.instances.owner_of(client)?.member.name();
        let is_unreachable = record.outcome == Outcome::Unreachable;
        let last = is_unreachable.then_some(&record.conn);
        for conn in record.tried.iter().chain(last) {
            for connection in self.legs(client, *conn) {
                let to = host_name(connection.to);
                self.add(connection.dialed, format!("{name} could not connect to {to}."));
                self.add_faults(connection, connection.to);
            }
        }
        let legs = self.legs(client, record.conn);
        let (last, proxies) = legs.split_last().filter(|_| !is_unreachable)?;
        let through = proxies.first().map(|leg| format!(" through {}", host_name(leg.to)));
        let reuse = if record.before > 0 { "a reused" } else { "a new" };
        let at = legs[0].dialed.max(record.began);
        self.add(
            at,
            format!(
                "At {}, {name} sent the request to {}{}, on {reuse} connection.",
                time(at),
                host_name(last.to),
                through.unwrap_or_default()
            ),
        );
        for leg in &legs {
            self.add_faults(leg, leg.to);
        }
        last.to
    }

    /// Describes each hop of each attempt, and the arrivals at services.
    fn add_attempts(&mut self, record: &Record) {
        let run = self.run;
        let capture = run.world.capture();
        for index in capture.calls_by_request.get(&record.id).into_iter().flatten() {
            let call = &capture.calls[*index];
            let Some(sender) = run.instances.owner_of(call.socket.0) else { continue };
            let sender = sender.member;
            let legs = self.legs(call.socket.0, call.socket.1);
            let mut receiver = Some(sender);
            let mut faults = Vec::new();
            for leg in legs {
                receiver = if receiver == Some(leg.from) { leg.to } else { Some(leg.from) };
                faults.push((leg, receiver));
            }
            let is_retry = self.senders.contains(&sender);
            if is_retry {
                self.add_detection(call.at);
            }
            let again = if is_retry { " again," } else { "" };
            let [from, to] = [Some(sender), receiver].map(host_name);
            self.add(call.at, format!("At {}, {from} forwarded it{again} to {to}.", time(call.at)));
            for (leg, host) in faults {
                self.add_faults(leg, host);
            }
            self.senders.push(sender);
            self.workers.push(call.socket.0);
        }
        let arrivals = arrivals(run, record.id);
        for (machine, arrival) in &arrivals {
            let Some(service) = run.instances.owner_of(*machine) else { continue };
            let at = arrival.began;
            self.add(at, format!("{} received it at {}.", service.member.name(), time(at)));
            self.add_host_faults(service.member, Some(service));
        }
        if arrivals.is_empty() {
            self.add(record.ended, "No service received it.".into());
        }
    }

    /// Describes what ended the request.
    fn describe_end(&mut self, record: &Record, entry: Option<Member>) -> String {
        let run = self.run;
        match &record.outcome {
            Outcome::Complete { .. } => "the response was complete".into(),
            Outcome::Error { status, code } => {
                self.add_detection(record.ended);
                let reason = Reason::ALL.iter().find(|reason| reason.codes().code == code);
                let why = reason.map(|reason| format!(" {code} ({reason})")).unwrap_or_default();
                format!("{} responded with the error {status}{why}", host_name(entry))
            }
            Outcome::Broken { begun, .. } => {
                self.add_detection(record.ended);
                let when = if *begun { "during the response" } else { "before a response" };
                let died = entry.and_then(|host| self.dead_process(host, None));
                match died.filter(|process| process.exit == Some(Exit::PowerLoss)) {
                    Some(process) if is_running(run, process.member, record.ended) => {
                        format!(
                            "a retransmission reached the restarted {}, which reset the connection",
                            process.name
                        )
                    }
                    Some(_) => "the client's TCP connection timed out".into(),
                    None => format!("the client's connection closed {when}"),
                }
            }
            Outcome::Unreachable => "the client had no address left to try".into(),
            Outcome::Aborted => "the client aborted the request, as planned".into(),
            Outcome::Silence => "the client timed out".into(),
            Outcome::Wrong(why) => format!("the client found the response incorrect: {why}"),
        }
    }

    /// Describes the failure that a forwarding node has detected around the time `at`, if any.
    fn add_detection(&mut self, at: Instant) {
        let run = self.run;
        let detection = |(when, machine, event): &(Instant, MachineId, LogEvent)| {
            let node = run.instances.owner_of(*machine)?.member;
            let is_sender = self.senders.contains(&node) && self.period.start <= *when;
            if !is_sender || *when + REACTION <= at {
                return None;
            }
            let what = if let LogEvent::Unregistered { reason, .. } = event {
                // The node logs the tunnel when its socket closes, which can be after its calls.
                let has_lingered = *reason == Reason::HeartbeatTimeout && *when < at + REACTION;
                let is_own = self.workers.contains(machine) && (*when <= at || has_lingered);
                is_own.then(|| format!("gave up the tunnel ({})", reason.codes().code))?
            } else if at < *when {
                return None;
            } else if let LogEvent::LinkDown { node, why: Some(why) } = event {
                format!("lost its link to {node} ({})", describe::down(*why))
            } else if let LogEvent::NodeGone { node, why: Departure::Dead } = event {
                format!("declared {node} dead")
            } else {
                return None;
            };
            Some((at.min(*when), format!("Then {} {what}.", node.name())))
        };
        if let Some((when, sentence)) = run.world.log_events().iter().rev().find_map(detection) {
            self.add(when, sentence);
        }
    }

    /// Describes the faults of a connection and of the `host` at its far end.
    pub(super) fn add_faults(&mut self, connection: &Connection, host: Option<Member>) {
        let Some(host) = host else { return };
        let socket =
            if host == connection.from { Some(connection.dialer) } else { connection.acceptor };
        let process = socket.and_then(|(machine, _)| self.run.instances.owner_of(machine));
        self.add_host_faults(host, process);
        if connection.damage_in(&self.period).is_some_and(|damage| !damage.is_crash) {
            let [from, to] = [Some(connection.from), connection.to].map(host_name);
            let at = self.sentences.last().map_or(self.period.start, |(at, _)| *at);
            self.add(
                at,
                format!("The network between {from} and {to} delayed or dropped packets."),
            );
        }
    }

    /// Describes what has kept a host from responding. `process` had the connection, if any did.
    pub(super) fn add_host_faults(&mut self, host: Member, process: Option<&'a Instance>) {
        let run = self.run;
        let stop = process.and_then(|process| process.stop_requested);
        if let Some(at) = stop.filter(|at| *at <= self.period.end) {
            self.add(at, format!("{} began shutting down at {}.", host.name(), time(at)));
        }
        if let Some(dead) = self.dead_process(host, process) {
            let how = match dead.exit {
                Some(Exit::PowerLoss) => "lost power",
                Some(Exit::Crash) => "crashed",
                Some(Exit::Drained | Exit::Unrequested) | None => "exited",
            };
            let at = dead.ended.unwrap_or_default();
            self.add(at, format!("{} {how} at {}.", host.name(), time(at)));
        }
        for fault in &run.case.faults {
            let Fault::Pause { who, at, lasts } = fault else { continue };
            let [from, until] = [at.0, at.0 + lasts.0].map(|offset| Instant::ZERO + offset);
            if run.case.shape.selects(who, host)
                && from <= self.period.end
                && self.period.start < until
            {
                let period = format!("from {} to {}", time(from), time(until));
                self.add(from, format!("{} was frozen {period}.", host.name()));
            }
        }
    }

    /// Returns `process`, or else the host's last process before the request, if it had ended by the
    /// end of the request.
    fn dead_process(&self, host: Member, process: Option<&'a Instance>) -> Option<&'a Instance> {
        let earlier = |it: &&Instance| it.member == host && it.started <= self.period.start;
        let process =
            process.or_else(|| self.run.instances.of(host.role).filter(earlier).last())?;
        let has_died = process.ended.is_some_and(|ended| ended <= self.period.end);
        (has_died && host.role != Role::Client).then_some(process)
    }

    /// Returns a socket's connection, and its continuation behind a load balancer.
    pub(super) fn legs(
        &self,
        machine: MachineId,
        conn: pico_core::id::ConnId,
    ) -> Vec<&'a Connection> {
        let history = self.run.world.net().history();
        self.run.follow((machine, conn)).0.into_iter().map(|leg| &history[leg]).collect()
    }

    pub(super) fn add(&mut self, at: Instant, sentence: String) {
        if self.sentences.iter().all(|(_, known)| *known != sentence) {
            self.sentences.push((at, sentence));
        }
    }
}

fn is_running(run: &Run, host: Member, at: Instant) -> bool {
    run.instances.of(host.role).any(|process| process.member == host && process.ran_within(at, at))
}

pub(super) fn host_name(host: Option<Member>) -> String {
    host.map_or_else(|| "an unknown address".into(), Member::name)
}

pub(super) fn time(at: Instant) -> String {
    format!("{:.3} s", at.since(Instant::ZERO).as_secs_f64())
}

/// The longest time from a node's detection of a failure to the effect on a request. A node holds
/// the request for up to 2 s while it waits for another route.
const REACTION: Duration = Duration::from_millis(2_500);
