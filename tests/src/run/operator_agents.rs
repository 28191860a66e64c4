//! The operator's own agents, which create the situations in which a site could open by accident.
//!
//! Their tokens are signed, so even a node without the cluster's records can verify them.

use super::Run;
use crate::case::{Member, Role};
use crate::kernel::MachineId;
use crate::sites::{Listener, Rule, Site};
use core::net::SocketAddr;
use core::time::Duration;
use pico_core::agent::{BearerToken, Message};
use pico_core::id::WorkerId;
use pico_core::log_event::LogEvent;
use pico_core::{Instant, Rng};

/// The agents of [`Site::Preview`] and [`Site::Status`].
#[derive(Debug, Default)]
pub(crate) struct OperatorAgents {
    pub(super) machines: Vec<MachineId>,
    preview: Preview,
    has_status_agent: bool,
}

/// The steps in which the operator adds a password to a site, and forgets to stop the open agent.
#[derive(Clone, Copy, Debug, Default)]
enum Preview {
    #[default]
    Offline,
    Open {
        agent: MachineId,
        since: Instant,
    },
    Protected {
        agent: MachineId,
        since: Instant,
    },
    /// The protected agent has stopped. `displaced` is `None` if a fault may have hidden that agent
    /// from the open one.
    Stopped {
        displaced: Option<Instant>,
    },
}

impl OperatorAgents {
    /// Returns from when the open agent of [`Site::Preview`] must serve nobody.
    pub(crate) const fn displaced_at(&self) -> Option<Instant> {
        if let Preview::Stopped { displaced } = self.preview { displaced } else { None }
    }
}

impl Run {
    /// Starts and stops the operator's agents when that is due.
    pub(super) fn run_operator_agents(&mut self) {
        let now = self.world.now();
        if !self.administration.is_set_up() || now >= self.end_of_visits() {
            return;
        }
        if !self.operator_agents.has_status_agent && self.status_node().is_some() {
            self.operator_agents.has_status_agent = true;
            self.start_operator_agent(Site::Status, None);
        }
        self.operator_agents.preview = match self.operator_agents.preview {
            Preview::Offline => {
                Preview::Open { agent: self.start_operator_agent(Site::Preview, None), since: now }
            }
            Preview::Open { agent, since } if since + STEP <= now && self.has_settled(agent) => {
                let rule = Rule::with_password("operator:unknown to all visitors");
                let agent = self.start_operator_agent(Site::Preview, Some(rule));
                Preview::Protected { agent, since: now }
            }
            Preview::Protected { agent, since }
                if since + STEP <= now && self.has_settled(agent) =>
            {
                self.world.send(agent, Message::Drain);
                Preview::Stopped { displaced: self.is_undisturbed_since(since).then_some(now) }
            }
            Preview::Open { .. } | Preview::Protected { .. } | Preview::Stopped { .. } => return,
        };
    }

    /// Sometimes returns a site of the operator, and the index of the node at which to visit it.
    pub(super) fn operator_site_to_visit(
        &self,
        rng: &mut Rng,
        node: usize,
    ) -> Option<(Site, usize)> {
        match rng.below(12) {
            0 => Some((Site::Preview, node)),
            1..=4 => self.status_node().map(|node| (Site::Status, node.at)),
            _ => None,
        }
    }

    /// Returns the added node if it is running.
    fn status_node(&self) -> Option<Member> {
        let node = self.case.shape.added_node()?;
        self.instances.current(node).map(|_| node)
    }

    /// Returns whether an agent has been online for a while, in an undisturbed cluster.
    fn has_settled(&self, agent: MachineId) -> bool {
        let lately = Instant::ZERO + self.world.now().since(Instant::ZERO + STEP);
        let last = self.world.log_events().iter().rfind(|(_, machine, event)| {
            *machine == agent && matches!(event, LogEvent::Online { .. } | LogEvent::Offline { .. })
        });
        matches!(last, Some((at, _, LogEvent::Online { .. })) if *at <= lately)
            && self.is_undisturbed_since(lately)
    }

    /// Starts an agent like `pico http`, and its service.
    fn start_operator_agent(&mut self, site: Site, rule: Option<Rule>) -> MachineId {
        let host = Member { role: Role::Operator, at: 0 };
        let process = self.world.process(host);
        let index = u16::try_from(self.operator_agents.machines.len()).expect("there are three");
        let listener = Listener { site, service: host, port: 5_000 + index };
        self.add_site_service(process, SocketAddr::new(host.ip(), listener.port), site, false);
        let mut own = listener.options(self.administration.policy());
        own.rule = rule.map(|rule| listener.compile(&rule));
        let mut options = self.agent_options(host, &format!("operator-agent-{index}"), vec![own]);
        options.instance = Some(u64::from(listener.port) << 48);
        options.token = Some(BearerToken(self.operator_agent_token(site.endpoint())));
        options.prefer_protected_agents = true;
        if let Some(node) = self.status_node().filter(|_| site == Site::Status) {
            options.server.host = node.ip().to_string();
            options.tunnels = 1;
        }
        let machine = self.start_agent(process, WorkerId(10 + index), options);
        self.operator_agents.machines.push(machine);
        machine
    }
}

/// The time in which all nodes learn of an agent.
const STEP: Duration = Duration::from_secs(4);
