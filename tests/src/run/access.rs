//! Access control in a run: gives the nodes their endpoint rules, quotas and prefaces, replaces the
//! rules at run time, and determines which refusals they permit.

use super::boot::NAME;
use super::{Run, at};
use crate::actors::{Outcome, Record};
use crate::case::{Fault, Kind, Member, Role, TcpWay};
use crate::draw::Draw as _;
use crate::kernel::{Location, MachineId, ProcessId};
use crate::rules::{self, Denial, Rule, Visit};
use core::time::Duration;
use pico_core::host::{App, Event, Input, Io, Raw};
use pico_core::id::{ConnId, WorkerId};
use pico_core::internal::host::Recipient;
use pico_core::internal::passwords::PasswordResult;
use pico_core::internal::server::ToWorker;
use pico_core::node::{DriverRequest, Message, NodeConfig};
use pico_core::quotas::Quotas;
use pico_core::routing::PublicUrl;
use pico_core::{Instant, Rng, Seed};
use pico_io::run::prefaces;
use pico_io::transport::stream::preface::{Passthrough, ProxyProtocol};
use std::sync::Arc;

/// A period in which a node had one version of the rules.
#[derive(Clone, Copy, Debug)]
pub(super) struct RulePeriod {
    member: Member,
    node: MachineId,
    version: u64,
    from: Instant,
    /// When the node was sent the next version.
    until: Option<Instant>,
}

/// A part of a node's driver that applies rules: the password hasher or the passthrough preface.
struct Delegate {
    io: Io<Self>,
    rng: Rng,
    workers: u16,
    passthrough: Arc<Passthrough>,
    /// The results of all password checks. The index of each is also the key of its timer.
    results: Vec<PasswordResult>,
}

impl App for Delegate {
    type Machine = Raw;
    type Own = ();
    type Key = usize;
    type Letter = Message;

    fn io(&self) -> &Io<Self> {
        &self.io
    }

    fn io_mut(&mut self) -> &mut Io<Self> {
        &mut self.io
    }

    fn react(&mut self, input: Input<Message>) {
        let Input::Letter(Message::Driver(message)) = input else { return };
        if let DriverRequest::PassthroughRules(snapshot) = message {
            self.passthrough.set_rules(&snapshot.rules);
        } else if let DriverRequest::CheckPassword(check) = message {
            let done = self.io.clock.now() + self.rng.span(Duration::ZERO, HASH_TIME_MAX);
            self.io.timers.set(self.results.len(), done);
            self.results.push(check.result(rules::verify(&check)));
        }
    }

    fn act(&mut self, _: ConnId, _: Event) {}

    fn fire(&mut self, index: usize) {
        let result = ToWorker::PasswordChecked(self.results[index]);
        self.io.actions.extend((0..self.workers).map(|id| result.clone().send(WorkerId(id))));
    }
}

impl Run {
    /// Gives a node that starts now the case's rules, quotas and proxies.
    pub(super) fn configure_access(&self, member: Member, config: &mut NodeConfig) {
        let shape = &self.case.shape;
        config.rules = Arc::new(if shape.init {
            self.administration.policy().load_endpoints_file(shape.has_login())
        } else {
            rules::compile(&self.case, self.rules_version(member))
        });
        config.quotas = Quotas { most: shape.quota_limits().collect(), workers: shape.workers };
        if shape.proxy_protocol {
            let clients = shape.hosts().into_iter().filter(|host| host.role == Role::Client);
            config.trusted_proxies = clients.map(|client| client.ip().into()).collect();
        }
        if shape.has_login() {
            let public_url = PublicUrl::parse(&format!("https://*.{NAME}"));
            config.public_url = config.public_url.take().or(public_url);
            config.login = Some(Arc::new(crate::login::settings()));
        }
    }

    /// Installs a node's prefaces and starts the recipients of its rules, if the case needs them.
    pub(super) fn start_access(
        &mut self,
        (member, process): (Member, ProcessId),
        name: &str,
        config: &NodeConfig,
        machines: &[MachineId],
    ) {
        let shape = &self.case.shape;
        if !shape.init && !shape.has_rules() && shape.tcp_ways.is_empty() && !shape.proxy_protocol {
            return;
        }
        let workers = shape.workers;
        let headers =
            ProxyProtocol { proxy: shape.proxy_port_reads_header(), ..ProxyProtocol::default() };
        let fixed_ports = self.open_fixed_ports(member, &machines[1..]);
        let passthrough = Arc::new(Passthrough::new(config));
        for worker in &machines[1..] {
            self.world.update_transports(*worker, |transports| {
                let passthrough = Arc::clone(&passthrough);
                let ports = fixed_ports.clone();
                prefaces::install(transports, config, headers, ports, passthrough)
            });
        }
        for (recipient, part) in [(Recipient::Passwords, "hasher"), (Recipient::Preface, "preface")]
        {
            let location = Location { process, address: recipient.address() };
            self.world.add_machine(location, &format!("{name}/{part}"), |seed: &Seed, _| {
                Delegate {
                    io: Io::default(),
                    rng: seed.clone().into_rng(),
                    workers,
                    passthrough: Arc::clone(&passthrough),
                    results: Vec::new(),
                }
            });
        }
        let (version, from) = (self.rules_version(member), self.world.now());
        self.rule_periods.push(RulePeriod {
            member,
            node: machines[0],
            version,
            from,
            until: None,
        });
    }

    /// Sends each node its current version of the rules, if that has changed.
    pub(super) fn reload_rules(&mut self) {
        let now = self.world.now();
        for index in 0..self.rule_periods.len() {
            let period = self.rule_periods[index];
            if period.until.is_some() {
                continue;
            }
            let version = self.rules_version(period.member);
            if self.world.is_done(period.node) {
                self.rule_periods[index].until = Some(now);
            } else if version != period.version {
                self.rule_periods[index].until = Some(now);
                self.rule_periods.push(RulePeriod { version, from: now, ..period });
                let rules = rules::compile(&self.case, version);
                self.world.send(period.node, Message::set_rules(rules));
            }
        }
    }

    /// Returns the version of the rules in a node's file. The nodes get each version at different
    /// times, and all end with the same one.
    pub fn rules_version(&self, member: Member) -> u64 {
        let every = self.case.shape.rules_every.as_nanos();
        let now = self.world.now().as_nanos().saturating_sub(every / 3 * (member.at as u64 % 3));
        let elapsed =
            now.min(self.case.heal.as_nanos()).saturating_sub(self.case.warm_up.as_nanos());
        elapsed.checked_div(every).unwrap_or_default()
    }

    /// Returns the versions of a visit's rule that may have been in force between its start and
    /// `until`, at any node that it may have entered through.
    pub fn rules_in_force(&self, visit: &Visit, until: Instant) -> Vec<Rule> {
        if !self.case.shape.has_rules() {
            return vec![Rule::of(&self.case, 0, visit.endpoint)];
        }
        let is_direct = self.rule_periods.iter().any(|it| Some(it.member.ip()) == visit.front);
        let periods = self.rule_periods.iter().filter(|period| {
            let is_replaced = |sent| self.applied_by(period.member, sent) < visit.began;
            (!is_direct || Some(period.member.ip()) == visit.front)
                && period.from <= until
                && !period.until.is_some_and(is_replaced)
        });
        periods.map(|period| Rule::of(&self.case, period.version, visit.endpoint)).collect()
    }

    /// Returns when a host must have applied rules that it was sent at the time `sent`.
    pub(super) fn applied_by(&self, node: Member, sent: Instant) -> Instant {
        let stalls = self.case.faults.iter().filter_map(|fault| {
            let (Fault::Pause { who, at: from, lasts } | Fault::Slow { who, at: from, lasts, .. }) =
                fault
            else {
                return None;
            };
            self.case.shape.selects(who, node).then(|| (at(*from), at(*from) + lasts.0))
        });
        let mut stalls: Vec<_> = stalls.collect();
        stalls.sort_unstable();
        stalls.into_iter().fold(sent + RELOAD_TIME_MAX, |due, (from, until)| {
            if from <= due { due.max(until + RELOAD_TIME_MAX) } else { due }
        })
    }

    /// Describes a finished HTTP request as a visit.
    pub fn visit(&self, record: &Record) -> Visit {
        let (shape, plan) = (&self.case.shape, self.work.plan(record.id));
        let front = if shape.balancer {
            Member { role: Role::Balancer, at: 0 }
        } else {
            self.client_of(record.id)
        };
        let has_token = !plan.is(Kind::Unauthorized) && plan.visitor.login.is_none();
        Visit {
            id: record.id,
            endpoint: plan.endpoint,
            address: front.ip(),
            front: record.to.map(|to| to.ip()),
            way: None,
            method: plan.method,
            visitor: plan.visitor,
            passes_port: has_token || !self.requires_tokens(),
            began: record.began,
            decided: record.head.unwrap_or(record.ended),
            refusal: if let Outcome::Error { status, .. } = record.outcome {
                Some(status)
            } else {
                None
            },
        }
    }

    /// Returns all finished requests and TCP connections.
    pub fn visits(&self) -> Vec<Visit> {
        let clients = self.instances.of(Role::Client).map(|instance| instance.machines[0]);
        let requests =
            clients.flat_map(|it| self.world.host::<crate::actors::Client>(it).records());
        let connections = self.tcp_peers(Role::Client).flat_map(|(_, client)| client.records());
        requests.map(|it| self.visit(it)).chain(connections.map(|it| self.tcp_visit(it))).collect()
    }

    /// Returns the client that makes a request.
    pub fn client_of(&self, id: u64) -> Member {
        let at = usize::try_from(id).expect("the ID is small") % self.case.shape.clients;
        Member { role: Role::Client, at }
    }

    /// Returns whether a quota may be the reason why a visit has failed. Invariant 26 checks those
    /// decisions.
    pub fn may_be_over_quota(&self, visit: &Visit) -> bool {
        let shape = &self.case.shape;
        // A direct connection is refused with a reset, which names no reason.
        let is_direct = visit.way.is_some_and(TcpWay::is_direct);
        shape.limits_clients() && (is_direct || visit.refusal == Some(429))
    }

    /// Returns whether a rule may be the reason why a visit was refused. Invariant 25 checks those
    /// decisions.
    pub fn may_be_denied(&self, visit: &Visit) -> bool {
        let is_direct = visit.way.is_some_and(TcpWay::is_direct);
        let rules = self.rules_in_force(visit, visit.decided);
        let private = self.is_stranger(visit.id).then_some(Denial::Credentials);

        rules.iter().filter_map(|rule| rule.denial(visit)).chain(private).any(|denial| {
            let is_explained = |status| denial.explains(status, visit.way.is_some(), &self.case);
            is_direct || visit.refusal.is_some_and(is_explained)
        })
    }

    /// Returns whether the rules have allowed a visit, and also denied it or required other
    /// credentials before it ended.
    pub fn has_access_changed(&self, visit: &Visit, ended: Instant) -> bool {
        let rules = self.rules_in_force(visit, ended);
        let denials = rules.iter().filter_map(|rule| rule.denial(visit)).count();
        denials < rules.len() && (denials > 0 || self.requires_new_proof(visit, &rules))
    }

    /// Returns whether one of these versions requires something that a node has not verified for a
    /// visit under the previous version: other credentials, or the agent's declaration.
    pub fn requires_new_proof(&self, visit: &Visit, rules: &[Rule]) -> bool {
        let has_tokens = self.requires_tokens();
        let relies_on_declaration = !has_tokens && visit.way.is_none();
        rules.windows(2).any(|pair| {
            pair[1].requires_more_than(&pair[0], has_tokens)
                || relies_on_declaration && pair[0].is_grant() && !pair[1].is_grant()
        })
    }
}

/// The longest time that a password hash takes.
const HASH_TIME_MAX: Duration = Duration::from_millis(300);
/// The time within which new rules reach all workers of a node that is neither paused nor slow.
const RELOAD_TIME_MAX: Duration = Duration::from_millis(20);
