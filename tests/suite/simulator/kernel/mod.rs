//! Tests of the simulator's kernel, with clients and services connected directly without Pico.

mod datagram;
mod host;
mod keepalive;
mod kit;
mod stream;
mod trace;

use core::net::SocketAddr;
use core::time::Duration;
use pico_core::host::{Address, Port};
use pico_core::{Instant, Seed};
use pico_sim::actors::{
    ActorClock, Client, ClientConfig, Outcome, Record, Service, ServiceId, Target, Workload,
};
use pico_sim::case::{Case, Kind, Link, Load, Member, Role, Shape, Swarm};
use pico_sim::kernel::{Location, MachineId, Trace, World};

const REQUESTS: u64 = 40;

fn work(seed: &Seed) -> Workload {
    let load = Load { requests: REQUESTS, ..Load::default() };
    Workload::new(seed.fork("work"), vec!["one".into()], load)
}

/// Simulates one client and one service until all requests have finished.
fn talk(number: u64, swarm: &Swarm) -> (World, MachineId, MachineId) {
    let work = work(&Seed::from_u64(number));
    let shape = Shape { agents: 1, clients: 1, ..Shape::default() };
    let mut case = Case { seed: number, link: Link::default(), shape, ..Case::default() };
    case.draw_faults(swarm);
    let mut world = World::new(&case, Trace::default());
    let [left, right] = [Role::Client, Role::Service].map(|role| {
        let process = world.process(Member { role, at: 0 });
        Location { process, address: Address::Node }
    });
    let to = SocketAddr::new(Member { role: Role::Service, at: 0 }.ip(), 80);
    let actor_clock = |now| ActorClock::new(now, Instant::ZERO);
    let served = ServiceId { name: "service".into(), restarts: 0 };
    let service = world.add_machine(right, "service", |seed, now| {
        Service::new(actor_clock(now), seed, work.clone(), served, 0)
    });
    world.listen(to, Port::Proxy, vec![service]);
    let config = ClientConfig::new(work, false, (0, 1), 4, Target::Addresses(vec![to]));
    let client =
        world.add_machine(left, "client", |seed, now| Client::new(actor_clock(now), seed, config));
    let over = |world: &World| world.host::<Client>(client).is_over();
    world.run(Instant::ZERO + Duration::from_hours(2), over);
    world.run(world.now() + Duration::from_mins(5), |_| false);
    (world, client, service)
}

fn planned(record: &Record, work: &Workload) -> bool {
    let plan = work.plan(record.id);
    match record.outcome {
        Outcome::Complete { .. } => true,
        Outcome::Aborted => plan.is(Kind::ClientAborts),
        Outcome::Broken { .. } => plan.is(Kind::ServiceCuts) || plan.is(Kind::ServiceCloses),
        Outcome::Silence => plan.is(Kind::ServiceHangs),
        Outcome::Wrong(_) => plan.is(Kind::ServiceBabbles),
        Outcome::Error { .. } | Outcome::Unreachable => false,
    }
}

#[test]
fn without_faults_every_request_ends_as_planned() {
    for number in 0..pico_support::effort::of(10, 100, 100) {
        let (world, client, service) = talk(number, &Swarm::without_faults());
        let work = work(&Seed::from_u64(number));
        let records = world.host::<Client>(client).records();
        assert_eq!(records.len() as u64, REQUESTS, "seed {number}");
        for record in records {
            assert!(planned(record, &work), "seed {number}: {record:?}");
        }
        for arrival in world.host::<Service>(service).arrivals() {
            assert_eq!(arrival.wrong, None, "seed {number}: {arrival:?}");
        }
        assert_eq!(world.net().open(), 0, "seed {number}");
    }
}

#[test]
#[ignore = "slow"]
fn with_faults_every_request_ends_and_no_byte_is_wrong() {
    let mut hits = 0;
    for number in 0..300 {
        let (world, client, service) = talk(number, &Swarm::with_faults());
        hits += world.net().counts().hits;
        let records = world.host::<Client>(client).records();
        assert_eq!(records.len() as u64, REQUESTS, "seed {number}");
        for record in records {
            let fine = !matches!(&record.outcome, Outcome::Wrong(why) if !why.contains("status"));
            let babble = matches!(&record.outcome, Outcome::Wrong(_));
            assert!(fine || babble, "seed {number}: {record:?}");
        }
        for arrival in world.host::<Service>(service).arrivals() {
            assert_eq!(arrival.wrong, None, "seed {number}: {arrival:?}");
        }
    }
    assert!(hits > 100, "{hits} faults");
}

#[test]
fn the_same_seed_gives_the_same_run() {
    for number in 0..pico_support::effort::of(5, 50, 50) {
        let [one, two] = [(); 2].map(|()| talk(number, &Swarm::with_faults()).0.trace().sum());
        assert_eq!(one, two, "seed {number}");
        assert_ne!(one, talk(number + 1, &Swarm::with_faults()).0.trace().sum(), "seed {number}");
    }
}
