//! Exhaustive test of reconnection: injects every kind of fault at every step of the connection
//! between an agent and its server.

use bytes::BytesMut;
use pico_core::agent::{self, AgentMachine, ListenerOptions, Message, Options, Service};
use pico_core::host::{Action, Fault, Host as _, Input, Port};
use pico_core::id::ConnId;
use pico_core::log_event::LogEvent;
use pico_core::rpc::Identity;
use pico_core::{Instant, Limits, Machine as _, Outbox, Seed};
use pico_laws::choices::Choices;
use pico_laws::exhaust::{self, server::Server};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// A fault that can occur during a dial or while bytes are in flight.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Mishap {
    /// No fault occurs.
    Fine,
    /// The dial is refused, or the connection is reset at both ends.
    Break,
    /// The connection drops all packets from now on.
    Silence,
    /// The agent sees the connection fail, but the server does not.
    HalfOpen,
    /// The server crashes and restarts.
    Restart,
}

const KINDS: [Mishap; 5] =
    [Mishap::Fine, Mishap::Break, Mishap::Silence, Mishap::HalfOpen, Mishap::Restart];

/// A connection that the agent has dialed.
#[derive(Default, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "facts that do not hang together")]
struct Link {
    /// The server's end of the connection, if the server accepted it.
    far: Option<ConnId>,
    /// Whether the connection drops all packets.
    silent: bool,
    /// Whether the agent has asked to send a FIN.
    finishing: bool,
    finished: bool,
    /// Whether the server's FIN has been delivered to the agent.
    eof: bool,
}

struct World {
    now: Instant,
    agent: AgentMachine,
    server: Server,
    limits: Arc<Limits>,
    /// The agent's open connections.
    links: BTreeMap<ConnId, Link>,
    online: bool,
    /// The number of faults that may still be injected.
    faults: usize,
    /// The time of the most recent fault.
    last: Instant,
    dials: usize,
    rejected: bool,
}

impl World {
    fn new(faults: usize) -> Self {
        let limits = Arc::new(Limits::default());
        let now = Instant::ZERO + Duration::from_secs(1);
        let listener = ListenerOptions::new(
            "a".parse().expect("a name"),
            Service { host: "10.0.0.2".into(), port: 80 },
        );
        let server = agent::Server { host: "10.0.0.1".into(), port: 8002, prefix: String::new() };
        let settings = Options::new(server, Identity::default(), vec![listener]);
        let agent = AgentMachine::new(now, settings, Seed::from_u64(3), Arc::clone(&limits));
        Self {
            now,
            agent: agent.expect("valid settings"),
            server: Server::new(now, &limits),
            limits,
            links: BTreeMap::new(),
            online: false,
            faults,
            last: now,
            dials: 0,
            rejected: false,
        }
    }

    /// Chooses the fault to inject at this step, if any remain.
    fn fault(&mut self, choices: &mut Choices) -> Mishap {
        if self.faults == 0 {
            return Mishap::Fine;
        }
        let fault = *choices.pick(&KINDS);
        if fault != Mishap::Fine {
            self.faults -= 1;
            self.last = self.now;
        }
        fault
    }

    fn tell(&mut self, input: Input<Message>) {
        self.agent.handle(self.now, input);
    }

    /// Reports a connection reset to the agent.
    fn lose(&mut self, conn: ConnId) {
        if self.links.remove(&conn).is_some() {
            self.tell(Input::Lost { conn, fault: Fault::Reset });
        }
    }

    /// Applies a fault to a connection that has bytes in flight. Returns whether the bytes still
    /// arrive.
    fn strike(&mut self, conn: ConnId, fault: Mishap) -> bool {
        let far = self.links.get(&conn).and_then(|link| link.far);
        match fault {
            Mishap::Fine => return true,
            Mishap::Break => {
                if let Some(far) = far {
                    self.server.lose(self.now, far);
                }
                self.lose(conn);
            }
            Mishap::Silence => self.links.entry(conn).or_default().silent = true,
            Mishap::HalfOpen => self.lose(conn),
            Mishap::Restart => self.restart(),
        }
        false
    }

    fn restart(&mut self) {
        self.server = Server::new(self.now, &self.limits);
        let held: Vec<ConnId> = self.links.keys().copied().collect();
        for conn in held {
            self.lose(conn);
        }
    }

    fn dial(&mut self, conn: ConnId, fault: Mishap) {
        self.dials += 1;
        let peer = "10.0.0.1:8002".parse().expect("an address");
        match fault {
            Mishap::Fine => {
                let far = Some(self.server.accept(self.now, Port::Upstream));
                self.links.insert(conn, Link { far, ..Link::default() });
                self.tell(Input::Connected { conn, peer });
            }
            Mishap::Break => self.tell(Input::Unreachable { conn, fault: Fault::Refused }),
            // The dial stays pending until the agent times out.
            Mishap::Silence => {
                self.links.insert(conn, Link { silent: true, ..Link::default() });
            }
            // The server accepts the connection, but the agent's dial times out.
            Mishap::HalfOpen => {
                self.server.accept(self.now, Port::Upstream);
                self.tell(Input::Unreachable { conn, fault: Fault::TimedOut });
            }
            Mishap::Restart => {
                self.restart();
                self.tell(Input::Unreachable { conn, fault: Fault::Refused });
            }
        }
        // An agent with one listener and no draining tunnel needs at most one connection.
        assert!(self.links.len() <= 1, "{} connections at once", self.links.len());
    }

    fn act(&mut self, choices: &mut Choices, action: &Action<Message>) {
        match *action {
            Action::Dial { conn, .. } => {
                let fault = self.fault(choices);
                self.dial(conn, fault);
            }
            Action::Finish(conn) => {
                if let Some(link) = self.links.get_mut(&conn) {
                    link.finishing = true;
                }
            }
            Action::Close(conn) => {
                let link = self.links.remove(&conn).unwrap_or_default();
                if let Some(far) = link.far.filter(|_| !link.silent) {
                    self.server.lose(self.now, far);
                }
            }
            Action::Note(LogEvent::Online { .. }) => self.online = true,
            Action::Note(LogEvent::Offline { .. }) => self.online = false,
            Action::Note(LogEvent::Rejected { .. }) | Action::Done => self.rejected = true,
            Action::Resolve { .. }
            | Action::Letter { .. }
            | Action::Unlisten(_)
            | Action::Datagram { .. } => {
                panic!("unexpected agent action: {action:?}");
            }
            Action::Write(_) | Action::Read(_) | Action::Note(_) => {}
        }
    }

    /// Performs all pending actions and transfers without advancing time. Returns whether there
    /// were any.
    fn step(&mut self, choices: &mut Choices) -> bool {
        let mut moved = false;
        while let Some(action) = self.agent.poll() {
            self.act(choices, &action);
            moved = true;
        }
        let held: Vec<ConnId> = self.links.keys().copied().collect();
        for conn in held {
            moved |= self.carry_up(choices, conn) | self.carry_down(choices, conn);
        }
        moved
    }

    /// Transfers the agent's pending output to the server.
    fn carry_up(&mut self, choices: &mut Choices, conn: ConnId) -> bool {
        let outbox = self.agent.outbox(conn).into_iter();
        let bytes: Vec<u8> = outbox.flat_map(Outbox::pieces).flatten().copied().collect();
        let Some(link) = self.links.get_mut(&conn) else { return false };
        let (far, silent) = (link.far, link.silent);
        if bytes.is_empty() {
            let fin = link.finishing && !link.finished;
            link.finished |= fin;
            if let Some(far) = far.filter(|_| fin && !silent) {
                self.server.eof(self.now, far);
            }
            return fin;
        }
        if far.is_none() {
            return false;
        }
        self.tell(Input::Sent { conn, count: bytes.len() });
        if silent {
            return true;
        }
        let fault = self.fault(choices);
        if self.strike(conn, fault)
            && let Some(far) = far
        {
            self.server.receive(self.now, far, &bytes);
        }
        true
    }

    /// Transfers the server's pending output to the agent.
    fn carry_down(&mut self, choices: &mut Choices, conn: ConnId) -> bool {
        let Some(Link { far: Some(far), silent, eof, .. }) = self.links.get(&conn) else {
            return false;
        };
        let (far, silent, eof) = (*far, *silent, *eof);
        let bytes = self.server.take(self.now, far);
        if silent {
            return !bytes.is_empty();
        }
        if !bytes.is_empty() {
            let fault = self.fault(choices);
            if self.strike(conn, fault) {
                let bytes = BytesMut::from(&bytes[..]);
                self.tell(Input::Received { conn, bytes });
            }
            return true;
        }
        if self.server.is_finished(far) && !eof {
            self.links.entry(conn).or_default().eof = true;
            self.tell(Input::Eof { conn });
            return true;
        }
        if self.server.is_closed(far) {
            self.lose(conn);
            return true;
        }
        false
    }

    /// Runs until the time `until`, or until `enough` returns true.
    fn run(&mut self, choices: &mut Choices, until: Instant, enough: impl Fn(&Self) -> bool) {
        let mut steps = 0;
        while self.now < until && !enough(self) {
            while self.step(choices) {
                steps += 1;
                assert!(steps < 10_000, "the simulation does not settle");
            }
            if enough(self) {
                return;
            }
            let due = self.agent.deadline().into_iter().chain(self.server.deadline()).min();
            self.now = due.unwrap_or(until).min(until).max(self.now);
            self.agent.tick(self.now);
            self.server.tick(self.now);
            steps += 1;
            assert!(steps < 10_000, "the simulation does not settle");
        }
        while self.step(choices) {}
    }

    fn is_home(&self) -> bool {
        let fars = self.links.values().filter(|link| !link.silent).filter_map(|link| link.far);
        self.online
            && !self.server.serving.is_empty()
            && self.server.serving.iter().copied().eq(fars)
    }
}

/// Runs one scenario. Returns how long the agent took to reconnect after the last fault, or `None`
/// if fewer than `faults` faults occurred.
fn play(choices: &mut Choices, faults: usize) -> Option<Duration> {
    let mut world = World::new(faults);
    let horizon = world.now + Duration::from_mins(1);
    world.run(choices, horizon, |world| world.faults == 0);
    let all = core::mem::take(&mut world.faults) == 0;
    let bound = world.last.max(world.now) + Duration::from_mins(1);
    world.run(choices, bound, World::is_home);
    assert!(!world.rejected, "the agent gave up");
    assert!(world.is_home(), "the agent did not reconnect: {:?}", world.links);
    let took = world.now.since(world.last);
    let calm = world.now + Duration::from_mins(1);
    let dials = world.dials;
    world.run(choices, calm, |_| false);
    assert!(world.is_home(), "the agent did not stay connected");
    assert_eq!(world.dials, dials, "the agent dials although it is online");
    assert_eq!(world.server.worker().connections(), 1, "connections are left over");
    all.then_some(took)
}

fn search(name: &str, decisions: usize, faults: usize) {
    let mut longest = Duration::ZERO;
    exhaust::all(name, decisions, 200_000, |choices| {
        longest = longest.max(play(choices, faults).unwrap_or_default());
    });
    println!("{name}: the longest way back took {longest:.1?}");
    assert!(longest <= Duration::from_secs(30), "{longest:?}");
}

#[test]
fn agent_reconnects_and_registers_once_after_any_two_faults() {
    search("one agent, two faults", pico_support::effort::of(8, DECISIONS, DECISIONS), 2);
}

#[test]
#[ignore = "slow"]
fn agent_reconnects_despite_faults_during_reconnection() {
    search("one agent, three faults early", 8, 3);
}

/// The search depth, which reaches from the first dial to a heartbeat on an established tunnel.
const DECISIONS: usize = 20;
