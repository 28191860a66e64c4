//! Measures the memory and time needed to store a million endpoints in the gossip directory.
//!
//! The benchmark only reports results and enforces no limits. Run it with `cargo bench -p pico-core
//! --bench directory`. Each function builds a replica with a million endpoints, so one millionth of
//! its "max alloc" is the memory per endpoint: at most 96 bytes, of which 40 are for the name.

use divan::{AllocProfiler, Bencher};
use pico_core::gossip::directory::{Fetch, FetchLimits, Op, Page, Replica, RingLimits, Step};
use pico_core::routing::EndpointId;

#[global_allocator]
static ALLOC: AllocProfiler = AllocProfiler::system();

fn main() {
    divan::main();
}

const MILLION: u32 = 1_000_000;

/// Disables the ring of recent operations, so that only the directory's state is measured.
const NO_RING: RingLimits = RingLimits { bytes: 0, ops: 0 };

/// Applies operations one at a time, in key order.
#[divan::bench(sample_count = 1)]
fn a_million_in_order() -> Replica {
    replica(1)
}

/// Applies operations one at a time, in scattered key order.
#[divan::bench(sample_count = 1)]
fn a_million_in_no_order() -> Replica {
    replica(617_933)
}

/// Fetches the whole directory from a peer in pages of 16 KiB.
#[divan::bench(sample_count = 1)]
fn a_million_fetched(bencher: Bencher) {
    bencher.with_inputs(|| replica(1)).bench_local_refs(|peer| {
        let mut fetch = Fetch::new(FetchLimits { ring: NO_RING, ..FetchLimits::default() });
        while let Step::Page { after } = fetch.next().expect("fetch makes progress") {
            let page = received(peer.page(after, 16 * 1024));
            fetch.page(page).expect("page matches the request");
        }
        fetch
    });
}

fn replica(step: u32) -> Replica {
    let mut replica = Replica::new(NO_RING);
    let mut changed = Vec::new();
    for n in 1..=MILLION {
        let op = op(u64::from(n) * u64::from(step) % u64::from(MILLION));
        replica.apply(u64::from(n), [op], &mut changed).expect("operation is next in sequence");
        changed.clear();
    }
    assert_eq!(replica.len(), 1_000_000, "each endpoint is added exactly once");
    replica
}

/// Creates an operation for an endpoint with a 20-byte name.
fn op(n: u64) -> Op {
    let endpoint = EndpointId::parse(format!("endpoint-{n:011}").as_bytes());
    Op { endpoint: endpoint.expect("valid endpoint name"), weight: 1 }
}

/// Reallocates a page's endpoint names, as if the page had been decoded from the network.
fn received(mut page: Page) -> Page {
    for entry in &mut page.entries {
        let name = EndpointId::parse(entry.endpoint.as_str().as_bytes());
        entry.endpoint = name.expect("valid endpoint name");
    }
    page
}
