//! A simulation of clients and services without Pico, optionally with a load balancer between them.

use core::net::SocketAddr;
use core::time::Duration;
use pico_core::host::{Action, Address, Host, Input, Interest, Port};
use pico_core::id::{ConnId, ConnMap};
use pico_core::{Instant, Machine, Outbox, Seed};
use pico_sim::actors::{
    ActorClock, Arrival, Backend, Balancer, Client, ClientConfig, Defect, Outcome, Plan, Record,
    Service, ServiceId, Stray, Target, Workload,
};
use pico_sim::case::{Case, Fault, Kind, Load, Member, Role, Shape, Span, Swarm, Way};
use pico_sim::draw::Draw as _;
use pico_sim::kernel::{Location, MachineId, Trace, World};
use std::collections::VecDeque;

/// The faults to inject into the simulation.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Weather {
    /// No faults.
    Calm,
    /// The random faults of a swarm case, plus up to this many faults on individual connections.
    Rough(u64),
}

impl Weather {
    fn case(self, number: u64, shape: Shape) -> Case {
        let heal = Span::secs(60);
        let Self::Rough(most) = self else {
            return Case { seed: number, shape, heal, ..Case::default() };
        };
        let drawn = Case::swarm(number, &Swarm::with_faults());
        let here = |fault: &Fault| {
            fault
                .names()
                .iter()
                .all(|name| shape.hosts().iter().any(|host| shape.selects(name, *host)))
        };
        let mut faults: Vec<Fault> = drawn.faults.into_iter().filter(here).collect();
        let who = if shape.balancer { vec!["client-0", "balancer"] } else { vec!["client-0"] };
        let mut rng = Seed::from_u64(number).fork("dials").into_rng();
        let count = rng.between(0, most);
        faults.extend((0..count).map(|_| {
            let (who, dial) = ((*rng.pick(&who)).to_owned(), rng.below(20));
            let way = if rng.chance(1, 2) { Way::Up } else { Way::Down };
            let bytes = *rng.pick(&[200, 5_000, 300_000]);
            let byte = rng.below(bytes);
            let lasts = rng.chance(1, 2).then(|| Span::millis(rng.below(5_000)));
            match rng.below(4) {
                0 => Fault::Reset { who, dial, way, byte },
                1 => Fault::Stall { who, dial, way, byte, lasts },
                2 => Fault::Refuse { who, dial },
                _ => Fault::Blackhole { who, dial },
            }
        }));
        Case { shape, faults, ..drawn }
    }
}

/// The configuration of a simulation: its load, faults and participants.
pub(crate) struct Scene {
    pub(crate) load: Load,
    pub(crate) weather: Weather,
    pub(crate) defect: Defect,
    pub(crate) balanced: bool,
    pub(crate) named: bool,
}

/// A running or finished simulation, with the IDs of its participants.
pub(crate) struct Play {
    pub(crate) world: World,
    pub(crate) work: Workload,
    pub(crate) client: MachineId,
    pub(crate) services: Vec<MachineId>,
    pub(crate) balancer: Option<MachineId>,
    pub(crate) doors: Vec<MachineId>,
}

impl Scene {
    pub(crate) fn new(load: Load, weather: Weather) -> Self {
        Self { load, weather, defect: Defect::None, balanced: false, named: false }
    }

    /// Creates the simulation and all its participants for the seed `number`.
    pub(crate) fn set(&self, number: u64) -> Play {
        let seed = Seed::from_u64(number);
        let work = Workload::new(seed.fork("work"), vec!["one".into()], self.load.clone());
        let shape = Shape { nodes: 2, agents: 2, clients: 1, ..Shape::default() };
        let case = self.weather.case(number, Shape { balancer: self.balanced, ..shape });
        let mut play = Play {
            world: World::new(&case, Trace::default()),
            work,
            client: MachineId(0),
            services: Vec::new(),
            balancer: None,
            doors: Vec::new(),
        };
        let to = (0..2).map(|at| play.add_service(at, self)).collect();
        let to = if self.balanced { vec![play.add_balancer()] } else { to };
        play.world.name("service.test", to.iter().map(SocketAddr::ip).collect());
        let to = if self.named {
            Target::Name { host: "service.test".into(), port: to[0].port() }
        } else {
            Target::Addresses(to)
        };
        let config = ClientConfig::new(play.work.clone(), false, (0, 1), 3, to);
        let location = play.location(Role::Client, 0);
        play.client = play.world.add_machine(location, "client", |seed, now| {
            Client::new(ActorClock::new(now, Instant::ZERO), seed, config)
        });
        play
    }

    /// Runs the simulation until all requests have finished, and then for five more minutes.
    pub(crate) fn play(&self, number: u64) -> Play {
        let mut play = self.set(number);
        let client = play.client;
        let over = |world: &World| world.host::<Client>(client).is_over();
        let end = play.world.now() + Duration::from_hours(4);
        assert!(play.world.run(end, over), "seed {number}: some requests never finished");
        play.world.run(play.world.now() + Duration::from_mins(5), |_| false);
        play
    }
}

impl Play {
    fn location(&mut self, role: Role, at: usize) -> Location {
        let process = self.world.process(Member { role, at });
        Location { process, address: Address::Node }
    }

    fn add_service(&mut self, at: usize, scene: &Scene) -> SocketAddr {
        let location = self.location(Role::Service, at);
        let (work, defect) = (self.work.clone(), scene.defect);
        let served = ServiceId { name: format!("service-{at}"), restarts: 3 };
        let machine = self.world.add_machine(location, "service", |seed, now| {
            let actor_clock = ActorClock::new(now, Instant::ZERO);
            Service::new(actor_clock, seed, work, served, 0).with(defect)
        });
        let to = address(Role::Service, at, 80);
        self.world.listen(to, Port::Proxy, vec![machine]);
        self.services.push(machine);
        let location = self.location(Role::Node, at);
        let door = self.world.add_machine(location, "door", |_, _| Door::default());
        self.world.listen(address(Role::Node, at, 8003), Port::Admin, vec![door]);
        self.doors.push(door);
        to
    }

    fn add_balancer(&mut self) -> SocketAddr {
        let location = self.location(Role::Balancer, 0);
        let backend = |at| Backend {
            proxy: address(Role::Service, at, 80),
            upstream: address(Role::Service, at, 81),
            admin: address(Role::Node, at, 8003),
        };
        let backends = vec![backend(0), backend(1)];
        let machine = self.world.add_machine(location, "balancer", |_, now| {
            Balancer::new(ActorClock::new(now, Instant::ZERO), backends, Duration::from_secs(3))
        });
        let to = address(Role::Balancer, 0, 80);
        self.world.listen(to, Port::Proxy, vec![machine]);
        self.balancer = Some(machine);
        // Give the balancer time to run its first health checks.
        self.world.run(self.world.now() + Duration::from_secs(2), |_| false);
        to
    }

    pub(crate) fn records(&self) -> &[Record] {
        self.world.host::<Client>(self.client).records()
    }

    pub(crate) fn strays(&self) -> &[Stray] {
        self.world.host::<Client>(self.client).strays()
    }

    pub(crate) fn arrivals(&self) -> impl Iterator<Item = (&ServiceId, &Arrival)> {
        let services = self.services.iter().map(|machine| self.world.host::<Service>(*machine));
        services.flat_map(|s| s.arrivals().iter().map(|arrival| (s.served(), arrival)))
    }

    pub(crate) fn balancer(&self) -> &Balancer {
        self.world.host(self.balancer.expect("the value exists"))
    }
}

fn address(role: Role, at: usize, port: u16) -> SocketAddr {
    SocketAddr::new(Member { role, at }.ip(), port)
}

/// Returns whether a request had the outcome that its plan requires in a run without faults.
pub(crate) fn is_planned(record: &Record, plan: &Plan) -> bool {
    match record.outcome {
        Outcome::Complete { .. } => !plan.is_failed() && !plan.is(Kind::ClientAborts),
        Outcome::Aborted => plan.is(Kind::ClientAborts),
        Outcome::Broken { begun, .. } => {
            plan.is(Kind::ServiceCuts) || (plan.is(Kind::ServiceCloses) && !begun)
        }
        Outcome::Silence => plan.is(Kind::ServiceHangs),
        Outcome::Wrong(_) => plan.is(Kind::ServiceBabbles),
        Outcome::Error { .. } | Outcome::Unreachable => false,
    }
}

/// A mock admin port for the balancer's health checks. A message switches it between 200 and 503.
#[derive(Default)]
pub(crate) struct Door {
    shut: bool,
    conns: ConnMap<(Outbox, Interest)>,
    actions: VecDeque<Action<bool>>,
}

impl Machine for Door {
    type Input = Input<bool>;
    type Action = Action<bool>;

    fn handle(&mut self, _: Instant, input: Input<bool>) {
        match input {
            Input::Accepted { conn, .. } => {
                self.conns.insert(conn, (Outbox::new(), Interest::default()));
            }
            Input::Received { conn, bytes } if bytes.ends_with(b"\r\n\r\n") => {
                let status = if self.shut { "503 No" } else { "200 Yes" };
                if let Some((outbox, told)) = self.conns.get_mut(conn) {
                    let head = format!("HTTP/1.1 {status}\r\nConnection: close\r\n\r\n");
                    outbox.put(head.as_bytes());
                    told.update(conn, Some(outbox), 1, &mut self.actions);
                    self.actions.push_back(Action::Finish(conn));
                }
            }
            Input::Sent { conn, count } => {
                if let Some((outbox, _)) = self.conns.get_mut(conn) {
                    bytes::Buf::advance(outbox, count);
                }
            }
            Input::Eof { conn } | Input::Truncated { conn } => {
                self.conns.remove(conn);
                self.actions.push_back(Action::Close(conn));
            }
            Input::Lost { conn, .. } => {
                self.conns.remove(conn);
            }
            Input::Letter(shut) => self.shut = shut,
            Input::Received { .. }
            | Input::Negotiated { .. }
            | Input::Expiring { .. }
            | Input::Connected { .. }
            | Input::Unreachable { .. }
            | Input::Unlistened(_)
            | Input::Resolved { .. }
            | Input::Datagram { .. }
            | Input::Wall(_) => {}
        }
    }

    fn tick(&mut self, _: Instant) {}

    fn poll(&mut self) -> Option<Action<bool>> {
        self.actions.pop_front()
    }

    fn deadline(&self) -> Option<Instant> {
        None
    }
}

impl Host for Door {
    type Letter = bool;

    fn outbox(&self, conn: ConnId) -> Option<&Outbox> {
        self.conns.get(conn).map(|(outbox, _)| outbox)
    }

    fn read_capacity(&self, _: ConnId) -> usize {
        1024
    }
}
