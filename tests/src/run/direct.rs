//! Schedules and injects process-level faults, such as crashes, restarts and shutdowns.

use super::boot::StartAs;
use super::{CHECK_INTERVAL, Run, at};
use crate::case::{Case, Fault, Member, Role, Span};
use crate::gossip;
use core::iter::successors;
use core::time::Duration;
use pico_core::Instant;
use pico_core::host::Notice;
use pico_core::internal::agent;
use pico_core::internal::server::{Message, ToNode};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

/// The pending actions on processes, such as crashes and restarts, ordered by time.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    orders: BTreeMap<(Instant, usize), ScheduledAction>,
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
    order: Order,
    of: Option<usize>,
}

#[derive(Clone, Copy, Debug)]
enum Order {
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
    /// Revoke the agent's tokens.
    Revoke {
        back: Option<Span>,
    },
    /// Give the agent a new token.
    IssueToken,
}

impl Schedule {
    /// Builds the schedule from the faults of `case`. Clients and operators are not part of the
    /// deployment, so faults on a group of hosts skip them.
    pub(super) fn of(case: &Case) -> Self {
        let mut schedule = Self::default();
        let hosts = case.shape.hosts();
        for (of, fault) in case.faults.iter().enumerate() {
            let begins = Some(of);
            let (who, order) = match fault {
                Fault::Namesake { who, of, at: from, lasts } => {
                    let meant = |host: &&Member| case.shape.means(of, **host);
                    let Some(of) = hosts.iter().find(meant).copied() else { continue };
                    // The original node may exit when it detects the duplicate of its node ID.
                    // Restart it once the duplicate is gone.
                    let over = at(*from) + lasts.0 + Duration::from_secs(1);
                    schedule.add(
                        over.min(at(case.heal)),
                        of,
                        Order::Start { renamed: false },
                        None,
                    );
                    (who, Order::RestartAs(StartAs::Of(of)))
                }
                Fault::Turnover { who, at: from, lasts, every } => {
                    let until = (at(*from) + lasts.0).min(at(case.heal));
                    let hosts = hosts.iter().filter(|host| case.shape.means(who, **host));
                    let mut hosts = hosts.copied().cycle();
                    let mut when = at(*from);
                    while let Some(host) = hosts.next().filter(|_| when < until) {
                        schedule.add(when, host, Order::RestartAs(StartAs::Renamed), begins);
                        when = when + every.0.max(Duration::from_millis(1));
                    }
                    continue;
                }
                Fault::Overload { who, at: from, lasts } => {
                    let until = (at(*from) + lasts.0).min(at(case.heal));
                    for host in hosts.iter().filter(|host| case.shape.means(who, **host)) {
                        let all = successors(Some(at(*from)), |at| Some(*at + OVERLOAD_INTERVAL));
                        for when in all.take_while(|when| *when < until) {
                            schedule.add(when, *host, Order::Overload, begins);
                        }
                    }
                    continue;
                }
                Fault::Recycled { who, .. } => (who, Order::RestartAs(StartAs::Foreign)),
                Fault::Renewal { who, .. } => (who, Order::Renew),
                Fault::Churn { who, endpoints, .. } => (who, Order::Burst(*endpoints)),
                Fault::Crash { who, back, renamed, .. } => {
                    (who, Order::Crash { back: *back, renamed: *renamed })
                }
                Fault::PowerLoss { who, back, .. } => (who, Order::PowerOff { back: *back }),
                Fault::Stop { who, back, .. } => (who, Order::Stop { back: *back }),
                Fault::Revoke { who, back, .. } => (who, Order::Revoke { back: *back }),
                Fault::Pause { .. }
                | Fault::Slow { .. }
                | Fault::Sick { .. }
                | Fault::Drift { .. }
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
            let outside = [Role::Client, Role::Operator];
            let meant = hosts.iter().copied().filter(|host| !outside.contains(&host.role));
            for (nth, member) in meant.filter(|host| case.shape.means(who, *host)).enumerate() {
                let from = at(fault.last_at(nth + 1).unwrap_or_default());
                schedule.add(from, member, order, begins);
                if matches!(order, Order::RestartAs(_)) {
                    let over = from + fault.lasts().unwrap_or_default().0;
                    schedule.add(over.min(at(case.heal)), member, Order::Resume, None);
                }
            }
        }
        schedule
    }

    fn add(&mut self, when: Instant, member: Member, order: Order, of: Option<usize>) {
        self.added += 1;
        self.orders.insert((when, self.added), ScheduledAction { member, order, of });
    }

    fn next_at(&self) -> Option<Instant> {
        self.orders.keys().next().map(|(at, _)| *at)
    }
}

impl Run {
    /// Runs the simulation until time `end`, or until an invariant is violated.
    pub(super) fn until(&mut self, end: Span) {
        let end = at(end);
        while self.broken.is_none() && self.world.now() < end {
            let next = self.schedule.next_at().unwrap_or(end);
            let pause = (self.world.now() + CHECK_INTERVAL).min(end).min(next);
            self.world.run(pause, |_| false);
            super::SIMULATED.store(pause.as_nanos(), Ordering::Relaxed);
            self.churn();
            self.renew_tokens();
            self.intrude();
            self.reap();
            self.receive_webhooks();
            while self.schedule.next_at().is_some_and(|at| at <= self.world.now()) {
                let (_, action) =
                    self.schedule.orders.pop_first().expect("the schedule has a due action");
                // A fault has no effect on a process that has already exited.
                let there = self.cast.now(action.member).is_some();
                self.schedule.triggered.extend(action.of.filter(|_| there));
                self.execute(action.member, action.order);
            }
            self.check_invariants();
        }
    }

    /// Runs the simulation for the given duration, or until an invariant is violated.
    pub(super) fn advance(&mut self, span: Duration) {
        let now = self.world.now().since(Instant::ZERO);
        self.until(Span(now + span));
    }

    /// Returns the indexes of the case's faults that have had an effect so far.
    pub fn befell(&self) -> BTreeSet<usize> {
        let mut triggered = self.world.net().felt();
        triggered.extend(&self.schedule.triggered);
        let all = || Role::ALL.into_iter().flat_map(|role| self.cast.of(role));
        for (of, fault) in self.case.faults.iter().enumerate() {
            let felt = match fault {
                // A pause, slowdown, sickness or wrong date has had an effect if a targeted process
                // ran while the fault was active.
                Fault::Pause { who, at: from, lasts }
                | Fault::Slow { who, at: from, lasts, .. }
                | Fault::Sick { who, at: from, lasts }
                | Fault::WrongDate { who, at: from, lasts, .. } => {
                    let (from, to) = (at(*from), at(*from) + lasts.0);
                    let there = |life: &super::Life| {
                        let before = life.ended.is_some_and(|ended| ended <= from);
                        self.case.shape.means(who, life.member) && life.born < to && !before
                    };
                    all().any(there)
                }
                // Setting the clock back affects only processes that start afterward.
                Fault::ClockBack { who, at: from, .. } => all()
                    .any(|life| self.case.shape.means(who, life.member) && life.born >= at(*from)),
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
            triggered.extend(felt.then_some(of));
        }
        triggered
    }

    /// Ends the fault phase. Pending restarts and replacements of revoked tokens happen now, and
    /// all other scheduled actions are dropped.
    pub(super) fn heal(&mut self) {
        let orders = core::mem::take(&mut self.schedule.orders);
        for ScheduledAction { member, order, .. } in orders.into_values() {
            if matches!(order, Order::Start { .. } | Order::IssueToken) {
                self.execute(member, order);
            }
        }
        for (_, back) in &mut self.schedule.stopping {
            *back = back.map(|_| Span::default());
        }
    }

    /// Starts a graceful shutdown of all nodes and agents.
    pub(super) fn stop_all(&mut self) {
        let alive: Vec<Member> = self.cast.alive().map(|life| life.member).collect();
        let can = |member: &Member| matches!(member.role, Role::Node | Role::Agent);
        alive.into_iter().filter(can).for_each(|member| self.stop(member, None));
    }

    fn execute(&mut self, member: Member, order: Order) {
        let now = self.world.now();
        match order {
            Order::Crash { back, renamed } => {
                let Some(life) = self.cast.now_mut(member) else { return };
                life.ended = Some(now);
                self.world.crash(life.process);
                self.schedule_restart(member, back, renamed);
            }
            Order::PowerOff { back } => {
                let Some(life) = self.cast.now_mut(member) else { return };
                life.ended = Some(now);
                self.world.power_off(life.process);
                self.schedule_restart(member, back, false);
            }
            Order::Stop { back } => self.stop(member, back),
            Order::Start { renamed } => {
                if self.cast.now(member).is_none() {
                    self.boot(member, if renamed { StartAs::Renamed } else { StartAs::Own });
                }
            }
            Order::RestartAs(start_as) if member.role == Role::Node => {
                self.restart_as(member, start_as);
            }
            Order::Resume if member.role == Role::Node => self.restart_as(member, StartAs::Own),
            Order::Burst(endpoints) => self.burst(member, endpoints),
            Order::Renew => self.renew(member),
            Order::Overload => {
                let Some(life) = self.cast.now(member) else { return };
                let local = self.world.local(life.process).since(Instant::ZERO);
                let since = Instant::ZERO + local.saturating_sub(OVERLOAD_INTERVAL);
                for worker in life.workers() {
                    self.world.notify(*worker, Notice::Overloaded { since });
                }
            }
            Order::Revoke { back } => {
                if member.role == Role::Agent && self.revoke(member, back) {
                    let until =
                        self.revocations.last().expect("the revocation was just recorded").until;
                    self.schedule.add(until, member, Order::IssueToken, None);
                }
            }
            Order::IssueToken => self.issue_token(member),
            Order::RestartAs(_) | Order::Resume => {}
        }
    }

    /// Crashes a process if it is running, and restarts it under the given identity.
    fn restart_as(&mut self, member: Member, start_as: StartAs) {
        self.execute(member, Order::Crash { back: None, renamed: false });
        self.boot(member, start_as);
    }

    fn schedule_restart(&mut self, member: Member, back: Option<Span>, renamed: bool) {
        self.schedule.stopping.retain(|(stopping, _)| *stopping != member);
        if let Some(back) = back {
            let at = self.world.now() + back.0;
            self.schedule.add(at, member, Order::Start { renamed }, None);
        }
    }

    /// Starts a graceful shutdown of a process. A process whose role has no graceful shutdown exits
    /// immediately.
    fn stop(&mut self, member: Member, back: Option<Span>) {
        let now = self.world.now();
        let Some(life) = self.cast.now_mut(member).filter(|life| life.told.is_none()) else {
            return;
        };
        life.told = Some(now);
        let seat = *life.seats.first().expect("every process instance has a state machine");
        match member.role {
            Role::Node if self.case.shape.gossip_only => {
                self.world.tell(seat, gossip::Order::Drain);
                self.world.tell(seat, gossip::Order::Leave);
            }
            Role::Node => self.world.tell(seat, Message::Node(ToNode::Drain)),
            Role::Agent => self.world.tell(seat, agent::Message::Drain),
            Role::Service | Role::Balancer | Role::Client | Role::Operator => {
                return self.execute(member, Order::Crash { back, renamed: false });
            }
        }
        self.schedule.stopping.push((member, back));
    }

    /// Terminates processes whose state machines have all finished, whether after a requested
    /// shutdown or on their own.
    fn reap(&mut self) {
        let stopping = core::mem::take(&mut self.schedule.stopping);
        for (member, back) in stopping {
            let done = self
                .cast
                .now(member)
                .is_none_or(|life| life.seats.iter().all(|seat| self.world.is_done(*seat)));
            if !done {
                self.schedule.stopping.push((member, back));
                continue;
            }
            let now = self.world.now();
            if let Some(life) = self.cast.now_mut(member) {
                life.ended = Some(now);
                self.world.crash(life.process);
                self.schedule_restart(member, back, false);
            }
        }
        self.reap_unrequested();
    }

    /// Terminates nodes that stopped on their own, for example after detecting a duplicate node ID.
    fn reap_unrequested(&mut self) {
        let nodes = self.cast.alive().filter(|life| life.member.role == Role::Node);
        let done = |life: &&super::Life| {
            life.told.is_none() && life.seats.iter().all(|seat| self.world.is_done(*seat))
        };
        let done: Vec<Member> = nodes.filter(done).map(|life| life.member).collect();
        for member in done {
            self.execute(member, Order::Crash { back: None, renamed: false });
        }
    }
}

/// The interval at which a saturated worker is notified, as in the production driver.
const OVERLOAD_INTERVAL: Duration = Duration::from_secs(1);
