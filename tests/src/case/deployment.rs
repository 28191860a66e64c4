//! Cases that describe an operator's deployment: their defaults, and the standard failures.

use super::{Case, Config, Fault, Link, Load, Member, Role, Shape, Span, TcpWay, Traffic};
use crate::explain::describe;
use core::time::Duration;
use pico_core::Seed;
use std::collections::BTreeSet;

/// A failure that every deployment should rehearse. The seed selects its time and its host.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub enum StandardFailure {
    /// Nothing fails
    None,
    /// A node is killed, and restarts after 5 s
    Crash,
    /// A node's machine has no power for 30 s
    PowerLoss,
    /// For 30 s, a node can reach neither the other nodes nor the agents
    Partition,
    /// The nodes restart gracefully, one at a time. A single server restarts as under systemd
    RollingRestart,
    /// The nodes, agents, services and load balancer of a zone have no power for 30 s
    ZoneLoss,
    /// An agent's machine has no power for 30 s
    AgentLoss,
}

impl StandardFailure {
    /// Returns the name of the failure on the command line.
    pub fn name(self) -> String {
        let value = clap::ValueEnum::to_possible_value(&self).expect("no variant is skipped");
        value.get_name().to_owned()
    }

    /// Returns whether this failure can restart a node.
    pub const fn can_restart_node(self) -> bool {
        match self {
            Self::Crash | Self::PowerLoss | Self::RollingRestart | Self::ZoneLoss => true,
            Self::None | Self::Partition | Self::AgentLoss => false,
        }
    }

    /// Replaces the faults of a case with this failure, and makes the load last until the
    /// deployment has had time to recover.
    pub fn apply(self, case: &mut Case) {
        let shape = case.configured_shape();
        // Heartbeats have a fixed phase, so the time of the failure matters.
        let mut rng = Seed::from_u64(case.seed).fork("standard failure").into_rng();
        let at = Span(case.warm_up.0 + LEAD + Duration::from_millis(rng.below(10_000)));
        let pick = |role| {
            let at = usize::try_from(case.seed % shape.count(role) as u64).unwrap_or_default();
            Member { role, at }
        };
        let node = pick(Role::Node);
        let power_loss = |who| Fault::PowerLoss { who, at, back: Some(OUTAGE) };
        let mut lasts = OUTAGE.0;
        case.faults = match self {
            Self::None => Vec::new(),
            Self::Crash => {
                lasts = RESTART.0;
                vec![Fault::Crash { who: node.name(), at, back: Some(RESTART), renamed: false }]
            }
            Self::PowerLoss => vec![power_loss(node.name())],
            Self::Partition => vec![Fault::Cut {
                from: node.name(),
                to: if shape.balancer { "nodes,balancers,agents" } else { "nodes,agents" }.into(),
                both: true,
                only: Traffic::All,
                at,
                lasts: OUTAGE,
                flaps: None,
            }],
            Self::RollingRestart => {
                // A drain can take the whole grace period, and the node must then rejoin.
                let apart = shape.grace_period.0 + REJOIN;
                lasts = apart * u32::try_from(shape.nodes).unwrap_or(u32::MAX);
                let back = Some(if shape.nodes == 1 { SYSTEMD_RESTART } else { Span::secs(1) });
                vec![Fault::Stop { who: "nodes".into(), at, back, apart: Some(Span(apart)) }]
            }
            Self::ZoneLoss => {
                let has_processes = |host: &Member| matches!(host.role, Role::Node | Role::Agent);
                let hosts = shape.hosts().into_iter().filter(has_processes);
                let zones: BTreeSet<_> = hosts.map(|host| shape.zone(host)).collect();
                let nth = usize::try_from(case.seed % zones.len() as u64).unwrap_or_default();
                zones
                    .into_iter()
                    .nth(nth)
                    .map(|zone| power_loss(shape.zone_name(zone)))
                    .into_iter()
                    .collect()
            }
            Self::AgentLoss => vec![power_loss(pick(Role::Agent).name())],
        };
        let recovery = if self == Self::RollingRestart { Duration::ZERO } else { RECOVERY };
        case.heal = Span(at.0 + lasts + recovery);
        case.load.requests = 0;
        case.load.only.clear();
    }
}

/// The long-lived connections that can replace the load of a case.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub enum Sessions {
    /// WebSocket connections to an HTTP service
    Websocket,
    /// TCP connections through pico forward, such as those of SSH
    Forward,
}

impl Sessions {
    /// Returns the name on the command line.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Websocket => "websocket",
            Self::Forward => "forward",
        }
    }

    /// Replaces the load of a case with sessions, which open when the load would start.
    pub fn apply(self, case: &mut Case) {
        case.fill_load();
        let requests = SESSIONS.max(case.shape.clients as u64);
        case.load = Load { requests, sessions: true, ..Case::deployment().load };
        let is_forwarded = self == Self::Forward;
        let shape = &mut case.shape;
        shape.tcp = is_forwarded;
        shape.forwarders = is_forwarded;
        shape.tcp_ways = is_forwarded.then_some(TcpWay::Websocket).into_iter().collect();
        shape.http2 = false;
        shape.private = false;
        shape.proxy_protocol = false;
    }
}

impl Case {
    /// Returns the defaults of a case that describes a deployment: a small cluster in three zones,
    /// under a steady load of plain requests.
    pub fn deployment() -> Self {
        Self {
            config: Some(Config::default()),
            shape: Shape {
                nodes: 3,
                zones: 3,
                agents: 1,
                endpoints: 1,
                history: true,
                production_order: true,
                ..Shape::default()
            },
            link: Link { window: 4 << 20, ..Link::default() },
            load: Load {
                requests: 0,
                late: 0,
                every: Span::millis(100),
                body_bytes: 1_000,
                kinds: BTreeSet::new(),
                response_time: Some(Span::millis(10)),
                ..Load::default()
            },
            warm_up: Span::secs(20),
            heal: Span::secs(90),
            ..Self::default()
        }
    }

    /// Returns whether the case describes a deployment. Its processes then have the production
    /// timeouts, and only the invariants that are independent of timing and topology apply.
    pub const fn is_deployment(&self) -> bool {
        self.config.is_some()
    }

    /// Returns whether the load consists of sessions or TCP connections, instead of requests.
    pub const fn has_connections(&self) -> bool {
        self.shape.tcp || self.load.sessions
    }

    /// Returns whether a node keeps its listening sockets if it stops gracefully and starts again
    /// after the delay `back`. The single server of a deployment does, as under systemd.
    pub fn keeps_sockets(&self, back: Option<Span>) -> bool {
        self.is_deployment() && self.shape.nodes == 1 && back.is_some_and(|back| back <= RESTART)
    }

    /// Returns whether the case is a deployment whose load lasts for as long as its faults need.
    pub(super) const fn has_open_load(&self) -> bool {
        self.is_deployment() && self.load.requests == 0
    }

    /// Returns when the last fault ends, or starts if it never ends.
    fn end_of_faults(&self) -> Option<Span> {
        let grace_period = self.configured_shape().grace_period;
        self.faults.iter().filter_map(|fault| self.end_of(fault, grace_period)).max()
    }

    /// Returns when a fault ends, if a graceful stop takes the time `drain`.
    fn end_of(&self, fault: &Fault, drain: Span) -> Option<Span> {
        let start = fault.last_at(self.host_count(fault))?;
        let drain = if matches!(fault, Fault::Stop { .. }) { drain.0 } else { Duration::ZERO };
        let lasts = fault.lasts().or(fault.back()).unwrap_or_default();
        Some(Span(start.0.saturating_add(drain).saturating_add(lasts.0)))
    }

    /// Checks that a fixed-rate load shows the full effect of each fault.
    pub(crate) fn check_load_covers_faults(&self) -> Result<(), String> {
        if let Some(end) = self.end_of_faults().filter(|end| *end > self.heal) {
            return Err(format!(
                "a fault can last until {end}, but all faults end at heal ({}); increase heal, or \
                 remove load.requests",
                self.heal
            ));
        }
        if self.load.sessions {
            return Ok(());
        }
        let per_client = self.load.requests.div_ceil(self.shape.clients as u64);
        let lasts = self.load.every.0.saturating_mul(per_client.try_into().unwrap_or(u32::MAX));
        let start = self.warm_up;
        let end = Span(start.0.saturating_add(lasts));
        // Without a load, a drain ends after its delay.
        let drain = self.configured_shape().drain_delay;
        let misses_load = |fault: &&Fault| {
            let is_temporary = fault.lasts().or(fault.back()).is_some();
            fault.at().is_some_and(|at| end <= at)
                || is_temporary && self.end_of(fault, drain).is_some_and(|over| over <= start)
        };
        self.faults.iter().find(misses_load).map_or(Ok(()), |fault| {
            Err(format!(
                "no request is sent during a fault: {}; the load lasts from warm-up ({start}) until \
                 {end}",
                describe::fault(fault)
            ))
        })
    }

    /// Makes a deployment's fixed-rate load last until `heal`, unless the case sets its size. If
    /// `heal` would cut a fault short, it is postponed until the deployment has had time to recover.
    pub fn fill_load(&mut self) {
        if self.has_open_load() {
            if let Some(end) = self.end_of_faults().filter(|end| *end >= self.heal) {
                self.heal = Span(end.0.saturating_add(RECOVERY));
            }
            let duration = self.heal.as_nanos().saturating_sub(self.warm_up.as_nanos());
            let per_client = duration.checked_div(self.load.every.as_nanos()).unwrap_or_default();
            self.load.requests = per_client.saturating_mul(self.shape.clients as u64);
        }
    }

    /// Checks that a deployment's complete load can answer a question about its failures.
    pub(crate) fn check_deployment_load(&self) -> Result<(), String> {
        let requests = self.load.requests;
        if !self.is_deployment() || self.load.every.0.is_zero() {
            Ok(())
        } else if !(1..=REQUESTS_MAX).contains(&requests) {
            Err(format!(
                "a run needs 1 to {REQUESTS_MAX} requests, but load.every yields {requests}"
            ))
        } else if self.shape.endpoints > self.shape.agents {
            Err("shape.endpoints must not exceed shape.agents (--agents), because each agent serves one"
                .into())
        } else {
            Ok(())
        }
    }
}

const REQUESTS_MAX: u64 = 1_000_000;
/// The least time for which the load runs before a failure.
const LEAD: Duration = Duration::from_secs(5);
const OUTAGE: Span = Span::secs(30);
/// The time that a process supervisor takes to restart a node.
const RESTART: Span = Span::secs(5);
/// The time that `systemctl restart` takes from the exit of a server to its next start.
const SYSTEMD_RESTART: Span = Span::millis(100);
/// The number of sessions, which is enough to use every node of a small cluster.
const SESSIONS: u64 = 12;
/// The time that a restarted node gets to rejoin before the next node stops.
const REJOIN: Duration = Duration::from_secs(15);
/// The time for which the load continues after a failure has ended.
const RECOVERY: Duration = Duration::from_secs(20);
