//! Tests the heap memory of an idle node. This is a separate test binary because counting
//! allocations replaces the allocator of the whole process.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use pico_core::agent::{ListenerOptions, Service};
use pico_core::id::WorkerId;
use pico_core::node::{ControlPlane, Worker};
use pico_core::{Instant, Seed};
use pico_sim::kernel::MachineId;
use pico_sim::testbed::Testbed;
use std::time::Duration;

const ENDPOINTS: i64 = 400;

/// The limit on the bytes per endpoint in a node that has the endpoint's tunnel.
const LOCAL_BYTES_MAX: i64 = 3_260;
/// The limit on the bytes per endpoint in every other node.
const REMOTE_BYTES_MAX: i64 = 1_160;

/// The limits are about 3% above the measured values. To find what has grown, run
/// `tests/measure/fleet.py` with a heap profiler.
#[test]
fn idle_endpoint_stays_within_its_memory_limits() {
    let few = heap_bytes(1);
    let many = heap_bytes(1 + ENDPOINTS);
    let [local, remote] = [0, 1].map(|node| (many[node] - few[node]) / ENDPOINTS);
    println!("bytes per endpoint: {local} with its tunnel, {remote} without");
    // The lower bounds show that the endpoints have reached both nodes.
    assert!((LOCAL_BYTES_MAX / 2..=LOCAL_BYTES_MAX).contains(&local));
    assert!((REMOTE_BYTES_MAX / 2..=REMOTE_BYTES_MAX).contains(&remote));
}

/// Returns the heap memory of the state machines of two idle nodes. The first has all tunnels.
fn heap_bytes(endpoints: i64) -> [i64; 2] {
    let mut testbed = Testbed::default();
    let nodes = [(); 2].map(|()| {
        let mut used = None;
        let node = testbed.add_node(|config| {
            config.workers = 1;
            config.rebalance.threshold_permille = None;
            used = Some(config.clone());
        });
        (node, used.unwrap())
    });
    testbed.advance(Duration::from_secs(5));
    testbed.add_agent(nodes[0].0, "customer-0", |options| {
        options.tunnels = 1;
        for number in 1..endpoints {
            let endpoint = format!("customer-{number}").parse().unwrap();
            let service = Service { host: "192.0.2.1".into(), port: 3000 };
            let mut listener = ListenerOptions::new(endpoint, service);
            listener.public = true;
            options.listeners.push(listener);
        }
    });
    testbed.advance(Duration::from_secs(45));

    // A machine's memory is what is freed when a new machine replaces it.
    nodes.map(|(node, config)| {
        let seed = Seed::from_u64(1);
        let control_plane = ControlPlane::new(Instant::ZERO, &config, &seed).unwrap();
        let worker = Worker::new(Instant::ZERO, WorkerId(0), &config, &seed);
        let worker_id = MachineId(node.machine.0 + 1);
        let world = testbed.world();
        let change = allocation_counter::measure(|| {
            *world.host_mut(node.machine) = control_plane;
            *world.host_mut(worker_id) = worker;
        });
        -change.bytes_current
    })
}
