//! Schedules and injects process-level faults, such as crashes, restarts and shutdowns.

use super::boot::StartAs;
use super::{CHECK_INTERVAL, Exit, Run, at};
use crate::case::{Case, Fault, Member, Role, Span};
use crate::gossip;
use core::iter::successors;
use core::time::Duration;
use pico_core::Instant;
use pico_core::agent;
use pico_core::host::Notice;
use pico_core::node::Message;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

/// The pending actions on processes, such as crashes and restarts, ordered by time.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    actions: BTreeMap<(Instant, usize), ScheduledAction>,
    added: usize,
    /// Indexes of the case's faults that have affected a running process.
    triggered: BTreeSet<usize>,
    /// Processes that are shutting down, each with the delay before its restart, if any.
    stopping: Vec<(Member, Option<Span>)>,
}

/// An action scheduled for one simulated host. If the action starts one of the case's faults,
/// includes that fault's index.
#[derive(Clone, Copy, Debug)]
struct ScheduledAction {
    member: Member,
    action: ProcessAction,
    of: Option<usize>,
}

#[derive(Clone, Copy, Debug)]
enum ProcessAction {
    Crash {
        back: Option<Span>,
        renamed: bool,
    },
    PowerOff {
        back: Option<Span>,
    },
    Stop {
        back: Option<Span>,
    },
    Start {
        renamed: bool,
    },
    /// Crash the node and restart it under another identity, such as another node's name or as part
    /// of another cluster.
    RestartAs(StartAs),
    /// Crash the node and restart it under its usual name and in its usual cluster.
    Resume,
    /// Add this many endpoints to a gossip-only node.
    Burst(u32),
    /// Renew the node's TLS certificates.
    Renew,
    /// Notify the node's workers that they are saturated.
    Overload,
    /// Notify the agent that its machine has slept, as the production driver does.
    Wake,
    /// Revoke the agent's tokens.
    Revoke {
        back: Option<Span>,
        removed: bool,
    },
    /// Give the agent a new token.
    IssueToken,
}

impl Schedule {
    /// Builds the schedule from the faults of `case`. Clients, operators and the CA are not part of
    /// the deployment, so faults on a group of hosts skip them.
    pub(super) fn of(case: &Case) -> Self {
        let mut schedule = Self::with_added_node(case);
        let hosts = case.shape.hosts();
        for (of, fault) in case.faults.iter().enumerate() {
            let begins = Some(of);
            let (who, action) = match fault {
                Fault::Namesake { who, of, at: from, lasts } => {
                    let meant = |host: &&Member| case.shape.selects(of, **host);
                    let Some(of) = hosts.iter().find(meant).copied() else { continue };
                    // The original node may exit when it detects the duplicate of its node ID.
                    // Restart it once the duplicate is gone. Its exit can take some seconds, so try
                    // twice.
                    for delay in [1, 5].map(Duration::from_secs) {
                        let over = (at(*from) + lasts.0 + delay).min(at(case.heal));
                        schedule.add(over, of, ProcessAction::Start { renamed: false }, None);
                    }
                    (who, ProcessAction::RestartAs(StartAs::Of(of)))
                }
                Fault::Turnover { who, at: from, lasts, every } => {
                    let until = (at(*from) + lasts.0).min(at(case.heal));
                    let hosts = hosts.iter().filter(|host| case.shape.selects(who, **host));
                    let mut hosts = hosts.copied().cycle();
                    let mut when = at(*from);
                    while let Some(host) = hosts.next().filter(|_| when < until) {
                        schedule.add(
                            when,
                            host,
                            ProcessAction::RestartAs(StartAs::Renamed),
                            begins,
                        );
                        when = when + every.0.max(Duration::from_millis(1));
                    }
                    continue;
                }
                Fault::Overload { who, at: from, lasts } => {
                    let until = (at(*from) + lasts.0).min(at(case.heal));
                    for host in hosts.iter().filter(|host| case.shape.selects(who, **host)) {
                        let all = successors(Some(at(*from)), |at| Some(*at + OVERLOAD_INTERVAL));
                        for when in all.take_while(|when| *when < until) {
                            schedule.add(when, *host, ProcessAction::Overload, begins);
                        }
                    }
                    continue;
                }
                Fault::Pause { who, at: from, lasts } if lasts.0 >= SLEEP_MIN => {
                    let agents = hosts.iter().filter(|host| host.role == Role::Agent);
                    for host in agents.filter(|host| case.shape.selects(who, **host)) {
                        schedule.add(at(*from) + lasts.0, *host, ProcessAction::Wake, None);
                    }
                    continue;
                }
                Fault::Recycled { who, .. } => (who, ProcessAction::RestartAs(StartAs::Foreign)),
                Fault::Renewal { who, .. } => (who, ProcessAction::Renew),
                Fault::Churn { who, endpoints, .. } => (who, ProcessAction::Burst(*endpoints)),
                Fault::Crash { who, back, renamed, .. } => {
                    (who, ProcessAction::Crash { back: *back, renamed: *renamed })
                }
                Fault::PowerLoss { who, back, .. } => {
                    (who, ProcessAction::PowerOff { back: *back })
                }
                Fault::Stop { who, back, .. } => (who, ProcessAction::Stop { back: *back }),
                Fault::Revoke { who, back, removed, .. } => {
                    (who, ProcessAction::Revoke { back: *back, removed: *removed })
                }
                Fault::Pause { .. }
                | Fault::Slow { .. }
                | Fault::Sick { .. }
                | Fault::Drift { .. }
                | Fault::Disk { .. }
                | Fault::ClockBack { .. }
                | Fault::WrongDate { .. }
                | Fault::Intruder { .. }
                | Fault::Cut { .. }
                | Fault::Weather { .. }
                | Fault::Reset { .. }
                | Fault::Stall { .. }
                | Fault::Refuse { .. }
                | Fault::Blackhole { .. }
                | Fault::Names { .. } => continue,
            };
            let outside = [Role::Client, Role::Operator, Role::Ca];
            let meant = hosts.iter().copied().filter(|host| !outside.contains(&host.role));
            for (nth, member) in meant.filter(|host| case.shape.selects(who, *host)).enumerate() {
                let from = at(fault.last_at(nth + 1).unwrap_or_default());
                schedule.add(from, member, action, begins);
                if matches!(action, ProcessAction::RestartAs(_)) {
                    let over = from + fault.lasts().unwrap_or_default().0;
                    schedule.add(over.min(at(case.heal)), member, ProcessAction::Resume, None);
                }
            }
        }
        schedule
    }

    fn with_added_node(case: &Case) -> Self {
        let mut schedule = Self::default();
        if let Some(node) = case.shape.added_node() {
            let start = ProcessAction::Start { renamed: false };
            schedule.add(at(case.shape.node_added_at), node, start, None);
        }
        schedule
    }

    fn add(&mut self, when: Instant, member: Member, action: ProcessAction, of: Option<usize>) {
        self.added += 1;
        self.actions.insert((when, self.added), ScheduledAction { member, action, of });
    }

    fn next_at(&self) -> Option<Instant> {
        self.actions.keys().next().map(|(at, _)| *at)
    }
}

impl Run {
    /// Runs the simulation until time `end`, or until an invariant is violated.
    pub(super) fn until(&mut self, end: Span) {
        let end = at(end);
        while self.violation.is_none() && self.world.now() < end {
            let next = self.schedule.next_at().unwrap_or(end);
            let pause = (self.world.now() + CHECK_INTERVAL).min(end).min(next);
            self.world.run(pause, |_| false);
            self.disruptions.take();
            super::SIMULATED.store(pause.as_nanos(), Ordering::Relaxed);
            self.churn();
            self.renew_tokens();
            self.replace_revoked_tokens();
            self.reload_rules();
            self.administer();
            self.run_operator_agents();
            self.visit_sites();
            self.send_udp_datagrams();
            self.manage_tenants();
            self.watch_problems();
            self.intrude();
            self.reap();
            self.receive_webhooks();
            while self.schedule.next_at().is_some_and(|at| at <= self.world.now()) {
                let (_, due) =
                    self.schedule.actions.pop_first().expect("the schedule has a due action");
                // A fault has no effect on a process that has already exited.
                let there = self.instances.current(due.member).is_some();
                self.schedule.triggered.extend(due.of.filter(|_| there));
                self.execute(due.member, due.action);
            }
            self.restore_needed_seeds();
            self.check_invariants();
        }
    }

    /// Runs the simulation for the given duration, or until an invariant is violated.
    pub(super) fn advance(&mut self, span: Duration) {
        let now = self.world.now().since(Instant::ZERO);
        self.until(Span(now + span));
    }

    /// Returns the indexes of the case's faults that have had an effect so far.
    pub fn triggered_faults(&self) -> BTreeSet<usize> {
        let mut triggered = self.world.net().triggered_faults();
        triggered.extend(&self.schedule.triggered);
        let all = || Role::ALL.into_iter().flat_map(|role| self.instances.of(role));
        for (of, fault) in self.case.faults.iter().enumerate() {
            let triggered_faults = match fault {
                // A pause, slowdown, sickness or wrong date has had an effect if a targeted process
                // ran while the fault was active.
                Fault::Pause { who, at: from, lasts }
                | Fault::Slow { who, at: from, lasts, .. }
                | Fault::Sick { who, at: from, lasts }
                | Fault::Disk { who, at: from, lasts, .. }
                | Fault::WrongDate { who, at: from, lasts, .. } => {
                    let (from, to) = (at(*from), at(*from) + lasts.0);
                    let there = |instance: &super::Instance| {
                        let before = instance.ended.is_some_and(|ended| ended <= from);
                        self.case.shape.selects(who, instance.member)
                            && instance.started < to
                            && !before
                    };
                    all().any(there)
                }
                // Setting the clock back affects only processes that start afterward.
                Fault::ClockBack { who, at: from, .. } => all().any(|instance| {
                    self.case.shape.selects(who, instance.member) && instance.started >= at(*from)
                }),
                Fault::Drift { .. } => true,
                Fault::Intruder { .. } => self.intrusions() > 0,
                Fault::Crash { .. }
                | Fault::PowerLoss { .. }
                | Fault::Stop { .. }
                | Fault::Revoke { .. }
                | Fault::Namesake { .. }
                | Fault::Recycled { .. }
                | Fault::Turnover { .. }
                | Fault::Churn { .. }
                | Fault::Renewal { .. }
                | Fault::Overload { .. }
                | Fault::Cut { .. }
                | Fault::Weather { .. }
                | Fault::Reset { .. }
                | Fault::Stall { .. }
                | Fault::Refuse { .. }
                | Fault::Blackhole { .. }
                | Fault::Names { .. } => false,
            };
            triggered.extend(triggered_faults.then_some(of));
        }
        triggered
    }

    /// Ends the fault phase. Pending restarts and replacements of revoked tokens happen now, and
    /// all other scheduled actions are dropped.
    pub(super) fn heal(&mut self) {
        let actions = core::mem::take(&mut self.schedule.actions);
        for ScheduledAction { member, action, .. } in actions.into_values() {
            if matches!(action, ProcessAction::Start { .. } | ProcessAction::IssueToken) {
                self.execute(member, action);
            }
        }
        for (_, back) in &mut self.schedule.stopping {
            *back = back.map(|_| Span::default());
        }
    }

    /// Starts a graceful shutdown of all nodes and agents.
    pub(super) fn stop_all(&mut self) {
        let alive: Vec<Member> = self.instances.alive().map(|instance| instance.member).collect();
        let can = |member: &Member| matches!(member.role, Role::Node | Role::Agent);
        alive.into_iter().filter(can).for_each(|member| self.stop(member, None));
    }

    fn execute(&mut self, member: Member, action: ProcessAction) {
        match action {
            ProcessAction::Crash { back, renamed } => self.end(member, Exit::Crash, back, renamed),
            ProcessAction::PowerOff { back } => self.end(member, Exit::PowerLoss, back, false),
            ProcessAction::Stop { back } => self.stop(member, back),
            ProcessAction::Start { renamed } => {
                if self.instances.current(member).is_none() {
                    self.boot(member, if renamed { StartAs::Renamed } else { StartAs::Own });
                }
            }
            ProcessAction::RestartAs(start_as) if member.role == Role::Node => {
                self.restart_as(member, start_as);
            }
            ProcessAction::Resume if member.role == Role::Node => {
                self.restart_as(member, StartAs::Own);
            }
            ProcessAction::Burst(endpoints) => self.burst(member, endpoints),
            ProcessAction::Renew => self.renew(member),
            ProcessAction::Overload => {
                let Some(instance) = self.instances.current(member) else { return };
                let local = self.world.local(instance.process).since(Instant::ZERO);
                let since = Instant::ZERO + local.saturating_sub(OVERLOAD_INTERVAL);
                for worker in instance.workers() {
                    self.world.notify(*worker, Notice::Overloaded { since });
                }
            }
            ProcessAction::Wake => {
                let Some(instance) = self.instances.current(member) else { return };
                self.world.notify(instance.machines[0], Notice::NetworkChanged);
            }
            ProcessAction::Revoke { back, removed } => {
                if let Some(until) = self.revoke(member, back, removed) {
                    self.schedule.add(until, member, ProcessAction::IssueToken, None);
                }
            }
            ProcessAction::IssueToken => self.reinstate(member),
            ProcessAction::RestartAs(_) | ProcessAction::Resume => {}
        }
    }

    /// Crashes a process if it is running, and restarts it under the given identity.
    fn restart_as(&mut self, member: Member, start_as: StartAs) {
        self.execute(member, ProcessAction::Crash { back: None, renamed: false });
        self.boot(member, start_as);
    }

    /// Ends a host's process if it is running, and schedules its restart.
    fn end(&mut self, member: Member, exit: Exit, back: Option<Span>, renamed: bool) {
        let Some(instance) = self.instances.current_mut(member) else { return };
        instance.ended = Some(self.world.now());
        instance.exit = Some(exit);
        if exit != Exit::Drained {
            self.world.keep_listeners(instance.process, false);
        }
        if exit == Exit::PowerLoss {
            self.world.power_off(instance.process);
            self.disk(member).inspect(|disk| disk.lose_power());
        } else {
            self.world.crash(instance.process);
        }
        self.schedule.stopping.retain(|(stopping, _)| *stopping != member);
        if let Some(back) = back {
            let at = self.world.now() + back.0;
            self.schedule.add(at, member, ProcessAction::Start { renamed }, None);
        }
    }

    /// Starts a graceful shutdown of a process. A process whose role has no graceful shutdown exits
    /// immediately.
    fn stop(&mut self, member: Member, back: Option<Span>) {
        let now = self.world.now();
        let Some(instance) =
            self.instances.current_mut(member).filter(|instance| instance.stop_requested.is_none())
        else {
            return;
        };
        instance.stop_requested = Some(now);
        let machine =
            *instance.machines.first().expect("every process instance has a state machine");
        match member.role {
            Role::Node if self.case.shape.gossip_only => {
                self.world.send(machine, gossip::Order::Drain);
                self.world.send(machine, gossip::Order::Leave);
            }
            Role::Node => {
                self.world.keep_listeners(instance.process, self.case.keeps_sockets(back));
                self.world.send(machine, Message::drain());
                self.observe_last_nodes();
            }
            Role::Agent => {
                for machine in &instance.machines {
                    self.world.send(*machine, agent::Message::Drain);
                }
            }
            Role::Service | Role::Balancer | Role::Client | Role::Operator | Role::Ca => {
                return self.execute(member, ProcessAction::Crash { back, renamed: false });
            }
        }
        self.schedule.stopping.push((member, back));
    }

    /// Terminates processes whose state machines have all finished, whether after a requested
    /// shutdown or on their own.
    fn reap(&mut self) {
        let stopping = core::mem::take(&mut self.schedule.stopping);
        for (member, back) in stopping {
            let done = self.instances.current(member).is_none_or(|instance| {
                instance.machines.iter().all(|machine| self.world.is_done(*machine))
                    && !self.is_writing(instance)
            });
            if done {
                self.end(member, Exit::Drained, back, false);
            } else {
                self.schedule.stopping.push((member, back));
            }
        }
        self.reap_unrequested();
    }

    /// Terminates nodes that have stopped on their own. Invariant 49 judges their reasons.
    fn reap_unrequested(&mut self) {
        let nodes = self.instances.alive().filter(|instance| instance.member.role == Role::Node);
        let done = |instance: &&super::Instance| {
            instance.stop_requested.is_none()
                && instance.machines.iter().all(|machine| self.world.is_done(*machine))
        };
        let done: Vec<Member> = nodes.filter(done).map(|instance| instance.member).collect();
        for member in done {
            self.end(member, Exit::Unrequested, None, false);
        }
    }
}

/// The interval at which a saturated worker is notified, as in the production driver.
const OVERLOAD_INTERVAL: Duration = Duration::from_secs(1);
/// The shortest pause that the production driver reports as sleep.
const SLEEP_MIN: Duration = Duration::from_secs(5);
