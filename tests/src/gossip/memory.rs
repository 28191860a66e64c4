//! Measures the memory that a node needs for the endpoints of other nodes.

use super::measure::Names;
use pico_core::gossip::directory::{Fetch, FetchLimits, Op, Page, Replica, RingLimits, Step};
use pico_core::id::InstanceId;
use pico_core::routing::{EndpointId, RouteChange, RouteKey, Routes, Target};
use std::fs;

/// Memory used per remote endpoint.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Memory {
    /// Bytes in the replicated directory, including the endpoint name.
    pub directory: u64,
    /// Additional bytes in the routing table, which shares the name with the directory.
    pub routes: u64,
}

/// Replicates the endpoint directories of other nodes, and returns the growth in resident memory
/// per endpoint. `nodes` is the number of nodes, and `endpoints` is the number of endpoints on
/// each.
///
/// Returns `None` if the operating system does not report resident memory, or if there are no
/// endpoints. The result includes allocator overhead, so it matches what an operator observes.
pub fn memory(nodes: usize, endpoints: usize, names: Names) -> Option<Memory> {
    // Keep the original directories allocated, so that the measured copies cannot reuse their
    // memory.
    let sources: Vec<Replica> = (0..nodes).map(|node| source(node, endpoints, names)).collect();
    let total = u64::try_from(nodes * endpoints).ok().filter(|total| *total > 0)?;
    let before = resident()?;
    let fetched: Vec<Replica> = sources.iter().map(fetch).collect();
    let held = resident()?;
    let mut routes = Routes::new();
    for (node, replica) in fetched.iter().enumerate() {
        for (endpoint, weight) in replica.iter() {
            let target = Target::Node(InstanceId(node as u64 + 1));
            let key = RouteKey::decode(endpoint.clone());
            routes.update(&RouteChange::insert(key, target, weight.into()));
        }
    }
    let routed = resident()?;
    let each = |from: u64, to: u64| to.saturating_sub(from) / total;
    Some(Memory { directory: each(before, held), routes: each(held, routed) })
}

/// Builds a node's own endpoint directory.
fn source(node: usize, endpoints: usize, names: Names) -> Replica {
    let mut replica = Replica::new(RingLimits { bytes: 0, ops: 0 });
    let op = |number| Op { endpoint: named(names.of(node, number).as_bytes()), weight: 1 };
    let mut changed = Vec::new();
    for (seq, op) in (1..).zip((0..endpoints).map(op)) {
        replica.apply(seq, [op], &mut changed).expect("sequence numbers are consecutive");
        changed.clear();
    }
    replica
}

/// Copies a directory page by page, as another node would, with separately allocated names.
fn fetch(source: &Replica) -> Replica {
    let mut fetch = Fetch::new(FetchLimits::default());
    while let Step::Page { after } = fetch.next().expect("every page advances the fetch") {
        let Page { mut entries, head, last } = source.page(after, PAGE_BYTES);
        for entry in &mut entries {
            entry.endpoint = named(entry.endpoint.as_str().as_bytes());
        }
        fetch.page(Page { entries, head, last }).expect("the page matches the request");
    }
    let mut replica = Replica::new(RingLimits::default());
    fetch.finish(&mut replica, &mut Vec::new()).expect("all pages were fetched");
    replica
}

fn named(name: &[u8]) -> EndpointId {
    EndpointId::parse(name).expect("the generated name is valid")
}

/// Returns this process's resident memory in bytes, as reported by Linux.
fn resident() -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kilobytes: u64 = line.trim().strip_suffix(" kB")?.parse().ok()?;
    Some(kilobytes * 1_024)
}

/// Size of the pages in which an endpoint directory is transferred, the same as real nodes use.
const PAGE_BYTES: usize = 64 * 1024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fetched_directory_equals_its_source_and_shares_no_memory() {
        for names in [Names::Numbered, Names::Drawn] {
            let there = source(0, 5_000, names);
            let here = fetch(&there);
            assert_eq!(here.len(), 5_000, "{names:?}");
            assert!(here.iter().eq(there.iter()), "{names:?}");
            let (one, other) = (here.iter().next(), there.iter().next());
            let texts = [one, other]
                .map(|entry| entry.expect("the directory is not empty").0.as_str().as_ptr());
            assert_ne!(texts[0], texts[1], "{names:?}");
        }
        assert_eq!(memory(0, 10, Names::Numbered), None);
    }
}
