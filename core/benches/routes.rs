//! Measures route lookups and updates in routing tables of different sizes.
//!
//! The benchmark only reports results and enforces no limits. Run it with `cargo bench -p pico-core
//! --bench routes`.

use divan::{Bencher, black_box};
use pico_core::id::InstanceId;
use pico_core::routing::{RouteChange, RouteKey, Routes, Target};

fn main() {
    divan::main();
}

const MANY: [u32; 3] = [10, 100_000, 1_000_000];

/// Looks up the same endpoint repeatedly, as one client's requests would.
#[divan::bench(args = MANY)]
fn one_is_looked_up(bencher: Bencher, endpoints: u32) {
    let routes = routes(endpoints);
    let one = endpoint(endpoints / 2);
    bencher.bench_local(|| routes.upstreams(black_box(&one)).len());
}

/// Looks up a different endpoint each time.
#[divan::bench(args = MANY)]
fn any_is_looked_up(bencher: Bencher, endpoints: u32) {
    let routes = routes(endpoints);
    let mut at = 0_u32;
    let next = || {
        at = at.wrapping_add(617_933) % endpoints;
        endpoint(at)
    };
    bencher.with_inputs(next).bench_local_refs(|one| routes.upstreams(one).len());
}

/// Changes one route while workers still hold the previous snapshot of the table.
#[divan::bench(args = MANY)]
fn one_changes(bencher: Bencher, endpoints: u32) {
    let mut routes = routes(endpoints);
    let mut at = 0_u32;
    bencher.bench_local(|| {
        let shared = routes.clone();
        at = at.wrapping_add(617_933) % endpoints;
        routes.update(&put(at, 2 + at % 7));
        shared
    });
}

fn routes(endpoints: u32) -> Routes {
    let mut routes = Routes::new();
    for at in 0..endpoints {
        routes.update(&put(at, 1));
    }
    routes
}

fn put(at: u32, weight: u32) -> RouteChange {
    let target = Target::Node(InstanceId(u64::from(at % 8) + 1));
    RouteChange::insert(endpoint(at), target, weight)
}

fn endpoint(at: u32) -> RouteKey {
    RouteKey::decode(format!("endpoint-{at:06}").parse().expect("valid endpoint name"))
}
